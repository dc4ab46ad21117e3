//! Members that answer, by the log that they hold together.

use std::collections::BTreeSet;

use super::{Disk, Log, PODS, State};
use crate::members::{MemberError, MemberRequest, MemberResponse};
use crate::names::MemberId;
use crate::observation::{Config, ConfigMember, MemberState, Peer, Removed, Report};
use crate::plan::majority;
use crate::plan::tests::world;
use crate::settings::InForce;

impl State {
    /// The members whose pods run.
    fn running(&self) -> BTreeSet<MemberId> {
        let pods = self.server.under(PODS);
        let names = pods.iter().filter_map(|p| p.rsplit('/').next()).filter(|p| !self.down.contains(*p));
        names.filter_map(|p| self.disks.get(&self.pvc_uid(p))).map(|d| d.member).collect()
    }

    pub(super) fn ask(&mut self, pod: &str, ask: MemberRequest) -> Result<MemberResponse, MemberError> {
        let gone = self.server.get(&format!("{PODS}/{pod}")).is_none() || self.down.contains(pod);
        let uid = self.pvc_uid(pod);
        if gone || !self.disks.contains_key(&uid) {
            return Err(MemberError::Unreachable { address: pod.into(), why: "connection refused".into() });
        }
        let running = self.running();
        self.asked += usize::from(ask != MemberRequest::Status);
        let disk = self.disks.get_mut(&uid).unwrap();
        let log = &mut self.log;
        match ask {
            MemberRequest::Status => {
                let voters: Vec<MemberId> = log.config.voters().map(|m| m.member).collect();
                let here = || voters.iter().copied().filter(|m| running.contains(m));
                if here().count() < majority(voters.len()) {
                    log.leader = None;
                } else if log.leader.is_none_or(|l| !running.contains(&l)) {
                    log.leader = here().next();
                }
                return Ok(MemberResponse::Report(Box::new(report(disk, log, &running))));
            }
            MemberRequest::Initialize { cluster, members, settings } => {
                (disk.state, disk.cluster) = (MemberState::Joining, Some(cluster));
                log.bootstrap_members += 1;
                if log.bootstrap_members == members.len() {
                    let member = |(name, member)| ConfigMember { member, name, voter: true };
                    log.config = Config { version: 1, members: members.into_iter().map(member).collect() };
                    log.settings = Some(InForce { version: 1, values: settings });
                    let bootstrap_members = log.config.members.clone();
                    self.activate(&bootstrap_members);
                }
            }
            MemberRequest::Join { cluster, .. } => {
                (disk.state, disk.cluster) = (MemberState::Joining, Some(cluster))
            }
            MemberRequest::AddLearner(change, name) => {
                check(log, change.version)?;
                log.config.members.push(ConfigMember { member: change.member, name, voter: false });
                let added = log.config.members.clone();
                self.activate(&added);
            }
            MemberRequest::Promote(change) => {
                check(log, change.version)?;
                log.config.members.iter_mut().find(|m| m.member == change.member).unwrap().voter = true;
            }
            MemberRequest::Remove(change) => {
                check(log, change.version)?;
                log.config.members.retain(|m| m.member != change.member);
                log.removed.push(Removed {
                    member: change.member,
                    version: log.config.version,
                    retired: true,
                });
                self.disks.values_mut().filter(|d| d.member == change.member).for_each(|d| {
                    d.state = MemberState::Removed;
                });
            }
            MemberRequest::ChangeSettings { version, settings, .. } => {
                log.settings = Some(InForce { version: version + 1, values: settings });
            }
            MemberRequest::Transfer { to, .. } => log.leader = Some(to),
            MemberRequest::PlanRecovery { .. } | MemberRequest::Recover { .. } => {
                return self.recovers(pod, &uid, &ask);
            }
            MemberRequest::Renew(..) => {
                self.next_member += 1;
                let member = MemberId(self.next_member);
                *disk = Disk { member, state: MemberState::Uninitialized, cluster: None };
            }
        }
        Ok(MemberResponse::Done)
    }

    fn activate(&mut self, members: &[ConfigMember]) {
        for disk in self.disks.values_mut().filter(|d| members.iter().any(|m| m.member == d.member)) {
            disk.state = MemberState::Active;
        }
    }
}

/// A change must be based on the newest version, and creates the next one.
fn check(log: &mut Log, version: u64) -> Result<(), MemberError> {
    if log.config.version != version {
        let message = "the version moved".to_owned();
        return Err(MemberError::Refused { call: "Change", code: tonic::Code::FailedPrecondition, message });
    }
    log.config.version += 1;
    Ok(())
}

fn report(disk: &Disk, log: &Log, running: &BTreeSet<MemberId>) -> Report {
    let mut report = world::report(disk.member, disk.cluster);
    report.state = disk.state.clone();
    if log.config.get(disk.member).is_none() || disk.state != MemberState::Active {
        return report;
    }
    report.config = Some(log.config.clone());
    report.settings = log.settings;
    report.removed = log.removed.clone();
    report.leader = log.leader;
    report.leads = log.leader == Some(disk.member);
    report.ready = true;
    let peer = |m: &ConfigMember| {
        let heard = running.contains(&m.member);
        Peer { member: m.member, connected: heard, caught_up: heard }
    };
    report.peers = log.config.members.iter().map(peer).collect();
    report
}

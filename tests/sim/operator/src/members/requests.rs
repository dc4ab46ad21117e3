//! Handles the operator's requests to members, as the sidecar does.

use synod_operator::members::{MemberError, MemberRequest, MemberResponse};
use synod_operator::model::names::{ClusterId, MemberId};
use synod_operator::model::report::{
    Ballot, Config, ConfigMember, DiskSpace, MemberState, Peer, Removed, Report, Trust, VolumeReport,
};
use synod_operator::model::settings::{RetentionSettings, VersionedSettings};
use synod_operator::plan::Change;
use synod_proto::admin::v1::{PlanRecoveryResponse, SpecRecord};
use tonic::Code;

use super::{Chosen, Disk, Genesis, Log, Members, RemovedMember, known_config};

impl Members {
    fn inspect_volume(&self, pod: &str) -> MemberResponse {
        let missing_files = u64::from(self.lacking_checkpoint.contains(pod));
        MemberResponse::Volume(VolumeReport { data_bytes: self.data_bytes, missing_files })
    }

    fn list_machines(&self) -> Result<MemberResponse, MemberError> {
        match self.machines_error {
            Some(code) => Err(rejected("ListMachines", code, "")),
            None => Ok(MemberResponse::Machines(self.machines.clone())),
        }
    }

    /// Handles a request to the member at an address.
    ///
    /// # Errors
    /// If the member is unreachable, or rejects the request.
    pub fn send(
        &mut self,
        now: i64,
        pod: &str,
        ip: &str,
        request: &MemberRequest,
    ) -> Result<MemberResponse, MemberError> {
        let found = self.processes.iter().find(|(_, p)| p.ip == ip).map(|(uid, _)| uid.clone());
        let Some(uid) = found.filter(|uid| !self.unreachable.contains(uid)) else {
            let why = "connection refused".to_owned();
            return Err(MemberError::Unreachable { address: pod.to_owned(), why });
        };
        match request {
            MemberRequest::Status => return Ok(MemberResponse::Report(Box::new(self.report(now, &uid)))),
            MemberRequest::InspectVolume => return Ok(self.inspect_volume(pod)),
            MemberRequest::ListMachines => return self.list_machines(),
            MemberRequest::RequestStopPermit(permit) => {
                return Ok(self.request_stop_permit(now, &uid, *permit));
            }
            MemberRequest::Initialize { cluster, members, settings } => {
                let genesis = Genesis { cluster: *cluster, members: members.clone(), settings: *settings };
                self.initialize(&uid, genesis)?;
            }
            MemberRequest::Join { cluster, .. } => self.join(&uid, *cluster)?,
            MemberRequest::AddLearner(change, name) => {
                self.change(now, &uid, "AddLearner", change, |log| add(log, change.member, name))?;
            }
            MemberRequest::Promote(change) => {
                self.require_caught_up(change)?;
                self.change(now, &uid, "Promote", change, |log| promote(log, change.member))?;
            }
            MemberRequest::DemoteVoter(change) => {
                let release = now + self.retirement_ms;
                self.change(now, &uid, "DemoteVoter", change, |log| demote(log, change.member, release))?;
            }
            MemberRequest::Remove(change) => {
                self.change(now, &uid, "RemoveMember", change, |log| remove(log, change.member, now))?;
            }
            MemberRequest::ChangeSettings { cluster, version, settings } => {
                self.require_leader(&uid, *cluster, "ChangeSettings")?;
                let Some(log) = self.logs.get_mut(cluster) else { return Ok(MemberResponse::Done) };
                if log.settings.version != *version {
                    return Err(rejected("ChangeSettings", Code::FailedPrecondition, "the version moved"));
                }
                log.settings = VersionedSettings { version: version + 1, values: *settings };
            }
            MemberRequest::SetRetention(_, retention) => set_retention(self.led_log(&uid)?, retention),
            MemberRequest::PutRecord(_, record) => put_record(self.led_log(&uid)?, record)?,
            MemberRequest::Demote(takeover) => self.backups.demote(takeover),
            MemberRequest::SetTiering(cluster, tiering) => {
                self.require_leader(&uid, *cluster, "SetTiering")?;
                self.backups.tiers.entry(*cluster).or_default().settings = *tiering;
            }
            MemberRequest::CheckJobs(jobs) => {
                return Ok(MemberResponse::Jobs(self.led_log(&uid)?.jobs.check(jobs)));
            }
            MemberRequest::ApplyJobs(jobs) => {
                return Ok(MemberResponse::Jobs(self.led_log(&uid)?.jobs.apply(jobs)));
            }
            MemberRequest::Transfer { cluster, to } => self.transfer(&uid, *cluster, *to)?,
            MemberRequest::Renew(member, left) => self.renew(now, &uid, *member, *left)?,
            MemberRequest::PlanRecovery { cluster, survivors, .. } => {
                return Ok(self.plan_recovery(*cluster, survivors));
            }
            MemberRequest::Recover { new, .. } => self.recover(now, &uid, *new),
            MemberRequest::BackupStatus => {
                return Ok(MemberResponse::Backup(Box::new(self.backup_report(now, &uid))));
            }
            MemberRequest::ListArchives(at) => return Ok(MemberResponse::Archives(self.backups.list(at))),
            MemberRequest::Restore(request) => self.restore(&uid, request)?,
            MemberRequest::CancelRestore => drop(self.backups.restores.remove(&uid)),
        }
        Ok(MemberResponse::Done)
    }

    fn require_caught_up(&self, change: &Change) -> Result<(), MemberError> {
        let (_, volume) = self.follower(change.member)?;
        let end = self.logs.get(&change.cluster).map_or(0, |l| l.end);
        let behind = self.disks.get(&volume).is_none_or(|d| end - d.position.min(end) > 3);
        if behind || !self.is_serving(change.member) {
            return Err(rejected("Promote", Code::FailedPrecondition, "it has not caught up"));
        }
        Ok(())
    }

    /// The log of a member, if it has a leader to which the member can forward a request.
    fn led_log(&mut self, uid: &str) -> Result<&mut Log, MemberError> {
        let own = self.disks.get(&self.processes[uid].volume).and_then(Disk::log);
        let led = own
            .filter(|id| self.leader_process(*id).is_some_and(|(leader, _)| self.can_connect(uid, leader)));
        led.and_then(|id| self.logs.get_mut(&id))
            .ok_or_else(|| rejected("Admin", Code::Unavailable, "nobody leads"))
    }

    fn plan_recovery(&self, cluster: ClusterId, survivors: &[MemberId]) -> MemberResponse {
        let voters = self.logs.get(&cluster).map(Log::voters).unwrap_or_default();
        MemberResponse::Recovery(Box::new(PlanRecoveryResponse {
            digest: "00c0ffee00c0ffee".into(),
            must_be_destroyed: voters.iter().filter(|m| !survivors.contains(m)).map(|m| m.0).collect(),
            ..PlanRecoveryResponse::default()
        }))
    }

    /// Makes a survivor the only member of a new log, under a new id. Only scenarios recover; seeds do not.
    fn recover(&mut self, now: i64, uid: &str, cluster: ClusterId) {
        let old =
            self.processes.get(uid).and_then(|process| self.disks.get(&process.volume)?.genesis.clone());
        if let Some(old) = old {
            self.become_only_member(now, uid, cluster, old.settings);
            self.inherit(cluster, old.cluster);
        }
    }

    /// Makes a recovered or restored log the successor of `source`, whose record of the operator it keeps.
    pub(super) fn inherit(&mut self, cluster: ClusterId, source: ClusterId) {
        self.sources.insert(cluster, source);
        let record = self.logs.get(&source).map(|log| log.jobs.record.clone());
        if let (Some(record), Some(log)) = (record, self.logs.get_mut(&cluster)) {
            log.jobs.record = record;
        }
    }

    fn follower(&self, member: MemberId) -> Result<(String, String), MemberError> {
        let found = self.process_of(member).map(|(uid, p)| (uid.clone(), p.volume.clone()));
        found.ok_or_else(|| rejected("Promote", Code::FailedPrecondition, "it is not connected"))
    }

    fn require_leader(&self, uid: &str, cluster: ClusterId, call: &'static str) -> Result<(), MemberError> {
        match self.leader_process(cluster) {
            Some((leader, _)) if leader == uid => Ok(()),
            Some(_) => Err(rejected(call, Code::FailedPrecondition, "another member leads")),
            None => Err(rejected(call, Code::Unavailable, "nobody leads")),
        }
    }

    fn initialize(&mut self, uid: &str, genesis: Genesis) -> Result<(), MemberError> {
        let Some(process) = self.processes.get_mut(uid) else { return Ok(()) };
        let Some(disk) = self.disks.get_mut(&process.volume) else { return Ok(()) };
        if let Some(held) = &disk.genesis {
            return match *held == genesis {
                true => Ok(()),
                false => Err(rejected("Initialize", Code::FailedPrecondition, "it holds another genesis")),
            };
        }
        let listed = genesis.members.iter().any(|(_, m)| *m == disk.member);
        if !listed || disk.joined.is_some_and(|j| j != genesis.cluster) {
            return Err(rejected("Initialize", Code::FailedPrecondition, "it is not listed"));
        }
        (disk.genesis, process.state) = (Some(genesis), MemberState::Joining);
        Ok(())
    }

    fn join(&mut self, uid: &str, cluster: ClusterId) -> Result<(), MemberError> {
        let Some(process) = self.processes.get_mut(uid) else { return Ok(()) };
        let Some(disk) = self.disks.get_mut(&process.volume) else { return Ok(()) };
        match disk.log() {
            Some(held) if held == cluster => Ok(()),
            Some(_) => Err(rejected("Join", Code::FailedPrecondition, "it belongs to another log")),
            None => {
                (disk.joined, process.state) = (Some(cluster), MemberState::Joining);
                Ok(())
            }
        }
    }

    fn change(
        &mut self,
        now: i64,
        uid: &str,
        call: &'static str,
        change: &Change,
        apply: impl FnOnce(&mut Log) -> Result<(), String>,
    ) -> Result<(), MemberError> {
        if self.logs.get(&change.cluster).is_some_and(|l| l.operations.contains(&change.operation)) {
            return Ok(());
        }
        self.require_leader(uid, change.cluster, call)?;
        let force = self.reconfiguration_ms;
        let Some(log) = self.logs.get_mut(&change.cluster) else { return Ok(()) };
        if log.config().version != change.version || now < log.pending_until {
            return Err(rejected(
                call,
                Code::FailedPrecondition,
                "the version moved, or a change is pending",
            ));
        }
        apply(log).map_err(|why| rejected(call, Code::FailedPrecondition, why))?;
        log.operations.insert(change.operation);
        log.pending_until = log.pending_until.max(now + force);
        let (end, voters) = (log.end, log.voters());
        let acks: Vec<MemberId> = voters.into_iter().filter(|m| self.is_acknowledging(uid, *m)).collect();
        for disk in self.disks.values_mut().filter(|d| acks.contains(&d.member)) {
            disk.position = end;
        }
        Ok(())
    }

    fn transfer(&mut self, uid: &str, cluster: ClusterId, to: MemberId) -> Result<(), MemberError> {
        // A follower that is asked to lead forwards the request to its leader.
        let wants = self.processes.get(uid).is_some_and(|p| p.member == to);
        let leader = self.leader_process(cluster).map(|(leader, _)| leader.clone());
        let uid =
            &leader.filter(|leader| wants && self.can_connect(uid, leader)).unwrap_or_else(|| uid.to_owned());
        self.require_leader(uid, cluster, "TransferLeader")?;
        let voter = self.logs.get(&cluster).is_some_and(|l| l.voters().contains(&to));
        let target =
            self.process_of(to).filter(|_| voter && self.is_acknowledging(uid, to)).map(|(u, _)| u.clone());
        let Some(target) = target else {
            return Err(rejected("TransferLeader", Code::Aborted, "nobody took it"));
        };
        self.step_down(uid);
        self.take_over(cluster, &target, to);
        Ok(())
    }

    fn renew(
        &mut self,
        now: i64,
        uid: &str,
        member: MemberId,
        left: Option<ClusterId>,
    ) -> Result<(), MemberError> {
        let Some(process) = self.processes.get(uid) else { return Ok(()) };
        let may =
            matches!(process.state, MemberState::Removed | MemberState::Uninitialized | MemberState::Joining);
        let is_of_former_log = left.is_some() && self.disk_of(member).and_then(Disk::log) == left;
        if process.member != member || !(may || is_of_former_log) {
            return Err(rejected("Renew", Code::FailedPrecondition, "it is active in its cluster"));
        }
        let (pod, ip, volume) = (process.pod.clone(), process.ip.clone(), process.volume.clone());
        self.disks.remove(&volume);
        self.start(now, uid, &pod, &ip, &volume);
        Ok(())
    }

    fn report(&self, now: i64, uid: &str) -> Report {
        let process = &self.processes[uid];
        let disk = &self.disks[&process.volume];
        let log = disk.log().and_then(|id| self.logs.get(&id));
        let leads = process.leads.is_some() && process.state == MemberState::Active;
        let is_participating = matches!(
            process.state,
            MemberState::Active
                | MemberState::Recovering
                | MemberState::Quarantined(_)
                | MemberState::Removed
        );
        let log = log.filter(|_| is_participating && disk.genesis.is_some());
        let config = log.map(|log| match leads && process.leads == Some(log.ballot) {
            true => log.config().clone(),
            false => known_config(log, disk.position).clone(),
        });
        // A bootstrap member that waits for the others knows the list with which it was initialized.
        let waits = disk.genesis.as_ref().filter(|_| process.state == MemberState::Joining);
        let config = config.or(waits.map(Genesis::config));
        let ballot = if leads { process.leads } else { log.map(|l| l.ballot) };
        let followed = disk
            .log()
            .and_then(|id| self.leader_process(id))
            .filter(|(leader, _)| self.can_connect(uid, leader));
        let leader = if leads { Some(process.member) } else { followed.map(|(_, p)| p.member) };
        let peers = config.iter().flat_map(|c| &c.members).map(|m| self.peer(uid, m, log));
        // Only a leader follows the progress of its peers.
        let peers = peers.map(|peer| Peer { caught_up: peer.caught_up && leads, ..peer });
        let ready = process.state == MemberState::Active && process.caught_up_once;
        let tier = disk.log().and_then(|id| self.backups.tiers.get(&id)).cloned().unwrap_or_default();
        Report {
            member: process.member,
            incarnation: disk.incarnation,
            state: process.state.clone(),
            cluster: disk.log(),
            genesis_digest: if config.is_some() { vec![1] } else { Vec::new() },
            leads,
            leader: leader.filter(|_| log.is_some()),
            ballot: Ballot { round: ballot.unwrap_or(0), member: leader.unwrap_or(process.member) },
            unreachable_leader: None,
            chosen_through: disk.position,
            last_index: disk.position,
            in_force: !leads || log.is_none_or(|l| now >= l.pending_until),
            peers: peers.collect(),
            removed: log.map(|l| self.removed_members(l, disk, leads)).unwrap_or_default(),
            settings: log.map(|l| l.settings).or(waits.map(Genesis::settings)),
            format_level: log.map_or(0, |l| l.format_level),
            config,
            ready,
            reason: if ready { String::new() } else { "it has not caught up since it started".into() },
            version: "0.1.0".into(),
            disk_space: if disk.full { DiskSpace::Full } else { DiskSpace::Plenty },
            free_bytes: 9 << 30,
            disk_bytes: 10 << 30,
            disk_hangs: self.hung.contains(uid),
            cause: synod_types::Cause::Other,
            trust: Trust::Newest,
            access_version: self.access_versions.get(uid).cloned().unwrap_or_default(),
            policy: log.map(|log| log.policy.clone()),
            retention: Default::default(),
            tiering: log.map(|_| tier.settings),
            history: tier.status(),
            demoted: self.demotion(uid).is_some(),
        }
    }

    fn peer(&self, uid: &str, member: &ConfigMember, log: Option<&Log>) -> Peer {
        let present = self.process_of(member.member).filter(|(other, p)| {
            let of = self.disks.get(&p.volume).and_then(Disk::log);
            let own = self.processes.get(uid).and_then(|p| self.disks.get(&p.volume)).and_then(Disk::log);
            self.can_connect(uid, other) && of == own && p.state != MemberState::Uninitialized
        });
        let end = log.map_or(0, |l| l.end);
        let caught_up = present.is_some_and(|(other, p)| {
            let position = self.disks.get(&p.volume).map_or(0, |d| d.position);
            end - position.min(end) <= 3 && !self.hung.contains(other) && p.state == MemberState::Active
        });
        Peer::new(member.member, present.is_some(), caught_up)
    }

    fn removed_members(&self, log: &Log, disk: &Disk, leads: bool) -> Vec<Removed> {
        let known = log.removed.iter().filter(|r| r.at <= disk.position);
        known.map(|r| Removed { member: r.member, version: r.version, retired: leads && r.retired }).collect()
    }
}

fn rejected(call: &'static str, code: Code, message: impl Into<String>) -> MemberError {
    MemberError::Rejected { rpc: call, code, reason: None, message: message.into() }
}

fn set_retention(log: &mut Log, retention: &RetentionSettings) {
    log.policy = retention.policy.clone();
    log.settings.values.retention = retention.default;
    log.settings.values.deduplication_window_ms = retention.deduplication_window_ms;
    log.settings.version += 1;
}

fn put_record(log: &mut Log, record: &SpecRecord) -> Result<(), MemberError> {
    if record.version != log.jobs.record.version + 1 {
        return Err(rejected("PutSpecRecord", Code::InvalidArgument, "the version moved"));
    }
    log.jobs.record = record.clone();
    Ok(())
}

fn push_config(log: &mut Log, change: impl FnOnce(&mut Config)) {
    let mut config = log.config().clone();
    config.version += 1;
    change(&mut config);
    log.end += 1;
    log.configs.push(Chosen { config, at: log.end });
}

fn add(log: &mut Log, member: MemberId, name: &str) -> Result<(), String> {
    if log.config().get(member).is_some() || log.removed.iter().any(|r| r.member == member) {
        return Err(format!("{member} was a member already"));
    }
    let added = ConfigMember { member, name: name.to_owned(), voter: false };
    push_config(log, |c| c.members.push(added));
    Ok(())
}

fn promote(log: &mut Log, member: MemberId) -> Result<(), String> {
    if log.config().get(member).is_none_or(|m| m.voter) {
        return Err(format!("{member} is no learner"));
    }
    push_config(log, |c| c.members.iter_mut().filter(|m| m.member == member).for_each(|m| m.voter = true));
    Ok(())
}

/// The change is in force only at `release`, when the other voters hold what this one voted for.
fn demote(log: &mut Log, member: MemberId, release: i64) -> Result<(), String> {
    let voters = log.voters();
    if !voters.contains(&member)
        || voters.len() == 1
        || log.format_level < synod_types::Settings::DEMOTE_VOTER_LEVEL
    {
        return Err(format!("{member} cannot be demoted"));
    }
    push_config(log, |c| c.members.iter_mut().filter(|m| m.member == member).for_each(|m| m.voter = false));
    log.pending_until = release;
    log.last_demoted = Some((member, release));
    Ok(())
}

fn remove(log: &mut Log, member: MemberId, now: i64) -> Result<(), String> {
    let rest = log.config().voters().filter(|m| m.member != member).count();
    if log.config().get(member).is_none() || rest == 0 {
        return Err(format!("{member} cannot be removed"));
    }
    push_config(log, |c| c.members.retain(|m| m.member != member));
    let (version, at) = (log.config().version, log.end);
    log.removed.push(RemovedMember { member, version, at, since: now, retired: false });
    Ok(())
}

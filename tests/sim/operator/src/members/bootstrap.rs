//! Bootstrap, joining, and recovery after a restart.

use synod_operator::model::names::MemberId;
use synod_operator::model::report::MemberState;

use super::{Genesis, Log, Members, Process, STARTUP_TIMEOUT, known_config, majority};

impl Members {
    /// A bootstrap member confirms its list once every other bootstrap member has reported the same one to it, or once one
    /// of them campaigns or leads: only a member that has confirmed the list does so. `coin` decides which bootstrap members
    /// receive a report in this second.
    pub(super) fn bootstrap(&mut self, coin: u64) {
        let bootstrap_members: Vec<(String, MemberId, Genesis)> = (self.processes.iter())
            .filter(|(_, p)| p.state == MemberState::Joining)
            .filter_map(|(uid, p)| Some((uid.clone(), p.member, self.disks.get(&p.volume)?.genesis.clone()?)))
            .collect();
        for (at, (uid, member, genesis)) in bootstrap_members.into_iter().enumerate() {
            let present = |m: &MemberId| {
                self.process_of(*m).filter(|(other, p)| {
                    let held = self.disks.get(&p.volume).and_then(|d| d.genesis.as_ref());
                    self.can_connect(&uid, other) && held == Some(&genesis)
                })
            };
            let others = || genesis.members.iter().map(|(_, m)| *m).filter(|m| *m != member);
            let votes = others().filter_map(|m| present(&m)).any(|(_, p)| p.state == MemberState::Active);
            let notified = others().enumerate().filter(|(n, _)| (coin >> ((7 * at + n) % 64)) & 1 == 1);
            let notified: Vec<MemberId> = notified.map(|(_, m)| m).filter(|m| present(m).is_some()).collect();
            let Some(process) = self.processes.get_mut(&uid) else { continue };
            process.agreed.extend(notified);
            if others().all(|m| process.agreed.contains(&m)) {
                process.state = MemberState::Active;
            } else if votes {
                process.state = MemberState::Recovering;
            } else {
                continue;
            }
            if let Some(disk) = self.disks.get_mut(&process.volume) {
                disk.confirmed = true;
                disk.position = disk.position.max(1);
            }
            self.logs.entry(genesis.cluster).or_insert_with(|| Log::of(&genesis, self.format_level));
        }
    }

    /// Recovering members learn what was chosen from every member that they reach, without a leader: the voters may
    /// have changed since they stopped.
    pub(super) fn learn_chosen_entries(&mut self) {
        let holds = |p: &Process| self.disks.get(&p.volume).and_then(|d| Some((d.log()?, d.position)));
        let knows = |p: &Process| matches!(p.state, MemberState::Active | MemberState::Recovering);
        let mut learned = Vec::new();
        for (uid, process) in self.processes.iter().filter(|(_, p)| p.state == MemberState::Recovering) {
            let Some((log, _)) = holds(process).filter(|_| !self.hung.contains(uid)) else { continue };
            let others = self.processes.iter().filter(|(other, p)| knows(p) && self.can_connect(uid, other));
            let known = others.filter_map(|(_, p)| holds(p)).filter(|(of, _)| *of == log).map(|(_, at)| at);
            learned.extend(known.max().map(|at| (process.volume.clone(), at)));
        }
        for (volume, at) in learned {
            if let Some(disk) = self.disks.get_mut(&volume) {
                disk.position = disk.position.max(at);
            }
        }
    }

    /// Recovering or joining members become active once enough others respond.
    pub(super) fn wake(&mut self, now: i64) {
        let mut wakes = Vec::new();
        for (uid, process) in &self.processes {
            let Some(disk) = self.disks.get(&process.volume) else { continue };
            let Some(log) = disk.log().and_then(|id| self.logs.get(&id)) else { continue };
            let is_reachable = |member: MemberId| {
                self.process_of(member).is_some_and(|(other, p)| {
                    let of = self.disks.get(&p.volume).and_then(|d| d.genesis.as_ref());
                    self.can_connect(uid, other)
                        && of.map(|g| g.cluster) == disk.log()
                        && !matches!(p.state, MemberState::Quarantined(_))
                })
            };
            match process.state {
                MemberState::Joining if disk.genesis.is_none() => {
                    let holder = log.config().members.iter().find(|m| is_reachable(m.member));
                    let holder = holder.and_then(|m| self.process_of(m.member));
                    let genesis = holder.and_then(|(_, p)| self.disks.get(&p.volume)?.genesis.clone());
                    wakes.extend(genesis.map(|g| (uid.clone(), Some(g))));
                }
                MemberState::Recovering => {
                    let known = known_config(log, disk.position);
                    let voters: Vec<MemberId> = known.voters().map(|m| m.member).collect();
                    let present =
                        voters.iter().filter(|m| **m == process.member || is_reachable(**m)).count();
                    let waited = now - process.started_at >= STARTUP_TIMEOUT;
                    if present == voters.len() || (waited && present >= majority(voters.len())) {
                        wakes.push((uid.clone(), None));
                    }
                }
                _ => {}
            }
        }
        for (uid, genesis) in wakes {
            let Some(process) = self.processes.get_mut(&uid) else { continue };
            process.state = MemberState::Active;
            if let (Some(genesis), Some(disk)) = (genesis, self.disks.get_mut(&process.volume)) {
                disk.genesis = Some(genesis);
                disk.confirmed = true;
                disk.position = disk.position.max(1);
            }
        }
    }
}

//! Elections, and what a leader does.

use std::collections::BTreeSet;

use synod_operator::model::names::{ClusterId, MemberId};
use synod_operator::model::report::MemberState;

use super::{Disk, ELECTION_TIMEOUT, Members, majority};

impl Members {
    /// A leader without a quorum steps down. After a while without a leader, a new one is elected.
    pub(super) fn elect(&mut self, now: i64, id: ClusterId, coin: u64) {
        let Some(log) = self.logs.get(&id) else { return };
        let mut stale = Vec::new();
        let mut alone = Vec::new();
        for (uid, process) in &self.processes {
            if process.leads.is_none() || self.disks.get(&process.volume).and_then(Disk::log) != Some(id) {
                continue;
            }
            let newer = process.leads != Some(log.ballot);
            // A voter whose disk hangs still responds to heartbeats.
            let quorum = self.has_quorum_where(log, |member| self.reachable_uid(uid, member).is_some());
            let has_timed_out = process.alone_since.is_some_and(|since| now - since >= ELECTION_TIMEOUT);
            if process.state != MemberState::Active
                || (newer && !self.partitioned.contains(uid))
                || has_timed_out
            {
                stale.push(uid.clone());
            } else {
                alone.push((uid.clone(), quorum && !newer));
            }
        }
        for uid in stale {
            if let Some(process) = self.processes.get_mut(&uid) {
                (process.leads, process.alone_since) = (None, None);
            }
        }
        for (uid, quorum) in alone {
            if let Some(process) = self.processes.get_mut(&uid) {
                process.alone_since = if quorum { None } else { Some(process.alone_since.unwrap_or(now)) };
            }
        }
        let leads = self.leader_process(id).is_some();
        let Some(log) = self.logs.get(&id) else { return };
        let since = log.leaderless_since;
        let voters = log.voters();
        let able: Vec<(String, MemberId)> = voters
            .iter()
            .filter_map(|m| self.process_of(*m))
            .filter(|(uid, p)| p.state == MemberState::Active && self.is_acknowledging(uid, p.member))
            .filter(|(uid, _)| self.has_quorum(log, uid))
            .map(|(uid, p)| (uid.clone(), p.member))
            .collect();
        let Some(log) = self.logs.get_mut(&id) else { return };
        if leads {
            log.leaderless_since = None;
            return;
        }
        let since = since.unwrap_or(now);
        log.leaderless_since = Some(since);
        if now - since >= ELECTION_TIMEOUT && !able.is_empty() {
            let at = usize::try_from(coin % able.len() as u64).unwrap_or(0);
            let (uid, member) = able[at].clone();
            self.take_over(id, &uid, member);
        }
    }

    pub(super) fn take_over(&mut self, id: ClusterId, uid: &str, member: MemberId) {
        let Some(log) = self.logs.get_mut(&id) else { return };
        log.ballot += 1;
        (log.leader, log.leaderless_since) = (Some(member), None);
        let (ballot, end) = (log.ballot, log.end);
        let voters = log.voters();
        let known = voters.iter().filter(|m| self.is_acknowledging(uid, **m));
        let known = known.filter_map(|m| self.disk_of(*m)).map(|d| d.position).max().unwrap_or(0);
        if known < end {
            self.violations.push(format!("chosen entries are lost: a quorum holds {known} of {end}"));
        }
        if let Some(process) = self.processes.get_mut(uid) {
            (process.leads, process.alone_since) = (Some(ballot), None);
            let volume = process.volume.clone();
            if let Some(disk) = self.disks.get_mut(&volume) {
                disk.position = end;
            }
        }
    }

    /// The log grows while a quorum acknowledges, and the other members follow.
    pub(super) fn append(&mut self, now: i64, id: ClusterId) {
        let Some(leader) = self.leader_process(id).map(|(uid, _)| uid.clone()) else {
            return;
        };
        let Some(log) = self.logs.get_mut(&id) else { return };
        log.end += 1;
        let end = log.end;
        let voters = log.voters();
        let configured: BTreeSet<MemberId> = log.config().members.iter().map(|m| m.member).collect();
        let removed: BTreeSet<MemberId> = log.removed.iter().map(|r| r.member).collect();
        let takes = self.catch_up_ms;
        let reach: Vec<String> =
            self.processes.keys().filter(|uid| self.can_connect(&leader, uid)).cloned().collect();
        for uid in reach {
            let hung = self.hung.contains(&uid);
            let Some(process) = self.processes.get_mut(&uid) else { continue };
            let Some(disk) = self.disks.get_mut(&process.volume) else { continue };
            let listens = matches!(process.state, MemberState::Active | MemberState::Recovering);
            if disk.log() != Some(id) || !listens || hung {
                continue;
            }
            let acks = voters.contains(&process.member) && process.state == MemberState::Active;
            let follows = configured.contains(&process.member) || removed.contains(&process.member);
            let near = end - disk.position <= 3;
            if acks || (follows && (near || now - process.started_at >= takes)) {
                disk.position = end;
            } else if follows {
                disk.position += (end - disk.position) / 4;
            }
            process.caught_up_once |= disk.position == end && process.state == MemberState::Active;
        }
    }

    /// Removed members are retired once a quorum without them holds what they voted for, and learn it.
    pub(super) fn retire(&mut self, now: i64, id: ClusterId) {
        let Some(leader) = self.leader_process(id).map(|(uid, _)| uid.clone()) else { return };
        let Some(log) = self.logs.get(&id) else { return };
        let voters = log.voters();
        let held = |at: u64| {
            let holding = voters.iter().filter_map(|m| self.disk_of(*m)).filter(|d| d.position >= at);
            holding.count() >= majority(voters.len())
        };
        let due: BTreeSet<MemberId> = log
            .removed
            .iter()
            .filter(|r| r.retired || (now - r.since >= self.retirement_ms && held(r.at)))
            .map(|r| r.member)
            .collect();
        if let Some(log) = self.logs.get_mut(&id) {
            log.removed.iter_mut().for_each(|r| r.retired |= due.contains(&r.member));
        }
        let notified: Vec<String> = self
            .processes
            .iter()
            .filter(|(uid, p)| due.contains(&p.member) && self.can_connect(&leader, uid))
            .map(|(uid, _)| uid.clone())
            .collect();
        for uid in notified {
            let Some(process) = self.processes.get_mut(&uid) else { continue };
            if let Some(disk) = self.disks.get_mut(&process.volume).filter(|d| d.log() == Some(id)) {
                disk.tombstone = true;
                process.state = MemberState::Removed;
                process.leads = None;
            }
        }
    }

    /// A leader that is being stopped transfers leadership if another member can take it.
    pub fn transfer_on_shutdown(&mut self, uid: &str) {
        let Some(process) = self.processes.get(uid).filter(|p| p.leads.is_some()) else { return };
        let (member, id) = (process.member, self.disks.get(&process.volume).and_then(Disk::log));
        let Some(id) = id.filter(|id| self.leader_process(*id).is_some_and(|(leader, _)| leader == uid))
        else {
            return;
        };
        let Some(log) = self.logs.get(&id) else { return };
        let next = log.voters().into_iter().find(|m| *m != member && self.is_acknowledging(uid, *m));
        if let Some((to, next)) = next.and_then(|m| self.process_of(m)).map(|(u, p)| (u.clone(), p.member)) {
            self.step_down(uid);
            self.take_over(id, &to, next);
        }
    }

    pub(super) fn step_down(&mut self, uid: &str) {
        if let Some(process) = self.processes.get_mut(uid) {
            (process.leads, process.alone_since) = (None, None);
        }
    }
}

//! What happens to the members' disks.

use super::{Effect, World};
use crate::coverage::Rule;
use crate::disk_faults::DiskFault;
use crate::faults::Fault;
use crate::member::Member;
use crate::real::{DiskError, ScrubFindings};
use crate::terms::TERM_KEY;
use crate::violation::{Violation, violation};
use synod_paxos::{Input, Instant, MemberId, Node, Output, Slot};

impl World {
    /// Completes the current transaction, and notifies the member.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn complete_sync(&mut self, id: MemberId) -> Result<bool, Violation> {
        let Some(member) = self.members.get_mut(&id).filter(|m| m.node.is_some()) else { return Ok(false) };
        let batches = std::mem::take(&mut member.disk.syncing);
        let written_before = member.disk.state().written;
        let completed = match member.disk.commit_all(batches) {
            Ok(Some(completed)) => completed,
            Ok(None) => return Ok(false),
            // The process ends, and its next start finds what is on the disk.
            Err(DiskError::Damaged(_)) if member.disk.has_bit_rot() => return self.crash(id, 0, false),
            Err(DiskError::Wrong(violation)) => return Err(violation),
            Err(why) => return violation("a healthy disk accepts every write", format!("{why:?}")),
        };
        let disk = &member.disk;
        if disk.state().written > written_before {
            self.lost_tails.on_counted_write(disk.state());
        }
        if let Some(system) = member.node.as_ref().and_then(Node::system)
            && !self.rolled_back.contains(&id)
        {
            self.lost_tails.check_flag(disk, system)?;
        }
        // A record that is written again is intact, even if it is damaged later.
        member.damaged_at_start.retain(|slot| disk.damaged_slots().contains(slot));
        self.retirement.record_prefix(id, member.disk.state().chosen_through);
        for record in std::mem::take(&mut member.disk.fresh) {
            self.chosen.record_vote(id, &record)?;
            self.proposals.record_vote(id, &record);
        }
        if member.disk.pending.is_empty() {
            self.counters.on_synced(id);
        }
        self.promises.check(id, member.disk.state().promised)?;
        self.input(id, Input::Persisted(completed))?;
        self.start_sync(id);
        Ok(true)
    }

    /// Answers the oldest read of a view with at most `count` records.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn read_records(&mut self, id: MemberId, count: usize) -> Result<bool, Violation> {
        let Some(member) = self.members.get_mut(&id) else { return Ok(false) };
        let Some(request) = member.reads.pop_front() else { return Ok(false) };
        let read =
            member.disk.read(request.view, request.from, request.bytes, count, self.genesis.cluster)?;
        if let Some((records, end)) = read {
            self.input(id, Input::ViewRecords { view: request.view, records, end })?;
        }
        Ok(true)
    }

    /// Applies a fault to a disk. Returns whether it was possible.
    pub fn apply_disk_fault(
        &mut self,
        id: MemberId,
        fault: DiskFault,
        change: impl FnOnce(&mut Member) -> bool,
    ) -> bool {
        let Some(member) = self.members.get_mut(&id).filter(|m| !m.destroyed) else { return false };
        let done = change(member);
        if done {
            self.trace.step(self.now, 8, id.0, fault as u64);
            self.trace.line(self.now, || format!("{id:?} disk: {}", fault.name()));
            self.coverage.count_fault(fault);
        }
        done
    }

    /// Makes a scrubber read a record. Returns whether the record is damaged or missing.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn scrub(&mut self, id: MemberId, slot: Slot) -> Result<bool, Violation> {
        let cluster = self.genesis.cluster;
        let Some(member) = self.members.get_mut(&id).filter(|m| m.node.is_some()) else { return Ok(false) };
        if let Some(found) = member.disk.scrub() {
            return self.handle_scrub_result(id, found);
        }
        let (disk, record) = (&member.disk, member.disk.records().get(&slot));
        let found = match record {
            Some(record) => !record.is_intact(cluster),
            None => slot > disk.state().trim_through && slot <= disk.state().chosen_through,
        };
        if found {
            self.trace.step(self.now, 12, id.0, slot.0);
            self.trace.line(self.now, || format!("{id:?} scrubber finds {slot:?}"));
            self.input(id, Input::Damaged(slot))?;
        }
        Ok(found)
    }

    fn handle_scrub_result(
        &mut self,
        id: MemberId,
        found: Result<ScrubFindings, DiskError>,
    ) -> Result<bool, Violation> {
        let (records, snapshots) = match found {
            Ok(found) => found,
            Err(DiskError::Wrong(violation)) => return Err(violation),
            // The newest segment cannot be read completely. The scrubber reports it, and the member
            // continues.
            Err(DiskError::Damaged(_)) => return Ok(false),
        };
        let any = !records.is_empty() || !snapshots.is_empty();
        self.trace.step(self.now, 12, id.0, (records.len() + snapshots.len()) as u64);
        for slot in records {
            self.trace.line(self.now, || format!("{id:?} scrubber finds {slot:?}"));
            self.input(id, Input::Damaged(slot))?;
        }
        for slot in snapshots {
            self.input(id, Input::DamagedSnapshot(slot))?;
        }
        Ok(any)
    }

    /// Handles a member that cannot start on its files, as if they were lost.
    pub(super) fn handle_unusable_disk(&mut self, id: MemberId, why: DiskError) -> Result<(), Violation> {
        let Some(member) = self.members.get_mut(&id) else { return Ok(()) };
        match why {
            DiskError::Damaged(why) if member.disk.has_bit_rot() || member.disk.wal_damaged => {
                self.trace.line(self.now, || format!("{id:?} cannot start: {why}"));
                self.coverage.count_rule(Rule::DiskUnusable);
                member.destroyed = true;
                Ok(())
            }
            DiskError::Damaged(why) => violation("a disk that only lost power opens", why),
            DiskError::Wrong(violation) => Err(violation),
        }
    }

    /// Starts a second process on a copy of a member's volume, which dials every running member and then ends.
    pub fn start_copy(&mut self, id: MemberId, seed: u64) -> bool {
        let Some(member) = self.members.get(&id).filter(|m| !m.destroyed) else { return false };
        let Ok(mut copy) = Node::new(member.disk.boot_copy(), Instant(0), seed, TERM_KEY) else {
            return false;
        };
        self.coverage.count_fault(Fault::Cloned);
        self.trace.step(self.now, 21, id.0, seed);
        self.trace.line(self.now, || format!("a copy of {id:?} starts"));
        for peer in self.running() {
            copy.handle(Instant(0), Input::PeerConnected(peer));
        }
        while let Some(output) = copy.poll_output(Instant(0)) {
            if let Output::Send(outgoing) = output {
                self.effects.push(Effect::Sent(Box::new(outgoing.to_incoming())));
            }
        }
        true
    }

    /// Changes the state of a stopped member.
    pub fn diverge(&mut self, id: MemberId) -> bool {
        let Some(member) = self.members.get_mut(&id).filter(|m| m.node.is_none() && !m.destroyed) else {
            return false;
        };
        let done = member.disk.diverge();
        if done {
            self.diverged.insert(id);
            self.coverage.count_fault(Fault::SilentDivergence);
            self.trace.step(self.now, 11, id.0, 0);
            self.trace.line(self.now, || format!("{id:?} diverges from now on"));
        }
        done
    }
}

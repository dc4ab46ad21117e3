//! What a lost WAL tail may take from a disk, and when its member may claim a complete disk again (docs: design/recovery.md, "An
//! undecided WAL record").
//!
//! Losing an entry takes several further faults in the right order. These checks fail at the first wrong step instead.

use crate::disk::{SimDisk, Vote};
use crate::violation::{Violation, violation};
use std::collections::{BTreeMap, BTreeSet};
use synod_log::SystemState;
use synod_log::membership::Configurations;
use synod_paxos::{DurableState, MemberId, Slot};

/// The votes that disks have lost.
#[derive(Debug, Default)]
pub struct LostTails {
    /// Every member that has ever lost each vote.
    losers: BTreeMap<Vote, BTreeSet<MemberId>>,
    /// The votes that each member has lost since it last cleared its flag.
    unsettled: BTreeMap<MemberId, Vec<Vote>>,
    /// The chosen prefix of each disk at its last write as an active member.
    stored_prefix: BTreeMap<MemberId, Slot>,
    /// The newest configurations that any member has applied.
    configurations: Option<Configurations>,
}

impl LostTails {
    /// Records the configurations of a member's state.
    pub fn on_state(&mut self, system: &SystemState) {
        let known = self.configurations.as_ref().map_or(0, |configurations| configurations.latest().version);
        if system.configurations().latest().version > known {
            self.configurations = Some(system.configurations().clone());
        }
    }

    /// Whether a quorum would have lost one and the same vote if `member` lost these (docs: reference/reliability.md, "Limits", 4).
    pub fn exceeds_limit(&self, member: MemberId, votes: &[Vote]) -> bool {
        let Some(configurations) = &self.configurations else { return false };
        votes.iter().any(|vote| {
            let mut losers = self.losers.get(vote).cloned().unwrap_or_default();
            losers.insert(member);
            configurations.at(vote.0).has_quorum(&losers)
        })
    }

    /// Records that `member` has lost these votes.
    pub fn on_loss(&mut self, member: MemberId, votes: Vec<Vote>) {
        for vote in &votes {
            self.losers.entry(*vote).or_default().insert(member);
        }
        self.unsettled.entry(member).or_default().extend(votes);
    }

    /// Checks what a start finds on a disk that was not rolled back.
    ///
    /// # Errors
    /// Returns a violation if it lacks a configuration that its member had stored while it was active.
    pub fn check_start(&mut self, state: &DurableState) -> Result<(), Violation> {
        let stored = self.stored_prefix.remove(&state.member).unwrap_or_default();
        let configurations = self.configurations.iter().flat_map(Configurations::all);
        for configuration in configurations.filter(|_| state.undecided) {
            let lost = state.chosen_through.next()..=stored;
            if lost.contains(&configuration.slot) || lost.contains(&configuration.effective_from.previous()) {
                let evidence = format!("{:?} has lost version {}", state.member, configuration.version);
                return violation("a lost tail takes no stored configuration", evidence);
            }
        }
        Ok(())
    }

    /// Records a commit that has raised the write counter.
    pub fn on_counted_write(&mut self, state: &DurableState) {
        self.stored_prefix.insert(state.member, state.chosen_through);
    }

    /// Checks a disk after a commit; `system` is what its member has applied.
    ///
    /// # Errors
    /// Returns a violation if the flag is cleared while a vote is missing that can still decide its slot.
    pub fn check_flag(&mut self, disk: &SimDisk, system: &SystemState) -> Result<(), Violation> {
        let state = disk.state();
        if state.undecided {
            return Ok(());
        }
        for (slot, ballot) in self.unsettled.remove(&state.member).unwrap_or_default() {
            let is_learnt = slot <= state.chosen_through;
            let is_restored =
                disk.records().get(&slot).is_some_and(|record| record.chosen || record.ballot >= ballot);
            let is_void = system.highest_ballot() > ballot;
            if !is_learnt && !is_restored && !is_void {
                let evidence = format!("{:?} lacks its vote in {slot:?} under {ballot:?}", state.member);
                return violation("a member that lacks a vote is undecided", evidence);
            }
        }
        Ok(())
    }
}

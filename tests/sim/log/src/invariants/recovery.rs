//! In each slot that recovery decides, a new leader proposes the value with the highest ballot among the
//! promises that it received completely and its own disk. Its LeaderStart and no-ops are only in slots for
//! which no value was reported.
//!
//! Promises are reassembled here from the delivered messages, independently of the candidate's own
//! bookkeeping.

use crate::disk::SimDisk;
use crate::violation::{Violation, violation};
use std::collections::{BTreeMap, BTreeSet};
use synod_log::value::Value;
use synod_paxos::messages::{Promise, ViewId};
use synod_paxos::{Ballot, MemberId, Message, Slot, SlotRecord};
use xxhash_rust::xxh3::xxh3_64;

/// The best report for a slot (chosen before accepted, then by ballot), and the hash of the value.
type Report = (bool, Ballot, u64);

/// A promise that is not complete yet.
#[derive(Debug)]
struct Partial {
    view: ViewId,
    next: u32,
    records: Vec<(Slot, Report)>,
}

/// The promises that a candidate has received.
#[derive(Debug, Default)]
struct Candidacy {
    partial: BTreeMap<MemberId, Partial>,
    whole: BTreeSet<MemberId>,
    best: BTreeMap<Slot, Report>,
    started: bool,
}

/// All candidacies of a run.
#[derive(Debug, Default)]
pub struct Recovery {
    candidacies: BTreeMap<Ballot, Candidacy>,
    proposed: BTreeMap<Ballot, Slot>,
}

fn report(record: &SlotRecord) -> Report {
    (record.chosen, record.ballot, xxh3_64(&record.value))
}

impl Recovery {
    /// Records a chunk of a promise that is delivered to its candidate. The caller omits chunks that the
    /// candidate may drop.
    pub fn on_delivered(&mut self, from: MemberId, message: &Message) {
        let Message::Promise(Promise { ballot, view, chunk, last, records, .. }) = message else { return };
        let candidacy = self.candidacies.entry(*ballot).or_default();
        if candidacy.whole.contains(&from) {
            return;
        }
        if *chunk == 0 {
            candidacy.partial.insert(from, Partial { view: *view, next: 0, records: Vec::new() });
        }
        let Some(partial) = candidacy.partial.get_mut(&from) else { return };
        if partial.view != *view || partial.next != *chunk {
            return;
        }
        partial.next += 1;
        partial.records.extend(records.iter().map(|record| (record.slot, report(record))));
        if !last {
            return;
        }
        candidacy.whole.insert(from);
        for (slot, report) in candidacy.partial.remove(&from).map(|p| p.records).unwrap_or_default() {
            let best = candidacy.best.entry(slot).or_insert(report);
            *best = report.max(*best);
        }
    }

    /// Checks a proposal when the leader writes its own vote. Its Accepts may be sent later, after promises
    /// that a quorum did not need.
    ///
    /// # Errors
    /// Returns a violation if recovery omits the value that it must propose again.
    pub fn check_proposal(
        &mut self,
        member: MemberId,
        disk: &SimDisk,
        record: &SlotRecord,
    ) -> Result<(), Violation> {
        let SlotRecord { slot, ballot, value, .. } = record;
        if record.chosen || ballot.member != member {
            return Ok(());
        }
        let newest = self.proposed.entry(*ballot).or_default();
        if *slot <= *newest {
            return Ok(());
        }
        *newest = *slot;
        let candidacy = self.candidacies.entry(*ballot).or_default();
        if candidacy.started {
            return Ok(());
        }
        // A candidate still has in memory what is damaged on its disk; otherwise it could not campaign.
        let own = disk
            .records()
            .get(slot)
            .filter(|record| record.ballot < *ballot && !disk.damaged_slots().contains(slot));
        let best = own.map(report).max(candidacy.best.get(slot).copied());
        candidacy.started = value.len() < 48
            && matches!(Value::decode(value.clone()), Ok( Value::LeaderStart { ballot: b, .. }) if b == *ballot);
        match best {
            Some((_, under, hash)) if hash != xxh3_64(value) => violation(
                "recovery proposes what was accepted last",
                format!(
                    "{member:?} proposes {:?} in {slot:?} under {ballot:?}; another was accepted under {under:?}",
                    &value[..value.len().min(80)]
                ),
            ),
            _ => Ok(()),
        }
    }
}

//! A value is applied only after it was chosen: a quorum of conf(slot) has it on disk under one ballot.
//! Afterwards no member votes for another value in that slot under a higher ballot.
//!
//! Votes are counted on the disks themselves, independently of the members' own bookkeeping.

use crate::violation::{Violation, violation};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use synod_paxos::messages::{Learned, Promise};
use synod_paxos::{Ballot, MemberId, Message, Node, Slot, SlotRecord};
use xxhash_rust::xxh3::xxh3_64;

type Members = BTreeSet<MemberId>;
/// Who has ever voted, by ballot and the hash of the value. A vote counts even if its disk has lost it since.
type Votes = BTreeMap<(Ballot, u64), Members>;

/// The votes on disks, by slot, ballot and value, and the chosen values.
#[derive(Debug, Default)]
pub struct Chosen {
    votes: BTreeMap<Slot, Votes>,
    /// The hash of the value, and the lowest ballot under which a quorum had it.
    chosen: BTreeMap<Slot, (u64, Ballot)>,
    /// Every value that got a vote, by hash.
    values: BTreeMap<u64, Bytes>,
}

impl Chosen {
    /// Records a record that became durable at `member`. Learnt records are not votes.
    ///
    /// # Errors
    /// Returns a violation if another value was chosen in the slot under a lower ballot, or if the record marks
    /// a wrong value as chosen.
    pub fn record_vote(&mut self, member: MemberId, record: &SlotRecord) -> Result<(), Violation> {
        if record.chosen {
            return self.check_record(member, record);
        }
        let value = xxh3_64(&record.value);
        self.values.insert(value, record.value.clone());
        match self.chosen.get(&record.slot) {
            None => {
                let votes = self.votes.entry(record.slot).or_default();
                votes.entry((record.ballot, value)).or_default().insert(member);
                Ok(())
            }
            Some((chosen, under)) if *under < record.ballot && *chosen != value => violation(
                "a chosen value never changes",
                format!("{member:?} votes {record:?}, another value was chosen under {under:?}"),
            ),
            Some(_) => Ok(()),
        }
    }

    /// Whether a quorum of the slot's configuration has voted for `record`, in a slot that no member had applied
    /// before this step.
    pub fn has_quorum_of_votes(&self, node: &Node, record: &SlotRecord) -> bool {
        let tally =
            self.votes.get(&record.slot).and_then(|v| v.get(&(record.ballot, xxh3_64(&record.value))));
        let configuration = node.system().map(|system| system.configurations().at(record.slot));
        tally.zip(configuration).is_some_and(|(tally, configuration)| configuration.has_quorum(tally))
    }

    /// The chosen values from the first slot on.
    pub fn log(&self) -> Vec<Bytes> {
        self.chosen.values().map_while(|(hash, _)| self.values.get(hash).cloned()).collect()
    }

    /// The value chosen in `slot`, if a member has applied it.
    pub fn recorded_value(&self, slot: Slot) -> Option<&Bytes> {
        self.values.get(&self.value(slot)?)
    }

    /// The hash of the value chosen in `slot`, if a member has applied it.
    pub fn value(&self, slot: Slot) -> Option<u64> {
        self.chosen.get(&slot).map(|(value, _)| *value)
    }

    /// Checks that the slots up to `applied`, which `node` has applied, were chosen.
    ///
    /// # Errors
    /// Returns a violation if a slot was applied without a quorum of durable votes for one value under one
    /// ballot.
    pub fn check(&mut self, node: &Node, applied: Slot) -> Result<(), Violation> {
        let Some(system) = node.system() else { return Ok(()) };
        let mut slot = self.chosen.last_key_value().map_or(Slot(1), |(last, _)| last.next());
        while slot <= applied {
            let configuration = system.configurations().at(slot);
            let votes = self.votes.remove(&slot).unwrap_or_default();
            let Some((&(ballot, value), _)) =
                votes.iter().find(|(_, members)| configuration.has_quorum(members))
            else {
                let evidence = format!("{slot:?} applied with only these durable votes: {votes:?}");
                return violation("applied only if chosen", evidence);
            };
            self.chosen.insert(slot, (value, ballot));
            slot = slot.next();
        }
        Ok(())
    }
}

impl Chosen {
    /// Checks a record that is marked as chosen, if the chosen value is known.
    ///
    /// # Errors
    /// Returns a violation if the record has another value.
    fn check_record(&self, member: MemberId, record: &SlotRecord) -> Result<(), Violation> {
        match self.value(record.slot) {
            Some(value) if record.chosen && value != xxh3_64(&record.value) => violation(
                "a value reported as chosen is chosen",
                format!("{member:?} has {record:?} as chosen, but another value is"),
            ),
            _ => Ok(()),
        }
    }

    /// Checks the records of a message when it is sent.
    ///
    /// # Errors
    /// Returns a violation if one is marked as chosen and has another value.
    pub fn check_reported(&self, member: MemberId, message: &Message) -> Result<(), Violation> {
        match message {
            Message::Learned(Learned { records, .. }) | Message::Promise(Promise { records, .. }) => records
                .iter()
                .filter(|record| record.chosen)
                .try_for_each(|record| self.check_record(member, record)),
            _ => Ok(()),
        }
    }
}

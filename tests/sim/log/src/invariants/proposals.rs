//! Each ballot has one value per slot, proposed by the ballot's own member. A leader's watermark covers a
//! slot that it proposed only after a quorum of votes under that ballot, or after it learnt that exactly its
//! value was chosen there.

use crate::invariants::chosen::Chosen;
use crate::violation::{Violation, violation};
use std::collections::{BTreeMap, BTreeSet};
use synod_paxos::messages::{Accept, Accepted, Heartbeat, Learned};
use synod_paxos::{Ballot, MemberId, Message, Node, Slot, SlotRecord};
use xxhash_rust::xxh3::xxh3_64;

/// The proposed values, and the slots covered by watermarks.
#[derive(Debug, Default)]
pub struct Proposals {
    proposed: BTreeMap<(Slot, Ballot), u64>,
    /// Members that reported a vote, and the proposer if its own vote is on disk.
    votes: BTreeMap<(Slot, Ballot), BTreeSet<MemberId>>,
    /// The values that members were told to be chosen, as hashes.
    learned: BTreeMap<(MemberId, Slot), u64>,
    /// For each ballot, the end of the checked part of its watermark.
    covered: BTreeMap<Ballot, Slot>,
    /// Watermarks to check at the end of the step.
    fresh: Vec<(Ballot, Slot)>,
}

impl Proposals {
    /// Records a message that `member` sends.
    ///
    /// # Errors
    /// Returns a violation if it proposes a second value, or uses another member's ballot.
    pub fn on_sent(&mut self, member: MemberId, message: &Message) -> Result<(), Violation> {
        let (ballot, through) = match message {
            Message::Accept(Accept { ballot, slot, value, chosen_through, .. }) => {
                let hash = xxh3_64(value);
                let first = *self.proposed.entry((*slot, *ballot)).or_insert(hash);
                if first != hash || ballot.member != member {
                    let evidence = format!("{member:?} proposes in {slot:?} under {ballot:?} another value");
                    return violation("one value per ballot", evidence);
                }
                (*ballot, *chosen_through)
            }
            Message::Heartbeat(Heartbeat { ballot, chosen_through, .. }) => (*ballot, *chosen_through),
            Message::Watermark(watermark) => (watermark.ballot, watermark.chosen_through),
            _ => return Ok(()),
        };
        if self.fresh.last() != Some(&(ballot, through)) {
            self.fresh.push((ballot, through));
        }
        Ok(())
    }

    /// Records a message that is delivered to `to`. The caller omits messages that the receiver may drop.
    pub fn on_delivered(&mut self, from: MemberId, to: MemberId, message: &Message) {
        match message {
            Message::Accepted(Accepted { ballot, slots, .. }) => {
                for slot in slots {
                    self.votes.entry((*slot, *ballot)).or_default().insert(from);
                }
            }
            Message::Learned(Learned { records, .. }) => {
                self.learned.extend(records.iter().map(|record| ((to, record.slot), xxh3_64(&record.value))));
            }
            _ => {}
        }
    }

    /// Records a record that became durable at `member`.
    pub fn record_vote(&mut self, member: MemberId, record: &SlotRecord) {
        if record.ballot.member == member {
            self.votes.entry((record.slot, record.ballot)).or_default().insert(member);
        }
    }

    /// Checks the watermarks of a step, once everything that the step applied is known.
    ///
    /// # Errors
    /// Returns a violation if a watermark covers a slot in which the leader had proposed another value than
    /// the chosen one, or in which it could not know that its value was chosen.
    pub fn check(&mut self, chosen: &Chosen, node: &Node) -> Result<(), Violation> {
        for (ballot, through) in std::mem::take(&mut self.fresh) {
            let covered = self.covered.entry(ballot).or_default();
            while *covered < through {
                *covered = covered.next();
                let proposed = self.proposed.get(&(*covered, ballot));
                let votes = self.votes.remove(&(*covered, ballot)).unwrap_or_default();
                let learned = self.learned.get(&(ballot.member, *covered));
                let quorum = node.system().is_none_or(|s| s.configurations().at(*covered).has_quorum(&votes));
                if proposed.is_some() && !quorum && learned != proposed {
                    let evidence = format!("{ballot:?} covers {covered:?} on votes of {votes:?}");
                    return violation("a watermark rests on a quorum's votes", evidence);
                }
                let value = chosen.value(*covered);
                if proposed.is_some() && value.is_some() && proposed.copied() != value {
                    let evidence = format!(
                        "{ballot:?} covers {covered:?}, where it proposed another value than is chosen"
                    );
                    return violation("a watermark covers what it proposed", evidence);
                }
            }
        }
        Ok(())
    }
}

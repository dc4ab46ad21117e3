//! Commit notifications (docs: design/protocol.md, "Leader", 6).
//!
//! Accepts and heartbeats carry the leader's watermark. When no Accept follows a slot, a follower whose clients wait for it
//! gets a message of its own. Other followers get none, so that they cost an append nothing.
//!
//! The same message announces the leader's own vote to a follower with commands in the slot, which can then
//! [learn the slot](crate::node::learner::vote_pairs) half a round trip before the leader does.

use crate::messages::{Accepted, Watermark};
use crate::node::Node;
use crate::types::{Ballot, MemberId, Slot};
use alloc::collections::BTreeSet;

/// Whether one follower needs a [`Watermark`].
#[derive(Debug, Default)]
pub(crate) struct WatermarkDemand {
    /// The last watermark that it was sent, while it asks for all of them.
    subscribed: Option<Slot>,
    /// Whether one of its commands was applied since the last one.
    is_owed: bool,
    /// The read points that it got before their slots were chosen. All are in flight, which bounds their number.
    awaited: BTreeSet<Slot>,
    /// The last slot with one of its commands, and the last vote that was announced to it.
    last_command: Slot,
    announced: Slot,
}

impl WatermarkDemand {
    pub(crate) fn note_sent(&mut self, chosen_through: Slot) {
        self.subscribed = self.subscribed.map(|_| chosen_through);
        self.is_owed = false;
        self.awaited.retain(|slot| *slot > chosen_through);
    }

    pub(crate) fn note_command(&mut self, slot: Slot) {
        self.last_command = slot;
    }

    /// Records that a read waits for `slot`. The follower may lack its own vote there, and then only a watermark tells it.
    pub(crate) fn note_awaited(&mut self, slot: Slot) {
        self.awaited.insert(slot);
    }

    fn is_due(&self, chosen_through: Slot) -> bool {
        self.is_owed
            || self.awaited.first().is_some_and(|slot| *slot <= chosen_through)
            || self.subscribed.is_some_and(|sent| sent < chosen_through)
    }

    /// The vote that is news to the follower, and covers an open slot with one of its commands or before one.
    fn vote_to_announce(&self, voted_through: Slot, chosen_through: Slot) -> Option<Slot> {
        let slot = voted_through.min(self.last_command);
        (slot > chosen_through.max(self.announced)).then_some(slot)
    }
}

impl Node {
    pub(crate) fn note_watermark_wish(&mut self, from: MemberId, accepted: &Accepted) {
        let Some(proposer) = &mut self.proposer else { return };
        if proposer.ballot != accepted.ballot {
            return;
        }
        let Some(pipeline) = proposer.pipelines.get_mut(&from) else { return };
        if accepted.wants_watermark {
            // A new subscriber starts at slot 0, so it gets the current watermark at once.
            pipeline.watermarks.subscribed.get_or_insert(Slot(0));
        } else {
            pipeline.watermarks.subscribed = None;
        }
    }

    /// Records that a command of this follower was applied: its client waits for the response, or may read next.
    pub(crate) fn owe_watermark(&mut self, to: MemberId) {
        if let Some(pipeline) = self.pipeline_mut(to) {
            pipeline.watermarks.is_owed = true;
        }
    }

    pub(crate) fn note_own_vote_durable(&mut self, ballot: Ballot, slot: Slot) {
        if let Some(proposer) = self.proposer.as_mut().filter(|proposer| proposer.ballot == ballot) {
            proposer.voted_through = slot;
        }
    }

    /// Called after the Accepts that can be sent now.
    pub(crate) fn send_watermarks(&mut self) {
        let Some(proposer) = &mut self.proposer else { return };
        if !proposer.is_leading() {
            return;
        }
        let (ballot, chosen_through) = (proposer.ballot, self.shared.chosen_through);
        inject!(
            WatermarkAhead,
            chosen_through = *proposer.in_flight.keys().next().unwrap_or(&chosen_through)
        );
        let durable = proposer.voted_through;
        inject!(VoteAnnouncedBeforeSync, durable = proposer.next_slot.previous());
        // Every read waits for an announced slot, which would take from a lease the round trip that it saves.
        let may_announce = !self.shared.state().settings().leases;
        for (to, pipeline) in &mut proposer.pipelines {
            let demand = &mut pipeline.watermarks;
            let voted_through = demand
                .vote_to_announce(durable, chosen_through)
                .filter(|_| may_announce && self.shared.is_quorum_with(*to));
            if let Some(slot) = voted_through {
                demand.announced = slot;
                proposer.announced = proposer.announced.max(slot);
            }
            if voted_through.is_some() || demand.is_due(chosen_through) {
                demand.note_sent(chosen_through);
                self.shared.send(*to, Watermark { ballot, chosen_through, voted_through });
            }
        }
    }

    pub(crate) fn handle_watermark(
        &mut self,
        from: MemberId,
        Watermark { ballot, chosen_through, voted_through }: Watermark,
    ) {
        if ballot.member != from || !self.is_active() || ballot < self.promised {
            return;
        }
        self.note_chosen_by_leader(ballot, chosen_through);
        if let Some(slot) = voted_through {
            self.vote_pairs.note_leader_votes(ballot, slot);
        }
        self.learn_from_vote_pairs();
    }
}

//! Commit notifications (docs: protocol.md, "Leader", 6).
//!
//! Accepts and heartbeats carry the leader's watermark. When no Accept follows a slot, a follower whose clients wait for it
//! gets a message of its own. Other followers get none, so that they cost an append nothing.

use crate::messages::{Accepted, Watermark};
use crate::node::Node;
use crate::types::{MemberId, Slot};

/// Whether one follower needs a [`Watermark`].
#[derive(Debug, Default)]
pub(crate) struct WatermarkDemand {
    /// The last watermark that it was sent, while it asks for all of them.
    subscribed: Option<Slot>,
    /// Whether one of its commands was applied since the last one.
    is_owed: bool,
}

impl WatermarkDemand {
    pub(crate) fn note_sent(&mut self, chosen_through: Slot) {
        self.subscribed = self.subscribed.map(|_| chosen_through);
        self.is_owed = false;
    }

    fn is_due(&self, chosen_through: Slot) -> bool {
        self.is_owed || self.subscribed.is_some_and(|sent| sent < chosen_through)
    }
}

impl Node {
    pub(crate) fn note_watermark_wish(&mut self, from: MemberId, accepted: &Accepted) {
        let proposer = self.proposer.as_mut().filter(|proposer| proposer.ballot == accepted.ballot);
        if let Some(demand) = proposer.and_then(|p| Some(&mut p.pipelines.get_mut(&from)?.watermarks)) {
            demand.subscribed = accepted.wants_watermark.then(|| demand.subscribed.unwrap_or_default());
        }
    }

    /// Records that a command of this follower was applied: its client waits for the response, or may read next.
    pub(crate) fn owe_watermark(&mut self, to: MemberId) {
        let Some(proposer) = self.proposer.as_mut() else { return };
        if let Some(pipeline) = proposer.pipelines.get_mut(&to) {
            pipeline.watermarks.is_owed = true;
        }
    }

    /// Called after the Accepts that can be sent now.
    pub(crate) fn send_watermarks(&mut self) {
        let Some(proposer) = self.proposer.as_mut().filter(|proposer| proposer.is_leading()) else { return };
        let (ballot, mut chosen_through) = (proposer.ballot, self.shared.chosen_through);
        if mutant!(WatermarkAhead) {
            chosen_through = proposer.in_flight.keys().next().copied().unwrap_or(chosen_through);
        }
        for (to, pipeline) in &mut proposer.pipelines {
            if pipeline.watermarks.is_due(chosen_through) {
                pipeline.watermarks.note_sent(chosen_through);
                self.shared.send(*to, Watermark { ballot, chosen_through });
            }
        }
    }

    pub(crate) fn handle_watermark(
        &mut self,
        from: MemberId,
        Watermark { ballot, chosen_through }: Watermark,
    ) {
        if ballot.member == from && self.is_active() && ballot >= self.promised {
            self.note_chosen_by_leader(ballot, chosen_through);
        }
    }
}

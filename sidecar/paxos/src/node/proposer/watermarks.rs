//! Commit notifications (docs: design/protocol.md, "Leader", 6).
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

//! The Accepts that a leader has in flight to each follower, bounded in bytes.
//!
//! A connection delivers Accepts in order and loses none while it is open. Accepts that a slow link cannot
//! take yet wait here, where they cost nothing. In the transport's queue they would be dropped when it is
//! full. While the oldest Accepts are being answered, none is sent again.

use super::stall::WRITE_TIME_FACTOR;
use super::watermarks::WatermarkDemand;
use crate::node::Node;
use crate::slot_record::SlotRecord;
use crate::types::{Instant, MemberId, Slot};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

/// The timeout of an Accept doubles at most this often. A new connection resends at once.
const MAX_DOUBLINGS: u32 = 3;

/// The Accepts in flight to one member.
#[derive(Debug, Default)]
pub(crate) struct Pipeline {
    /// Sent and unanswered Accepts: the time of sending and the size of the value.
    sent: BTreeMap<Slot, (Instant, usize)>,
    /// Total size of the values in `sent`.
    bytes: usize,
    /// The next slot to send; all lower ones in flight were sent or need not be.
    next: Slot,
    /// When the oldest Accept was last answered, and the number of timeouts since then.
    progress_at: Instant,
    timeouts: u32,
    pub(crate) watermarks: WatermarkDemand,
}

impl Pipeline {
    fn has_capacity(&self, bytes: usize, limit: usize) -> bool {
        inject!(PipelineUnbounded, return true);
        // An empty pipeline takes a value of any size.
        self.sent.is_empty() || self.bytes + bytes <= limit
    }

    fn note_sent(&mut self, now: Instant, slot: Slot, bytes: usize) {
        if self.sent.insert(slot, (now, bytes)).is_none() {
            self.bytes += bytes;
        }
    }

    fn note_answered(&mut self, slot: Slot) {
        if let Some((_, bytes)) = self.sent.remove(&slot) {
            self.bytes -= bytes;
        }
    }

    /// Records that the member holds every slot up to `through`.
    fn note_replicated_through(&mut self, through: Slot) {
        let above = self.sent.split_off(&through.next());
        let replicated = core::mem::replace(&mut self.sent, above);
        for (_, bytes) in replicated.values() {
            self.bytes -= bytes;
        }
        debug_assert!(!self.sent.is_empty() || self.bytes == 0, "{} bytes without an Accept", self.bytes);
    }
}

impl Node {
    fn pipeline(&self, member: MemberId) -> Option<&Pipeline> {
        self.proposer.as_ref()?.pipelines.get(&member)
    }

    pub(super) fn pipeline_mut(&mut self, member: MemberId) -> Option<&mut Pipeline> {
        self.proposer.as_mut()?.pipelines.get_mut(&member)
    }

    /// This leader's proposal in `slot`, if it is in flight and `member` has not voted for it.
    fn proposal_awaiting_vote(&self, slot: Slot, member: MemberId) -> Option<SlotRecord> {
        let proposer = self.proposer.as_ref()?;
        if proposer.in_flight.get(&slot)?.votes.contains(&member) {
            return None;
        }
        let record = self.records.get(slot)?;
        (record.ballot == proposer.ballot).then(|| record.clone())
    }

    /// Sends `member` its waiting Accepts, as far as its pipeline has capacity.
    pub(crate) fn fill_pipeline(&mut self, now: Instant, member: MemberId) {
        let limit = self.shared.bounds.pipeline;
        // The member would drop further Accepts until it has caught up.
        if self.peer_progress(member).is_some_and(|peer| peer.is_window_full) {
            return;
        }
        while let Some(proposer) = self.proposer.as_mut() {
            let pipeline = proposer.pipelines.entry(member).or_default();
            let Some((&slot, _)) = proposer.in_flight.range(pipeline.next..).next() else { return };
            let proposal =
                if self.is_follower(slot, member) { self.proposal_awaiting_vote(slot, member) } else { None };
            let Some(pipeline) = self.pipeline_mut(member) else { return };
            let Some(record) = proposal else {
                pipeline.next = slot.next();
                continue;
            };
            if !pipeline.has_capacity(record.value.len(), limit) {
                return;
            }
            pipeline.note_sent(now, slot, record.value.len());
            pipeline.next = slot.next();
            self.send_accept(now, member, &record);
        }
    }

    /// Records that `member` answered the Accepts of `slots`, which frees capacity for others.
    pub(crate) fn note_accepts_answered(&mut self, now: Instant, member: MemberId, slots: &[Slot]) {
        if let Some(pipeline) = self.pipeline_mut(member) {
            // Only a response to the oldest Accept restarts the timer. Responses to later ones would hide that it was dropped.
            if pipeline.sent.first_key_value().is_some_and(|(oldest, _)| slots.contains(oldest)) {
                (pipeline.progress_at, pipeline.timeouts) = (now, 0);
            }
            for slot in slots {
                pipeline.note_answered(*slot);
            }
        }
        self.fill_pipeline(now, member);
    }

    /// Records that `member` holds every slot up to `through`, from whatever source.
    pub(crate) fn note_replicated_through(&mut self, now: Instant, member: MemberId, through: Slot) {
        if let Some(pipeline) = self.pipeline_mut(member) {
            pipeline.note_replicated_through(through);
        }
        self.fill_pipeline(now, member);
    }

    /// Starts the pipeline over, because a new connection has nothing in flight.
    pub(crate) fn restart_pipeline(&mut self, now: Instant, member: MemberId) {
        let Some(proposer) = self.proposer.as_mut() else { return };
        proposer.pipelines.insert(member, Pipeline::default());
        self.fill_pipeline(now, member);
    }

    /// See [`crate::messages::Heartbeat::last_in_flight`].
    pub(crate) fn last_accept_in_flight(&self, member: MemberId) -> Option<Slot> {
        let pipeline = self.pipeline(member)?;
        // A few bytes arrive soon on any link, and cost little if the follower requests them too.
        if pipeline.bytes <= self.shared.bounds.small_chunk {
            return None;
        }
        let (last, _) = pipeline.sent.last_key_value()?;
        Some(*last)
    }

    /// Total size of the values in the Accepts that `member` has not answered.
    pub(crate) fn unanswered_accept_bytes(&self, member: MemberId) -> usize {
        self.pipeline(member).map_or(0, |pipeline| pipeline.bytes)
    }

    /// Resends Accepts if none was answered in the time that the member's link and disk need.
    pub(crate) fn resend_overdue_accepts(&mut self, now: Instant, member: MemberId) {
        let Some(proposer) = self.proposer.as_mut() else { return };
        let Some(pipeline) = proposer.pipelines.get_mut(&member) else {
            return self.fill_pipeline(now, member);
        };
        let peer = proposer.progress.get(&member);
        let write_time = peer.map_or(Duration::ZERO, |peer| peer.write_time.max(peer.write_pending));
        let response_time = 2 * (self.shared.settings().heartbeat + self.shared.latency.round_trip(member));
        let timeout = response_time * (1 << pipeline.timeouts)
            + WRITE_TIME_FACTOR * write_time
            + self.shared.transit_time(pipeline.bytes);
        let mut late = Vec::new();
        for (&slot, &(sent, _)) in &pipeline.sent {
            if now.since(sent.max(pipeline.progress_at)) >= timeout {
                late.push(slot);
            }
        }
        // The timer backs off only for slots that are still open.
        let is_needed = |slot: &Slot| proposer.in_flight.contains_key(slot);
        if late.iter().any(is_needed) {
            pipeline.timeouts = (pipeline.timeouts + 1).min(MAX_DOUBLINGS);
        }
        for slot in late {
            let proposal = self.proposal_awaiting_vote(slot, member);
            let Some(pipeline) = self.pipeline_mut(member) else { return };
            match proposal {
                Some(record) => {
                    pipeline.note_sent(now, slot, record.value.len());
                    self.send_accept(now, member, &record);
                }
                // The slot was chosen without this member, which learns the value later.
                None => pipeline.note_answered(slot),
            }
        }
        self.fill_pipeline(now, member);
    }
}

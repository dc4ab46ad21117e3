//! The Accepts that a leader has in flight to each follower, bounded in bytes.
//!
//! A connection delivers Accepts in order and loses none while it is open. Accepts that a slow link cannot
//! take yet wait here, where they cost nothing. In the transport's queue they would be dropped when it is
//! full. While the oldest Accepts are being answered, none is sent again.

use super::stall::WRITE_TIME_FACTOR;
use super::watermarks::WatermarkDemand;
use crate::node::Node;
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
        self.bytes -=
            core::mem::replace(&mut self.sent, above).values().map(|(_, bytes)| bytes).sum::<usize>();
    }
}

impl Node {
    /// Sends `member` its waiting Accepts, as far as its pipeline has capacity.
    pub(crate) fn fill_pipeline(&mut self, now: Instant, member: MemberId) {
        let limit = self.shared.bounds.pipeline;
        if self
            .proposer
            .as_ref()
            .and_then(|p| p.progress.get(&member))
            .is_some_and(|peer| peer.is_window_full)
        {
            return;
        }
        while let Some(proposer) = self.proposer.as_mut() {
            let pipeline = proposer.pipelines.entry(member).or_default();
            let Some((&slot, flight)) = proposer.in_flight.range(pipeline.next..).next() else { return };
            let record = self.records.get(slot).filter(|record| record.ballot == proposer.ballot).cloned();
            let wanted = record.filter(|_| !flight.votes.contains(&member));
            let wanted = wanted.filter(|_| self.is_follower(slot, member));
            let Some(proposer) = self.proposer.as_mut() else { return };
            let pipeline = proposer.pipelines.entry(member).or_default();
            if let Some(record) = &wanted {
                if !pipeline.has_capacity(record.value.len(), limit) && !mutant!(PipelineUnbounded) {
                    return;
                }
                pipeline.note_sent(now, slot, record.value.len());
            }
            pipeline.next = slot.next();
            if let Some(record) = wanted {
                self.send_accept(now, member, &record);
            }
        }
    }

    /// Records that `member` answered the Accepts of `slots`, which frees capacity for others.
    pub(crate) fn note_accepts_answered(&mut self, now: Instant, member: MemberId, slots: &[Slot]) {
        let Some(proposer) = self.proposer.as_mut() else { return };
        if let Some(pipeline) = proposer.pipelines.get_mut(&member) {
            if pipeline.sent.first_key_value().is_some_and(|(oldest, _)| slots.contains(oldest)) {
                (pipeline.progress_at, pipeline.timeouts) = (now, 0);
            }
            slots.iter().for_each(|slot| pipeline.note_answered(*slot));
        }
        self.fill_pipeline(now, member);
    }

    /// Records that `member` holds every slot up to `through`, from whatever source.
    pub(crate) fn note_replicated_through(&mut self, now: Instant, member: MemberId, through: Slot) {
        let Some(proposer) = self.proposer.as_mut() else { return };
        if let Some(pipeline) = proposer.pipelines.get_mut(&member) {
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
        let pipeline = self.proposer.as_ref()?.pipelines.get(&member)?;
        pipeline.sent.keys().next_back().copied().filter(|_| pipeline.bytes > self.shared.bounds.small_chunk)
    }

    /// Total size of the values in the Accepts that `member` has not answered.
    pub(crate) fn unanswered_accept_bytes(&self, member: MemberId) -> usize {
        self.proposer
            .as_ref()
            .and_then(|proposer| proposer.pipelines.get(&member))
            .map_or(0, |pipeline| pipeline.bytes)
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
        let is_late = |sent: Instant| now.since(sent.max(pipeline.progress_at)) >= timeout;
        let late: Vec<Slot> =
            pipeline.sent.iter().filter(|(_, (sent, _))| is_late(*sent)).map(|(slot, _)| *slot).collect();
        let is_needed = |slot: &Slot| proposer.in_flight.contains_key(slot);
        if late.iter().any(is_needed) {
            pipeline.timeouts = (pipeline.timeouts + 1).min(MAX_DOUBLINGS);
        }
        for slot in late {
            let record = self.records.get(slot).cloned();
            let Some(proposer) = self.proposer.as_mut() else { return };
            let open = proposer.in_flight.get(&slot).is_some_and(|flight| !flight.votes.contains(&member));
            let pipeline = proposer.pipelines.entry(member).or_default();
            match record.filter(|record| open && record.ballot == proposer.ballot) {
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

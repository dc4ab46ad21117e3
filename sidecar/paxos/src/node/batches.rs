//! Calls that wait at the leader, and the batches that it forms of them.

use super::Node;
use crate::io::Rejection;
use crate::limits;
use crate::settings::Settings;
use crate::types::{Ballot, Instant, RequestId, Slot, Time};
use crate::value::{Call, Fields, Operation, Origin, Value};
use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use bytes::Bytes;
use core::time::Duration;

/// Maximum size of the calls in a leader's queue, in bytes as [`memory`] counts them.
const QUEUE_BYTES: usize = 64 << 20;

/// A call that waits to be proposed.
#[derive(Debug)]
pub(super) struct QueuedCall {
    pub(super) call: Call,
    /// Whether a follower forwarded it.
    pub(super) forwarded: bool,
}

/// Approximate memory of a waiting call, in bytes. A call without a payload counts, too.
fn memory(call: &Call) -> usize {
    call.payload_bytes() + (limits::REQUEST_ITEMS + call.entry_count()) * limits::ITEM_BYTES
}

/// The calls that wait to be proposed, oldest first.
///
/// Cancelled calls are deleted lazily, since many may time out together and a search for each would be quadratic.
#[derive(Debug, Default)]
pub(super) struct Queue {
    calls: VecDeque<QueuedCall>,
    /// Total size of those that are not cancelled.
    bytes: usize,
    /// The cancelled ones among `calls`, and their total size. It is at most `bytes`.
    cancelled: BTreeSet<RequestId>,
    cancelled_bytes: usize,
}

impl Queue {
    pub(super) fn is_empty(&self) -> bool {
        self.calls.is_empty()
    }

    /// Adds a call. Returns false if the queue is full.
    pub(super) fn add(&mut self, queued: QueuedCall) -> bool {
        let bytes = memory(&queued.call);
        if self.bytes + bytes > QUEUE_BYTES {
            return false;
        }
        self.bytes += bytes;
        self.calls.push_back(queued);
        true
    }

    /// Cancels a call of this member's own client, which must be in the queue.
    pub(super) fn cancel(&mut self, call: &Call) {
        self.cancelled.insert(call.origin.request);
        self.bytes -= memory(call);
        self.cancelled_bytes += memory(call);
        if self.cancelled_bytes > self.bytes {
            self.delete_cancelled();
        }
    }

    fn delete_cancelled(&mut self) {
        let cancelled = core::mem::take(&mut self.cancelled);
        self.calls.retain(|queued| queued.forwarded || !cancelled.contains(&queued.call.origin.request));
        self.cancelled_bytes = 0;
    }

    /// Removes the calls that fit into one slot.
    fn take_batch(&mut self) -> Vec<Call> {
        let (mut calls, mut bytes, mut entries) = (Vec::new(), 0, 0);
        while let Some(queued) = self.calls.front() {
            if !queued.forwarded && self.cancelled.remove(&queued.call.origin.request) {
                self.cancelled_bytes -= memory(&queued.call);
                self.calls.pop_front();
                continue;
            }
            let (payload, size) = (queued.call.payload_bytes(), memory(&queued.call));
            bytes += payload;
            entries += queued.call.entry_count().max(1);
            if !calls.is_empty() && (bytes > limits::BATCH_BYTES || entries > limits::BATCH_ENTRIES) {
                break;
            }
            let Some(queued) = self.calls.pop_front() else { break };
            self.bytes -= size;
            calls.push(queued.call);
        }
        if self.cancelled_bytes > self.bytes {
            self.delete_cancelled();
        }
        calls
    }

    pub(super) fn into_calls(mut self) -> VecDeque<QueuedCall> {
        self.delete_cancelled();
        self.calls
    }
}

impl Node {
    /// Forms a batch of waiting calls, within the bounds of a slot. Returns `None` if none of them may be
    /// proposed.
    pub(super) fn form_batch(&mut self, now: Instant, slot: Slot) -> Option<Bytes> {
        let (ballot, advance, mut calls) = self.take_calls(now)?;
        let fields = Fields::timed(self.next_entry_time());
        // Calls may have waited since they were checked: a member may have been added, the level may have
        // changed, or disks may have filled.
        for (origin, rejection) in self.remove_rejected(now, &mut calls) {
            self.reject_queued(origin, rejection);
        }
        let mut batch = Value::Batch { ballot, advance, fields, calls };
        let mut encoded = batch.encode_and_read();
        if encoded.is_none()
            && let Value::Batch { calls, .. } = &mut batch
        {
            // The check on arrival should have rejected one of the calls. Reject only that one.
            let (good, bad) = core::mem::take(calls).into_iter().partition(Call::is_readable);
            *calls = good;
            self.reject_unreadable(slot, bad);
            encoded = batch.encode_and_read();
        }
        let Value::Batch { calls, .. } = &batch else { return None };
        if calls.is_empty() {
            return None;
        }
        if encoded.is_none() {
            let calls = calls.clone();
            self.reject_unreadable(slot, calls);
            return None;
        }
        let me = self.shared.me;
        for call in calls.iter().filter(|call| call.origin.member == me) {
            self.appends.note_proposed(call.origin.request, ballot);
            if mutant!(AcknowledgedEarly) {
                let tail = self.shared.system.as_ref().map(|s| s.last_index).unwrap_or_default();
                let (first, last) = (tail.next(), tail.plus(call.entry_count() as u64));
                let outcome = Ok(crate::Reply::Appended { first, last, repeat: false });
                self.shared.output(crate::Output::CallReply { request: call.origin.request, outcome });
            }
        }
        let (bytes, read) = encoded?;
        self.decode_cache.insert(slot, &bytes, read);
        Some(bytes)
    }

    /// Removes the calls that may not be proposed: those above the log's format level, and appends that no quorum has
    /// space for.
    fn remove_rejected(&self, now: Instant, calls: &mut Vec<Call>) -> Vec<(Origin, Rejection)> {
        let mut rejected = Vec::new();
        let check = |call: &Call| match self.shared.space.quorum_full && call.operation.as_append().is_some()
        {
            true => Some(Rejection::QuorumFull),
            false => self.check_format_level(now, &call.operation),
        };
        calls.retain(|call| match check(call) {
            Some(rejection) => {
                rejected.push((call.origin, rejection));
                false
            }
            None => true,
        });
        rejected
    }

    /// The time for the next entries: that of the wall clock, but not before the newest entry's, since a
    /// clock may be behind another or be set back.
    fn next_entry_time(&mut self) -> Option<Time> {
        let system = self.shared.system.as_ref()?;
        if system.settings.format_level < Settings::TIMES {
            return None;
        }
        let proposer = self.proposer.as_mut()?;
        let mut time = self.wall.min(Time::LATEST);
        if !mutant!(EntryTimeGoesBack) {
            time = time.max(system.entry_time).max(proposer.entry_time);
        }
        proposer.entry_time = time;
        Some(time)
    }

    /// Takes the calls of the next batch, and the time by which it advances log time.
    fn take_calls(&mut self, now: Instant) -> Option<(Ballot, Duration, Vec<Call>)> {
        let proposer = self.proposer.as_mut()?;
        let mut calls = proposer.queue.take_batch();
        let system = self.shared.system.as_ref()?;
        for call in &mut calls {
            if let Operation::FencedAppend { fence, .. } = &mut call.operation {
                *fence = system.slot_of_fence(*fence);
            }
        }
        let advance = proposer.advance(now, system);
        Some((proposer.ballot, advance, calls))
    }
}

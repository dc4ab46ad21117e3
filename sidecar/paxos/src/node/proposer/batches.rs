//! Commands that wait at the leader, and the batches that it forms of them.

use super::window_budget::WindowBudget;
use crate::io::Rejection;
use crate::log::{Command, Operation, Origin, SystemState, Value};
use crate::node::Node;
use crate::node::group::{Group, Size, groups_in};
use crate::types::{Instant, RequestId, Slot, Time};
use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use bytes::Bytes;

/// Maximum memory of the commands in a leader's queue, in bytes.
const MAX_QUEUE_BYTES: usize = 64 << 20;

/// Appends up to this size, in units of [`crate::bounds::ITEM_BYTES`], are stored whole also if they will be rejected.
const MAX_UNSTRIPPED_ITEMS: usize = 4;

/// A group that waits to be proposed.
#[derive(Debug)]
pub(crate) struct QueuedGroup {
    pub(crate) group: Group,
    /// Whether a follower forwarded it.
    pub(crate) forwarded: bool,
}

/// The groups that wait to be proposed, oldest first.
///
/// Cancelled groups are deleted lazily, since many may time out together and a search for each would be quadratic.
#[derive(Debug, Default)]
pub(crate) struct PendingCommands {
    groups: VecDeque<QueuedGroup>,
    /// Total memory of those that are not cancelled.
    bytes: usize,
    /// The cancelled ones among `groups`, and their total memory. It is at most `bytes`.
    cancelled: BTreeSet<RequestId>,
    cancelled_bytes: usize,
}

impl PendingCommands {
    pub(crate) fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// Adds a group. Returns false if the queue is full.
    pub(crate) fn add(&mut self, queued: QueuedGroup) -> bool {
        let bytes = queued.group.size().memory_bytes;
        if self.bytes + bytes > MAX_QUEUE_BYTES {
            return false;
        }
        self.bytes += bytes;
        self.groups.push_back(queued);
        true
    }

    /// Cancels a group of this member's own client, which must be in the queue.
    pub(crate) fn cancel(&mut self, request: RequestId, size: Size) {
        self.cancelled.insert(request);
        self.bytes -= size.memory_bytes;
        self.cancelled_bytes += size.memory_bytes;
        if self.cancelled_bytes > self.bytes {
            self.delete_cancelled();
        }
    }

    fn delete_cancelled(&mut self) {
        let cancelled = core::mem::take(&mut self.cancelled);
        // Request ids are unique only within a member, so a forwarded group may have the id of a cancelled one.
        self.groups.retain(|queued| queued.forwarded || !cancelled.contains(&queued.group.origin().request));
        self.cancelled_bytes = 0;
    }

    /// Extends the checks of conditions and keys to the applied state, before the conflict window has moved past them.
    fn refresh_checks(&mut self, system: &SystemState) {
        for operation in self.groups.iter_mut().flat_map(|queued| queued.group.operations_mut()) {
            if let Some(append) = operation.as_append_mut() {
                system.refresh_check(append);
            }
        }
    }

    /// Removes the groups that fit into one slot, and returns their commands with their number of terms.
    fn take_batch(&mut self, max_terms: usize) -> (Vec<Command>, usize) {
        let (mut commands, mut total) = (Vec::new(), Size::default());
        while let Some(queued) = self.groups.front() {
            let size = queued.group.size();
            if !queued.forwarded && self.cancelled.remove(&queued.group.origin().request) {
                self.cancelled_bytes -= size.memory_bytes;
                self.groups.pop_front();
                continue;
            }
            // The first group is always taken, or one that exceeds a limit by itself would block the queue.
            if !total.plus(size).fits_batch(max_terms) && !commands.is_empty() {
                break;
            }
            total = total.plus(size);
            let Some(queued) = self.groups.pop_front() else { break };
            self.bytes -= size.memory_bytes;
            if commands.is_empty() {
                commands = queued.group.into_commands();
            } else {
                commands.extend(queued.group.into_commands());
            }
        }
        if self.cancelled_bytes > self.bytes {
            self.delete_cancelled();
        }
        (commands, total.terms)
    }

    pub(crate) fn into_groups(mut self) -> VecDeque<QueuedGroup> {
        self.delete_cancelled();
        self.groups
    }
}

/// Removes each group in which `check` rejects a command, and returns those groups' origins with the reasons.
fn remove_groups(
    commands: &mut Vec<Command>,
    check: impl Fn(&Command) -> Option<Rejection>,
) -> Vec<(Origin, Rejection)> {
    let mut rejected = Vec::new();
    for group in groups_in(commands) {
        rejected.extend(group.iter().find_map(&check).map(|rejection| (group[0].origin, rejection)));
    }
    if !rejected.is_empty() {
        let key = |origin: &Origin| (origin.member, origin.incarnation, origin.request);
        let origins: BTreeSet<_> = rejected.iter().map(|(origin, _)| key(origin)).collect();
        commands.retain(|command| !origins.contains(&key(&command.origin)));
    }
    rejected
}

impl Node {
    /// Forms a batch of waiting commands, within the bounds of a slot. Returns `None` if none of them may be
    /// proposed.
    pub(crate) fn build_batch(&mut self, now: Instant, slot: Slot) -> Option<Bytes> {
        let wall = self.agreed_time(now)?;
        let (mut commands, terms) = self.take_commands(slot)?;
        let proposer = self.proposer.as_ref()?;
        let (ballot, advance) = (proposer.ballot, proposer.log_time_advance(now, self.shared.state()));
        let time = self.next_entry_time(wall).and_then(Time::for_entry);
        // Commands may have waited since they were checked: a member may have been added, the level may have
        // changed, or disks may have filled.
        for (origin, rejection) in self.remove_rejected(now, &mut commands) {
            self.reject_queued(origin, rejection);
        }
        self.resolve_times(now, &mut commands);
        let mut batch = Value::Batch { ballot, advance, time, commands };
        // A chosen value that cannot be decoded would halt every member, so each batch is read back before it is proposed.
        let mut encoded = batch.encode_and_decode();
        if encoded.is_none()
            && let Value::Batch { commands, .. } = &mut batch
        {
            // The check on arrival should have rejected one of the commands. Reject only its group.
            let bad =
                remove_groups(commands, |command| (!command.is_readable()).then_some(Rejection::Unreadable));
            self.reject_unreadable(slot, bad.into_iter().map(|(origin, _)| origin).collect());
            encoded = batch.encode_and_decode();
        }
        let Value::Batch { commands, .. } = &batch else { return None };
        if commands.is_empty() {
            return None;
        }
        if encoded.is_none() {
            self.reject_unreadable(slot, groups_in(commands).map(|group| group[0].origin).collect());
            return None;
        }
        let me = self.shared.me;
        for command in groups_in(commands).map(|group| &group[0]).filter(|first| first.origin.member == me) {
            self.appends.note_proposed(command.origin.request, ballot);
            inject!(AcknowledgedEarly, {
                let tail = self.shared.last_index();
                let (first, last) = (tail.next(), tail.plus(command.entry_count() as u64));
                let outcome = Ok(crate::log::Reply::Appended { first, last, duplicate: false });
                self.shared.output(crate::Output::CommandReply { request: command.origin.request, outcome });
            });
        }
        let (bytes, read) = encoded?;
        self.decode_cache.insert(slot, &bytes, read);
        // Only a batch that is proposed counts. The terms of a rejected one would never be applied, and so block all later
        // batches, and its advance of log time would be lost.
        let proposer = self.proposer.as_mut()?;
        proposer.terms.note_proposed(slot, terms);
        for group in groups_in(commands) {
            if let Some(pipeline) = proposer.pipelines.get_mut(&group[0].origin.member) {
                pipeline.watermarks.note_command(slot);
            }
        }
        proposer.last_batch_at = Some(now);
        Some(bytes)
    }

    /// Removes the commands that may not be proposed: those above the log's format level, and appends that no quorum has
    /// space for.
    fn remove_rejected(&self, now: Instant, commands: &mut Vec<Command>) -> Vec<(Origin, Rejection)> {
        remove_groups(commands, |command| match self.shared.space.rejects(&command.operation) {
            true => Some(Rejection::QuorumFull),
            false => self.check_format_level(now, &command.operation),
        })
    }

    /// The time for the next entries: `wall`, but not before the newest entry's, since a
    /// clock may be behind another or be set back.
    fn next_entry_time(&mut self, wall: Time) -> Option<Time> {
        let system = self.shared.system.as_ref()?;
        let proposer = self.proposer.as_mut()?;
        let wall = wall.min(Time::LATEST);
        // The newest entry is either applied, or in a batch of this leader that is still in flight.
        let newest_entry = system.entry_time().max(proposer.entry_time);
        let time = wall.max(newest_entry);
        inject!(EntryTimeGoesBack, time = wall);
        proposer.entry_time = time;
        Some(time)
    }

    /// Takes the commands of the next batch, and returns them with their number of terms.
    fn take_commands(&mut self, slot: Slot) -> Option<(Vec<Command>, usize)> {
        let proposer = self.proposer.as_mut()?;
        let system = self.shared.system.as_ref()?;
        if !proposer.terms.has_capacity(system) {
            return None;
        }
        if proposer.terms.take_refresh(system) {
            proposer.queue.refresh_checks(system);
        }
        let (mut commands, terms) = proposer.queue.take_batch(WindowBudget::per_batch(system));
        for (position, command) in commands.iter_mut().enumerate() {
            if let Operation::FencedAppend { fence, .. } = &mut command.operation {
                *fence = system.slot_of_fence(*fence);
            }
            if command.payload_bytes() > MAX_UNSTRIPPED_ITEMS * self.shared.bounds.item {
                // A large append that will be rejected need not store its entries. The applied state is exactly the one that the
                // command will meet only if no other command comes before it.
                let is_applied_next = position == 0 && slot == system.applied().next();
                system.strip_rejected(&mut command.operation, is_applied_next);
            }
        }
        Some((commands, terms))
    }
}

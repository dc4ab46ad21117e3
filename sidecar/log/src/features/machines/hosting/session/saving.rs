//! When a replica saves a checkpoint, and which replica does.

use super::{Session, Task};
use crate::features::machines::Machine;
use crate::features::machines::command::Ticket;
use crate::features::machines::hosting::View;
use crate::features::machines::hosting::protocol::{Instruction, Step};
use crate::model::checkpoint::Checkpoint;
use crate::model::entry::LogEntry;
use crate::types::{Index, Instant};
use core::time::Duration;

/// The pause after a save, in which this member applies its entry. It doubles with each failure, up to [`MAX_BACKOFF`].
const MIN_BACKOFF: Duration = Duration::from_millis(250);
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// In a log without a roster, a remote replica waits up to this long, so that usually only one of them saves.
const MAX_STAGGER_MILLIS: u64 = 2_000;

#[derive(Debug)]
pub(super) struct Saving {
    /// The newest checkpoint that the session has seen.
    seen: Option<Checkpoint>,
    /// When the interval began.
    since: Instant,
    /// The number of entries that were sent after that checkpoint, or after the save in progress.
    pub(super) inputs: u64,
    /// The number of entries that the save in progress has taken from that count.
    in_flight: u64,
    /// The index of this replica's last save.
    saved: Option<Index>,
    /// The index up to which a machine without input counts as saved.
    idle_through: Index,
    /// A checkpoint that this replica cannot read, and must replace while it is the newest.
    unreadable: Option<Checkpoint>,
    /// The last replica for whose failed start it has replaced a checkpoint.
    replaced_for: Option<u64>,
    due_since: Option<Instant>,
    not_before: Instant,
    /// Since the last success.
    pub(super) failures: u32,
}

impl Saving {
    pub(super) fn new(now: Instant) -> Saving {
        Saving {
            seen: None,
            since: now,
            inputs: 0,
            in_flight: 0,
            saved: None,
            idle_through: Index(0),
            unreadable: None,
            replaced_for: None,
            due_since: None,
            not_before: now,
            failures: 0,
        }
    }

    pub(super) fn replace(&mut self, newest: Option<Checkpoint>) {
        self.unreadable = newest;
    }

    pub(super) fn count(&mut self, entries: &[(Index, LogEntry)], view: &View<'_>) {
        self.follow(view);
        let saved = self.seen.map_or(Index(0), |newest| newest.index);
        self.inputs += (entries.len() - entries.partition_point(|(index, _)| *index <= saved)) as u64;
    }

    /// Starts the count and the interval again if there is a new checkpoint.
    fn follow(&mut self, view: &View<'_>) {
        let newest = view.newest();
        if newest == self.seen {
            return;
        }
        if newest.map(|newest| newest.index) != self.saved {
            self.inputs = 0;
        }
        (self.seen, self.since, self.due_since) = (newest, view.now, None);
        (self.not_before, self.failures) = (view.now, 0);
    }
}

impl Session {
    pub(crate) fn is_saving(&self) -> bool {
        self.pending.values().any(|pending| matches!(pending.task, Task::Save))
    }

    /// Whether the replica offers to be the machine's saver. After a failure it leaves that to another for a while.
    pub(super) fn offers_to_save(&self, view: &View<'_>) -> bool {
        let has_schedule = self.spec.checkpoint_every.is_some() || self.spec.checkpoint_interval.is_some();
        let is_backing_off = self.saving.failures > 0 && view.now < self.saving.not_before;
        has_schedule && !is_backing_off && !self.awaits_test(view)
    }

    /// Whether the schedule asks for a checkpoint after this many entries.
    fn is_scheduled(&self, entries: u64, now: Instant) -> bool {
        let has_waited =
            self.spec.checkpoint_interval.is_some_and(|interval| now.since(self.saving.since) >= interval);
        entries > 0 && has_waited || self.spec.checkpoint_every.is_some_and(|every| entries >= every)
    }

    /// The position that the application sees as its checkpoint. Without input, it advances when a save would have been due.
    pub(super) fn checkpoint_position(&mut self, view: &View<'_>) -> Index {
        self.saving.follow(view);
        let Some(newest) = view.newest() else { return Index(0) };
        let valid_through = view.valid_through(newest.index);
        let position = valid_through.max(self.saving.idle_through);
        let is_idle =
            view.machine().is_some_and(|machine| machine.is_idle_after(valid_through, view.last_index));
        if is_idle && self.is_scheduled(self.searched.0.saturating_sub(position.0), view.now) {
            (self.saving.idle_through, self.saving.since) = (self.searched, view.now);
        }
        valid_through.max(self.saving.idle_through)
    }

    /// The number of entries since the newest checkpoint that count towards the next one.
    fn unsaved(&self, newest: Checkpoint, view: &View<'_>) -> u64 {
        let valid_through = view.valid_through(newest.index);
        match view.machine() {
            Some(machine) if !machine.input().query().matches_all() => {
                // A replica that has resumed does not know how many came before its start.
                if self.last_input > valid_through { self.saving.inputs.max(1) } else { 0 }
            }
            // Only a record can extend a checkpoint, so without one the checkpoint would hold the other entries for ever.
            _ => self.searched.0.saturating_sub(valid_through.0),
        }
    }

    pub(super) fn save(&mut self, view: &View<'_>, may_snapshot: bool) -> Option<Step> {
        if !self.spec.may_save || !may_snapshot || self.searched < view.first_savable() {
            return None;
        }
        self.replace_for_failed_start(view);
        let is_due = match view.newest() {
            None => true,
            Some(newest) if self.saving.unreadable == Some(newest) => {
                self.searched >= newest.index && self.has_reached_tail()
            }
            Some(newest) => {
                let unsaved = self.unsaved(newest, view);
                let is_urgent = self.delays_purge(newest, view) || self.lacks_digest_of(newest, view);
                let is_wanted = self.is_scheduled(unsaved, view.now) || unsaved > 0 && is_urgent;
                is_wanted && self.is_saver(view) && !self.may_lack_a_command(view)
            }
        };
        if is_due && !self.awaits_test(view) { self.begin_save(view) } else { None }
    }

    /// Replaces the newest checkpoint if a replica of this release could restore none. Without input no save would be due, and that
    /// replica could not start before the next command.
    fn replace_for_failed_start(&mut self, view: &View<'_>) {
        let (Some(machine), Some(newest)) = (view.machine(), view.newest()) else { return };
        let Some(failed) = machine.roster().last_failed_restore(&self.spec.name.release) else { return };
        let is_listed = view.listed().iter().any(|listed| listed.index == failed.index);
        if !is_listed || self.saving.replaced_for == Some(failed.replica.id) {
            return;
        }
        if self.unsaved(newest, view) == 0 && self.is_saver(view) && !self.may_lack_a_command(view) {
            self.saving.replaced_for = Some(failed.replica.id);
            self.saving.replace(Some(newest));
        }
    }

    /// Whether a purge waits for a checkpoint that this replica could save now.
    fn delays_purge(&self, newest: Checkpoint, view: &View<'_>) -> bool {
        let target = view.history.purge_target().filter(|_| view.machine().is_some());
        target.is_some_and(|target| view.valid_through(newest.index) < target && target <= self.searched)
    }

    /// Whether the log has no digest of the checkpoint that this release would compute too. That happens after an upgrade, after a change
    /// of the digest, and after its rollback. A later release that diverges at once would look like one with a new kind of digest.
    fn lacks_digest_of(&self, newest: Checkpoint, view: &View<'_>) -> bool {
        let Some(machine) = view.machine().filter(|_| self.spec.has_digest) else { return false };
        let Some(origin) = machine.record.origins.get(&newest.index) else { return true };
        let own = &self.spec.name.release;
        let is_known = origin.author.as_ref().is_some_and(|author| {
            author.release == *own
                || origin.fingerprint.is_some() && machine.roster().share_scheme(&author.release, own)
        });
        !is_known && origin.readers.iter().all(|(reader, _)| reader.release != *own)
    }

    fn is_saver(&mut self, view: &View<'_>) -> bool {
        if let Some(machine) = view.machine() {
            return machine.roster().saver() == Some(self.spec.name.id);
        }
        let waited = view.now.since(*self.saving.due_since.get_or_insert(view.now));
        let stagger = Duration::from_millis(self.spec.name.id % MAX_STAGGER_MILLIS);
        if self.spec.is_remote { waited >= stagger } else { view.leads }
    }

    pub(super) fn begin_save(&mut self, view: &View<'_>) -> Option<Step> {
        if self.is_saving() || view.now < self.saving.not_before {
            return None;
        }
        if let Some(flush) = self.flush(view.now) {
            return Some(flush);
        }
        let ticket =
            |_: &Machine| Ticket { author: self.spec.name.clone(), is_first: view.newest().is_none() };
        let instruction = Instruction::Save(view.machine().map(ticket));
        self.saving.saved = Some(self.sent);
        let step = self.ask(Task::Save, instruction, view.now);
        self.saving.in_flight = core::mem::take(&mut self.saving.inputs);
        Some(step)
    }

    pub(super) fn note_save(&mut self, index: Index, is_saved: bool, view: &View<'_>) {
        self.saving.follow(view);
        let in_flight = core::mem::take(&mut self.saving.in_flight);
        if is_saved {
            self.saving.unreadable = None;
        }
        if self.saving.unreadable != view.newest()
            && view.newest().is_some_and(|newest| newest.index >= index)
        {
            return;
        }
        if !is_saved {
            self.saving.inputs += in_flight;
            self.saving.failures = self.saving.failures.saturating_add(1);
        }
        let backoff = MIN_BACKOFF.saturating_mul(1 << self.saving.failures.min(8)).min(MAX_BACKOFF);
        self.saving.not_before = view.now.after(backoff);
    }
}

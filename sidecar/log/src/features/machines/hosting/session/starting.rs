//! How a replica gets a state to continue from, and how a release shows that it can read its own snapshots.
//!
//! A release with a broken snapshot would save checkpoints that nobody can restore, and retention would then remove the entries
//! before them. So each release is tested once, before it saves any.

use super::{Session, Task};
use crate::features::machines::command::EventKind;
use crate::features::machines::hosting::View;
use crate::features::machines::hosting::protocol::{
    Answer, Failure, Instruction, Method, Report, State, Step,
};
use crate::features::machines::observation::Fingerprint;
use crate::features::machines::roster::Cause;
use crate::model::checkpoint::Checkpoint;
use crate::types::{Digest, Index, Instant};
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

/// A test in the machine itself costs two more restores. It is left out if one takes longer, or it could fail a startup probe.
const MAX_RESTORE_FOR_TEST: Duration = Duration::from_secs(3);
/// A start fails after this many attempts to save the first checkpoint.
const FIRST_SAVE_ATTEMPTS: u32 = 3;
/// The number of tests that try to restore a checkpoint. It may just have been replaced, or the release may be unable to read it.
const LINK_ATTEMPTS: usize = 3;
const TEST_RETRY_DELAY: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Starting {
    /// The checkpoints that this replica has failed to restore.
    unreadable: Vec<Checkpoint>,
    /// Those that it has failed to download. They are tried again once another restore has shown that downloads work.
    unfetched: Vec<Checkpoint>,
    /// How long the last restore took; `None` if this stream has had none.
    restore_time: Option<Duration>,
    /// Whether entries were sent since then.
    pub(super) has_applied: bool,
    /// The release that has saved the checkpoint which is being restored, and the fingerprint of its digest. The log may drop both
    /// before a long restore has ended.
    origin: Option<(String, Digest)>,
    is_tested: bool,
    test_not_before: Option<Instant>,
    /// The number of tests that could not restore their checkpoint.
    failed_links: usize,
    /// The index of the newest checkpoint that this replica has tried to restore.
    last_tried: Index,
}

impl Session {
    /// Whether the replica executes an instruction on whose outcome all later ones depend.
    pub(super) fn is_held(&self) -> bool {
        let holds = |task: &Task| match task {
            Task::Restore(..) => true,
            Task::Save | Task::Test(_) => !self.spec.is_started,
            Task::Probe(_) | Task::Compare { .. } => false,
        };
        self.pending.values().any(|pending| holds(&pending.task))
    }

    /// The next step towards a valid state; `None` once the replica has started.
    pub(super) fn start(&mut self, view: &View<'_>) -> Option<Step> {
        if self.must_restore(view) {
            return Some(self.restore(view));
        }
        if self.spec.is_started {
            return None;
        }
        if view.newest().is_none() && self.read_point.is_none() {
            return Some(Step::Refresh);
        }
        if view.newest().is_none() && self.spec.may_save {
            return Some(self.save_first(view));
        }
        if self.has_gap_after(view.valid_through(self.searched), view) {
            return Some(self.restore(view));
        }
        if let Some(step) = self.test_in_place(view) {
            return Some(step);
        }
        if self.awaits_listing(view) {
            return Some(Step::Wait { needs_entries: false });
        }
        if view.newest().is_none() {
            let warning = "the log has no checkpoint, and this grant may not save one, so retention may trim needed entries";
            self.warning = Some(warning.into());
        }
        (self.spec.state, self.spec.is_started) = (State::Valid, true);
        None
    }

    fn must_restore(&self, view: &View<'_>) -> bool {
        match self.spec.state {
            State::Undefined => true,
            State::Initial => view.newest().is_some(),
            State::Stored => self.may_have_wrong_state(view) && self.best_checkpoint(view).is_some(),
            State::Valid => false,
        }
    }

    /// Whether the state on the pod's volume has diverged, or may have.
    ///
    /// A replica of an SDK before 0.6.0 continues with a raw subscription after its machine is registered. It then gets the
    /// tombstones of other streams, and misses the commands that a release has added.
    fn may_have_wrong_state(&self, view: &View<'_>) -> bool {
        let Some(machine) = view.machine() else { return false };
        let (pod, applied) = (&self.spec.name.pod, self.spec.applied);
        let registration = machine.record.registration;
        let may_be_from_subscription = registration.is_adopted
            && self.spec.may_save
            && applied > registration.index
            && !machine.roster().has_followed(pod);
        let may_have_deletion =
            view.history.last_deletion() > registration.index || applied > view.last_index;
        let may_differ = (registration.has_changed || may_have_deletion) && !machine.input().is_whole_log();
        machine.roster().is_tainted(pod) || may_be_from_subscription && may_differ
    }

    /// The newest checkpoint from which the log can continue, among those that the replica has not failed on.
    fn best_checkpoint(&self, view: &View<'_>) -> Option<Checkpoint> {
        let Starting { unreadable, unfetched, .. } = &self.starting;
        let newest_first = view.listed().iter().rev();
        let mut untried =
            newest_first.filter(|listed| !unreadable.contains(listed) && !unfetched.contains(listed));
        untried.find(|listed| !self.has_gap_after(view.valid_through(listed.index), view)).copied()
    }

    pub(super) fn restore(&mut self, view: &View<'_>) -> Step {
        // Retention may have passed the older checkpoint that was to stand in for one whose download has failed.
        if self.best_checkpoint(view).is_none() {
            self.starting.unfetched.clear();
        }
        let Some(checkpoint) = self.best_checkpoint(view) else {
            // A member that has just started may not have applied the checkpoint yet.
            if self.read_point.is_none() {
                return Step::Refresh;
            }
            let position = view.newest().map_or(self.searched, |newest| newest.index.max(self.searched));
            return self.stop_because(Cause::Compacted, position);
        };
        self.reset(checkpoint.index);
        let method = self.method(view);
        self.remember_origin(Some(checkpoint), view);
        self.ask(Task::Restore(checkpoint, method), Instruction::Restore(checkpoint, method), view.now)
    }

    fn remember_origin(&mut self, checkpoint: Option<Checkpoint>, view: &View<'_>) {
        let origin = view
            .machine()
            .zip(checkpoint)
            .and_then(|(machine, listed)| machine.record.origins.get(&listed.index));
        self.starting.last_tried =
            checkpoint.map_or(Index(0), |tried| tried.index).max(self.starting.last_tried);
        self.starting.origin =
            origin.and_then(|origin| Some((origin.author.as_ref()?.release.clone(), origin.fingerprint?)));
    }

    fn note_restored(&mut self, checkpoint: Checkpoint, fingerprint: Option<Fingerprint>, is_scratch: bool) {
        let digest = fingerprint.filter(|fingerprint| fingerprint.is_digest);
        if let Some(((author, expected), own)) = self.starting.origin.take().zip(digest) {
            self.note(EventKind::Compared {
                author,
                index: checkpoint.index,
                is_equal: own.hash == expected,
            });
        }
        self.note(EventKind::Restored { checkpoint, fingerprint, is_scratch });
    }

    pub(super) fn note_restore(
        &mut self,
        checkpoint: Checkpoint,
        method: Option<Method>,
        report: &Report,
        took: Duration,
        view: &View<'_>,
    ) -> Answer {
        let Some((failure, _)) = report.failure else {
            self.spec.state = State::Valid;
            self.starting.unfetched.clear();
            (self.starting.restore_time, self.starting.has_applied) = (Some(took), false);
            let origin = view.machine().and_then(|machine| machine.record.origins.get(&checkpoint.index));
            let author = origin.and_then(|origin| origin.author.as_ref());
            self.starting.is_tested |= author.is_some_and(|author| author.release == self.spec.name.release);
            let fingerprint = self.fingerprint(method, report);
            self.note_restored(checkpoint, fingerprint, false);
            return Answer::default();
        };
        match failure {
            Failure::Machine(_) => self.starting.unreadable.push(checkpoint),
            Failure::Transfer => self.starting.unfetched.push(checkpoint),
        }
        let can_fall_back = matches!(failure, Failure::Transfer | Failure::Machine("restore"));
        let continues = can_fall_back && self.best_checkpoint(view).is_some();
        match failure {
            // Retention relies on the newest checkpoint, so a readable one must take its place soon.
            Failure::Machine(_) if continues => self.saving.replace(view.newest()),
            Failure::Machine(method) => self.fail(Cause::Failed(method.into()), checkpoint.index),
            Failure::Transfer => self.is_over = !continues,
        }
        Answer { continues }
    }

    /// Without a checkpoint, retention alone decides which commands stay. The log accepts none from before its last removal, so a
    /// new replica with a query has to get past that first.
    fn save_first(&mut self, view: &View<'_>) -> Step {
        if self.saving.failures >= FIRST_SAVE_ATTEMPTS {
            return self.stop_because(Cause::FirstCheckpoint, self.searched);
        }
        if self.searched < view.first_savable() {
            self.skip_idle_span(view);
        }
        if self.searched < view.first_savable() {
            return self.advance(view);
        }
        self.begin_save(view).unwrap_or(Step::Wait { needs_entries: false })
    }

    fn needs_test(&self, view: &View<'_>) -> bool {
        let Some(machine) = view.machine().filter(|_| self.spec.may_save && !self.starting.is_tested) else {
            return false;
        };
        !machine.roster().release(&self.spec.name.release).is_some_and(|release| release.is_tested)
    }

    /// Whether a test in a scratch instance is due or running.
    pub(super) fn awaits_test(&self, view: &View<'_>) -> bool {
        self.spec.has_scratch && self.needs_test(view)
    }

    /// Tests a machine that was just restored, and so has nothing to lose. It gets one page of commands first, because the checkpoint
    /// may be the empty state. Afterwards it is restored again: a snapshot that silently loses data must not change the replica.
    fn test_in_place(&mut self, view: &View<'_>) -> Option<Step> {
        let is_quick = self.starting.restore_time.is_some_and(|time| time <= MAX_RESTORE_FOR_TEST);
        if self.spec.has_scratch || !is_quick || !self.needs_test(view) {
            return None;
        }
        self.skip_idle_span(view);
        if !self.starting.has_applied && self.searched < view.last_index {
            return Some(self.advance(view));
        }
        if self.may_miss_first_command(view) {
            return Some(self.keep_alive(view).unwrap_or(Step::Wait { needs_entries: true }));
        }
        self.spec.state = State::Undefined;
        Some(self.ask(Task::Test(None), Instruction::Test(None), view.now))
    }

    /// Whether the state may be empty only because this member lags. One that is cut off cannot find out, and must not delay the start.
    fn may_miss_first_command(&self, view: &View<'_>) -> bool {
        let is_empty = view.machine().is_some_and(|machine| machine.last_input(view.last_index) == Index(0));
        is_empty && !self.has_reached_tail() && !view.is_cut_off
    }

    pub(super) fn test_in_scratch(&mut self, view: &View<'_>) -> Option<Step> {
        let is_busy = self.pending.values().any(|pending| matches!(pending.task, Task::Test(_) | Task::Save));
        let is_early = self.starting.test_not_before.is_some_and(|time| view.now < time);
        if !self.has_reached_tail() || is_busy || is_early {
            return None;
        }
        let checkpoint = match self.awaits_test(view) {
            true => self.checkpoint_for_test(view),
            false => Some(self.checkpoint_for_comparison(view)?),
        };
        self.remember_origin(checkpoint, view);
        Some(self.ask(Task::Test(checkpoint), Instruction::Test(checkpoint), view.now))
    }

    /// A checkpoint whose digest will show whether this release can be compared with an older one. The first test may have found none,
    /// or only one of a release that was rolled back.
    fn checkpoint_for_comparison(&self, view: &View<'_>) -> Option<Checkpoint> {
        let can_compare = self.spec.has_scratch && self.spec.has_digest && self.spec.may_save;
        let machine = view.machine().filter(|_| can_compare)?;
        let newest = view.newest().filter(|newest| newest.index > self.starting.last_tried)?;
        let origin =
            machine.record.origins.get(&newest.index).filter(|origin| origin.fingerprint.is_some())?;
        let author = &origin.author.as_ref()?.release;
        machine.roster().may_share_scheme(author, &self.spec.name.release).then_some(newest)
    }

    fn checkpoint_for_test(&self, view: &View<'_>) -> Option<Checkpoint> {
        // A replica that resumes has restored no checkpoint, so nothing has shown yet whether its digests are comparable.
        let is_resumed = self.spec.has_digest && self.starting.restore_time.is_none();
        let has_digest = |listed: &&Checkpoint| {
            let origin = view.machine().and_then(|machine| machine.record.origins.get(&listed.index));
            origin.is_some_and(|origin| origin.fingerprint.is_some())
        };
        // Each attempt takes another checkpoint, since the newest may be unreadable.
        let mut candidates = view.listed().iter().rev().filter(has_digest).cycle();
        candidates.nth(self.starting.failed_links).filter(|_| is_resumed).copied()
    }

    pub(super) fn note_test(
        &mut self,
        checkpoint: Option<Checkpoint>,
        index: Index,
        report: &Report,
        view: &View<'_>,
    ) {
        if report.failure.is_some() {
            self.starting.test_not_before = Some(view.now.after(TEST_RETRY_DELAY));
            return;
        }
        if report.fingerprint != report.restored {
            self.stop_because(Cause::SnapshotTest, index);
            return;
        }
        // Without the checkpoint's digest, a changed `apply` of a resumed replica would look like a new kind of digest.
        if checkpoint.is_some() && report.of_checkpoint.is_none() {
            self.starting.failed_links += 1;
            if self.starting.failed_links < LINK_ATTEMPTS {
                self.starting.test_not_before = Some(view.now.after(TEST_RETRY_DELAY));
                return;
            }
        }
        self.starting.is_tested = true;
        if let Some((checkpoint, hash)) = checkpoint.zip(report.of_checkpoint) {
            let fingerprint = Some(Fingerprint { is_digest: true, hash });
            self.note_restored(checkpoint, fingerprint, true);
        }
        self.note(EventKind::Tested);
        self.comparing.start_over();
    }
}

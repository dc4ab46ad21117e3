//! One replica's stream: the order of its decisions, and the delivery of its input.
//!
//! | file | content |
//! |---|---|
//! | `joining` | the registration of a machine, and the widening of its query |
//! | `starting` | restores, the first checkpoint, and the test of a release |
//! | `saving`, `comparing`, `liveness` | later checkpoints, rounds and skipped entries, and probes |

mod comparing;
mod joining;
mod liveness;
mod saving;
mod starting;

pub(super) use comparing::Need;
pub(super) use liveness::SILENCE;

use super::View;
use super::protocol::{Answer, Failure, Instruction, Method, Report, Spec, State, Status, Step};
use crate::features::machines::command::{Event, EventKind};
use crate::features::machines::input::{Input, Search};
use crate::features::machines::roster::{Cause, Standing, Stop};
use crate::features::machines::{Machine, Record, coverage};
use crate::model::checkpoint::Checkpoint;
use crate::model::entry::LogEntry;
use crate::model::range::Range;
use crate::types::{Index, Instant};
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use comparing::Comparing;
use core::time::Duration;
use joining::Joining;
use liveness::Liveness;
use saving::Saving;
use starting::Starting;

/// How long progress over entries that are no input may go unreported.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// An instruction that awaits its answer.
#[derive(Clone, Debug)]
pub(super) enum Task {
    /// True if the stream had caught up when it was sent.
    Probe(bool),
    Restore(Checkpoint, Option<Method>),
    Compare {
        round: u64,
        method: Option<Method>,
    },
    Save,
    Test(Option<Checkpoint>),
}

#[derive(Clone, Debug)]
pub(super) struct Pending {
    pub(super) task: Task,
    /// The replica's position when it executes the instruction.
    pub(super) index: Index,
    pub(super) sent_at: Instant,
}

#[derive(Debug)]
pub(super) struct Session {
    /// Its `state` and `is_started` follow the instructions.
    pub(super) spec: Spec,
    /// The input while the log does not know the machine.
    own_input: Input,
    /// All input up to this index was sent.
    pub(super) searched: Index,
    /// The last position that was sent to the replica, which is at most `searched`.
    pub(super) sent: Index,
    /// There is no input after this index, up to `searched`. The state is therefore the same at all of those.
    pub(super) last_input: Index,
    /// A linearizable query waits for this index.
    pub(super) wanted: Index,
    /// The first read point since the stream began.
    pub(super) read_point: Option<Index>,
    pub(super) opened_at: Instant,
    pub(super) last_message: Instant,
    pub(super) pending: BTreeMap<u64, Pending>,
    last_id: u64,
    /// For the host to propose.
    pub(super) events: Vec<Event>,
    pub(super) stop: Option<Stop>,
    /// True once the replica is known to end the stream itself.
    pub(super) is_over: bool,
    status: Option<Status>,
    pub(super) warning: Option<String>,
    /// The record from which `needs_admission` and `standing` were derived. It changes rarely, and they are costly.
    reviewed: Option<Arc<Record>>,
    needs_admission: bool,
    pub(super) standing: Standing,
    joining: Joining,
    starting: Starting,
    saving: Saving,
    comparing: Comparing,
    liveness: Liveness,
}

impl Session {
    /// The ids of its instructions follow `last_id`, so that it ignores the answers to an earlier stream.
    pub(super) fn new(spec: Spec, last_id: u64, now: Instant) -> Session {
        let (applied, is_started) = (spec.applied, spec.is_started);
        Session {
            own_input: Input::unregistered(spec.query.clone()),
            spec,
            searched: applied,
            sent: applied,
            last_input: applied,
            wanted: Index(0),
            read_point: None,
            opened_at: now,
            last_message: now,
            pending: BTreeMap::new(),
            last_id,
            events: Vec::new(),
            stop: None,
            is_over: false,
            status: None,
            warning: None,
            reviewed: None,
            needs_admission: false,
            standing: Standing::Unverified,
            joining: Joining::default(),
            starting: Starting::default(),
            saving: Saving::new(now),
            comparing: Comparing::new(applied, is_started),
            liveness: Liveness::new(applied, now),
        }
    }

    /// Takes over from the replica's previous stream what the replica cannot say itself.
    pub(super) fn succeed(&mut self, previous: Session) {
        // The replica may have lost the stream before the order to stop reached it.
        self.stop = previous.stop.clone().filter(|stop| stop.cause.is_divergence());
        // A remote replica may have been at another member meanwhile, which alone knows what it has skipped there. That includes
        // entries that this member had sent too, so only the replica's last answer shows how far it came here.
        let watched_through =
            if self.spec.is_remote { previous.answered_through() } else { previous.searched };
        let is_seamless = self.spec.applied <= watched_through;
        if is_seamless && previous.spec.state == State::Valid && self.spec.state == State::Valid {
            self.comparing.continue_from(previous.comparing, self.spec.applied);
        }
    }

    pub(super) fn input<'a>(&'a self, view: &View<'a>) -> &'a Input {
        view.machine().map_or(&self.own_input, Machine::input)
    }

    /// The next step. `may_snapshot` is false while another replica of this member saves.
    pub(super) fn next(&mut self, view: &View<'_>, may_snapshot: bool) -> Step {
        if self.is_over {
            return Step::Wait { needs_entries: false };
        }
        self.review(view);
        if let Some(stop) = &self.stop {
            return Step::Stop(stop.clone());
        }
        if self.is_held() {
            return self.keep_alive(view).unwrap_or(Step::Wait { needs_entries: false });
        }
        if let Some(step) = self.join(view).or_else(|| self.start(view)) {
            return step;
        }
        self.skip_idle_span(view);
        let instruction = self
            .send_status(view)
            .or_else(|| self.compare(view))
            .or_else(|| self.test_in_scratch(view))
            .or_else(|| self.save(view, may_snapshot))
            .or_else(|| self.probe(view));
        instruction.unwrap_or_else(|| self.advance(view))
    }

    /// Takes note of a changed record.
    pub(super) fn review(&mut self, view: &View<'_>) {
        let record = view.machine().map(|machine| &machine.record);
        if record.map(Arc::as_ptr) == self.reviewed.as_ref().map(Arc::as_ptr) {
            return;
        }
        let previous = core::mem::replace(&mut self.reviewed, record.cloned());
        self.joining.is_joined = false;
        self.comparing.forget_rounds_after(record.map_or(0, |record| record.comparisons.rounds));
        let Some(machine) = view.machine() else {
            self.needs_admission = false;
            return;
        };
        self.review_standing(machine, previous.as_ref().map(|previous| &previous.roster), view.now);
        let Record { input, roster, comparisons, .. } = &*machine.record;
        let Spec { name, query, .. } = &self.spec;
        self.needs_admission =
            roster.lacks_part_of(query) || coverage::difference(query, &input.commands()).is_some();
        let standing = roster.standing(name.id).clone();
        if let Standing::Differs(index) = standing
            && !matches!(self.standing, Standing::Differs(_))
        {
            let advice = if self.spec.has_digest {
                ""
            } else {
                ". If equal states may have different snapshots, add a `digest`"
            };
            self.warning = Some(format!(
                "the state of this replica differed from that of another at index {index}, although they agreed before: \
                 check that `apply` is deterministic, and the same in all releases{advice}"
            ));
        }
        self.standing = standing;
        if self.stop.is_none() {
            self.stop = roster.verdict_on(name).filter(|stop| stop.cause.is_divergence());
        }
        // A replica that has passed its checks keeps running until it differs itself.
        if let Some(index) = roster.blocked_at(&name.release).filter(|_| !self.spec.is_started) {
            self.stop_because(Cause::Blocked, index);
        }
        // A round may have closed without this replica's answer.
        if let Some(index) = self.comparing.skipped_command(&comparisons.skips) {
            self.stop_because(Cause::Skipped, index);
        }
    }

    /// Stops the replica, and lets administrators know.
    pub(super) fn stop_because(&mut self, cause: Cause, index: Index) -> Step {
        if self.stop.is_none() {
            self.note(EventKind::Stopped(cause.clone(), index));
        }
        Step::Stop(self.stop.get_or_insert(Stop { replica: self.spec.name.clone(), cause, index }).clone())
    }

    pub(super) fn note(&mut self, kind: EventKind) {
        if self.spec.may_save {
            self.events.push(Event { replica: self.spec.name.clone(), kind });
        }
    }

    /// Sends an instruction that needs an answer.
    pub(super) fn ask(&mut self, task: Task, instruction: Instruction, now: Instant) -> Step {
        self.last_id += 1;
        self.pending.insert(self.last_id, Pending { task, index: self.sent, sent_at: now });
        (self.last_message, self.liveness.asked_at) = (now, now);
        Step::Send(self.last_id, instruction)
    }

    pub(super) fn tell(&mut self, instruction: Instruction, now: Instant) -> Step {
        self.last_message = now;
        Step::Send(0, instruction)
    }

    /// Tells the replica how far the search has got, unless it knows. An instruction that depends on the position follows this.
    pub(super) fn flush(&mut self, now: Instant) -> Option<Step> {
        (self.sent < self.searched).then(|| self.send_entries(Vec::new(), Vec::new(), now))
    }

    fn send_entries(&mut self, entries: Vec<(Index, LogEntry)>, invalid: Vec<Index>, now: Instant) -> Step {
        self.sent = self.searched;
        self.tell(Instruction::Apply { entries, invalid, through: self.sent }, now)
    }

    /// Whether the stream has sent all that was acknowledged before it began.
    pub(super) fn has_reached_tail(&self) -> bool {
        self.read_point.is_some_and(|point| self.searched >= point)
    }

    fn send_status(&mut self, view: &View<'_>) -> Option<Step> {
        let was_caught_up = self.status.as_ref().is_some_and(|status| status.is_caught_up);
        let mut status = Status {
            is_caught_up: was_caught_up
                || self.has_reached_tail() && !self.awaits_test(view) && !self.awaits_verdict(view),
            is_cut_off: view.is_cut_off,
            checkpoint: self.checkpoint_position(view),
            needs_admission: self.needs_admission,
            warning: None,
        };
        if self.status.as_ref() == Some(&status) && self.warning.is_none() {
            return None;
        }
        if let Some(flush) = self.flush(view.now) {
            return Some(flush);
        }
        self.status = Some(status.clone());
        status.warning = self.warning.take();
        Some(self.tell(Instruction::Status(status), view.now))
    }

    /// Passes the entries that are known to be no input, which may have been removed.
    pub(super) fn skip_idle_span(&mut self, view: &View<'_>) {
        let Some(machine) = view.machine().filter(|machine| !machine.input().query().matches_all()) else {
            return;
        };
        // A replica that has come from another member may have input that this one has not applied yet.
        if self.searched > view.last_index {
            return;
        }
        self.last_input = self.last_input.min(machine.last_input);
        let is_idle = machine.last_input <= self.searched;
        let through = if is_idle { view.last_index } else { view.valid_through(self.searched) };
        self.searched = self.searched.max(through);
    }

    /// Whether input after `position` may have been removed.
    pub(super) fn has_gap_after(&self, position: Index, view: &View<'_>) -> bool {
        let input = self.input(view);
        if view.machine().is_some_and(|machine| machine.is_idle_after(position, view.last_index)) {
            return false;
        }
        // Without a checkpoint no replica has got a purged tombstone, or all will restore the state of one that has.
        input.lacks_command(position, view.history, view.hasher)
            || view.newest().is_some() && input.lacks_tombstone(position, view.history, view.hasher)
    }

    /// Reads on, or waits.
    pub(super) fn advance(&mut self, view: &View<'_>) -> Step {
        let is_overdue = view.now.since(self.last_message) >= PROGRESS_INTERVAL;
        if (self.sent < self.wanted && self.searched >= self.wanted || is_overdue)
            && let Some(flush) = self.flush(view.now)
        {
            return flush;
        }
        if self.searched >= view.last_index {
            let is_idle = view.machine().is_some_and(|machine| {
                !machine.input().query().matches_all() && machine.last_input <= self.searched
            });
            let awaits_index = self.searched < self.wanted.max(self.read_point.unwrap_or_default());
            return Step::Wait { needs_entries: !is_idle || awaits_index };
        }
        if self.has_gap_after(self.searched, view) {
            return self.restore(view);
        }
        Step::Read(
            self.input(view).search(self.searched),
            Range { after: self.searched, through: view.last_index },
        )
    }

    /// Takes the candidates of a search in a range. The view must be from after the read.
    pub(super) fn deliver(
        &mut self,
        search: &Search,
        range: Range,
        page: Vec<(Index, LogEntry)>,
        view: &View<'_>,
    ) -> Option<Step> {
        self.review(view);
        if self.joining.is_scanning(search, range) {
            self.deliver_to_scan(range, &page, view);
            return None;
        }
        let is_unregistered = view.machine().is_some_and(|machine| !machine.record.registration.is_surveyed);
        let is_outdated = range.after != self.searched || *search != self.input(view).search(range.after);
        if is_unregistered || is_outdated || self.has_gap_after(range.after, view) {
            return None;
        }
        // The page ends where the replica is to be compared.
        let cut = self.due_round(view).map(|round| round.index).filter(|index| *index >= range.after);
        let mut through = cut.map_or(range.through, |index| index.min(range.through));
        let mut entries = page;
        let input = self.input(view);
        entries.retain(|(index, logged)| *index <= through && input.contains(*index, &logged.entry));
        let is_unknown =
            |logged: &LogEntry| !self.spec.query.matches(&logged.entry) && !logged.entry.is_tombstone();
        if let Some(position) = entries.iter().position(|(_, logged)| is_unknown(logged)) {
            let (index, logged) = &entries[position];
            through = index.previous();
            if position == 0 {
                self.stop_because(
                    Cause::UnknownCommand(logged.entry.event_type().unwrap_or_default().into()),
                    *index,
                );
            }
            entries.truncate(position);
        }
        self.searched = through;
        self.last_input = entries.last()?.0;
        self.starting.has_applied = true;
        self.saving.count(&entries, view);
        let invalid = self.withhold_skipped(&entries, view);
        Some(self.send_entries(entries, invalid, view.now))
    }

    /// Begins again from a state at `index`.
    pub(super) fn reset(&mut self, index: Index) {
        (self.searched, self.sent, self.last_input) = (index, index, index);
        self.spec.state = State::Undefined;
        self.comparing.reset(index);
        self.saving.inputs = 0;
    }

    pub(super) fn report(&mut self, report: &Report, view: &View<'_>) -> Answer {
        let pending = self.pending.remove(&report.id);
        self.note_answer(pending.as_ref(), view);
        match (pending, report.failure) {
            (Some(Pending { task: Task::Restore(checkpoint, method), sent_at, .. }), _) => {
                return self.note_restore(checkpoint, method, report, view.now.since(sent_at), view);
            }
            (Some(Pending { task: Task::Test(_), index, .. }), Some((Failure::Machine(_), _))) => {
                self.fail(Cause::SnapshotTest, index)
            }
            (_, Some((Failure::Machine(method), index))) => self.fail(Cause::Failed(method.into()), index),
            (Some(Pending { task: Task::Test(checkpoint), index, .. }), _) => {
                self.note_test(checkpoint, index, report, view)
            }
            (Some(Pending { task: Task::Save, index, .. }), failure) => {
                self.note_save(index, failure.is_none(), view)
            }
            (Some(Pending { task: Task::Compare { round, method }, index, .. }), None) => {
                self.note_comparison(round, index, method, report, view)
            }
            (Some(Pending { task: Task::Probe(_) | Task::Compare { .. }, .. }) | None, _) => {}
        }
        Answer::default()
    }

    /// The replica stops by itself, with the application's error, which says more than any from here.
    pub(super) fn fail(&mut self, cause: Cause, index: Index) {
        self.stop_because(cause, index);
        self.is_over = true;
    }
}

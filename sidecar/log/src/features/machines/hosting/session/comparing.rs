//! A replica's part in the rounds of comparison, and what follows when it skips an entry as invalid.

use super::{Pending, Session, Task};
use crate::features::machines::Machine;
use crate::features::machines::command::EventKind;
use crate::features::machines::comparison::Comparisons;
use crate::features::machines::hosting::View;
use crate::features::machines::hosting::protocol::{Instruction, Method, Report, Step};
use crate::features::machines::observation::{Fingerprint, Observation};
use crate::features::machines::roster::{Cause, Roster, Standing, Stop};
use crate::features::machines::skips::Skips;
use crate::model::entry::LogEntry;
use crate::model::range::Range;
use crate::types::{Index, Instant};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::time::Duration;

/// A rollout takes under a minute, so a replica is compared often at first.
const YOUTH: Duration = Duration::from_secs(60);
const YOUNG_INTERVAL: Duration = Duration::from_secs(2);
const INTERVAL: Duration = Duration::from_secs(30);
/// How long a replica withholds that it has caught up, while it waits for its first verdict.
const VERDICT_TIMEOUT: Duration = Duration::from_secs(3);
/// A replica waits for the verdict on a skipped entry at most once in this time, or a log full of them would hold it up.
const SKIP_INTERVAL: Duration = Duration::from_secs(1);
/// The number of skipped entries that a session remembers. A lagging replica delays the verdict on them for all.
const MAX_SKIPS: usize = 1_024;
/// The answer to a round, which is stored in the log, has the skipped entries that await a verdict, and this many before them.
const JUDGED_SKIPS: usize = 32;
/// All replicas hash their snapshots at the same index, and apply nothing meanwhile. Larger or slower ones are not compared.
const MAX_HASHED_BYTES: u64 = 4 << 20;
const MAX_HASH_TIME: Duration = Duration::from_millis(50);

#[derive(Debug, Default)]
pub(super) struct Comparing {
    /// `skipped` is complete after this index.
    after: Index,
    skipped: BTreeSet<Index>,
    /// The skipped entry at which the replica waits for a verdict.
    held_at: Option<Index>,
    last_hold: Option<Instant>,
    /// Whether the replica itself has reported an entry as invalid.
    has_rejected: bool,
    /// Whether the replica had started before this stream.
    has_reconnected: bool,
    /// The newest round that the replica was asked about, and the newest that it has answered.
    asked: u64,
    answered: u64,
    /// When it last answered, and with the state at which index.
    last_answer: Option<(Instant, Index)>,
    /// The first round that it has answered after catching up.
    first_round: Option<u64>,
    ready_since: Option<Instant>,
    /// Since when the record has listed the replica as unverified, beside the same replicas as now.
    unverified_since: Option<Instant>,
    is_too_slow_to_hash: bool,
}

/// A round that a replica has yet to answer.
#[derive(Clone, Copy, Debug)]
pub(super) struct DueRound {
    id: u64,
    pub(super) index: Index,
    method: Option<Method>,
}

/// Why a session wants a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Need {
    Fingerprints,
    Skips,
}

impl Comparing {
    pub(super) fn new(applied: Index, has_reconnected: bool) -> Comparing {
        Comparing { after: applied, has_reconnected, ..Comparing::default() }
    }

    pub(super) fn reset(&mut self, index: Index) {
        self.after = index;
        self.skipped.clear();
    }

    /// Keeps what an earlier stream knows of the entries up to `applied`. Only that shows which of them the replica has applied.
    pub(super) fn continue_from(&mut self, mut previous: Comparing, applied: Index) {
        previous.skipped.retain(|index| *index <= applied);
        (self.after, self.skipped) = (previous.after.min(applied), previous.skipped);
    }

    pub(super) fn is_held(&self) -> bool {
        self.held_at.is_some()
    }

    /// The first entry that the replica has skipped, although others are known to have applied it.
    pub(super) fn skipped_command(&self, known: &Skips) -> Option<Index> {
        self.skipped.iter().copied().find(|index| known.was_applied(*index))
    }

    /// Makes the replica ask for a round, since its digests may have just become comparable.
    pub(super) fn start_over(&mut self) {
        (self.first_round, self.ready_since) = (None, None);
    }

    /// Forgets the rounds that the record does not have. A machine that is registered again numbers its rounds from 1, so the
    /// replica would otherwise take them for those that it has answered.
    pub(super) fn forget_rounds_after(&mut self, newest: u64) {
        if self.asked.max(self.answered) > newest {
            (self.asked, self.answered) = (0, 0);
            self.start_over();
        }
    }

    fn add_rejection(&mut self, index: Index) {
        self.add_skip(index);
        self.has_rejected = true;
    }

    fn add_skip(&mut self, index: Index) {
        self.skipped.insert(index);
        if self.skipped.len() > MAX_SKIPS {
            self.after = self.after.max(self.skipped.pop_first().unwrap_or_default());
        }
    }
}

fn comparisons<'a>(view: &View<'a>) -> Option<&'a Comparisons> {
    Some(&view.machine()?.record.comparisons)
}

impl Session {
    /// How this replica computes a fingerprint, if it does.
    pub(super) fn method(&self, view: &View<'_>) -> Option<Method> {
        view.machine().filter(|_| self.spec.may_save)?;
        if self.spec.has_digest {
            return Some(Method::Digest);
        }
        let is_small = view.newest().is_some_and(|newest| newest.length <= MAX_HASHED_BYTES);
        (is_small && !self.comparing.is_too_slow_to_hash).then_some(Method::Snapshot)
    }

    pub(super) fn fingerprint(&mut self, method: Option<Method>, report: &Report) -> Option<Fingerprint> {
        let is_digest = method? == Method::Digest;
        self.comparing.is_too_slow_to_hash |= !is_digest && report.took > MAX_HASH_TIME;
        Some(Fingerprint { is_digest, hash: report.fingerprint? })
    }

    fn has_peers(&self, view: &View<'_>) -> bool {
        view.machine().is_some_and(|machine| {
            machine.roster().running().any(|(listed, _)| listed.name.id != self.spec.name.id)
        })
    }

    /// Keeps track of how long the replica has been unverified. `previous` is the roster that the session has seen before.
    pub(super) fn review_standing(&mut self, machine: &Machine, previous: Option<&Roster>, now: Instant) {
        let is_unverified = *machine.standing(self.spec.name.id) == Standing::Unverified;
        let has_same_peers = previous.is_some_and(|previous| previous.has_same_replicas(machine.roster()));
        let since = self.comparing.unverified_since.filter(|_| has_same_peers).unwrap_or(now);
        self.comparing.unverified_since = is_unverified.then_some(since);
    }

    /// Whether an unverified replica should be compared again, after its last answer at `answered_at`.
    ///
    /// That answer may have come too late for its round, or have had no other beside it, and the record forgets the standing of a
    /// replica that leaves the roster for a while. An idle machine has no input that would cause another round. The pause doubles each
    /// time (exponential backoff), because some replicas never agree, such as those whose equal states have different snapshots.
    fn is_retry_due(&self, answered_at: Instant, view: &View<'_>) -> bool {
        let Some(since) = self.comparing.unverified_since else { return false };
        let pause = answered_at.since(since).max(YOUNG_INTERVAL);
        view.now.since(answered_at) >= pause && self.method(view).is_some() && self.has_peers(view)
    }

    /// The next round to answer: first a closed one whose index the replica has yet to pass, then the open one.
    pub(super) fn due_round(&self, view: &View<'_>) -> Option<DueRound> {
        let Comparisons { open, verdict, .. } =
            comparisons(view).filter(|_| self.spec.may_save && self.spec.is_started)?;
        let method = self.method(view);
        if let Some(verdict) = verdict.as_ref().filter(|verdict| verdict.id > self.comparing.asked)
            && verdict.has_references()
            && self.last_input <= verdict.index
            && method.is_some()
        {
            return Some(DueRound { id: verdict.id, index: verdict.index, method });
        }
        let round = open.as_ref().filter(|round| round.id > self.comparing.asked)?;
        // The hash of a lone replica's snapshot is not worth a pause of its proposals.
        let is_useful = round.has_fingerprints
            && self.last_input <= round.index
            && (self.spec.has_digest || self.has_peers(view));
        Some(DueRound { id: round.id, index: round.index, method: method.filter(|_| is_useful) })
    }

    pub(super) fn compare(&mut self, view: &View<'_>) -> Option<Step> {
        let DueRound { id, method, .. } =
            self.due_round(view).filter(|round| self.searched >= round.index)?;
        if let Some(flush) = self.flush(view.now) {
            return Some(flush);
        }
        self.comparing.asked = id;
        self.comparing.last_answer = Some((view.now, self.last_input));
        let is_open = comparisons(view)?.open.as_ref().is_some_and(|round| round.id == id);
        if is_open && self.has_reached_tail() && !self.awaits_test(view) {
            self.comparing.first_round.get_or_insert(id);
        }
        let instruction = method.map_or(Instruction::Probe, Instruction::Compare);
        Some(self.ask(Task::Compare { round: id, method }, instruction, view.now))
    }

    pub(super) fn note_comparison(
        &mut self,
        round: u64,
        through: Index,
        method: Option<Method>,
        report: &Report,
        view: &View<'_>,
    ) {
        let fingerprint = self.fingerprint(method, report);
        // If the round has timed out without any answer, nothing was compared, and there may be no input to cause another.
        let verdict = comparisons(view).and_then(|comparisons| comparisons.verdict.as_ref());
        if fingerprint.is_some()
            && verdict.is_some_and(|verdict| verdict.id == round && !verdict.has_references())
        {
            self.comparing.first_round = None;
        }
        self.observe(round, through, fingerprint, report.took, view);
    }

    fn observe(
        &mut self,
        round: u64,
        through: Index,
        fingerprint: Option<Fingerprint>,
        took: Duration,
        view: &View<'_>,
    ) {
        let Comparing { after, skipped, answered, .. } = &mut self.comparing;
        *answered = round.max(*answered);
        let mut newest_first = skipped.range(..=through).rev().copied();
        let is_open = |index: &Index| comparisons(view).is_some_and(|known| !known.skips.is_judged(*index));
        let count = newest_first.clone().take_while(is_open).count() + JUDGED_SKIPS;
        let mut listed = Vec::from_iter(newest_first.by_ref().take(count));
        listed.reverse();
        let observation = Observation {
            replica: self.spec.name.clone(),
            after: newest_first.next().unwrap_or_default().max(*after),
            through,
            skipped: listed,
            fingerprint,
            took,
        };
        self.note(EventKind::Observed(round, observation));
    }

    /// Records what the replica has probably applied, when its stream ends. A program may propose a new command and exit before the
    /// next round, and after a rollback the old release would then skip that command unopposed.
    ///
    /// A replica executes nothing that follows an unanswered probe. The last entries before that may not have been executed either.
    /// That matters only if they are invalid, so for a replica that has rejected an entry, the range ends at `answered`, the position
    /// of the replica's last answer.
    pub(super) fn note_unconfirmed(&mut self, answered: Index) {
        let after = self.comparing.skipped.last().copied().unwrap_or_default().max(self.comparing.after);
        let mut through =
            if self.comparing.has_rejected { answered.min(self.last_input) } else { self.last_input };
        let is_probe = |pending: &&Pending| matches!(pending.task, Task::Probe(_) | Task::Compare { .. });
        if let Some(unanswered) = self.pending.values().find(is_probe) {
            through = through.min(unanswered.index);
        }
        if let Some(stop) = &self.stop {
            through = if stop.cause.is_divergence() { after } else { through.min(stop.index.previous()) };
        }
        if self.spec.is_started && after < through {
            self.note(EventKind::Left(Range { after, through }));
        }
    }

    /// A replica that waits at a skipped entry executes no instruction, so its session answers the round for it.
    pub(crate) fn observe_while_held(&mut self, view: &View<'_>) {
        let open = comparisons(view).and_then(|comparisons| comparisons.open.as_ref());
        if let Some((round, index)) =
            open.filter(|round| round.id > self.comparing.answered).zip(self.comparing.held_at)
        {
            self.observe(round.id, index, None, Duration::ZERO, view);
        }
    }

    pub(crate) fn wants_round(&self, view: &View<'_>) -> Option<Need> {
        let skips = &comparisons(view).filter(|_| self.spec.may_save)?.skips;
        if let Some(index) = self.comparing.held_at.filter(|index| !skips.is_judged(*index)) {
            return (self.departed_applier(index, view) != Some(Ordering::Greater)).then_some(Need::Skips);
        }
        if !self.spec.is_started || !self.has_reached_tail() || self.awaits_test(view) {
            return None;
        }
        // A replica that has yet to answer the last round could not answer another.
        if self.pending.values().any(|pending| matches!(pending.task, Task::Compare { .. })) {
            return None;
        }
        let Some((time, index)) = self.comparing.last_answer.filter(|_| self.comparing.first_round.is_some())
        else {
            return Some(Need::Fingerprints);
        };
        let waited = view.now.since(time);
        if waited >= SKIP_INTERVAL
            && self.comparing.skipped.last().is_some_and(|index| !skips.is_judged(*index))
        {
            return Some(Need::Skips);
        }
        let is_young = view.now.since(self.opened_at) < YOUTH;
        let has_changed =
            self.last_input > index && waited >= if is_young { YOUNG_INTERVAL } else { INTERVAL };
        let may_have_healed = matches!(self.standing, Standing::Differs(_)) && waited >= INTERVAL;
        (has_changed || may_have_healed || self.is_retry_due(time, view)).then_some(Need::Fingerprints)
    }

    /// Whether the replica should not yet be called caught up. A release that has diverged in its replay then never becomes ready.
    pub(super) fn awaits_verdict(&mut self, view: &View<'_>) -> bool {
        let Some(comparisons) = comparisons(view) else { return false };
        let waited = view.now.since(*self.comparing.ready_since.get_or_insert(view.now));
        let is_open = |id: u64| comparisons.open.as_ref().is_some_and(|round| round.id == id);
        let can_be_stopped =
            self.spec.has_digest && self.spec.may_save && self.has_peers(view) && !view.is_cut_off;
        can_be_stopped && waited < VERDICT_TIMEOUT && self.comparing.first_round.is_none_or(is_open)
    }

    /// Whether the state may lack a command of another release. A checkpoint of it would displace those that are right.
    pub(super) fn may_lack_a_command(&self, view: &View<'_>) -> bool {
        let Some(machine) = view.machine() else { return false };
        let is_open = |index: &Index| !machine.record.comparisons.skips.is_judged(*index);
        self.comparing.skipped.last().is_some_and(is_open)
            && machine.roster().running().any(|(listed, _)| listed.name.release != self.spec.name.release)
    }

    /// The entries that all replicas have skipped, and that this one must therefore skip too.
    pub(super) fn withhold_skipped(&mut self, entries: &[(Index, LogEntry)], view: &View<'_>) -> Vec<Index> {
        let Some(Comparisons { skips, .. }) = comparisons(view) else { return Vec::new() };
        let judged = entries.iter().map(|(index, _)| *index).take_while(|index| skips.is_judged(*index));
        let invalid: Vec<Index> = judged.filter(|index| skips.was_skipped(*index)).collect();
        invalid.iter().for_each(|index| self.comparing.add_skip(*index));
        invalid
    }

    /// Takes the skipped entries whose report has failed on the previous stream. Those that the state lacks are delivered again.
    pub(crate) fn note_unreported_skips(&mut self) {
        for index in core::mem::take(&mut self.spec.skipped) {
            if index <= self.spec.applied {
                self.comparing.add_rejection(index);
            }
        }
    }

    /// The replica has rejected entries, and waits until [`Session::skip_verdict`] has an outcome for the last.
    pub(crate) fn note_skips(&mut self, indexes: &[Index], view: &View<'_>) {
        let Some(&index) = indexes.last() else { return };
        self.note_answer(None, view);
        for &rejected in indexes {
            self.comparing.add_rejection(rejected);
            // The session may forget this entry before its next review.
            self.stop_if_command(rejected, view);
        }
        let is_rare = self.comparing.last_hold.is_none_or(|time| view.now.since(time) >= SKIP_INTERVAL);
        let is_new = comparisons(view).is_some_and(|comparisons| !comparisons.skips.is_judged(index));
        // A save that is already on its way would store the state without the entry, and let retention remove the entry.
        let will_be_saved =
            self.pending.values().any(|pending| matches!(pending.task, Task::Save) && pending.index >= index);
        if (is_rare || will_be_saved) && is_new && self.spec.may_save && self.has_peers(view) {
            self.comparing.held_at = Some(index);
        }
    }

    /// Stops the replica if others are known to have applied this entry, which it has skipped.
    fn stop_if_command(&mut self, skipped: Index, view: &View<'_>) {
        if comparisons(view).is_some_and(|comparisons| comparisons.skips.was_applied(skipped)) {
            self.stop_because(Cause::Skipped, skipped);
        }
    }

    /// See [`Roster::departed_applier`](crate::machines::Roster::departed_applier); `None` if all have agreed to skip the entry.
    fn departed_applier(&self, index: Index, view: &View<'_>) -> Option<Ordering> {
        let machine =
            view.machine().filter(|machine| !machine.record.comparisons.skips.was_skipped(index))?;
        machine.roster().departed_applier(index, &self.spec.name.release)
    }

    /// The index up to which the replica may skip entries after `index` without asking, because nothing is known that would stop it.
    /// A machine that shares its log with other entries would otherwise need a round trip for each of them.
    fn skip_through(&self, index: Index, view: &View<'_>) -> Index {
        let Some(machine) = view.machine() else { return self.last_input };
        let applied = machine.record.comparisons.skips.before_applied(index);
        let departed = machine.roster().before_departed_applier(index, &self.spec.name.release);
        applied.into_iter().chain(departed).fold(self.last_input, Index::min)
    }

    /// See [`Host::skip_verdict`](crate::machines::hosting::Host::skip_verdict).
    pub(crate) fn skip_verdict(
        &mut self,
        index: Index,
        is_impatient: bool,
        view: &View<'_>,
    ) -> Option<Result<Index, Stop>> {
        self.review(view);
        self.stop_if_command(index, view);
        let skips = comparisons(view).map(|comparisons| &comparisons.skips);
        match self.departed_applier(index, view) {
            // The entry is older than this replica, so it was not merely caught in a broken stream.
            Some(_)
                if !self.comparing.has_reconnected && self.read_point.is_none_or(|point| index <= point) =>
            {
                self.stop_because(Cause::SkippedUnconfirmed, index);
            }
            Some(Ordering::Greater) if is_impatient => {
                drop(self.stop_because(Cause::SkippedUnconfirmed, index))
            }
            Some(Ordering::Greater) => self.comparing.held_at = Some(index),
            _ => {}
        }
        let divergence = self.stop.clone().filter(|stop| stop.cause.is_divergence());
        let is_open = skips.is_some_and(|skips| !skips.is_judged(index)) && divergence.is_none();
        if self.comparing.held_at == Some(index) {
            if is_open && !is_impatient {
                return None;
            }
            (self.comparing.held_at, self.comparing.last_hold) = (None, Some(view.now));
        }
        Some(divergence.map_or_else(|| Ok(self.skip_through(index, view)), Err))
    }
}

//! What every member does with a chosen operation on a machine.

use super::command::{Change, Event, EventKind, MachineAction, Ticket};
use super::comparison::{Comparisons, Divergence, note_different_digests, note_equal_digests};
use super::error::{MachineError, MachineRejection};
use super::input::{Input, MAX_CATEGORIES, Survey};
use super::needs::RemovalRecord;
use super::observation::Fingerprint;
use super::roster::{Cause, ReplicaName, Roster, Standing, Stop};
use super::{Machine, Machines, Origin, Record, Registration, coverage};
use crate::model::checkpoint::Checkpoint;
use crate::model::conflicts::ConflictWindow;
use crate::model::context::Context;
use crate::model::footprint::Footprint;
use crate::model::limits;
use crate::model::query::Query;
use crate::model::terms::TermHasher;
use crate::types::{Digest, Index, Time};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The number of releases whose digests of one checkpoint are remembered.
const MAX_READERS: usize = 4;

/// What an operation may read of the rest of the state.
pub(crate) struct Log<'a> {
    pub(crate) context: Context,
    pub(crate) history: &'a dyn RemovalRecord,
    pub(crate) conflicts: &'a ConflictWindow,
    pub(crate) hasher: TermHasher,
    /// Those of the machine's name, ascending.
    pub(crate) checkpoints: &'a [Checkpoint],
}

/// The indexes of checkpoints that have a wrong state.
pub(crate) type Discard = Vec<Index>;

impl Machines {
    /// Applies any action but a save, which the state machine joins with the list of checkpoints.
    pub(crate) fn apply(
        &mut self,
        name: &str,
        action: MachineAction,
        log: &Log<'_>,
    ) -> Result<Discard, MachineRejection> {
        match (self.position(name), action) {
            (Err(position), MachineAction::Register { query, tombstones, has_state }) => {
                self.check_room(&log.context)?;
                self.0.insert(position, Machine::register(name, query, &tombstones, has_state, log));
            }
            (Err(_), _) => return Err(MachineError::NotFound(name.into()).into()),
            (Ok(_), MachineAction::Unregister) => self.remove(name),
            (Ok(position), action) => return self.0[position].apply(action, log),
        }
        Ok(Discard::new())
    }

    fn check_room(&self, context: &Context) -> Result<(), MachineRejection> {
        let owner = context.owner();
        let own = self.0.iter().filter(|machine| machine.record.owner == owner).count();
        let has_room = context.admits(own + 1, self.0.len() - own, limits::CHECKPOINT_NAMES);
        if has_room { Ok(()) } else { Err(MachineRejection::TooMany) }
    }

    /// Checks that a checkpoint at `index` may be listed, as far as machines are concerned.
    pub(crate) fn check_save(
        &self,
        name: &str,
        index: Index,
        ticket: Option<&Ticket>,
        has_checkpoint: bool,
    ) -> Result<(), MachineError> {
        match (self.get(name), ticket) {
            (None, None) => Ok(()),
            (None, Some(_)) => Err(MachineError::SaveObsolete),
            // The client's query is unknown, and its subscription has other tombstones than the machine.
            (Some(machine), None) if index > machine.registered_at() && !machine.input().is_whole_log() => {
                Err(MachineError::NoTicket)
            }
            (Some(_), None) => Ok(()),
            (Some(machine), Some(Ticket { author, is_first })) => {
                let has_diverged =
                    machine.roster().verdict_on(author).is_some_and(|stop| stop.cause.is_divergence())
                        || machine.roster().blocked_at(&author.release).is_some();
                if has_diverged || *is_first && has_checkpoint {
                    Err(MachineError::SaveObsolete)
                } else {
                    Ok(())
                }
            }
        }
    }

    /// Records where a checkpoint came from. Returns the indexes of the `listed` ones to keep, unless the name is no machine: the
    /// two newest, and the newest that is known to be readable.
    pub(crate) fn note_save(
        &mut self,
        name: &str,
        index: Index,
        source: Option<(ReplicaName, Option<Digest>, Time)>,
        listed: &[Checkpoint],
    ) -> Option<Vec<Index>> {
        let position = self.position(name).ok()?;
        let origins = &mut Arc::make_mut(&mut self.0[position].record).origins;
        origins.remove(&index);
        if let Some((author, fingerprint, time)) = source {
            origins.insert(
                index,
                Origin { author: Some(author), time: Some(time), fingerprint, ..Origin::default() },
            );
        }
        let newest_first = listed.iter().rev().map(|checkpoint| checkpoint.index);
        let restored =
            newest_first.clone().find(|index| origins.get(index).is_some_and(|origin| origin.was_restored));
        let kept: Vec<Index> = newest_first.take(2).chain(restored).collect();
        origins.retain(|index, _| kept.contains(index));
        Some(kept)
    }
}

impl Machine {
    fn register(name: &str, query: Query, tombstones: &[String], has_state: bool, log: &Log<'_>) -> Machine {
        let last_index = log.context.last_index;
        let is_adopted = has_state || !log.checkpoints.is_empty();
        // The existing states have got what a raw subscription gets, so a replay must get that too.
        let mut input =
            if is_adopted { Input::unregistered(query.clone()) } else { Input::new(query.clone()) };
        if is_adopted {
            input.begin_era(last_index, query, false);
        }
        let registration =
            Registration { index: last_index, is_adopted, is_surveyed: false, has_changed: false };
        for category in tombstones {
            input.follow_category(category, registration.rule_after(), last_index);
        }
        let record = Record {
            name: name.into(),
            owner: log.context.owner(),
            input,
            registration,
            roster: Roster::default(),
            comparisons: Comparisons::default(),
            origins: BTreeMap::new(),
        };
        Machine { record: Arc::new(record), last_input: last_index, last_erasure: Index(0) }
    }

    fn apply(&mut self, action: MachineAction, log: &Log<'_>) -> Result<Discard, MachineRejection> {
        let last_input = self.last_input(log.context.last_index);
        let mut divergences = Vec::new();
        match action {
            MachineAction::Register { .. } | MachineAction::Save { .. } | MachineAction::Unregister => {}
            MachineAction::Survey { through, survey } => self.complete_registration(through, &survey, log),
            MachineAction::Widen { query, tombstones, checked_through } => {
                self.widen(&query, &tombstones, checked_through, log)?;
            }
            MachineAction::Update(change) => self.update(change, log)?,
            MachineAction::OpenRound { id, has_fingerprints } => {
                Arc::make_mut(&mut self.record).comparisons.open(id, last_input, has_fingerprints);
            }
            MachineAction::CloseRound(id) => {
                let Record { comparisons, roster, .. } = Arc::make_mut(&mut self.record);
                if comparisons.open.as_ref().is_some_and(|round| round.id == id) {
                    divergences = comparisons.close(roster);
                }
            }
            MachineAction::Report { member, groups, events } => {
                let record = Arc::make_mut(&mut self.record);
                if record.registration.is_adopted {
                    record.roster.note_followers(&groups);
                }
                record.roster.set_groups(member, groups);
                for event in events {
                    divergences.extend(record.note_event(event, log.checkpoints));
                }
                record.end_unwanted_trials();
                if record.comparisons.is_complete(&record.roster) {
                    divergences.extend(record.comparisons.close(&mut record.roster));
                }
            }
        }
        Ok(self.record.saved_after(&divergences))
    }

    fn complete_registration(&mut self, through: Index, survey: &Survey, log: &Log<'_>) {
        let registration = self.record.registration;
        if registration.is_surveyed || registration.index != through {
            return;
        }
        let record = Arc::make_mut(&mut self.record);
        record.registration.is_surveyed = true;
        // The state may have data of commands that have expired, and then nobody can tell their categories.
        let names = Footprint::of(record.input.query(), log.hasher);
        let has_unknown_categories =
            registration.is_adopted && log.history.may_have_expired_with_tags(&names);
        if has_unknown_categories
            || record.input.categories().count() + survey.categories.len() > MAX_CATEGORIES
        {
            record.input.follow_all_categories();
        }
        for (category, first_use) in &survey.categories {
            let after = registration.rule_after().max(*first_use);
            record.input.follow_category(category, after, log.context.last_index);
        }
        if self.last_input == through {
            // The survey cannot find the commands that were removed, and a replica that lacks them must not pass for idle.
            self.last_input = survey.last_match.max(log.history.changed_match(&names)).min(through);
        }
        if record.input.has_tombstones() {
            self.last_input = self.last_input.max(log.history.last_deletion());
        }
        // An erasure can also be input as a match of the query.
        self.last_erasure = log.history.last_erasure().min(self.last_input);
    }

    fn widen(
        &mut self,
        query: &Query,
        tombstones: &[String],
        checked_through: Index,
        log: &Log<'_>,
    ) -> Result<(), MachineRejection> {
        let last_index = log.context.last_index;
        if !self.record.registration.is_surveyed {
            return Err(MachineError::Registering.into());
        }
        let commands = self.input().commands();
        if let Some(added) = coverage::difference(query, &commands) {
            let widened = coverage::union(&commands, &added);
            if widened.check_shape().is_err() || widened.size() > limits::MACHINE_QUERY_BYTES {
                return Err(MachineError::QueryTooLarge.into());
            }
            if checked_through < last_index && may_have_match(&added, checked_through, log) {
                return Err(MachineRejection::Undecided);
            }
            let record = Arc::make_mut(&mut self.record);
            record.input.widen(added);
            record.registration.has_changed = true;
        }
        for category in tombstones {
            Arc::make_mut(&mut self.record).input.follow_category(category, last_index, last_index);
        }
        Ok(())
    }

    fn update(&mut self, change: Change, log: &Log<'_>) -> Result<(), MachineError> {
        let Change { query, tombstones, accept_release, clear_stops } = change;
        if !self.record.registration.is_surveyed {
            return Err(MachineError::Registering);
        }
        if let Some(release) =
            accept_release.as_ref().filter(|release| self.roster().release(release).is_none())
        {
            return Err(MachineError::UnknownRelease(release.clone()));
        }
        if query.is_some() || tombstones.is_some() {
            self.change_input(query, tombstones, log)?;
        }
        let roster = &mut Arc::make_mut(&mut self.record).roster;
        if let Some(release) = &accept_release {
            roster.accept(release);
        }
        if clear_stops {
            roster.clear_stops();
        }
        Ok(())
    }

    fn change_input(
        &mut self,
        query: Option<Query>,
        tombstones: Option<Vec<String>>,
        log: &Log<'_>,
    ) -> Result<(), MachineError> {
        let last_index = log.context.last_index;
        let mut input = self.input().clone();
        if !input.make_room_for_era(log.checkpoints.first().map_or(Index(0), |oldest| oldest.index)) {
            return Err(MachineError::TooManyChanges);
        }
        // While every entry was a command, apply has not recorded their categories.
        let has_all_tombstones =
            tombstones.is_none() && input.has_all_tombstones() && log.history.has_streams();
        if query.is_some() {
            input.retain_trials(|_| false);
        }
        input.begin_era(last_index, query.unwrap_or_else(|| input.query().clone()), has_all_tombstones);
        for category in tombstones.iter().flatten() {
            input.follow_category(category, last_index, last_index);
        }
        self.last_input = self.last_input(last_index);
        self.last_erasure = self.last_erasure(log.history.last_erasure());
        let record = Arc::make_mut(&mut self.record);
        (record.input, record.registration.has_changed) = (input, true);
        Ok(())
    }
}

/// Whether an entry after `after` may match. The conflict window has only entries with a type or tags.
fn may_have_match(query: &Query, after: Index, log: &Log<'_>) -> bool {
    let terms = query.terms(log.hasher).with_tombstones();
    let found = log.conflicts.search(after).and_then(|mut search| search.find(&terms));
    query.matches_all() || !matches!(found, Ok(None))
}

impl Registration {
    /// The index after which the machine's own rule for deletions applies.
    fn rule_after(&self) -> Index {
        if self.is_adopted { self.index } else { Index(0) }
    }
}

impl Record {
    fn note_event(&mut self, Event { replica, kind }: Event, listed: &[Checkpoint]) -> Option<Divergence> {
        match kind {
            EventKind::Observed(round, observation) => {
                return self.comparisons.observe(round, observation, &mut self.roster);
            }
            EventKind::Left(range) => {
                let unconfirmed = &mut self.roster.release_mut(&replica.release).unconfirmed;
                if unconfirmed.is_none_or(|earlier| earlier.through < range.through) {
                    *unconfirmed = Some(range);
                }
            }
            EventKind::Compared { author, index, is_equal: true } => {
                note_equal_digests(&author, &replica.release, index, &mut self.roster);
            }
            EventKind::Compared { author, .. } => {
                note_different_digests(&author, &replica.release, &mut self.roster)
            }
            EventKind::Tested => self.roster.release_mut(&replica.release).is_tested = true,
            EventKind::Restored { checkpoint, fingerprint, is_scratch } => {
                if !is_scratch {
                    self.roster.note_restore(&replica);
                }
                self.origins.retain(|index, _| listed.iter().any(|listed| listed.index == *index));
                if listed.contains(&checkpoint)
                    && self.agrees_with(&checkpoint, &replica, fingerprint)
                    && !is_scratch
                {
                    self.roster.set_standing(replica.id, Standing::Agreed(checkpoint.index));
                }
            }
            EventKind::Stopped(cause, index) => {
                let divergence = Divergence { replica: replica.id, after: index.previous() };
                let has_diverged = cause == Cause::Skipped;
                self.roster.release_mut(&replica.release);
                self.roster.stop(Stop { replica, cause, index });
                return has_diverged.then_some(divergence);
            }
        }
        None
    }

    /// Learns from a restore, and returns whether another process has got the same fingerprint of the checkpoint's state.
    fn agrees_with(
        &mut self,
        checkpoint: &Checkpoint,
        replica: &ReplicaName,
        fingerprint: Option<Fingerprint>,
    ) -> bool {
        let release = replica.release.as_str();
        let origin = self.origins.entry(checkpoint.index).or_default();
        origin.was_restored = true;
        let author = origin.author.as_ref().map(|author| author.release.as_str());
        if author == Some(release) {
            self.roster.release_mut(release).is_tested = true;
        }
        let Some(Fingerprint { is_digest, hash }) = fingerprint else { return false };
        if !is_digest {
            return hash == checkpoint.digest;
        }
        if origin.fingerprint == Some(hash) {
            return true;
        }
        // Two releases may share a digest that the author lacks. If one diverges at its first command, nothing else shows that.
        let equal = origin.readers.iter().filter(|(other, theirs)| other.id != replica.id && *theirs == hash);
        let mut agrees = false;
        for (other, _) in equal {
            note_equal_digests(&other.release, release, checkpoint.index, &mut self.roster);
            agrees = true;
        }
        origin.readers.retain(|(other, _)| other.release != release);
        origin.readers.push((replica.clone(), hash));
        origin.readers.drain(..origin.readers.len().saturating_sub(MAX_READERS));
        agrees
    }

    /// A widening that no entry has used lapses when the release that wanted it was rolled back. It stays while no replica runs, since
    /// that release may only be cut off, with a proposal in flight.
    fn end_unwanted_trials(&mut self) {
        let Record { input, roster, .. } = self;
        if roster.running().next().is_some() {
            input.retain_trials(|trial| roster.running().any(|(_, known)| coverage::overlaps(trial, known)));
        }
    }

    fn saved_after(&self, divergences: &[Divergence]) -> Discard {
        let is_wrong = |index: Index, author: &ReplicaName| {
            divergences.iter().any(|divergence| divergence.replica == author.id && index > divergence.after)
        };
        let wrong = self
            .origins
            .iter()
            .filter(|(index, origin)| origin.author.as_ref().is_some_and(|author| is_wrong(**index, author)));
        wrong.map(|(index, _)| *index).collect()
    }
}

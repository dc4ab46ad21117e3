//! The reference replica: it applies each slot as soon as it is chosen, suffers no fault, and forgets nothing.
//!
//! It counts the operations and outcomes of every run, checks the state's own invariants, and shows each change to the models.

use crate::clocks::Clocks;
use crate::coverage::Coverage;
use crate::files::{Files, LogView, Segment};
use crate::models::{AppliedCommand, Models, Transition};
use crate::operation_kinds::{outcome_kind, value_kind, visit_kinds};
use crate::setup::Setup;
use crate::streams::StreamsOracle;
use crate::violation::{Violation, ensure, violation};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use synod_log::history::HistoryFile;
use synod_log::state_machine::Effect;
use synod_log::value::{LogEntry, Value};
use synod_log::{Digest, Index, MemberId, SystemState};

/// The state is encoded and decoded once in this many slots.
const SNAPSHOT_CHECK_INTERVAL: u64 = 64;

#[derive(Debug)]
pub(crate) struct Reference {
    pub(crate) state: SystemState,
    /// Every entry that was ever appended.
    pub(crate) slots: Segment,
    /// Every file that any member has written.
    pub(crate) files: Files,
    /// The members that have stored each file. One counts even if a fault has taken its copy since.
    pub(crate) holders: BTreeMap<Digest, BTreeSet<MemberId>>,
    /// Set in a run with workloads.
    pub(crate) models: Option<Models>,
    streams: Option<StreamsOracle>,
}

impl Reference {
    pub(crate) fn new(setup: &Setup) -> Reference {
        let has_streams = setup.settings.streams.is_some() && setup.mix.is_none();
        Reference {
            state: SystemState::new(&setup.genesis()),
            slots: Segment::default(),
            files: Files::new(),
            holders: BTreeMap::new(),
            models: setup.mix.as_ref().map(|_| Models::default()),
            streams: has_streams.then(StreamsOracle::default),
        }
    }

    /// Applies and checks the chosen value of the next slot.
    pub(crate) fn apply(
        &mut self,
        bytes: &Bytes,
        clocks: Clocks,
        coverage: &mut Coverage,
    ) -> Result<(), Violation> {
        let slot = self.state.applied().next();
        let Ok(value) = Value::decode(bytes.clone()) else {
            return violation("whatever is proposed can be read", format!("the value of {slot:?}"));
        };
        StreamsOracle::count_stale_claims(&self.state, &value, coverage);
        let before = self.models.as_ref().map(|_| self.state.clone());
        let effect = self.state.apply_decoded(slot, bytes, value.clone());
        count(&value, &effect, coverage);
        if let Effect::Batch { first, time, entries, .. } = &effect {
            for (index, entry) in (first.0..).zip(entries) {
                self.slots.push(Index(index), LogEntry { time: *time, entry: entry.clone() });
            }
        }
        if let Some(before) = before {
            self.check_file_quorums(&before)?;
            self.check_models(&before, bytes, &value, &effect, clocks, coverage)?;
        }
        if let Some(streams) = &mut self.streams {
            streams.check_slot(&self.state, value, effect, coverage)?;
        }
        if slot.0.is_multiple_of(SNAPSHOT_CHECK_INTERVAL) {
            let is_same = SystemState::decode(self.state.encode()).is_ok_and(|decoded| decoded == self.state);
            ensure!(is_same, "a snapshot is the whole state", "at {slot:?}");
        }
        let checked = self.state.check_invariants();
        checked.or_else(|broken| violation("the state's own invariants", format!("after {slot:?}: {broken}")))
    }

    /// Whether a quorum of the newest configuration in `state` has stored the file.
    pub(crate) fn is_on_quorum(&self, state: &SystemState, file: &HistoryFile) -> bool {
        self.holders
            .get(&file.digest)
            .is_some_and(|holders| state.configurations().latest().has_quorum(holders))
    }

    fn check_file_quorums(&self, before: &SystemState) -> Result<(), Violation> {
        let is_trim = self.state.trimming().base != before.trimming().base;
        for file in &self.state.history().manifest.files {
            let property = if is_trim {
                "a trim waits until a quorum has the history"
            } else if file.version > before.history().manifest.version {
                "a file is listed only when a quorum has it"
            } else {
                continue;
            };
            let holders = self.holders.get(&file.digest);
            ensure!(self.is_on_quorum(&self.state, file), property, "only {holders:?} have {}", file.range());
        }
        Ok(())
    }

    /// Shows a slot to the models. A batch is one transition for the time that it adds, and then one for each command.
    fn check_models(
        &mut self,
        start: &SystemState,
        bytes: &Bytes,
        value: &Value,
        effect: &Effect,
        clocks: Clocks,
        coverage: &mut Coverage,
    ) -> Result<(), Violation> {
        let Some(models) = &mut self.models else { return Ok(()) };
        let (commands, outcomes, entries) = match (value, effect) {
            (Value::Batch { commands, .. }, Effect::Batch { commands: outcomes, entries, .. }) => {
                (&commands[..], &outcomes[..], &entries[..])
            }
            _ => Default::default(),
        };
        let added = |state: &SystemState| (state.last_index().0 - start.last_index().0) as usize;
        let mut previous = None;
        for count in 0..=commands.len() {
            let partial = (count < commands.len()).then(|| apply_first_commands(start, bytes, value, count));
            let before = previous.as_ref().unwrap_or(start);
            let after = partial.as_ref().unwrap_or(&self.state);
            let Some(log) = &LogView::of(&self.slots, &self.files, after) else {
                return violation("a listed file was written", format!("{:?}", after.history().manifest));
            };
            let command = count.checked_sub(1).map(|last| {
                AppliedCommand::new(
                    models.groups.request_of(commands, last),
                    &commands[last],
                    &outcomes[last],
                )
            });
            let entries = &entries[added(before)..added(after)];
            models.check(&Transition { before, after, command, entries, log, clocks }, coverage)?;
            previous = partial;
        }
        Ok(())
    }
}

/// The state within a batch, which the state machine does not show: that after a batch of only its first commands.
fn apply_first_commands(start: &SystemState, bytes: &Bytes, batch: &Value, count: usize) -> SystemState {
    let (mut state, mut batch) = (start.clone(), batch.clone());
    if let Value::Batch { commands, .. } = &mut batch {
        commands.truncate(count);
    }
    state.apply_decoded(start.applied().next(), bytes, batch);
    state
}

fn count(value: &Value, effect: &Effect, coverage: &mut Coverage) {
    coverage.count_kind(value_kind(value));
    if let (Value::Batch { commands, .. }, Effect::Batch { commands: outcomes, .. }) = (value, effect) {
        for (command, outcome) in commands.iter().zip(outcomes) {
            visit_kinds(&command.operation, &mut |kind| coverage.count_kind(kind));
            coverage.count_kind(outcome_kind(&outcome.result));
        }
    }
}

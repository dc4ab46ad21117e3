//! The chosen log, with the leader's housekeeping: the real state machine, history worker, trims and purges.
//!
//! Consensus is left out. What remains of it for a machine is that a proposal may be lost, late or repeated, and that each member
//! has applied some prefix of the slots.

use super::application::Ledger;
use super::plan::Plan;
use crate::files::{Files, LogView, Segment};
use crate::maintenance::{HistoryWorker, deletion_step};
use crate::terms::TERM_KEY;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use synod_log::checkpoints::Checkpoints;
use synod_log::history::{History, Local, Range};
use synod_log::machines::{Machine, Machines};
use synod_log::query::TermQuery;
use synod_log::retention::{Policy, Rule};
use synod_log::state_machine::Effect;
use synod_log::value::{Checkpoint, Entry, HistoryOperation, LogEntry, Operation, Value};
use synod_log::{
    ApplyError, Ballot, ClusterId, Digest, Genesis, Index, Instant, MemberId, Reply, SystemState,
};

/// The name of the machine.
pub(super) const NAME: &str = "ledger";
const BALLOT: Ballot = Ballot { round: 1, member: MemberId(1) };

/// What a member that has applied some slots knows.
#[derive(Debug)]
pub(super) struct Applied {
    pub(super) history: History,
    pub(super) machines: Machines,
    pub(super) checkpoints: Checkpoints,
    pub(super) last_index: Index,
    pub(super) format_level: u32,
}

#[derive(Debug)]
pub(super) struct Log {
    pub(super) state: SystemState,
    /// Every entry that was appended, with the time of that.
    entries: Vec<(Entry, Instant)>,
    /// One for each slot that was chosen, including those that a restore has undone.
    pub(super) applied: Vec<Rc<Applied>>,
    /// What a restore gets from each snapshot that was uploaded; `None` if it fails.
    pub(super) snapshots: BTreeMap<Digest, Option<Ledger>>,
    slots: Segment,
    files: Files,
    worker: HistoryWorker,
    last_batch: Instant,
}

impl Log {
    pub(super) fn new(plan: &Plan) -> Log {
        let mut genesis = Genesis::new(ClusterId([1; 16]), [(BALLOT.member, "m1".to_owned())].into());
        genesis.settings.format_level = plan.format_level;
        genesis.settings.retention.entries = plan.retention;
        genesis.settings.deduplication_window = Duration::from_secs(1);
        // A small window makes a widening search again.
        genesis.settings.conflict_window = if plan.seed.is_multiple_of(3) { 4 } else { 1_024 };
        let mut log = Log {
            state: SystemState::new(&genesis),
            entries: Vec::new(),
            applied: Vec::new(),
            snapshots: BTreeMap::new(),
            slots: Segment::default(),
            files: Files::new(),
            worker: HistoryWorker::default(),
            last_batch: Instant(0),
        };
        log.choose(&Value::LeaderStart { ballot: BALLOT, key: TERM_KEY });
        let rules = Vec::from_iter(plan.truncates_streams.then_some(Rule::TRUNCATE_OTHERS));
        let policy = Policy { rules, grace_period: Duration::ZERO, ..Policy::default() };
        log.administer(HistoryOperation::SetPolicy(policy).into());
        log
    }

    fn choose(&mut self, value: &Value) -> Effect {
        let effect = self.state.apply(self.state.applied().next(), &value.encode());
        let state = &self.state;
        assert_eq!(state.check_invariants(), Ok(()));
        self.applied.push(Rc::new(Applied {
            history: state.history().clone(),
            machines: state.machines().clone(),
            checkpoints: state.checkpoints().clone(),
            last_index: state.last_index(),
            format_level: state.settings().format_level,
        }));
        effect.expect("whatever is proposed can be read")
    }

    pub(super) fn apply(&mut self, operation: Operation) -> Result<Reply, ApplyError> {
        let batch = Value::internal_batch(BALLOT, [operation]);
        assert!(batch.level() <= self.state.settings().format_level, "{batch:?} needs a higher level");
        let Effect::Batch { first, entries, mut commands, .. } = self.choose(&batch) else {
            unreachable!("a batch is applied as one")
        };
        for (index, entry) in (first.0..).zip(entries) {
            self.entries.push((entry.clone(), self.last_batch));
            self.slots.push(Index(index), LogEntry { time: None, entry });
        }
        commands.remove(0).result
    }

    /// Applies an operation that must succeed.
    pub(super) fn administer(&mut self, operation: Operation) {
        self.apply(operation).expect("the log accepts the operation");
    }

    /// One turn of the leader's background work.
    pub(super) fn keep_house(&mut self, now: Instant) {
        let advance = now.since(std::mem::replace(&mut self.last_batch, now));
        self.choose(&Value::Batch { ballot: BALLOT, advance, time: None, commands: Vec::new() });
        let view = LogView::of(&self.slots, &self.files, &self.state).expect("no file is lost");
        for operation in deletion_step(&view, &self.state, 100) {
            self.administer(operation);
        }
        let local = Local {
            now,
            member: BALLOT.member,
            is_leader: true,
            peers: Vec::new(),
            volume: 0,
            cleared_through: self.state.history().deletions.trimmed,
            excess_bytes: 0,
        };
        let written = self.worker.finish_task(&self.slots, &self.files, &self.state, &local, None);
        self.files.extend(written);
        if let Some(operation) = self.worker.step(&self.files, &self.state, &local) {
            self.administer(operation);
        }
        let trim = self.state.trimming().points.iter().rfind(|point| self.state.is_trim_due(point));
        if let Some(through) = trim.map(|point| point.slot) {
            self.choose(&Value::Trim { through });
        } else if self.state.is_snapshot_point_due(0) {
            self.choose(&Value::SnapshotPoint);
        }
    }

    /// Returns to an earlier state, applies the `corrections` of a restore, and begins a new generation.
    pub(super) fn restore(&mut self, backup: &SystemState, corrections: Vec<Operation>) {
        self.state = SystemState::decode(backup.encode()).expect("a state can be decoded");
        assert!(self.state == *backup, "a snapshot is the whole state");
        self.entries.truncate(backup.last_index().0 as usize);
        (self.slots, self.worker) = Default::default();
        for (index, (entry, _)) in (1..).zip(&self.entries) {
            self.slots.push(Index(index), LogEntry { time: None, entry: entry.clone() });
        }
        corrections.into_iter().for_each(|operation| self.administer(operation));
        self.choose(&Value::Recovered { members: [(BALLOT.member, "m1".to_owned())].into() });
    }

    /// The first `limit` stored candidates in a range, as a member finds them, and the range that they cover.
    pub(super) fn read(
        &self,
        applied: &Applied,
        terms: &TermQuery,
        range: Range,
        limit: usize,
    ) -> (Vec<(Index, LogEntry)>, Range) {
        let view = LogView::new(&self.slots, &self.files, &applied.history, range.through);
        let view = view.expect("no file is lost");
        let indexes = match terms.matches_all() {
            true => (range.after.0 + 1..=range.through.0).map(Index).collect(),
            false => view.all_matches(terms, range.after),
        };
        let stored = |index| Some((index, LogEntry { time: None, entry: view.stored(index)?.clone() }));
        let page = Vec::from_iter(indexes.into_iter().filter_map(stored).take(limit));
        let through = page.get(limit - 1).map_or(range.through, |(last, _)| *last);
        (page, Range { through, ..range })
    }

    /// The entries after an index as they were appended, whatever has become of them.
    pub(super) fn entries_after(&self, after: Index) -> impl Iterator<Item = (Index, &Entry)> {
        (after.0 + 1..).map(Index).zip(self.entries[after.0 as usize..].iter().map(|(entry, _)| entry))
    }

    pub(super) fn appended_at(&self, index: Index) -> Instant {
        self.entries[index.0 as usize - 1].1
    }

    pub(super) fn last_index(&self) -> Index {
        self.state.last_index()
    }

    pub(super) fn machine(&self) -> Option<&Machine> {
        self.state.machines().get(NAME)
    }

    pub(super) fn listed(&self) -> &[Checkpoint] {
        self.state.checkpoints().get(NAME)
    }

    pub(super) fn is_readable(&self, checkpoint: &Checkpoint) -> bool {
        self.snapshots[&checkpoint.digest].is_some()
    }
}

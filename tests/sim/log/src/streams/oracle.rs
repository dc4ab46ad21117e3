//! Replays the chosen log, and compares the outcome of each command with what a full scan of the entries says.

use super::queue_model::QueueModel;
use super::requests::matches;
use crate::coverage::{Coverage, Rule};
use crate::violation::{Violation, violation};
use std::collections::BTreeMap;
use std::time::Duration;
use synod_log::queues::{QueueAction, QueueOperation, QueueReply};
use synod_log::state_machine::Effect;
use synod_log::value::{Append, Condition, Entry, Operation, Preconditions, Stub, Value};
use synod_log::{ApplyError, Index, Reply, SystemState};

/// A model of a log without history, which forgets nothing.
#[derive(Debug, Default)]
pub struct StreamsOracle {
    /// The trim point and the log time after the last slot.
    trimmed: Index,
    now: Duration,
    /// Every entry since the first, with its log time.
    log: Vec<(Entry, Duration)>,
    queues: BTreeMap<String, QueueModel>,
}

impl StreamsOracle {
    fn entries_after(&self, after: Index) -> impl Iterator<Item = (Index, &Entry)> {
        (1..).map(Index).zip(&self.log).skip(after.0 as usize).map(|(index, (entry, _))| (index, entry))
    }

    /// Checks the chosen value of the next slot, which has led to `state`.
    ///
    /// # Errors
    /// Returns a violation if the state machine decides otherwise than the model.
    pub fn check_slot(
        &mut self,
        state: &SystemState,
        value: Value,
        effect: Effect,
        coverage: &mut Coverage,
    ) -> Result<(), Violation> {
        let trimmed = std::mem::replace(&mut self.trimmed, state.trimming().base.index);
        self.now = state.log_time();
        match (effect, value) {
            (Effect::Batch { commands: outcomes, .. }, Value::Batch { commands, .. }) => {
                self.queues.values_mut().for_each(|queue| queue.expire(self.now));
                for (command, outcome) in commands.into_iter().zip(outcomes) {
                    count_outcome(&command.operation, &outcome.result, coverage);
                    match (command.operation, outcome.result) {
                        (Operation::Append(append), result) => self.check_append(append, &result)?,
                        (Operation::Queue(operation), Ok(Reply::Queue(reply))) => {
                            self.check_queue(*operation, &reply)?
                        }
                        _ => {}
                    }
                }
            }
            (Effect::Trim(point), _) => {
                self.check_trim(trimmed, point.index, state.settings().deduplication_window)?
            }
            _ => {}
        }
        self.queues.iter_mut().try_for_each(|(name, model)| model.compare(state.queues().all().get(name)))
    }

    /// Counts a batch with a stale claim, before it is applied to `state`.
    pub fn count_stale_claims(state: &SystemState, value: &Value, coverage: &mut Coverage) {
        if let Value::Batch { commands, .. } = value
            && commands.iter().any(|command| Self::is_stale_claim(state, &command.operation))
        {
            coverage.count_rule(Rule::StaleClaim);
        }
    }

    /// Whether this is a claim with a match that an earlier claim has brought to its queue.
    fn is_stale_claim(state: &SystemState, operation: &Operation) -> bool {
        let Operation::Queue(operation) = operation else { return false };
        let QueueAction::Claim { scan, .. } = &operation.action else { return false };
        let queue = state.queues().all().get(&operation.name).filter(|queue| queue.id == scan.queue);
        queue.zip(scan.main.matches.first()).is_some_and(|(queue, first)| first.index <= queue.scanned.index)
    }

    /// Whether `after` is a version that the condition allows.
    fn has_valid_version(&self, condition: &Condition) -> bool {
        let entry = self.entries_after(condition.after.previous()).next();
        !condition.exact
            || condition.after <= self.trimmed
            || entry.is_some_and(|(_, entry)| matches(&condition.fail_if, entry))
    }

    fn check_append(&mut self, append: Append, result: &Result<Reply, ApplyError>) -> Result<(), Violation> {
        let ack = append.preconditions.as_ref().and_then(|preconditions| preconditions.ack.as_ref());
        let is_ack_valid = ack.is_none_or(|ack| {
            self.queues
                .get(&ack.queue)
                .is_some_and(|queue| ack.receipts.iter().all(|receipt| queue.is_valid(*receipt)))
        });
        let is_right = match result {
            Ok(Reply::Appended { duplicate: false, .. }) => {
                is_ack_valid
                    && append.stub().is_none()
                    && append.condition().is_none_or(|condition| self.holds(condition))
            }
            Err(ApplyError::ConditionFailed { conflict: Condition::UNKNOWN_VERSION }) => {
                // A session's retry gets the first response, even if the version has been trimmed since.
                append.condition().is_some_and(|condition| {
                    let entry = self.entries_after(condition.after.previous()).next();
                    condition.exact
                        && condition.after > Index(0)
                        && entry.is_some_and(|(_, entry)| !matches(&condition.fail_if, entry))
                })
            }
            Err(ApplyError::ConditionFailed { conflict }) => append.condition().is_some_and(|condition| {
                let mut later = self.entries_after(condition.after);
                later.any(|(index, entry)| index == *conflict && matches(&condition.fail_if, entry))
            }),
            Err(ApplyError::Compacted { .. }) => append
                .condition()
                .is_some_and(|condition| !condition.retained_only && condition.after < self.trimmed),
            Err(ApplyError::LeaseLost { .. }) => !is_ack_valid,
            _ => true,
        };
        if !is_right {
            let evidence = format!("{:?} after {} entries: {result:?}", append.preconditions, self.log.len());
            return violation("conditions are decided as by a full scan", evidence);
        }
        if let (Some(Stub::Duplicate { .. }), Some(ack), Ok(_)) = (append.stub(), ack, result)
            && let Some(queue) = self.queues.get_mut(&ack.queue)
        {
            let valid = Vec::from_iter(ack.receipts.iter().filter(|receipt| queue.is_valid(**receipt)));
            valid.iter().for_each(|receipt| queue.finish(receipt.index));
        }
        if !matches!(result, Ok(Reply::Appended { duplicate: false, .. })) {
            return Ok(());
        }
        if let Some((queue, ack)) = ack.and_then(|ack| Some((self.queues.get_mut(&ack.queue)?, ack))) {
            ack.receipts.iter().for_each(|receipt| queue.finish(receipt.index));
        }
        for entry in append.entries {
            let index = Index(self.log.len() as u64 + 1);
            self.queues.values_mut().for_each(|queue| queue.offer(index, &entry));
            self.log.push((entry, self.now));
        }
        Ok(())
    }

    fn holds(&self, condition: &Condition) -> bool {
        let trimmed = if condition.retained_only { self.trimmed } else { Index(0) };
        condition.after.0 <= self.log.len() as u64
            && self.has_valid_version(condition)
            && !self
                .entries_after(condition.after.max(trimmed))
                .any(|(_, entry)| matches(&condition.fail_if, entry))
    }

    fn check_queue(&mut self, operation: QueueOperation, reply: &QueueReply) -> Result<(), Violation> {
        let QueueOperation { name, action } = operation;
        match (action, self.queues.get_mut(&name)) {
            (QueueAction::Create { config, after }, None) => {
                let mut queue = QueueModel::new(config);
                let jobs = self.entries_after(after.unwrap_or(self.trimmed));
                jobs.for_each(|(index, entry)| queue.offer(index, entry));
                self.queues.insert(name, queue);
            }
            (QueueAction::Delete, _) => drop(self.queues.remove(&name)),
            (action, Some(queue)) => queue.check(&action, reply, self.now)?,
            (action, None) => return violation("queues exist", format!("{action:?} on {name}: {reply:?}")),
        }
        Ok(())
    }

    fn check_trim(&self, after: Index, through: Index, window: Duration) -> Result<(), Violation> {
        let now = self.now;
        let removed = &self.log[after.0 as usize..through.0 as usize];
        if removed.iter().any(|(entry, time)| entry.key_record().is_some() && now - *time < window) {
            return violation("keys block the trim", format!("trimmed to {through:?} at {now:?}"));
        }
        match self.queues.values().filter_map(QueueModel::oldest).find(|oldest| *oldest <= through) {
            Some(job) => violation("jobs block the trim", format!("{job:?}, trimmed to {through:?}")),
            None => Ok(()),
        }
    }
}

fn count_outcome(operation: &Operation, result: &Result<Reply, ApplyError>, coverage: &mut Coverage) {
    let preconditions = operation.as_append().and_then(|append| append.preconditions.as_deref());
    if preconditions.is_some_and(|preconditions| preconditions.stub.is_some()) {
        coverage.count_rule(Rule::Stripped);
    }
    coverage.count_rule(match (result, preconditions) {
        (Ok(Reply::Appended { .. }), Some(preconditions)) if preconditions.ack.is_some() => {
            Rule::AppendedWithAck
        }
        (Ok(Reply::Appended { .. }), Some(Preconditions { condition: Some(condition), .. }))
            if condition.exact && condition.after > Index(0) =>
        {
            Rule::VersionHeld
        }
        (Ok(Reply::Appended { .. }), Some(preconditions)) if preconditions.condition.is_some() => {
            Rule::ConditionHeld
        }
        (Err(ApplyError::ConditionFailed { conflict: Condition::UNKNOWN_VERSION }), _) => {
            Rule::VersionUnknown
        }
        (Err(ApplyError::ConditionFailed { .. }), _) => Rule::ConditionFailed,
        (Err(ApplyError::Compacted { .. }), Some(_)) => Rule::ConditionCompacted,
        (Err(ApplyError::Recheck), _) => Rule::Rechecked,
        (Err(ApplyError::LeaseLost { .. }), _) => Rule::LeaseLost,
        (Ok(Reply::Queue(QueueReply::Claimed(leases, _))), _) => {
            match leases.iter().map(|lease| lease.attempt).max() {
                Some(1) => Rule::JobLeased,
                Some(_) => Rule::JobRedelivered,
                None => return,
            }
        }
        (Ok(Reply::Queue(QueueReply::Count(2..))), _) => Rule::DeadLetterResolved,
        _ => return,
    });
}

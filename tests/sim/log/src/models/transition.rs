//! What the models are shown: one change of the replicated state.

use crate::clocks::Clocks;
use crate::files::LogView;
use crate::resolver::original_request;
use synod_log::deletion::FollowUp;
use synod_log::grants::Owner;
use synod_log::query::QueryItem;
use synod_log::queues::Receipt;
use synod_log::state_machine::CommandOutcome;
use synod_log::timers::due::Due;
use synod_log::value::{Command, Condition, Entry, GrantOperation, HistoryOperation, Operation};
use synod_log::{ApplyError, Index, Reply, RequestId, SystemState};

/// What a client meant by a request, as far as the chosen command no longer says it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Intent {
    /// The clocks when it made the request.
    pub(crate) sent: Clocks,
    /// Its conditions, and the names of which those have only hashes.
    pub(crate) conditions: Vec<(QueryItem, Condition)>,
    /// The due time that it requested.
    pub(crate) due: Option<Due>,
    /// The id of the queue whose jobs it cancels or retries.
    pub(crate) queue: Option<u64>,
    /// Those jobs, if the leader cancels them after a deletion.
    pub(crate) deleted_jobs: Vec<Index>,
    /// The jobs that the worker of a claim knows, if it has declared any.
    pub(crate) declared: Option<synod_log::query::Query>,
}

/// A chosen command with its outcome.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AppliedCommand<'a> {
    pub(crate) request: RequestId,
    pub(crate) operation: &'a Operation,
    pub(crate) result: &'a Result<Reply, ApplyError>,
}

impl<'a> AppliedCommand<'a> {
    pub(crate) fn new(
        attempt: RequestId,
        command: &'a Command,
        outcome: &'a CommandOutcome,
    ) -> AppliedCommand<'a> {
        let request = original_request(attempt);
        AppliedCommand { request, operation: &command.operation, result: &outcome.result }
    }
}

/// One command, the log time that a batch adds before its commands, or a value that is no batch.
#[derive(Debug)]
pub(crate) struct Transition<'a> {
    pub(crate) before: &'a SystemState,
    pub(crate) after: &'a SystemState,
    pub(crate) command: Option<AppliedCommand<'a>>,
    /// The entries that the command has appended.
    pub(crate) entries: &'a [Entry],
    /// What is stored afterwards.
    pub(crate) log: &'a LogView<'a>,
    /// The clocks when the first member applied it.
    pub(crate) clocks: Clocks,
}

impl Transition<'_> {
    /// The command's operation without its grant, and its result.
    pub(super) fn outcome(&self) -> Option<(&Operation, &Result<Reply, ApplyError>)> {
        self.command.map(|command| (command.operation.split().1, command.result))
    }

    /// The same, unless it was rejected.
    pub(super) fn accepted(&self) -> Option<(&Operation, &Reply)> {
        let (operation, result) = self.outcome()?;
        Some((operation, result.as_ref().ok()?))
    }

    pub(super) fn history_operation(&self) -> Option<&HistoryOperation> {
        let (Operation::History(operation), _) = self.accepted()? else { return None };
        Some(operation)
    }

    /// The step of the leader's follow-up work, if the command is one and has taken effect.
    pub(super) fn follow_up(&self) -> Option<&FollowUp> {
        match (self.accepted()?, self.history_operation()) {
            ((Operation::Markers { step, .. }, _), _) => Some(step),
            (_, Some(HistoryOperation::FollowUp(step))) => Some(step),
            _ => None,
        }
    }

    /// The owner of the rows that the command adds.
    pub(super) fn owner(&self) -> Owner {
        Some(self.command?.operation.split().0?.grant.clone())
    }

    /// Whether the command releases all that this owner has.
    pub(super) fn releases(&self, owner: &Owner) -> bool {
        let Some((Operation::Grants(GrantOperation::Release(grant)), _)) = self.accepted() else {
            return false;
        };
        owner.as_ref() == Some(grant)
    }

    pub(super) fn appended(&self) -> impl Iterator<Item = (Index, &Entry)> {
        (self.before.last_index().next().0..).map(Index).zip(self.entries)
    }

    pub(super) fn changes_manifest(&self) -> bool {
        self.before.history().manifest != self.after.history().manifest
    }

    /// Whether an administrator has given up this entry with its file.
    pub(super) fn abandons(&self, index: Index) -> bool {
        matches!(self.history_operation(), Some(HistoryOperation::Abandon(range)) if range.contains(index))
    }
}

/// Whether the queue's record of a job has this receipt.
pub(super) fn has_receipt(state: &SystemState, queue: &str, receipt: Receipt) -> bool {
    state.queues().all()[queue].record(receipt.index).is_some_and(|job| job.token == Some(receipt.token))
}

//! What a request would do to the applied state, so that one without an effect takes no space in the log (docs:
//! design/storage.md, "Requests without an effect").

use super::SystemState;
use super::appends::{Append, Stub};
use super::command::Operation;
use super::errors::ApplyError;
use super::outcome::{Reply, respond};
use crate::features::checkpoints::CheckpointOperation;
use crate::features::machines::MachineAction;
use crate::features::sessions::{Identity, IdentityRejected, Outcome, SessionOperation};
use crate::model::entry::Entry;
use crate::types::{Index, Slot};

/// No client pipelines so far ahead of the applied state, in sequence numbers or indexes.
const MAX_PIPELINED: u64 = 1 << 16;

impl SystemState {
    /// The response to an operation that would leave this state as it is; `None` if it may change it, and for appends.
    /// The response is linearizable if the state includes a read point that was taken after the request arrived.
    pub fn no_op_outcome(&self, operation: &Operation) -> Option<Result<Reply, ApplyError>> {
        // The resolver rejects the writes to a demoted log.
        self.check_writable().ok()?;
        let (share, operation) = operation.split();
        let context = self.context(share.cloned());
        match operation {
            Operation::Consumer(operation) => self.consumers.no_op_outcome(operation, &context).map(respond),
            Operation::Checkpoint(CheckpointOperation::Delete { name })
                if self.machines.get(name).is_some() =>
            {
                None
            }
            Operation::Checkpoint(save @ CheckpointOperation::Save { name, checkpoint }) => {
                let rejection = self.check_machine_save(name, checkpoint.index, None).err();
                rejection.map(Err).or_else(|| self.checkpoints.no_op_outcome(save, &context).map(respond))
            }
            Operation::Machine(operation) => {
                let MachineAction::Save { checkpoint, ticket, .. } = &operation.action else { return None };
                let checked = self.check_machine_save(&operation.name, checkpoint.index, Some(ticket));
                checked
                    .and_then(|()| Ok(self.checkpoints.check_name(&operation.name, &context)?))
                    .err()
                    .map(Err)
            }
            Operation::Checkpoint(operation) => {
                self.checkpoints.no_op_outcome(operation, &context).map(respond)
            }
            Operation::Queue(operation) => self.queues.no_op_outcome(operation, &context).map(respond),
            Operation::Lock(operation) => self.locks.no_op_outcome(operation, &context).map(respond),
            Operation::Schedule(operation) => self.schedules.no_op_outcome(operation, &context).map(respond),
            Operation::Session(SessionOperation::Close { session }) => {
                self.sessions.next_sequence(*session).is_none().then_some(Ok(Reply::SessionClosed))
            }
            _ => None,
        }
    }

    /// Replaces an append that will add no entries by a [`Stub`]. `is_next`: no other command is applied before it.
    ///
    /// Apply still decides the outcome, so a wrong guess costs a recheck and is never a wrong response.
    pub fn strip_rejected(&self, operation: &mut Operation, is_next: bool) {
        let fence = match operation {
            Operation::FencedAppend { fence, .. } => Some(*fence),
            _ => None,
        };
        let Some(append) = operation.as_append_mut() else { return };
        if append.stub().is_some() || !self.will_add_nothing(append, fence, is_next) {
            return;
        }
        let mut entry = Entry::default();
        if let Some(record) = append.indexed_key() {
            entry.set_key_record(record);
        }
        let digest = append.digest();
        append.preconditions.get_or_insert_default().stub = Some(Stub::Rejected { digest });
        append.entries = [entry].into();
    }

    fn will_add_nothing(&self, append: &Append, fence: Option<Slot>, is_next: bool) -> bool {
        let is_too_high = |number: u64, reached: u64| {
            number.saturating_sub(reached) > if is_next { 0 } else { MAX_PIPELINED }
        };
        let is_beyond_tail = |index: Index| is_too_high(index.0, self.last_index.0);
        let is_out_of_turn = match append.identity {
            Identity::None => false,
            Identity::Session { session, sequence, .. } => self
                .sessions
                .next_sequence(session)
                .is_none_or(|next| sequence < next || is_too_high(sequence, next)),
            Identity::Key { minted_at, .. } => match self.check_key(append, minted_at) {
                Ok(()) => false,
                Err(ApplyError::Recheck | ApplyError::Identity(IdentityRejected::KeyExpired)) => true,
                Err(_) => minted_at.is_some_and(is_beyond_tail),
            },
        };
        is_out_of_turn
            || self.check_fence(fence).is_err()
            || append.withdrawal().is_some_and(|withdrawal| self.check_withdrawal(withdrawal).is_err())
            || match self.find_rejection(append) {
                Err(ApplyError::NoSuchQueue { .. }) => true,
                Ok(None) | Err(_) => false,
                Ok(Some(Outcome::BeyondTail { .. })) => {
                    append.conditions().any(|condition| is_beyond_tail(condition.after))
                }
                Ok(Some(_)) => true,
            }
    }
}

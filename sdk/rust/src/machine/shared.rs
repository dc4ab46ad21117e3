//! The machine and its progress, which the follower changes and the callers of a replica read.

use super::calls::{self, Applied, Fault, Snapshot};
use super::link::Link;
use super::proposals::Proposals;
use super::status::StatusBoard;
use super::{Machine, ReplicaError};
use crate::error::RequestError;
use crate::{Entry, Reason};
use parking_lot::{Mutex, RwLock};
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// How long the report of a failed machine may delay the stop.
const FAULT_REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// Why an instruction was not completed.
#[derive(Debug)]
pub(super) enum Interruption {
    /// The machine has failed in the instruction with this id, and the member does not know yet.
    Fault { id: u64, fault: Fault },
    /// A request has failed, or the replica has stopped.
    Error(ReplicaError),
}

impl From<ReplicaError> for Interruption {
    fn from(error: ReplicaError) -> Interruption {
        Interruption::Error(error)
    }
}

/// How far the state has come.
#[derive(Clone, Copy, Debug)]
pub(super) struct Progress {
    /// The last index that the state includes, or that it included when it was last defined.
    pub(super) applied: u64,
    /// False while the machine is being restored from a stream, and after a restore, a test or a command has spoiled its state.
    pub(super) is_defined: bool,
}

pub(super) struct Shared<M: Machine> {
    pub(super) link: Link,
    pub(super) board: StatusBoard,
    /// Cancelled when the replica stops.
    pub(super) ended: CancellationToken,
    /// No holder of this lock waits for the runtime, so a caller may block on it even on the runtime's only thread.
    state: RwLock<State<M>>,
    /// The machine while its state is undefined. A streamed restore holds this lock while it waits for the network.
    undefined: Mutex<Option<M>>,
    progress: watch::Sender<Progress>,
}

struct State<M: Machine> {
    /// `None` while the state is undefined.
    machine: Option<M>,
    applied: u64,
    proposals: Proposals<Applied<M>>,
    /// Why the replica has stopped.
    failure: Option<ReplicaError>,
}

impl<M: Machine> State<M> {
    fn check_running(&self) -> Result<(), ReplicaError> {
        self.failure.clone().map_or(Ok(()), Err)
    }
}

/// The error of an instruction that needs the state while it is undefined, which would be a bug of the member.
fn undefined_state() -> ReplicaError {
    RequestError::local(Reason::Internal, "the member has not restored the replica's state before using it")
        .into()
}

impl<M: Machine> Shared<M> {
    pub(super) fn new(machine: M, applied: u64, link: Link, board: StatusBoard) -> Shared<M> {
        let state = State { machine: Some(machine), applied, proposals: Proposals::default(), failure: None };
        Shared {
            link,
            board,
            ended: CancellationToken::new(),
            state: RwLock::new(state),
            undefined: Mutex::new(None),
            progress: watch::Sender::new(Progress { applied, is_defined: true }),
        }
    }

    pub(super) fn progress(&self) -> Progress {
        *self.progress.borrow()
    }

    fn publish(&self, state: &State<M>) {
        self.progress.send_replace(Progress { applied: state.applied, is_defined: state.machine.is_some() });
    }

    /// Returns what `read` returns for the machine and its applied index; `None` if the state is undefined.
    pub(super) fn read<T>(&self, read: impl FnOnce(&M, u64) -> T) -> Result<Option<T>, ReplicaError> {
        let state = self.state.read();
        state.check_running()?;
        Ok(state.machine.as_ref().map(|machine| read(machine, state.applied)))
    }

    /// Like [`Shared::read`], for the instruction `id`.
    pub(super) fn inspect<T>(
        &self,
        id: u64,
        inspect: impl FnOnce(&M, u64) -> Result<T, Fault>,
    ) -> Result<T, Interruption> {
        self.read(inspect)?.ok_or_else(undefined_state)?.map_err(|fault| Interruption::Fault { id, fault })
    }

    /// Applies an entry. Returns the machine's explanation if the entry is invalid, and then the entry does not count as applied.
    pub(super) fn apply(&self, entry: &Entry) -> Result<Option<String>, Interruption> {
        let mut state = self.state.write();
        state.check_running()?;
        match calls::apply(state.machine.as_mut().ok_or_else(undefined_state)?, entry) {
            Ok(Ok(output)) => {
                state.applied = entry.index;
                state.proposals.add(entry.index, Ok(output));
                drop(state);
                self.progress.send_replace(Progress { applied: entry.index, is_defined: true });
                Ok(None)
            }
            Ok(Err(explanation)) => Ok(Some(explanation)),
            Err(fault) => {
                // The machine may be half changed, so nobody may see it while the fault is being reported.
                self.set_aside(&mut state);
                Err(Interruption::Fault { id: 0, fault })
            }
        }
    }

    /// Passes an invalid entry, and gives its proposer the explanation.
    pub(super) fn skip(&self, index: u64, explanation: String) {
        tracing::warn!(index, cause = explanation, "skipping an invalid entry");
        self.state.write().proposals.add(index, Err(explanation));
        self.advance(index);
    }

    /// Records that the machine has no further input up to `index`.
    pub(super) fn advance(&self, index: u64) {
        if index > self.progress().applied {
            let mut state = self.state.write();
            state.applied = index;
            self.publish(&state);
        }
    }

    fn set_aside(&self, state: &mut State<M>) {
        if let Some(machine) = state.machine.take() {
            *self.undefined.lock() = Some(machine);
            self.publish(state);
        }
    }

    /// Makes the state undefined, and lets `change` overwrite it without the lock that callers wait for.
    pub(super) fn overwrite<T>(&self, change: impl FnOnce(&mut M) -> T) -> Result<T, ReplicaError> {
        let mut state = self.state.write();
        state.check_running()?;
        self.set_aside(&mut state);
        drop(state);
        self.undefined.lock().as_mut().map(change).ok_or_else(undefined_state)
    }

    /// Declares that the overwritten machine has the state at `index`.
    pub(super) fn define(&self, index: u64) {
        let mut state = self.state.write();
        if let Some(machine) = self.undefined.lock().take() {
            state.machine = Some(machine);
        }
        state.applied = index;
        self.publish(&state);
    }

    /// Restores a checkpoint. After a stream the state stays undefined, until the caller has verified the download and calls
    /// [`Shared::define`]. Bytes are verified already, so their restore keeps the lock, and a local query waits for the new state.
    pub(super) fn restore(&self, snapshot: Snapshot, index: u64) -> Result<Result<(), Fault>, ReplicaError> {
        if let Snapshot::Bytes(_) = snapshot {
            let mut state = self.state.write();
            state.check_running()?;
            if let Some(machine) = &mut state.machine {
                let restored = snapshot.restore_into(machine, index);
                match restored {
                    Ok(()) => state.applied = index,
                    Err(_) => self.set_aside(&mut state),
                }
                return Ok(restored);
            }
        }
        self.overwrite(|machine| snapshot.restore_into(machine, index))
    }

    /// Waits until the state is defined and includes `index`.
    pub(super) async fn wait_until_applied(&self, index: u64) -> Result<(), ReplicaError> {
        let mut progress = self.progress.subscribe();
        let reached = progress.wait_for(|progress| progress.is_defined && progress.applied >= index);
        self.ended.run_until_cancelled(reached).await;
        self.check_running()
    }

    pub(super) fn check_running(&self) -> Result<(), ReplicaError> {
        self.state.read().check_running()
    }

    /// Waits until the replica stops, and returns why.
    pub(super) async fn stopped(&self) -> ReplicaError {
        self.ended.cancelled().await;
        self.check_running().err().unwrap_or_else(closed_replica)
    }

    /// Stops the replica, unless it has stopped already.
    pub(super) fn stop(&self, error: ReplicaError) {
        self.state.write().failure.get_or_insert(error);
        self.ended.cancel();
    }

    /// Stops the replica for an interruption. The member learns of a fault first, because the application may exit at once.
    pub(super) async fn fail(&self, interruption: Interruption) {
        match interruption {
            Interruption::Error(error) => self.stop(error),
            Interruption::Fault { id, fault } => {
                // The replica stops with the fault, whatever becomes of the report.
                drop(tokio::time::timeout(FAULT_REPORT_TIMEOUT, self.link.report(fault.report(id))).await);
                self.stop(fault.into_error());
            }
        }
    }
}

pub(super) fn closed_replica() -> ReplicaError {
    RequestError::local(Reason::Closed, "the replica is closed: start a new one").into()
}

/// Retains new results for a proposal until it is dropped, also if its future is dropped halfway.
pub(super) struct Proposal<'a, M: Machine> {
    shared: &'a Shared<M>,
    applied: u64,
}

impl<M: Machine> Proposal<'_, M> {
    pub(super) fn begin(shared: &Shared<M>) -> Result<Proposal<'_, M>, ReplicaError> {
        let mut state = shared.state.write();
        state.check_running()?;
        let applied = state.applied;
        state.proposals.begin(applied);
        Ok(Proposal { shared, applied })
    }

    /// Returns the result of the command at `index` if it is known, and the applied index.
    pub(super) fn result(&self, index: u64) -> Result<(Option<Applied<M>>, u64), ReplicaError> {
        let state = self.shared.state.read();
        state.check_running()?;
        Ok((state.proposals.result(index), state.applied))
    }
}

impl<M: Machine> Drop for Proposal<'_, M> {
    fn drop(&mut self) {
        self.shared.state.write().proposals.end(self.applied);
    }
}

//! Executes the member's instructions on the machine, and reports their results.
//!
//! The follower executes one instruction after the other. Only the upload of a snapshot and the test in a scratch instance
//! continue in the background, because they take long and no longer need the machine.

use super::calls::{self, Abilities, Fault, Measurement, Sample, Snapshot, unblock};
use super::shared::{Interruption, Shared};
use super::transfer::{self, TransferError};
use super::{Machine, ReplicaError};
use crate::error::RequestError;
use crate::{Entry, Reason, Resource};
use bytes::Bytes;
use std::sync::Arc;
use synod_proto::v1::{ApplyEntries, Checkpoint, Fingerprint, ReplicaFailure, ReportReplicaRequest};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

pub(super) struct Executor<M: Machine> {
    shared: Arc<Shared<M>>,
    abilities: Abilities,
    /// Has one permit, so that at most one snapshot is in use in the background.
    background: Arc<Semaphore>,
    /// The skipped entries of the last batch whose report has not succeeded. A new stream tells the member of them.
    pub(super) unreported: Vec<u64>,
}

/// A snapshot, with what else was taken from the same state.
struct Capture {
    index: u64,
    snapshot: Snapshot,
    measurement: Measurement,
}

fn transfer_failure(id: u64, index: u64) -> ReportReplicaRequest {
    ReportReplicaRequest {
        id,
        failure: ReplicaFailure::Transfer.into(),
        failed_at: index,
        ..Default::default()
    }
}

impl<M: Machine> Executor<M> {
    pub(super) fn new(shared: Arc<Shared<M>>, abilities: Abilities) -> Executor<M> {
        Executor { shared, abilities, background: Arc::new(Semaphore::new(1)), unreported: Vec::new() }
    }

    async fn report(&self, report: ReportReplicaRequest) -> Result<(), Interruption> {
        self.shared.link.report(report).await?;
        Ok(())
    }

    /// Answers an instruction that has no result, if the member wants an answer.
    pub(super) async fn acknowledge(&self, id: u64) -> Result<(), Interruption> {
        match id {
            0 => Ok(()),
            id => self.report(ReportReplicaRequest { id, ..Default::default() }).await,
        }
    }

    pub(super) async fn apply(&mut self, batch: ApplyEntries) -> Result<(), Interruption> {
        let ApplyEntries { entries, invalid, through } = batch;
        self.shared.link.note_seen(entries.last().map_or(0, |entry| entry.index));
        self.unreported.clear();
        let mut skip_through = 0;
        for entry in entries.into_iter().map(Entry::from) {
            if invalid.contains(&entry.index) {
                self.shared.skip(entry.index, "the other replicas have skipped it as invalid".to_owned());
            } else if let Some(explanation) = self.shared.apply(&entry)? {
                self.unreported.push(entry.index);
                if entry.index > skip_through {
                    // Another replica may have applied the entry. The member then rejects the report, and this replica stops before it.
                    skip_through = self.report_skips().await?;
                }
                self.shared.skip(entry.index, explanation);
            }
        }
        if !self.unreported.is_empty() {
            self.report_skips().await?;
        }
        self.shared.advance(through);
        Ok(())
    }

    /// Returns the index up to which further entries may be skipped before they are reported.
    async fn report_skips(&mut self) -> Result<u64, Interruption> {
        let report = ReportReplicaRequest { skipped: self.unreported.clone(), ..Default::default() };
        let response = self.shared.link.report(report).await?;
        self.unreported.clear();
        Ok(response.skip_through)
    }

    pub(super) async fn compare(&self, id: u64, kind: Fingerprint) -> Result<(), Interruption> {
        if kind == Fingerprint::Unspecified {
            return self.acknowledge(id).await;
        }
        let shared = self.shared.clone();
        let measure = move || {
            let sample = shared.inspect(id, |machine, index| Sample::take(machine, index, kind))?;
            sample.measure().map_err(|fault| Interruption::Fault { id, fault })
        };
        self.report(unblock(measure).await?.report(id)).await
    }

    /// Restores a checkpoint, and leaves the report of its success to the caller. Returns false if the restore has failed, and the
    /// member will offer an older checkpoint.
    pub(super) async fn restore(&self, id: u64, checkpoint: &Checkpoint) -> Result<bool, Interruption> {
        let index = checkpoint.index;
        let shared = self.shared.clone();
        let restore = move |snapshot| shared.restore(snapshot, index);
        let error = match download(&self.shared, self.abilities, checkpoint, restore).await {
            Err(error) => TransferError::Log(error),
            Ok(restored) => match restored? {
                Err(fault) => TransferError::Machine(fault),
                Ok(()) => {
                    self.shared.define(index);
                    return Ok(true);
                }
            },
        };
        self.ask_for_older_checkpoint(id, index, error).await.map(|()| false)
    }

    /// Reports a failed restore. Returns its error, unless the member has an older checkpoint.
    async fn ask_for_older_checkpoint(
        &self,
        id: u64,
        index: u64,
        error: TransferError,
    ) -> Result<(), Interruption> {
        let (report, error) = match error {
            TransferError::Machine(fault) => (fault.report(id), fault.into_error()),
            TransferError::Log(error) => (transfer_failure(id, index), ReplicaError::from(error)),
        };
        // If the report fails, only a new stream can tell whether there is an older checkpoint.
        if !self.shared.link.report(report).await?.continues {
            return Err(error.into());
        }
        tracing::warn!(index, %error, "a checkpoint could not be restored, so the replica tries an older one");
        Ok(())
    }

    /// Takes a snapshot and the fingerprint of the digest. No command is applied between the two, because the follower waits.
    async fn capture(&self, id: u64) -> Result<Capture, Interruption> {
        let (shared, kind) = (self.shared.clone(), self.abilities.fingerprint());
        let capture = move |machine: &M, index| {
            let measurement = Sample::take(machine, index, kind)?.measure()?;
            Ok(Capture { index, snapshot: Snapshot::take(machine, index)?, measurement })
        };
        unblock(move || shared.inspect(id, capture)).await
    }

    /// Returns the permit for work in the background. If earlier work still has it, the report asks the member to try again later.
    async fn reserve_background(&self, id: u64) -> Result<Option<OwnedSemaphorePermit>, Interruption> {
        let permit = self.background.clone().try_acquire_owned().ok();
        if permit.is_none() {
            self.report(transfer_failure(id, self.shared.progress().applied)).await?;
        }
        Ok(permit)
    }

    /// Runs `work` while further instructions are executed, and then sends its report.
    fn finish_in_background(
        &self,
        id: u64,
        permit: OwnedSemaphorePermit,
        work: impl Future<Output = Result<ReportReplicaRequest, Fault>> + Send + 'static,
    ) {
        let shared = self.shared.clone();
        tokio::spawn(self.shared.ended.clone().run_until_cancelled_owned(async move {
            let outcome = work.await;
            // The next instruction may arrive before the response to the report.
            drop(permit);
            match outcome {
                // If the report is lost, the member asks again. If the replica must stop, its stream says so too.
                Ok(report) => drop(shared.link.report(report).await),
                Err(fault) => shared.fail(Interruption::Fault { id, fault }).await,
            }
        }));
    }

    pub(super) async fn save(&self, id: u64, ticket: Bytes) -> Result<(), Interruption> {
        let Some(permit) = self.reserve_background(id).await? else { return Ok(()) };
        let Capture { index, snapshot, measurement } = self.capture(id).await?;
        let checkpoints = self.shared.link.checkpoints().with_ticket(ticket, measurement.fingerprint.clone());
        self.finish_in_background(id, permit, async move {
            match transfer::upload(&checkpoints, index, snapshot).await {
                Ok(()) => Ok(measurement.report(id)),
                Err(TransferError::Machine(fault)) => Err(fault),
                Err(TransferError::Log(error)) => {
                    let is_obsolete =
                        error.kind() == Reason::Conflict.of(Resource::Checkpoint) || error.reason == Reason::Compacted;
                    if !is_obsolete {
                        tracing::warn!(%error, "a checkpoint could not be saved; the log retains its entries until one is");
                    }
                    Ok(transfer_failure(id, index))
                }
            }
        });
        Ok(())
    }

    /// Shows that the release can restore its own snapshot. Without a scratch instance the state is undefined afterwards.
    pub(super) async fn test(&self, id: u64, checkpoint: Option<Checkpoint>) -> Result<(), Interruption> {
        let Some(permit) = self.reserve_background(id).await? else { return Ok(()) };
        let capture = self.capture(id).await?;
        let (shared, abilities) = (self.shared.clone(), self.abilities);
        if !abilities.has_scratch {
            let test = move || shared.overwrite(|machine| capture.test_in(machine, id, abilities));
            let report = unblock(test).await?.map_err(|fault| Interruption::Fault { id, fault })?;
            return self.report(report).await;
        }
        let mut scratch = unblock(move || shared.inspect(id, calls::scratch)).await?;
        let shared = self.shared.clone();
        self.finish_in_background(id, permit, async move {
            let test = move || capture.test_in(&mut scratch, id, abilities).map(|report| (report, scratch));
            let (mut report, scratch) = unblock(test).await?;
            match checkpoint {
                Some(checkpoint) => {
                    let fingerprint =
                        fingerprint_of_checkpoint(&shared, abilities, &checkpoint, scratch).await;
                    report.checkpoint_fingerprint = fingerprint.unwrap_or_default();
                }
                // Dropping a large machine may take long, or remove its files.
                None => unblock(move || drop(scratch)).await,
            }
            Ok(report)
        });
        Ok(())
    }
}

impl Capture {
    /// Restores the snapshot into `machine`, and returns the report with the fingerprints before and after.
    fn test_in<M: Machine>(
        self,
        machine: &mut M,
        id: u64,
        abilities: Abilities,
    ) -> Result<ReportReplicaRequest, Fault> {
        self.snapshot.restore_into(machine, self.index)?;
        let restored = Sample::take(machine, self.index, abilities.fingerprint())?.measure()?;
        Ok(ReportReplicaRequest { restored_fingerprint: restored.fingerprint, ..self.measurement.report(id) })
    }
}

async fn download<M: Machine, T: Send + 'static>(
    shared: &Shared<M>,
    abilities: Abilities,
    checkpoint: &Checkpoint,
    restore: impl FnOnce(Snapshot) -> T + Send + 'static,
) -> Result<T, RequestError> {
    let fetched = shared.link.checkpoints().fetch_exactly(checkpoint).await?;
    transfer::download(fetched, abilities.is_streamed, restore).await
}

/// Returns the fingerprint that this release computes for a checkpoint; `None` if the checkpoint cannot be fetched or restored.
/// That is no fault of the release, because another release may have written the checkpoint.
async fn fingerprint_of_checkpoint<M: Machine>(
    shared: &Shared<M>,
    abilities: Abilities,
    checkpoint: &Checkpoint,
    mut scratch: M,
) -> Option<Bytes> {
    let index = checkpoint.index;
    let measure = move |snapshot: Snapshot| {
        snapshot.restore_into(&mut scratch, index)?;
        Sample::take(&scratch, index, abilities.fingerprint())?.measure()
    };
    let measurement = download(shared, abilities, checkpoint, measure).await.ok()?.ok()?;
    Some(measurement.fingerprint)
}

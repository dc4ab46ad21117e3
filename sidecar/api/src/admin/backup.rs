//! The gRPC services for backup, restore and export.

use super::audited::Audited;
use super::demotion;
use super::{Access, AccessInterceptor, parse_cluster_id};
use crate::failure;
use crate::grpc::{WithErrorDetails, split_request};
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use synod_archive::{ErasurePolicy, Error, Lineage, Location, Mode, Order, Source, Summary, Target};
use synod_member::maintenance::backup::{
    Backup, BackupStatus, HoldStatus, Inspection, Inspector, MemberSource, RestoreOrder, RestorePhase,
    RestoreStatus, Restorer,
};
use synod_member::maintenance::checkpoints::{self, CHUNK_BYTES, Checkpoints};
use synod_net::access::Permission;
use synod_paxos::{Index, Slot, Time};
use synod_proto::ErrorKind;
use synod_proto::admin::v1::backup_server::{self, BackupServer};
use synod_proto::admin::v1::export_server::{Export, ExportServer};
use synod_proto::admin::v1::{self as wire, ExportChunk};
use synod_proto::v1::{Reason, Resource};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Response, Status};

/// Largest request of either service, in bytes.
const MAX_REQUEST_BYTES: usize = 16 << 10;
/// Number of export requests that are served at once. Each may hold a snapshot in memory.
const MAX_EXPORTS: usize = 2;

type RpcResult<T> = Result<Response<T>, Status>;

fn rejected(reason: impl Into<ErrorKind>, message: impl ToString) -> Status {
    failure::rejected(reason, message).into()
}

fn problem(error: &Error) -> wire::BackupProblem {
    wire::BackupProblem {
        field: error.field().into(),
        reason: error.reason().into(),
        message: error.to_string(),
    }
}

fn location(location: Option<wire::ArchiveLocation>) -> Result<Location, Status> {
    let location = location.filter(|location| !location.url.is_empty());
    let location = location.ok_or_else(|| rejected(Reason::Invalid, "the archive's URL is missing"))?;
    let given = |text: String| Some(text).filter(|text| !text.is_empty());
    Ok(Location {
        url: location.url,
        name: location.name,
        endpoint: given(location.endpoint),
        region: given(location.region),
        ca_file: given(location.ca_file).map(Into::into),
        credentials_dir: given(location.credentials_dir).map(Into::into),
        keys_dir: given(location.keys_dir).map(Into::into),
        virtual_hosted: location.virtual_hosted,
        kms_key_id: given(location.kms_key_id),
        disable_checksums: location.disable_checksums,
    })
}

/// The summary of an archive, as the admin service sends it.
pub fn archive_summary(summary: &Summary) -> wire::ArchiveSummary {
    let ranges = summary.ranges.iter().map(|range| wire::RestorableRange {
        first_index: range.first_index.0,
        last_index: range.last_index.0,
        first_time: range.first_time.0,
        last_time: range.last_time.0,
    });
    let branches = summary.branches.iter().map(|branch| wire::ArchiveBranch {
        id: branch.id.to_string(),
        last_index: branch.tip.index.0,
        last_time: branch.tip.time.0,
    });
    let successors = summary.successors.iter().map(|(cluster, marker)| wire::Successor {
        cluster_id: Bytes::copy_from_slice(&cluster.0),
        kind: marker.as_ref().map_or("Unreadable".to_owned(), |marker| format!("{:?}", marker.kind)),
        index: marker.as_ref().map_or(0, |marker| marker.index.0),
        location: marker.as_ref().map(|marker| marker.location.clone()).unwrap_or_default(),
    });
    let lineage = match summary.lineage {
        None => wire::Lineage::Unspecified,
        Some(Lineage::Newest) => wire::Lineage::Newest,
        Some(Lineage::Superseded) => wire::Lineage::Superseded,
        Some(Lineage::Copy) => wire::Lineage::Copy,
        Some(Lineage::Conflicting) => wire::Lineage::Conflicting,
    };
    wire::ArchiveSummary {
        cluster_id: Bytes::copy_from_slice(&summary.cluster.0),
        recoveries: summary.recoveries,
        ranges: ranges.collect(),
        last_index: summary.last_index.0,
        last_slot: summary.last_slot.0,
        heartbeat_time: summary.heartbeat.0,
        stopped: summary.is_stopped,
        objects: summary.objects,
        bytes: summary.bytes,
        branches: branches.collect(),
        successors: successors.collect(),
        lineage: lineage.into(),
    }
}

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

fn backup_state(status: BackupStatus) -> wire::BackupState {
    let hold = match status.hold {
        HoldStatus::None => wire::TrimHold::None,
        HoldStatus::Current => wire::TrimHold::Current,
        HoldStatus::Behind => wire::TrimHold::Behind,
    };
    wire::BackupState {
        config_version: status.config_version,
        archive: status.summary.as_ref().map(archive_summary),
        lag_ms: millis(status.lag),
        problem: status.failure.as_ref().map(|(error, _)| problem(error)),
        failing_ms: status.failure.map_or(0, |(_, span)| millis(span)),
        conflict: status.conflict.as_ref().map(problem),
        hold: hold.into(),
        verification: status.verification.map(|last| wire::Verification {
            time: last.time.0,
            last_index: last.index.0,
            error: last.error,
        }),
    }
}

fn restore_state(status: RestoreStatus) -> wire::RestoreState {
    let (phase, error, member) = match &status.phase {
        RestorePhase::Restoring | RestorePhase::Committing => (wire::RestorePhase::Restoring, None, 0),
        RestorePhase::Following => (wire::RestorePhase::Following, None, 0),
        RestorePhase::WaitingForSource => (wire::RestorePhase::WaitingForSource, None, 0),
        RestorePhase::Blocked(error) => (wire::RestorePhase::Blocked, Some(error), 0),
        RestorePhase::Done(member) => (wire::RestorePhase::Done, None, member.0),
    };
    wire::RestoreState {
        phase: phase.into(),
        problem: error.map(problem),
        source: status.takeover.source.as_ref().map(archive_summary),
        index: status.takeover.progress.index.0,
        time: status.takeover.progress.time.0,
        bytes_done: status.takeover.progress.bytes_done,
        bytes_total: status.takeover.progress.bytes_total,
        member,
        lost_checkpoints: status.lost_checkpoints.iter().map(|index| index.0).collect(),
        source_demotion: status.takeover.demotion.map(demotion::to_wire),
        source_silence_ms: millis(status.takeover.silence),
        lag_ms: millis(status.lag()),
        warnings: status.takeover.warnings,
    }
}

/// The backup service of one member.
#[derive(Clone)]
pub struct BackupService {
    backup: Backup,
    restorer: Restorer,
    inspector: Inspector,
}

impl BackupService {
    /// The service of the member that `backup` belongs to.
    pub fn new(backup: Backup, restorer: Restorer) -> BackupService {
        BackupService { backup, restorer, inspector: Inspector::default() }
    }

    /// The service behind the admin service's access check, for a router.
    pub fn server(
        &self,
        access: Access,
    ) -> InterceptedService<BackupServer<Audited<BackupService>>, AccessInterceptor> {
        let server = BackupServer::new(Audited(self.clone())).max_decoding_message_size(MAX_REQUEST_BYTES);
        InterceptedService::new(server, AccessInterceptor(access))
    }
}

#[tonic::async_trait]
impl backup_server::Backup for BackupService {
    async fn backup_status(
        &self,
        _: Request<wire::BackupStatusRequest>,
    ) -> RpcResult<wire::BackupStatusResponse> {
        let (backup, restore) =
            (self.backup.status().map(backup_state), self.restorer.status().map(restore_state));
        let demotion = self.backup.shared().handle().summary().demotion.map(demotion::to_wire);
        Ok(Response::new(wire::BackupStatusResponse { backup, restore, demotion }))
    }

    async fn change_demotion(
        &self,
        request: Request<wire::ChangeDemotionRequest>,
    ) -> RpcResult<wire::ChangeDemotionResponse> {
        demotion::change(self.backup.shared(), request).await.map(Response::new)
    }

    async fn flush_backup(
        &self,
        request: Request<wire::FlushBackupRequest>,
    ) -> RpcResult<wire::FlushBackupResponse> {
        let deadline = split_request(request).0.deadline;
        let mut late = "the upload did not finish in time; it continues".to_owned();
        loop {
            match tokio::time::timeout_at(deadline, self.backup.flush()).await {
                Ok(Ok(())) => break,
                // The store may be busy or restarting. The uploader pauses before its next round.
                Ok(Err(error @ Error::Store(_))) => {
                    late = format!("the upload fails, and is still retried: {error}")
                }
                Ok(Err(error)) => return Err(rejected(Reason::NotActive, error)),
                Err(_) => return Err(rejected(Reason::Deadline, late)),
            }
        }
        Ok(Response::new(wire::FlushBackupResponse { backup: self.backup.status().map(backup_state) }))
    }

    async fn claim_archive(
        &self,
        request: Request<wire::ClaimArchiveRequest>,
    ) -> RpcResult<wire::ClaimArchiveResponse> {
        let claimed = tokio::time::timeout_at(split_request(request).0.deadline, self.backup.claim()).await;
        let claimed =
            claimed.map_err(|_| rejected(Reason::Deadline, "the store did not respond in time: retry"))?;
        claimed.map_err(|error| rejected(Reason::NotActive, error))?;
        Ok(Response::new(wire::ClaimArchiveResponse {}))
    }

    async fn inspect_archive(
        &self,
        request: Request<wire::InspectArchiveRequest>,
    ) -> RpcResult<wire::InspectArchiveResponse> {
        let location = location(request.into_inner().location)?;
        let (archives, problem) = match self.inspector.inspect(location).await {
            Inspection::Done(Ok(all)) => (all.iter().map(archive_summary).collect(), None),
            Inspection::Done(Err(error)) => (Vec::new(), Some(problem(&error))),
            Inspection::Listing(0) => {
                (Vec::new(), Some(problem(&Error::Store("the store has not responded yet".to_owned()))))
            }
            Inspection::Listing(objects) => {
                let message = format!("the listing continues, with {objects} objects so far");
                (
                    Vec::new(),
                    Some(wire::BackupProblem { field: String::new(), reason: "Listing".into(), message }),
                )
            }
        };
        Ok(Response::new(wire::InspectArchiveResponse { archives, problem }))
    }

    async fn restore(&self, request: Request<wire::RestoreRequest>) -> RpcResult<wire::RestoreResponse> {
        let request = request.into_inner();
        let target = match request.until {
            None => Target::End,
            Some(wire::restore_request::Until::UntilIndex(index)) => Target::Index(Index(index)),
            Some(wire::restore_request::Until::UntilTime(time)) => Target::Time(Time(time)),
        };
        let source = Some(&request.source_cluster_id).filter(|id| !id.is_empty());
        let branch = Some(&request.branch).filter(|id| !id.is_empty()).map(|id| id.parse());
        let details = Order {
            mode: match request.mode() {
                wire::RestoreMode::Unspecified => {
                    return Err(rejected(Reason::Invalid, "the restore's mode is missing"));
                }
                wire::RestoreMode::Copy => Mode::Copy,
                wire::RestoreMode::Standby => Mode::Standby,
                wire::RestoreMode::Takeover => Mode::Takeover,
                wire::RestoreMode::Force => Mode::Force,
            },
            source: source.map(|id| parse_cluster_id(id)).transpose()?,
            branch: branch.transpose().map_err(|why: &str| rejected(Reason::Invalid, why))?,
            target,
            is_confirmed: request.confirmed,
            new_cluster: parse_cluster_id(&request.new_cluster_id)?,
        };
        let erasures = match request.erasures() {
            wire::ErasurePolicy::Unspecified => ErasurePolicy::Apply,
            wire::ErasurePolicy::SkipUnreadable => ErasurePolicy::SkipUnreadable,
            wire::ErasurePolicy::Undo => ErasurePolicy::Undo,
        };
        let order = RestoreOrder {
            location: location(request.location)?,
            details,
            is_tiered: request.tiered,
            erasures,
        };
        let status = self
            .restorer
            .request(Some(order))
            .map_err(|why| rejected(Reason::Conflict.of(Resource::Disk), why))?;
        Ok(Response::new(wire::RestoreResponse { restore: Some(restore_state(status)) }))
    }

    async fn cancel_restore(
        &self,
        _: Request<wire::CancelRestoreRequest>,
    ) -> RpcResult<wire::CancelRestoreResponse> {
        self.restorer.request(None).map_err(|why| rejected(Reason::Conflict.of(Resource::Disk), why))?;
        Ok(Response::new(wire::CancelRestoreResponse {}))
    }
}

/// The export service of one member.
pub struct ExportService {
    checkpoints: Checkpoints,
    permits: Arc<Semaphore>,
    /// One permit for each grant with a request, so that its stalled streams cannot hold all of the others.
    grant_permits: Mutex<HashMap<String, Arc<Semaphore>>>,
}

impl ExportService {
    /// The service, for a router.
    pub fn server(checkpoints: Checkpoints) -> WithErrorDetails<ExportServer<ExportService>> {
        let shared = checkpoints.shared().clone();
        let service = ExportService {
            checkpoints,
            permits: Arc::new(Semaphore::new(MAX_EXPORTS)),
            grant_permits: Mutex::default(),
        };
        WithErrorDetails::new(ExportServer::new(service).max_decoding_message_size(MAX_REQUEST_BYTES), shared)
    }

    /// Admits a request. Slots show the sessions and consumers of all grants, so `read` alone is not enough.
    async fn admit<T>(
        &self,
        request: Request<T>,
    ) -> Result<(MemberSource, T, Vec<OwnedSemaphorePermit>), Status> {
        let (context, message) = split_request(request);
        if let Some(remote) = &context.remote {
            remote.principal.require("export", Some(Permission::Checkpoint))?;
            remote.principal.require("export", Some(Permission::Raw))?;
        }
        failure::ensure_active(self.checkpoints.shared())?;
        let own = context.remote.as_ref().map(|remote| {
            let mut all = self.grant_permits.lock();
            all.retain(|_, permits| Arc::strong_count(permits) > 1);
            all.entry(remote.principal.grant.name.clone())
                .or_insert_with(|| Arc::new(Semaphore::new(1)))
                .clone()
        });
        let busy = || rejected(Reason::Backpressure, "other exports are in progress: retry later");
        let mut permits = Vec::new();
        for semaphore in own.into_iter().chain([self.permits.clone()]) {
            let permit = tokio::time::timeout_at(context.deadline, semaphore.acquire_owned()).await;
            permits.push(permit.ok().and_then(Result::ok).ok_or_else(busy)?);
        }
        Ok((MemberSource::new(&self.checkpoints), message, permits))
    }
}

fn unavailable(error: Error) -> Status {
    rejected(Reason::NotActive, error)
}

#[tonic::async_trait]
impl Export for ExportService {
    type ReadSnapshotStream = BoxStream<'static, Result<ExportChunk, Status>>;

    async fn describe_log(
        &self,
        request: Request<wire::DescribeLogRequest>,
    ) -> RpcResult<wire::DescribeLogResponse> {
        let (source, _, _permit) = self.admit(request).await?;
        let description = source.linearizable_view().await.map_err(unavailable)?.encode();
        Ok(Response::new(wire::DescribeLogResponse { description }))
    }

    async fn read_slots(
        &self,
        request: Request<wire::ReadSlotsRequest>,
    ) -> RpcResult<wire::ReadSlotsResponse> {
        let (source, request, _permit) = self.admit(request).await?;
        let values = source.slots(Slot(request.from)..=Slot(request.through)).await.map_err(unavailable)?;
        Ok(Response::new(wire::ReadSlotsResponse { values }))
    }

    async fn read_snapshot(
        &self,
        request: Request<wire::ReadSnapshotRequest>,
    ) -> RpcResult<Self::ReadSnapshotStream> {
        let (source, request, permit) = self.admit(request).await?;
        let state = source.snapshot(Slot(request.slot)).await.map_err(unavailable)?;
        let chunks = stream::unfold((state, permit), |(mut state, permit)| async move {
            let data = state.split_to(state.len().min(CHUNK_BYTES));
            (!data.is_empty()).then_some((Ok(ExportChunk { data }), (state, permit)))
        });
        Ok(Response::new(chunks.boxed()))
    }

    async fn read_checkpoint(&self, request: Request<wire::ReadCheckpointRequest>) -> RpcResult<ExportChunk> {
        let (source, request, _permit) = self.admit(request).await?;
        let checkpoint = checkpoints::from_proto(request.checkpoint);
        let checkpoint =
            checkpoint.ok_or_else(|| rejected(Reason::Invalid, "name a checkpoint with its digest"))?;
        let data = source.checkpoint(checkpoint, request.offset).await.map_err(unavailable)?;
        Ok(Response::new(ExportChunk { data }))
    }
}

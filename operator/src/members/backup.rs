//! The client of a member's backup service.

use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use synod_proto::admin::v1 as wire;
use synod_proto::admin::v1::backup_client::BackupClient;
use tonic::transport::Channel;

use super::convert::cluster_id_bytes;
use super::rpc::{MemberError, STATUS_TIMEOUT, rpc_error, with_timeout};
use crate::crd::{
    Demotion, DemotionPhase, RestorableRange, RestoreMode, RestorePhase, RestoreProgress, Verification,
};
use crate::model::backup::{
    ArchiveListing, ArchiveLocation, ArchiveSummary, BackupProblem, BackupReport, BackupState,
    ErasureOverride, ForcedTakeover, RestoreRequest, RestoreState, RestoreTarget, SecretPurpose, TrimHold,
};
use crate::model::names::ClusterId;

/// Timeout for listing archives. A reconcile has 60 s.
const LIST_TIMEOUT: Duration = Duration::from_secs(25);
/// Longest text from a store that is passed on to conditions and Events, in characters.
const MAX_MESSAGE_CHARS: usize = 2_000;
/// Most warnings of a restore that are passed on: a store may cause one for each of its objects.
const MAX_WARNINGS: usize = 16;

pub(super) async fn status(channel: Channel) -> Result<Box<BackupReport>, MemberError> {
    let request = with_timeout(wire::BackupStatusRequest {}, STATUS_TIMEOUT);
    let response = BackupClient::new(channel).backup_status(request).await;
    let wire::BackupStatusResponse { backup, restore, demotion: demoted } =
        response.map_err(rpc_error("BackupStatus"))?.into_inner();
    Ok(Box::new(BackupReport {
        backup: backup.map(backup_state).transpose()?,
        restore: restore.map(restore_state).transpose()?,
        demotion: demoted.as_ref().map(demotion).transpose()?,
    }))
}

pub(super) async fn list(
    channel: Channel,
    directory: &ArchiveLocation,
) -> Result<ArchiveListing, MemberError> {
    let request =
        with_timeout(wire::InspectArchiveRequest { location: Some(location(directory)) }, LIST_TIMEOUT);
    let response = BackupClient::new(channel).inspect_archive(request).await;
    let response = response.map_err(rpc_error("InspectArchive"))?.into_inner();
    Ok(match response.problem {
        Some(found) => Err(problem(found)),
        None => Ok(response.archives.into_iter().map(summary).collect::<Result<_, _>>()?),
    })
}

pub(super) async fn restore(channel: Channel, request: &RestoreRequest) -> Result<(), MemberError> {
    let mode = match request.mode {
        RestoreMode::Copy => wire::RestoreMode::Copy,
        RestoreMode::Standby => wire::RestoreMode::Standby,
        RestoreMode::Takeover => wire::RestoreMode::Takeover,
        RestoreMode::Force => wire::RestoreMode::Force,
    };
    let erasures = match request.erasures {
        None => wire::ErasurePolicy::Unspecified,
        Some(ErasureOverride::SkipUnreadable) => wire::ErasurePolicy::SkipUnreadable,
        Some(ErasureOverride::Undo) => wire::ErasurePolicy::Undo,
    };
    let request = wire::RestoreRequest {
        erasures: erasures.into(),
        location: Some(location(&request.location)),
        source_cluster_id: request.source.map(cluster_id_bytes).unwrap_or_default().into(),
        until: request.until.map(|until| match until {
            RestoreTarget::Index(index) => wire::restore_request::Until::UntilIndex(index),
            RestoreTarget::Time(micros) => wire::restore_request::Until::UntilTime(micros),
        }),
        branch: request.branch.clone().unwrap_or_default(),
        mode: mode.into(),
        confirmed: request.confirmed,
        tiered: request.tiered,
        new_cluster_id: cluster_id_bytes(request.cluster).into(),
    };
    let response = BackupClient::new(channel).restore(with_timeout(request, STATUS_TIMEOUT)).await;
    response.map(drop).map_err(rpc_error("Restore"))
}

pub(super) async fn cancel_restore(channel: Channel) -> Result<(), MemberError> {
    let request = with_timeout(wire::CancelRestoreRequest {}, STATUS_TIMEOUT);
    BackupClient::new(channel).cancel_restore(request).await.map(drop).map_err(rpc_error("CancelRestore"))
}

pub(super) async fn demote(channel: Channel, takeover: ForcedTakeover) -> Result<(), MemberError> {
    let request = wire::ChangeDemotionRequest {
        cluster_id: cluster_id_bytes(takeover.source).into(),
        action: wire::DemotionAction::Force.into(),
        successor: cluster_id_bytes(takeover.successor).into(),
        index: takeover.index,
    };
    let response = BackupClient::new(channel).change_demotion(with_timeout(request, STATUS_TIMEOUT)).await;
    response.map(drop).map_err(rpc_error("ChangeDemotion"))
}

fn location(location: &ArchiveLocation) -> wire::ArchiveLocation {
    wire::ArchiveLocation {
        url: location.url.clone(),
        name: location.name.clone(),
        endpoint: location.access.endpoint.clone().unwrap_or_default(),
        region: location.access.region.clone().unwrap_or_default(),
        ca_file: location.path(SecretPurpose::Ca).unwrap_or_default(),
        credentials_dir: location.path(SecretPurpose::Credentials).unwrap_or_default(),
        keys_dir: location.path(SecretPurpose::Keys).unwrap_or_default(),
        virtual_hosted: location.access.virtual_hosted.unwrap_or_default(),
        kms_key_id: location.access.kms_key_id.clone().unwrap_or_default(),
        disable_checksums: location.access.disable_checksums.unwrap_or_default(),
    }
}

fn backup_state(state: wire::BackupState) -> Result<BackupState, MemberError> {
    let hold = match state.hold() {
        wire::TrimHold::Unspecified | wire::TrimHold::None | wire::TrimHold::Current => TrimHold::Clear,
        wire::TrimHold::Behind => TrimHold::Behind,
    };
    Ok(BackupState {
        version: state.config_version,
        archive: state.archive.map(summary).transpose()?,
        lag_ms: state.lag_ms,
        problem: state.problem.map(problem),
        failing_ms: state.failing_ms,
        hold,
        conflict: state.conflict.map(problem),
        verification: state.verification.map(|v| Verification {
            time: time(v.time),
            last_index: signed(v.last_index),
            error: shorten(&v.error),
        }),
    })
}

fn restore_state(state: wire::RestoreState) -> Result<RestoreState, MemberError> {
    let phase = match state.phase() {
        wire::RestorePhase::Unspecified | wire::RestorePhase::Restoring => RestorePhase::Restoring,
        wire::RestorePhase::Following => RestorePhase::Following,
        wire::RestorePhase::WaitingForSource => RestorePhase::WaitingForSource,
        wire::RestorePhase::Blocked => RestorePhase::Blocked,
        wire::RestorePhase::Done => RestorePhase::Done,
    };
    let percent = state.bytes_done.saturating_mul(100).checked_div(state.bytes_total).unwrap_or(0).min(100);
    Ok(RestoreState {
        phase,
        problem: state.problem.map(problem),
        source: state.source.map(summary).transpose()?.map(|source| source.cluster),
        progress: RestoreProgress {
            index: signed(state.index),
            time: time(state.time),
            percent: signed(percent),
        },
        lost_checkpoints: state.lost_checkpoints.into_iter().map(signed).collect(),
        lag_seconds: signed(state.lag_ms / 1_000),
        source_silence_seconds: signed(state.source_silence_ms / 1_000),
        source_demotion: state.source_demotion.as_ref().map(demotion).transpose()?,
        warnings: state.warnings.iter().take(MAX_WARNINGS).map(|warning| shorten(warning)).collect(),
    })
}

fn demotion(demotion: &wire::Demotion) -> Result<Demotion, MemberError> {
    let phase = match demotion.phase() {
        wire::DemotionPhase::Prepared => DemotionPhase::Prepared,
        wire::DemotionPhase::Committed => DemotionPhase::Committed,
        // An unknown phase stops writes too, and needs a user.
        wire::DemotionPhase::Forced | wire::DemotionPhase::Unspecified => DemotionPhase::Forced,
    };
    let id = demotion.successor[..].try_into();
    let successor =
        ClusterId(id.map_err(|_| MemberError::Malformed("a demotion without a successor".into()))?);
    Ok(Demotion { phase, successor: successor.to_string(), index: signed(demotion.index) })
}

fn summary(archive: wire::ArchiveSummary) -> Result<ArchiveSummary, MemberError> {
    let id = archive.cluster_id[..].try_into();
    let range = |range: &wire::RestorableRange| RestorableRange {
        first_index: signed(range.first_index),
        last_index: signed(range.last_index),
        first_time: time(range.first_time),
        last_time: time(range.last_time),
    };
    Ok(ArchiveSummary {
        cluster: ClusterId(id.map_err(|_| MemberError::Malformed("an archive without a cluster id".into()))?),
        ranges: archive.ranges.iter().map(range).collect(),
        last_index: signed(archive.last_index),
        last_slot: archive.last_slot,
        objects: signed(archive.objects),
        bytes: signed(archive.bytes),
        is_superseded: matches!(archive.lineage(), wire::Lineage::Superseded | wire::Lineage::Copy),
    })
}

fn problem(problem: wire::BackupProblem) -> BackupProblem {
    BackupProblem { message: shorten(&problem.message), field: problem.field, reason: problem.reason }
}

fn shorten(text: &str) -> String {
    text.chars().take(MAX_MESSAGE_CHARS).collect()
}

/// Converts microseconds since 1970, where 0 is unknown.
fn time(micros: u64) -> Option<MicroTime> {
    Timestamp::from_microsecond(signed(micros)).ok().filter(|_| micros > 0).map(MicroTime)
}

fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

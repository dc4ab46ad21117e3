//! Converts between the messages of a replica and the types of `synod_log::machines::hosting`.

use crate::failure::{self, Result, invalid};
use crate::service::RequestContext;
use crate::service::checkpoints::parse_digest;
use crate::service::read::selection::Selection;
use synod_log::machines::hosting::{Failure as Fault, Instruction, Method, Report, Spec, State, Status};
use synod_log::machines::{Cause, ReplicaName, Stop, Ticket};
use synod_log::query::Query;
use synod_log::{Index, encoding};
use synod_member::maintenance::checkpoints::to_proto;
use synod_proto::v1::follow_machine_response::Instruction as Wire;
use synod_proto::v1::{
    ApplyEntries, CompareState, Failure, Fingerprint, FollowMachineRequest, FollowMachineResponse, Reason,
    ReplicaFailure, ReplicaStatus, ReportReplicaRequest, Resource, RestoreCheckpoint, SaveState,
    TestSnapshot,
};

/// Validates a replica's description. The name and the query are the ones that its grant has left.
pub(super) fn spec(
    context: &RequestContext,
    name: ReplicaName,
    query: Query,
    request: &FollowMachineRequest,
) -> Result<Spec> {
    if name.id == 0 {
        return Err(invalid("`replica` must be a random number other than 0"));
    }
    let interval = request.checkpoint_interval.as_ref().map(|interval| {
        synod_proto::span(interval).ok_or_else(|| invalid("`checkpoint_interval` must not be negative"))
    });
    let spec = Spec {
        name,
        query,
        tombstones: request.tombstones.clone(),
        state: match request.applied {
            None => State::Undefined,
            Some(_) if request.started => State::Valid,
            Some(1..) if request.stored.is_some() => State::Stored,
            Some(_) => State::Initial,
        },
        applied: Index(request.applied.unwrap_or(0)),
        skipped: request.skipped.iter().copied().map(Index).collect(),
        is_started: request.started,
        checkpoint_every: Some(request.checkpoint_every).filter(|entries| *entries > 0),
        checkpoint_interval: interval.transpose()?,
        has_digest: request.has_digest,
        has_scratch: request.has_scratch,
        may_save: context.may_save_checkpoints(),
        is_remote: context.remote.is_some(),
    };
    spec.validate().map_err(|error| invalid(error.to_string()))?;
    Ok(spec)
}

pub(super) fn report(request: &ReportReplicaRequest) -> Result<Report> {
    let failure =
        ReplicaFailure::try_from(request.failure).map_err(|_| invalid("`failure` has an unknown value"))?;
    let fault = match failure {
        ReplicaFailure::Unspecified => None,
        ReplicaFailure::Apply => Some(Fault::Machine("apply")),
        ReplicaFailure::Snapshot => Some(Fault::Machine("snapshot")),
        ReplicaFailure::Restore => Some(Fault::Machine("restore")),
        ReplicaFailure::Digest => Some(Fault::Machine("digest")),
        ReplicaFailure::Transfer => Some(Fault::Transfer),
    };
    Ok(Report {
        id: request.id,
        fingerprint: parse_digest(&request.fingerprint)?,
        took: request.took.as_ref().and_then(synod_proto::span).unwrap_or_default(),
        restored: parse_digest(&request.restored_fingerprint)?,
        of_checkpoint: parse_digest(&request.checkpoint_fingerprint)?,
        failure: fault.map(|fault| (fault, Index(request.failed_at))),
    })
}

pub(super) fn instruction(
    id: u64,
    instruction: Instruction,
    replica: &ReplicaName,
    selection: &Selection,
) -> FollowMachineResponse {
    let instruction = match instruction {
        Instruction::Probe => None,
        Instruction::Restore(checkpoint, method) => Some(Wire::Restore(RestoreCheckpoint {
            checkpoint: Some(to_proto(&checkpoint)),
            fingerprint: fingerprint(method).into(),
        })),
        Instruction::Apply { entries, invalid, through } => Some(Wire::Entries(ApplyEntries {
            entries: selection.messages(entries),
            invalid: invalid.iter().map(|index| index.0).collect(),
            through: through.0,
        })),
        Instruction::Compare(method) => {
            Some(Wire::Compare(CompareState { fingerprint: fingerprint(Some(method)).into() }))
        }
        Instruction::Save(ticket) => {
            Some(Wire::Save(SaveState { ticket: ticket.as_ref().map(encoding::encode).unwrap_or_default() }))
        }
        Instruction::Test(checkpoint) => {
            Some(Wire::Test(TestSnapshot { checkpoint: checkpoint.as_ref().map(to_proto) }))
        }
        Instruction::Status(Status { is_caught_up, is_cut_off, checkpoint, needs_admission, warning }) => {
            Some(Wire::Status(ReplicaStatus {
                caught_up: is_caught_up,
                cut_off: is_cut_off,
                checkpoint: checkpoint.0,
                needs_admission,
                warning: warning.unwrap_or_default(),
                ticket: encoding::encode(&Ticket { author: replica.clone(), is_first: false }),
            }))
        }
    };
    FollowMachineResponse { id, instruction }
}

fn fingerprint(method: Option<Method>) -> Fingerprint {
    match method {
        None => Fingerprint::Unspecified,
        Some(Method::Digest) => Fingerprint::Digest,
        Some(Method::Snapshot) => Fingerprint::Snapshot,
    }
}

/// Says why a replica has stopped. The commands in the advice have the machine's name, unless a shell would need it quoted.
pub(super) fn explain(stop: &Stop, machine: &str) -> String {
    let is_plain = machine.starts_with(char::is_alphanumeric)
        && machine.chars().all(|c| c.is_alphanumeric() || "-_./".contains(c));
    let text = stop.to_string();
    if is_plain {
        text.replace("`synod machine update NAME", &format!("`synod machine update {machine}"))
    } else {
        text
    }
}

/// The error that stops a replica.
pub(super) fn stopped(stop: &Stop, machine: &str) -> Failure {
    let message = explain(stop, machine);
    let reason = match &stop.cause {
        Cause::Compacted => return failure::rejected(Reason::Compacted, message),
        cause if cause.is_divergence() => Reason::Diverged.into(),
        _ => Reason::Conflict.of(Resource::Machine),
    };
    Failure { conflict: Some(stop.index.0), ..failure::rejected(reason, message) }
}

//! The admin request that demotes or resumes the log.

use super::parse_cluster_id;
use crate::failure::{self, ensure_active};
use crate::grpc::split_request;
use crate::log_id;
use bytes::Bytes;
use synod_log::backup::{Demotion, DemotionPhase};
use synod_log::state_machine::Reply;
use synod_log::value::{DemotionOperation, Operation};
use synod_member::replica::shared::Shared;
use synod_paxos::{Index, Rejection};
use synod_proto::admin::v1::{self as wire, DemotionAction};
use tonic::{Request, Status};

pub(super) fn to_wire(demotion: Demotion) -> wire::Demotion {
    let phase = match demotion.phase {
        DemotionPhase::Prepared => wire::DemotionPhase::Prepared,
        DemotionPhase::Committed => wire::DemotionPhase::Committed,
        DemotionPhase::Forced => wire::DemotionPhase::Forced,
    };
    wire::Demotion {
        phase: phase.into(),
        successor: Bytes::copy_from_slice(&demotion.successor.0),
        index: demotion.index.0,
    }
}

/// Proposes the change, also on a full disk: that may be the reason for the switchover.
pub(super) async fn change(
    shared: &Shared,
    request: Request<wire::ChangeDemotionRequest>,
) -> Result<wire::ChangeDemotionResponse, Status> {
    let (context, request) = split_request(request);
    let (cluster, successor) =
        (parse_cluster_id(&request.cluster_id)?, parse_cluster_id(&request.successor)?);
    let operation = match request.action() {
        DemotionAction::Unspecified => {
            return Err(failure::invalid("the action is missing or unknown").into());
        }
        DemotionAction::Prepare => DemotionOperation::Prepare(successor),
        DemotionAction::Commit => DemotionOperation::Commit(successor),
        DemotionAction::Abort => DemotionOperation::Abort(successor),
        DemotionAction::Force => DemotionOperation::Force { successor, index: Index(request.index) },
        DemotionAction::Resume => DemotionOperation::Resume(successor),
    };
    // Taken first, so that a log which replaces this one after the check does not get the operation.
    let handle = shared.handle();
    ensure_active(shared)?;
    let actual = shared.cluster().ok_or_else(|| log_id::no_log_failure(shared))?;
    if cluster != actual {
        return Err(failure::rejection(&Rejection::OtherCluster { actual }).into());
    }
    if successor == actual {
        return Err(
            failure::invalid("a log cannot succeed itself: give the id of the log that takes over").into()
        );
    }
    match handle.propose_and_wait(Operation::Demotion(operation), Some(context.deadline)).await {
        Ok(Reply::Demotion { current, last_index }) => {
            tracing::info!(action = ?request.action(), %successor, is_demoted = current.is_some(), "demotion request applied");
            Ok(wire::ChangeDemotionResponse { demotion: current.map(to_wire), last_index: last_index.0 })
        }
        Ok(other) => unreachable!("the core changed the demotion with {other:?}"),
        Err(error) => Err(failure::request_error(&error).into()),
    }
}

//! The requests of one replica to its member.

use super::ReplicaError;
use crate::error::RequestError;
use crate::read::MAX_MESSAGE_BYTES;
use crate::retry::{ATTEMPT_TIMEOUT, Backoff, with_retries};
use crate::transport::Transport;
use crate::{Checkpoints, Client, NewEntry, Reason, Resource};
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::Ordering;
use synod_proto::v1::machines_client::MachinesClient;
use synod_proto::v1::{
    AdmitCommandRequest, Failure, FollowMachineRequest, FollowMachineResponse, ReportReplicaRequest,
    ReportReplicaResponse, SyncReplicaRequest,
};
use tokio::time::Instant;
use tonic::{Request, Status, Streaming};

/// Identifies a replica in its requests. All of them use the connection of the stream, so that they reach the same member.
#[derive(Debug)]
pub(super) struct Link {
    client: Client,
    name: String,
    replica: u64,
}

/// Converts the status of a failed stream or report, and keeps the index at which the member has stopped the replica.
pub(super) fn replica_error(status: Status) -> ReplicaError {
    let error = RequestError::from_status(&status);
    if error.reason != Reason::Diverged && error.kind() != Reason::Conflict.of(Resource::Machine) {
        return error.into();
    }
    let index = Failure::from_status(&status).and_then(|failure| failure.conflict);
    ReplicaError::Incompatible { index, error: Box::new(error) }
}

/// True if the member has no stream of this replica, as after its restart. The follower then opens another.
pub(super) fn is_stream_missing(error: &RequestError) -> bool {
    error.kind() == Reason::NotFound.of(Resource::Machine)
}

impl Link {
    pub(super) fn new(client: Client, name: String) -> Link {
        Link { client, name, replica: RandomState::new().hash_one(()).max(1) }
    }

    fn service(&self) -> MachinesClient<Transport> {
        MachinesClient::new(self.client.channels.requests.clone())
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    pub(super) fn checkpoints(&self) -> Checkpoints {
        self.client.checkpoints().named(&self.name)
    }

    /// Makes the client's sequential reads include an entry that the replica is about to apply.
    pub(super) fn note_seen(&self, index: u64) {
        self.client.seen.fetch_max(index, Ordering::Relaxed);
    }

    pub(super) async fn follow(
        &self,
        request: FollowMachineRequest,
    ) -> Result<Streaming<FollowMachineResponse>, ReplicaError> {
        let mut request =
            Request::new(FollowMachineRequest { name: self.name.clone(), replica: self.replica, ..request });
        // The timeout is for the beginning of the response; the stream itself has no end.
        request.set_timeout(ATTEMPT_TIMEOUT);
        Ok(self.service().follow_machine(request).await.map_err(replica_error)?.into_inner())
    }

    /// Sends a report once. A retry could answer an instruction of a stream that has ended meanwhile.
    pub(super) async fn report(
        &self,
        report: ReportReplicaRequest,
    ) -> Result<ReportReplicaResponse, ReplicaError> {
        let mut request =
            Request::new(ReportReplicaRequest { name: self.name.clone(), replica: self.replica, ..report });
        request.set_timeout(ATTEMPT_TIMEOUT);
        Ok(self.service().report_replica(request).await.map_err(replica_error)?.into_inner())
    }

    /// Returns the index that a linearizable query must wait for.
    pub(super) async fn sync(&self, deadline: Instant) -> Result<u64, RequestError> {
        let send = |request| async { self.service().sync_replica(request).await };
        let mut backoff = Backoff::default();
        loop {
            let request = SyncReplicaRequest { name: self.name.clone(), replica: self.replica };
            let left = deadline.saturating_duration_since(Instant::now());
            let error = match with_retries(left, request, send).await {
                Err(error) if is_stream_missing(&error) => error,
                response => return Ok(response?.index),
            };
            let wake = Instant::now() + backoff.next_delay();
            if wake >= deadline {
                let message = format!("this replica has not reconnected yet: try again ({error})");
                return Err(RequestError::local(Reason::Behind, message));
            }
            tokio::time::sleep_until(wake).await;
        }
    }

    /// Waits until every live replica can apply the command.
    pub(super) async fn admit(&self, command: &NewEntry, deadline: Instant) -> Result<(), RequestError> {
        let request = AdmitCommandRequest {
            name: self.name.clone(),
            r#type: command.event_type.clone().unwrap_or_default(),
            tags: command.tags.clone(),
        };
        let send = |request| async { self.service().admit_command(request).await };
        with_retries(deadline.saturating_duration_since(Instant::now()), request, send).await.map(drop)
    }
}

//! The leader's manifest, for a member that has no space to apply the log.

use crate::maintenance::file_store::transfer;
use crate::replica::driver::Handle;
use crate::transport::Context;
use bytes::Bytes;
use std::time::Duration;
use synod_log::Digest;
use synod_log::history::Manifest;
use synod_paxos::Consistency;
use synod_proto::peer::v1::{ListHistoryFilesRequest, ListHistoryFilesResponse};
use tokio::time::Instant;
use tonic::Status;

const READ_POINT_TIMEOUT: Duration = Duration::from_secs(1);

/// This member's manifest, for a peer. Fails unless a quorum has all its files.
pub(crate) async fn list_files(handle: &Handle) -> Result<ListHistoryFilesResponse, Status> {
    let read = handle.inspect(|state| {
        state.history().is_intact(state.configurations().latest()).then(|| state.history().manifest.clone())
    });
    let Ok(Some(Some(manifest))) = read.await else {
        return Err(Status::unavailable("no quorum has all files"));
    };
    let digests = manifest.files.iter().map(|file| Bytes::copy_from_slice(&file.digest.0)).collect();
    let evictable =
        read_evictable(handle).await.iter().map(|digest| Bytes::copy_from_slice(&digest.0)).collect();
    Ok(ListHistoryFilesResponse { version: manifest.version, digests, evictable })
}

/// The files whose data may be dropped, by a linearizable read; none if that fails.
pub(super) async fn read_evictable(handle: &Handle) -> Vec<Digest> {
    let is_tiered = handle.watch_history().borrow().tiering.is_enabled;
    if !is_tiered
        || handle
            .read_point(Consistency::Linearizable, Instant::now() + handle.extend(READ_POINT_TIMEOUT))
            .await
            .is_err()
    {
        return Vec::new();
    }
    let read = handle.inspect(|state| {
        state
            .history()
            .manifest
            .files
            .iter()
            .filter(|file| state.may_evict(file))
            .map(|file| file.digest)
            .collect()
    });
    read.await.ok().flatten().unwrap_or_default()
}

async fn list_at_leader(context: &Context) -> Option<ListHistoryFilesResponse> {
    let leader = context.shared.handle().summary().leader?;
    let request = ListHistoryFilesRequest { between: context.between(leader) };
    let mut client = transfer::connect(context, leader).await.ok()?;
    Some(client.list_history_files(request).await.ok()?.into_inner())
}

/// The leader's [`read_evictable`].
pub(super) async fn evictable_at_leader(context: &Context) -> Vec<Digest> {
    let timeout = 2 * context.shared.handle().extend(READ_POINT_TIMEOUT);
    let response = tokio::time::timeout(timeout, list_at_leader(context)).await;
    let listed = response.ok().flatten().unwrap_or_default().evictable;
    listed.iter().filter_map(|digest| digest[..].try_into().ok().map(Digest)).collect()
}

/// The files of `own` that the leader's manifest has listed too, and lists no more; `None` if the leader does not say.
pub(super) async fn replaced_at_leader(context: &Context, own: &Manifest) -> Option<Vec<Digest>> {
    let ListHistoryFilesResponse { version, digests, .. } = list_at_leader(context).await?;
    let known = own.files.iter().filter(|file| file.version <= version).map(|file| file.digest);
    Some(known.filter(|digest| !digests.iter().any(|listed| **listed == digest.0)).collect())
}

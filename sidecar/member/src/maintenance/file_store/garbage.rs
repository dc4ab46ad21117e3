//! Removes files that the log does not list.
//!
//! Such a file is not always garbage. This member's copy may have been counted towards a quorum, by a command that is chosen
//! but not applied here, as after a restart or during a partition. So the file must be known to be obsolete, or a
//! linearizable read must show that the applied state is current.

use crate::replica::driver::Handle;
use std::time::Duration;
use synod_paxos::Consistency;
use tokio::time::Instant;

const READ_POINT_TIMEOUT: Duration = Duration::from_secs(1);

/// Decides which files of one kind may be removed.
#[tonic::async_trait]
pub(crate) trait Policy {
    /// A file on this disk.
    type File;

    /// The files that the applied state does not need; none if the state cannot be read.
    async fn unneeded(&self, files: Vec<Self::File>) -> Vec<Self::File>;

    /// Whether an unneeded file may be removed even if the applied state is stale.
    fn is_obsolete(&self, file: &Self::File) -> bool;

    /// Removes the file, and returns whether it is gone.
    async fn remove(&mut self, file: Self::File) -> bool;
}

/// Removes those of the unlisted files that are garbage, and returns whether all are gone.
pub(crate) async fn collect<P: Policy>(handle: &Handle, mut policy: P, unlisted: Vec<P::File>) -> bool {
    let mut remaining = unlisted.len();
    if remaining == 0 {
        return true;
    }
    let mut garbage = policy.unneeded(unlisted).await;
    if !garbage.iter().all(|file| policy.is_obsolete(file)) {
        let deadline = Instant::now() + handle.extend(READ_POINT_TIMEOUT);
        match handle.read_point(Consistency::Linearizable, deadline).await {
            Ok(_) => garbage = policy.unneeded(garbage).await,
            // A member that is out of space gets no read point until it has removed these.
            Err(_) => garbage.retain(|file| policy.is_obsolete(file)),
        }
    }
    for file in garbage {
        if policy.remove(file).await {
            remaining -= 1;
        }
    }
    remaining == 0
}

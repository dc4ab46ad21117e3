//! Keeps this member's history files in line with the manifest (docs: design/storage.md, "History files").
//!
//! ```text
//!   worker      removes garbage, clears the volume for a purge, runs the log's task, reports
//!   repair      fetches the listed files that are missing or damaged, from peers or else the archive; recalls evicted ones
//!   eviction    drops the data of files that are in object storage
//!   lookup      writes the file index
//!   admission   keeps space for the next task, and slows appends that outrun the seals
//! ```

mod admission;
mod copies;
mod eviction;
mod expired_slots;
mod garbage;
mod lookup;
mod offline;
mod peer;
mod purge;
mod repair;
mod storage;
mod worker;

pub use copies::confirm_no_copy;
pub(crate) use copies::{fetch_from_peers, open_intact};
pub use offline::{Disks, copy_all};
pub(crate) use peer::list_files;
pub(crate) use repair::scrub;
pub use storage::TaskError;

use crate::maintenance::checkpoints::Checkpoints;
use crate::replica::files::tier::Tier;
use crate::transport::Context;
use eviction::Evictor;
use lookup::{FolderLock, LookupWorker};
use std::sync::Arc;

/// Maintains the files of each log that this process has, one after another.
pub async fn run(context: Context, checkpoints: Checkpoints, tier: Arc<dyn Tier>) {
    let shared = &context.shared;
    let mut identity = shared.identity();
    let lookup_folder = FolderLock::default();
    loop {
        identity.mark_unchanged();
        let (handle, evictor) = (shared.handle(), Evictor::default());
        let lookups = LookupWorker::default();
        handle.history_store().cold().set_tier(&tier);
        tokio::select! {
            biased;
            () = shared.stopped() => return,
            () = handle.stopped() => {}
            () = worker::run(&context, &checkpoints, &handle, &evictor, &lookups) => {}
            () = lookups.run(&handle, shared.space(), lookup_folder.clone()) => {}
            () = expired_slots::run(&handle) => {}
            () = evictor.run(&context, &handle) => {}
            () = repair::run(&context, &handle) => {}
            () = repair::recall(&context, &handle) => {}
            () = garbage::collect_while_out_of_space(&context, &handle) => {}
            () = admission::run(shared.space(), &handle) => {}
        }
        drop(handle);
        // Another log has another identity. The sender lives as long as `shared`.
        drop(identity.changed().await);
    }
}

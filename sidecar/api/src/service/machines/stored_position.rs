//! Whether the state that a replica has was built from this log. After a restore or a rollback, its index would mean other entries.

use crate::failure::{self, Result};
use crate::log_id;
use crate::service::read::{consistency, rollback};
use synod_log::{Index, Time};
use synod_member::replica::shared::Shared;
use synod_proto::v1::{Reason, StoredPosition};
use tokio::time::Instant;

/// Some languages store a time in milliseconds.
const TIME_PRECISION_MICROS: u64 = 1_000;

/// Fails with `OTHER_LOG` unless the log has what the state at `applied` was built from.
pub(super) async fn check(
    shared: &Shared,
    applied: Index,
    stored: Option<&StoredPosition>,
    deadline: Instant,
) -> Result<()> {
    if let Some(stored) = stored {
        check_log(shared, &stored.log_id)?;
    }
    let handle = shared.handle();
    // Only a member that is behind the replica needs a leader, to tell its own lag from a loss.
    if handle.position().index < applied && consistency::read_point(shared, None, deadline).await?.1 < applied
    {
        return Err(other_log("the position is beyond the end of the log, which was rolled back"));
    }
    let Some(time) = stored.and_then(|stored| stored.time.as_ref()).and_then(synod_proto::micros) else {
        return Ok(());
    };
    let latest = Time(time.saturating_add(TIME_PRECISION_MICROS - 1));
    if rollback::has_later_entry(&handle, applied, latest, deadline).await? {
        return Err(other_log("the log was rolled back, and has another entry at the position"));
    }
    Ok(())
}

fn check_log(shared: &Shared, stored: &str) -> Result<()> {
    log_id::check(shared, stored).map_err(|failure| match failure.reason() {
        Reason::OtherLog | Reason::Invalid => other_log("the position belongs to another log"),
        _ => failure,
    })
}

fn other_log(cause: &str) -> failure::Error {
    failure::rejected(Reason::OtherLog, format!("{cause}: rebuild your copy, without a position")).into()
}

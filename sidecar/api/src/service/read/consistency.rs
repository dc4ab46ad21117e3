//! The requested freshness of a response (docs: design/protocol.md, "Leases and reads").

use super::rollback;
use crate::failure::{self, Result, ensure_active};
use crate::position::Position;
use std::time::Duration;
use synod_member::replica::driver::Handle;
use synod_member::replica::shared::Shared;
use synod_paxos::{Consistency as Freshness, Index};
use synod_proto::v1::consistency::Kind;
use synod_proto::v1::{Consistency, Reason, Sequential, StaleBounded};
use tokio::time::Instant;

/// Upper limit for the staleness that a caller may allow.
const MAX_STALENESS: Duration = Duration::from_secs(30 * 24 * 3_600);
/// The longest time for which a read waits for the follow-up of a deletion.
const FOLLOW_UP_WAIT: Duration = Duration::from_secs(2);

/// Waits until this member is as fresh as requested; linearizable is the default. Returns the last index
/// applied by then, up to which the caller may read.
pub(crate) async fn read_point(
    shared: &Shared,
    consistency: Option<Consistency>,
    deadline: Instant,
) -> Result<(Handle, Index)> {
    ensure_active(shared)?;
    let handle = shared.handle();
    let point = match consistency.and_then(|consistency| consistency.kind) {
        None | Some(Kind::Linearizable(_)) => handle.client_read_point(deadline).await,
        Some(Kind::Sequential(Sequential { at_least })) => handle.applied(Index(at_least), deadline).await,
        Some(Kind::StaleBounded(StaleBounded { max, at_least })) => {
            let Some(bound) = max.as_ref().and_then(synod_proto::span) else {
                let message = "stale-bounded requires `max`, the maximum staleness: a positive duration";
                return Err(failure::rejected(Reason::Invalid, message).into());
            };
            let bound = Freshness::StaleBounded(bound.min(MAX_STALENESS));
            match handle.read_point(bound, deadline).await {
                Ok(point) if point < Index(at_least) => handle.applied(Index(at_least), deadline).await,
                point => point,
            }
        }
    };
    let last = point?;
    Ok((handle, last))
}

/// Waits until this member has all that the reader with this position has seen, and returns the last applied index. Fails if the
/// log has lost some of that.
pub(crate) async fn catch_up(handle: &Handle, position: &Position, deadline: Instant) -> Result<Index> {
    let mut last = handle.position().index;
    if last < position.reached() {
        last = handle.client_read_point(deadline).await?;
    }
    if last < position.reached() {
        let message = format!(
            "the log ends at index {last}, before this `position`: its volumes were rolled back. Rebuild what was read from it"
        );
        return Err(failure::rejected(Reason::OtherLog, message).into());
    }
    if let Some(time) = position.time_before_restart(handle)
        && Box::pin(rollback::has_later_entry(handle, position.reached(), time, deadline)).await?
    {
        let message = "the log has other entries than the reader with this `position` has got: its volumes were rolled back. \
                       Rebuild what was read from it";
        return Err(failure::rejected(Reason::OtherLog, message).into());
    }
    Ok(last)
}

/// Waits briefly until the deletions up to `deletion` have their redaction markers and cancellations, which usually takes one
/// commit. Returns the last applied index.
pub(crate) async fn wait_for_follow_up(handle: &Handle, deletion: Index, deadline: Instant) -> Index {
    let now = Instant::now();
    let until = now + handle.extend(FOLLOW_UP_WAIT).min(deadline.saturating_duration_since(now) / 2);
    let mut history = handle.watch_history();
    let last_marker = async {
        let followed = history.wait_for(|history| history.removals.followed.through >= deletion).await;
        followed.map_or(Index(0), |history| history.removals.last_redaction_marker)
    };
    let last_marker = tokio::time::timeout_at(until, last_marker).await.unwrap_or_default();
    handle.applied(last_marker, deadline).await.unwrap_or_else(|_| handle.position().index)
}

/// As [`read_point`], for a request that reports on jobs: those of the deletions before it are usually cancelled by then.
pub(crate) async fn read_point_for_jobs(
    shared: &Shared,
    consistency: Option<Consistency>,
    deadline: Instant,
) -> Result<(Handle, Index)> {
    let (handle, _) = read_point(shared, consistency, deadline).await?;
    let deletion = handle.applied_history().read().history.deletions.last;
    let last = wait_for_follow_up(&handle, deletion, deadline).await;
    Ok((handle, last))
}

/// Like [`read_point`], for a response with entries, names of streams or state that is made of them. A log that another has
/// taken over from serves none of these, because its successor's erasures do not reach it.
pub(crate) async fn data_read_point(
    shared: &Shared,
    consistency: Option<Consistency>,
    deadline: Instant,
) -> Result<(Handle, Index)> {
    let point = read_point(shared, consistency, deadline).await?;
    failure::ensure_not_moved(shared)?;
    Ok(point)
}

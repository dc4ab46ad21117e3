//! The requested freshness of a response (docs: protocol.md, "Leases and reads").

use crate::api::failure::{self, Result, ensure_active};
use crate::replica::driver::Handle;
use crate::replica::shared::Shared;
use std::time::Duration;
use synod_paxos::{Consistency as Freshness, Index};
use synod_proto::v1::consistency::Kind;
use synod_proto::v1::{Consistency, Reason, Sequential, StaleBounded};
use tokio::time::Instant;

/// Upper limit for the staleness that a caller may allow.
const MAX_STALENESS: Duration = Duration::from_secs(30 * 24 * 3_600);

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
        None | Some(Kind::Linearizable(_)) => handle.read_point(Freshness::Linearizable, deadline).await,
        Some(Kind::Sequential(Sequential { at_least })) => handle.applied(Index(at_least), deadline).await,
        Some(Kind::StaleBounded(StaleBounded { max, at_least })) => {
            let Some(bound) = max.as_ref().and_then(synod_proto::span) else {
                let message = "stale-bounded requires `max`, the maximum staleness: a positive duration";
                return Err(failure::rejected(Reason::Consistency, message).into());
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

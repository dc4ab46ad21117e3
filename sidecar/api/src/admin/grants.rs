//! What grants hold in the log: the admin requests that list and release it.

use crate::failure::{self, Result, ensure_active};
use std::sync::Arc;
use synod_log::value::{GrantOperation, Operation};
use synod_member::replica::shared::Shared;
use synod_paxos::Consistency;
use synod_proto::admin::v1::{GrantUsage, ReleaseGrantRequest};
use tokio::time::Instant;

/// The grants of the access file and those that hold anything, as far as this member has applied the log.
pub(crate) async fn usage(shared: &Shared) -> Result<Vec<GrantUsage>> {
    let state = shared.handle().inspect(|system| (system.holdings(), system.hold_limits().all())).await?;
    let ((mut holdings, limits), current) = (state.unwrap_or_default(), shared.access().grants());
    for name in current.keys() {
        holdings.entry(Arc::new(name.clone())).or_default();
    }
    let usage = holdings.into_iter().map(|(name, holdings)| GrantUsage {
        name: name.to_string(),
        revoked: !current.contains_key(name.as_str()),
        session_rows: holdings.session_rows as u64,
        consumers: holdings.consumers,
        queues: holdings.queues,
        queue_rows: holdings.queue_rows as u64,
        checkpoints: holdings.checkpoints,
        lock_rows: holdings.lock_rows as u64,
        schedules: holdings.schedules,
        pending_deletions: holdings.deletions,
        retention_hold: holdings.retention_hold.map(synod_proto::duration),
        retention_hold_limit: limits.get(&name).copied().map(synod_proto::duration),
    });
    Ok(usage.collect())
}

pub(crate) async fn list(shared: &Shared, deadline: Instant) -> Result<Vec<GrantUsage>> {
    ensure_active(shared)?;
    shared.handle().read_point(Consistency::Linearizable, deadline).await?;
    usage(shared).await
}

/// Returns what the grant held, if anything. This works on a full disk too, which may be the reason for it.
pub(crate) async fn release(
    shared: &Shared,
    ReleaseGrantRequest { name, force }: ReleaseGrantRequest,
    deadline: Instant,
) -> Result<Option<GrantUsage>> {
    let holds_any = |grant: &GrantUsage| {
        grant.session_rows + grant.lock_rows > 0
            || [&grant.consumers, &grant.queues, &grant.checkpoints, &grant.schedules]
                .iter()
                .any(|names| !names.is_empty())
    };
    let held = list(shared, deadline).await?.into_iter().find(|grant| grant.name == name && holds_any(grant));
    // The state does not say whose timers wait, so they may be those of any grant.
    let may_have_timers = (1..=synod_log::limits::GRANT_NAME_BYTES).contains(&name.len())
        && shared.handle().inspect(|system| system.timers().next_jiffy.is_some()).await? == Some(true);
    let revoked = !shared.access().grants().contains_key(name.as_str());
    let timers = may_have_timers.then(|| GrantUsage { name: name.clone(), revoked, ..GrantUsage::default() });
    let Some(held) = held.or(timers) else { return Ok(None) };
    if shared.access().version().is_empty() && held.revoked && !force {
        return Err(failure::invalid(
            "this member has no access file, so it cannot tell which grants are revoked: use --force",
        ));
    }
    if !held.revoked && !force {
        return Err(failure::invalid(format!(
            "grant {name} is not revoked, and its clients would lose their positions, jobs and checkpoints: remove it from \
             the grants first, or use --force"
        )));
    }
    let operation = Operation::Grants(GrantOperation::Release(Arc::new(name)));
    shared.handle().propose_and_wait(operation, Some(deadline)).await?;
    Ok(Some(held))
}

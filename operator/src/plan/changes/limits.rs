//! Delays a lower `backup.keep` or `quota.retentionHold`. Members read those from files, which the operator also writes while
//! the log has no leader. So the status has a copy of the values in force.

use std::time::Duration;

use synod_input::parse_duration;

use super::gate::{Change, Gate};
use crate::crd::{PaxosCluster, PaxosClusterSpec, PaxosClusterStatus};

const BACKUP_KEEP: &str = "backup.keep";
const FOREVER: &str = "forever";
/// The number of limits above which those of removed grants are forgotten.
const MAX_REMEMBERED_LIMITS: usize = 256;

/// Whether this PaxosCluster has bootstrapped its log, and has not restored or adopted it.
pub(super) fn has_created_log(status: &PaxosClusterStatus) -> bool {
    status.restore.is_none()
        && status.bootstrap.as_ref().is_some_and(|bootstrap| bootstrap.settings.is_some())
}

/// The PaxosCluster with the limits in force, where its spec has lower ones.
pub fn with_limits_in_force(cluster: &PaxosCluster) -> PaxosCluster {
    let (mut cluster, status) = (cluster.clone(), cluster.status.as_ref());
    for_each_limit(&mut cluster.spec, |field, wanted| {
        let in_force = match status.and_then(|status| status.changes.as_ref()?.limits.get(&field)) {
            Some(in_force) => in_force.as_str(),
            None if status.is_some_and(has_created_log) => return,
            // Nothing expires before the record of an inherited log has been read.
            None => FOREVER,
        };
        if is_lower(wanted.as_deref().unwrap_or(FOREVER), in_force) {
            *wanted = (in_force != FOREVER).then(|| in_force.to_owned());
        }
    });
    cluster
}

/// Updates the limits in the record.
pub(super) fn review(gate: &mut Gate<'_>, spec: &PaxosClusterSpec) {
    // The archive outlives `spec.backup`, and a grant's consumers and queues outlive the grant. Either may return with a lower limit.
    if gate.record.limits.len() > MAX_REMEMBERED_LIMITS {
        gate.record.limits.retain(|field, _| field == BACKUP_KEEP);
    }
    let stored = gate.stored;
    for_each_limit(&mut spec.clone(), |field, wanted| {
        let mut next = wanted.as_deref().unwrap_or(FOREVER);
        if let Some(in_force) = stored.limits.get(&field)
            && is_lower(next, in_force)
        {
            let values = format!("from {in_force} to {next}");
            let loss = if field == BACKUP_KEEP {
                "older restore points"
            } else {
                "older unfinished jobs and unread entries"
            };
            let message = format!("{values}: {loss} may be removed permanently");
            if !gate.delay(Change { field: field.clone(), values, message }) {
                next = in_force;
            }
        }
        gate.record.limits.insert(field, next.to_owned());
    });
}

fn is_lower(new: &str, old: &str) -> bool {
    // `FOREVER` does not parse, and so is the highest.
    let [new, old] = [new, old].map(|text| parse_duration(text).unwrap_or(Duration::MAX));
    new < old
}

fn for_each_limit(spec: &mut PaxosClusterSpec, mut visit: impl FnMut(String, &mut Option<String>)) {
    if let Some(backup) = &mut spec.backup {
        visit(BACKUP_KEEP.to_owned(), &mut backup.keep);
    }
    let Some(access) = &mut spec.access else { return };
    for grant in &mut access.grants {
        let field = format!("access.grants[{}].quota.retentionHold", grant.name);
        match &mut grant.quota {
            Some(quota) => visit(field, &mut quota.retention_hold),
            // A grant without a quota holds its entries forever, which a later quota lowers.
            None => visit(field, &mut None),
        }
    }
}

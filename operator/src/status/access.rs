//! `status.access`, and the condition `AccessReady`.

use std::collections::BTreeSet;

use super::condition_value::{ConditionValue, condition_value};
use crate::build::access_version;
use crate::crd::{AccessStatus, Reason};
use crate::model::rejection::Rejection;
use crate::plan::View;
use crate::validate::Part;

/// Number of problems that the condition lists.
const MAX_LISTED_PROBLEMS: usize = 5;

/// After `spec.access` is removed, the status stays until the connection ConfigMaps are deleted and the members have
/// dropped their grants.
pub(super) fn access_status(view: &View<'_>) -> Option<AccessStatus> {
    let name = &view.desired.name;
    let Some(rules) = &view.desired.access else {
        let publication = view.observed.publication.as_ref().filter(|_| !view.desired.spec.paused);
        let is_withdrawn = publication.is_some_and(|last| last.bundle.is_empty() && last.problems.is_empty());
        let has_grants = view.observed.reports.values().any(|report| !report.access_version.is_empty());
        return view.observed.status.access.clone().filter(|_| !is_withdrawn || has_grants);
    };
    Some(AccessStatus {
        version: access_version(name, rules),
        endpoint: name.client_endpoint(),
        audience: name.log_ref().audience(),
        issuer_audience: name.issuer_audience(),
        config_map: name.log_ref().config_map(),
    })
}

/// Whether exactly the clients in the spec have access; `None` without `spec.access`.
pub(super) fn access_condition(view: &View<'_>, rejected: Option<&Rejection>) -> Option<ConditionValue> {
    let (desired, observed) = (view.desired, view.observed);
    let not_ready = |reason, message: &str| Some(condition_value(false, reason, message));
    if let Some(error) = desired.errors.iter().find(|error| error.part == Part::Access) {
        return not_ready(Reason::InvalidSpec, &error.why.to_string());
    }
    let version = desired.access.as_ref().map(|rules| access_version(&desired.name, rules));
    // An unreachable member may still serve a revoked grant.
    let is_current = |ordinal: &u32| {
        observed
            .reports
            .get(ordinal)
            .is_some_and(|report| report.access_version == version.as_deref().unwrap_or_default())
    };
    // A standby or a restore has one pod until it has a log.
    let is_restoring = desired.restore.is_some() && view.cluster.is_none();
    let expected = if is_restoring { desired.replicas.min(1) } else { desired.replicas };
    let ordinals: BTreeSet<u32> = (0..expected).chain(observed.pods.keys().copied()).collect();
    let pending: Vec<String> =
        ordinals.into_iter().filter(|o| !is_current(o)).map(|o| desired.name.pod(o)).collect();
    if version.is_none() && (pending.is_empty() || access_status(view).is_none()) {
        return None;
    }
    if desired.spec.paused && !pending.is_empty() {
        return not_ready(Reason::Paused, "spec.paused is true, so the members keep their previous grants");
    }
    let objects = [desired.name.config_map(), desired.name.external_service()];
    if let Some(rejection) =
        rejected.filter(|rejection| objects.iter().any(|name| rejection.message.contains(name)))
    {
        return not_ready(rejection.reason, &rejection.message);
    }
    if !pending.is_empty() {
        return not_ready(
            Reason::GrantsPending,
            &format!("not known to have loaded the current grants: {}", pending.join(", ")),
        );
    }
    let loaded = "all members have loaded the current grants";
    match observed.publication.as_ref().map(|publication| publication.problems.as_slice()) {
        None => not_ready(Reason::ClientsNotConfigured, "the log has no CA yet"),
        Some([]) => Some(condition_value(true, Reason::AsDesired, loaded)),
        Some(problems) => {
            let (listed, more) = problems.split_at(problems.len().min(MAX_LISTED_PROBLEMS));
            let more = if more.is_empty() { String::new() } else { format!("; and {} more", more.len()) };
            not_ready(Reason::ClientsNotConfigured, &format!("{loaded}, but {}{more}", listed.join("; ")))
        }
    }
}

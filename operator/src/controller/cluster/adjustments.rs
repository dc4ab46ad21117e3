//! Adjusts a validated spec to what the running log needs.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::context::ClusterObjects;
use crate::crd::PaxosClusterStatus;
use crate::model::names::MAX_MEMBERS;
use crate::validate::{Desired, Invalid, Part, SpecError};

/// Asks for one more voter during a storage migration. docs: operator-rules.md, "Storage migration".
pub(super) fn add_spare(desired: &mut Desired, status: &PaxosClusterStatus) {
    if status.migrating_storage && (1..MAX_MEMBERS).contains(&desired.replicas) {
        desired.has_spare = true;
        desired.replicas += 1;
        desired.max_voters += 1;
    }
}

/// Keeps the pod template if the spec adds or removes a claim while there are pods. The StatefulSet controller would try to
/// add the volume to the running pods, fail, and create no missing pod meanwhile.
pub(super) fn hold_changed_claims(desired: &mut Desired, objects: &ClusterObjects) {
    let Some(live) = objects.set.as_ref().and_then(|set| set.pvc_template.as_ref()) else { return };
    let name = |metadata: Option<&Value>| metadata.map(|metadata| metadata["name"].to_string());
    let live: BTreeSet<_> = live.application.iter().map(|claim| name(claim.get("metadata"))).collect();
    let wanted: BTreeSet<_> =
        desired.spec.volume_claim_templates.iter().map(|claim| name(claim.get("metadata"))).collect();
    if live != wanted && !objects.pods.is_empty() {
        let why = "a claim can be added or removed only while no pod runs: set replicas to 0, wait until the pods are gone, \
                   and raise it again";
        desired.errors.push(SpecError { part: Part::Template, why: Invalid::Claims(why.into()) });
    }
}

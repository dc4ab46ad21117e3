//! Adjusts a validated spec to what the running log needs.

use kube::ResourceExt;

use crate::build::claims;
use crate::context::{ClusterObjects, Context, status_of};
use crate::crd::{BlockedScaleDown, PaxosCluster, PaxosClusterStatus};
use crate::model::names::{ANNOTATION_MIN_REPLICAS, MAX_MEMBERS, MIN_REDUNDANT_VOTERS};
use crate::observe::autoscalers;
use crate::validate::{Desired, Invalid, Part, SpecError};

/// Keeps an autoscaler from removing the log's redundancy: an idle application is no reason to keep only one copy of its data.
/// This never adds a member, and allows hibernation, which keeps every volume.
pub(super) async fn limit_autoscaler(
    ctx: &Context,
    desired: &mut Desired,
    cluster: &PaxosCluster,
    objects: &ClusterObjects,
) {
    // A site keeps the members that its voters need anyway, and the others are only learners.
    if desired.has_other_sites() {
        return;
    }
    let status = status_of(cluster);
    let confirmed = cluster.annotations().get(ANNOTATION_MIN_REPLICAS).and_then(|text| text.parse().ok());
    let size = objects.set.as_ref().and_then(|set| set.applied_size).filter(|size| *size > 0);
    let members = size.unwrap_or(status.voters.unsigned_abs());
    // The size may include the spare of a storage migration, which a log of one or two must not keep.
    let members = members.min(status.target_replicas.unwrap_or(members));
    let floor = confirmed.unwrap_or(MIN_REDUNDANT_VOTERS).min(MIN_REDUNDANT_VOTERS).min(members);
    if !(1..floor).contains(&desired.replicas) {
        return;
    }
    // Deleting the autoscaler does not confirm the value that it has left in the spec.
    let known = status.blocked_scale_down.filter(|blocked| blocked.replicas == desired.spec.replicas);
    let found = match known {
        Some(blocked) => Ok(Some(blocked.autoscaler)),
        None => autoscalers::find(ctx, desired).await,
    };
    match found {
        Ok(None) => return,
        Ok(Some(autoscaler)) => {
            desired.blocked_scale_down =
                Some(BlockedScaleDown { autoscaler, replicas: desired.spec.replicas });
        }
        Err(error) => {
            let why = Invalid::AutoscalersUnknown(error.to_string());
            desired.errors.push(SpecError { part: Part::Replicas, why });
        }
    }
    desired.replicas = floor;
}

/// Asks for one more voter during a storage migration. docs: design/operator-rules.md, "Storage migration".
pub(super) fn add_spare(desired: &mut Desired, status: &PaxosClusterStatus) {
    if status.migrating_storage && (1..MAX_MEMBERS).contains(&desired.replicas) {
        desired.has_spare = true;
        desired.replicas += 1;
        // A site without votes has no voter that the spare could stand in for.
        desired.max_voters += u32::from(desired.max_voters > 0);
    }
}

/// Keeps the pod template until the StatefulSet is recreated with the claims of the spec, since the template may mount them.
pub(super) fn await_changed_claims(desired: &mut Desired, objects: &ClusterObjects) {
    let live = objects.set.as_ref().and_then(|set| set.pvc_template.as_ref());
    let wanted = claims::names(&desired.spec.volume_claim_templates);
    desired.awaits_claims = live.is_some_and(|live| claims::live_names(live) != wanted);
}

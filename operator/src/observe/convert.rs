//! Converts Kubernetes objects to the observed state, without side effects.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ContainerStatus, PersistentVolumeClaim, Pod};

use crate::model::names::{
    ANNOTATION_CLUSTER, ANNOTATION_DATA_VERSION, ANNOTATION_GENERATION, ANNOTATION_MEMBER,
    ANNOTATION_ROLLOUT_SLOT, ANNOTATION_SIZE, ANNOTATION_TEMPLATE, ANNOTATION_VOLUME, CONTAINER, ClusterName,
    DATA_VERSION, FALLBACK_PARTITION, LABEL_CLUSTER, LABEL_COUNTED, LABEL_RETIRED, LABEL_ROLE, LABEL_SERVING,
    LABEL_ZONE,
};
use crate::model::observation::{
    FailureKind, ObservedPod, ObservedPvc, ObservedSet, PodFailure, PvcTemplate,
};
use crate::validate::parse_quantity;

/// What the planner needs to know about a StatefulSet.
pub(super) fn stateful_set(set: &StatefulSet) -> ObservedSet {
    let spec = set.spec.as_ref();
    let status = set.status.as_ref();
    let pvcs = spec.and_then(|s| s.volume_claim_templates.as_ref());
    let applied_size = set.metadata.annotations.as_ref().and_then(|a| a.get(ANNOTATION_SIZE));
    let annotation = |key: &str| set.metadata.annotations.as_ref().and_then(|a| a.get(key));
    let source_generation = annotation(ANNOTATION_GENERATION);
    let rolling_update = spec.and_then(|s| s.update_strategy.as_ref()?.rolling_update.as_ref());
    let has_fallback = rolling_update.is_some_and(|update| update.partition == Some(FALLBACK_PARTITION));
    ObservedSet {
        template: annotation(ANNOTATION_TEMPLATE).cloned(),
        has_rollout_slot: annotation(ANNOTATION_ROLLOUT_SLOT).is_some(),
        // A StatefulSet that has lost all its annotations is simply written again.
        needs_migration: annotation(ANNOTATION_TEMPLATE).is_some()
            && annotation(ANNOTATION_DATA_VERSION).is_none_or(|version| version != DATA_VERSION),
        source_generation: source_generation.and_then(|generation| generation.parse().ok()),
        applied_size: applied_size.and_then(|size| size.parse().ok()),
        uid: set.metadata.uid.clone().unwrap_or_default(),
        resource_version: set.metadata.resource_version.clone().unwrap_or_default(),
        replicas: spec.and_then(|s| s.replicas).and_then(|r| u32::try_from(r).ok()).unwrap_or(0),
        generation: set.metadata.generation.unwrap_or(0),
        observed_generation: status.and_then(|s| s.observed_generation).unwrap_or(0),
        update_revision: status.and_then(|s| s.update_revision.clone()).unwrap_or_default(),
        deleting: set.metadata.deletion_timestamp.is_some(),
        current_revision: status.and_then(|s| s.current_revision.clone()).unwrap_or_default(),
        has_fallback,
        has_conflicting_fields: spec.is_some_and(|s| s.ordinals.is_some())
            || (rolling_update.is_some() && !has_fallback),
        pvc_template: pvcs.and_then(|templates| pvc_template(templates)),
    }
}

fn pvc_template(templates: &[PersistentVolumeClaim]) -> Option<PvcTemplate> {
    let (template, application) = templates.split_first()?;
    let spec = template.spec.as_ref()?;
    Some(PvcTemplate {
        size: spec.resources.as_ref()?.requests.as_ref()?.get("storage")?.0.clone(),
        storage_class: spec.storage_class_name.clone(),
        metadata: template.metadata.clone(),
        application: application.iter().map(|template| serde_json::json!(template)).collect(),
    })
}

/// What the planner needs to know about the pods, by ordinal. Pods with our label but another name are not members.
pub(super) fn pods(name: &ClusterName, pods: &[Pod]) -> BTreeMap<u32, ObservedPod> {
    let ordinal = |p: &Pod| name.ordinal_of_pod(p.metadata.name.as_deref()?);
    pods.iter().filter_map(|p| Some((ordinal(p)?, pod(p)))).collect()
}

fn pod(pod: &Pod) -> ObservedPod {
    let status = pod.status.as_ref();
    let labels = pod.metadata.labels.as_ref();
    let label = |key: &str| labels.and_then(|l| l.get(key)).cloned();
    let conditions = status.and_then(|s| s.conditions.as_deref()).unwrap_or_default();
    let ready = conditions.iter().find(|c| c.type_ == "Ready" && c.status == "True");
    // If a node is unreachable, Kubernetes changes only Ready; everything else stays as the kubelet last wrote it.
    let is = |kind: &str, status: &str| conditions.iter().any(|c| c.type_ == kind && c.status == status);
    let node_unreachable = is("ContainersReady", "True") && is("Ready", "False");
    let containers = || {
        let all = status.map(|s| [&s.init_container_statuses, &s.container_statuses]);
        all.into_iter().flatten().flatten().flatten()
    };
    let own = containers().find(|container| container.name == CONTAINER);
    ObservedPod {
        uid: pod.metadata.uid.clone().unwrap_or_default(),
        created: pod.metadata.creation_timestamp.as_ref().map(|t| t.0),
        ip: status.and_then(|s| s.pod_ip.clone()).filter(|ip| !ip.is_empty()),
        node: pod.spec.as_ref().and_then(|s| s.node_name.clone()).filter(|n| !n.is_empty()),
        zone: label(LABEL_ZONE),
        ready: ready.is_some(),
        ready_since: ready.and_then(|c| c.last_transition_time.as_ref()).map(|t| t.0),
        deleting: pod.metadata.deletion_timestamp.is_some(),
        grace_period_end: pod.metadata.deletion_timestamp.as_ref().map(|t| t.0),
        revision: label("controller-revision-hash").unwrap_or_default(),
        role: label(LABEL_ROLE),
        counted: label(LABEL_ROLE).as_deref() == Some("voter")
            && label(LABEL_COUNTED).as_deref() != Some("false"),
        has_application: pod
            .spec
            .iter()
            .flat_map(|spec| &spec.containers)
            .any(|container| container.name != CONTAINER),
        claims: claims(pod),
        other_budgets: Vec::new(),
        serving: label(LABEL_SERVING),
        has_started: containers().any(|container| container.container_id.is_some()),
        sidecar_ready: !node_unreachable && own.is_some_and(|container| container.ready),
        sidecar_unready: own.is_some_and(|container| container.started == Some(true) && !container.ready),
        failure: pod_failure(pod),
        warning: None,
        node_unreachable: node_unreachable && pod.spec.as_ref().is_none_or(|s| s.readiness_gates.is_none()),
        tolerations: pod.spec.as_ref().and_then(|s| s.tolerations.clone()).unwrap_or_default(),
        obstacle: None,
    }
}

/// A StatefulSet names the PVC of a claim template after the template and the pod.
fn claims(pod: &Pod) -> BTreeSet<String> {
    let name = pod.metadata.name.as_deref().unwrap_or_default();
    let mut claims = BTreeSet::new();
    for volume in pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()) {
        let pvc = volume.persistent_volume_claim.as_ref();
        if pvc.is_some_and(|pvc| pvc.claim_name == format!("{}-{name}", volume.name)) {
            claims.insert(volume.name.clone());
        }
    }
    claims
}

/// Why a pod cannot run: the scheduler's message, or else the first container that cannot run.
fn pod_failure(pod: &Pod) -> Option<PodFailure> {
    let status = pod.status.as_ref()?;
    if status.phase.as_deref() == Some("Failed") {
        let message = status.message.clone().or_else(|| status.reason.clone()).unwrap_or_default();
        return Some(PodFailure {
            kind: FailureKind::Failed,
            is_sidecar: false,
            message: format!("the pod has failed: {message}"),
        });
    }
    let unscheduled = status.conditions.iter().flatten().find(|c| {
        c.type_ == "PodScheduled" && c.status == "False" && c.reason.as_deref() == Some("Unschedulable")
    });
    if let Some(condition) = unscheduled {
        let message = condition.message.clone().unwrap_or_default();
        return Some(PodFailure {
            kind: FailureKind::Unschedulable,
            is_sidecar: false,
            message: format!("the pod cannot be scheduled: {message}"),
        });
    }
    let all =
        status.init_container_statuses.iter().flatten().chain(status.container_statuses.iter().flatten());
    all.filter_map(container_failure).next()
}

fn container_failure(container: &ContainerStatus) -> Option<PodFailure> {
    let (state, is_sidecar) = (container.state.as_ref()?, container.name == CONTAINER);
    // After its first failure a container is restarted at once, so only repeated failures count.
    let ended = state.terminated.as_ref().filter(|t| t.exit_code != 0 && container.restart_count > 0);
    if let Some(ended) = ended {
        let message = format!("container {} ended with exit code {}", container.name, ended.exit_code);
        return Some(PodFailure { kind: FailureKind::Crash, is_sidecar, message });
    }
    let waiting = state.waiting.as_ref()?;
    let reason = waiting.reason.as_deref()?;
    let kind = match reason {
        "ImagePullBackOff"
        | "ErrImagePull"
        | "InvalidImageName"
        | "ErrImageNeverPull"
        | "RegistryUnavailable"
        | "ImageInspectError" => FailureKind::Image,
        "CrashLoopBackOff"
        | "CreateContainerConfigError"
        | "CreateContainerError"
        | "RunContainerError"
        | "PostStartHookError" => FailureKind::Crash,
        _ => return None,
    };
    let detail = shorten_message(waiting.message.as_deref().unwrap_or_default());
    let message = match kind {
        // The kubelet alternates between two reasons while it retries. Omit them, so that the status does not change.
        FailureKind::Image => {
            format!("container {} cannot get image {}{detail}", container.name, container.image)
        }
        _ => format!("container {} does not run: {reason}{detail}", container.name),
    };
    Some(PodFailure { kind, is_sidecar, message })
}

/// The end of the kubelet's message, which names the cause, in at most 160 characters.
fn shorten_message(message: &str) -> String {
    let cause = message.rsplit_once("ErrImagePull: ").map_or(message, |(_, cause)| cause);
    let skipped = cause.chars().count().saturating_sub(160);
    let tail: String = cause.chars().skip(skipped).collect();
    match (cause.is_empty(), skipped, tail.split_once(' ')) {
        (true, _, _) => String::new(),
        (false, 1.., Some((_, words))) => format!(": ... {words}"),
        (false, _, _) => format!(": {tail}"),
    }
}

/// What the planner needs to know about the PVCs, by ordinal.
pub(super) fn pvcs(name: &ClusterName, pvcs: &[PersistentVolumeClaim]) -> BTreeMap<u32, ObservedPvc> {
    let ordinal = |c: &PersistentVolumeClaim| name.ordinal_of_pvc(c.metadata.name.as_deref()?);
    pvcs.iter().filter_map(|c| Some((ordinal(c)?, pvc(name, c)))).collect()
}

fn pvc(name: &ClusterName, pvc: &PersistentVolumeClaim) -> ObservedPvc {
    let meta = &pvc.metadata;
    let annotation = |key: &str| meta.annotations.as_ref().and_then(|a| a.get(key));
    let requests = pvc.spec.as_ref().and_then(|s| s.resources.as_ref()).and_then(|r| r.requests.as_ref());
    let status = pvc.status.as_ref();
    let capacity = status.and_then(|s| s.capacity.as_ref()).and_then(|c| c.get("storage"));
    let mut conditions = status.and_then(|s| s.conditions.as_ref()).into_iter().flatten();
    let pending = conditions.find(|c| c.type_ == "FileSystemResizePending" && c.status == "True");
    let volume = pvc.spec.as_ref().and_then(|s| s.volume_name.clone()).filter(|v| !v.is_empty());
    // A user can recreate a PVC for another volume and copy its metadata.
    let of = annotation(ANNOTATION_VOLUME);
    let own = of.is_none() || of == volume.as_ref() || mutant!(OtherVolumesIdentityTrusted);
    let identity = |key: &str| annotation(key).filter(|_| own);
    let retired = meta.labels.as_ref().and_then(|l| l.get(LABEL_RETIRED));
    ObservedPvc {
        capacity: capacity.and_then(|q| parse_quantity(&q.0)).unwrap_or(0),
        resize_pending_since: pending.and_then(|c| c.last_transition_time.as_ref()).map(|t| t.0),
        uid: meta.uid.clone().unwrap_or_default(),
        version: meta.resource_version.clone().unwrap_or_default(),
        deleting: meta.deletion_timestamp.is_some(),
        retired: retired.filter(|_| own).cloned(),
        member: identity(ANNOTATION_MEMBER).and_then(|m| m.parse().ok()),
        cluster: identity(ANNOTATION_CLUSTER).and_then(|c| c.parse().ok()),
        identity_lacks_volume: of.is_none() && volume.is_some(),
        requested: requests.and_then(|r| r.get("storage")).and_then(|q| parse_quantity(&q.0)).unwrap_or(0),
        owned: crate::observe::ownership::is_owned_by(meta, &name.uid),
        inherited: meta
            .owner_references
            .iter()
            .flatten()
            .any(|o| o.kind == "PaxosCluster" && o.name == name.name && o.uid != name.uid),
        volume,
        stranded: false,
        unlabelled: meta.labels.as_ref().and_then(|l| l.get(LABEL_CLUSTER)) != Some(&name.name),
        metadata_patch: None,
        storage_change: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::jiff::Timestamp;
    use serde_json::json;

    fn name() -> ClusterName {
        ClusterName::new("ns", "demo", "u", "d")
    }

    #[test]
    fn pvc_reports_a_pending_resize() {
        let pvc: PersistentVolumeClaim = serde_json::from_value(json!({
            "metadata": { "name": "data-demo-0" },
            "spec": { "resources": { "requests": { "storage": "2Gi" } } },
            "status": {
                "capacity": { "storage": "1Gi" },
                "conditions": [{
                    "type": "FileSystemResizePending", "status": "True",
                    "lastTransitionTime": "1970-01-01T00:00:00Z",
                }],
            },
        }))
        .unwrap();
        let observed = pvcs(&name(), &[pvc]).remove(&0).unwrap();
        assert_eq!((observed.requested, observed.capacity), (2 << 30, 1 << 30));
        assert_eq!(observed.resize_pending_since, Some(Timestamp::UNIX_EPOCH));
    }

    fn pod_of(value: serde_json::Value) -> ObservedPod {
        let pod: Pod = serde_json::from_value(value).unwrap();
        pods(&name(), &[pod]).remove(&0).unwrap()
    }

    #[test]
    fn image_pull_failure_names_the_image() {
        let observed = pod_of(json!({
            "metadata": { "name": "demo-0", "uid": "p0", "labels": {
                "controller-revision-hash": "r1", "topology.kubernetes.io/zone": "east",
            } },
            "spec": { "nodeName": "n1", "containers": [] },
            "status": { "initContainerStatuses": [{
                "name": "synod", "image": "nope:1", "imageID": "", "ready": false, "restartCount": 0,
                "state": { "waiting": { "reason": "ImagePullBackOff", "message": "not found" } },
            }]},
        }));
        let failure = observed.failure.unwrap();
        assert_eq!(failure.kind, FailureKind::Image);
        assert!(
            failure.message.contains("synod") && failure.message.contains("nope:1"),
            "{}",
            failure.message
        );
        assert_eq!((observed.revision.as_str(), observed.node.as_deref()), ("r1", Some("n1")));
        assert_eq!(observed.zone.as_deref(), Some("east"));
    }

    #[test]
    fn sidecar_readiness_needs_a_reachable_kubelet() {
        for (containers, sidecar_ready) in [("False", true), ("True", false)] {
            let observed = pod_of(json!({
                "metadata": { "name": "demo-0" },
                "status": {
                    "conditions": [
                        { "type": "ContainersReady", "status": containers },
                        { "type": "Ready", "status": "False" },
                    ],
                    "initContainerStatuses": [
                        { "name": "synod", "image": "", "imageID": "", "ready": true, "restartCount": 0 },
                    ],
                },
            }));
            assert_eq!(observed.sidecar_ready, sidecar_ready, "ContainersReady is {containers}");
        }
    }

    #[test]
    fn starting_pod_has_no_failure() {
        let observed = pod_of(json!({
            "metadata": { "name": "demo-0" },
            "status": { "phase": "Pending", "containerStatuses": [{
                "name": "app", "image": "a", "imageID": "", "ready": false, "restartCount": 0,
                "state": { "waiting": { "reason": "PodInitializing" } },
            }]},
        }));
        assert_eq!(observed.failure, None);
    }

    #[test]
    fn pods_of_other_names_are_left_out() {
        let pod: Pod = serde_json::from_value(json!({ "metadata": { "name": "demo-x-0" } })).unwrap();
        assert!(pods(&name(), &[pod]).is_empty());
    }

    #[test]
    fn pvc_reports_its_member_and_owner() {
        let pvc: PersistentVolumeClaim = serde_json::from_value(json!({
            "metadata": {
                "name": "data-demo-2", "uid": "c2",
                "labels": { "synod.dev/retired": "000000000000000a" },
                "annotations": { "synod.dev/member-id": "000000000000000a" },
                "ownerReferences": [{ "apiVersion": "v", "kind": "k", "name": "demo", "uid": "u" }],
            },
            "spec": { "resources": { "requests": { "storage": "1Gi" } } },
        }))
        .unwrap();
        let observed = pvcs(&name(), &[pvc]).remove(&2).unwrap();
        assert_eq!(observed.member, Some(crate::model::names::MemberId(10)));
        assert_eq!((observed.requested, observed.owned), (1 << 30, true));
    }

    /// A user has recreated the PVC for another volume and copied its metadata.
    #[test]
    fn annotations_of_another_volume_are_ignored() {
        let id = Some(crate::model::names::MemberId(10));
        for (of, member, old) in [(None, id, true), (Some("pv-1"), id, false), (Some("pv-2"), None, false)] {
            let mut pvc = json!({
                "metadata": {
                    "name": "data-demo-2", "labels": { "synod.dev/retired": "000000000000000a" },
                    "annotations": { "synod.dev/member-id": "000000000000000a" },
                },
                "spec": { "volumeName": "pv-1" },
            });
            if let Some(of) = of {
                pvc["metadata"]["annotations"]["synod.dev/volume"] = of.into();
            }
            let pvc: PersistentVolumeClaim = serde_json::from_value(pvc).unwrap();
            let observed = pvcs(&name(), &[pvc]).remove(&2).unwrap();
            assert_eq!((observed.member, observed.identity_lacks_volume), (member, old), "{of:?}");
            assert_eq!(observed.retired.is_some(), member.is_some(), "{of:?}");
        }
    }
}

//! Which objects belong to a PaxosCluster, and which ones it may adopt. docs: design/operator-rules.md,
//! "Adoption".

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::build::Kind;
use crate::error::Error;
use crate::model::names::{ANNOTATION_NAMESPACE, ClusterName, LABEL_CLUSTER, LABEL_MANAGED_BY, MANAGED_BY};
use crate::validate::Desired;

/// How an object that the operator may write relates to the PaxosCluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ownership {
    /// The PaxosCluster owns it.
    Owned,
    /// It was built for a PaxosCluster of this name in this namespace, and has lost its owner.
    Orphaned,
}

/// Whether the PaxosCluster with this UID owns an object.
pub(crate) fn is_owned_by(meta: &ObjectMeta, uid: &str) -> bool {
    meta.owner_references.iter().flatten().any(|owner| owner.uid == uid)
}

/// Whether an object has the operator's labels for this cluster, and no controller.
pub(crate) fn is_orphan(meta: &ObjectMeta, name: &ClusterName) -> bool {
    let has_label = |key: &str, value: &str| {
        meta.labels.as_ref().and_then(|labels| labels.get(key)).is_some_and(|v| v == value)
    };
    has_label(LABEL_CLUSTER, &name.name)
        && has_label(LABEL_MANAGED_BY, MANAGED_BY)
        && !meta.owner_references.iter().flatten().any(|owner| owner.controller == Some(true))
}

/// The namespace for which an object was built; `None` if its annotation was removed.
fn origin_namespace(meta: &ObjectMeta) -> Option<&String> {
    meta.annotations.as_ref()?.get(ANNOTATION_NAMESPACE)
}

/// Fails if an object was built for another namespace than the cluster's. docs: design/recovery.md, "Copies in another
/// namespace".
pub(crate) fn check_origin(meta: &ObjectMeta, name: &ClusterName) -> Result<(), Error> {
    match origin_namespace(meta) {
        Some(origin) if *origin != name.namespace => Err(Error::RestoredCopy {
            object: meta.name.clone().unwrap_or_default(),
            origin: origin.clone(),
            cluster: Box::new(name.clone()),
        }),
        _ => Ok(()),
    }
}

/// Fails unless the operator may write an object: permanently if it is someone else's, and until it is gone if it belongs
/// to a deleted cluster of the same name.
pub(crate) fn check_owner(meta: &ObjectMeta, desired: &Desired, kind: Kind) -> Result<Ownership, Error> {
    let cluster = &desired.name;
    if is_owned_by(meta, &cluster.uid) {
        return Ok(Ownership::Owned);
    }
    check_origin(meta, cluster)?;
    let name = meta.name.clone().unwrap_or_default();
    let mut owners = meta.owner_references.iter().flatten();
    if owners.any(|owner| owner.kind == "PaxosCluster" && owner.name == cluster.name) {
        Err(Error::Leftover { kind, name })
    } else if !is_orphan(meta, cluster) || mutant!(OrphansNotAdopted) {
        Err(Error::NameConflict { kind, name })
    } else if origin_namespace(meta).is_some() || desired.has_orphaned_set {
        Ok(Ownership::Orphaned)
    } else {
        Err(Error::UnknownOrigin { kind, name, namespace: cluster.namespace.clone() })
    }
}

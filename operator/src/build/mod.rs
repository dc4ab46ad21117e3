//! Builds the desired objects from a validated spec. Pure: it has no client, only data in and data out.
//!
//! What the operator contributes is built from the types of k8s-openapi, which leave out every unset field, as server-side
//! apply needs. What a user wrote, such as the pod template, is merged in as raw JSON, so that it keeps the fields that these
//! types do not know. Each struct of the spec is destructured without `..`, so that a new field cannot be forgotten here.

mod access;
mod backup;
pub(crate) mod claims;
mod metadata;
pub mod parts;
mod pod;
mod pod_names;
pub mod proxy;
mod services;
mod sidecar;
mod workload;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::Resource;
use serde::Serialize;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::crd::PaxosCluster;
use crate::model::names::{ANNOTATION_APPLIED, ClusterName, LABEL_CLUSTER, LABEL_MANAGED_BY, MANAGED_BY};
use crate::validate::Desired;

pub use access::access_version;
pub(crate) use access::{client_hosts, connection_config_map};
pub use backup::backup_version;
pub(crate) use metadata::{metadata, metadata_patch};
pub use pod::template_adjustments;
pub(crate) use sidecar::{UID, socket_mount};
pub(crate) use workload::update_strategy;
pub use workload::{disruption_budget, stateful_set};

/// Kinds of objects that the operator creates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Kind {
    /// The headless, the application's and the external Service.
    Service,
    /// The peers' addresses and the grants.
    ConfigMap,
    /// The application's network rules.
    NetworkPolicy,
    /// The pods.
    StatefulSet,
    /// The limit for voluntary disruptions such as drains.
    PodDisruptionBudget,
    /// Certificates.
    Secret,
}

/// An object to be applied.
#[derive(Clone, Debug, PartialEq)]
pub struct Object {
    /// Its kind.
    pub kind: Kind,
    /// Its name; the namespace is the cluster's.
    pub name: String,
    /// The complete object, with the hash of its content in an annotation.
    pub value: Value,
}

impl Object {
    /// Stores the hash of an object's content in an annotation, so that a later reconcile can tell without a
    /// write that nothing has changed.
    pub(crate) fn with_content_hash(kind: Kind, name: String, object: impl Serialize) -> Object {
        let mut value = json!(object);
        let hash = content_hash(&value);
        value["metadata"]["annotations"][ANNOTATION_APPLIED] = Value::String(hash);
        Object { kind, name, value }
    }

    /// The hash from the annotation.
    pub fn hash(&self) -> &str {
        self.value["metadata"]["annotations"][ANNOTATION_APPLIED].as_str().unwrap_or_default()
    }
}

/// The first 16 hexadecimal digits of the SHA-256 of the JSON text. Maps are ordered by key, so equal
/// content has equal text.
pub fn content_hash(value: &Value) -> String {
    let digest: [u8; 32] = Sha256::digest(value.to_string().as_bytes()).into();
    hex::encode(&digest[..8])
}

/// The objects around the StatefulSet, in the order in which they are applied: what pods need comes first.
pub fn supporting_objects(desired: &Desired, size: u32) -> Vec<Object> {
    let mut objects = vec![services::config_map(desired, size), services::peer_service(desired)];
    objects.extend(services::client_service(desired));
    objects.extend(access::external_service(desired));
    objects.extend(services::network_policy(desired));
    objects
}

/// Kinds and names of the objects that [`supporting_objects`] can return.
pub(crate) fn supporting_names(desired: &Desired) -> Vec<(Kind, String)> {
    let name = &desired.name;
    let mut names = vec![
        (Kind::ConfigMap, name.config_map()),
        (Kind::Service, name.peer_service()),
        (Kind::Service, name.client_service()),
        (Kind::NetworkPolicy, name.name.clone()),
    ];
    names.extend(desired.access.as_ref().map(|_| (Kind::Service, name.external_service())));
    names
}

/// Kinds and names of objects that this spec does not ask for, but an earlier one may have created.
pub fn obsolete_objects(desired: &Desired) -> Vec<(Kind, String)> {
    let mut gone = Vec::new();
    if services::client_service(desired).is_none() {
        gone.push((Kind::Service, desired.name.client_service()));
    }
    if services::network_policy(desired).is_none() {
        gone.push((Kind::NetworkPolicy, desired.name.name.clone()));
    }
    gone
}

/// Number of ordinals whose pods may exist before the next reconcile. Their certificates are
/// issued in advance. docs: design/operator-rules.md, "TLS": a certificate exists before its pod.
pub fn provisioned_ordinal_count(desired: &Desired, size: u32) -> u32 {
    desired.replicas.max(desired.max_voters).max(size.saturating_add(1)).min(crate::model::names::MAX_MEMBERS)
}

/// The owner reference, which lets Kubernetes delete an object with its PaxosCluster.
pub(crate) fn owner_reference(name: &ClusterName) -> OwnerReference {
    OwnerReference {
        api_version: PaxosCluster::api_version(&()).into(),
        kind: PaxosCluster::kind(&()).into(),
        name: name.name.clone(),
        uid: name.uid.clone(),
        controller: Some(true),
        block_owner_deletion: Some(true),
    }
}

/// Labels of everything that belongs to a cluster.
pub(crate) fn labels(name: &ClusterName, component: &str) -> BTreeMap<String, String> {
    let mut labels = selector(name);
    labels.insert("app.kubernetes.io/name".into(), "synod".into());
    labels.insert("app.kubernetes.io/instance".into(), name.name.clone());
    labels.insert("app.kubernetes.io/component".into(), component.into());
    labels.insert(LABEL_MANAGED_BY.into(), MANAGED_BY.into());
    labels
}

/// The only label by which pods are selected: users may change the others.
pub(crate) fn selector(name: &ClusterName) -> BTreeMap<String, String> {
    BTreeMap::from([(LABEL_CLUSTER.to_owned(), name.name.clone())])
}

//! The metadata of a cluster's objects: the operator's own, and the labels and annotations from the spec.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};

use super::{labels, owner_reference};
use crate::crd::CustomMetadata;
use crate::model::names::{ANNOTATION_CUSTOM_KEYS, ANNOTATION_NAMESPACE, PVC};
use crate::validate::Desired;

/// Metadata of every object that a cluster owns.
pub(crate) fn metadata(desired: &Desired, object: &str, component: &str) -> Value {
    let name = &desired.name;
    let mut metadata = json!({
        "name": object,
        "namespace": name.namespace,
        "labels": labels(name, component),
        "annotations": { ANNOTATION_NAMESPACE: name.namespace },
        "ownerReferences": [owner_reference(name)],
    });
    add_custom_metadata(&mut metadata, &desired.metadata);
    metadata
}

/// Metadata of the volumeClaimTemplate. The StatefulSet controller adds the cluster's label.
pub(super) fn pvc_template_metadata(desired: &Desired) -> Value {
    let mut metadata = json!({ "name": PVC });
    add_custom_metadata(&mut metadata, &desired.pvc_metadata);
    metadata
}

pub(super) fn add_custom_metadata(metadata: &mut Value, custom: &CustomMetadata) {
    let mut keys = BTreeMap::new();
    for (field, entries) in [("labels", &custom.labels), ("annotations", &custom.annotations)] {
        for (key, value) in entries {
            metadata[field][key] = value.clone().into();
            keys.entry(field).or_insert_with(Vec::new).push(key);
        }
    }
    if !keys.is_empty() {
        metadata["annotations"][ANNOTATION_CUSTOM_KEYS] = json!(keys).to_string().into();
    }
}

/// The merge patch that gives an object the `wanted` labels and annotations, and removes those that an earlier spec set;
/// `None` if nothing differs. It is for objects that were not created by an apply, which would remove them by itself.
pub(crate) fn metadata_patch(wanted: &Value, live: &ObjectMeta) -> Option<Value> {
    let recorded = live.annotations.as_ref().and_then(|annotations| annotations.get(ANNOTATION_CUSTOM_KEYS));
    let mut earlier: BTreeMap<String, Vec<String>> =
        recorded.and_then(|keys| serde_json::from_str(keys).ok()).unwrap_or_default();
    earlier.entry("annotations".into()).or_default().push(ANNOTATION_CUSTOM_KEYS.into());
    let mut patch = Value::Null;
    for (field, entries) in [("labels", &live.labels), ("annotations", &live.annotations)] {
        let keys = wanted[field].as_object().into_iter().flat_map(serde_json::Map::keys);
        for key in keys.chain(earlier.get(field).into_iter().flatten()) {
            let value = &wanted[field][key];
            if entries.as_ref().and_then(|entries| entries.get(key)).map(String::as_str) != value.as_str() {
                patch[field][key] = value.clone();
            }
        }
    }
    (!patch.is_null()).then_some(patch)
}

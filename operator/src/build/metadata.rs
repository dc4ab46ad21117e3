//! The metadata of a cluster's objects: the operator's own, and the labels and annotations from the spec.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};

use super::{labels, owner_reference};
use crate::crd::CustomMetadata;
use crate::model::names::{ANNOTATION_CUSTOM_KEYS, ANNOTATION_NAMESPACE, PVC};
use crate::validate::Desired;

/// Metadata of every object that a cluster owns.
pub(crate) fn metadata(desired: &Desired, object: &str, component: &str) -> ObjectMeta {
    let name = &desired.name;
    let mut metadata = ObjectMeta {
        name: Some(object.into()),
        namespace: Some(name.namespace.clone()),
        labels: Some(labels(name, component)),
        annotations: Some([(ANNOTATION_NAMESPACE.into(), name.namespace.clone())].into()),
        owner_references: Some(vec![owner_reference(name)]),
        ..ObjectMeta::default()
    };
    add_custom_metadata(&mut metadata, &desired.metadata);
    metadata
}

/// Metadata of the volumeClaimTemplate. The StatefulSet controller adds the cluster's label.
pub(super) fn pvc_template_metadata(desired: &Desired) -> ObjectMeta {
    let mut metadata = ObjectMeta { name: Some(PVC.into()), ..ObjectMeta::default() };
    add_custom_metadata(&mut metadata, &desired.pvc_metadata);
    metadata
}

pub(super) fn annotate(metadata: &mut ObjectMeta, key: &str, value: impl Into<String>) {
    metadata.annotations.get_or_insert_default().insert(key.into(), value.into());
}

pub(super) fn add_custom_metadata(metadata: &mut ObjectMeta, custom: &CustomMetadata) {
    let mut keys = BTreeMap::new();
    for (field, entries, target) in [
        ("labels", &custom.labels, &mut metadata.labels),
        ("annotations", &custom.annotations, &mut metadata.annotations),
    ] {
        if !entries.is_empty() {
            target.get_or_insert_default().extend(entries.clone());
            keys.insert(field, Vec::from_iter(entries.keys()));
        }
    }
    if !keys.is_empty() {
        annotate(metadata, ANNOTATION_CUSTOM_KEYS, json!(keys).to_string());
    }
}

/// The merge patch that gives an object the `wanted` labels and annotations, and removes those that an earlier spec set;
/// `None` if nothing differs. It is for objects that were not created by an apply, which would remove them by itself.
pub(crate) fn metadata_patch(wanted: &ObjectMeta, live: &ObjectMeta) -> Option<Value> {
    let recorded = live.annotations.as_ref().and_then(|annotations| annotations.get(ANNOTATION_CUSTOM_KEYS));
    let mut earlier: BTreeMap<String, Vec<String>> =
        recorded.and_then(|keys| serde_json::from_str(keys).ok()).unwrap_or_default();
    earlier.entry("annotations".into()).or_default().push(ANNOTATION_CUSTOM_KEYS.into());
    let mut patch = Value::Null;
    for (field, wanted, live) in
        [("labels", &wanted.labels, &live.labels), ("annotations", &wanted.annotations, &live.annotations)]
    {
        let keys = wanted.iter().flat_map(BTreeMap::keys);
        for key in keys.chain(earlier.get(field).into_iter().flatten()) {
            let [wanted, live] = [wanted, live].map(|entries| entries.as_ref()?.get(key));
            if live != wanted {
                patch[field][key] = json!(wanted);
            }
        }
    }
    (!patch.is_null()).then_some(patch)
}

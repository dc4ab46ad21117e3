//! The claim templates of the StatefulSet, and whether a PVC still matches the spec. docs: design/operator-rules.md, "Storage migration".

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{
    PersistentVolumeClaim, PersistentVolumeClaimSpec, VolumeResourceRequirements,
};
use kube::ResourceExt;
use serde_json::{Value, json};

use super::content_hash;
use super::metadata::{annotate, metadata_patch, pvc_template_metadata};
use super::parts::{quantities, words};
use crate::crd::{RawObject, Storage};
use crate::model::names::{ANNOTATION_APPLIED, ANNOTATION_STORAGE, LABEL_CLUSTER};
use crate::model::observation::{PvcTemplate, StorageChange};
use crate::validate::{Desired, Part, parse_quantity};

/// The names of claim templates.
pub(crate) fn names(templates: &[RawObject]) -> BTreeSet<String> {
    let name = |template: &RawObject| Some(template.get("metadata")?["name"].as_str()?.to_owned());
    templates.iter().filter_map(name).collect()
}

/// The names of the application's claims in a StatefulSet.
pub(crate) fn live_names(live: &PvcTemplate) -> BTreeSet<String> {
    live.application
        .iter()
        .filter_map(|template| Some(template["metadata"]["name"].as_str()?.to_owned()))
        .collect()
}

/// `volumeClaimTemplates`: the member's, then the application's. Those of an `existing` StatefulSet are immutable.
pub(super) fn templates(desired: &Desired, existing: Option<&PvcTemplate>) -> Vec<Value> {
    let PvcTemplate { size, storage_class, metadata, application } =
        existing.cloned().unwrap_or_else(|| from_spec(desired));
    let spec = PersistentVolumeClaimSpec {
        access_modes: words(&["ReadWriteOnce"]),
        resources: Some(VolumeResourceRequirements {
            requests: quantities(&[("storage", &size)]),
            limits: None,
        }),
        storage_class_name: storage_class,
        ..PersistentVolumeClaimSpec::default()
    };
    let own = PersistentVolumeClaim { metadata, spec: Some(spec), status: None };
    std::iter::once(json!(own)).chain(application).collect()
}

fn from_spec(desired: &Desired) -> PvcTemplate {
    // The plan applies the policies to each PVC; the StatefulSet itself always keeps every PVC.
    let Storage {
        size,
        storage_class_name,
        metadata: _,
        when_scaled: _,
        when_deleted: _,
        replace_lost: _,
        auto_grow: _,
    } = &desired.spec.storage;
    let mut metadata = pvc_template_metadata(desired);
    annotate(&mut metadata, ANNOTATION_STORAGE, storage_record(desired));
    let application =
        desired.spec.volume_claim_templates.iter().map(|claim| application_template(desired, claim));
    PvcTemplate {
        size: size.clone(),
        storage_class: storage_class_name.clone(),
        metadata,
        application: application.collect(),
    }
}

/// A claim template of the application. It has the hash of what the user wrote, because the API server fills in defaults.
fn application_template(desired: &Desired, claim: &RawObject) -> Value {
    let mut template = json!(claim);
    for (field, common) in
        [("labels", &desired.metadata.labels), ("annotations", &desired.metadata.annotations)]
    {
        for (key, value) in common {
            let entry = &mut template["metadata"][field][key];
            if entry.is_null() {
                *entry = value.clone().into();
            }
        }
    }
    template["metadata"]["annotations"][ANNOTATION_APPLIED] = content_hash(&json!(claim)).into();
    template
}

/// Whether a StatefulSet would create PVCs that cannot be patched to match the spec.
pub(crate) fn are_templates_outdated(desired: &Desired, live: &PvcTemplate) -> bool {
    let hashes = |templates: &[Value]| -> Vec<Value> {
        templates
            .iter()
            .map(|template| template["metadata"]["annotations"][ANNOTATION_APPLIED].clone())
            .collect()
    };
    live.storage_class != desired.spec.storage.storage_class_name
        || parse_quantity(&live.size) > Some(desired.storage_bytes)
        // A move to smaller volumes was reverted, perhaps in a class that cannot expand them again.
        || (desired.has_spare && parse_quantity(&live.size) < Some(desired.storage_bytes))
        || hashes(&live.application) != hashes(&from_spec(desired).application)
}

/// Whether a StatefulSet creates the members' PVCs without some label or annotation of the spec.
pub(crate) fn is_metadata_outdated(desired: &Desired, live: &PvcTemplate) -> bool {
    metadata_patch(&pvc_template_metadata(desired), &live.metadata).is_some()
}

/// The value of [`ANNOTATION_STORAGE`].
fn storage_record(desired: &Desired) -> String {
    let storage = &desired.spec.storage;
    format!("{}/{}", storage.size, storage.storage_class_name.as_deref().unwrap_or_default())
}

/// The edit of `spec.storage` that a member's PVC cannot follow.
///
/// A mere difference from the spec is no reason to give up a volume: a user may have expanded the PVC, or created it in
/// another class. So the spec is also compared with the one that the PVC last agreed with.
pub(crate) fn storage_change(desired: &Desired, pvc: &PersistentVolumeClaim) -> Option<StorageChange> {
    if desired.is_invalid(Part::Storage) {
        return None;
    }
    let (former_size, former_class) = pvc.annotations().get(ANNOTATION_STORAGE)?.split_once('/')?;
    let spec = pvc.spec.as_ref()?;
    let requested = &spec.resources.as_ref()?.requests.as_ref()?.get("storage")?.0;
    let is_larger = |size: &str| parse_quantity(size) > Some(desired.storage_bytes);
    if is_larger(former_size) && is_larger(requested) {
        return Some(StorageChange::SmallerSize);
    }
    let wanted = &desired.spec.storage.storage_class_name;
    let is_edited = wanted.as_deref().unwrap_or_default() != former_class;
    // A spec without a class accepts any volume that exists.
    let is_acceptable =
        spec.storage_class_name == *wanted || (wanted.is_none() && spec.volume_name.is_some());
    (is_edited && !is_acceptable).then_some(StorageChange::OtherClass)
}

/// The ordinal of a PVC that was created from a claim template which the spec has changed since.
pub(crate) fn ordinal_if_outdated(desired: &Desired, pvc: &PersistentVolumeClaim) -> Option<u32> {
    let name = pvc.name_any();
    if let Some(ordinal) = desired.name.ordinal_of_pvc(&name) {
        return storage_change(desired, pvc).map(|_| ordinal);
    }
    let hash = pvc.annotations().get(ANNOTATION_APPLIED)?;
    desired.spec.volume_claim_templates.iter().find_map(|claim| {
        let pod = name.strip_prefix(claim.get("metadata")?["name"].as_str()?)?.strip_prefix('-')?;
        desired.name.ordinal_of_pod(pod).filter(|_| *hash != content_hash(&json!(claim)))
    })
}

/// The merge patch for the metadata of a member's PVC; `None` if it is up to date.
pub(crate) fn pvc_patch(desired: &Desired, pvc: &PersistentVolumeClaim) -> Option<Value> {
    let mut wanted = pvc_template_metadata(desired);
    wanted.labels.get_or_insert_default().insert(LABEL_CLUSTER.into(), desired.name.name.clone());
    if !desired.is_invalid(Part::Storage) && storage_change(desired, pvc).is_none() {
        annotate(&mut wanted, ANNOTATION_STORAGE, storage_record(desired));
    }
    metadata_patch(&wanted, &pvc.metadata)
}

//! Generates the parts of the kustomize component in `manifests/kustomize` that follow from the CRD.
//!
//! kustomize knows where a StatefulSet refers to other objects, and how a patch merges its lists. For a custom resource it
//! must be told both (docs: design/tools.md, "Kustomize").

use serde_json::{Map, Value, json};

use super::olm::GENERATED_HEADER;
use super::to_yaml;
use crate::crd::classified_definition;

/// References in a pod's spec, as kustomize has them for a StatefulSet: the kind that is named, and the field.
const POD_REFERENCES: &[(&str, &str)] = &[
    ("ConfigMap", "containers/env/valueFrom/configMapKeyRef/name"),
    ("ConfigMap", "containers/envFrom/configMapRef/name"),
    ("ConfigMap", "initContainers/env/valueFrom/configMapKeyRef/name"),
    ("ConfigMap", "initContainers/envFrom/configMapRef/name"),
    ("ConfigMap", "volumes/configMap/name"),
    ("ConfigMap", "volumes/projected/sources/configMap/name"),
    ("Secret", "containers/env/valueFrom/secretKeyRef/name"),
    ("Secret", "containers/envFrom/secretRef/name"),
    ("Secret", "initContainers/env/valueFrom/secretKeyRef/name"),
    ("Secret", "initContainers/envFrom/secretRef/name"),
    ("Secret", "volumes/secret/secretName"),
    ("Secret", "volumes/projected/sources/secret/name"),
    ("Secret", "imagePullSecrets/name"),
    ("ServiceAccount", "serviceAccountName"),
    ("PersistentVolumeClaim", "volumes/persistentVolumeClaim/claimName"),
    ("PriorityClass", "priorityClassName"),
];

/// The generated files: their paths in the repository, and their content.
pub(super) fn files() -> Vec<(&'static str, String)> {
    let definition = json!(classified_definition());
    let spec = &definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"];
    let file = |content: Value| format!("{GENERATED_HEADER}{}", to_yaml(&content));
    vec![
        ("manifests/kustomize/fields.yaml", file(transformer_configuration(spec))),
        ("manifests/kustomize/schema/openapi.yaml", file(openapi(spec))),
    ]
}

fn field(path: &str) -> Value {
    json!({ "group": "synod.dev", "kind": "PaxosCluster", "path": path })
}

/// The fields that kustomize's transformers change. They find the images of containers by themselves.
fn transformer_configuration(spec: &Value) -> Value {
    let mut replicas = field("spec/replicas");
    replicas["create"] = json!(true);
    // Labels and annotations are not created, because a log without a template would get an invalid one.
    json!({
        "nameReference": name_references(spec),
        "images": [field("spec/image")],
        "replicas": [replicas],
        "commonLabels": [field("spec/template/metadata/labels")],
        "templateLabels": [field("spec/template/metadata/labels")],
        "commonAnnotations": [field("spec/template/metadata/annotations")],
    })
}

/// For each kind of object, the fields that name one.
fn name_references(spec: &Value) -> Vec<Value> {
    let mut references: Vec<(&str, String)> = vec![
        ("ServiceAccount", "spec/access/grants/serviceAccounts".into()),
        ("StorageClass", "spec/storage/storageClassName".into()),
        ("StorageClass", "spec/volumeClaimTemplates/spec/storageClassName".into()),
    ];
    references
        .extend(POD_REFERENCES.iter().map(|(kind, path)| (*kind, format!("spec/template/spec/{path}"))));
    references.extend(secret_fields(spec, "spec").into_iter().map(|path| ("Secret", path)));
    references.sort();

    let mut kinds = vec![json!({
        "group": "synod.dev",
        "kind": "PaxosCluster",
        "fieldSpecs": [
            { "kind": "HorizontalPodAutoscaler", "path": "spec/scaleTargetRef/name" },
            { "kind": "PaxosRecovery", "path": "spec/clusterRef/name" },
        ],
    })];
    for same_kind in references.chunk_by(|a, b| a.0 == b.0) {
        let fields: Vec<Value> = same_kind.iter().map(|(_, path)| field(path)).collect();
        kinds.push(json!({ "kind": same_kind[0].0, "version": "v1", "fieldSpecs": fields }));
    }
    kinds
}

/// The paths of the fields at or below `path` that name a Secret. By convention, their names end in `secretName`.
fn secret_fields(schema: &Value, path: &str) -> Vec<String> {
    if path.to_lowercase().ends_with("secretname") {
        return vec![path.to_owned()];
    }
    let mut paths = Vec::new();
    for (name, property) in properties(schema.get("items").unwrap_or(schema)) {
        paths.extend(secret_fields(property, &format!("{path}/{name}")));
    }
    paths
}

/// The schema for strategic merge patches. That of the pod template is built into kustomize.
fn openapi(spec: &Value) -> Value {
    let mut spec = merge_keys(spec).unwrap_or_default();
    spec["properties"]["template"] = json!({ "$ref": "#/definitions/io.k8s.api.core.v1.PodTemplateSpec" });
    json!({ "definitions": { "dev.synod.v1alpha1.PaxosCluster": {
        "x-kubernetes-group-version-kind": [{ "group": "synod.dev", "version": "v1alpha1", "kind": "PaxosCluster" }],
        "properties": { "spec": spec },
    }}})
}

/// Reduces a schema to the lists that server-side apply merges by a key, so that a patch merges them in the same way.
/// `None` if it has no such list.
fn merge_keys(schema: &Value) -> Option<Value> {
    if let Some(key) = schema["x-kubernetes-list-map-keys"].get(0) {
        let items = merge_keys(&schema["items"]).unwrap_or_else(|| json!({ "type": "object" }));
        return Some(json!({
            "type": "array",
            "items": items,
            "x-kubernetes-patch-merge-key": key,
            "x-kubernetes-patch-strategy": "merge",
        }));
    }
    let kept: Map<String, Value> = properties(schema)
        .filter_map(|(name, property)| Some((name.clone(), merge_keys(property)?)))
        .collect();
    (!kept.is_empty()).then(|| json!({ "properties": kept }))
}

fn properties(schema: &Value) -> impl Iterator<Item = (&String, &Value)> {
    schema["properties"].as_object().into_iter().flatten()
}

//! Rewrites the `managedFields` of a StatefulSet, so that the next apply leaves exactly the template of the spec.
//!
//! For example, `kubectl rollout undo` brings back a variable of the previous release. kubectl then owns that variable, and
//! no apply of the operator would ever remove it. docs: design/operator-rules.md, "Writing the StatefulSet".

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ManagedFieldsEntry, ObjectMeta};
use serde_json::Value;

use super::api::owns_template;
use crate::model::names::FIELD_MANAGER;

/// The annotation of `kubectl rollout restart`, which is the one part of the template that others may set.
const RESTARTED_AT: &str = "f:kubectl.kubernetes.io/restartedAt";

/// The managed fields with the operator's apply as the owner of the template; `None` if they need no change.
pub(super) fn take_over(meta: ObjectMeta) -> Option<Vec<ManagedFieldsEntry>> {
    let before = meta.managed_fields?;
    let mut entries = before.clone();
    // Before the first apply, the operator owns the template through its create, which counts as an update.
    let applied = entries.iter().position(|entry| is_own(entry, "Apply"));
    let created = entries.iter().position(|entry| is_own(entry, "Update") && owns_template(entry));
    let position = applied.or(created)?;
    let mut own = entries.remove(position);
    own.operation = Some("Apply".into());
    for other in &mut entries {
        if let Some(fields) = release_template(other) {
            add_fields(&mut own.fields_v1.as_mut()?.0["f:spec"]["f:template"], fields);
        }
    }
    entries.insert(position, own);
    (entries != before).then_some(entries)
}

fn is_own(entry: &ManagedFieldsEntry, operation: &str) -> bool {
    entry.manager.as_deref() == Some(FIELD_MANAGER)
        && entry.operation.as_deref() == Some(operation)
        && entry.subresource.as_deref().unwrap_or_default().is_empty()
}

/// Removes the fields of the template from an entry, except for [`RESTARTED_AT`], and returns them.
fn release_template(entry: &mut ManagedFieldsEntry) -> Option<Value> {
    let spec = entry.fields_v1.as_mut()?.0.get_mut("f:spec")?;
    let mut template = spec.as_object_mut()?.remove("f:template")?;
    let annotations = template.pointer_mut("/f:metadata/f:annotations").and_then(Value::as_object_mut);
    if let Some(restart) = annotations.and_then(|annotations| annotations.remove(RESTARTED_AT)) {
        spec["f:template"]["f:metadata"]["f:annotations"][RESTARTED_AT] = restart;
    }
    Some(template)
}

/// The union of two sets of fields, each a tree of objects.
fn add_fields(target: &mut Value, fields: Value) {
    match (target.as_object_mut(), fields) {
        (Some(children), Value::Object(more)) => {
            for (key, child) in more {
                add_fields(children.entry(key).or_insert(Value::Null), child);
            }
        }
        (_, fields) => *target = fields,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn entry(manager: &str, operation: &str, fields: Value) -> Value {
        json!({ "manager": manager, "operation": operation, "apiVersion": "apps/v1", "time": "2026-01-02T03:04:05Z",
            "fieldsType": "FieldsV1", "fieldsV1": fields })
    }

    fn converted_fields(entries: &[Value]) -> Option<Value> {
        let meta = serde_json::from_value(json!({ "managedFields": entries })).unwrap();
        take_over(meta).map(|fields| serde_json::to_value(fields).unwrap())
    }

    /// The API server accepts an entry only as a whole: only the operation may change, and
    /// entries of others stay.
    #[test]
    fn creation_of_a_set_becomes_an_apply_once() {
        let whole = json!({ "f:spec": { "f:replicas": {}, "f:template": { "f:spec": {} } } });
        let mut status = entry("kube-controller-manager", "Update", json!({ "f:status": {} }));
        status["subresource"] = "status".into();
        let created_set = entry(FIELD_MANAGER, "Update", whole.clone());
        let applied = entry(FIELD_MANAGER, "Apply", whole.clone());
        assert_eq!(converted_fields(&[status.clone(), created_set]), Some(json!([status, applied])));
        let resized = entry(FIELD_MANAGER, "Update", json!({ "f:spec": { "f:replicas": {} } }));
        assert_eq!(converted_fields(&[applied, resized.clone()]), None);
        assert_eq!(converted_fields(&[resized, entry("kubectl", "Update", whole)]), None);
        assert_eq!(converted_fields(&[]), None);
    }

    #[test]
    fn template_fields_of_others_are_taken_over_except_for_a_restart() {
        let fields = |annotations: Value, spec: Option<Value>| {
            let mut template = json!({ "f:metadata": { "f:annotations": annotations } });
            if let Some(spec) = spec {
                template["f:spec"] = spec;
            }
            json!({ "f:spec": { "f:template": template } })
        };
        let before = [
            entry(FIELD_MANAGER, "Apply", fields(json!({ "f:a": {} }), Some(json!({ "f:volumes": {} })))),
            entry(
                "kubectl",
                "Update",
                fields(json!({ "f:b": {}, RESTARTED_AT: {} }), Some(json!({ "f:hostname": {} }))),
            ),
        ];
        let all = fields(json!({ "f:a": {}, "f:b": {} }), Some(json!({ "f:volumes": {}, "f:hostname": {} })));
        let after = [
            entry(FIELD_MANAGER, "Apply", all),
            entry("kubectl", "Update", fields(json!({ RESTARTED_AT: {} }), None)),
        ];
        assert_eq!(converted_fields(&before), Some(json!(after)));
        assert_eq!(converted_fields(&after), None);
    }
}

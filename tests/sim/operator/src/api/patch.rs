//! Patch semantics, admission checks and error responses of the API server.

use serde_json::{Map, Value, json};

/// An error response of the API server.
pub fn error_response(code: u16, message: &str) -> Value {
    let reason = match code {
        403 => "Forbidden",
        404 => "NotFound",
        409 => "Conflict",
        422 => "Invalid",
        429 => "TooManyRequests",
        _ => "Unknown",
    };
    json!({
        "kind": "Status", "apiVersion": "v1", "status": "Failure",
        "code": code, "message": message, "reason": reason,
    })
}

/// Splits a path into that of the object and the subresource, if any.
pub(super) fn split_subresource(path: &str) -> (&str, Option<&str>) {
    for sub in ["status", "eviction"] {
        if let Some(object) = path.strip_suffix(&format!("/{sub}")) {
            return (object, Some(sub));
        }
    }
    (path, None)
}

/// Sets the first generation. Only objects with a spec have one.
pub(super) fn set_first_generation(object: &mut Value) {
    if !object["spec"].is_null() {
        object["metadata"]["generation"] = 1.into();
    }
}

/// Whether an object has finalizers, which delay its deletion.
pub(super) fn has_finalizers(object: &Value) -> bool {
    object["metadata"]["finalizers"].as_array().is_some_and(|all| !all.is_empty())
}

/// Whether this change removes the last finalizer of a terminating object.
pub(super) fn completes_deletion(live: &Value, next: &Value) -> bool {
    has_finalizers(live) && !has_finalizers(next) && !next["metadata"]["deletionTimestamp"].is_null()
}

/// Rejects a StatefulSet with an update strategy that contradicts itself. Source: `ValidateStatefulSetSpec` of Kubernetes.
pub(super) fn check_strategy(object: &Value) -> Result<(), (u16, String)> {
    let strategy = &object["spec"]["updateStrategy"];
    if strategy["type"] == "OnDelete" && !strategy["rollingUpdate"].is_null() {
        return Err((422, "rollingUpdate: only allowed for updateStrategy 'RollingUpdate'".into()));
    }
    Ok(())
}

/// Rejects a write that names a version other than the current one.
pub(super) fn check_version(live: &Value, body: &Value) -> Result<(), (u16, String)> {
    let wanted = &body["metadata"]["resourceVersion"];
    if wanted.is_string() && *wanted != live["metadata"]["resourceVersion"] {
        return Err((409, "another resourceVersion".into()));
    }
    Ok(())
}

/// Records who created an object. The creation counts as an update, so that fields that a later
/// apply leaves out stay.
pub(super) fn record_creation(object: &mut Value, query: &str) {
    let manager = query.split('&').find_map(|q| q.strip_prefix("fieldManager="));
    if let Some(manager) = manager {
        let fields = json!({ "f:spec": { "f:template": {} } });
        object["metadata"]["managedFields"] = json!([{ "manager": manager, "operation": "Update", "fieldsType": "FieldsV1", "fieldsV1": fields }]);
    }
}

/// Whether a patch records the creation of an object as an apply.
pub(super) fn records_apply(patch: &Value) -> bool {
    let fields = patch["metadata"]["managedFields"].as_array();
    fields.into_iter().flatten().any(|entry| entry["operation"] == "Apply")
}

/// Server-side apply: merges `body` into the live object, and removes the fields that only the previous apply had.
pub(super) fn apply_fields(live: &mut Value, body: &Value, before: &Value) {
    let (Some(fields), Some(wanted)) = (live.as_object_mut(), body.as_object()) else {
        *live = body.clone();
        return;
    };
    for (key, value) in wanted {
        if key == "resourceVersion" {
            continue;
        }
        let slot = fields.entry(key.clone()).or_insert_with(|| match value {
            Value::Object(_) => Value::Object(Map::new()),
            _ => Value::Null,
        });
        apply_fields(slot, value, &before[key]);
    }
    for key in before.as_object().into_iter().flatten().map(|(key, _)| key) {
        if !wanted.contains_key(key) {
            fields.remove(key);
        }
    }
}

/// Applies a merge patch to an object (RFC 7396).
pub fn merge_patch(target: &mut Value, patch: &Value) {
    let Some(patch) = patch.as_object() else {
        *target = patch.clone();
        return;
    };
    if !target.is_object() {
        *target = json!({});
    }
    let Some(fields) = target.as_object_mut() else { return };
    for (key, value) in patch {
        if value.is_null() {
            fields.remove(key);
        } else {
            merge_patch(fields.entry(key.clone()).or_insert(Value::Null), value);
        }
    }
}

//! The MutatingAdmissionPolicy that adds the proxy to labelled pods. Its CEL is generated from the parts that
//! `kubectl synod inject` uses. docs: design/clients.md, "The proxy".

use serde_json::{Value, json};

use super::{CLUSTER_NAME, SIDECAR_IMAGE, cluster_scoped_metadata};
use crate::build::proxy::{CPU_LIMIT, HOST_NETWORK_CONFLICT, Proxy, socket_volume};
use crate::build::{UID, socket_mount};
use crate::model::names::{LABEL_LOG, LABEL_LOG_NAMESPACE, LABEL_LOOPBACK, LogRef, PORT_LOOPBACK};

/// Stand-ins for the log's namespace and name in the parts, and the CEL variables that replace them.
const PLACEHOLDERS: [(&str, &str); 2] =
    [("<namespace>", "variables.logNamespace"), ("<name>", "variables.logName")];

/// The policy and its binding.
pub(super) fn objects() -> [Value; 2] {
    let metadata = cluster_scoped_metadata(CLUSTER_NAME);
    let labels = "object.metadata.labels";
    let is_not_injected =
        format!("!object.spec.?volumes.orValue([]).exists(v, v.name == {:?})", socket_volume().name);
    // A mutating policy can reject a pod only by failing. The lookup of a missing key fails, and its error quotes the key.
    let has_loopback = format!(
        "string({labels}[?'{LABEL_LOOPBACK}'].orValue('')) == 'true' && \
         (object.spec.?hostNetwork.orValue(false) == false || string({labels}['{HOST_NETWORK_CONFLICT}']) == '')"
    );
    let policy = json!({
        // A pod that starts without its proxy would fail in a way that is much harder to diagnose.
        "failurePolicy": "Fail",
        "reinvocationPolicy": "Never",
        "matchConstraints": {
            "objectSelector": { "matchExpressions": [{ "key": LABEL_LOG, "operator": "Exists" }] },
            "resourceRules": [{ "apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"] }],
        },
        "matchConditions": [{ "name": "not-injected-yet", "expression": is_not_injected }],
        "variables": [
            { "name": "logName", "expression": format!("string({labels}['{LABEL_LOG}'])") },
            {
                "name": "logNamespace",
                "expression": format!("string({labels}[?'{LABEL_LOG_NAMESPACE}'].orValue(request.namespace))"),
            },
            { "name": "hasLoopback", "expression": has_loopback },
        ],
        "mutations": [{ "patchType": "JSONPatch", "jsonPatch": { "expression": patch_expression() } }],
    });
    let binding = json!({ "policyName": CLUSTER_NAME });
    [("MutatingAdmissionPolicy", policy), ("MutatingAdmissionPolicyBinding", binding)].map(|(kind, spec)| {
        json!({ "apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, "metadata": metadata, "spec": spec })
    })
}

/// One JSON patch. The application's containers come first, since adding the proxy shifts the init containers.
fn patch_expression() -> String {
    let [namespace, name] = PLACEHOLDERS.map(|(placeholder, _)| placeholder.to_owned());
    let proxy = Proxy { log: LogRef { namespace, name }, alias: None, loopback_port: None };
    let with_loopback = Proxy { loopback_port: Some(PORT_LOOPBACK), ..proxy.clone() };
    let mut parts = Vec::new();
    for list in ["containers", "initContainers"] {
        // Kubernetes 1.34 has no `flatten`, so each operation needs its own pass over the containers.
        let mut for_each = |condition: &str, path: &str, value: &str| {
            let operation = add(&format!("'/spec/{list}/' + string(i) + '/{path}'"), value);
            parts.push(format!(
                "object.spec.?{list}.orValue([]).transformList(i, c, {condition}, {operation})"
            ));
        };
        for_each("!has(c.env)", "env", "[]");
        for variable in with_loopback.variables().iter().rev() {
            let is_undefined = format!("!c.?env.orValue([]).exists(e, e.name == {:?})", variable.name);
            let only_if = if proxy.variables().contains(variable) { "" } else { "variables.hasLoopback && " };
            for_each(&format!("{only_if}{is_undefined}"), "env/0", &to_cel(&json!(variable)));
        }
        for_each("!has(c.volumeMounts)", "volumeMounts", "[]");
        for_each("true", "volumeMounts/-", &to_cel(&json!(socket_mount())));
    }
    for list in ["volumes", "initContainers"] {
        parts.push(format!("(has(object.spec.{list}) ? [] : [{}])", add(&format!("'/spec/{list}'"), "[]")));
    }
    for volume in [socket_volume(), proxy.credentials_volume()] {
        parts.push(format!("[{}]", add("'/spec/volumes/-'", &to_cel(&json!(volume)))));
    }
    parts.push(format!(
        "[{}]",
        add("'/spec/initContainers/0'", &to_cel(&json!(proxy.container(SIDECAR_IMAGE))))
    ));
    for (condition, path, value) in [
        ("variables.hasLoopback", "env/-", json!(with_loopback.port_variable())),
        ("object.spec.?securityContext.?runAsUser.orValue(1) == 0", "securityContext/runAsUser", json!(UID)),
        (
            "object.spec.containers.all(c, c.?resources.?limits.?cpu.hasValue())",
            "resources/limits/cpu",
            json!(CPU_LIMIT),
        ),
    ] {
        let operation = add(&format!("'/spec/initContainers/0/{path}'"), &to_cel(&value));
        parts.push(format!("({condition} ? [{operation}] : [])"));
    }
    parts.join(" +\n")
}

/// A JSON patch operation, from two CEL expressions.
fn add(path: &str, value: &str) -> String {
    format!("JSONPatch{{op: 'add', path: {path}, value: {value}}}")
}

/// A CEL literal. Kubernetes requires all values of a map literal to have one type, hence `dyn`.
fn to_cel(value: &Value) -> String {
    match value {
        Value::Object(fields) => {
            let fields = fields.iter().map(|(key, field)| format!("{key:?}: dyn({})", to_cel(field)));
            format!("{{{}}}", fields.collect::<Vec<_>>().join(", "))
        }
        Value::Array(items) => format!("[{}]", items.iter().map(to_cel).collect::<Vec<_>>().join(", ")),
        scalar => PLACEHOLDERS.iter().fold(scalar.to_string(), |text, (placeholder, variable)| {
            text.replace(placeholder, &format!("\" + {variable} + \""))
        }),
    }
}

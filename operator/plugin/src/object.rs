//! A PaxosCluster as the API server has returned it.

use kube::api::ObjectMeta;
use serde::Deserialize;
use serde_json::Value;
use synod_operator::crd::{Condition, ConditionType, PaxosClusterSpec, PaxosClusterStatus, RestoreStatus};

use super::PluginError;

/// Commands decide by the typed fields. What they copy to another object or print as JSON comes from `manifest`, so that it
/// keeps the fields that this plugin does not know, and gains no defaults.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(try_from = "Value")]
pub(crate) struct ClusterObject {
    pub(crate) metadata: ObjectMeta,
    /// Empty until an operator has reconciled the object.
    pub(crate) status: PaxosClusterStatus,
    pub(crate) manifest: Value,
}

impl TryFrom<Value> for ClusterObject {
    type Error = String;

    fn try_from(manifest: Value) -> Result<ClusterObject, String> {
        let unreadable = |error| format!("the PaxosCluster cannot be read ({error}): upgrade this plugin");
        let metadata = Option::deserialize(&manifest["metadata"]).map_err(unreadable)?.unwrap_or_default();
        let status = Option::deserialize(&manifest["status"]).map_err(unreadable)?.unwrap_or_default();
        Ok(ClusterObject { metadata, status, manifest })
    }
}

impl ClusterObject {
    pub(crate) fn name(&self) -> &str {
        self.metadata.name.as_deref().unwrap_or_default()
    }

    pub(crate) fn namespace(&self) -> &str {
        self.metadata.namespace.as_deref().unwrap_or_default()
    }

    pub(crate) fn uid(&self) -> &str {
        self.metadata.uid.as_deref().unwrap_or_default()
    }

    pub(crate) fn annotation(&self, key: &str) -> Option<&str> {
        self.metadata.annotations.as_ref()?.get(key).map(String::as_str)
    }

    /// The spec is parsed only on demand, because `why` must also explain one that the operator cannot read.
    pub(crate) fn spec(&self) -> Result<PaxosClusterSpec, PluginError> {
        Ok(PaxosClusterSpec::deserialize(&self.manifest["spec"])?)
    }

    /// A field of the spec as the user wrote it; null if it is absent.
    pub(crate) fn raw_spec(&self, field: &str) -> &Value {
        &self.manifest["spec"][field]
    }

    /// A field of the status as the operator wrote it; null if it is absent.
    pub(crate) fn raw_status(&self, field: &str) -> &Value {
        &self.manifest["status"][field]
    }

    /// Fails if the operator would start no pod, and take no step.
    pub(crate) fn ensure_running(&self, name: &str) -> Result<(), PluginError> {
        let spec = self.spec()?;
        if spec.paused || spec.replicas == 0 {
            let why =
                format!("{name} is paused or hibernated: set spec.paused to false and spec.replicas above 0");
            return Err(PluginError::Rejected(why));
        }
        Ok(())
    }

    /// Whether an operator has reconciled the current spec.
    pub(crate) fn is_reconciled(&self) -> bool {
        self.status.observed_generation == self.metadata.generation
    }

    /// Whether the operator has recorded a log.
    pub(crate) fn has_log(&self) -> bool {
        self.status.cluster_id.is_some()
    }

    /// The restore, with empty fields if there is none.
    pub(crate) fn restore(&self) -> RestoreStatus {
        self.status.restore.clone().unwrap_or_default()
    }

    pub(crate) fn condition(&self, kind: ConditionType) -> Option<&Condition> {
        self.status.conditions.iter().find(|condition| condition.type_ == kind.as_str())
    }

    /// Whether a condition holds for the current spec.
    pub(crate) fn is(&self, kind: ConditionType) -> bool {
        self.is_reconciled() && self.condition(kind).is_some_and(is_true)
    }
}

pub(crate) fn is_true(condition: &Condition) -> bool {
    condition.status == "True"
}

/// An object from a manifest whose conditions may lack their time.
#[cfg(test)]
pub(crate) fn example(mut manifest: Value) -> ClusterObject {
    let conditions = manifest.pointer_mut("/status/conditions").and_then(Value::as_array_mut);
    for condition in conditions.into_iter().flatten() {
        condition["lastTransitionTime"] = "2026-12-01T10:00:00Z".into();
    }
    ClusterObject::try_from(manifest).expect("a valid example")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn status_of_a_newer_operator_names_the_remedy() {
        let newer = json!({ "status": { "leftoverPVCs": [{ "name": "a", "reason": "OfANewerOperator" }] } });
        assert!(ClusterObject::try_from(newer).unwrap_err().ends_with("upgrade this plugin"));
    }

    #[test]
    fn unreadable_spec_does_not_hide_the_status() {
        let object = example(json!({ "spec": { "replicas": "many" }, "status": { "leader": "shop-1" } }));
        assert!(object.spec().is_err());
        assert_eq!(object.status.leader.as_deref(), Some("shop-1"));
    }
}

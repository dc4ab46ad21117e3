//! Invariants of a move to another storage class or to smaller volumes.

use serde_json::Value;
use synod_operator::model::names::MemberId;
use synod_operator::validate::parse_quantity;

use super::{Invariants, StateBeforeRequest};
use crate::operator::ReadHorizon;

/// Whether a PVC has another class than the spec names, or a larger size.
pub(super) fn differs_from(spec: &Value, pvc: &Value) -> bool {
    let class = &spec["storage"]["storageClassName"];
    let bytes = |size: &Value| size.as_str().and_then(parse_quantity);
    (class.is_string() && *class != pvc["spec"]["storageClassName"])
        || bytes(&pvc["spec"]["resources"]["requests"]["storage"]) > bytes(&spec["storage"]["size"])
}

impl Invariants {
    /// Whether a member with an intact disk may go: its volume or its vote is not wanted, and the log keeps as many voters as the
    /// user has asked for.
    pub(super) fn has_substitute(
        &self,
        seen: &ReadHorizon,
        before: &StateBeforeRequest,
        member: MemberId,
        pvc: &Value,
    ) -> bool {
        let remaining = before.voters.iter().filter(|voter| **voter != member).count() as u64;
        self.specs_since(seen.since).filter(|spec| !spec.is_null()).any(|spec| {
            let most = spec["maxVoters"].as_u64().unwrap_or(7);
            let is_unwanted = differs_from(spec, pvc) || before.voters.len() as u64 > most;
            is_unwanted && remaining >= spec["replicas"].as_u64().unwrap_or(0).min(most)
        })
    }
}

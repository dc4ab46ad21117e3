//! The members' memory budget, which follows from `spec.resources` (docs: design/clients.md, "Container memory").

use serde_json::Value;

use super::{Invalid, parse_quantity};
use crate::crd::Resources;

/// What the sidecar requests without `spec.resources`. It yields the budget that a member has by default.
pub(crate) const DEFAULT_MEMORY_REQUEST_MIB: u64 = 256;
/// The budget is one part in this many. The rest is for the buffers that bursts fill, and for the page cache, which the kernel
/// counts against the container.
const BUDGET_DIVISOR: u64 = 4;
/// What even a small container must leave outside the budget: under ordinary load, a member uses up to 110 MiB more.
const MIN_HEADROOM_MIB: u64 = 128;
/// A member does not start with less.
const MIN_BUDGET_MIB: u64 = 8;

/// The budget in MiB.
pub(super) fn budget_mib(resources: Option<&Resources>) -> Result<u64, Invalid> {
    let limit = memory_mib(resources, "limits", "resources.limits.memory")?;
    let request = memory_mib(resources, "requests", "resources.requests.memory")?;
    let memory = limit.or(request).unwrap_or(DEFAULT_MEMORY_REQUEST_MIB);
    let budget = (memory / BUDGET_DIVISOR).min(memory.saturating_sub(MIN_HEADROOM_MIB));
    Ok(budget.max(MIN_BUDGET_MIB))
}

/// The memory of `limits` or `requests`. `None` if it is missing or 0, which Kubernetes treats alike.
fn memory_mib(
    resources: Option<&Resources>,
    kind: &str,
    field: &'static str,
) -> Result<Option<u64>, Invalid> {
    let text = match resources.and_then(|resources| resources.get(kind)?.get("memory")) {
        None | Some(Value::Null) => return Ok(None),
        Some(Value::String(text)) => text.clone(),
        Some(number) => number.to_string(),
    };
    match parse_quantity(&text) {
        Some(0) => Ok(None),
        Some(bytes) => Ok(Some(bytes >> 20)),
        None => Err(Invalid::Malformed { field, value: text, hint: "it must be a quantity, such as 1Gi" }),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn budget(request: Value, limit: Value) -> Result<u64, Invalid> {
        budget_mib(json!({ "requests": { "memory": request }, "limits": { "memory": limit } }).as_object())
    }

    #[test]
    fn the_limit_counts_before_the_request() {
        assert_eq!(budget(json!("512Mi"), json!("2Gi")).unwrap(), 512);
        assert_eq!(budget(json!("512Mi"), json!(1 << 30)).unwrap(), 256);
        assert_eq!(budget(json!("512Mi"), json!(null)).unwrap(), 128);
        assert_eq!(budget(json!("512Mi"), json!("0")).unwrap(), 128);
        assert_eq!(budget(json!(null), json!(null)).unwrap(), 64);
    }

    #[test]
    fn a_small_container_keeps_its_headroom_and_gets_a_valid_budget() {
        for (limit, expected) in [("192Mi", 48), ("150Mi", 22), ("128Mi", 8), ("500m", 8)] {
            assert_eq!(budget(json!(null), json!(limit)).unwrap(), expected, "{limit}");
        }
    }

    #[test]
    fn a_malformed_quantity_is_named() {
        let error = budget(json!("1GB"), json!("2Gi")).unwrap_err().to_string();
        assert!(error.starts_with("spec.resources.requests.memory is '1GB'"), "{error}");
    }
}

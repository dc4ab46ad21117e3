//! Which operator runs a PaxosCluster if several are installed for its namespace (docs: decisions/0091).
//!
//! Two installations would undo each other's changes without end. So the first one that reconciles a cluster
//! writes the name of its lease to `status.operator`. Another one changes nothing, and says so in the condition
//! `Contested`, for as long as that lease is in use.

use std::collections::BTreeMap;
use std::sync::Mutex;

use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::jiff::Timestamp;
use kube::Api;

use crate::context::Context;
use crate::crd::PaxosClusterStatus;
use crate::error::{Error, code};
use crate::lock::lock;

/// Seconds after which an operator that has released its lease is taken for uninstalled. A restart takes less.
const RELEASED_SECONDS: i64 = 60;
/// The same for an operator that holds its lease without renewing it.
const SILENT_SECONDS: i64 = 600;

/// The leases of other operators, with the time of the last change that was seen.
#[derive(Debug, Default)]
pub struct Leases(Mutex<BTreeMap<String, (Option<LeaseSpec>, Timestamp)>>);

impl Leases {
    /// Whether a lease is in use. Measured since it was last seen to change, never by the time in it, because clocks
    /// differ.
    fn is_in_use(&self, name: &str, lease: Option<LeaseSpec>, now: Timestamp) -> bool {
        let holder = lease.as_ref().and_then(|lease| lease.holder_identity.as_deref());
        let timeout = if holder.is_some_and(|h| !h.is_empty()) { SILENT_SECONDS } else { RELEASED_SECONDS };
        let mut leases = lock(&self.0);
        let seen = leases.entry(name.to_owned()).or_insert_with(|| (lease.clone(), now));
        if seen.0 != lease {
            *seen = (lease, now);
        }
        now.duration_since(seen.1).as_secs() < timeout
    }
}

/// The name of the other operator that runs this cluster; `None` if this one runs it, or may begin to.
///
/// # Errors
/// If the API server does not answer.
pub async fn other(ctx: &Context, status: &PaxosClusterStatus) -> Result<Option<String>, Error> {
    let Some(other) = status.operator.as_ref().filter(|name| **name != ctx.settings.lease) else {
        return Ok(None);
    };
    let Some((namespace, name)) = other.split_once('/') else { return Ok(None) };
    let api: Api<Lease> = Api::namespaced(ctx.client.clone(), namespace);
    let in_use = match api.get_opt(name).await {
        Ok(Some(lease)) => ctx.leases.is_in_use(other, lease.spec, ctx.now()),
        Ok(None) => false,
        // Without the right to read the lease, only a person can tell that the other operator is gone.
        Err(error) if code(&error) == Some(403) => true,
        Err(error) => return Err(Error::api("reading the lease of another operator")(error)),
    };
    Ok(in_use.then(|| other.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lease(holder: Option<&str>, transitions: i32) -> Option<LeaseSpec> {
        let holder_identity = holder.map(str::to_owned);
        Some(LeaseSpec { holder_identity, lease_transitions: Some(transitions), ..LeaseSpec::default() })
    }

    #[test]
    fn a_lease_is_in_use_until_it_was_silent_for_long_enough() {
        let leases = Leases::default();
        let at = |second| Timestamp::from_second(second).unwrap();
        let (held, renewed, released) = (lease(Some("a"), 1), lease(Some("a"), 2), lease(None, 2));
        assert!(leases.is_in_use("a/o", held.clone(), at(0)));
        assert!(leases.is_in_use("a/o", held.clone(), at(SILENT_SECONDS - 1)));
        assert!(leases.is_in_use("a/o", renewed.clone(), at(SILENT_SECONDS)), "it was renewed");
        assert!(!leases.is_in_use("a/o", renewed, at(2 * SILENT_SECONDS)));
        assert!(leases.is_in_use("a/o", released.clone(), at(5_000)), "the operator may be restarting");
        assert!(!leases.is_in_use("a/o", released, at(5_000 + RELEASED_SECONDS)));
    }
}

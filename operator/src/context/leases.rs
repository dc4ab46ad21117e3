//! Tracks the leases of other installations of the operator.

use std::collections::BTreeMap;

use k8s_openapi::api::coordination::v1::LeaseSpec;
use k8s_openapi::jiff::Timestamp;
use parking_lot::Mutex;

/// Seconds after which an operator that has released its lease counts as uninstalled. A restart takes less.
const RELEASED_LEASE_TIMEOUT_SECONDS: i64 = 60;

/// Seconds after which an operator that holds its lease without renewing it counts as uninstalled.
const UNRENEWED_LEASE_TIMEOUT_SECONDS: i64 = 600;

/// The leases of other operators, with the time of the last change that was seen.
#[derive(Debug, Default)]
pub struct Leases(Mutex<BTreeMap<String, (Option<LeaseSpec>, Timestamp)>>);

impl Leases {
    /// Whether a lease is in use. Measured since it was last seen to change, never by the time in it, because clocks
    /// differ.
    pub(crate) fn is_in_use(&self, name: &str, lease: Option<LeaseSpec>, now: Timestamp) -> bool {
        let holder = lease.as_ref().and_then(|lease| lease.holder_identity.as_deref());
        let timeout = if holder.is_some_and(|h| !h.is_empty()) {
            UNRENEWED_LEASE_TIMEOUT_SECONDS
        } else {
            RELEASED_LEASE_TIMEOUT_SECONDS
        };
        let mut leases = self.0.lock();
        let seen = leases.entry(name.to_owned()).or_insert_with(|| (lease.clone(), now));
        if seen.0 != lease {
            *seen = (lease, now);
        }
        now.duration_since(seen.1).as_secs() < timeout
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lease(holder: Option<&str>, transitions: i32) -> Option<LeaseSpec> {
        let holder_identity = holder.map(str::to_owned);
        Some(LeaseSpec { holder_identity, lease_transitions: Some(transitions), ..LeaseSpec::default() })
    }

    #[test]
    fn lease_is_in_use_until_it_times_out() {
        let leases = Leases::default();
        let at = |second| Timestamp::from_second(second).unwrap();
        let (held, renewed, released) = (lease(Some("a"), 1), lease(Some("a"), 2), lease(None, 2));
        assert!(leases.is_in_use("a/o", held.clone(), at(0)));
        assert!(leases.is_in_use("a/o", held.clone(), at(UNRENEWED_LEASE_TIMEOUT_SECONDS - 1)));
        assert!(
            leases.is_in_use("a/o", renewed.clone(), at(UNRENEWED_LEASE_TIMEOUT_SECONDS)),
            "it was renewed"
        );
        assert!(!leases.is_in_use("a/o", renewed, at(2 * UNRENEWED_LEASE_TIMEOUT_SECONDS)));
        assert!(leases.is_in_use("a/o", released.clone(), at(5_000)), "the operator may be restarting");
        assert!(!leases.is_in_use("a/o", released, at(5_000 + RELEASED_LEASE_TIMEOUT_SECONDS)));
    }
}

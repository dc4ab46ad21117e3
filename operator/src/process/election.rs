//! Leader election with a Lease, so that only one operator acts at a time.
//!
//! Correctness does not depend on it: every proposal carries the version that it was planned from, and every
//! write its resourceVersion or UID. It only keeps two operators from doing the same work. Whether a holder
//! is alive is measured by the local clock since its record was last seen to change, never by the time in the
//! record, because clocks differ.

use std::time::{Duration, Instant};

use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use k8s_openapi::jiff::Timestamp;
use kube::api::PostParams;
use kube::{Api, Client};

use crate::error::http_status;

/// Time without a renewal after which the lease is free.
const LEASE_DURATION: Duration = Duration::from_secs(15);
/// Time after which a holder that cannot renew stops acting: well before another one may take over.
const RENEW_DEADLINE: Duration = Duration::from_secs(8);
/// Timeout of one attempt: two failed ones must still leave time before the holder gives up.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Time between two attempts.
pub const PERIOD: Duration = Duration::from_secs(2);

/// The result of an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseRole {
    /// This process holds the lease.
    Leader,
    /// Another process holds it.
    Follower,
}

/// What is known about the lease from earlier attempts.
#[derive(Debug, Default)]
struct ObservedLease {
    /// Holder and time of renewal, as last read.
    record: Option<(Option<String>, Option<Timestamp>)>,
    /// When this record was first read.
    since: Option<Instant>,
}

/// A participant in the election.
pub struct Elector {
    api: Api<Lease>,
    name: String,
    identity: String,
    seen: ObservedLease,
    renewed: Option<Instant>,
    has_connected: bool,
}

impl Elector {
    /// A participant for the lease `name` in `namespace`. `identity` must be unique to this process.
    pub fn new(client: Client, namespace: &str, name: &str, identity: String) -> Elector {
        Elector {
            api: Api::namespaced(client, namespace),
            name: name.into(),
            identity,
            seen: ObservedLease::default(),
            renewed: None,
            has_connected: false,
        }
    }

    /// Renews the lease, or takes it if it is free. Call it every [`PERIOD`].
    ///
    /// If the API server does not respond, a leader remains leader until its own deadline, and a follower remains a
    /// follower.
    pub async fn attempt(&mut self) -> LeaseRole {
        let sent_at = Instant::now();
        let response = tokio::time::timeout(REQUEST_TIMEOUT, self.try_write_lease()).await;
        self.has_connected |= matches!(response, Ok(Ok(_)));
        match response {
            // Counted from before the write, since other processes count from when they see it.
            Ok(Ok(true)) => self.renewed = Some(sent_at),
            Ok(Ok(false)) => self.renewed = None,
            Ok(Err(e)) => tracing::warn!(error = %e, lease = self.name, "the lease cannot be renewed"),
            Err(_) => tracing::warn!(lease = self.name, "the request for the lease timed out"),
        }
        match self.renewed {
            Some(at) if at.elapsed() < RENEW_DEADLINE => LeaseRole::Leader,
            _ => {
                self.renewed = None;
                LeaseRole::Follower
            }
        }
    }

    /// Whether the API server has responded to an attempt.
    pub fn has_connected(&self) -> bool {
        self.has_connected
    }

    /// Makes one attempt, and returns whether this process now holds the lease.
    async fn try_write_lease(&mut self) -> Result<bool, kube::Error> {
        let Some(mut lease) = self.api.get_opt(&self.name).await? else {
            let metadata = ObjectMeta { name: Some(self.name.clone()), ..ObjectMeta::default() };
            let lease = Lease { metadata, spec: Some(self.spec(None)) };
            return is_write_accepted(self.api.create(&PostParams::default(), &lease).await);
        };
        let held = lease.spec.clone().unwrap_or_default();
        if !can_take_lease(&mut self.seen, &held, &self.identity, Instant::now()) {
            return Ok(false);
        }
        // The resourceVersion from the read makes this fail if another process wrote in between.
        lease.spec = Some(self.spec(Some(&held)));
        is_write_accepted(self.api.replace(&self.name, &PostParams::default(), &lease).await)
    }

    fn spec(&self, held: Option<&LeaseSpec>) -> LeaseSpec {
        let now = MicroTime(Timestamp::now());
        let ours = held.filter(|h| h.holder_identity.as_deref() == Some(&self.identity));
        let transitions = held.and_then(|h| h.lease_transitions).unwrap_or(0);
        LeaseSpec {
            holder_identity: Some(self.identity.clone()),
            acquire_time: ours.and_then(|h| h.acquire_time.clone()).or(Some(now.clone())),
            renew_time: Some(now),
            lease_duration_seconds: i32::try_from(LEASE_DURATION.as_secs()).ok(),
            lease_transitions: Some(if ours.is_some() || held.is_none() {
                transitions
            } else {
                transitions + 1
            }),
            ..LeaseSpec::default()
        }
    }

    /// Releases the lease, so that the next operator need not wait. Best effort.
    pub async fn release(&mut self) {
        if self.renewed.take().is_none() {
            return;
        }
        let released = async {
            let Some(mut lease) = self.api.get_opt(&self.name).await? else { return Ok(()) };
            let held = lease.spec.clone().unwrap_or_default();
            if held.holder_identity.as_deref() == Some(&self.identity) {
                lease.spec = Some(LeaseSpec { holder_identity: None, ..held });
                self.api.replace(&self.name, &PostParams::default(), &lease).await?;
            }
            Ok::<(), kube::Error>(())
        };
        if let Err(e) = released.await {
            tracing::warn!(error = %e, lease = self.name, "the lease was not released; it will expire");
        }
    }
}

/// Whether a write of the lease succeeded. A conflict means that another process won, and is not an error.
fn is_write_accepted(result: Result<Lease, kube::Error>) -> Result<bool, kube::Error> {
    match result {
        Ok(_) => Ok(true),
        Err(e) if http_status(&e) == Some(409) => Ok(false),
        Err(e) => Err(e),
    }
}

/// Whether `identity` may write the lease: it already holds it, nobody does, or the holder has not renewed it
/// for its whole duration by the local clock.
fn can_take_lease(seen: &mut ObservedLease, held: &LeaseSpec, identity: &str, now: Instant) -> bool {
    let holder = held.holder_identity.clone().filter(|h| !h.is_empty());
    if holder.as_deref().is_none_or(|h| h == identity) {
        return true;
    }
    let record = (holder, held.renew_time.as_ref().map(|t| t.0));
    if seen.record.as_ref() != Some(&record) {
        *seen = ObservedLease { record: Some(record), since: Some(now) };
        return false;
    }
    let duration = held
        .lease_duration_seconds
        .and_then(|s| u64::try_from(s).ok())
        .map_or(LEASE_DURATION, Duration::from_secs);
    seen.since.is_some_and(|since| now.duration_since(since) > duration)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lease_held_by(by: &str, at: i64) -> LeaseSpec {
        LeaseSpec {
            holder_identity: Some(by.into()),
            renew_time: Some(MicroTime(Timestamp::from_second(at).unwrap())),
            lease_duration_seconds: Some(15),
            ..LeaseSpec::default()
        }
    }

    #[test]
    fn lease_expires_by_the_local_clock() {
        let mut seen = ObservedLease::default();
        let start = Instant::now();
        // The holder's clock is years behind, but its record was seen for the first time just now.
        assert!(!can_take_lease(&mut seen, &lease_held_by("other", 0), "me", start));
        assert!(!can_take_lease(
            &mut seen,
            &lease_held_by("other", 0),
            "me",
            start + Duration::from_secs(15)
        ));
        assert!(can_take_lease(&mut seen, &lease_held_by("other", 0), "me", start + Duration::from_secs(16)));
    }

    #[test]
    fn holder_that_renews_keeps_the_lease() {
        let mut seen = ObservedLease::default();
        let start = Instant::now();
        for i in 0..10 {
            let later = start + Duration::from_secs(10 * i);
            assert!(!can_take_lease(
                &mut seen,
                &lease_held_by("other", i64::try_from(i).unwrap()),
                "me",
                later
            ));
        }
    }

    #[test]
    fn released_lease_and_our_own_are_free_at_once() {
        let mut seen = ObservedLease::default();
        let released = LeaseSpec { holder_identity: None, ..lease_held_by("", 3) };
        assert!(can_take_lease(&mut seen, &released, "me", Instant::now()));
        assert!(can_take_lease(&mut seen, &lease_held_by("", 3), "me", Instant::now()));
        assert!(can_take_lease(&mut seen, &lease_held_by("me", 3), "me", Instant::now()));
    }
}

//! Bounds on concurrent reads, claims, subscriptions and transfers. Remote clients have their own, so that they cannot starve the
//! member's own pod, and each grant gets a share of those.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use synod_member::replica::telemetry::GaugeByGrant;

/// Held for as long as the resource is in use.
#[derive(Debug)]
pub(crate) struct Permit {
    usage: Arc<Mutex<Usage>>,
    grant: Option<String>,
}

#[derive(Debug, Default)]
struct Usage {
    local: usize,
    remote: usize,
    /// No count is 0.
    by_grant: HashMap<String, usize>,
    /// Exports `by_grant`.
    gauge: Option<GaugeByGrant>,
}

impl Usage {
    fn count(&self, grant: Option<&str>) -> usize {
        grant.map_or(self.local, |grant| self.by_grant.get(grant).copied().unwrap_or(0))
    }

    fn set_count(&mut self, grant: Option<&str>, count: usize) {
        let Some(grant) = grant else { return self.local = count };
        let before = match count {
            0 => self.by_grant.remove(grant),
            _ => self.by_grant.insert(grant.to_owned(), count),
        };
        self.remote = self.remote + count - before.unwrap_or(0);
        if let Some(gauge) = &self.gauge {
            let labels = [("grant", grant.to_owned())];
            match count {
                0 => drop(gauge.remove(&labels)),
                _ => drop(gauge.get_or_create(&labels).set(i64::try_from(count).unwrap_or(i64::MAX))),
            }
        }
    }
}

impl Permit {
    /// How many permits of this kind all clients hold.
    pub(super) fn total_in_use(&self) -> usize {
        let usage = self.usage.lock();
        usage.local + usage.remote
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let (mut usage, grant) = (self.usage.lock(), self.grant.as_deref());
        let count = usage.count(grant);
        usage.set_count(grant, count - 1);
    }
}

/// The permits for one kind of request.
pub(super) struct Permits {
    pub(super) limit: usize,
    usage: Arc<Mutex<Usage>>,
}

impl Permits {
    /// `limit` permits for local clients, and as many for remote ones.
    pub(super) fn new(limit: usize) -> Permits {
        Permits { limit, usage: Arc::default() }
    }

    /// Exports how many each grant holds.
    pub(super) fn with_gauge(self, gauge: GaugeByGrant) -> Permits {
        self.usage.lock().gauge = Some(gauge);
        self
    }

    /// A permit for a remote client with this grant, or for a local one. A grant gets half of what the others leave free, so
    /// that a few cannot take all. The error is the limit that is reached.
    pub(super) fn try_acquire(&self, grant: Option<&str>) -> Result<Permit, usize> {
        self.try_acquire_within(grant, |free| free.div_ceil(2))
    }

    /// As [`Permits::try_acquire`], where `quota` gives a grant's limit from the number that the others leave free.
    pub(super) fn try_acquire_within(
        &self,
        grant: Option<&str>,
        quota: impl FnOnce(usize) -> usize,
    ) -> Result<Permit, usize> {
        let mut usage = self.usage.lock();
        let own = usage.count(grant);
        let limit = match grant {
            None => self.limit,
            Some(_) if usage.remote >= self.limit => return Err(self.limit),
            Some(_) => quota(self.limit - (usage.remote - own)),
        };
        if own >= limit {
            return Err(limit);
        }
        usage.set_count(grant, own + 1);
        Ok(Permit { usage: self.usage.clone(), grant: grant.map(str::to_owned) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grants_share_a_pool_that_local_clients_do_not_use() {
        let permits = Permits::new(8);
        let all = |grant| std::iter::from_fn(|| permits.try_acquire(grant).ok()).collect::<Vec<_>>();
        let (a, b, c, local) = (all(Some("a")), all(Some("b")), all(Some("c")), all(None));
        assert_eq!([a.len(), b.len(), c.len(), local.len()], [4, 2, 1, 8]);
        drop(a);
        assert_eq!(all(Some("b")).len(), 2);
    }

    #[test]
    fn a_quota_cannot_exceed_the_pool() {
        let permits = Permits::new(8);
        let all = |grant, quota| {
            std::iter::from_fn(|| permits.try_acquire_within(Some(grant), |_| quota).ok()).collect::<Vec<_>>()
        };
        let (a, b) = (all("a", 6), all("b", 100));
        assert_eq!([a.len(), b.len()], [6, 2]);
    }
}

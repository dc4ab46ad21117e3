//! Bounds on concurrent reads, subscriptions and fetches. Remote clients have their own, so that they cannot starve the
//! member's own pod, and each grant gets at most half of those.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Held for as long as the resource is in use.
#[derive(Debug)]
pub(crate) struct Permit {
    _pool: OwnedSemaphorePermit,
    _grant: Option<OwnedSemaphorePermit>,
}

/// The permits for one kind of request.
pub(super) struct Permits {
    limit: usize,
    local: Arc<Semaphore>,
    remote: Arc<Semaphore>,
    /// The semaphore of a grant lives as long as one of its permits.
    by_grant: Mutex<HashMap<String, Weak<Semaphore>>>,
}

impl Permits {
    /// `limit` permits for local clients, and as many for remote ones.
    pub(super) fn new(limit: usize) -> Permits {
        let pool = || Arc::new(Semaphore::new(limit));
        Permits { limit, local: pool(), remote: pool(), by_grant: Mutex::default() }
    }

    /// A permit for a remote client with this grant, or for a local one. The error is the limit that is reached.
    pub(super) fn try_acquire(&self, grant: Option<&str>) -> Result<Permit, usize> {
        let share = grant
            .map(|grant| self.grant_semaphore(grant).try_acquire_owned().map_err(|_| self.limit / 2))
            .transpose()?;
        let pool = if grant.is_some() { &self.remote } else { &self.local };
        Ok(Permit { _pool: pool.clone().try_acquire_owned().map_err(|_| self.limit)?, _grant: share })
    }

    fn grant_semaphore(&self, grant: &str) -> Arc<Semaphore> {
        let mut by_grant = self.by_grant.lock();
        by_grant.get(grant).and_then(Weak::upgrade).unwrap_or_else(|| {
            by_grant.retain(|_, share| share.strong_count() > 0);
            let share = Arc::new(Semaphore::new(self.limit / 2));
            by_grant.insert(grant.to_owned(), Arc::downgrade(&share));
            share
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grants_share_a_pool_that_local_clients_do_not_use() {
        let permits = Permits::new(4);
        let all = |grant| std::iter::from_fn(|| permits.try_acquire(grant).ok()).collect::<Vec<_>>();
        let (a, b, c, local) = (all(Some("a")), all(Some("b")), all(Some("c")), all(None));
        assert_eq!([a.len(), b.len(), c.len(), local.len()], [2, 2, 0, 4]);
        drop(a);
        assert_eq!([all(Some("b")).len(), all(Some("c")).len()], [0, 2]);
    }
}

//! Limits how many sessions each user of the socket may open, so that one application cannot
//! fill the whole table. A grant has its share of the table instead.

use crate::failure::{self, Result};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::time::Duration;
use synod_log::{SessionId, Settings};
use synod_proto::v1::{Reason, Resource};
use tokio::time::Instant;

/// A user's quota at one member is the size of the session table divided by this.
const QUOTA_DIVISOR: u32 = 8;
/// Smallest limit, for a small table.
const MIN_QUOTA: u32 = 16;

/// A user of the socket; `None`: the system does not report it.
type User = Option<u32>;

/// The sessions that users opened through this member, and when.
#[derive(Debug, Default)]
pub(super) struct SessionQuotas {
    by_user: Mutex<HashMap<User, BTreeMap<SessionId, Instant>>>,
}

impl SessionQuotas {
    /// Checks whether `user` may open one more session. Sessions that were opened longer ago than the idle
    /// limit do not count.
    pub(super) fn check_quota(&self, user: User, settings: &Settings) -> Result<()> {
        let quota = (settings.limits.session_rows / QUOTA_DIVISOR).max(MIN_QUOTA) as usize;
        let mut by_user = self.by_user.lock();
        let opened = by_user.entry(user).or_default();
        remove_expired(opened, settings.limits.session_idle);
        if opened.len() < quota {
            return Ok(());
        }
        let message = format!(
            "this user has opened {quota} sessions at this member, which is its quota: close some, or wait until they \
             expire"
        );
        Err(failure::Error::new(failure::rejected(Reason::QuotaExceeded.of(Resource::Session), message)))
    }

    pub(super) fn record_open(&self, user: User, session: SessionId) {
        let mut by_user = self.by_user.lock();
        by_user.entry(user).or_default().insert(session, Instant::now());
    }

    pub(super) fn closed(&self, session: SessionId) {
        let mut by_user = self.by_user.lock();
        for opened in by_user.values_mut() {
            opened.remove(&session);
        }
        by_user.retain(|_, opened| !opened.is_empty());
    }
}

fn remove_expired(opened: &mut BTreeMap<SessionId, Instant>, idle: Duration) {
    opened.retain(|_, at| at.elapsed() <= idle);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quota_is_per_user() {
        let mut settings = Settings::default();
        settings.limits.session_rows = 160;
        let quotas = SessionQuotas::default();
        for session in 1..=20 {
            assert!(quotas.check_quota(Some(1_000), &settings).is_ok());
            quotas.record_open(Some(1_000), SessionId(session));
        }
        let rejected = quotas.check_quota(Some(1_000), &settings).map_err(|failure| failure.kind());
        assert_eq!(rejected, Err(Reason::QuotaExceeded.of(Resource::Session)));
        assert!(quotas.check_quota(Some(1_001), &settings).is_ok());
        assert!(quotas.check_quota(None, &settings).is_ok());
        quotas.closed(SessionId(2));
        assert!(quotas.check_quota(Some(1_000), &settings).is_ok());
    }
}

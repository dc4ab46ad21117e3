//! The quotas of a grant, and the enforcement of its rates at one member (docs: reference/remote-access.md, "Quotas").

use crate::runtime::rate_limit::Throttle;
use serde::Deserialize;
use std::num::{NonZeroU32, NonZeroU64};
use std::time::Duration;
use synod_proto::v1::{Failure, Reason};
use tokio::time::Instant;

/// A grant's share of each table unless its quota says otherwise.
const DEFAULT_ROWS_PERCENT: u8 = 50;
/// An idle grant may use the quota of this much time at once.
const BURST: Duration = Duration::from_secs(1);
/// The longest retry hint, so that a client notices a quota that was raised.
const MAX_RETRY_HINT: Duration = Duration::from_secs(5);

/// `quota` of a grant in the access file.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Quota {
    requests_per_second: Option<NonZeroU64>,
    /// Bytes that its requests write to the log or to checkpoints.
    bytes_per_second: Option<NonZeroU64>,
    rows_percent: Option<u8>,
    /// Subscriptions and role watches at one member.
    pub subscriptions: Option<usize>,
    retention_hold_seconds: Option<NonZeroU32>,
    /// By [`RateClass`].
    #[serde(skip)]
    requests: [Throttle; RateClass::COUNT],
    #[serde(skip)]
    bytes: [Throttle; RateClass::COUNT],
}

/// Requests that share a grant's rates. Each class has the full rates, so that a client's other requests cannot make it lose
/// a lease (docs: design/clients.md, "Quotas").
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RateClass {
    /// Reads, appends, claims, and whatever no other class has.
    General,
    /// Settles jobs, or acquires or releases a lock.
    Settlement,
    /// Renews a lock's lease.
    LockRenewal,
    /// Extends the leases of jobs.
    JobHeartbeat,
    /// Registers or moves a consumer, which restarts its expiry.
    Consumer,
}

impl RateClass {
    const COUNT: usize = RateClass::Consumer as usize + 1;
}

/// What a request uses of a rate.
#[derive(Clone, Copy, Debug)]
pub enum Cost {
    /// One request.
    Request,
    /// This many bytes.
    Bytes(usize),
}

impl Quota {
    /// See [`synod_log::grants::Share::percent`].
    pub(crate) fn rows_percent(&self) -> u8 {
        self.rows_percent.unwrap_or(DEFAULT_ROWS_PERCENT)
    }

    /// How long the grant may hold back retention, if that is limited.
    pub fn retention_hold(&self) -> Option<Duration> {
        self.retention_hold_seconds.map(|seconds| Duration::from_secs(seconds.get().into()))
    }

    /// Returns how long a request must wait to stay within the rate.
    pub fn reserve(&self, class: RateClass, cost: Cost) -> Result<Duration, Box<Failure>> {
        let (throttles, rate, units, field) = match cost {
            Cost::Request => (&self.requests, self.requests_per_second, 1, "requestsPerSecond"),
            Cost::Bytes(bytes) => (&self.bytes, self.bytes_per_second, bytes as u64, "bytesPerSecond"),
        };
        let Some(rate) = rate else { return Ok(Duration::ZERO) };
        throttles[class as usize].reserve(Instant::now(), units, rate.get(), BURST).map_err(|wait| {
            let message = format!(
                "this grant has exceeded its quota.{field} of {rate}: retry later, or raise the quota"
            );
            Failure::new(Reason::QuotaExceeded, message).retry_after(wait.min(MAX_RETRY_HINT)).into()
        })
    }
}

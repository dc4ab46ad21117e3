//! Locks with fencing tokens, and leader elections.

use crate::error::status_to_error;
use crate::retry::{ATTEMPT_TIMEOUT, Backoff, deadline_after, next_timeout, with_retries};
use crate::transport::Transport;
use crate::{Client, Consistency, RequestError};
use bytes::Bytes;
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;
use std::time::Duration;
use synod_proto::v1::locks_client::LocksClient;
use synod_proto::v1::{
    self, AcquireLockRequest, GetLockRequest, ListLocksRequest, ReleaseLockRequest, RenewLockRequest,
};
use synod_proto::{duration, span};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};
use tonic::Request;

/// The longest wait of one request, so that a member that hangs is noticed.
const WAIT_ROUND: Duration = Duration::from_secs(5);

/// The longest TTL of an acquisition, and of a renewal.
const FIRST_TTL: Duration = Duration::from_secs(15);
const MAX_TTL: Duration = Duration::from_hours(24);

/// The part of a holder's id that names its host, which on Kubernetes is the pod. An id has at most 64 bytes.
static HOST: LazyLock<String> = LazyLock::new(|| {
    let host = std::env::var("HOSTNAME").or_else(|_| std::fs::read_to_string("/proc/sys/kernel/hostname"));
    host.unwrap_or_default().chars().filter(char::is_ascii_graphic).take(47).collect()
});

fn new_holder_id(client: &Client) -> String {
    format!("{}/{:016x}", *HOST, RandomState::new().hash_one(client.appender.unique_id()))
}

/// Options of an acquisition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LockOptions {
    /// How long the lock outlasts a holder that has crashed: 1 s to 24 h; 15 s by default.
    pub ttl: Option<Duration>,
    /// What others see while the lock is held, such as the leader's address: at most 1 KiB.
    pub value: Bytes,
}

/// Who holds a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LockHolder {
    /// The lock's name.
    pub name: String,
    /// The fencing token, which is higher than that of every earlier acquisition of any lock.
    pub token: u64,
    /// The id of the acquisition. The SDKs begin it with the name of their host and a slash.
    pub holder: String,
    /// The holder's value.
    pub value: Bytes,
    /// The holder's TTL.
    pub ttl: Duration,
    /// The number of clients that wait for the lock.
    pub waiters: u32,
    /// Their ids, in the order in which they get the lock. Watches leave it empty.
    pub waiter_ids: Vec<String>,
}

impl LockHolder {
    pub(crate) fn from_wire(
        v1::Lock { name, token, holder, value, ttl, waiters, waiter_ids }: v1::Lock,
    ) -> Option<LockHolder> {
        let ttl = ttl.as_ref().and_then(span).unwrap_or_default();
        (token > 0).then_some(LockHolder { name, token, holder, value, ttl, waiters, waiter_ids })
    }
}

/// A named lock. It needs no creation.
#[derive(Clone, Debug)]
pub struct Lock {
    pub(crate) client: Client,
    pub(crate) name: String,
}

pub(crate) fn service(client: &Client) -> LocksClient<Transport> {
    LocksClient::new(client.channels.requests.clone())
}

impl Client {
    /// Returns the lock with this name, of 1 to 253 bytes. It sends no request.
    pub fn lock(&self, name: impl Into<String>) -> Lock {
        Lock { client: self.clone(), name: name.into() }
    }

    /// Returns the locks that are held, ordered by name.
    ///
    /// # Errors
    /// If no member responds within the timeout.
    pub async fn locks(&self, consistency: Consistency) -> Result<Vec<LockHolder>, RequestError> {
        self.locks_with_prefix("", consistency).await
    }

    /// As [`Client::locks`], for the names that begin with `prefix`. Each page of 500 is a read of its own.
    ///
    /// # Errors
    /// Also if the prefix belongs to another grant.
    pub async fn locks_with_prefix(
        &self,
        prefix: &str,
        consistency: Consistency,
    ) -> Result<Vec<LockHolder>, RequestError> {
        let (mut locks, mut after) = (Vec::new(), String::new());
        loop {
            let request = ListLocksRequest {
                after,
                prefix: prefix.to_owned(),
                consistency: consistency.to_wire(&self.seen),
            };
            let page = with_retries(self.timeout, request, |request| async {
                service(self).list_locks(request).await
            })
            .await?;
            locks.extend(page.locks.into_iter().filter_map(LockHolder::from_wire));
            if page.next.is_empty() {
                return Ok(locks);
            }
            after = page.next;
        }
    }
}

impl Lock {
    /// Waits for the lock, first come first served and through any outage. Dropping the future gives up.
    ///
    /// # Errors
    /// Only final ones, such as `Reason::Invalid` for the options, or `Reason::TooMany`.
    pub async fn acquire(&self, options: LockOptions) -> Result<LockGuard, RequestError> {
        loop {
            if let Some(guard) = self.try_acquire(options.clone(), Duration::MAX).await? {
                return Ok(guard);
            }
        }
    }

    /// As [`Lock::acquire`], but returns `None` if another client still holds the lock after `wait`, which may be zero.
    ///
    /// # Errors
    /// Also if no member responds within `wait` and the client's timeout.
    pub async fn try_acquire(
        &self,
        options: LockOptions,
        wait: Duration,
    ) -> Result<Option<LockGuard>, RequestError> {
        self.check_name()?;
        let (until, mut backoff) = (deadline_after(wait), Backoff::default());
        let deadline = deadline_after(wait.saturating_add(self.client.timeout));
        let mut contender =
            Contender { lock: self.clone(), holder: new_holder_id(&self.client), has_left: false };
        let mut attempt_timeout = ATTEMPT_TIMEOUT;
        // An invalid TTL stays in the acquisition, so that it is rejected before the wait.
        let long_ttl = options.ttl.filter(|ttl| FIRST_TTL < *ttl && *ttl <= MAX_TTL);
        loop {
            let sent = Instant::now();
            let left = until.saturating_duration_since(sent);
            let mut request = Request::new(AcquireLockRequest {
                name: self.name.clone(),
                holder: contender.holder.clone(),
                value: options.value.clone(),
                ttl: options.ttl.filter(|_| long_ttl.is_none()).map(duration),
                wait: Some(duration(left.min(WAIT_ROUND))),
                keep_waiting: left > WAIT_ROUND,
            });
            request.set_timeout(attempt_timeout.min(deadline.saturating_duration_since(sent)));
            let response = match self.attempt(request, long_ttl).await {
                Ok(response) => response,
                // The first TTL ended before the renewal.
                Err(error) if error.reason == v1::Reason::LeaseLost => continue,
                Err(error) => {
                    let retry_at = Instant::now() + error.retry_after.unwrap_or(backoff.next_delay());
                    if error.is_final() || retry_at >= if error.is_retryable() { deadline } else { until } {
                        return Err(error);
                    }
                    attempt_timeout = next_timeout(attempt_timeout, error.reason);
                    sleep_until(retry_at).await;
                    continue;
                }
            };
            let renewed =
                Instant::now().min(sent + response.waited.as_ref().and_then(span).unwrap_or_default());
            match response.lock.and_then(LockHolder::from_wire).filter(|_| response.acquired) {
                Some(held) if renewed.elapsed() < held.ttl / 2 => {
                    return Ok(Some(LockGuard::new(contender, &held, renewed)));
                }
                // The response was slow. The same request restarts the TTL.
                Some(_) => {}
                None if left > WAIT_ROUND => backoff.reset(),
                None => {
                    contender.has_left = true;
                    return Ok(None);
                }
            }
        }
    }

    /// Sends an acquisition once. If it succeeds, a renewal raises the TTL to `long_ttl`.
    async fn attempt(
        &self,
        request: Request<AcquireLockRequest>,
        long_ttl: Option<Duration>,
    ) -> Result<v1::AcquireLockResponse, RequestError> {
        let mut service = service(&self.client);
        let mut response = service.acquire_lock(request).await.map_err(status_to_error)?.into_inner();
        if let Some((lock, ttl)) = response.lock.as_mut().zip(long_ttl) {
            let mut renewal = Request::new(RenewLockRequest {
                name: self.name.clone(),
                token: lock.token,
                ttl: Some(duration(ttl)),
                value: None,
            });
            renewal.set_timeout(ATTEMPT_TIMEOUT.min(self.client.timeout));
            lock.ttl = service.renew_lock(renewal).await.map_err(status_to_error)?.into_inner().ttl;
        }
        Ok(response)
    }

    /// Returns the holder; `None` if the lock is free.
    ///
    /// # Errors
    /// If the name is invalid, or no member responds within the timeout.
    pub async fn get(&self, consistency: Consistency) -> Result<Option<LockHolder>, RequestError> {
        self.check_name()?;
        let request =
            GetLockRequest { name: self.name.clone(), consistency: consistency.to_wire(&self.client.seen) };
        let send = |request| async { service(&self.client).get_lock(request).await };
        Ok(with_retries(self.client.timeout, request, send).await?.lock.and_then(LockHolder::from_wire))
    }

    /// Takes the lock from the holder with this token, which finds out only at its next renewal. Returns false if the token is
    /// not the current one, or if an attempt without a response has released it.
    ///
    /// # Errors
    /// If the name or the token is invalid, or no member responds within the timeout.
    pub async fn force_release(&self, token: u64) -> Result<bool, RequestError> {
        self.check_name()?;
        let request = ReleaseLockRequest { name: self.name.clone(), token, holder: String::new() };
        let send = |request| async { service(&self.client).release_lock(request).await };
        Ok(with_retries(self.client.timeout, request, send).await?.released)
    }

    pub(crate) fn check_name(&self) -> Result<(), RequestError> {
        match self.name.is_empty() {
            true => Err(RequestError::invalid_argument("the name of a lock must not be empty")),
            false => Ok(()),
        }
    }

    async fn release(self, holder: String) -> Result<bool, RequestError> {
        let request = ReleaseLockRequest { name: self.name.clone(), token: 0, holder };
        let send = |request| async { service(&self.client).release_lock(request).await };
        Ok(with_retries(self.client.timeout, request, send).await?.released)
    }

    /// Renews the lock, through any outage. Returns when the successful request was sent, or a final error.
    async fn renew(&self, token: u64, ttl: Duration) -> Result<Instant, RequestError> {
        let mut backoff = Backoff::default();
        loop {
            let renewal = RenewLockRequest { name: self.name.clone(), token, ttl: None, value: None };
            let (sent, mut request) = (Instant::now(), Request::new(renewal));
            request.set_timeout(ATTEMPT_TIMEOUT.min(ttl / 3));
            match service(&self.client).renew_lock(request).await.map_err(status_to_error) {
                Ok(_) => return Ok(sent),
                Err(error) if error.is_final() => return Err(error),
                Err(_) => sleep(backoff.next_delay().min(ttl / 10)).await,
            }
        }
    }

    /// Starts a task that renews the lock. The channel says until when the lock is certainly held, and closes when it is lost.
    fn keep(&self, token: u64, ttl: Duration, mut renewed: Instant) -> watch::Receiver<Instant> {
        // The last tenth is for clock drift, and for the holder to stop.
        let (lock, valid) = (self.clone(), ttl - ttl / 10);
        let (sender, deadline) = watch::channel(renewed + valid);
        tokio::spawn(async move {
            loop {
                let renewal = async {
                    sleep_until(renewed + ttl / 3).await;
                    lock.renew(token, ttl).await
                };
                let next = tokio::select! {
                    () = sleep_until(renewed + valid) => None,
                    () = sender.closed() => None,
                    () = lock.client.binding.closed.cancelled() => None,
                    next = renewal => next.ok(),
                };
                let Some(next) = next.filter(|_| renewed.elapsed() < valid) else { return };
                renewed = next;
                sender.send_replace(renewed + valid);
            }
        });
        deadline
    }
}

/// A client that holds a lock or waits for it. It leaves when it is dropped.
#[derive(Debug)]
struct Contender {
    lock: Lock,
    holder: String,
    has_left: bool,
}

impl Drop for Contender {
    fn drop(&mut self) {
        if !self.has_left {
            self.lock.client.withdraw(self.lock.clone().release(self.holder.clone()));
        }
    }
}

/// A held lock, which a task renews. Dropping it releases the lock in the background.
#[derive(Debug)]
#[must_use = "dropping it releases the lock"]
pub struct LockGuard {
    contender: Contender,
    token: u64,
    ttl: Duration,
    /// Until when the lock is certainly held. The channel closes when it is lost.
    deadline: watch::Receiver<Instant>,
}

impl LockGuard {
    fn new(contender: Contender, &LockHolder { token, ttl, .. }: &LockHolder, renewed: Instant) -> LockGuard {
        let deadline = contender.lock.keep(token, ttl, renewed);
        LockGuard { contender, token, ttl, deadline }
    }

    /// The fencing token, for [`crate::AppendOptions::with_lock`] and for other systems that reject older tokens.
    pub fn token(&self) -> u64 {
        self.token
    }

    /// Whether the lock cannot have expired yet, by this process's monotonic clock.
    pub fn is_held(&self) -> bool {
        self.deadline.has_changed().is_ok()
            && Instant::now() < *self.deadline.borrow()
            && !self.contender.lock.client.binding.closed.is_cancelled()
    }

    /// Resolves when the work must stop: at the latest 0.9 TTL after the last successful renewal was sent, and so before the
    /// lock can expire.
    pub async fn lost(&self) {
        let mut deadline = self.deadline.clone();
        while deadline.changed().await.is_ok() {}
    }

    /// After [`LockGuard::lost`], waits through any outage until the log says whether it still has the lock for this holder. If
    /// so, nobody else has held it meanwhile, and it is held and renewed again with the same token. Dropping the future gives up.
    ///
    /// # Errors
    /// Only final ones, such as `Reason::Closed`.
    pub async fn resume(&mut self) -> Result<bool, RequestError> {
        while !self.is_held() {
            let lock = &self.contender.lock;
            let renewed = tokio::select! {
                biased;
                () = lock.client.binding.closed.cancelled() => Err(RequestError::closed()),
                renewed = lock.renew(self.token, self.ttl) => renewed,
            };
            match renewed {
                Ok(renewed) => self.deadline = lock.keep(self.token, self.ttl, renewed),
                Err(error) if error.reason == v1::Reason::LeaseLost => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }

    /// Replaces the value that others see: at most 1 KiB. The token stays, and watches get the new value.
    ///
    /// # Errors
    /// `Reason::LeaseLost` if the lock has expired; also if no member responds within the timeout.
    pub async fn set_value(&self, value: impl Into<Bytes>) -> Result<(), RequestError> {
        let Lock { client, name } = &self.contender.lock;
        let request =
            RenewLockRequest { name: name.clone(), token: self.token, ttl: None, value: Some(value.into()) };
        let send = |request| async { service(client).renew_lock(request).await };
        with_retries(client.timeout, request, send).await.map(drop)
    }

    /// Releases the lock. Returns false if it was lost before, or if an attempt without a response has released it.
    ///
    /// # Errors
    /// If no member responds within the timeout. The lock then expires.
    pub async fn release(self) -> Result<bool, RequestError> {
        let LockGuard { mut contender, deadline, .. } = self;
        drop(deadline);
        let released = contender.lock.clone().release(contender.holder.clone()).await;
        contender.has_left = true;
        released
    }
}

//! Locks, tables and schedules on real members.

mod commands;
mod linearizability;
mod locks;
mod schedules;
mod tables;
mod watches;

use crate::common::{Cluster, TIMEOUT, until};
use crate::streams::{connect, rejection};
use futures::{Stream, StreamExt};
use std::time::Duration;
use synod_client::Consistency::Linearizable;
use synod_client::{
    AppendError, AppendOptions, Appended, Client, Lock, LockOptions, Reason, RequestError, Resource,
};

/// Options with which no lock expires during a test.
pub(crate) fn lasting(value: &'static str) -> LockOptions {
    LockOptions { ttl: Some(Duration::from_hours(1)), value: value.into() }
}

#[expect(clippy::result_large_err, reason = "it passes on the SDK's error")]
pub(crate) async fn append_under(client: &Client, lock: &str, token: u64) -> Result<Appended, AppendError> {
    client.append_with(vec!["guarded".into()], AppendOptions::default().with_lock(lock, token)).await
}

pub(crate) async fn await_waiters(lock: &Lock, count: u32) {
    until("the lock has its waiters", || async {
        let held = lock.get(Linearizable).await.unwrap();
        if held.as_ref().is_some_and(|held| held.waiters == count) { Ok(()) } else { Err(held) }
    })
    .await;
}

/// Waits for a tick after the present end of the log, and returns its index.
pub(crate) async fn await_tick(client: &Client, schedule: &str) -> u64 {
    let tail = client.tail(Linearizable).await.unwrap();
    until("a tick is appended", || async {
        Some(client.schedule(schedule, Linearizable).await.unwrap().last_index)
            .filter(|last| *last > tail)
            .ok_or(tail)
    })
    .await
}

async fn next<T>(events: &mut (impl Stream<Item = Result<T, RequestError>> + Unpin)) -> T {
    tokio::time::timeout(TIMEOUT, events.next()).await.expect("an event comes").unwrap().unwrap()
}

#[track_caller]
fn assert_invalid<T: std::fmt::Debug>(result: Result<T, RequestError>, field: &str) {
    let error = result.unwrap_err();
    assert!(error.reason == Reason::Invalid && error.message.contains(field), "{field}: {error}");
}

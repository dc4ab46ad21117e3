//! What the Rust SDK reports about its member, and how long it waits.

use crate::common::read_all;
use crate::common::{Cluster, TIMEOUT, until};
use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt};
use rustix::process::Signal;
use std::collections::HashMap;
use std::time::Duration;
use synod_client::{
    AppendError, AppendOptions, ConnectionEvent, Consistency, Deduplication, IdempotencyKey, Reason,
    Resource, SubscribeOptions,
};

fn new_key() -> AppendOptions {
    AppendOptions {
        deduplication: Deduplication::Minted,
        timeout: Some(Duration::from_secs(60)),
        ..AppendOptions::default()
    }
}

async fn next<S: Stream + Unpin>(stream: &mut S) -> S::Item {
    tokio::time::timeout(TIMEOUT, stream.next()).await.expect("something comes").expect("it goes on")
}

/// docs: design/appends.md, "Sequence numbers": exactly once with a key that the SDK creates, across killed leaders
/// and a killed member.
#[tokio::test(flavor = "multi_thread")]
async fn minted_keys_append_exactly_once() {
    const REQUESTS: usize = 100;
    let mut cluster = Cluster::start_formed(3).await;
    let leader = cluster.leader().await;
    let through = (leader + 1) % 3;
    let client = cluster.members[through].client();
    let mut in_flight = futures::stream::FuturesUnordered::new();
    for round in 0..3 {
        for n in 0..REQUESTS {
            let (client, text) = (client.clone(), format!("{round} {n}"));
            in_flight.push(async move { client.append_with(vec![text.into()], new_key()).await });
        }
        in_flight.try_next().await.unwrap().unwrap();
        let victim = if round == 1 { cluster.leader().await } else { through };
        cluster.members[victim].kill();
        cluster.members[victim].start();
    }
    while in_flight.try_next().await.unwrap().is_some() {}
    let mut counts = HashMap::new();
    for text in read_all(&client).await {
        *counts.entry(text).or_insert(0) += 1;
    }
    assert_eq!(counts.len(), 3 * REQUESTS);
    assert!(counts.values().all(|count| *count == 1), "{counts:?}");
}

/// A key stays in the table when the client ends, while a session would be closed.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn an_append_by_a_minted_key_needs_no_session() {
    let cluster = Cluster::start_formed(1).await;
    let member = &cluster.members[0];
    let client = member.client();
    assert_eq!(client.append_with(vec!["first".into()], new_key()).await.unwrap().first_index, 1);
    assert_eq!(member.metric("synod_session_rows"), 0);
    let conditional =
        AppendOptions { condition: Some(synod_client::Condition::last_index_is(0)), ..new_key() };
    let rejected = member.client().append_with(vec!["never".into()], conditional).await.unwrap_err();
    assert_eq!(rejected.to_string(), "not appended: the condition failed, because entry 1 matches it");
}

/// The client has had no response for so long that the log may have forgotten keys created since: the SDK
/// creates a new key.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_minted_key_is_as_old_as_the_append() {
    let cluster = Cluster::start_formed(1).await;
    let member = &cluster.members[0];
    let quiet = member.client();
    assert_eq!(quiet.append_with(vec!["first".into()], new_key()).await.unwrap().first_index, 1);
    let settings = ["settings", "--retain-entries", "4", "--deduplication-window", "0s"];
    assert!(member.admin(&settings).status.success());
    let busy = member.client();
    let key = || IdempotencyKey::new("an old one").minted_at(1);
    until("the log has forgotten keys", || async {
        drop(busy.append_with(vec![Bytes::new()], new_key()).await);
        let options = AppendOptions { deduplication: Deduplication::Key(key()), ..AppendOptions::default() };
        match busy.append_with(vec!["old".into()], options).await {
            Err(AppendError::OutcomeUnknown(error))
                if error.kind() == Reason::Forgotten.of(Resource::Key) =>
            {
                Ok(())
            }
            other => Err(format!("{other:?}")),
        }
    })
    .await;
    let appended = quiet.append_with(vec!["last".into()], new_key()).await.unwrap();
    assert_eq!(appended.first_index, quiet.tail(Consistency::Linearizable).await.unwrap());
    assert!(!appended.duplicate);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn connection_events_are_reported() {
    let mut cluster = Cluster::start_formed(1).await;
    let client = cluster.members[0].client();
    let mut events = client.connection_events();
    client.tail(Consistency::Linearizable).await.unwrap();
    assert_eq!(next(&mut events).await, ConnectionEvent::Connected);
    cluster.members[0].kill();
    assert_eq!(next(&mut events).await, ConnectionEvent::Lost);
    let hasty = client.clone().timeout(Duration::from_millis(100));
    assert_eq!(hasty.tail(Consistency::Linearizable).await.unwrap_err().reason, Reason::Transport);
    match next(&mut events).await {
        ConnectionEvent::Unreachable { message } => assert!(message.contains("refused"), "{message}"),
        other => panic!("{other:?}"),
    }
    cluster.members[0].start();
    client.tail(Consistency::Linearizable).await.unwrap();
    while next(&mut events).await != ConnectionEvent::Connected {}
    drop((client, hasty));
    assert_eq!(next(&mut events).await, ConnectionEvent::Lost);
    assert_eq!(tokio::time::timeout(TIMEOUT, events.next()).await.expect("it ends"), None);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn roles_are_reported_and_silent_member_is_not_leader() {
    let mut cluster = Cluster::start_formed(3).await;
    let leader = cluster.leader().await;
    let mut watched: Vec<_> = cluster.members.iter().map(|member| member.client().watch_role()).collect();
    let mut old = next(&mut watched[leader]).await.unwrap();
    while !old.leads {
        old = next(&mut watched[leader]).await.unwrap();
    }
    cluster.members[leader].kill();
    let lost = next(&mut watched[leader]).await.unwrap();
    assert_eq!((lost.leads, lost.fencing_epoch, lost.leader), (false, old.fencing_epoch, None));
    let others = watched.iter_mut().enumerate().filter(|(number, _)| *number != leader);
    let mut others = futures::stream::select_all(others.map(|(_, watched)| watched));
    let newer = loop {
        let now = next(&mut others).await.unwrap();
        if now.leads {
            break now;
        }
    };
    assert!(newer.fencing_epoch > old.fencing_epoch, "{old:?} {newer:?}");
    drop(others);
    // An append can use the epoch that was reported.
    let client = cluster.members[(leader + 1) % 3].client();
    let fenced = AppendOptions { fence: Some(old.fencing_epoch), ..AppendOptions::default() };
    let rejected = client.append_with(vec!["old".into()], fenced).await.unwrap_err();
    assert!(rejected.to_string().contains("FENCED"), "{rejected}");
    let led = AppendOptions { fence: Some(newer.fencing_epoch), ..AppendOptions::default() };
    client.append_with(vec!["new".into()], led).await.unwrap();
    cluster.members[leader].start();
    // It is reachable again, and follows.
    let again = next(&mut watched[leader]).await.unwrap();
    assert!(!again.leads && again.fencing_epoch >= old.fencing_epoch, "{again:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn subscription_honors_give_up_after() {
    let mut cluster = Cluster::start_formed(1).await;
    let client = cluster.members[0].client();
    client.append("entry").await.unwrap();
    let timeout = Some(Duration::from_millis(200));
    let options = SubscribeOptions { give_up_after: timeout, ..SubscribeOptions::default() };
    let mut entries = client.subscribe_with(1, options).await.unwrap();
    let mut long_timeout = client.subscribe(2).await.unwrap();
    assert_eq!(next(&mut entries).await.unwrap().index, 1);
    cluster.members[0].kill();
    assert_eq!(next(&mut entries).await.unwrap_err().reason, Reason::Transport);
    assert!(entries.next().await.is_none());
    // A subscription that cannot begin fails at the timeout; an accepted one without a limit continues when the member is back.
    let hasty = client.clone().timeout(Duration::from_millis(200));
    assert_eq!(hasty.subscribe(1).await.unwrap_err().reason, Reason::Transport);
    assert!(futures::poll!(long_timeout.next()).is_pending());
    cluster.members[0].start();
    client.append("entry").await.unwrap();
    assert_eq!(next(&mut long_timeout).await.unwrap().index, 2);
}

/// Regression: closing must not wait without a limit for a member that hangs.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn close_does_not_wait_for_a_paused_member() {
    let cluster = Cluster::start_formed(1).await;
    let client = cluster.members[0].client();
    client.append("entry").await.unwrap();
    let client = client.timeout(Duration::from_millis(300));
    cluster.members[0].pause();
    let endless = AppendOptions { timeout: Some(Duration::MAX), ..AppendOptions::default() };
    let mut append = Box::pin(client.append_with(vec!["under way".into()], endless));
    assert!(futures::poll!(&mut append).is_pending());
    tokio::time::timeout(TIMEOUT, client.close()).await.expect("it ends");
    cluster.members[0].signal(Signal::CONT);
    let error = append.await.unwrap_err();
    assert!(
        matches!(&error, AppendError::OutcomeUnknown(error) if error.reason == Reason::Closed),
        "{error}"
    );
}

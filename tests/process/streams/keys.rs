//! Idempotency keys, which the tag index remembers as long as their entries are retained.

use super::*;
use futures::StreamExt;
use futures::future::join_all;

#[expect(clippy::result_large_err, reason = "it passes on the SDK's error")]
async fn append(client: &Client, key: &str) -> Result<Appended, AppendError> {
    client.append_with(vec![key.to_owned().into(), "second entry".into()], with_key(key)).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: streams"]
async fn keys_outnumber_the_session_table_and_survive_restarts() {
    const KEYS: usize = 2_000;
    let mut cluster = Cluster::start_formed(3).await;
    change_settings(&cluster, &["--session-rows=100"]).await;
    let clients = Vec::from_iter(cluster.members.iter().map(connect));
    // Each key is sent to all members at once.
    let send_all =
        async || -> Vec<(u64, usize)> {
            let send =
                async |number: usize| {
                    let key = format!("key-{number}");
                    let all = join_all(clients.iter().map(|client| append(client, &key))).await;
                    let all = Vec::from_iter(all.into_iter().map(Result::unwrap));
                    assert!(all.iter().all(|one| (one.first_index, one.last_index)
                        == (all[0].first_index, all[0].first_index + 1)));
                    (all[0].first_index, all.iter().filter(|one| !one.duplicate).count())
                };
            futures::stream::iter(0..KEYS).map(send).buffered(32).collect().await
        };
    let first = send_all().await;
    assert!(first.iter().all(|(_, new)| *new == 1));
    assert_eq!(clients[0].tail(Consistency::Linearizable).await.unwrap(), 2 * KEYS as u64);
    let repeats = Vec::from_iter(first.iter().map(|(index, _)| (*index, 0)));
    overrun_conflict_window(&clients[0]).await;
    assert_eq!(tokio::join!(send_all(), kill_leader(&mut cluster)).0, repeats);
    restart_all(&mut cluster).await;
    assert_eq!(send_all().await, repeats);
    for client in &clients {
        assert_eq!(
            rejection(client.append_with(vec!["other".into()], with_key("key-0")).await),
            Reason::Conflict.of(Resource::Key)
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn retry_with_a_key_does_not_conflict_with_itself() {
    let cluster = Cluster::start_formed(1).await;
    let account = connect(&cluster.members[0]).stream("account");
    let open = |key| account.append_with(vec!["opened".into()], 0, with_key(key));
    assert!(!open("first").await.unwrap().duplicate);
    let retried = open("first").await.unwrap();
    assert_eq!((retried.first_index, retried.duplicate), (1, true));
    assert_eq!(conflict(open("second").await), 1);
    // A failed condition does not use up the key.
    assert_eq!(account.append_with(vec!["paid".into()], 1, with_key("second")).await.unwrap().first_index, 2);
    // A retry that has loaded the stream again expects another version.
    assert_eq!(account.append_with(vec!["opened".into()], 2, with_key("first")).await.unwrap(), retried);
    assert_eq!(
        rejection(account.append_with(vec!["closed".into()], 2, with_key("first")).await),
        Reason::Conflict.of(Resource::Key)
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: streams"]
async fn keys_hold_back_trimming_for_the_deduplication_window() {
    let mut cluster = Cluster::start_formed(3).await;
    let client = connect(&cluster.members[0]);
    change_settings(&cluster, &["--retain-entries=4"]).await;
    trim_past(&client, 1).await;
    let minted_at = client.tail(Consistency::Linearizable).await.unwrap();
    let deduplication = Deduplication::Key(IdempotencyKey::new("order").minted_at(minted_at));
    let options = AppendOptions { deduplication, ..AppendOptions::default() };
    let order = || client.append_with(vec!["order".into()], options.clone());
    let index = order().await.unwrap().first_index;
    invite_trims(&client).await;
    restart_all(&mut cluster).await;
    invite_trims(&client).await;
    assert!(first_index(&client).await <= index);
    let retried = order().await.unwrap();
    assert_eq!((retried.first_index, retried.duplicate), (index, true));

    // Nothing is appended from here on: the leader must let log time pass by itself.
    change_settings(&cluster, &["--deduplication-window=8s"]).await;
    until("the key is trimmed", || async {
        Some(first_index(&client).await).filter(|first| *first > index).ok_or(index)
    })
    .await;
    let expired = order().await;
    assert!(
        matches!(&expired, Err(AppendError::OutcomeUnknown(error)) if error.kind() == Reason::Forgotten.of(Resource::Key)),
        "{expired:?}"
    );
}

//! Conditional appends.

use super::*;
use futures::future::join_all;
use std::collections::BTreeMap;
use std::path::Path;
use synod_client::{Condition, LoadOptions};
use synod_linearizability::{Clients, History};
use tokio_util::sync::CancellationToken;

#[tokio::test(flavor = "multi_thread")]
async fn one_of_many_writers_wins_each_version() {
    let cluster = Cluster::start_formed(3).await;
    let clients: Vec<Client> = cluster.members.iter().cycle().take(9).map(connect).collect();
    let mut version = 0;
    for round in 0..10 {
        let race = clients.iter().enumerate().map(async |(number, client)| {
            // Another stream's entry is no conflict.
            client.stream(format!("own-{number}-{round}")).append("own", 0).await.unwrap();
            let deduplication =
                [Deduplication::Session, Deduplication::Minted, Deduplication::None][number / 3].clone();
            let options = AppendOptions { deduplication, ..AppendOptions::default() };
            client
                .stream("shared")
                .append_with(vec![NewEntry::new(round.to_string())], version, options)
                .await
        });
        let (winners, losers): (Vec<_>, Vec<_>) = join_all(race).await.into_iter().partition(Result::is_ok);
        assert_eq!(winners.len(), 1, "{winners:?}");
        version = winners[0].as_ref().unwrap().last_index;
        assert_eq!(Vec::from_iter(losers.into_iter().map(conflict)), [version; 8]);
    }
    for client in &clients[..3] {
        let (entries, loaded) = client.stream("shared").load().await.unwrap();
        assert_eq!((entries.len(), loaded), (10, version));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: streams"]
async fn condition_on_trimmed_entries_never_passes() {
    let cluster = Cluster::start_formed(1).await;
    let client = connect(&cluster.members[0]);
    let (account, other) = (client.stream("account"), client.stream("other"));
    account.append("opened", 0).await.unwrap();
    assert_eq!(rejection(account.append("early", 2).await), Reason::BeyondTail.into());
    crate::history::set_retention(
        &cluster,
        serde_json::json!({"rules": [{"truncate": true}], "maxEntries": 4, "gracePeriod": "0s"}),
    )
    .await;
    assert_eq!(rejection(other.append("before any trim", 0).await), Reason::Invalid.into());
    trim_past(&client, 1).await;
    crate::history::set_retention(&cluster, serde_json::json!({})).await;
    for stream in [&account, &other] {
        assert_eq!(rejection(stream.append("opened again", 0).await), Reason::Compacted.into());
        assert_eq!(stream.load().await.unwrap_err().reason, Reason::Compacted);
    }
    let condition = Some(Condition { retained_only: true, ..Condition::new(account.query(), 0) });
    let among_retained = AppendOptions { condition, ..AppendOptions::default() };
    let append = || account.append_with(vec!["reopened".into()], None, among_retained.clone());
    let index = append().await.unwrap().last_index;
    assert_eq!(conflict(append().await), index);
    let (entries, version) =
        other.load_with(LoadOptions { start: index, ..LoadOptions::default() }).await.unwrap();
    let first = client.bounds(Consistency::Linearizable).await.unwrap().first_index;
    assert_eq!((entries.len(), version), (0, first - 1));
    other.append("opened", version).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: streams"]
async fn old_conflicts_are_found_in_session_order() {
    let mut cluster = Cluster::start_formed(3).await;
    let client = connect(&cluster.members[0]);
    client.stream("old").append("opened", 0).await.unwrap();
    overrun_conflict_window(&client).await;
    for round in 0..2 {
        for member in &cluster.members {
            // Requests that need the index alternate with ones that do not, and all are in flight together.
            let client = connect(member);
            let results = join_all((0..300).map(async |n| match n % 3 {
                0 => client.stream("old").append("opened again", 0).await,
                1 => client.stream(format!("{}-{round}-{n}", member.name)).append("opened", 0).await,
                _ => client.stream("plain").append("no condition", None).await,
            }));
            let (mut last, results) = (0, results.await);
            for (n, result) in results.into_iter().enumerate() {
                if n % 3 == 0 {
                    assert_eq!(conflict(result), 1);
                } else {
                    let index = result.unwrap().first_index;
                    assert!(index > std::mem::replace(&mut last, index), "request {n} has overtaken another");
                }
            }
        }
        restart_all(&mut cluster).await;
    }
}

const ACCOUNTS: usize = 12;

/// A transfer, and the response to it.
struct Transfer {
    id: String,
    accounts: [String; 2],
    after: u64,
    result: Result<Appended, AppendError>,
}

/// Appends transfers between two accounts. Some conditions are based on a read that the conflict window no longer covers.
async fn transfer_until(stop: CancellationToken, client: Client, writer: usize) -> Vec<Transfer> {
    let (mut transfers, mut through) = (Vec::new(), 0);
    for step in (0..).take_while(|_| !stop.is_cancelled()) {
        let from = writer + step * 5;
        let accounts = [from, from + 1 + step % 3].map(|number| format!("account-{}", number % ACCOUNTS));
        let query = Query::tags([&accounts[0]]).or(Query::tags([&accounts[1]]));
        let options = LoadOptions { start: through + 1, ..LoadOptions::default() };
        let after = if step % 7 == 0 {
            through / 2
        } else {
            client.load_with(query.clone(), options).await.unwrap().1
        };
        through = through.max(after);
        let id = format!("{writer}/{step}");
        let entry = accounts.iter().fold(NewEntry::new(id.clone()).event_type("transfer"), NewEntry::tag);
        let options = if writer.is_multiple_of(2) { with_key(&id) } else { AppendOptions::default() };
        let result = client.append_entries(vec![entry], options.with_condition(query, after)).await;
        transfers.push(Transfer { id, accounts, after, result });
    }
    transfers
}

/// Property: a full scan of the log agrees with every decision, and has each acknowledged transfer once.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: streams"]
async fn transfers_are_serializable_while_leaders_die() {
    let mut cluster = Cluster::start_formed(3).await;
    let (stop, client) = (CancellationToken::new(), connect(&cluster.members[0]));
    let writers =
        (0..6).map(|n| tokio::spawn(transfer_until(stop.clone(), connect(&cluster.members[n % 3]), n)));
    let writers = Vec::from_iter(writers);
    for _ in 0..4 {
        await_growth(&client, 100).await;
        overrun_conflict_window(&client).await;
        await_growth(&client, 100).await;
        kill_leader(&mut cluster).await;
    }
    stop.cancel();
    let transfers = Vec::from_iter(join_all(writers).await.into_iter().flat_map(Result::unwrap));
    let log = scan(&client).await;
    let in_log = log.iter().filter(|entry| entry.event_type.is_some());
    let in_log: BTreeMap<u64, &Entry> = in_log.map(|entry| (entry.index, entry)).collect();
    let (mut appended, mut conflicts) = (0, 0);
    for Transfer { id, accounts, after, result } in transfers {
        let matches = |entry: &Entry| accounts.iter().any(|account| entry.tags.contains(account));
        if let Ok(Appended { first_index, .. }) = result {
            let first_match =
                in_log.range(after + 1..).map(|(_, entry)| entry).find(|entry| matches(entry)).unwrap();
            assert_eq!(
                (first_match.index, first_match.text().unwrap()),
                (first_index, &*id),
                "after {after}"
            );
            appended += 1;
        } else {
            let index = conflict(result);
            assert!(
                index > after && matches(in_log[&index]),
                "{id}: entry {index} is no conflict after {after}"
            );
            conflicts += 1;
        }
    }
    println!("{appended} transfers, {conflicts} conflicts");
    assert!(appended == in_log.len() && appended >= 800 && conflicts > 0, "{appended} of {}", in_log.len());
    for member in &cluster.members {
        let loaded = connect(member).load(Query::types(["transfer"])).await.unwrap().0;
        assert!(loaded.iter().eq(in_log.values().copied()), "{}", member.name);
    }
}

/// Property: Porcupine finds a linearization of conditional appends and filtered reads.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: streams"]
async fn history_of_conditions_and_filtered_reads_is_linearizable() {
    let mut cluster = Cluster::start_formed(3).await;
    let (history, client) = (History::default(), connect(&cluster.members[0]));
    let sockets = Vec::from_iter(cluster.members.iter().cycle().take(6).map(|member| member.socket.clone()));
    let clients = Clients::start(&history, &sockets, Duration::ZERO);
    for _ in 0..3 {
        await_growth(&client, 400).await;
        kill_leader(&mut cluster).await;
        await_growth(&client, 400).await;
        // A paused leader wakes up with an old view.
        let leader = &cluster.members[cluster.leader().await];
        let other = connect(cluster.members.iter().find(|member| member.name != leader.name).unwrap());
        leader.pause();
        await_growth(&other, 100).await;
        leader.signal(rustix::process::Signal::CONT);
    }
    await_growth(&client, 100).await;
    tokio::task::block_in_place(|| clients.stop());
    for member in &cluster.members {
        history.read(&connect(member), 1).await.unwrap();
    }
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/streams/history.jsonl");
    let summary = tokio::task::block_in_place(|| history.check(&path)).unwrap();
    println!("{summary}");
    for kind in ["\"appended_with_query\"", "\"conflict\"", "\"load\""] {
        assert!(summary.contains(kind), "{summary}");
    }
}

//! The metrics of requests on the health port.

use crate::common::{Cluster, Member, until};
use futures::{StreamExt, TryStreamExt};
use std::collections::BTreeMap;
use std::process::{Command, Stdio};
use synod_client::{AppendOptions, Until};

/// All metrics by name and labels. Fails if the output is not valid OpenMetrics.
fn scrape(member: &Member) -> BTreeMap<String, u64> {
    let text = member.metrics();
    let (_, body) = text.split_once("\r\n\r\n").unwrap();
    let (mut kinds, mut numbers) = (BTreeMap::new(), BTreeMap::new());
    for line in body.lines() {
        if let Some(kind) = line.strip_prefix("# TYPE ") {
            let (name, kind) = kind.split_once(' ').unwrap();
            assert_eq!(kinds.insert(name.to_owned(), kind.to_owned()), None, "{name} is registered twice");
        } else if let Some((name, value)) = line.rsplit_once(' ').filter(|_| !line.starts_with('#')) {
            let number = value.parse::<f64>().unwrap() as u64;
            assert_eq!(numbers.insert(name.to_owned(), number), None, "{name} is given twice");
            let family = name.split('{').next().unwrap().trim_end_matches("_total").to_owned();
            if name.contains("_total") {
                assert_eq!(kinds[&family], "counter", "{line}");
            } else if let Some(kind) = kinds.get(&family) {
                assert_ne!(kind, "counter", "{line}");
            }
        }
    }
    assert_eq!(body.lines().filter(|line| *line == "# EOF").count(), 1);
    assert!(body.ends_with("# EOF\n"));
    assert_eq!(kinds["synod_messages_dropped"], "counter");
    numbers
}

fn curl(member: &Member, path: &str, arguments: &[&str]) {
    let mut curl = Command::new("curl");
    curl.args(["-sS", "--unix-socket"])
        .arg(&member.socket)
        .args(arguments)
        .arg(format!("http://synod{path}"));
    assert!(curl.stdout(Stdio::null()).status().unwrap().success());
}

/// Regression: rejections had no metric, a counter was a gauge, and there were neither labels nor durations.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn requests_are_counted_by_name_and_reason() {
    let cluster = Cluster::start_formed(1).await;
    let member = &cluster.members[0];
    let client = member.client();
    for _ in 0..3 {
        client.append("entry").await.unwrap();
    }
    let conditional = AppendOptions {
        condition: Some(synod_client::Condition::last_index_is(9)),
        ..AppendOptions::default()
    };
    client.append_with(vec!["never".into()], conditional).await.unwrap_err();
    client.consumers().advance("nobody", 1).await.unwrap_err();
    client.subscribe_until(1, Until::Tail).await.unwrap().try_collect::<Vec<_>>().await.unwrap();
    // A subscription that is dropped before its end.
    assert!(client.subscribe(1).await.unwrap().next().await.is_some());
    curl(member, "/v1/entries", &["-d", "entry"]);
    curl(member, "/v1/entries?expected=9", &["-d", "entry"]);
    curl(member, "/v1/nothing/of/the/kind", &[]);
    curl(member, &format!("/v1/{}", "x".repeat(100)), &[]);
    client.close().await;
    let call =
        |call: &str, reason: &str| format!("synod_requests_total{{method=\"{call}\",reason=\"{reason}\"}}");
    let expected = [
        (call("Log.AppendStream (one append)", "OK"), 3),
        (call("Log.AppendStream (one append)", "BEYOND_TAIL"), 1),
        (call("Consumers.AdvanceConsumer", "NOT_FOUND/CONSUMER"), 1),
        (call("Log.Subscribe", "OK"), 1),
        (call("Log.Subscribe", "GONE"), 1),
        (call("POST /v1/entries", "OK"), 1),
        (call("POST /v1/entries", "BEYOND_TAIL"), 1),
        // An unknown request does not create a label.
        (call("other", "INVALID"), 2),
        ("synod_request_seconds_count{method=\"Log.AppendStream (one append)\"}".to_owned(), 4),
        ("synod_request_seconds_count{method=\"Consumers.AdvanceConsumer\"}".to_owned(), 1),
        ("synod_request_seconds_count{method=\"POST /v1/entries\"}".to_owned(), 2),
        ("synod_member_state{state=\"ACTIVE\"}".to_owned(), 1),
        ("synod_member_state{state=\"QUARANTINED\"}".to_owned(), 0),
        ("synod_first_index".to_owned(), 1),
        (format!("synod_build_info{{version=\"{}\"}}", env!("CARGO_PKG_VERSION")), 1),
    ];
    until("everything has ended", || async {
        let scrape = scrape(member);
        let wrong = expected.iter().find(|(name, count)| scrape.get(name) != Some(count));
        wrong.map_or(Ok(()), |(name, count)| Err((name, count, scrape.get(name).copied())))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_peer_has_a_round_trip_and_a_lag_until_it_is_removed() {
    let cluster = Cluster::start_formed(2).await;
    let leads = cluster.leader().await;
    let (leader, follower) = (&cluster.members[leads], &cluster.members[1 - leads]);
    let id = crate::common::id(follower.status().await.member);
    let labels = format!("{{peer=\"{}\",peer_id=\"{id}\"}}", follower.name);
    until("the peer is measured", || async {
        let (metrics, peer) = (scrape(leader), leader.status().await.peers.remove(0));
        let is_exported = ["peer_round_trip_seconds", "peer_lag_seconds", "peer_lag_entries"]
            .iter()
            .all(|name| metrics.contains_key(&format!("synod_{name}{labels}")));
        let is_reported = peer.round_trip.is_some() && peer.lag.is_some() && peer.lag_entries == Some(0);
        if is_exported && is_reported { Ok(()) } else { Err(peer) }
    })
    .await;
    assert_eq!(scrape(leader)[&format!("synod_leader_unreachable{labels}")], 0);

    let removed = leader.admin(&["remove", "--member", &id]);
    assert!(removed.status.success(), "{}", crate::common::stderr(&removed));
    until("its series are gone", || async {
        scrape(leader).into_keys().find(|series| series.contains(&id)).map_or(Ok(()), Err)
    })
    .await;
}

//! Sessions, keys, freshness of reads and settings, from the view of an application (docs: design/appends.md,
//! "Sessions: exactly once"; design/protocol.md, "Leases and reads").

use crate::common::long_timeout;
use crate::common::read_all;
use crate::common::{Cluster, Member, read_retained, stderr, until};
use bytes::Bytes;
use futures::TryStreamExt;
use serde_json::Value;
use std::time::Duration;
use synod_client::wire::channel;
use synod_client::{
    AppendError, AppendOptions, Consistency, Deduplication, IdempotencyKey, Outcome, ReadOptions, Reason,
    RequestError, Resource,
};
use synod_proto::v1::append_request::Identity;
use synod_proto::v1::log_client::LogClient;
use synod_proto::v1::{self, AppendRequest, AppendResponse, OpenSessionRequest, SessionCall, TailRequest};
use tonic::Request;
use tonic::transport::Channel;

fn log(member: &Member) -> LogClient<Channel> {
    LogClient::new(channel(&member.socket).unwrap())
}

fn call(session: u64, sequence: u64, text: &str) -> AppendRequest {
    let identity = SessionCall { session, sequence, acknowledged: 0 };
    let entries = vec![text.to_owned().into()];
    AppendRequest { entries, identity: Some(Identity::Session(identity)), ..AppendRequest::default() }
}

fn keyed_request(key: &str, minted_at: Option<u64>, text: &str) -> AppendRequest {
    let identity = v1::IdempotencyKey { key: Bytes::from(key.to_owned()), minted_at };
    let entries = vec![text.to_owned().into()];
    AppendRequest { entries, identity: Some(Identity::Key(identity)), ..AppendRequest::default() }
}

async fn append(member: &Member, request: AppendRequest) -> Result<AppendResponse, RequestError> {
    Ok(log(member).append(request).await.map_err(|status| synod_client::wire::error(&status))?.into_inner())
}

/// Repeats a request until the log has decided it, as a client may do if its requests have an identity.
async fn retry_until_decided(
    member: &Member,
    request: AppendRequest,
) -> Result<AppendResponse, RequestError> {
    until("the log decides", || async {
        match append(member, request.clone()).await {
            Err(error) if matches!(error.reason, Reason::NoLeader | Reason::OutcomeUnknown) => Err(error),
            decided => Ok::<_, RequestError>(decided),
        }
    })
    .await
}

async fn open_session(member: &Member) -> u64 {
    until("a session is opened", || async { log(member).open_session(OpenSessionRequest {}).await })
        .await
        .into_inner()
        .session
}

fn settings(member: &Member, change: &[&str]) -> Value {
    let output = member.admin(&[&["settings"], change].concat());
    assert!(output.status.success(), "{}", stderr(&output));
    serde_json::from_slice(&output.stdout).unwrap()
}

/// docs: reference/reliability.md, fault 39: a retry across a leader change has the same index and appends only once,
/// whichever member receives it.
#[tokio::test(flavor = "multi_thread")]
async fn a_retry_across_a_leader_kill_is_one_entry() {
    let mut cluster = Cluster::start_formed(3).await;
    let leader = cluster.leader().await;
    let (one, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let session = open_session(&cluster.members[one]).await;
    let numbered = append(&cluster.members[one], call(session, 1, "numbered")).await.unwrap();
    let named = append(&cluster.members[leader], keyed_request("k", Some(0), "named")).await.unwrap();
    assert!(!numbered.duplicate && !named.duplicate);
    cluster.members[leader].kill();
    for through in [one, other] {
        let member = &cluster.members[through];
        let again = retry_until_decided(member, call(session, 1, "numbered")).await.unwrap();
        assert_eq!((again.first_index, again.duplicate), (numbered.first_index, true));
        let again = retry_until_decided(member, keyed_request("k", Some(0), "named")).await.unwrap();
        assert_eq!((again.first_index, again.duplicate), (named.first_index, true));
    }
    let next = retry_until_decided(&cluster.members[other], call(session, 2, "next")).await.unwrap();
    assert_eq!((next.first_index, next.duplicate), (3, false));
    assert_eq!(read_all(&cluster.members[other].client()).await, ["numbered", "named", "next"]);
}

/// docs: reference/reliability.md, fault 39: retries by the SDK, with many appends in progress while their member is
/// repeatedly killed: each entry is appended once, in the order of the requests.
#[tokio::test(flavor = "multi_thread")]
async fn a_killed_member_costs_no_append() {
    const REQUESTS: usize = 200;
    let mut cluster = Cluster::start_formed(3).await;
    let client = cluster.members[0].client();
    let mut in_flight = futures::stream::FuturesOrdered::new();
    let mut indexes = Vec::new();
    for round in 0..3 {
        for n in 0..REQUESTS {
            let (client, text) = (client.clone(), format!("{round} {n}"));
            let append = async move { client.append_with(vec![text.into()], long_timeout()).await };
            // The first poll determines the order of the requests.
            let mut append = Box::pin(tokio::task::unconstrained(append));
            assert!(futures::poll!(&mut append).is_pending());
            in_flight.push_back(append);
        }
        indexes.push(in_flight.try_next().await.unwrap().unwrap().first_index);
        cluster.members[0].kill();
        cluster.members[0].start();
    }
    while let Some(appended) = in_flight.try_next().await.unwrap() {
        indexes.push(appended.first_index);
    }
    assert_eq!(indexes, (1..=3 * REQUESTS as u64).collect::<Vec<_>>());
    let expected: Vec<String> =
        (0..3).flat_map(|round| (0..REQUESTS).map(move |n| format!("{round} {n}"))).collect();
    assert_eq!(read_all(&client).await, expected);
}

/// docs: reference/reliability.md, fault 40: a retry that the log no longer remembers is rejected, and appends nothing.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn retry_after_expiry_reports_the_expiry() {
    let cluster = Cluster::start_formed(1).await;
    let member = &cluster.members[0];
    let session = open_session(member).await;
    let first = append(member, call(session, 1, "first")).await.unwrap();
    let client = member.client();
    assert_eq!(client.append_with(vec!["sdk".into()], long_timeout()).await.unwrap().first_index, 2);
    assert_eq!(settings(member, &["--session-idle", "1000ms", "--session-rows", "16"])["version"], 2);
    // Log time advances with appends.
    let expired = until("the session expires", || {
        let plain = AppendRequest { entries: vec!["".into()], ..AppendRequest::default() };
        async move {
            append(member, plain).await.unwrap();
            match member.metric("synod_session_rows") {
                0 => Ok(()),
                rows => Err(rows),
            }
        }
    });
    expired.await;
    let count = client.tail(Consistency::Linearizable).await.unwrap();
    for (sequence, text) in [(1, "first"), (2, "second")] {
        let error = append(member, call(session, sequence, text)).await.unwrap_err();
        assert_eq!(
            (error.kind(), error.outcome),
            (Reason::Forgotten.of(Resource::Session), Outcome::Unknown)
        );
    }
    // The SDK had nothing in progress, so it opens another session by itself.
    let next = client.append_with(vec!["next".into()], long_timeout()).await.unwrap();
    assert_eq!((next.first_index, next.duplicate), (count + 1, false));
    let new_key = next.first_index;
    let keyed = append(member, keyed_request("key 0", Some(new_key), "key 0")).await.unwrap();
    settings(member, &["--retain-entries", "4", "--deduplication-window", "0s"]);
    let seen = until("the key's entry is trimmed", || async {
        let plain = AppendRequest { entries: vec!["".into()], ..AppendRequest::default() };
        let last = append(member, plain).await.unwrap().last_index;
        let first = client.bounds(Consistency::Linearizable).await.unwrap().first_index;
        if first > keyed.last_index { Ok(last) } else { Err(first) }
    })
    .await;
    let error = append(member, keyed_request("key 0", Some(new_key), "key 0")).await.unwrap_err();
    assert_eq!((error.kind(), error.outcome), (Reason::Forgotten.of(Resource::Key), Outcome::Unknown));
    let key = IdempotencyKey::new("key 0").minted_at(new_key);
    let options = AppendOptions { deduplication: Deduplication::Key(key), ..long_timeout() };
    let outcome = client.append_with(vec!["key 0".into()], options).await;
    assert!(
        matches!(outcome, Err(AppendError::OutcomeUnknown(ref e)) if e.kind() == Reason::Forgotten.of(Resource::Key)),
        "{outcome:?}"
    );
    assert_eq!(client.tail(Consistency::Linearizable).await.unwrap(), seen, "nothing was appended");
    assert_eq!(first.first_index, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_keys_stay_unused() {
    let cluster = Cluster::start_formed(1).await;
    let member = &cluster.members[0];
    let second = || AppendRequest {
        conditions: vec![v1::Condition::last_index_is(1)],
        ..keyed_request("second", None, "second")
    };
    assert_eq!(append(member, second()).await.unwrap_err().reason, Reason::BeyondTail);
    append(member, keyed_request("first", None, "first")).await.unwrap();
    assert_eq!(append(member, second()).await.unwrap().first_index, 2);
    assert_eq!(member.metric("synod_session_rows"), 0);
    let error = append(member, keyed_request("future", Some(3), "keyed")).await.unwrap_err();
    assert_eq!(
        (error.reason, error.outcome, error.tail),
        (Reason::BeyondTail, Outcome::NotAppended, Some(2))
    );
}

/// A closed client leaves nothing in the session table. If it is used again, it opens another session.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_closed_client_is_forgotten() {
    let cluster = Cluster::start_formed(1).await;
    let member = &cluster.members[0];
    for n in 1..=2 {
        let client = member.client();
        let in_flight = client.append_with(vec!["entry".into()], long_timeout());
        let (appended, ()) = tokio::join!(in_flight, async {
            tokio::task::yield_now().await;
            client.close().await;
        });
        assert_eq!(appended.unwrap().first_index, n);
        until("the table is empty", || async {
            match member.metric("synod_session_rows") {
                0 => Ok(()),
                rows => Err(rows),
            }
        })
        .await;
    }
}

/// docs: design/appends.md, "Sessions": rows contain the payload's digest; a number beyond the next one is rejected.
#[tokio::test(flavor = "multi_thread")]
async fn other_content_and_gaps_are_rejected() {
    let cluster = Cluster::start_formed(3).await;
    let member = &cluster.members[0];
    let session = open_session(member).await;
    append(member, call(session, 1, "content")).await.unwrap();
    append(member, keyed_request("k", None, "content")).await.unwrap();
    for request in [call(session, 1, "other"), keyed_request("k", None, "other")] {
        let error = append(member, request).await.unwrap_err();
        assert_eq!(error.kind(), Reason::Conflict.of(Resource::Key));
        assert_eq!(error.outcome, Outcome::NotAppended);
    }
    let error = append(member, call(session, 3, "gap")).await.unwrap_err();
    assert_eq!((error.reason, error.outcome), (Reason::SequenceGap, Outcome::NotAppended));
    let status = log(member).append(call(session, 3, "gap")).await.unwrap_err();
    let failure = v1::Failure::from_status(&status).unwrap();
    assert_eq!(failure.expected_sequence, Some(2));
    // A rejection by the log is remembered as well: the lookup comes before the condition.
    let late = |sequence| AppendRequest {
        conditions: vec![v1::Condition::last_index_is(1)],
        ..call(session, sequence, "late")
    };
    for _ in 0..2 {
        let failure = v1::Failure::from_status(&log(member).append(late(2)).await.unwrap_err()).unwrap();
        assert_eq!((failure.reason(), failure.conflict), (Reason::ConditionFailed, Some(2)));
        append(member, AppendRequest { entries: vec!["between".into()], ..Default::default() }).await.ok();
    }
    for bad in
        [keyed_request("", None, "x"), keyed_request(&"k".repeat(65), None, "x"), call(session, 0, "x")]
    {
        let error = append(member, bad).await.unwrap_err();
        assert_eq!(error.reason, Reason::Invalid, "{error}");
    }
}

/// docs: design/protocol.md, "Leases and reads": sequential reads never go backwards, whichever member serves them
/// and across a restart; if that is impossible, they fail with a reason.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn sequential_never_goes_back() {
    let mut cluster = Cluster::start_formed(3).await;
    let leader = cluster.leader().await;
    let (one, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let sequential = v1::consistency::Kind::Sequential(v1::Sequential { at_least: 2 });
    let behind = TailRequest { consistency: Some(v1::Consistency { kind: Some(sequential) }) };
    let mut short = Request::new(behind);
    // The member responds a tenth of the timeout early, at most 100 ms. A shorter timeout leaves a busy machine too little.
    short.set_timeout(Duration::from_secs(1));
    let error = synod_client::wire::error(&log(&cluster.members[one]).tail(short).await.unwrap_err());
    assert_eq!((error.reason, error.tail), (Reason::Behind, Some(0)));
    // A reader waits for what it has already seen at another member.
    let mut waiting = log(&cluster.members[one]);
    let waiting = tokio::spawn(async move { waiting.tail(behind).await.unwrap().into_inner().last_index });
    let client = cluster.members[other].client();
    for _ in 0..2 {
        client.append_with(vec!["entry".into()], long_timeout()).await.unwrap();
    }
    assert!(waiting.await.unwrap() >= 2);
    for n in 3..40 {
        let appended = client.append_with(vec!["entry".into()], long_timeout()).await.unwrap();
        assert_eq!(appended.first_index, n);
        assert!(client.tail(Consistency::Sequential).await.unwrap() >= n, "its own append is not there");
        if n % 12 == 0 {
            cluster.members[other].kill();
            cluster.members[other].start();
            cluster.members[other].status().await;
            assert!(client.tail(Consistency::Sequential).await.unwrap() >= n, "the log went back");
        }
    }
    let reader = cluster.members[one].client();
    reader.not_before(39);
    let sequential = ReadOptions { consistency: Consistency::Sequential, ..ReadOptions::default() };
    assert_eq!(reader.read(1, sequential).try_collect::<Vec<_>>().await.unwrap().len(), 39);
}

/// docs: design/protocol.md, "Leases and reads": linearizable and stale-bounded reads after a change of the leader.
#[tokio::test(flavor = "multi_thread")]
async fn reads_after_a_leader_change() {
    let mut cluster = Cluster::start_formed(3).await;
    for round in 1..=2 {
        let leader = cluster.leader().await;
        let through = cluster.members[leader].client();
        let index = through.append_with(vec!["entry".into()], long_timeout()).await.unwrap().first_index;
        cluster.members[leader].kill();
        for reader in [(leader + 1) % 3, (leader + 2) % 3] {
            let client = cluster.members[reader].client();
            for consistency in [Consistency::Linearizable, Consistency::StaleBounded(Duration::ZERO)] {
                assert_eq!(client.tail(consistency).await.unwrap(), index, "round {round}");
            }
        }
        cluster.members[leader].start();
        cluster.members[leader].ready().await;
    }
}

/// docs: design/protocol.md, "Leases and reads"; design/operator-rules.md, rule 10: an entry in the log turns leases on or
/// off; with leases the leader responds without a round.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn leases_are_switched_by_a_log_entry() {
    let cluster = Cluster::start_formed(3).await;
    let leader = cluster.leader().await;
    let member = &cluster.members[leader];
    let under_lease = || member.metric("synod_reads_under_lease_total");
    let client = member.client();
    client.append_with(vec!["entry".into()], long_timeout()).await.unwrap();
    assert_eq!(settings(member, &[])["reads"]["leases"], false);
    for _ in 0..5 {
        assert_eq!(client.tail(Consistency::Linearizable).await.unwrap(), 1);
    }
    assert_eq!(under_lease(), 0, "there are no leases yet");
    let changed = settings(&cluster.members[(leader + 1) % 3], &["--leases", "true"]);
    assert_eq!((&changed["version"], &changed["reads"]["leases"]), (&Value::from(2), &Value::from(true)));
    until("the leader reads under a lease", || async {
        assert_eq!(client.tail(Consistency::Linearizable).await.unwrap(), 1);
        if under_lease() > 0 { Ok(()) } else { Err("rounds still") }
    })
    .await;
    for other in &cluster.members {
        until("every member knows it", || async {
            let settings = synod_client::wire::status(&other.client()).await.unwrap().settings.unwrap();
            if (settings.version, settings.reads.unwrap().leases) == (2, true) {
                Ok(())
            } else {
                Err(settings)
            }
        })
        .await;
    }
    assert_eq!(settings(member, &["--leases", "false"])["version"], 3);
    until("reads need a round again", || async {
        let before = under_lease();
        assert_eq!(client.tail(Consistency::Linearizable).await.unwrap(), 1);
        if under_lease() == before { Ok(()) } else { Err("under a lease still") }
    })
    .await;
    let rejected = member.admin(&["settings", "--election-timeout", "100ms"]);
    assert!(stderr(&rejected).contains("ten heartbeats"), "{}", stderr(&rejected));
}

/// docs: reference/reliability.md, fault 41: a read of trimmed entries fails with the index from which to continue; a
/// session outlives the entries that it appended.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn trimmed_entries_are_reported() {
    let cluster = Cluster::start_formed(3).await;
    let session = open_session(&cluster.members[0]).await;
    let first = append(&cluster.members[0], call(session, 1, "first")).await.unwrap();
    settings(&cluster.members[0], &["--retain-entries", "100"]);
    let client = cluster.members[1].client();
    let mut begins = 0;
    until("the log is trimmed", || async {
        client.append_many(vec![Bytes::from_static(b"entry"); 50]).await.unwrap();
        match client.read(1, ReadOptions::default()).try_collect::<Vec<_>>().await {
            Err(error) if error.reason == Reason::Compacted => Ok(()),
            other => Err(other.map(|entries| entries.len())),
        }
    })
    .await;
    for member in &cluster.members {
        let client = member.client();
        let error = until("this member trims, too", || async {
            match client.read(1, ReadOptions::default()).try_collect::<Vec<_>>().await {
                Err(error) if error.reason == Reason::Compacted => Ok(error),
                other => Err(other.map(|entries| entries.len())),
            }
        })
        .await;
        assert_eq!(error.outcome, Outcome::Unspecified, "only an append has an outcome");
        begins = error.first_index.unwrap();
        let last = client.tail(Consistency::Linearizable).await.unwrap();
        let kept;
        (begins, kept) = read_retained(&client, begins).await;
        assert_eq!((kept[0].index, kept.len() as u64), (begins, last - begins + 1));
        assert!(kept.len() >= 100, "{}", kept.len());
        let cut = client.subscribe(1).await.unwrap_err();
        assert_eq!(cut.reason, Reason::Compacted);
    }
    assert!(begins > 1);
    let again = append(&cluster.members[2], call(session, 1, "first")).await.unwrap();
    assert_eq!((again.first_index, again.duplicate), (first.first_index, true));
}

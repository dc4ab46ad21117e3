//! Empty, oversized, contradictory and hostile requests get a clear error and change nothing. They bypass the SDK's checks.

use super::*;
use synod_client::wire::channel;
use synod_proto::v1::log_client::LogClient;
use synod_proto::v1::queues_client::QueuesClient;
use synod_proto::v1::settle_request::{self, Action};
use synod_proto::v1::subscribe_request::Start;
use synod_proto::v1::{self, AppendRequest, Failure, Outcome, QueryItem, QueueConfig};
use tonic::Status;

fn names(count: usize) -> Vec<String> {
    (0..count).map(|number| number.to_string()).collect()
}

fn query(items: usize, types: Vec<String>, tags: Vec<String>) -> Option<v1::Query> {
    Some(v1::Query { items: vec![QueryItem { types, tags, categories: Vec::new() }; items] })
}

/// Each invalid query, with what is wrong with it.
fn invalid_queries() -> [(&'static str, Option<v1::Query>); 10] {
    [
        ("missing", None),
        ("an empty item", query(1, vec![], vec![])),
        ("an empty tag", query(1, vec![], vec![String::new()])),
        ("an empty type", query(1, vec![String::new()], vec![])),
        ("a long tag", query(1, vec![], vec!["t".repeat(256)])),
        ("a huge type", query(1, vec!["t".repeat(50_000)], vec![])),
        ("a control character", query(1, vec![], vec!["a\0b".into()])),
        ("too many items", query(129, vec![], names(1))),
        ("too many tags in an item", query(1, vec![], names(65))),
        ("too many terms", query(100, names(11), vec![])),
    ]
}

#[track_caller]
fn assert_rejected<T: std::fmt::Debug>(
    what: &str,
    result: Result<T, Status>,
    kind: impl Into<ErrorKind>,
) -> Failure {
    let status = result.expect_err(what);
    let failure = Failure::from_status(&status).unwrap_or_else(|| panic!("{what}: {status:?}"));
    assert_eq!(failure.kind(), kind.into(), "{what}: {}", failure.message);
    assert!((10..500).contains(&failure.message.len()), "{what}: {:.600}", failure.message);
    failure
}

fn append_request(
    entries: Vec<v1::NewEntry>,
    condition: Option<v1::Condition>,
    ack: Option<v1::Acknowledgement>,
) -> AppendRequest {
    AppendRequest { entries, conditions: Vec::from_iter(condition), ack, ..AppendRequest::default() }
}

/// Reads all pages, since those of a costly query are short.
async fn count_matches(
    log: &mut LogClient<tonic::transport::Channel>,
    mut request: v1::ReadRequest,
) -> usize {
    let mut count = 0;
    loop {
        let page = log.read(request.clone()).await.unwrap().into_inner();
        count += page.entries.len();
        if page.next > page.last_index {
            return count;
        }
        request.from = page.next;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_queries_and_entries_are_rejected() {
    let cluster = Cluster::start_formed(1).await;
    let channel = channel(&cluster.members[0].socket).unwrap();
    let (mut log, mut queues) = (LogClient::new(channel.clone()), QueuesClient::new(channel));
    let read = |query| v1::ReadRequest { from: 1, query, ..Default::default() };
    let one = || vec![v1::NewEntry::default()];
    for (what, query) in invalid_queries() {
        // Only reads and subscriptions may omit their query.
        if query.is_some() {
            assert_rejected(what, log.read(read(query.clone())).await, Reason::Invalid);
            let request = v1::SubscribeRequest {
                start: Some(Start::From(1)),
                query: query.clone(),
                end: None,
                ..Default::default()
            };
            assert_rejected(what, log.subscribe(request).await, Reason::Invalid);
        }
        let condition = v1::Condition { fail_if: query.clone(), ..Default::default() };
        assert_rejected(
            what,
            log.append(append_request(one(), Some(condition), None)).await,
            Reason::Invalid,
        );
        let config = Some(QueueConfig { query, ..Default::default() });
        assert_rejected(
            what,
            queues.create_queue(v1::CreateQueueRequest { name: "q".into(), config, after: None }).await,
            Reason::Invalid,
        );
    }
    let tagged = |count, tags| {
        append_request(vec![v1::NewEntry { tags, ..v1::NewEntry::default() }; count], None, None)
    };
    let typed = |name: String| {
        append_request(vec![v1::NewEntry { r#type: name, ..v1::NewEntry::default() }], None, None)
    };
    let ack = |receipts| v1::Acknowledgement { queue: "q".into(), receipts, keep_leases: false };
    let acked = |receipts| append_request(one(), None, Some(ack(receipts)));
    let far = v1::Condition { fail_if: query(1, names(1), vec![]), after: u64::MAX, ..Default::default() };
    let full = v1::NewEntry { payload: vec![0; 1 << 20].into(), tags: names(1), ..v1::NewEntry::default() };
    for (what, request, reason) in [
        ("no entries", tagged(0, vec![]), Reason::Invalid.of(Resource::Entry)),
        ("an empty tag", tagged(1, vec![String::new()]), Reason::Invalid.into()),
        ("a long tag", tagged(1, vec!["t".repeat(256)]), Reason::Invalid.into()),
        ("too many tags", tagged(1, names(65)), Reason::Invalid.into()),
        ("too many tags together", tagged(129, names(64)), Reason::TooLarge.of(Resource::Request)),
        ("too many entries", tagged(4_097, names(1)), Reason::TooLarge.of(Resource::Request)),
        (
            "a tag on top of the largest payload",
            append_request(vec![full], None, None),
            Reason::TooLarge.of(Resource::Entry),
        ),
        ("a long type", typed("t".repeat(256)), Reason::Invalid.into()),
        ("a line break in a type", typed("a\nb".into()), Reason::Invalid.into()),
        ("the highest index", append_request(one(), Some(far), None), Reason::BeyondTail.into()),
        ("no receipts", acked(vec![]), Reason::Invalid.into()),
        ("a huge receipt", acked(vec!["r".repeat(100_000)]), Reason::Invalid.into()),
        ("too many receipts", acked(vec!["1-1-1".into(); 1_001]), Reason::Invalid.into()),
        ("a forged receipt", acked(vec!["1-1-1".into()]), Reason::LeaseLost.of(Resource::Job)),
    ] {
        assert_eq!(
            assert_rejected(what, log.append(request).await, reason).outcome(),
            Outcome::NotAppended,
            "{what}"
        );
    }
    // The largest valid requests work.
    assert_eq!(log.append(tagged(128, names(64))).await.unwrap().get_ref().first_index, 1);
    assert_eq!(count_matches(&mut log, read(query(128, vec![], names(8)))).await, 128);
    assert!(connect(&cluster.members[0]).queues(Consistency::Linearizable).await.unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: streams"]
async fn invalid_queue_requests_are_rejected() {
    let cluster = Cluster::start_formed(1).await;
    let mut queues = QueuesClient::new(channel(&cluster.members[0].socket).unwrap());
    let span = |seconds| Some(prost_types::Duration { seconds, nanos: 0 });
    let base = || QueueConfig { query: query(1, names(1), vec![]), ..QueueConfig::default() };
    let create =
        |name: &str, config| v1::CreateQueueRequest { name: name.into(), config: Some(config), after: None };
    queues.create_queue(create("q", base())).await.unwrap();
    let large = query(128, vec![], vec!["t".repeat(255)]);
    for (what, request, reason) in [
        ("no name", create("", base()), Reason::Invalid.into()),
        ("a long name", create(&"n".repeat(50_000), base()), Reason::Invalid.into()),
        (
            "no configuration",
            v1::CreateQueueRequest { config: None, ..create("r", base()) },
            Reason::Invalid.into(),
        ),
        (
            "a start beyond the end",
            v1::CreateQueueRequest { after: Some(u64::MAX), ..create("r", base()) },
            Reason::BeyondTail.into(),
        ),
        ("a large query", create("r", QueueConfig { query: large, ..base() }), Reason::Invalid.into()),
        ("a negative lease", create("r", QueueConfig { lease: span(-1), ..base() }), Reason::Invalid.into()),
        (
            "an endless lease",
            create("r", QueueConfig { lease: span(i64::MAX), ..base() }),
            Reason::Invalid.into(),
        ),
        (
            "contradictory delays",
            create("r", QueueConfig { backoff: span(9), max_backoff: span(1), ..base() }),
            Reason::Invalid.into(),
        ),
        (
            "endless attempts",
            create("r", QueueConfig { max_attempts: u32::MAX, ..base() }),
            Reason::Invalid.into(),
        ),
        (
            "a long prefix",
            create("r", QueueConfig { order_by: "p".repeat(256), ..base() }),
            Reason::Invalid.into(),
        ),
        ("no groups", create("r", QueueConfig { max_per_group: 2, ..base() }), Reason::Invalid.into()),
        (
            "another order",
            create("q", QueueConfig { order_by: "a:".into(), ..base() }),
            Reason::Conflict.of(Resource::Queue),
        ),
    ] {
        assert_rejected(what, queues.create_queue(request).await, reason);
    }
    check_invalid_job_requests(queues).await;
}

/// For a log whose only queue is `q`.
async fn check_invalid_job_requests(mut queues: QueuesClient<tonic::transport::Channel>) {
    let span = |seconds| Some(prost_types::Duration { seconds, nanos: 0 });
    let claim = |name: &str, max, wait| v1::ClaimRequest {
        queues: vec![name.into()],
        max,
        wait,
        ..Default::default()
    };
    for (what, request, reason) in [
        ("an unknown queue", claim("r", 1, span(60)), Reason::NotFound.of(Resource::Queue)),
        ("too many jobs", claim("q", 1_001, None), Reason::Invalid.into()),
        ("a negative wait", claim("q", 1, span(-1)), Reason::Invalid.into()),
        ("an endless wait", claim("q", 1, span(i64::MAX)), Reason::Invalid.into()),
    ] {
        assert_rejected(what, queues.claim(request).await, reason);
    }
    let settle = |count, action| v1::SettleRequest {
        queue: "q".into(),
        receipts: vec!["1-1-1".into(); count],
        action,
    };
    let ack = Some(Action::Ack(settle_request::Ack {}));
    let delayed = |delay| Some(Action::Fail(settle_request::Fail { delay, error: String::new() }));
    for (what, request) in [
        ("no action", settle(1, None)),
        ("no receipts", settle(0, ack.clone())),
        ("too many receipts", settle(1_001, ack)),
        ("an endless delay", settle(1, delayed(span(i64::MAX)))),
        ("a negative lease", settle(1, Some(Action::Extend(settle_request::Extend { lease: span(-1) })))),
    ] {
        assert_rejected(what, queues.settle(request).await, Reason::Invalid);
    }
    // A long error is cut, also in the middle of a character.
    let long = Action::DeadLetter(settle_request::DeadLetter { error: "\u{20ac}".repeat(10_000) });
    assert_eq!(queues.settle(settle(1, Some(long))).await.unwrap().get_ref().lost, ["1-1-1"]);
    for (what, indexes, all_dead) in
        [("nothing", vec![], false), ("both", vec![1], true), ("too many", vec![1; 1_001], false)]
    {
        let request = v1::RetryJobsRequest {
            queue: "q".into(),
            indexes: indexes.clone(),
            all_dead,
            ..Default::default()
        };
        assert_rejected(what, queues.retry_jobs(request).await, Reason::Invalid);
        let request = v1::CancelJobsRequest { queue: "q".into(), indexes, all_dead, ..Default::default() };
        assert_rejected(what, queues.cancel_jobs(request).await, Reason::Invalid);
    }
    assert_eq!(queues.list_queues(v1::ListQueuesRequest::default()).await.unwrap().get_ref().queues.len(), 1);
}

/// A field that a client forgets must not make jobs of the whole log, or move a consumer back to its start.
#[tokio::test]
async fn omitted_fields_do_not_select_the_whole_log() {
    let cluster = Cluster::start_formed(1).await;
    let channel = channel(&cluster.members[0].socket).unwrap();
    let mut queues = QueuesClient::new(channel.clone());
    let config = |query, all_entries| Some(QueueConfig { query, all_entries, ..Default::default() });
    let create = |config| v1::CreateQueueRequest { name: "q".into(), config, after: None };
    let empty = || config(Some(v1::Query::default()), false);
    for (what, config) in [
        ("no query", config(None, false)),
        ("no items", empty()),
        ("both", config(query(1, names(1), vec![]), true)),
    ] {
        let failure = assert_rejected(what, queues.create_queue(create(config)).await, Reason::Invalid);
        assert!(failure.message.contains("`config.all_entries`"), "{what}: {failure:?}");
    }
    assert!(queues.create_queue(create(config(None, true))).await.unwrap().get_ref().created);
    let update = |config| v1::UpdateQueueRequest { name: "q".into(), config, ..Default::default() };
    assert_rejected("an update without items", queues.update_queue(update(empty())).await, Reason::Invalid);

    // The configuration in a response is a valid request.
    let listed =
        queues.list_queues(v1::ListQueuesRequest::default()).await.unwrap().into_inner().queues.remove(0);
    assert!(listed.config.as_ref().unwrap().all_entries);
    queues.update_queue(update(listed.config)).await.unwrap();

    let mut consumers = v1::consumers_client::ConsumersClient::new(channel);
    let seek = v1::SeekConsumerRequest { name: "c".into(), index: None };
    assert_rejected("a seek without an index", consumers.seek_consumer(seek).await, Reason::Invalid);
}

/// Two common tags that no entry has together make the index skip back and forth between them.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: streams"]
async fn costly_condition_is_rejected_until_it_follows_a_read() {
    let cluster = Cluster::start_formed(1).await;
    let client = connect(&cluster.members[0]);
    let entries =
        Vec::from_iter(["even", "odd"].into_iter().cycle().take(4_096).map(|tag| NewEntry::new("").tag(tag)));
    for _ in 0..100 {
        client.append_entries(entries.clone(), AppendOptions::default()).await.unwrap();
    }
    let both = || Query::tags(["even", "odd"]);
    let append =
        |after| client.append_with(vec!["x".into()], AppendOptions::default().with_condition(both(), after));
    // The appends of the same session go on.
    let stream = client.stream("new");
    let (costly, cheap) = tokio::join!(append(0), stream.append("opened", 0));
    let is_explained = |error: &synod_client::RequestError| {
        error.kind() == Reason::Invalid.into() && error.message.contains("too expensive")
    };
    assert!(matches!(&costly, Err(AppendError::NotAppended(error)) if is_explained(error)), "{costly:?}");
    let last = cheap.unwrap().last_index;
    assert_eq!(client.load(both()).await.unwrap(), (Vec::new(), last));
    assert_eq!(append(last).await.unwrap().first_index, last + 1);
}

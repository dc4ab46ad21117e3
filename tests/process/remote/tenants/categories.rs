//! Grants that are limited to categories, and the permissions `delete` and `raw`.

use super::*;
use crate::read_stream::batch_of;
use crate::remote::stream_failure;
use serde_json::json;
use subscribe_request::Start;

pub(super) fn limited(categories: &[&str]) -> Value {
    let mut grant = grant("shop", &["read", "append", "consume", "delete"]);
    grant["categories"] = json!({"read": categories, "append": categories});
    grant
}

pub(super) fn tagged(tags: &[&str]) -> AppendRequest {
    let mut request = append_of("job", 1);
    request.entries[0].tags = tags.iter().map(|tag| (*tag).to_owned()).collect();
    request
}

fn tombstone(tag: &str) -> AppendRequest {
    let entry =
        NewEntry { tags: vec![tag.to_owned()], tombstone: Tombstone::Erase.into(), ..NewEntry::default() };
    AppendRequest { entries: vec![entry], ..AppendRequest::default() }
}

/// The query for these streams, where `NAME:*` abbreviates a category.
fn of_tags(names: &[&str]) -> Option<Query> {
    let mut item = QueryItem::default();
    for name in names {
        match name.strip_suffix(":*") {
            Some(category) => item.categories.push(category.into()),
            None => item.tags.push((*name).into()),
        }
    }
    Some(Query { items: vec![item] })
}

fn unless(fail_if: Option<Query>, after: u64) -> AppendRequest {
    AppendRequest {
        conditions: vec![Condition { fail_if, after, ..Condition::default() }],
        ..tagged(&["order:9"])
    }
}

/// What `shop` may see of the entries of [`start`].
#[track_caller]
fn assert_only_orders(entries: impl IntoIterator<Item = Entry>) {
    let seen: Vec<_> =
        entries.into_iter().map(|entry| format!("{} {}", entry.index, entry.tags.join(" "))).collect();
    assert_eq!(seen, ["2 order:1", "3 order:2"]);
}

/// Returns a client with the grant `shop`, and one without limits.
async fn start(shop: Value) -> (SecuredCluster, [Tenant; 2]) {
    let secured = SecuredCluster::start(1, &[shop, grant("other", &ALL)]).await;
    let connect =
        |name: &str| Tenant { name: name.to_owned(), token: secured.token(name), channel: secured.channel() };
    let tenants = ["shop", "other"].map(connect);
    for tags in [&["salary:1"][..], &["order:1"], &["order:2", "salary:1"], &["order", "orders:1"], &[]] {
        tenants[1].append(tagged(tags)).await.unwrap();
    }
    (secured, tenants)
}

#[tokio::test]
async fn other_categories_are_neither_shown_nor_changed() {
    let (_secured, [shop, other]) = start(limited(&["order"])).await;
    let read = |query| ReadRequest { from: 1, query, ..ReadRequest::default() };
    for query in [None, Some(Query::default()), of_type("job"), of_tags(&["order:*"])] {
        assert_only_orders(shop.call::<ReadResponse>("Log/Read", read(query)).await.unwrap().entries);
    }
    assert_only_orders(
        shop.subscribe(Start::From(1)).await.unwrap().message().await.unwrap().unwrap().entries,
    );
    let reads =
        [None, Some("salary:1".to_owned())].map(|stream| ReadRequest { stream, ..Default::default() });
    let batch = batch_of(reads);
    let mut pages = shop.call::<ReadStreamResponse>("Log/ReadStream", batch).await.unwrap().pages;
    assert_eq!(pages.pop(), Some(ReadResponse { more: true, ..Default::default() }));
    pages.into_iter().for_each(|page| assert_only_orders(page.entries));
    let list = |category: &str| ListStreamsRequest {
        category: category.to_owned(),
        after: "a".into(),
        ..Default::default()
    };
    let listed = shop.call::<ListStreamsResponse>("Log/ListStreams", list("order")).await.unwrap();
    assert_eq!((listed.streams.len(), listed.next.as_str()), (2, ""));
    shop.create_queue(None).await.unwrap();
    assert_only_orders(shop.claim(9).await.unwrap().into_iter().filter_map(|job| job.entry));
    assert_eq!(shop.append(unless(of_type("job"), 3)).await.unwrap().last_index, 6);

    let queue = |query, order_by: &str| CreateQueueRequest {
        name: shop.own("spy"),
        config: Some(QueueConfig { query, order_by: order_by.to_owned(), ..QueueConfig::default() }),
        after: None,
    };
    let mut outcomes: Vec<Outcome<()>> = vec![
        shop.call("Log/ListStreams", list("")).await,
        shop.call("Log/ListStreams", list("salary")).await,
        shop.call("Log/ListTypes", ListTypesRequest::default()).await,
        shop.call("Queues/CreateQueue", queue(of_type("job"), "salary:")).await,
        shop.call("Log/Append", tagged(&[])).await,
        shop.call("Log/Append", tombstone("salary:1")).await,
        other.call("Log/Append", tombstone("order:1")).await,
        other.call("Log/Read", ReadRequest { mode: ReadMode::Raw.into(), ..read(None) }).await,
    ];
    for tags in
        [&["salary:1"][..], &["salary:2"], &["salary:*"], &["order:2", "salary:1"], &["order"], &["orders:1"]]
    {
        outcomes.push(shop.call("Log/Read", read(of_tags(tags))).await);
        outcomes.push(shop.call("Log/Append", tagged(tags)).await);
        outcomes.push(shop.call("Log/Append", unless(of_tags(tags), 0)).await);
        outcomes.push(shop.call("Queues/CreateQueue", queue(of_tags(tags), "")).await);
    }
    for (number, outcome) in outcomes.into_iter().enumerate() {
        assert_eq!(
            outcome.map_err(|failure| failure.reason()),
            Err(Reason::PermissionDenied),
            "request {number}"
        );
    }
    assert_eq!(shop.append(tombstone("order:1")).await.unwrap().last_index, 7);
}

#[tokio::test]
async fn cached_streams_show_no_other_category() {
    let (secured, [shop, other]) = start(limited(&["order"])).await;
    let reads = ["order:1", "order:2", "salary:1"]
        .map(|stream| ReadRequest { stream: Some(stream.into()), ..Default::default() });
    let batch = batch_of(reads);
    other.call::<ReadStreamResponse>("Log/ReadStream", batch.clone()).await.unwrap();
    let mut pages = shop.call::<ReadStreamResponse>("Log/ReadStream", batch).await.unwrap().pages;
    assert_eq!(pages.pop(), Some(ReadResponse { more: true, ..Default::default() }));
    assert_only_orders(pages.into_iter().flat_map(|page| page.entries));
    assert_eq!(secured.cluster.members[0].metric("synod_stream_cache_hits_total"), 1);
}

#[tokio::test]
async fn continued_load_shows_no_other_category() {
    let (_secured, [shop, other]) = start(limited(&["order"])).await;
    let load =
        |stream: &str, position| ReadRequest { stream: Some(stream.into()), position, ..Default::default() };
    let mut positions = Vec::new();
    for stream in ["order:1", "salary:1"] {
        let page = other.call::<ReadResponse>("Log/Read", load(stream, String::new())).await.unwrap();
        assert!(page.cacheable);
        positions.push(page.position);
    }
    other.append(tagged(&["order:1", "salary:1"])).await.unwrap();
    let [order, salary] = positions.try_into().unwrap();
    let later = shop.call::<ReadResponse>("Log/Read", load("order:1", order)).await.unwrap().entries;
    assert_eq!(Vec::from_iter(later.iter().map(|entry| &entry.tags[..])), [["order:1"]]);
    let denied = shop.call::<ReadResponse>("Log/Read", load("salary:1", salary)).await.unwrap_err();
    assert_eq!(denied.reason(), Reason::PermissionDenied);
}

/// Regression: the filler has no tag and a condition, so it was denied too, and the session's later appends timed out.
#[tokio::test]
async fn every_grant_can_use_up_a_sequence_number() {
    use synod_proto::v1::{self, append_request::Identity};
    for grant in [limited(&["order"]), grant("shop", &["append"])] {
        let (_secured, [shop, _]) = start(grant).await;
        let opened: v1::OpenSessionResponse =
            shop.call("Log/OpenSession", v1::OpenSessionRequest {}).await.unwrap();
        let identity = |sequence| {
            Some(Identity::Session(v1::SessionCall { session: opened.session, sequence, acknowledged: 0 }))
        };
        let empty = |after| AppendRequest {
            entries: vec![v1::NewEntry::default()],
            conditions: vec![v1::Condition::last_index_is(after)],
            identity: identity(1),
            ..AppendRequest::default()
        };
        assert_eq!(reason(shop.append(empty(5)).await), Reason::PermissionDenied.into());
        assert_eq!(reason(shop.append(empty(u64::MAX)).await), Reason::BeyondTail.into());
        let next = AppendRequest { identity: identity(2), ..tagged(&["order:1"]) };
        assert_eq!(shop.append(next).await.unwrap().last_index, 6);
    }
}

#[tokio::test]
async fn new_limit_applies_to_subscriptions_and_queues_that_exist() {
    let (secured, [shop, _]) = start(grant("shop", &ALL)).await;
    shop.create_queue(None).await.unwrap();
    let mut entries = shop.subscribe(Start::Now(Now {})).await.unwrap();
    entries.message().await.unwrap();
    secured.set_grants(&[limited(&["order"])]).await;
    assert_eq!(stream_failure(&mut entries).await.kind(), Reason::Interrupted.of(Resource::Token));

    let (name, shop) = (shop.own("jobs"), Tenant { channel: secured.channel(), ..shop });
    assert_only_orders(shop.claim(9).await.unwrap().into_iter().filter_map(|job| job.entry));

    secured.set_grants(&[limited(&[])]).await;
    let shop = Tenant { channel: secured.channel(), ..shop };
    for outcome in [
        shop.claim(1).await.map(drop),
        shop.call("Queues/GetQueue", GetQueueRequest { name: name.clone(), consistency: None }).await,
        shop.call(
            "Queues/ListJobs",
            ListJobsRequest { queue: name, state: JobState::Dead.into(), ..Default::default() },
        )
        .await,
    ] {
        assert_eq!(reason(outcome), Reason::PermissionDenied.into());
    }
    assert_eq!(
        shop.call::<ListQueuesResponse>("Queues/ListQueues", ListQueuesRequest::default())
            .await
            .unwrap()
            .queues,
        []
    );
    assert_eq!(reason(shop.subscribe(Start::From(1)).await), Reason::PermissionDenied.into());
}

#[tokio::test]
#[ignore = "suite: process"]
async fn stream_is_deleted_on_a_full_disk() {
    let lab = Lab::start(1, &[grant("shop", &["append", "consume", "delete"])]).await;
    let shop = lab.tenant("shop", 0);
    shop.register("hold").await.unwrap();
    shop.append(tagged(&["order:1"])).await.unwrap();
    let dir = &lab.members()[0].data_dir;
    let free = rustix::fs::statvfs(dir).map(|disk| disk.f_bavail * disk.f_frsize).unwrap();
    std::fs::write(dir.join("filler"), vec![1; (free - RESERVE * 3 / 4) as usize]).unwrap();
    shop.fill("", 1).await;
    shop.append(tombstone("order:1")).await.unwrap();
    let mixed = [tombstone("order:1").entries, tagged(&["order:1"]).entries].concat();
    assert_eq!(
        reason(shop.append(AppendRequest { entries: mixed, ..Default::default() }).await),
        Reason::DiskFull.into()
    );
}

pub(super) async fn claim_indexes(tenant: &Tenant, max: u32) -> Vec<u64> {
    let request = ClaimRequest { queues: vec![tenant.own("jobs")], max, ..Default::default() };
    let jobs = tenant.call::<ClaimResponse>("Queues/Claim", request).await.unwrap().jobs;
    jobs.into_iter().map(|job| job.entry.unwrap().index).collect()
}

#[tokio::test]
async fn queue_follows_the_categories_of_its_grant() {
    let (secured, [shop, _]) = start(limited(&["order"])).await;
    let (name, local) = (shop.own("jobs"), secured.cluster.members[0].client());
    // A worker declares its queue at every start.
    let restart_with = async |categories: &[&str]| {
        secured.set_grants(&[limited(categories)]).await;
        let shop = Tenant::connect(&secured, "shop");
        let config = Some(QueueConfig {
            query: of_type("job"),
            max_attempts: 1,
            lease: Some(synod_proto::duration(TIMEOUT * 60)),
            ..Default::default()
        });
        shop.call::<()>("Queues/CreateQueue", CreateQueueRequest { name: name.clone(), config, after: None })
            .await
            .unwrap();
        shop
    };
    assert_eq!(claim_indexes(&restart_with(&["order"]).await, 9).await, [2, 3]);

    let shop = restart_with(&["order", "refund"]).await;
    for tag in ["refund:1", "refund:2", "order:3"] {
        shop.append(tagged(&[tag])).await.unwrap();
    }
    assert_eq!(claim_indexes(&shop, 1).await, [6]);

    // The queue has taken job 7, which must be neither shown nor lost.
    let shop = restart_with(&["order"]).await;
    assert_eq!(claim_indexes(&shop, 9).await, [8]);
    let list = ListJobsRequest { queue: name.clone(), state: JobState::Dead.into(), ..Default::default() };
    let listed: ListJobsResponse = shop.call("Queues/ListJobs", list).await.unwrap();
    assert_eq!(listed.jobs, []);

    // Without the grant, the query would match the entries of every tenant.
    secured.set_grants(&[]).await;
    let error = local.queue(&name).claim(1, Default::default()).await.map(drop).unwrap_err();
    assert!(error.to_string().contains("restore the grant"), "{error}");

    let shop = restart_with(&["order", "refund"]).await;
    let all =
        RetryJobsRequest { queue: name.clone(), indexes: Vec::new(), all_dead: true, ..Default::default() };
    shop.call::<()>("Queues/RetryJobs", all).await.unwrap();
    assert_eq!(claim_indexes(&shop, 9).await, [7]);
}

#[tokio::test]
async fn wider_queue_of_another_owner_delivers_nothing() {
    let (secured, [shop, _]) = start(limited(&["order"])).await;
    let socket = synod_client::wire::channel(&secured.cluster.members[0].socket).unwrap();
    Tenant { channel: socket, ..shop.clone() }.create_queue(None).await.unwrap();
    assert_eq!(
        [reason(shop.create_queue(None).await), reason(shop.claim(1).await)],
        [Reason::PermissionDenied.into(); 2]
    );
}

#[tokio::test]
async fn erasure_in_another_category_is_reported_without_its_name() {
    let (secured, [shop, _]) = start(limited(&["order"])).await;
    secured.cluster.members[0].client().stream("salary:1").erase(None).await.unwrap();
    let request = SubscribeRequest {
        start: Some(Start::From(6)),
        mode: ReadMode::Changes.into(),
        end: Some(subscribe_request::End::Tail(AtTail {})),
        ..SubscribeRequest::default()
    };
    let entries = shop.call::<SubscribeResponse>("Log/Subscribe", request).await.unwrap().redacted;
    assert!(matches!(&entries[..], [entry] if entry.redacted && entry.tags == ["order:2"]), "{entries:?}");
    assert!(!format!("{entries:?}").contains("salary"));
}

//! Filtered subscriptions.

use super::{
    Log, TWO_RUNS, all_of, event, indexes, member_with_two_runs, queries, retain_entries, scan, trim_past,
};
use crate::common::{Cluster, TIMEOUT, append_numbers};
use synod_proto::v1::subscribe_request::{End, Start};
use synod_proto::v1::subscribe_response::Event;
use synod_proto::v1::{Query, SubscribeRequest, SubscribeResponse};
use tonic::Streaming;

pub(super) struct Subscriber {
    messages: Streaming<SubscribeResponse>,
}

impl Subscriber {
    /// Without a start, it begins at the consumer `c`.
    pub(super) async fn new(
        log: &Log,
        query: &Query,
        start: impl Into<Option<Start>>,
        end: Option<End>,
    ) -> Subscriber {
        let start = start.into();
        let consumer = if start.is_none() { "c".into() } else { String::new() };
        let request =
            SubscribeRequest { start, consumer, query: Some(query.clone()), end, ..Default::default() };
        Subscriber { messages: log.0.clone().subscribe(request).await.unwrap().into_inner() }
    }

    async fn next(&mut self) -> Option<SubscribeResponse> {
        tokio::time::timeout(TIMEOUT, self.messages.message()).await.unwrap().unwrap()
    }

    /// Reads to the end, which is `last`. Each message must have exactly the matches up to its `through`.
    pub(super) async fn check(mut self, query: &Query, mut through: u64, last: u64) {
        while let Some(message) = self.next().await {
            assert!(message.through >= through);
            assert_eq!(indexes(&message.entries), scan(query, through + 1..=message.through), "{query:?}");
            through = message.through;
        }
        assert_eq!(through, last, "{query:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn subscribers_get_old_and_new_matches_once() {
    let (cluster, log) = member_with_two_runs(&[]).await;
    let (old, last) = (*TWO_RUNS.end(), TWO_RUNS.end() + 100);
    let consumers = cluster.members[0].client().consumers();
    consumers.register("c").await.unwrap();
    consumers.advance("c", 2_000).await.unwrap();
    let mut subscribers = tokio::task::JoinSet::new();
    for query in queries() {
        for (start, after) in
            [(Some(Start::From(1)), 0), (None, 2_000), (Some(Start::From(old + 9)), old + 8)]
        {
            let (subscriber, query) =
                (Subscriber::new(&log, &query, start, Some(End::Until(last))).await, query.clone());
            subscribers.spawn(async move { subscriber.check(&query, after, last).await });
        }
    }
    for index in old + 1..=last + 20 {
        log.append(index..=index).await;
    }
    subscribers.join_all().await;
}

/// The subscriber reads none of the trimmed entries, and is not woken by them.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn subscriber_of_a_rare_tag_advances_and_outlives_trims() {
    let cluster = Cluster::start_formed(1).await;
    let (member, log) = (&cluster.members[0], Log::of(&cluster.members[0]));
    let mut subscriber = Subscriber::new(&log, &all_of(&["only0"]), Start::From(1), None).await;
    assert!(matches!(subscriber.next().await.unwrap().event, Some(Event::CaughtUp(_))));
    append_numbers(&member.client(), 10).await;
    log.append(11..=100).await;
    // Only a trim of entries that the index has not seen yet may end the subscription.
    log.check_queries(11..=100).await;
    retain_entries(member, 1);
    trim_past(member, 200).await;
    let last = append_numbers(&member.client(), 1).await;
    while subscriber.next().await.inspect(|message| assert_eq!(message.entries, [])).unwrap().through < last {
    }
    retain_entries(member, 1_000_000);
    let index = log.append_entries(vec![event(0)], None).await.unwrap();
    let message = loop {
        match subscriber.next().await.unwrap() {
            message if message.entries.is_empty() => assert!(message.through < index),
            message => break message,
        }
    };
    assert_eq!((message.entries.len(), message.entries[0].index, message.through), (1, index, index));
}

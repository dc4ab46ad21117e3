//! A hostile tenant sends requests that are cheap to send and expensive to process. Each must meet a budget
//! (docs: design/clients.md, "Bounded work"). The tests check that in the responses, and not by the clock.

use super::hostile::work;
use super::messages::Api;
use super::*;
use crate::remote::SEPARATE;
use futures::future::join_all;
use prost::encoding::{WireType, bytes as length_delimited, encode_key};
use prost_types::field_descriptor_proto::{Label, Type};

async fn start() -> (Lab, Tenant, Tenant) {
    let lab = Lab::start(1, &[grant("good", &SEPARATE), grant("t", &SEPARATE)]).await;
    let (good, hostile) = (lab.tenant("good", 0), lab.tenant("t", 0));
    (lab, good, hostile)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn cron_expressions_without_a_tick_stop_no_other_tenant() {
    let (_lab, good, hostile) = start().await;
    // A connection may send only a few requests until it is authenticated.
    hostile.call::<()>("Schedules/ListSchedules", ()).await.unwrap();
    // Days that never come, and only the hour that spring skips.
    for cron in ["0 0 31 * +1#1", "0 0 LW * +0", "* * 2 * 3 0L"] {
        let (time_zone, entry) = ("Europe/Berlin".to_owned(), Some(NewEntry::default()));
        let config = Some(ScheduleConfig { cron: cron.into(), time_zone, entry, ..Default::default() });
        let put = PutScheduleRequest { name: hostile.own("never"), config };
        let flood = join_all((0..100).map(|_| hostile.call::<()>("Schedules/PutSchedule", put.clone())));
        let (outcomes, round) = tokio::join!(flood, work(&good));
        round.unwrap();
        for outcome in outcomes {
            assert_eq!(reason(outcome), Reason::Invalid.into(), "{cron}");
        }
    }
}

/// For each list of strings or messages within this message: its path, and a message with only that list, far too long. An
/// empty element takes two bytes, and at least 24 when it is decoded.
fn overlong_lists(api: &Api, message: &str) -> Vec<(String, Vec<u8>)> {
    let mut lists = Vec::new();
    for field in &api.messages[message].field {
        let encode = |value: Vec<u8>| {
            let mut encoded = Vec::new();
            length_delimited::encode(field.number().cast_unsigned(), &value, &mut encoded);
            encoded
        };
        if field.label() == Label::Repeated
            && matches!(field.r#type(), Type::String | Type::Bytes | Type::Message)
        {
            lists.push((field.name().to_owned(), encode(Vec::new()).repeat(40_000)));
        }
        if field.r#type() == Type::Message {
            for (path, nested) in overlong_lists(api, field.type_name()) {
                lists.push((format!("{}.{path}", field.name()), encode(nested)));
            }
        }
    }
    lists
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn overlong_lists_are_rejected_before_they_are_decoded() {
    let ((_lab, good, hostile), api) = (start().await, Api::new());
    let mut unknown_group = Vec::new();
    encode_key(999, WireType::StartGroup, &mut unknown_group);
    encode_key(999, WireType::EndGroup, &mut unknown_group);
    for (path, method) in api.rpcs.iter().filter(|(path, _)| path.starts_with("/synod.v1.")) {
        for (field, list) in overlong_lists(&api, method.input_type()) {
            for prefix in [&[][..], &unknown_group] {
                let outcome = hostile.send_raw(path, vec![[prefix, &list].concat().into()]).await;
                let is_counted = outcome
                    .as_ref()
                    .is_err_and(|failure| failure.message.contains("the message has more than"));
                assert!(is_counted, "{path}, {field} after {prefix:?}: {outcome:?}");
            }
        }
    }
    work(&good).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn costly_query_gets_all_matches_in_short_pages() {
    const ENTRIES: u64 = 50;
    let (_lab, good, hostile) = start().await;
    let tags = Vec::from_iter((0..64).map(|number| format!("{number:02}")));
    let entries = vec![NewEntry { tags: tags.clone(), ..NewEntry::default() }; ENTRIES as usize];
    hostile.append(AppendRequest { entries, ..AppendRequest::default() }).await.unwrap();
    // The index drops a near miss at once, while an entry fails it only at its last tag.
    let near_miss = QueryItem { tags: [&tags[1..], &["missing".to_owned()]].concat(), ..Default::default() };
    let mut items = vec![near_miss; 15];
    items.push(QueryItem { tags: tags[..1].to_vec(), ..Default::default() });
    let query = Some(Query { items });

    for (reverse, mut from) in [(false, 1), (true, ENTRIES)] {
        let mut found = Vec::new();
        while (1..=ENTRIES).contains(&from) {
            let read = ReadRequest { from, reverse, query: query.clone(), ..ReadRequest::default() };
            let page: ReadResponse = hostile.call("Log/Read", read).await.unwrap();
            assert!(page.entries.len() <= 20, "a page has {} entries", page.entries.len());
            found.extend(page.entries.iter().map(|entry| entry.index));
            from = page.next;
        }
        found.sort_unstable();
        assert_eq!(found, Vec::from_iter(1..=ENTRIES));
    }

    let config = Some(QueueConfig {
        query,
        lease: Some(synod_proto::duration(TIMEOUT * 60)),
        ..QueueConfig::default()
    });
    hostile
        .call::<()>(
            "Queues/CreateQueue",
            CreateQueueRequest { name: hostile.own("jobs"), config, after: None },
        )
        .await
        .unwrap();
    let list = ListJobsRequest { queue: hostile.own("jobs"), ..ListJobsRequest::default() };
    assert!(hostile.call::<ListJobsResponse>("Queues/ListJobs", list).await.unwrap().jobs.len() <= 20);
    let mut claimed = Vec::new();
    while claimed.len() < ENTRIES as usize {
        let jobs = hostile.claim(100).await.unwrap();
        assert!(!jobs.is_empty(), "only {claimed:?} were delivered");
        claimed.extend(jobs.into_iter().map(|job| job.entry.unwrap().index));
    }
    assert_eq!(claimed, Vec::from_iter(1..=ENTRIES));
    work(&good).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn rejected_appends_count_against_the_rate() {
    let mut limited = grant("t", &ALL);
    limited["quota"] = serde_json::json!({"requestsPerSecond": 1});
    let lab = Lab::start(1, &[limited]).await;
    let (hostile, invalid) = (lab.tenant("t", 0), append_of("\n", 1));
    assert_eq!(reason(hostile.append(invalid.clone()).await), Reason::Invalid.into());
    let outcomes = join_all((0..100).map(|_| hostile.append(invalid.clone()))).await;
    assert!(outcomes.into_iter().map(reason).any(|reason| reason == Reason::QuotaExceeded.into()));
}

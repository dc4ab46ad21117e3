//! A damaged slot record that no peer can repair affects only the requests that need it (docs: design/storage.md, "The tag index").

use crate::common::{Cluster, TIMEOUT, command, until};
use crate::read_stream::read_batch;
use crate::scrub::{flip_bits, segments};
use futures::FutureExt;
use synod_client::wire::channel;
use synod_proto::v1::log_client::LogClient;
use synod_proto::v1::queues_client::QueuesClient;
use synod_proto::v1::subscribe_request::Start;
use synod_proto::v1::*;

fn typed(kind: &str, payload: &str) -> AppendRequest {
    let entry = NewEntry { r#type: kind.into(), payload: payload.to_owned().into(), ..NewEntry::default() };
    AppendRequest { entries: vec![entry], ..AppendRequest::default() }
}

fn of_type(kind: &str) -> Option<Query> {
    Some(Query { items: vec![QueryItem { types: vec![kind.into()], ..Default::default() }] })
}

/// A sole voter whose entry 1 is damaged, and not in a file of the tag index. Returns it with its last index.
async fn damaged_member() -> (Cluster, u64) {
    let mut cluster = Cluster::start_formed(1).await;
    let member = &mut cluster.members[0];
    let mut log = LogClient::new(channel(&member.socket).unwrap());
    log.append(typed("old", "the damaged entry")).await.unwrap();
    // Enough that the next start does not replay the first entry.
    for payload in std::iter::repeat_n("x".repeat(900_000), 12).chain(std::iter::repeat_n(String::new(), 300))
    {
        log.append(typed("filler", &payload)).await.unwrap();
    }
    member.terminate();
    assert!(segments(member).iter().map(|path| flip_bits(path, "the damaged entry", 0)).sum::<usize>() > 0);
    member.start();
    let last = member.ready().await.last_index;
    (cluster, last)
}

#[tokio::test]
#[ignore = "suite: process"]
async fn only_the_readers_of_a_damaged_record_wait_and_the_status_names_it() {
    let (cluster, last) = damaged_member().await;
    let member = &cluster.members[0];
    let channel = channel(&member.socket).unwrap();
    let (mut log, mut queues) = (LogClient::new(channel.clone()), QueuesClient::new(channel));
    let mut waiting = Vec::new();
    for (query, reverse) in
        [(None, false), (None, true), (of_type("old"), false)].iter().cycle().take(24).cloned()
    {
        let subscribe = SubscribeRequest {
            start: Some(Start::From(1)),
            query: query.clone(),
            end: None,
            ..Default::default()
        };
        let mut stream = log.subscribe(subscribe).await.unwrap().into_inner();
        waiting.push(tokio::spawn(async move { drop(stream.message().await) }));
        let (mut log, read) =
            (log.clone(), ReadRequest { from: 1, reverse, query, ..ReadRequest::default() });
        waiting.push(tokio::spawn(async move { drop(log.read(read).await) }));
    }
    let others = async {
        let damage = until("the status names the damage", || async {
            let damage = member.status().await.damage;
            if damage.contains("the tag index cannot read entry 1,") { Ok(damage) } else { Err(damage) }
        })
        .await;
        assert!(damage.contains("records of the log are damaged"), "{damage}");
        let subscribe = SubscribeRequest {
            start: Some(Start::From(last + 1)),
            query: of_type("job"),
            end: None,
            ..Default::default()
        };
        let mut jobs = log.subscribe(subscribe).await.unwrap().into_inner();
        let config = Some(QueueConfig { query: of_type("job"), ..QueueConfig::default() });
        queues
            .create_queue(CreateQueueRequest { name: "jobs".into(), config, after: Some(last) })
            .await
            .unwrap();
        log.append(typed("job", "new")).await.unwrap();
        while jobs.message().await.unwrap().unwrap().entries.is_empty() {}
        let reads = [1, last + 1].map(|from| ReadRequest { from, limit: 1, ..ReadRequest::default() });
        let pages = read_batch(&mut log, reads).await;
        assert_eq!([pages[0].entries.len(), pages[1].entries.len()], [0, 1]);
        let claimed = queues
            .claim(ClaimRequest {
                queues: vec!["jobs".into()],
                weights: Vec::new(),
                max: 1,
                wait: None,
                worker: String::new(),
                ..Default::default()
            })
            .await
            .unwrap();
        assert_eq!(claimed.get_ref().jobs.len(), 1);
    };
    tokio::time::timeout(TIMEOUT, others).await.unwrap();
    assert!(
        futures::future::select_all(waiting).now_or_never().is_none(),
        "the others were served only after a reader gave up"
    );
    let status = command(&["status", "--socket", member.socket.to_str().unwrap()]);
    assert!(String::from_utf8_lossy(&status.stdout).contains("Damage"));
}

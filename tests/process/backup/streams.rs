//! Types, tags, keys and queues in a restored log.

use super::standby::{reach, request};
use super::*;
use crate::streams::{
    add_jobs, claim_one, complete, conflict, connect, create_queue, overrun_conflict_window, rejection,
    with_key,
};
use futures::TryStreamExt;
use std::time::Duration;
use synod_client::{JobInfo, LoadOptions, NewEntry, QueueOptions, Reason, Resource};
use synod_proto::admin::v1::{RestoreMode, RestorePhase, RestoreRequest};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: streams"]
async fn streams_keys_and_queues_survive_a_restore_and_a_switchover() {
    let bucket = tempfile::tempdir().unwrap();
    let (url, standby) = (text(bucket.path()), Cluster::start_uninitialized(1).await);
    let mut source = start(1, &settings(url)).await;
    let (member, client) = (&source.members[0], connect(&source.members[0]));
    change_settings(member, "--retain-entries=8");
    append_until_trimmed(member, 1).await;
    let queue = create_queue(&client, QueueOptions::default()).await;
    let opened = || vec![NewEntry::new("opened").event_type("opened").tag("account")];
    let start = client.append_entries(opened(), with_key("open")).await.unwrap().first_index;
    let following = request(url, RestoreMode::Standby);
    flush(member).await;
    reach(&standby.members[0], &following, RestorePhase::Following, start).await;

    add_jobs(&client, &["done", "dead", "leased", "waiting"]).await;
    let jobs = queue.claim(3, Duration::ZERO).await.unwrap();
    complete(&client, &jobs[0]).await.unwrap();
    queue.dead_letter(&jobs[1..2], "poison").await.unwrap();
    overrun_conflict_window(&client).await;
    let from_start = LoadOptions { start, ..LoadOptions::default() };
    let account = client.stream("account").load_with(from_start).await.unwrap();
    flush(member).await;
    assert_eq!(source.members[0].terminate(), Some(0));

    let restored = restore(url, &[]).await;
    reach(
        &standby.members[0],
        &RestoreRequest { mode: RestoreMode::Copy.into(), ..following },
        RestorePhase::Done,
        0,
    )
    .await;
    let check = async |member: &Member| {
        member.ready().await;
        let client = connect(member);
        let (stream, queue) = (client.stream("account"), client.queue("jobs"));
        assert_eq!(stream.load_with(from_start).await.unwrap(), account);
        assert_eq!(conflict(stream.append("opened again", start - 1).await), start);
        stream.append("paid", start).await.unwrap();
        let retried = client.append_entries(opened(), with_key("open")).await.unwrap();
        assert_eq!((retried.first_index, retried.duplicate), (start, true));

        let dead: Vec<JobInfo> = queue.jobs(Some(synod_client::JobState::Dead)).try_collect().await.unwrap();
        assert_eq!(
            (dead.len(), &dead[0].entry, dead[0].error.as_deref().unwrap()),
            (1, &jobs[1].entry, "poison")
        );
        assert_eq!(rejection(complete(&client, &jobs[2]).await), Reason::LeaseLost.of(Resource::Job));
        assert_eq!(queue.ack(&jobs[2..]).await.unwrap().len(), 1);
        let mut redelivered =
            [claim_one(&queue).await, claim_one(&queue).await].map(|job| (job.entry.index, job.attempt));
        redelivered.sort_unstable();
        assert_eq!(redelivered, [(start + 3, 1), (start + 4, 1)]);
    };
    tokio::join!(check(&restored.members[0]), check(&standby.members[0]));
}

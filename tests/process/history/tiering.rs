//! Eviction, cold reads and recall (docs: design/storage.md, "Eviction").

use super::*;
use crate::common::mounts::Mounts;
use crate::common::preload;
use crate::streams::{claim_one, complete, conflict, create_queue, overrun_conflict_window, with_key};
use std::time::Duration;
use synod_client::{Consistency, Entry, ListOptions, QueueOptions, Reason, Start, Until};

const REQUESTS: &str = "synod_history_cold_requests_total";

/// No file of the archive can be opened while the file `HANG` exists.
const HANGING_STORE: &str = r#"
#define _GNU_SOURCE
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>
int open64(const char *path, int flags, int mode) {
    while (strstr(path, "/archive/") && !access(HANG, F_OK)) usleep(10000);
    return (int)syscall(SYS_openat, -100, path, flags, mode);
}
"#;

fn hang_file(member: &Member) -> PathBuf {
    member.socket.with_file_name("hang")
}

fn add_hanging_backup(member: &mut Member) {
    add_backup(member);
    member.wrapper =
        preload::wrapper(HANGING_STORE, &member.socket.with_extension("so"), &[("HANG", &hang_file(member))]);
}

pub(super) async fn enable(cluster: &Cluster) {
    administer(cluster, &["admin", "tiering", "enable", "--local-bytes=0"]).await;
}

/// Seals the log, and waits until no member has the data of any file.
pub(super) async fn evict(cluster: &Cluster) {
    seal(cluster).await;
    for member in &cluster.members {
        await_eviction(member).await;
    }
}

async fn await_eviction(member: &Member) {
    let are_all = |evicted| evicted == member.metric("synod_history_files");
    await_metric(member, "synod_history_files_evicted", are_all).await;
}

/// Kills a member while its volume has only tables. A merge of evicted files makes their data local for a moment.
async fn kill_without_local_data(member: &mut Member) {
    for _ in 0..10 {
        await_eviction(member).await;
        let tables = member.metric("synod_history_table_bytes");
        member.kill();
        let bytes: u64 = history_files(member).iter().map(|file| file.metadata().unwrap().len()).sum();
        if bytes < tables + 10_000 {
            return;
        }
        member.start();
        member.ready().await;
        await_no_garbage(member).await;
    }
    panic!("the volume still has the data of evicted files");
}

/// Appends entries of 1 KB. One in a hundred is a job.
async fn append_orders(client: &Client, count: usize) {
    let entry = |n: usize| {
        let event_type = if n.is_multiple_of(100) { "job" } else { "placed" };
        NewEntry::new(random_bytes(1_000)).event_type(event_type).tag(format!("order:{}", n % 300))
    };
    client.append_entries((0..count).map(entry).collect(), AppendOptions::default()).await.unwrap();
}

/// Restarts the first member, which empties its caches.
async fn restart(cluster: &mut Cluster) -> Client {
    assert_eq!(cluster.members[0].terminate(), Some(0));
    cluster.members[0].start();
    cluster.members[0].ready().await;
    connect(&cluster.members[0])
}

/// The results of every kind of read.
async fn read_every_way(client: &Client) -> Vec<Vec<Entry>> {
    let mut results = Vec::<Vec<Entry>>::new();
    for query in [None, Some(Query::types(["placed"])), Some(Query::tags(["order:7"]))] {
        for (from, reverse, limit) in
            [(1, false, None), (0, true, None), (890, false, Some(20)), (903, true, Some(1))]
        {
            let options = ReadOptions { query: query.clone(), reverse, limit, ..ReadOptions::default() };
            results.push(client.read(from, options).try_collect().await.unwrap());
        }
    }
    for start in [Start::First, Start::Time(results[0][1_000].time.unwrap())] {
        results.push(client.subscribe_until(start, Until::Tail).await.unwrap().try_collect().await.unwrap());
    }
    results
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn reads_queues_and_retention_work_on_evicted_entries() {
    let mut cluster = start(1, add_backup).await;
    set_retention(&cluster, json!({"deduplicationWindow": "0s"})).await;
    let client = connect(&cluster.members[0]);
    create_queue(&client, QueueOptions::default()).await;
    let keyed = async |client: &Client| {
        client.append_entries(vec!["once".into()], with_key("key")).await.unwrap().first_index
    };
    assert_eq!(keyed(&client).await, 1);
    for _ in 0..5 {
        append_orders(&client, 900).await;
    }
    client.stream("order:100").delete(None).await.unwrap();
    seal(&cluster).await;
    client.stream("order:7").append("unsealed", None).await.unwrap();
    let local = read_every_way(&client).await;
    assert!(local.iter().all(|entries| !entries.is_empty()));
    enable(&cluster).await;
    await_metric(&cluster.members[0], "synod_history_local_bytes", |bytes| bytes < 100_000).await;

    let client = restart(&mut cluster).await;
    assert_eq!(keyed(&client).await, 1);
    assert_eq!(client.stream("order:7").load().await.unwrap().0.len(), 16);
    let fetched = cluster.members[0].metric("synod_history_cold_read_bytes_total");
    assert!((1..2 << 20).contains(&fetched), "{fetched} bytes");
    assert!(read_every_way(&client).await == local);

    let jobs = client.queue("jobs").claim(100, Duration::ZERO).await.unwrap();
    assert!(
        jobs.iter()
            .map(|job| &job.entry)
            .eq(local[0].iter().filter(|entry| entry.event_type.as_deref() == Some("job")))
    );
    complete(&client, &jobs[0]).await.unwrap();

    set_retention(&cluster, json!({"rules": [{"types": ["placed"], "maxAge": "1s"}], "gracePeriod": "0s"}))
        .await;
    await_metric(&cluster.members[0], "synod_history_bytes", |bytes| bytes < 200_000).await;
    assert_eq!(read(&client, Some(Query::types(["job"]))).await.len(), jobs.len());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn only_cold_reads_wait_for_a_hanging_store() {
    let mut cluster = start(1, add_hanging_backup).await;
    enable(&cluster).await;
    let client = connect(&cluster.members[0]);
    create_queue(&client, QueueOptions { max_attempts: Some(1), ..QueueOptions::default() }).await;
    append_orders(&client, 300).await;
    client.stream("order:2").delete(None).await.unwrap();
    let list = async |client: &Client| {
        client
            .streams(ListOptions { category: Some("order".into()), ..ListOptions::default() })
            .await
            .unwrap()
    };
    let streams = list(&client).await;
    overrun_conflict_window(&client).await;
    evict(&cluster).await;
    let member = &mut cluster.members[0];
    kill_without_local_data(member).await;
    std::fs::write(hang_file(member), "").unwrap();
    member.start();
    member.ready().await;

    let client = connect(member);
    let mut readers = tokio::task::JoinSet::new();
    for client in vec![client.clone(); 32] {
        readers.spawn(async move { client.stream("order:299").load().await.unwrap().0[0].index });
    }
    let mut subscription = client.subscribe(1).await.unwrap();
    await_metric(member, REQUESTS, |requests| requests > 0).await;
    assert_eq!(list(&client).await, streams);
    assert_eq!(conflict(client.stream("order:1").append("exists", 0).await), 2);
    client.stream("order:1").append_with(vec!["next".into()], Some(2), with_key("new")).await.unwrap();
    let recent = client.stream("order:2").append("created again", 0).await.unwrap().first_index;
    assert_eq!(client.read(recent, ReadOptions::default()).try_collect::<Vec<_>>().await.unwrap().len(), 1);
    assert!(client.queue("jobs").get(Consistency::Linearizable).await.unwrap().oldest_time.is_some());

    // A rewrite of the evicted files fails, and seals continue.
    set_retention(&cluster, json!({"rules": [{"types": ["none"], "maxAge": "1h"}], "gracePeriod": "0s"}))
        .await;
    let member = &cluster.members[0];
    await_metric(member, "synod_history_task_failures_total", |failures| failures > 0).await;
    let last = client.append(random_bytes(40_000)).await.unwrap().last_index;
    await_metric(member, "synod_history_sealed_index", |sealed| sealed >= last).await;

    assert!(readers.try_join_next().is_none());
    std::fs::remove_file(hang_file(member)).unwrap();
    assert_eq!(readers.join_all().await, [300; 32]);
    assert_eq!(subscription.recv().await.unwrap().unwrap().index, 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn outage_uses_no_attempt_of_a_job() {
    let cluster = start(1, add_hanging_backup).await;
    enable(&cluster).await;
    let (member, client) = (&cluster.members[0], connect(&cluster.members[0]));
    let queue =
        create_queue(&client, QueueOptions { max_attempts: Some(1), ..QueueOptions::default() }).await;
    append_orders(&client, 200).await;
    // The queue tracks both jobs from now on, so the next claim leases the second before it reads it.
    let first = claim_one(&queue).await;
    evict(&cluster).await;
    std::fs::write(hang_file(member), "").unwrap();
    complete(&client, &first).await.unwrap();
    let lease = Duration::from_secs(8);
    queue.update(None, QueueOptions { lease: Some(lease), ..QueueOptions::default() }).await.unwrap();
    let outage = async {
        let leased = || async { queue.get(Consistency::Linearizable).await.unwrap().leased };
        until("the job is leased", || async { (leased().await == 1).then_some(()).ok_or(()) }).await;
        // The outage outlasts the lease, which each retry of the claim restarts.
        tokio::time::sleep(lease * 5 / 4).await;
        std::fs::remove_file(hang_file(member)).unwrap();
    };
    let (job, ()) = tokio::join!(claim_one(&queue), outage);
    assert_eq!((job.entry.index, job.attempt), (101, 1));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn lost_object_is_reported_after_the_entries_before_it() {
    let cluster = start(1, add_backup).await;
    enable(&cluster).await;
    seal(&cluster).await;
    seal(&cluster).await;
    evict(&cluster).await;
    let (member, client) = (&cluster.members[0], connect(&cluster.members[0]));
    let mut remove = std::process::Command::new("find");
    // The slots go too, because the member would rebuild the file from them.
    remove.arg(archive_dir(member)).args([
        "(",
        "-path",
        "*/history/00000000000000000002-*",
        "-o",
        "-path",
        "*/slots/*",
        ")",
        "-delete",
    ]);
    remove.status().unwrap();
    let mut entries = std::pin::pin!(client.read(1, ReadOptions::default()));
    assert_eq!(entries.try_next().await.unwrap().unwrap().index, 1);
    let error = entries.try_next().await.unwrap_err();
    assert!(error.reason == Reason::Damaged && error.to_string().contains("entries 2-2"), "{error}");
    assert_eq!(client.read(3, ReadOptions::default()).try_collect::<Vec<_>>().await.unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn members_fetch_only_tables_until_a_recall() {
    let mut cluster = start(3, |member| {
        add_backup(member);
        member.extra.push("--scrub-every=1s".into());
    })
    .await;
    enable(&cluster).await;
    append_orders(&connect(&cluster.members[0]), 900).await;
    evict(&cluster).await;
    // Until it has caught up, a new member fetches what its snapshot does not list as verified. This takes a later snapshot.
    evict(&cluster).await;
    let entries = read(&connect(&cluster.members[0]), None).await;
    replace(&mut cluster, 2).await;
    let new = &cluster.members[2];
    let fetched = new.metric("synod_history_fetched_bytes_total");
    assert!((1..100_000).contains(&fetched), "{fetched} bytes");
    assert_eq!(new.metric(REQUESTS), 0);
    assert!(read(&connect(new), None).await == entries);

    // Only the archive has these tables then.
    let paths = Vec::from_iter(cluster.members.iter().map(|member| history_files(member).remove(0)));
    let tables = std::fs::read(&paths[0]).unwrap();
    paths.iter().for_each(|path| std::fs::write(path, vec![0; tables.len()]).unwrap());
    let is_repaired = |path| std::fs::read(path).unwrap() == tables;
    until("the tables are repaired", || async { paths.iter().all(is_repaired).then_some(()).ok_or(()) })
        .await;

    let stopped = &mut cluster.members[0];
    assert_eq!(stopped.terminate(), Some(0));
    let fsck = command(&["admin", "fsck", stopped.data_dir.to_str().unwrap()]);
    assert!(fsck.status.success() && String::from_utf8_lossy(&fsck.stdout).contains("only their tables"));
    stopped.start();
    stopped.ready().await;

    administer(&cluster, &["admin", "tiering", "disable"]).await;
    for member in &cluster.members {
        await_metric(member, "synod_history_local_bytes", |bytes| bytes > 900_000).await;
        await_metric(member, "synod_history_files_evicted", |evicted| evicted == 0).await;
    }
    assert!(read(&connect(&cluster.members[0]), None).await == entries);
    assert_eq!(cluster.members[0].metric(REQUESTS), 0);
}

/// The other two have room, so the small member falls behind, and cannot even apply that tiering is on.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: streams"]
async fn eviction_frees_a_full_follower_and_a_recall_does_not_fill_it() {
    let mounts = Mounts::new();
    let cluster = start(3, |member| {
        add_backup(member);
        member.extra.push("--disk-reserve=16777216".into());
        // The leader's volume bounds the size of a file.
        member.data_dir = mounts.mount_tmpfs(&member.data_dir, if member.name == "n2" { 96 } else { 256 });
        member.log_file = Some(member.socket.with_extension("said"));
    })
    .await;
    administer(&cluster, &["admin", "settings", "--seal-bytes=4000000"]).await;
    let (small, client) = (&cluster.members[2], connect(&cluster.members[0]));
    for _ in 0..130 {
        until("an append", || client.append(random_bytes(1_000_000))).await;
    }
    await_metric(small, "synod_disk_full", |is_full| is_full == 1).await;
    administer(&cluster, &["admin", "tiering", "enable"]).await;
    await_metric(small, "synod_history_remote_bytes", |bytes| bytes > 80 << 20).await;
    assert_eq!(read(&connect(small), None).await.len(), 130);
    await_metric(small, "synod_history_local_bytes", |bytes| bytes < 16 << 20).await;
    await_metric(small, "synod_disk_full", |is_full| is_full == 0).await;

    administer(&cluster, &["admin", "tiering", "disable"]).await;
    let said = || std::fs::read_to_string(small.log_file.as_ref().unwrap()).unwrap();
    until("the recall is refused", || async {
        said().contains("cannot be recalled").then_some(()).ok_or(())
    })
    .await;
    connect(small).append("there is room").await.unwrap();
}

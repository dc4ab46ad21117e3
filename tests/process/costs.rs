//! What ordinary requests cost a member, in counts that do not depend on the machine's speed.

use crate::common::{Cluster, Member, preload, until};
use crate::streams::groups::connect;
use std::path::PathBuf;
use std::time::Duration;
use synod_proto::v1::append_request::Identity;
use synod_proto::v1::{AppendRequest, AppendStreamRequest, NewEntry, OpenSessionRequest, SessionCall};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

/// Counts the calls of glibc's allocator in the file `COUNT`.
const ALLOCATION_COUNTER: &str = r"
#include <fcntl.h>
#include <stddef.h>
#include <sys/mman.h>
#include <unistd.h>
void *__libc_malloc(size_t), *__libc_calloc(size_t, size_t), *__libc_realloc(void *, size_t);
static long before_start, *count = &before_start;
__attribute__((constructor)) static void start(void) {
    int file = open(COUNT, O_RDWR | O_CREAT, 0600);
    if (ftruncate(file, sizeof(long)) == 0) count = mmap(0, sizeof(long), PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    close(file);
}
static void add(void) { __atomic_fetch_add(count, 1, __ATOMIC_RELAXED); }
void *malloc(size_t size) { add(); return __libc_malloc(size); }
void *calloc(size_t items, size_t size) { add(); return __libc_calloc(items, size); }
void *realloc(void *old, size_t size) { add(); return __libc_realloc(old, size); }
";

const GROUP: u64 = 256;
const STREAMS: u64 = 10_000;

fn count_file(member: &Member) -> PathBuf {
    member.data_dir.with_extension("count")
}

fn allocations(member: &Member) -> u64 {
    u64::from_ne_bytes(std::fs::read(count_file(member)).unwrap().try_into().unwrap())
}

/// A counter of the kernel: `rchar` or `wchar`, which count files but not `recv` and `send`.
fn io_bytes(member: &Member, counter: &str) -> u64 {
    let counters = std::fs::read_to_string(format!("/proc/{}/io", member.process())).unwrap();
    counters.lines().find_map(|line| line.strip_prefix(counter)?.strip_prefix(": ")?.parse().ok()).unwrap()
}

/// An entry of 100 bytes in one of [`STREAMS`] streams.
fn event(number: u64) -> NewEntry {
    let (payload, tag) = (format!("{number:>100}"), format!("account:{}", number % STREAMS));
    NewEntry { payload: payload.into(), r#type: "deposited".into(), tags: vec![tag], ..NewEntry::default() }
}

/// Appends groups one after the other in a session, as an SDK does, and waits until every member has applied them.
async fn append_groups(cluster: &Cluster, leader: &Member, groups: u64, headers: &[&str]) {
    let mut log = connect(leader).await;
    let session = log.open_session(OpenSessionRequest {}).await.unwrap().into_inner().session;
    let (requests, sent) = mpsc::channel(1);
    let mut responses = log.append_stream(ReceiverStream::new(sent)).await.unwrap().into_inner();
    let mut last_index = 0;
    for acknowledged in (0..groups).map(|group| group * GROUP) {
        let append = |sequence: u64| {
            let headers = headers.iter().map(|name| ((*name).into(), format!("value-{sequence}"))).collect();
            let identity = Some(Identity::Session(SessionCall { session, sequence, acknowledged }));
            AppendRequest {
                entries: vec![NewEntry { headers, ..event(sequence) }],
                identity,
                ..Default::default()
            }
        };
        let appends = (acknowledged + 1..=acknowledged + GROUP).map(append);
        requests.send(AppendStreamRequest::new(1 + acknowledged, 0, appends)).await.unwrap();
        let response = responses.message().await.unwrap().unwrap();
        last_index = response.outcomes[GROUP as usize - 1].appended.unwrap().last_index;
    }
    for member in &cluster.members {
        until("the member has applied the appends", || async {
            let applied = member.status().await.last_index;
            if applied >= last_index { Ok(()) } else { Err(applied) }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn allocations_for_a_grouped_append() {
    const GROUPS: u64 = 200;
    let cluster = Cluster::start_with(3, |member| {
        let library = member.data_dir.with_extension("so");
        member.wrapper = preload::wrapper(ALLOCATION_COUNTER, &library, &[("COUNT", &count_file(member))]);
    })
    .await;
    cluster.form().await;
    let leader = cluster.leader().await;
    let (leader, follower) = (&cluster.members[leader], &cluster.members[(leader + 1) % 3]);
    for headers in [&[][..], &["content-type", "tenant", "traceparent"]] {
        let before = [leader, follower].map(allocations);
        append_groups(&cluster, leader, GROUPS, headers).await;
        let each = |member, before| (allocations(member) - before) as f64 / (GROUPS * GROUP) as f64;
        let (at_leader, at_follower) = (each(leader, before[0]), each(follower, before[1]));
        println!(
            "{} headers: {at_leader:.1} allocations at the leader, {at_follower:.1} at a follower",
            headers.len()
        );
        assert!((1.0..=6.0).contains(&at_leader) && at_follower <= 2.0);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn bytes_read_for_a_load_of_unsealed_entries() {
    const LOADS: u64 = 100;
    let cluster = Cluster::start_with(1, |member| member.extra.push("--memory-budget=8MiB".into())).await;
    cluster.form().await;
    let member = &cluster.members[0];
    let mut log = connect(member).await;
    // Each stream gets ten entries, each in another slot of 250 kB. The last appends push those out of all caches.
    for first in (0..10 * STREAMS).step_by(2_000) {
        let entries = (first..first + 2_000).map(event).collect();
        log.append(AppendRequest { entries, ..AppendRequest::default() }).await.unwrap();
    }
    let client = member.client();
    for _ in 0..20 {
        client.append(vec![0; 1 << 20]).await.unwrap();
    }
    let load = async |number: u64| {
        let (entries, _) = client.stream(format!("account:{}", number * 97 % STREAMS)).load().await.unwrap();
        assert_eq!(entries.len(), 10);
    };
    load(LOADS).await;
    let before = io_bytes(member, "rchar");
    for number in 0..LOADS {
        load(number).await;
    }
    let each = (io_bytes(member, "rchar") - before) / LOADS;
    println!("{each} bytes read for a load");
    assert_eq!(member.metric("synod_history_sealed_index"), 0);
    assert!((10_000..=100_000).contains(&each));
}

/// A slower machine makes more checkpoints of the WAL for the same appends, so the bound follows the time that has passed.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn bytes_written_for_occasional_appends() {
    const INTERVAL: Duration = Duration::from_millis(250);
    let cluster = Cluster::start_formed(1).await;
    let member = &cluster.members[0];
    let mut log = connect(member).await;
    let mut append = async |number| {
        log.append(AppendRequest { entries: vec![event(number)], ..AppendRequest::default() }).await.unwrap();
        tokio::time::sleep(INTERVAL).await;
    };
    until("the WAL is created", || async { std::fs::metadata(member.data_dir.join("log/wal-1")) }).await;
    for number in 0..8 {
        append(number).await;
    }
    let (before, start) = (io_bytes(member, "wchar"), std::time::Instant::now());
    for number in 0..40 {
        append(number).await;
    }
    let each = (io_bytes(member, "wchar") - before) as f64 / start.elapsed().div_duration_f64(INTERVAL);
    println!("{each:.0} bytes written for an append");
    assert!(each <= 12_000.0);
}

//! Disks that are really full: appends are rejected, reads and trimming continue, and nothing is lost
//! (docs: reference/reliability.md, fault 11).

use crate::common::mounts::{Filler, Mounts, free_bytes};
use crate::common::{Cluster, Member, free_address, id, read_retained, stderr, until};
use crate::history::random_bytes;
use bytes::Bytes;
use futures::TryStreamExt;
use std::path::PathBuf;
use std::time::Duration;
use synod_client::wire::channel;
use synod_client::{
    AppendError, AppendOptions, Client, Consistency, Outcome, ReadOptions, Reason, RequestError,
};
use synod_proto::admin::v1::admin_client::AdminClient;
use synod_proto::v1::log_client::LogClient;
use synod_proto::v1::{Failure, SpaceLevel, StatusRequest, TailRequest};
use tonic::transport::Endpoint;

const MIB: u64 = 1 << 20;
const RESERVE: u64 = 16 * MIB;
/// Size of an entry in bytes: with its header it fills 256 KiB in redb.
const ENTRY: usize = 250 << 10;
/// Part of the last message of a member that ends because its disk is completely full.
const DISK_FULL_MESSAGE: &str = "is full: make the volume larger";

/// A cluster whose disks are in memory and have this size in MiB.
async fn cluster(mounts: &Mounts, mebibytes: u64) -> (Cluster, Vec<PathBuf>) {
    let mut places = Vec::new();
    let cluster = Cluster::start_with(3, |member| {
        let at = member.data_dir.clone();
        member.log_file = Some(log_path(member));
        member.extra = vec!["--disk-reserve".to_owned(), RESERVE.to_string()];
        member.data_dir = mounts.mount_tmpfs(&at, mebibytes);
        places.push(at);
    })
    .await;
    cluster.form().await;
    (cluster, places)
}

fn log_path(member: &Member) -> PathBuf {
    member.socket.with_extension("said")
}

/// How often a member has logged these words.
fn count_in_log(member: &Member, words: &str) -> usize {
    std::fs::read_to_string(log_path(member)).unwrap().matches(words).count()
}

/// Appends one entry. Its outcome must be known, or the test fails.
async fn append(member: &Member, entry: Bytes) -> Result<u64, RequestError> {
    let options = AppendOptions { timeout: Some(Duration::from_secs(30)), ..AppendOptions::default() };
    match member.client().append_with(vec![entry], options).await {
        Ok(appended) => Ok(appended.first_index),
        Err(AppendError::NotAppended(error)) => Err(error),
        Err(other) => panic!("{}: {other}", member.name),
    }
}

/// Whether an append is rejected for lack of space. The member may end in the meantime.
async fn is_rejected(client: Client) -> Result<bool, String> {
    match client.append("one more").await {
        Ok(_) => Ok(false),
        Err(AppendError::NotAppended(error)) if error.reason == Reason::DiskFull => Ok(true),
        Err(other) => Err(other.to_string()),
    }
}

/// Waits until no log grows and no disk changes for a second.
async fn settle(cluster: &Cluster) {
    let state = |member: &Member| (member.metric("synod_stored_bytes_total"), free_bytes(&member.data_dir));
    until("seals and trims end", || async {
        let before = Vec::from_iter(cluster.members.iter().map(state));
        tokio::time::sleep(Duration::from_secs(1)).await;
        cluster.members.iter().map(state).eq(before).then_some(()).ok_or(())
    })
    .await;
}

/// Appends through all members in turn until each one rejects and no seal frees space any more, and returns the last index.
async fn fill(cluster: &Cluster) -> u64 {
    let (mut last, mut rejected) = (0, 0);
    for number in 0_u64.. {
        let member = &cluster.members[number as usize % 3];
        match append(member, random_bytes(ENTRY)).await {
            Ok(index) => (last, rejected) = (index, 0),
            Err(error) => {
                assert_eq!(error.reason, Reason::DiskFull);
                assert!(
                    error.outcome == Outcome::NotAppended && error.message.contains("make the volume larger"),
                    "{error}"
                );
                rejected += 1;
            }
        }
        if rejected == 3 {
            settle(cluster).await;
        } else if rejected == 6 {
            break;
        }
    }
    last
}

/// Number of entries in a member's log, and its first index.
async fn log_length_and_start(member: &Member) -> (usize, u64) {
    let client = member.client();
    let last = client.tail(Consistency::Linearizable).await.unwrap();
    let (from, entries) = read_retained(&client, 1).await;
    assert_eq!(entries.last().map_or(from - 1, |entry| entry.index), last);
    (entries.len(), from)
}

/// Sets the retention of the log, as an administrator would.
async fn set_retention(cluster: &Cluster, bytes: u64) {
    let leader = &cluster.members[cluster.leader().await];
    let output = leader.admin(&["settings", "--retain-bytes", &bytes.to_string()]);
    assert!(output.status.success(), "{}", stderr(&output));
}

/// docs: reference/reliability.md, fault 11, all of it: first a warning, then rejections at every door, while
/// reads, retention and settings continue; and appends work again when there is space, from a larger
/// volume or from a trim.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn full_disks_reject_appends_only() {
    let mounts = Mounts::new();
    let (mut cluster, places) = cluster(&mounts, 96).await;
    // More than the disks can hold.
    set_retention(&cluster, 200 * MIB).await;
    let last = fill(&cluster).await;
    assert!(last > 100, "{last} entries filled the disks");
    for member in &mut cluster.members {
        assert!(!member.has_ended(), "{} ended", member.name);
        assert!(free_bytes(&member.data_dir) < 2 * RESERVE);
    }
    // Logged at each change, not at each check. A seal may free space, so a disk can become full several times.
    let full: Vec<&Member> = cluster.members.iter().filter(|m| m.metric("synod_disk_full") == 1).collect();
    assert!(full.len() > 1, "a quorum has no space");
    for member in &full {
        assert_eq!(count_in_log(member, "the disk is getting full"), 1);
        assert!((1..=6).contains(&count_in_log(member, "the disk is almost full: appends are rejected")));
        assert_eq!(member.metric("synod_disk_low"), 1);
        // With the hysteresis, and the space for a rewrite.
        assert!(member.metric("synod_disk_free_bytes") < 2 * RESERVE);
        let disk = member.status().await.disk.unwrap();
        // A member uses its reserve for a seal, and for the entries of a quorum that still has space.
        assert!(matches!(disk.space_level(), SpaceLevel::Full | SpaceLevel::Spent), "{disk:?}");
        assert_eq!(disk.reserve_bytes, RESERVE);
        assert!(member.ready().await.ready, "reads go on");
    }
    // Members free their segments at different times, so even one of three equal disks may lack space for the last entries.
    let mut behind = 0;
    for member in &cluster.members {
        assert_eq!(member.metric("synod_appends_rejected_disk_full"), 1);
        let status = member.status().await;
        if status.behind && status.disk.unwrap().space_level() == SpaceLevel::Spent {
            behind += 1;
        } else {
            assert_eq!(log_length_and_start(member).await, (last as usize, 1));
        }
    }
    assert!(behind <= 1, "a quorum has every entry");
    // Space from a larger volume.
    places.iter().for_each(|place| mounts.enlarge(place, 128));
    let more = until("appends are accepted again", || append(&cluster.members[0], "more".into())).await;
    assert_eq!(more, last + 1);
    for member in &cluster.members {
        assert_eq!(log_length_and_start(member).await, (more as usize, 1));
    }
    let last = fill(&cluster).await;
    // Space from a trim.
    set_retention(&cluster, 8 * MIB).await;
    let more = until("appends are accepted again", || append(&cluster.members[1], "more".into())).await;
    assert_eq!(more, last + 1);
    for member in &mut cluster.members {
        assert!(!member.has_ended(), "{} ended", member.name);
        until("the trim gives space back", || async {
            if free_bytes(&member.data_dir) > 4 * RESERVE {
                Ok(())
            } else {
                Err(free_bytes(&member.data_dir))
            }
        })
        .await;
    }
    // All remaining entries are there at every member, also after a restart.
    let lengths: Vec<_> = futures::future::join_all(cluster.members.iter().map(log_length_and_start)).await;
    assert!(lengths.iter().all(|one| *one == lengths[0] && one.0 as u64 + one.1 - 1 == more), "{lengths:?}");
    for member in &mut cluster.members {
        assert_eq!(member.terminate(), Some(0));
        member.start();
    }
    for member in &cluster.members {
        member.ready().await;
        assert_eq!(log_length_and_start(member).await, lengths[0]);
    }
}

/// docs: design/storage.md, "A full disk": a log without a retention fills its disks; lowering the retention makes
/// room, although not a byte can be appended.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn log_without_retention_frees_space() {
    let mounts = Mounts::new();
    let (cluster, _) = cluster(&mounts, 160).await;
    let last = fill(&cluster).await;
    let kept = (8 * MIB) / ENTRY as u64;
    set_retention(&cluster, 8 * MIB).await;
    let more = until("appends are accepted again", || append(&cluster.members[0], "more".into())).await;
    assert_eq!(more, last + 1);
    let (entries, first) = log_length_and_start(&cluster.members[1]).await;
    assert_eq!(entries as u64 + first - 1, more);
    // Marks are a third of the log apart, plus what is appended within a heartbeat interval.
    assert!(
        (last / 2..=more - kept).contains(&first),
        "trimmed to a mark that stood already: the log begins at {first} of {more}"
    );
}

/// A consumer stands still while the smallest volume fills, long after the retention has used up its snapshot points.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn removing_a_forgotten_consumer_frees_a_full_disk() {
    let mounts = Mounts::new();
    let cluster = Cluster::start_with(1, |member| {
        member.extra = vec![format!("--disk-reserve={RESERVE}")];
        member.data_dir = mounts.mount_tmpfs(&member.data_dir, 64);
    })
    .await;
    cluster.form().await;
    let (member, consumers) = (&cluster.members[0], cluster.members[0].client().consumers());
    consumers.register("forgotten").await.unwrap();
    let output = member.admin(&["settings", "--retain-entries", "8"]);
    assert!(output.status.success(), "{}", stderr(&output));
    while member.metric("synod_snapshot_points") < 32 {
        append(member, "small".into()).await.unwrap();
    }
    let error = loop {
        // The leader decides on snapshot points once per heartbeat, so the disk must not fill within a few of them.
        tokio::time::sleep(Duration::from_millis(10)).await;
        if let Err(error) = append(member, random_bytes(ENTRY)).await {
            break error;
        }
    };
    assert_eq!(error.reason, Reason::DiskFull);
    consumers.delete("forgotten").await.unwrap();
    until("appends are accepted again", || append(member, "more".into())).await;
}

/// Fills a member's disk to less than half of its reserve, and waits until the member has noticed.
async fn exhaust_reserve(member: &Member) -> Filler {
    let filler = Filler::new(&member.data_dir, RESERVE * 3 / 8);
    let is_logged = || async { (count_in_log(member, "half of the reserve") > 0).then_some(()).ok_or(()) };
    filler.grow_until(until("it notices", is_logged)).await;
    filler
}

/// One follower has no space and is far behind, the other is down. Appends are rejected with the reason, and resume when
/// the member that is down has been replaced.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn one_member_without_space_and_one_down() {
    let mounts = Mounts::new();
    let (mut cluster, _) = cluster(&mounts, 96).await;
    let leader = cluster.leader().await;
    let (spent, down) = ((leader + 1) % 3, (leader + 2) % 3);
    let filler = exhaust_reserve(&cluster.members[spent]).await;
    for _ in 0..250 {
        append(&cluster.members[leader], vec![b'x'; 20_000].into()).await.unwrap();
    }
    let lost = id(cluster.members[down].status().await.member);
    cluster.members[down].kill();
    let member = &cluster.members[leader];
    until("appends are rejected", || async {
        // An append that was in flight is chosen: `append` fails the test if its outcome is unknown.
        append(member, "x".into()).await.err().filter(|error| error.reason == Reason::DiskFull).ok_or(())
    })
    .await;
    assert!(count_in_log(member, "are not a quorum") > 0, "{:?}", member.log_tail());
    set_retention(&cluster, 200 * MIB).await;
    let new = cluster.add().await;
    cluster.join(new, leader).await;
    let new = id(cluster.members[new].status().await.member);
    let add = ["add-learner", "--member", &new, "--name", "n3"];
    for change in [&add[..], &["add-voter", "--member", &new], &["remove", "--member", &lost]] {
        let output = cluster.members[leader].admin(change);
        assert!(output.status.success(), "{change:?}: {}", stderr(&output));
    }
    let last = until("appends are accepted again", || append(&cluster.members[leader], "y".into())).await;
    assert!(!cluster.members[spent].has_ended());
    drop(filler);
    assert_eq!(log_length_and_start(&cluster.members[spent]).await, (last as usize, 1));
}

/// A member that drops entries for lack of space tells its readers so, and still deletes what the others have trimmed.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_trim_frees_a_member_that_drops_entries() {
    let mounts = Mounts::new();
    let (cluster, _) = cluster(&mounts, 128).await;
    let leader = cluster.leader().await;
    let (member, spent) = (&cluster.members[leader], &cluster.members[(leader + 1) % 3]);
    set_retention(&cluster, 64 * MIB).await;
    for _ in 0..200 {
        append(member, random_bytes(ENTRY)).await.unwrap();
    }
    log_length_and_start(spent).await;
    let _filler = exhaust_reserve(spent).await;
    let last = append(member, "dropped".into()).await.unwrap();
    until("it knows that it is behind", || async { spent.status().await.behind.then_some(()).ok_or(()) })
        .await;
    // The SDK would retry the read.
    let mut log = LogClient::new(channel(&spent.socket).unwrap());
    let response = tokio::time::timeout(Duration::from_secs(5), log.tail(TailRequest::default())).await;
    let failure = Failure::from_status(&response.expect("the read does not wait").unwrap_err()).unwrap();
    assert!(failure.reason() == Reason::Behind && failure.message.contains("disk is full"), "{failure:?}");
    assert_eq!(spent.client().tail(Consistency::Sequential).await.unwrap(), last - 1);
    set_retention(&cluster, MIB).await;
    until("it has space and catches up", || async {
        let state = (spent.metric("synod_disk_full"), spent.metric("synod_last_index"));
        if state == (0, last) { Ok(()) } else { Err(state) }
    })
    .await;
}

/// Someone else fills one of three disks to the last byte, the leader's or another: the other
/// members continue. The affected member starts with its reserve, serves reads, and becomes active again
/// when there is space.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn one_disk_without_a_byte_left() {
    let mounts = Mounts::new();
    let (mut cluster, _) = cluster(&mounts, 128).await;
    let mut last = 0;
    for round in 0..4 {
        let leader = cluster.leader().await;
        let victim = if round % 2 == 0 { leader } else { (leader + 1) % 3 };
        let member = &cluster.members[victim];
        let (reported, starts) = (count_in_log(member, DISK_FULL_MESSAGE), member.starts);
        let filler = Filler::new(&member.data_dir, 0);
        let other = (victim + 1) % 3;
        for _ in 0..8 {
            let entry = Bytes::from(vec![b'y'; 100]);
            let appending = || append(&cluster.members[other], entry.clone());
            last = until("the others go on", appending).await;
        }
        // Free space is checked every second.
        until("a member without space does not lead", || async {
            let leader = cluster.leader().await;
            if leader == victim { Err(leader) } else { Ok(()) }
        })
        .await;
        let member = &mut cluster.members[victim];
        let rejects = |client: Client| async move {
            if is_rejected(client).await? { Ok(()) } else { Err("it takes appends".to_owned()) }
        };
        member.until_with_restarts("it refuses appends", rejects).await;
        // It starts with its reserve, and does not end again.
        let ends = member.starts - starts + usize::from(member.has_ended());
        assert!(
            ends <= 1 && ends == count_in_log(member, DISK_FULL_MESSAGE) - reported,
            "{ends} ends; {:?}",
            member.log_tail()
        );
        let read: Result<Vec<_>, _> = member
            .client()
            .read(1, ReadOptions { consistency: Consistency::Sequential, ..ReadOptions::default() })
            .try_collect()
            .await;
        assert!(read.unwrap().len() as u64 + 8 * 2 > last, "what it had is read");
        drop(filler);
        let takes = |client: Client| async move {
            if is_rejected(client).await? { Err("it is full".to_owned()) } else { Ok(()) }
        };
        member.until_with_restarts("it takes appends again", takes).await;
        member.ready().await;
        for member in &cluster.members {
            assert_eq!(log_length_and_start(member).await.1, 1);
        }
    }
}

/// Property: a disk without a free inode accepts appends, and a member can start on it.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_member_starts_without_an_inode_left() {
    let mounts = Mounts::new();
    let mut cluster = Cluster::start_with(1, |member| {
        let at = member.data_dir.clone();
        member.extra = vec!["--disk-reserve".to_owned(), RESERVE.to_string()];
        member.data_dir = mounts.mount_tmpfs_with_inodes(&at, 256, 200);
    })
    .await;
    cluster.form().await;
    let member = &mut cluster.members[0];
    append(member, Bytes::from("before")).await.unwrap();
    let reserve = member.data_dir.join("reserve");
    until("the reserve is kept", || async { if reserve.exists() { Ok(()) } else { Err("not yet") } }).await;
    let made =
        (0..).take_while(|n| std::fs::File::create(member.data_dir.join(format!("other-{n}"))).is_ok());
    assert!(made.count() > 100, "there were inodes");
    append(member, Bytes::from("with none")).await.unwrap();
    // Twice: the first start can use the reserve's inode, the second that of a file left by the first.
    for start in 0..2 {
        member.kill();
        let other = member.data_dir.join(format!("more-{start}"));
        drop(std::fs::File::create(other));
        member.start();
        member.ready().await;
        append(member, Bytes::from("again")).await.unwrap();
    }
}

/// The smallest volume that a PaxosCluster may have takes appends with the default reserve, and has a ballast.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn the_smallest_volume_takes_appends() {
    let mounts = Mounts::new();
    let cluster = Cluster::start_with(1, |member| {
        member.log_file = Some(log_path(member));
        member.wrapper = ["env", "-u", "SYNOD_DISK_RESERVE"].map(String::from).into();
        member.data_dir = mounts.mount_tmpfs(&member.data_dir, 64);
    })
    .await;
    cluster.form().await;
    let member = &cluster.members[0];
    assert_eq!(append(member, "one".into()).await.unwrap(), 1);
    until("a ballast", || async { member.data_dir.join("reserve").metadata() }).await;
}

/// Another program has taken the last byte, and the ballast is gone. The member does not end: it says why it waits, can
/// be stopped, and starts by itself when there is space.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_member_without_space_waits_for_it() {
    let mounts = Mounts::new();
    let admin = free_address();
    let mut cluster = Cluster::start_with(1, |member| {
        member.log_file = Some(log_path(member));
        member.extra = vec![format!("--disk-reserve={RESERVE}"), format!("--admin-listen={admin}")];
        member.data_dir = mounts.mount_tmpfs(&member.data_dir, 96);
    })
    .await;
    cluster.form().await;
    let member = &mut cluster.members[0];
    append(member, "before".into()).await.unwrap();
    let ballast = member.data_dir.join("reserve");
    until("a ballast", || async { ballast.metadata() }).await;
    member.kill();
    std::fs::remove_file(ballast).unwrap();
    let filler = Filler::new(&member.data_dir, 0);
    // One channel for all requests, as the operator has.
    let client = AdminClient::new(Endpoint::from_shared(format!("http://{admin}")).unwrap().connect_lazy());
    let status = || async { client.clone().status(StatusRequest {}).await };
    let waits = || async {
        match status().await.map_err(|status| Failure::from_status(&status)) {
            Err(Some(failure)) if failure.reason() == Reason::DiskFull => Ok(()),
            other => Err(other),
        }
    };
    member.start();
    until("it says that its disk is full", waits).await;
    assert_eq!(member.terminate(), Some(0));
    member.start();
    until("it says so again", waits).await;
    drop(filler);
    until("it tells its status", status).await;
    member.ready().await;
    assert_eq!(append(member, "after".into()).await.unwrap(), 2);
    assert_eq!(count_in_log(member, "the member starts when there is space"), 2, "once for each start");
}

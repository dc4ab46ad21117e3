//! The scrubber finds damage on a running member's disk before the data is needed (docs: design/storage.md, "The
//! scrubber"; reference/reliability.md, fault 4).

use crate::common::long_timeout;
use crate::common::{Cluster, Member, stderr, until};
use bytes::Bytes;
use futures::TryStreamExt;
use std::fs;
use std::io::Read;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use synod_client::{Client, Consistency, ReadOptions};

const ENTRIES: usize = 40;

/// A payload that can be found on the disk.
fn payload(number: usize) -> Bytes {
    format!("payload {number:04} ").repeat(50_000).into()
}

/// The segments on a member's disk, oldest first.
pub(crate) fn segments(member: &Member) -> Vec<PathBuf> {
    let entries = fs::read_dir(member.data_dir.join("log")).unwrap().map(|entry| entry.unwrap().path());
    let mut segments: Vec<_> = entries.filter(|path| path.extension().is_some_and(|e| e == "redb")).collect();
    segments.sort();
    segments
}

/// Flips a bit at each occurrence of `wanted` in a file, except for the first `skipped`; returns
/// the number of flips.
pub(crate) fn flip_bits(path: &Path, wanted: &str, skipped: usize) -> usize {
    // A trim may have removed the file.
    let Ok(mut file) = fs::OpenOptions::new().read(true).write(true).open(path) else { return 0 };
    let mut text = Vec::new();
    file.read_to_end(&mut text).unwrap();
    let places = text.windows(wanted.len()).enumerate().filter(|(_, at)| *at == wanted.as_bytes());
    let flipped = places.skip(skipped).map(|(place, _)| {
        file.write_all_at(&[text[place] ^ 1], place as u64).unwrap();
    });
    let flipped = flipped.count();
    file.sync_all().unwrap();
    flipped
}

/// Three members that scrub continuously, and the number of a follower.
async fn scrubbing_cluster() -> (Cluster, usize) {
    let mut cluster = Cluster::start_uninitialized(3).await;
    for member in &mut cluster.members {
        member.kill();
        member.extra = ["--scrub-every", "1s", "--scrub-rate", "1000"].map(str::to_owned).to_vec();
        member.start();
    }
    cluster.initialize().await;
    let follower = (cluster.leader().await + 1) % 3;
    cluster.members[follower].ready().await;
    (cluster, follower)
}

async fn append_all(client: &Client) {
    for number in 0..ENTRIES {
        client.append_with(vec![payload(number)], long_timeout()).await.unwrap();
    }
}

async fn wait_for_two_passes(member: &Member) {
    let passes = member.metric("synod_scrub_passes_total");
    until("two more passes", || async {
        let now = member.metric("synod_scrub_passes_total");
        if now >= passes + 2 { Ok(()) } else { Err(now) }
    })
    .await;
}

/// Stops a member, and checks its complete disk.
fn verify(mut cluster: Cluster, member: usize) {
    let member = &mut cluster.members[member];
    assert_eq!(member.terminate(), Some(0));
    let verified = crate::common::command(&["admin", "fsck", member.data_dir.to_str().unwrap()]);
    assert!(verified.status.success(), "{}{}", String::from_utf8_lossy(&verified.stdout), stderr(&verified));
}

/// Property: a flipped bit in a closed segment is found, repaired from a peer and counted while the member
/// runs, and the member serves what was appended.
#[tokio::test(flavor = "multi_thread")]
async fn a_flipped_bit_is_found_and_healed() {
    let (cluster, follower) = scrubbing_cluster().await;
    let victim = &cluster.members[follower];
    let client = victim.client();
    append_all(&client).await;
    let segments = segments(victim);
    assert!(segments.len() > 1, "more than one segment");
    // The scrubber has read everything and found no damage.
    until("a whole pass", || async {
        let records = victim.metric("synod_scrub_rows_total");
        if records > 2 * ENTRIES as u64 { Ok(()) } else { Err(records) }
    })
    .await;
    assert_eq!(victim.metric("synod_rows_damaged_total"), 0);
    // In the middle of the record.
    assert!(
        flip_bits(&segments[0], "payload 0003 ", 20_000) > 0,
        "the fourth entry is in the oldest segment"
    );
    until("the damage is found and healed", || async {
        let names = ["synod_rows_damaged_total", "synod_rows_repaired_total", "synod_rows_awaiting_repair"];
        match names.map(|name| victim.metric(name)) {
            [damaged, healed, 0] if damaged > 0 && healed > 0 => Ok(()),
            other => Err(other),
        }
    })
    .await;
    // The record is on disk by now. Before that, it may have been found once more.
    wait_for_two_passes(victim).await;
    let damaged = victim.metric("synod_rows_damaged_total");
    wait_for_two_passes(victim).await;
    assert_eq!(victim.metric("synod_rows_damaged_total"), damaged, "what is healed is not found again");
    let options = ReadOptions { consistency: Consistency::Sequential, ..ReadOptions::default() };
    let entries: Vec<_> = client.read(1, options).try_collect().await.unwrap();
    assert_eq!(entries.len(), ENTRIES);
    assert!(entries.iter().enumerate().all(|(number, entry)| entry.payload == payload(number)));
    // The disk is intact as well.
    verify(cluster, follower);
}

/// Overwrites blocks of 4 KiB in a file with zeros: those in which `wanted` begins, or all but the first
/// block. Returns their number.
fn zero_blocks(path: &Path, wanted: Option<&str>) -> usize {
    let mut file = fs::OpenOptions::new().read(true).write(true).open(path).unwrap();
    let mut text = Vec::new();
    file.read_to_end(&mut text).unwrap();
    let blocks = text.chunks(4_096).enumerate().skip(1).filter(|(_, block)| match wanted {
        Some(wanted) => block.windows(wanted.len()).any(|at| at == wanted.as_bytes()),
        None => block.iter().any(|byte| *byte != 0),
    });
    let blocks: Vec<usize> = blocks.map(|(number, _)| number).collect();
    for number in &blocks {
        file.write_all_at(&[0; 4_096], *number as u64 * 4_096).unwrap();
    }
    file.sync_all().unwrap();
    blocks.len()
}

async fn assert_reads_all(client: &Client) {
    let options = ReadOptions { consistency: Consistency::Sequential, ..ReadOptions::default() };
    let entries: Vec<_> = client.read(1, options).try_collect().await.unwrap();
    assert_eq!(entries.len(), ENTRIES);
    assert!(entries.iter().enumerate().all(|(number, entry)| entry.payload == payload(number)));
}

/// Property: unreadable pages of an old segment end no member and no read: readers wait while the records
/// are repaired from peers.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_reader_of_lost_pages_waits_while_they_heal() {
    let cluster = Cluster::start_formed(3).await;
    let follower = (cluster.leader().await + 1) % 3;
    let victim = &cluster.members[follower];
    victim.ready().await;
    let client = victim.client();
    append_all(&client).await;
    let segments = segments(victim);
    assert!(segments.len() > 2, "more than one closed segment");
    until("the oldest segments are closed", || async {
        let checksums = |path: &PathBuf| path.with_extension("redb.sums").exists();
        if segments[..1].iter().all(checksums) { Ok(()) } else { Err("not yet") }
    })
    .await;
    assert!(zero_blocks(&segments[0], Some("payload 0003 ")) > 0);
    assert_reads_all(&client).await;
    assert!(victim.metric("synod_rows_repaired_total") > 0);
    verify(cluster, follower);
}

/// Property: the same if only the first block of a segment is left, also across a restart.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_segment_of_which_nothing_is_left_heals() {
    let mut cluster = Cluster::start_formed(3).await;
    let follower = (cluster.leader().await + 1) % 3;
    let victim = &mut cluster.members[follower];
    victim.ready().await;
    append_all(&victim.client()).await;
    assert_eq!(victim.terminate(), Some(0));
    assert!(zero_blocks(&segments(victim)[0], None) > 0);
    victim.start();
    victim.ready().await;
    assert_reads_all(&victim.client()).await;
    assert!(victim.metric("synod_rows_repaired_total") > 0);
}

/// Property: if the newest segment is damaged while its member is down, the member continues in the next one,
/// and the lost records are repaired.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn start_on_damaged_newest_segment_opens_a_new_one() {
    let mut cluster = Cluster::start_formed(3).await;
    let follower = (cluster.leader().await + 1) % 3;
    let client = cluster.members[follower].client();
    for number in 0..200 {
        client.append(Bytes::from(format!("small {number:04}"))).await.unwrap();
    }
    let victim = &mut cluster.members[follower];
    victim.ready().await;
    assert_eq!(victim.terminate(), Some(0));
    let newest = segments(victim).into_iter().rfind(|path| path.with_extension("redb.sums").exists());
    assert!(zero_blocks(&newest.unwrap(), Some("small 0100")) > 0);
    victim.start();
    victim.ready().await;
    let options = ReadOptions { consistency: Consistency::Linearizable, ..ReadOptions::default() };
    let entries: Vec<_> = victim.client().read(1, options).try_collect().await.unwrap();
    assert_eq!(entries.len(), 200);
    assert!(entries.iter().enumerate().all(|(n, entry)| entry.payload == format!("small {n:04}").as_bytes()));
    verify(cluster, follower);
}

/// Property: a flipped bit in a snapshot is found as well, and repaired from memory; a trimmed log may begin
/// with any of them.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_flipped_bit_in_a_snapshot_is_found_and_healed() {
    let (cluster, follower) = scrubbing_cluster().await;
    let victim = &cluster.members[follower];
    // A snapshot point after every tenth entry, and nothing to trim.
    let reported = cluster.members[0].admin(&["settings", "--retain-entries", &(2 * ENTRIES).to_string()]);
    assert!(reported.status.success(), "{}", stderr(&reported));
    let name = "a consumer that is in each snapshot";
    victim.client().consumers().register(name).await.unwrap();
    append_all(&victim.client()).await;
    wait_for_two_passes(victim).await;
    assert_eq!(victim.metric("synod_snapshots_repaired_total"), 0);
    // When its snapshot point was chosen determines which segment contains a snapshot.
    let mut flipped = 0;
    let client = victim.client();
    until("the damage is found and healed", || {
        let segments = segments(victim);
        // The last two are the one being written and usually one that is prepared.
        let closed = &segments[..segments.len().saturating_sub(2)];
        flipped += closed.iter().map(|segment| flip_bits(segment, name, 0)).sum::<usize>();
        let client = &client;
        async move {
            if victim.metric("synod_snapshots_repaired_total") > 0 {
                return Ok(());
            }
            client.append(payload(ENTRIES)).await.map_err(|error| error.to_string())?;
            Err(format!("{flipped} bits flipped"))
        }
    })
    .await;
    wait_for_two_passes(victim).await;
    let healed = victim.metric("synod_snapshots_repaired_total");
    wait_for_two_passes(victim).await;
    assert_eq!(victim.metric("synod_snapshots_repaired_total"), healed, "what is healed is not found again");
    verify(cluster, follower);
}

//! Property: whatever happens to the files of the index, a request gets the right answer or `BEHIND`.

use super::subscriptions::Subscriber;
use super::{
    Log, MEMTABLE, TWO_RUNS, all_of, from, member_with_two_runs, queries, reason, runs, scan, start,
    wait_for_runs,
};
use crate::common::mounts::{Filler, Mounts};
use crate::common::{Cluster, Member, id, until};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;
use synod_files::history::Cache;
use synod_files::index::{Compactor, Index, Options, Progress, SpaceBudget, Span};
use synod_proto::v1::subscribe_request::{End, Start};
use synod_proto::v1::{ReadRequest, Reason};

#[derive(Clone, Copy, Debug)]
enum Damage {
    /// One bit in every block, and in the footer.
    Flip,
    Truncate,
    Delete,
    /// The content of the other run.
    Swap,
}

impl Damage {
    fn apply(self, file: &Path, other: &Path) {
        let mut bytes = fs::read(file).unwrap();
        match self {
            Damage::Flip => bytes.iter_mut().step_by(32).for_each(|byte| *byte ^= 1),
            Damage::Truncate => bytes.truncate(bytes.len() / 100),
            Damage::Delete => return fs::remove_file(file).unwrap(),
            Damage::Swap => bytes = fs::read(other).unwrap(),
        }
        fs::write(file, bytes).unwrap();
    }
}

/// Waits until a damaged run was replaced by another one for its range, and returns the runs.
async fn wait_for_rebuild(member: &Member, damaged: &PathBuf) -> Vec<PathBuf> {
    let range = |run: &Path| run.to_str().unwrap().rsplit_once('-').unwrap().0.to_owned();
    until("the run is rebuilt", || async {
        let runs = runs(member);
        let is_rebuilt = !runs.contains(damaged) && runs.iter().any(|run| range(run) == range(damaged));
        if is_rebuilt { Ok(runs) } else { Err(runs) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn damaged_run_is_rebuilt_while_the_member_runs() {
    let (mut cluster, _) = member_with_two_runs(&["--scrub-every", "2s"]).await;
    let member = &mut cluster.members[0];
    let mut files = runs(member);
    for damage in [Damage::Flip, Damage::Truncate, Damage::Delete, Damage::Swap] {
        for at in 0..2 {
            // A read notices no damage in what is cached, so each round begins with an empty cache.
            member.kill();
            let log = start(member).await;
            // A rebuild also writes the memtable, as a third run.
            until("the runs are loaded", || async {
                let runs = member.metric("synod_index_runs");
                if runs >= 2 { Ok(()) } else { Err(runs) }
            })
            .await;
            let before = member.metric("synod_index_damaged_total");
            damage.apply(&files[at], &files[1 - at]);
            let query = all_of(&["a3"]);
            assert_eq!(log.pages(&query, from(1)).await, scan(&query, TWO_RUNS), "{damage:?} of run {at}");
            // If a search at the start has opened the file, it stays readable, and only the scrubber notices its removal.
            let is_counted = || member.metric("synod_index_damaged_total") > before;
            assert!(matches!(damage, Damage::Delete) || is_counted(), "{damage:?} of run {at}");
            files = wait_for_rebuild(member, &files[at]).await;
            assert!(is_counted(), "{damage:?} of run {at}");
        }
    }
    Log::of(member).check_queries(TWO_RUNS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn condition_does_not_pass_over_a_damaged_run() {
    let (cluster, log) = member_with_two_runs(&[]).await;
    let files = runs(&cluster.members[0]);
    Damage::Flip.apply(&files[0], &files[1]);
    let rejection = until("the condition is decided", || async {
        let reason = reason(&log.append_unless(&all_of(&["only70"]), 0).await.unwrap_err());
        if reason == Reason::Behind { Err(reason) } else { Ok(reason) }
    });
    assert_eq!(rejection.await, Reason::ConditionFailed);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn run_damaged_before_a_start_is_rebuilt() {
    let (mut cluster, _) = member_with_two_runs(&[]).await;
    let member = &mut cluster.members[0];
    for damage in [Damage::Flip, Damage::Truncate, Damage::Delete, Damage::Swap] {
        for at in 0..2 {
            let files = wait_for_runs(member, 2).await;
            member.kill();
            damage.apply(&files[at], &files[1 - at]);
            start(member).await.check_queries(TWO_RUNS).await;
        }
    }
}

/// A file in the place of the folder keeps the index from loading.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn requests_wait_for_an_index_that_is_not_ready() {
    let (mut cluster, _) = member_with_two_runs(&[]).await;
    let member = &mut cluster.members[0];
    member.kill();
    let folder = member.data_dir.join("index");
    fs::remove_dir_all(&folder).unwrap();
    fs::write(&folder, "").unwrap();
    let (log, query, last) = (start(member).await, all_of(&["a3"]), *TWO_RUNS.end());
    let subscriber = Subscriber::new(&log, &query, Start::From(1), Some(End::Until(last))).await;
    assert_eq!(
        reason(&log.page_within(&query, from(1), Duration::from_secs(2)).await.unwrap_err()),
        Reason::Behind
    );
    assert_eq!(member.metric("synod_index_lag_entries"), last);
    fs::remove_file(&folder).unwrap();
    subscriber.check(&query, 0, last).await;
    log.check_queries(TWO_RUNS).await;
}

/// Replaces a stopped member's index by an intact one of `owner`, which says that no entry up to `last` has a term.
fn forge_index(member: &Member, owner: &str, last: u64) {
    let (index, folder) = (Index::new(Options::default()), member.data_dir.join("index"));
    let (mut compactor, _) =
        Compactor::open(&index, &folder, owner.as_bytes(), 0, &Cache::default()).unwrap();
    assert!(index.append(Span { first: 1, last }, &[], &[]));
    index.freeze();
    while compactor.step(SpaceBudget { flush: u64::MAX, merge: 0 }).unwrap() == Progress::Busy {}
    assert_eq!(runs(member).len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn index_of_another_log_is_not_used() {
    let (mut cluster, _) = member_with_two_runs(&[]).await;
    let (own, member) = (cluster.cluster_id, id(cluster.members[0].status().await.member));
    let of_another_cluster = (format!("{} {member}", uuid::Uuid::new_v4()), MEMTABLE);
    // As after the log alone was restored from an older copy.
    let of_a_longer_log = (format!("{own} {member}"), TWO_RUNS.end() + 1);
    for (owner, last) in [of_another_cluster, of_a_longer_log] {
        cluster.members[0].kill();
        forge_index(&cluster.members[0], &owner, last);
        start(&mut cluster.members[0]).await.check_queries(TWO_RUNS).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn scrubber_finds_an_index_that_differs_from_the_log() {
    let (mut cluster, _) = member_with_two_runs(&["--scrub-every", "1s"]).await;
    let owner = format!("{} {}", cluster.cluster_id, id(cluster.members[0].status().await.member));
    let member = &mut cluster.members[0];
    let wait_for = async |member: &Member, metric: &str, at_least: u64| {
        until(metric, || async { Some(member.metric(metric)).filter(|now| *now >= at_least).ok_or(()) }).await
    };
    wait_for(member, "synod_scrub_passes_total", member.metric("synod_scrub_passes_total") + 2).await;
    assert_eq!(member.metric("synod_index_mismatches_total"), 0);
    member.kill();
    forge_index(member, &owner, MEMTABLE);
    let forged = runs(member).remove(0);
    let log = start(member).await;
    assert_eq!(wait_for(member, "synod_index_mismatches_total", 1).await, 1);
    log.check_queries(TWO_RUNS).await;
    // It also finds damage that no request has met.
    let rebuilt = wait_for_rebuild(member, &forged).await.remove(0);
    Damage::Flip.apply(&rebuilt, &rebuilt);
    wait_for_rebuild(member, &rebuilt).await;
}

/// The index is lost, and is larger than its memtables may be, while the disk has no space for a run.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn reads_continue_on_a_full_disk() {
    const LAST: u64 = 6 * MEMTABLE;
    let mounts = Mounts::new();
    let mut cluster = Cluster::start_with(1, |member| {
        member.extra = vec!["--disk-reserve".to_owned(), (16 << 20).to_string()];
        member.data_dir = mounts.mount_tmpfs(&member.data_dir, 128);
    })
    .await;
    cluster.form().await;
    let member = &mut cluster.members[0];
    Log::of(member).append(1..=LAST).await;
    assert_eq!(member.terminate(), Some(0));
    fs::remove_dir_all(member.data_dir.join("index")).unwrap();
    let filler = Filler::new(&member.data_dir, 7 << 20);
    let (log, query) = (start(member).await, all_of(&["a1", "b2"]));
    log.check_queries(1..=LAST).await;
    let mut backwards = log.pages(&query, ReadRequest { reverse: true, ..from(0) }).await;
    backwards.reverse();
    assert_eq!(backwards, scan(&query, 1..=LAST));
    Subscriber::new(&log, &query, Start::From(1), Some(End::Until(LAST))).await.check(&query, 0, LAST).await;
    assert!(member.metric("synod_index_lag_entries") > 0 && runs(member).is_empty());
    drop(filler);
    until("the index catches up", || async {
        Some(member.metric("synod_index_lag_entries")).filter(|lag| *lag == 0).ok_or(())
    })
    .await;
    assert_eq!(log.pages(&queries()[0], from(1)).await, scan(&queries()[0], 1..=LAST));
}

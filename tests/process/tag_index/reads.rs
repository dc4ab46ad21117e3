//! Filtered reads and conditions on an intact index.

use super::{
    Log, MEMTABLE, TWO_RUNS, all_of, from, indexes, item, member_with_two_runs, queries, reason,
    retain_entries, runs, scan, start, trim_past, wait_for_runs,
};
use crate::common::{Cluster, append_numbers, until};
use synod_proto::v1::{Failure, Query, ReadRequest, Reason};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn pages_equal_a_full_scan() {
    let (mut cluster, log) = member_with_two_runs(&[]).await;
    log.check_queries(TWO_RUNS).await;
    // After a kill the entries come from the disk, and the memtable is rebuilt.
    cluster.members[0].kill();
    let log = start(&mut cluster.members[0]).await;
    for query in queries() {
        let backwards = |read| ReadRequest { reverse: true, ..read };
        for read in [ReadRequest { limit: 50, ..from(0) }, ReadRequest { max_bytes: 20_000, ..from(0) }] {
            let forwards = log.pages(&query, ReadRequest { from: 70, ..read.clone() }).await;
            assert_eq!(forwards, scan(&query, 70..=*TWO_RUNS.end()), "{query:?}");
            let mut found = log.pages(&query, backwards(ReadRequest { from: 2_100, ..read })).await;
            found.reverse();
            assert_eq!(found, scan(&query, 1..=2_100), "{query:?}");
        }
        let newest = log.page(&query, backwards(ReadRequest { limit: 1, ..from(0) })).await.unwrap();
        assert_eq!(
            (indexes(&newest.entries).pop(), newest.through),
            (scan(&query, TWO_RUNS).pop(), *TWO_RUNS.end())
        );
    }
    assert_eq!(
        log.pages(&Query::default(), from(2_500)).await,
        (2_500..=*TWO_RUNS.end()).collect::<Vec<_>>()
    );
    assert_eq!(cluster.members[0].metric("synod_index_damaged_total"), 0);
}

/// Property: while the log grows, a page has exactly the matches up to its `through`.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn through_is_from_the_view_of_the_entries() {
    const LAST: u64 = 600;
    let cluster = Cluster::start_formed(1).await;
    let (log, writer) = (Log::of(&cluster.members[0]), Log::of(&cluster.members[0]));
    let writing = tokio::spawn(async move {
        for index in 1..=LAST {
            writer.append(index..=index).await;
        }
    });
    let query = Query { items: vec![item(&["t0", "t1", "t2"], &[])] };
    while !writing.is_finished() {
        let page = log.page(&query, ReadRequest { max_bytes: 1 << 20, ..from(1) }).await.unwrap();
        assert!(
            page.entries.iter().map(|entry| entry.index).eq(1..=page.through),
            "through {}",
            page.through
        );
        assert_eq!((page.next, page.through), (page.last_index + 1, page.last_index));
    }
    writing.await.unwrap();
}

/// Two frequent tags that never meet make many candidates and no match.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn costly_query_is_cut_into_pages() {
    let (_cluster, log) = member_with_two_runs(&[]).await;
    let mut query = Query { items: vec![item(&[], &["f4-0", "f4-1"]); 127] };
    query.items.push(item(&[], &["only2500"]));
    for read in [from(1), ReadRequest { reverse: true, ..from(2_400) }] {
        let page = log.page(&query, read.clone()).await.unwrap();
        assert!(page.entries.is_empty() && (1..1_000).contains(&page.next.abs_diff(read.from)), "{page:?}");
    }
    assert_eq!(log.pages(&query, from(1)).await, [2_500]);
    query.items.push(item(&[], &["one too many"]));
    assert_eq!(reason(&log.page(&query, from(1)).await.unwrap_err()), Reason::Invalid);
}

/// These entries have left the conflict window, so only the index can decide.
#[tokio::test(flavor = "multi_thread")]
async fn conditions_on_old_entries_equal_a_full_scan() {
    let (_cluster, log) = member_with_two_runs(&[]).await;
    let never_together = [all_of(&["only70", "only71"]), Query { items: vec![item(&["t0"], &["only70"])] }];
    for query in queries().into_iter().chain(never_together) {
        for after in [0, 69, 70] {
            let matches = scan(&query, after + 1..=*TWO_RUNS.end());
            match log
                .append_unless(&query, after)
                .await
                .map_err(|status| Failure::from_status(&status).unwrap())
            {
                Ok(_) => assert_eq!(matches, [0; 0], "{query:?} after {after}"),
                Err(failure) => {
                    assert!(
                        failure.conflict.is_some_and(|at| matches.contains(&at)),
                        "{query:?}: {failure:?}"
                    );
                }
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn log_without_tags_has_no_index() {
    let cluster = Cluster::start_formed(1).await;
    let (member, log) = (&cluster.members[0], Log::of(&cluster.members[0]));
    let last = append_numbers(&member.client(), 100).await;
    let page = log.page(&all_of(&["a1"]), from(1)).await.unwrap();
    assert_eq!((page.entries.len(), page.through), (0, last));
    assert_eq!((member.metric("synod_index_memory_bytes"), member.metric("synod_index_lag_entries")), (0, 0));
    assert!(!member.data_dir.join("index").exists());
    log.append(101..=200).await;
    append_numbers(&member.client(), 100).await;
    assert_eq!(log.pages(&all_of(&["a1"]), from(1)).await, scan(&all_of(&["a1"]), 101..=200));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn trim_deletes_runs_and_fails_reads_from_before_it() {
    let (cluster, log) = member_with_two_runs(&[]).await;
    let member = &cluster.members[0];
    retain_entries(member, 1);
    trim_past(member, *TWO_RUNS.end()).await;
    wait_for_runs(member, 0).await;
    for query in [all_of(&["a1"]), all_of(&["nowhere"])] {
        assert_eq!(reason(&log.page(&query, from(1)).await.unwrap_err()), Reason::Compacted);
        assert_eq!(log.pages(&query, ReadRequest { reverse: true, ..from(0) }).await, [0; 0]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn index_follows_a_snapshot_install() {
    let mut cluster = Cluster::start_formed(3).await;
    let (leader, late) = (cluster.leader().await, (cluster.leader().await + 1) % 3);
    let log = Log::of(&cluster.members[leader]);
    let mut last = MEMTABLE + MEMTABLE / 2;
    log.append(1..=last).await;
    let outdated = wait_for_runs(&cluster.members[late], 1).await;
    cluster.members[late].kill();
    retain_entries(&cluster.members[leader], 300);
    while log.first_index().await <= 2 * MEMTABLE {
        log.append(last + 1..=last + 50).await;
        last += 50;
    }
    retain_entries(&cluster.members[leader], 1_000_000);
    log.append(last + 1..=last + 50).await;
    let at_late = start(&mut cluster.members[late]).await;
    let first = at_late.first_index().await.max(log.first_index().await);
    at_late.check_queries(first..=last + 50).await;
    assert_eq!(reason(&at_late.page(&all_of(&["only70"]), from(1)).await.unwrap_err()), Reason::Compacted);
    until("the outdated run is deleted", || async {
        let runs = runs(&cluster.members[late]);
        if runs.contains(&outdated[0]) { Err(runs) } else { Ok(()) }
    })
    .await;
}

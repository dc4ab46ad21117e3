//! docs: design/queues.md, "Work queues".

use super::append;
use crate::common::lab::Lab;
use std::time::Duration;
use synod_log::query::Query;
use synod_log::queues::{Match, QueueAction, QueueConfig, QueueOperation, Scan};
use synod_log::timers::due::Due;
use synod_log::value::{Append, Entry, Operation};
use synod_log::{Index, Time};

/// Regression: an election used up the lease, and a healthy worker's job became a dead letter.
#[test]
fn a_lease_outlasts_an_election_and_then_expires_in_an_idle_log() {
    let mut lab = Lab::with_leader(3);
    lab.input(1, append(1, None, "job"));
    let config =
        QueueConfig { lease: Duration::from_secs(1), ..QueueConfig::new(Query { items: Vec::new() }) };
    let matches = vec![Match { index: Index(1), jiffy: 0, group: None, bytes: 3 }];
    let scan = Scan::new(1, Index(0), Index(1), matches);
    for (request, action) in [
        (2, QueueAction::Create { config, after: None }),
        (3, QueueAction::Claim { max: 1, scan, worker: String::new(), id: None }),
    ] {
        lab.submit(1, request, Operation::Queue(Box::new(QueueOperation { name: "jobs".into(), action })));
    }
    lab.run_heartbeat_intervals(2);
    lab.crash(1);
    lab.now = lab.now.after(Duration::from_secs(5));
    lab.elect(2);
    let leased = |lab: &mut Lab| lab.member(2).node.system().unwrap().queues().all()["jobs"].jobs.leased();
    lab.run_heartbeat_intervals(5);
    assert_eq!(leased(&mut lab), 1);
    lab.run_heartbeat_intervals(10);
    assert_eq!(leased(&mut lab), 0);
}

#[test]
fn one_wrong_clock_neither_fires_nor_postpones_a_timer() {
    const SECOND: u64 = 1_000_000;
    for (wrong, wrong_time) in [(1, 1), (1, 9_000), (2, 1), (2, 9_000)] {
        let mut lab = Lab::with_leader(3);
        let run_at = |lab: &mut Lab, time: u64| {
            for n in 1..=3 {
                lab.member(n).node.set_wall_clock(Time(SECOND * if n == wrong { wrong_time } else { time }));
            }
            lab.run_heartbeat_intervals(4);
            let state = lab.member(3).node.system().unwrap();
            (state.due_clock().0 / SECOND, state.applied())
        };
        run_at(&mut lab, 1_000);
        let entries = vec![Entry::default().with_due(Due::After(Duration::from_secs(60)))];
        lab.submit(1, 1, Operation::Append(Append::of(entries)));
        let (_, slot) = run_at(&mut lab, 1_000);
        assert_eq!(run_at(&mut lab, 1_059), (0, slot), "the log is idle while the timer waits");
        assert_eq!(run_at(&mut lab, 1_061), (1_061, slot.next()));
        assert_eq!(run_at(&mut lab, 2_000), (1_061, slot.next()), "and afterwards");
    }
}

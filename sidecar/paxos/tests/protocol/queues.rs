//! docs: protocol.md, "Work queues".

use super::append;
use crate::common::lab::Lab;
use std::time::Duration;
use synod_log::Index;
use synod_log::query::Query;
use synod_log::state_machine::queues::{Match, QueueAction, QueueConfig, QueueOperation, Scan};
use synod_log::value::Operation;

/// Regression: an election used up the lease, and a healthy worker's job became a dead letter.
#[test]
fn a_lease_outlasts_an_election_and_then_expires_in_an_idle_log() {
    let mut lab = Lab::with_leader(3);
    lab.input(1, append(1, None, "job"));
    let config =
        QueueConfig { lease: Duration::from_secs(1), ..QueueConfig::new(Query { items: Vec::new() }) };
    let matches = vec![Match { index: Index(1), group: None, bytes: 3 }];
    let scan = Scan { queue: 1, after: Index(0), through: Index(1), matches };
    for (request, action) in
        [(2, QueueAction::Create { config, after: None }), (3, QueueAction::Claim { max: 1, scan })]
    {
        lab.submit(1, request, Operation::Queue(Box::new(QueueOperation { name: "jobs".into(), action })));
    }
    lab.run_heartbeat_intervals(2);
    lab.crash(1);
    lab.now = lab.now.after(Duration::from_secs(5));
    lab.elect(2);
    let leased = |lab: &mut Lab| lab.member(2).node.system().unwrap().queues.all()["jobs"].jobs.leased();
    lab.run_heartbeat_intervals(5);
    assert_eq!(leased(&mut lab), 1);
    lab.run_heartbeat_intervals(10);
    assert_eq!(leased(&mut lab), 0);
}

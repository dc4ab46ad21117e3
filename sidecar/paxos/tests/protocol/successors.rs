//! A successor is current, and not about to stop.

use super::{append, payload_texts};
use crate::common::lab::{CLUSTER, Lab, m};
use synod_paxos::status::Role;
use synod_paxos::{AdminCommand, Message};

/// Two pods of one node are evicted together, so the leader may choose its successor before it hears that this one stops.
#[test]
fn a_successor_that_is_stopping_is_passed_over() {
    for (stopping, staying, intervals_between) in [(2, 3, 0), (3, 2, 0), (2, 3, 2), (3, 2, 2)] {
        let mut lab = Lab::with_leader(3);
        lab.run_heartbeat_intervals(4);
        lab.admin(stopping, AdminCommand::PrepareStop);
        lab.run_heartbeat_intervals(intervals_between);
        lab.admin(1, AdminCommand::PrepareStop);
        lab.run_heartbeat_intervals(3);
        assert_eq!(lab.status(staying).role, Role::Leader);
    }
}

#[test]
fn a_stale_candidate_gets_no_promise_and_the_leader_continues_at_once() {
    let mut lab = Lab::with_leader(3);
    lab.run_heartbeat_intervals(4);
    lab.admin(1, AdminCommand::TransferLeader { cluster: CLUSTER, to: Some(m(3)) });
    assert!(lab.deliver(|incoming| matches!(incoming.message, Message::LeaderTransfer(_))));
    let interval = lab.status(1).settings.unwrap().election.heartbeat;
    for turn in 0..30 {
        if turn == 20 {
            lab.input(1, append(1, None, "missed"));
        }
        lab.advance(interval);
        for _ in 0..10 {
            (1..=3).for_each(|n| lab.sync(n));
            lab.messages.retain(|incoming| incoming.from != m(3) && incoming.to != m(3));
            while lab.deliver(|incoming| incoming.from != m(3) && incoming.to != m(3)) {}
        }
    }
    assert_eq!((lab.status(1).role, lab.status(3).role), (Role::Leader, Role::Candidate));
    lab.run_heartbeat_intervals(4);
    assert_eq!(lab.status(1).role, Role::Leader);
    assert_eq!(payload_texts(&mut lab, 3), ["missed"]);
}

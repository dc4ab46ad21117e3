//! docs: design/protocol.md, "Acceptor": promises in "flow-controlled chunks" that take longer than an election
//! timeout.

use super::batch;
use crate::common::lab::{Lab, accepted, ballot, m};
use std::time::Duration;
use synod_paxos::messages::PreVoteReply;
use synod_paxos::status::Role;
use synod_paxos::{Incoming, Input, Message};

/// Returns three members with 40 votes each, which are sent one by one; the first campaigns.
fn lab_with_vote_backlog() -> Lab {
    let mut lab = Lab::new(3, |_, disk| {
        let records = (1..=40).map(|slot| accepted(slot, ballot(1, 3), &batch("x", 1, 3)));
        disk.records = records.map(|record| (record.slot, record)).collect();
        disk.promised = ballot(1, 3);
    });
    lab.chunk_records = 1;
    lab.campaign(1);
    lab
}

/// "flow-controlled chunks": the sender of a promise that takes longer than an election timeout does not
/// campaign meanwhile. Otherwise no member could lead after a long backlog.
#[test]
fn sender_of_a_long_promise_does_not_campaign() {
    let mut lab = lab_with_vote_backlog();
    for _ in 0..10_000 {
        (1..=3).for_each(|n| lab.sync(n));
        if lab.count_messages(|m| matches!(m, Message::PromiseMore(_))) > 0 {
            // A short time per message, which makes many timeouts for all chunks.
            lab.advance(Duration::from_millis(50));
        }
        if !lab.deliver(|_| true) {
            break;
        }
    }
    assert_eq!(lab.status(1).role, Role::Leader);
    assert_eq!(lab.status(1).promised, ballot(2, 1), "by its first candidacy");
}

/// "flow-controlled chunks": the sender does not promise to another candidate either. Otherwise two
/// candidates whose promises take longer than an election timeout would interrupt each other forever (found
/// by the simulator).
#[test]
fn a_long_promise_is_not_interrupted_for_another_candidate() {
    let mut lab = lab_with_vote_backlog();
    let between = |a: u64, b: u64| move |i: &Incoming| [(m(a), m(b)), (m(b), m(a))].contains(&(i.from, i.to));
    while lab.count_messages(|m| matches!(m, Message::PromiseMore(_))) == 0 {
        (1..=3).for_each(|n| lab.sync(n));
        assert!(lab.deliver(between(1, 2)));
    }
    let mut ask = |takes: bool| {
        lab.now = lab.now.after(Duration::from_secs(3));
        if takes {
            assert!(lab.deliver(between(1, 2)), "the next chunk is asked for");
        }
        lab.input(3, Input::Timeout);
        assert!(lab.deliver(|i| i.to == m(2) && matches!(i.message, Message::PreVote(_))));
        let last = lab.messages.iter().rev().find_map(|i| match i.message {
            Message::PreVoteReply(PreVoteReply { willing, .. }) if i.from == m(2) && i.to == m(3) => {
                Some(willing)
            }
            _ => None,
        });
        last.expect("it answers")
    };
    assert!(!ask(true), "while its candidate takes chunks");
    assert!(ask(false), "when it takes no more");
}

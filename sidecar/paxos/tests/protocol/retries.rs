//! Commands that a leader has lost are retried by the member that took them (docs: design/protocol.md, "Leader", 7).

use super::snapshots::{append_entries, lab_with_retention};
use super::{append, payload_texts};
use crate::common::lab::{CLUSTER, Lab, ballot, inject, m};
use synod_log::Reply;
use synod_log::value::{Append, Operation};
use synod_paxos::messages::{Forward, ForwardOutcome, ForwardReply};
use synod_paxos::status::Role;
use synod_paxos::{AdminCommand, Input, Message, Output, Rejection, RequestId};

fn assert_appended(lab: &mut Lab, member: u64, request: u64) {
    let outcome = lab.response(member, request);
    assert!(matches!(outcome, Some(Ok(Reply::Appended { .. }))), "{outcome:?}");
}

/// Lets member 3 succeed member 1, which has crashed or is cut off.
fn fail_over(lab: &mut Lab) {
    for _ in 0..2 {
        if lab.status(3).role != Role::Leader {
            lab.campaign(3);
            lab.settle_without(1);
        }
    }
    assert_eq!(lab.status(3).role, Role::Leader);
}

/// Responds to request 1 of member 2 in the name of the leader, member 1.
fn reply_to_forward(lab: &mut Lab, outcome: ForwardOutcome) {
    let incarnation = lab.member(2).disk.incarnation;
    inject(lab, 1, 2, ForwardReply { request: RequestId(1), incarnation, ballot: ballot(1, 1), outcome });
}

#[test]
fn lost_commands_keep_their_order() {
    let mut lab = Lab::with_leader(3);
    // The ids are not in the order of arrival.
    lab.input(2, append(9, None, "first"));
    lab.input(2, append(8, None, "second"));
    lab.messages.clear();
    lab.crash(1);
    lab.input(2, append(7, None, "third"));
    fail_over(&mut lab);
    lab.run_heartbeat_intervals(3);
    assert_eq!(payload_texts(&mut lab, 2), ["first", "second", "third"]);
    (7..=9).for_each(|request| assert_appended(&mut lab, 2, request));
}

/// The batch of the former leader has a stub of the append, whose condition had failed there.
#[test]
fn a_former_leader_retries_its_commands_as_they_arrived() {
    let mut lab = Lab::with_leader(3);
    lab.input(1, append(1, None, "earlier"));
    lab.settle();
    lab.run_heartbeat_intervals(1);
    let Input::Command { operation: Operation::Append(conditional), .. } = append(2, Some(0), "") else {
        unreachable!("it is an append")
    };
    let entries = Append::plain(vec![vec![7; 64 << 10].into()]).entries;
    lab.submit(1, 2, Operation::Append(Append { entries, ..conditional }));
    lab.input(1, append(3, None, "later"));
    lab.messages.clear();
    fail_over(&mut lab);
    let mut forwarded_bytes = 0;
    for _ in 0..5 {
        lab.advance(std::time::Duration::from_millis(100));
        while let Some(incoming) = lab.messages.front() {
            if let Message::Forward(Forward { command, .. }) = &incoming.message {
                forwarded_bytes += command.len();
            }
            lab.deliver(|_| true);
            (1..=3).for_each(|n| lab.sync(n));
        }
    }
    assert!(forwarded_bytes > 64 << 10, "only {forwarded_bytes} bytes were forwarded");
    assert!(matches!(lab.response(1, 2), Some(Err(Rejection::State(_)))));
    assert_appended(&mut lab, 1, 3);
    assert_eq!(payload_texts(&mut lab, 3), ["earlier", "later"]);
}

/// The follower still takes member 1 for the leader when that returns the command.
#[test]
fn a_returned_command_waits_for_the_next_leader() {
    let mut lab = Lab::with_leader(3);
    lab.input(2, append(1, None, "returned"));
    lab.messages.clear();
    reply_to_forward(&mut lab, ForwardOutcome::Returned);
    assert_eq!(lab.response(2, 1), None);
    assert_eq!(lab.count_messages(|message| matches!(message, Message::Forward(_))), 0);
    lab.crash(1);
    fail_over(&mut lab);
    lab.run_heartbeat_intervals(3);
    assert_appended(&mut lab, 2, 1);
    assert_eq!(payload_texts(&mut lab, 2), ["returned"]);
}

/// Makes member 3 the leader, but leaves its Accepts undelivered, so that its LeaderStart is not chosen.
fn lead_without_a_leader_start(lab: &mut Lab) {
    lab.admin(1, AdminCommand::TransferLeader { cluster: CLUSTER, to: Some(m(3)) });
    loop {
        (1..=3).for_each(|n| lab.sync(n));
        if !lab.deliver(|incoming| !matches!(incoming.message, Message::Accept(_) | Message::Forward(_))) {
            break;
        }
    }
    assert_eq!(lab.status(2).leader.map(|ballot| ballot.member), Some(m(3)));
}

#[test]
fn a_returned_command_does_not_wait_for_the_leader_start() {
    let mut lab = Lab::with_leader(3);
    lab.input(2, append(1, None, "returned"));
    lab.messages.clear();
    reply_to_forward(&mut lab, ForwardOutcome::Returned);
    lead_without_a_leader_start(&mut lab);
    assert_eq!(lab.count_messages(|message| matches!(message, Message::Forward(_))), 1);
    lab.settle();
    assert_appended(&mut lab, 2, 1);
    assert_eq!(payload_texts(&mut lab, 2), ["returned"]);
}

#[test]
fn a_returned_command_does_not_overtake_an_unsettled_one() {
    let mut lab = Lab::with_leader(3);
    lab.input(2, append(2, None, "unsettled"));
    lab.input(2, append(1, None, "returned"));
    lab.messages.clear();
    reply_to_forward(&mut lab, ForwardOutcome::Returned);
    lead_without_a_leader_start(&mut lab);
    assert_eq!(lab.count_messages(|message| matches!(message, Message::Forward(_))), 0);
    lab.run_heartbeat_intervals(3);
    assert_eq!(payload_texts(&mut lab, 2), ["unsettled", "returned"]);
}

#[test]
fn a_returned_command_is_not_appended_at_its_deadline() {
    let mut lab = Lab::with_leader(3);
    lab.input(2, append(1, None, "returned"));
    reply_to_forward(&mut lab, ForwardOutcome::Returned);
    lab.input(2, Input::Cancel(RequestId(1)));
    assert_eq!(lab.response(2, 1), Some(Err(Rejection::NoLeader)));
}

#[test]
fn overload_fails_at_once() {
    let mut lab = Lab::with_leader(3);
    lab.input(2, append(1, None, "too much"));
    reply_to_forward(&mut lab, ForwardOutcome::Rejected("the leader's queue is full".into()));
    assert_eq!(lab.response(2, 1), Some(Err(Rejection::Backpressure)));
}

/// The snapshot has the command and a later LeaderStart, and its member sees neither.
#[test]
fn no_command_is_retried_across_a_snapshot() {
    let mut lab = lab_with_retention();
    lab.input(2, append(900, None, "once"));
    lab.settle_without(2);
    lab.crash(1);
    lab.restart(1);
    lab.disconnect(2);
    for _ in 0..3 {
        if lab.status(1).role != Role::Leader {
            lab.campaign(1);
            lab.settle_without(2);
        }
    }
    assert_eq!(lab.status(1).role, Role::Leader);
    assert!(lab.status(1).promised > ballot(1, 1));
    append_entries(&mut lab, 1..200, Some(2));
    lab.connect(2);
    lab.run_heartbeat_intervals(30);
    assert!(lab.member(2).outputs.iter().any(|output| matches!(output, Output::Installed { .. })));
    assert_eq!(lab.response(2, 900), Some(Err(Rejection::OutcomeUnknown)));
    assert_eq!(payload_texts(&mut lab, 1).iter().filter(|text| *text == "once").count(), 1);
}

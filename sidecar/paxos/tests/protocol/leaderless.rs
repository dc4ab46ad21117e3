//! Behaviour without a leader: announced stops, and commands that wait.

use super::append;
use crate::common::lab::{Lab, m};
use std::time::Duration;
use synod_log::Reply;
use synod_paxos::status::Role;
use synod_paxos::{AdminCommand, Message, Rejection, RequestId};

const SECOND: Duration = Duration::from_secs(1);

fn with_leader(leader: u64) -> Lab {
    let mut lab = Lab::new(3, |_, _| {});
    lab.elect(leader);
    assert_eq!(lab.status(leader).role, Role::Leader);
    lab
}

fn count_forwards(lab: &Lab) -> usize {
    lab.count_messages(|message| matches!(message, Message::Forward(_)))
}

/// An announced stop may be cancelled. Two of three members announce a stop, and the leader dies: they do not
/// campaign for four election timeouts, then one of them leads.
#[test]
fn announced_stop_does_not_block_campaigns_forever() {
    let mut lab = with_leader(1);
    lab.admin(2, AdminCommand::PrepareStop);
    lab.admin(3, AdminCommand::PrepareStop);
    lab.crash(1);
    let pre_votes = |lab: &Lab| lab.count_messages(|message| matches!(message, Message::PreVote(_)));
    for _ in 0..3 {
        lab.advance(SECOND);
        assert_eq!(pre_votes(&lab), 0, "others go first");
    }
    let leads = |lab: &mut Lab| [2, 3].into_iter().any(|n| lab.status(n).role == Role::Leader);
    for _ in 0..200 {
        lab.advance(SECOND / 10);
        lab.settle_without(1);
    }
    assert!(leads(&mut lab), "no leader for 23 election timeouts");
}

/// While another member leads, an announced stop prevents campaigns for two minutes.
#[test]
fn an_announced_stop_expires() {
    let mut lab = with_leader(1);
    lab.admin(2, AdminCommand::PrepareStop);
    for tenth in 0..1_250 {
        lab.advance(SECOND / 10);
        lab.settle();
        assert_eq!(lab.status(1).role, Role::Leader, "after {tenth} tenths of a second");
    }
    // It no longer waits for others: its own timeout is sufficient.
    lab.crash(1);
    lab.campaign(2);
    lab.settle_without(1);
    assert_eq!(lab.status(2).role, Role::Leader);
}

/// A member that may not campaign also forgets a leader that it does not hear.
#[test]
fn dead_leader_is_not_reported_forever() {
    let mut lab = with_leader(1);
    lab.admin(2, AdminCommand::PrepareStop);
    lab.crash(1);
    assert_eq!(lab.status(2).leader.map(|ballot| ballot.member), Some(m(1)));
    lab.advance(SECOND * 2);
    assert_eq!(lab.status(2).leader, None);
}

/// A command that arrives while the leader's connection is broken is held for the next leader. Sent to a dead
/// leader, it could only be rejected.
#[test]
fn commands_are_queued_while_the_leader_is_unreachable() {
    let mut lab = with_leader(1);
    lab.crash(1);
    lab.input(2, append(7, None, "held"));
    assert_eq!(count_forwards(&lab), 0);
    lab.campaign(3);
    lab.settle_without(1);
    assert_eq!(lab.status(3).role, Role::Leader);
    // The last heartbeat announces what is chosen.
    lab.advance(SECOND / 10);
    lab.settle_without(1);
    let outcome = lab.response(2, 7);
    assert!(matches!(outcome, Some(Ok(Reply::Appended { .. }))), "{outcome:?}");
}

/// The same with a silent leader whose connection is open. It gets the commands when it sends messages again.
#[test]
fn commands_are_queued_while_the_leader_is_silent() {
    let mut lab = with_leader(1);
    lab.advance(SECOND * 2 / 5);
    lab.input(3, append(7, None, "held"));
    assert_eq!(count_forwards(&lab), 0);
    while lab.deliver(|incoming| incoming.from == m(1) && incoming.to == m(3)) {}
    assert_eq!(count_forwards(&lab), 1);
    lab.settle();
    let outcome = lab.response(3, 7);
    assert!(matches!(outcome, Some(Ok(Reply::Appended { .. }))), "{outcome:?}");
}

/// If a client cancels a held command, the command is certainly not appended.
#[test]
fn queued_command_can_be_cancelled() {
    let mut lab = with_leader(1);
    lab.crash(1);
    lab.input(2, append(7, None, "held"));
    lab.input(2, synod_paxos::Input::Cancel(RequestId(7)));
    assert_eq!(lab.response(2, 7), Some(Err(Rejection::NoLeader)));
}

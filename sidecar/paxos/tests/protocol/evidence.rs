//! docs: design/protocol.md, "Evidence of a dead leader".

use crate::common::lab::{Lab, ballot, inject, m};
use std::time::Duration;
use synod_paxos::messages::{Heartbeat, PreVote, PreVoteReply};
use synod_paxos::status::Role;
use synod_paxos::{Input, Message};

const MILLISECOND: Duration = Duration::from_millis(1);
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);
const SECOND: Duration = Duration::from_secs(1);

/// Returns three members, of which the first leads.
fn with_leader(leases: bool) -> Lab {
    let mut lab = Lab::with_settings(3, |settings| settings.leases = leases);
    for _ in 0..3 {
        lab.run_leader_heartbeat();
    }
    assert_eq!(lab.status(1).role, Role::Leader);
    lab
}

/// Reports to member `at` that connections to `peer`, in the incarnation on its disk, are refused.
fn report_gone(lab: &mut Lab, at: u64, peer: u64) {
    let incarnation = lab.member(peer).disk.incarnation;
    lab.input(at, Input::PeerDisconnected(m(peer)));
    lab.input(at, Input::PeerGone { member: m(peer), incarnation });
}

fn count_pre_votes(lab: &Lab) -> usize {
    lab.count_messages(|message| matches!(message, Message::PreVote(_)))
}

/// Lets `span` pass, a millisecond at a time, without member 1. Returns how many pre-votes members 2 and 3
/// sent each other.
fn pass_without_the_leader(lab: &mut Lab, span: Duration) -> usize {
    let mut requests = 0;
    for _ in 0..span.as_millis() {
        lab.advance(MILLISECOND);
        lab.messages.retain(|incoming| incoming.to != m(1));
        requests += count_pre_votes(lab);
        lab.settle_without(1);
    }
    requests
}

/// Whether member 2 would promise to member 3.
fn grants_pre_vote(lab: &mut Lab) -> bool {
    let from = lab.status(2).chosen_through.next();
    inject(lab, 3, 2, PreVote { id: 7, ballot: ballot(90, 3), from, leader_transfer: None });
    let mut replies = lab.messages.iter().filter_map(|incoming| match incoming.message {
        Message::PreVoteReply(PreVoteReply { id: 7, willing, .. }) => Some(willing),
        _ => None,
    });
    let willing = replies.next().expect("a pre-vote is answered");
    lab.messages.clear();
    willing
}

/// "may pre-vote at once": replacing a killed process takes a fraction of a heartbeat interval, not an
/// election timeout.
#[test]
fn killed_leader_is_replaced_immediately() {
    let mut lab = with_leader(false);
    lab.crash(1);
    report_gone(&mut lab, 2, 1);
    report_gone(&mut lab, 3, 1);
    pass_without_the_leader(&mut lab, HEARTBEAT_INTERVAL / 4);
    let leads = |lab: &mut Lab| [2, 3].into_iter().filter(|n| lab.status(*n).role == Role::Leader).count();
    assert_eq!(leads(&mut lab), 1);
}

/// "a pre-vote is a question": a single member that is refused while the leader is up asks a few times, and
/// changes nothing.
#[test]
fn one_refused_connection_causes_no_election() {
    let mut lab = with_leader(false);
    let (promised, leader) = (lab.status(1).promised, lab.status(1).leader);
    report_gone(&mut lab, 2, 1);
    let mut requests = 0;
    for _ in 0..30 {
        for _ in 0..100 {
            lab.advance(MILLISECOND);
            // The leader reaches only member 3.
            lab.messages.retain(|incoming| (incoming.from, incoming.to) != (m(1), m(2)));
            requests += count_pre_votes(&lab);
            lab.settle();
        }
    }
    assert!((1..=20).contains(&requests), "{requests} pre-votes in three seconds");
    assert_eq!((lab.status(1).promised, lab.status(1).leader), (promised, leader));
    assert_eq!(lab.status(1).role, Role::Leader);
}

/// "Any word of the leader withdraws it".
#[test]
fn message_from_the_leader_withdraws_the_evidence() {
    let mut lab = with_leader(false);
    assert!(!grants_pre_vote(&mut lab), "it hears the leader");
    report_gone(&mut lab, 2, 1);
    assert!(grants_pre_vote(&mut lab), "it does not any more");
    lab.run_leader_heartbeat();
    assert!(!grants_pre_vote(&mut lab), "it hears the leader again");
}

/// Evidence against a later leader, to which this member promised nothing, does not count against one that it hears.
#[test]
fn a_leader_with_a_quorum_withdraws_evidence_against_a_later_one() {
    let mut lab = with_leader(false);
    lab.now = lab.now.after(HEARTBEAT_INTERVAL);
    lab.input(1, Input::Timeout);
    let Some(Message::Heartbeat(sent)) = lab.messages.pop_front().map(|incoming| incoming.message) else {
        panic!("the leader sends heartbeats");
    };
    inject(&mut lab, 3, 2, Heartbeat { ballot: ballot(2, 3), has_quorum: false, ..sent });
    report_gone(&mut lab, 2, 3);
    assert!(grants_pre_vote(&mut lab));
    lab.run_leader_heartbeat();
    assert!(!grants_pre_vote(&mut lab), "it hears member 1");
}

/// "Leases ... bind as without it".
#[test]
fn a_lease_outlives_its_holder() {
    let mut lab = with_leader(true);
    assert!(lab.status(1).lease);
    let promised = lab.status(2).promised;
    lab.crash(1);
    report_gone(&mut lab, 2, 1);
    report_gone(&mut lab, 3, 1);
    pass_without_the_leader(&mut lab, SECOND - MILLISECOND);
    assert_eq!((lab.status(2).promised, lab.status(3).promised), (promised, promised));
    // The lease has expired, so there is nothing left to wait for.
    pass_without_the_leader(&mut lab, HEARTBEAT_INTERVAL);
    assert!(lab.status(2).promised > promised);
    assert!([2, 3].into_iter().any(|n| lab.status(n).role == Role::Leader));
}

/// "It counts against the leader that was heard last, in that life".
#[test]
fn evidence_about_another_incarnation_or_leader_is_ignored() {
    let mut lab = with_leader(false);
    let former = lab.member(1).disk.incarnation;
    lab.crash(1);
    lab.restart(1);
    lab.settle();
    lab.elect(3);
    assert_eq!(lab.status(3).role, Role::Leader);
    // Member 1 led before, and is gone again.
    lab.crash(1);
    report_gone(&mut lab, 2, 1);
    assert!(!grants_pre_vote(&mut lab), "member 3 leads, and is heard");
    lab.restart(1);
    lab.settle();
    lab.elect(1);
    assert_eq!(lab.status(1).role, Role::Leader);
    lab.input(2, Input::PeerDisconnected(m(1)));
    lab.input(2, Input::PeerGone { member: m(1), incarnation: former });
    assert!(!grants_pre_vote(&mut lab), "an earlier incarnation of the leader ended, not this one");
}

/// "The election timer goes on": a listener that repeatedly disappears does not postpone an election.
#[test]
fn flapping_listener_does_not_delay_an_election() {
    let mut lab = with_leader(false);
    lab.input(2, Input::PeerDisconnected(m(1)));
    let mut requests = 0;
    for _ in 0..40 {
        report_gone(&mut lab, 2, 1);
        lab.input(2, Input::PeerConnected(m(1)));
        lab.now = lab.now.after(HEARTBEAT_INTERVAL / 2);
        if lab.member(2).node.next_deadline().is_some_and(|due| due <= lab.now) {
            lab.input(2, Input::Timeout);
        }
        requests += count_pre_votes(&lab);
        lab.messages.clear();
    }
    assert!(requests > 0, "no pre-vote in two election timeouts");
}

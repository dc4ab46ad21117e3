//! docs: protocol.md, "Evidence of a dead leader".

use crate::common::lab::{Lab, ballot, m, tell};
use std::time::Duration;
use synod_paxos::messages::{Heartbeat, PreVote, PreVoteReply};
use synod_paxos::status::Role;
use synod_paxos::{Input, Message};

const MILLISECOND: Duration = Duration::from_millis(1);
const BEAT: Duration = Duration::from_millis(100);
const SECOND: Duration = Duration::from_secs(1);

/// Returns three members, of which the first leads.
fn led(leases: bool) -> Lab {
    let mut lab = Lab::with_settings(3, |settings| settings.leases = leases);
    for _ in 0..3 {
        lab.leader_beat();
    }
    assert_eq!(lab.status(1).role, Role::Leader);
    lab
}

/// Reports to member `at` that connections to `peer`, in the incarnation on its disk, are refused.
fn reject(lab: &mut Lab, at: u64, peer: u64) {
    let incarnation = lab.seat(peer).disk.incarnation;
    lab.input(at, Input::PeerDisconnected(m(peer)));
    lab.input(at, Input::PeerGone { member: m(peer), incarnation });
}

fn pre_votes(lab: &Lab) -> usize {
    lab.mail_of(|message| matches!(message, Message::PreVote(_)))
}

/// Lets `span` pass, a millisecond at a time, without member 1. Returns how many pre-votes members 2 and 3
/// sent each other.
fn pass_without_the_leader(lab: &mut Lab, span: Duration) -> usize {
    let mut asked = 0;
    for _ in 0..span.as_millis() {
        lab.pass(MILLISECOND);
        lab.mail.retain(|incoming| incoming.to != m(1));
        asked += pre_votes(lab);
        lab.settle_without(1);
    }
    asked
}

/// Whether member 2 would promise to member 3.
fn is_willing(lab: &mut Lab) -> bool {
    let from = lab.status(2).chosen_through.next();
    tell(lab, 3, 2, PreVote { id: 7, ballot: ballot(90, 3), from, leader_transfer: None });
    let mut replies = lab.mail.iter().filter_map(|incoming| match incoming.message {
        Message::PreVoteReply(PreVoteReply { id: 7, willing, .. }) => Some(willing),
        _ => None,
    });
    let willing = replies.next().expect("a pre-vote is answered");
    lab.mail.clear();
    willing
}

/// "may pre-vote at once": replacing a killed process takes a fraction of a heartbeat interval, not an
/// election timeout.
#[test]
fn a_killed_leader_is_followed_at_once() {
    let mut lab = led(false);
    lab.crash(1);
    reject(&mut lab, 2, 1);
    reject(&mut lab, 3, 1);
    pass_without_the_leader(&mut lab, BEAT / 4);
    let leads = |lab: &mut Lab| [2, 3].into_iter().filter(|n| lab.status(*n).role == Role::Leader).count();
    assert_eq!(leads(&mut lab), 1);
}

/// "a pre-vote is a question": a single member that is refused while the leader is up asks a few times, and
/// changes nothing.
#[test]
fn one_member_that_is_rejected_disturbs_nobody() {
    let mut lab = led(false);
    let (promised, leader) = (lab.status(1).promised, lab.status(1).leader);
    reject(&mut lab, 2, 1);
    let mut asked = 0;
    for _ in 0..30 {
        for _ in 0..100 {
            lab.pass(MILLISECOND);
            // The leader reaches only member 3.
            lab.mail.retain(|incoming| (incoming.from, incoming.to) != (m(1), m(2)));
            asked += pre_votes(&lab);
            lab.settle();
        }
    }
    assert!((1..=20).contains(&asked), "{asked} pre-votes in three seconds");
    assert_eq!((lab.status(1).promised, lab.status(1).leader), (promised, leader));
    assert_eq!(lab.status(1).role, Role::Leader);
}

/// "Any word of the leader withdraws it".
#[test]
fn a_leader_that_speaks_is_not_gone() {
    let mut lab = led(false);
    assert!(!is_willing(&mut lab), "it hears the leader");
    reject(&mut lab, 2, 1);
    assert!(is_willing(&mut lab), "it does not any more");
    lab.leader_beat();
    assert!(!is_willing(&mut lab), "it hears the leader again");
}

/// Evidence against a later leader, to which this member promised nothing, does not count against one that it hears.
#[test]
fn a_leader_with_a_quorum_withdraws_evidence_against_a_later_one() {
    let mut lab = led(false);
    lab.now = lab.now.after(BEAT);
    lab.input(1, Input::Tick);
    let Some(Message::Heartbeat(sent)) = lab.mail.pop_front().map(|incoming| incoming.message) else {
        panic!("the leader sends heartbeats");
    };
    tell(&mut lab, 3, 2, Heartbeat { ballot: ballot(2, 3), has_quorum: false, ..sent });
    reject(&mut lab, 2, 3);
    assert!(is_willing(&mut lab));
    lab.leader_beat();
    assert!(!is_willing(&mut lab), "it hears member 1");
}

/// "Leases ... bind as without it".
#[test]
fn a_lease_outlives_its_holder() {
    let mut lab = led(true);
    assert!(lab.status(1).lease);
    let promised = lab.status(2).promised;
    lab.crash(1);
    reject(&mut lab, 2, 1);
    reject(&mut lab, 3, 1);
    pass_without_the_leader(&mut lab, SECOND - MILLISECOND);
    assert_eq!((lab.status(2).promised, lab.status(3).promised), (promised, promised));
    // The lease has expired, so there is nothing left to wait for.
    pass_without_the_leader(&mut lab, BEAT);
    assert!(lab.status(2).promised > promised);
    assert!([2, 3].into_iter().any(|n| lab.status(n).role == Role::Leader));
}

/// "It counts against the leader that was heard last, in that life".
#[test]
fn evidence_of_another_life_or_leader_counts_for_nothing() {
    let mut lab = led(false);
    let former = lab.seat(1).disk.incarnation;
    lab.crash(1);
    lab.restart(1);
    lab.settle();
    lab.elect(3);
    assert_eq!(lab.status(3).role, Role::Leader);
    // Member 1 led before, and is gone again.
    lab.crash(1);
    reject(&mut lab, 2, 1);
    assert!(!is_willing(&mut lab), "member 3 leads, and is heard");
    lab.restart(1);
    lab.settle();
    lab.elect(1);
    assert_eq!(lab.status(1).role, Role::Leader);
    lab.input(2, Input::PeerDisconnected(m(1)));
    lab.input(2, Input::PeerGone { member: m(1), incarnation: former });
    assert!(!is_willing(&mut lab), "an earlier life of the leader ended, not this one");
}

/// "The election timer goes on": a listener that repeatedly disappears does not postpone an election.
#[test]
fn a_listener_that_flaps_puts_no_election_off() {
    let mut lab = led(false);
    lab.input(2, Input::PeerDisconnected(m(1)));
    let mut asked = 0;
    for _ in 0..40 {
        reject(&mut lab, 2, 1);
        lab.input(2, Input::PeerConnected(m(1)));
        lab.now = lab.now.after(BEAT / 2);
        if lab.seat(2).node.next_deadline().is_some_and(|due| due <= lab.now) {
            lab.input(2, Input::Tick);
        }
        asked += pre_votes(&lab);
        lab.mail.clear();
    }
    assert!(asked > 0, "no pre-vote in two election timeouts");
}

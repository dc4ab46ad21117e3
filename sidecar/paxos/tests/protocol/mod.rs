//! Rules of docs: design/protocol.md, with a test for each. The tests control every message and every write.

mod catch_up;
mod chains;
mod copies;
mod damaged_snapshots;
mod distance;
mod evidence;
mod faults;
mod forks;
mod forwarding;
mod full_disks;
mod groups;
mod history;
mod leaderless;
mod leases;
mod levels;
mod log_time;
mod long_promises;
mod lost_records;
mod membership;
mod queues;
mod recovery;
mod removed_reads;
mod retries;
mod rules;
mod slow_disks;
mod slow_links;
mod small_items;
mod snapshot_points;
mod snapshots;
mod successors;
mod timing;
mod undecided;
mod unreadable;
mod vote_pairs;
mod watermarks;

use crate::common::lab::{Lab, TERM_KEY, accepted, ballot, m};
use bytes::Bytes;
use std::time::Duration;
use synod_log::Reply;
use synod_log::value::{Append, Condition, Operation, Value};
use synod_paxos::messages::{Accept, Nack};
use synod_paxos::status::{MemberState, Role};
use synod_paxos::{Incarnation, Index, Input, Message, Output, Rejection, RequestId, Slot};

fn batch(text: &'static str, round: u64, member: u64) -> Value {
    crate::common::lab::batch(text, ballot(round, member))
}

/// Returns a client's append of one entry.
fn append(request: u64, expected: Option<u64>, text: &'static str) -> Input {
    let entries = vec![Bytes::from(text)];
    let append = Append::plain(entries).with_condition(expected.map(Index).map(Condition::at_tail));
    Input::Command { request: RequestId(request), operation: Operation::Append(append) }
}

fn payload_texts(lab: &mut Lab, n: u64) -> Vec<String> {
    let entries = lab.member(n).applied.iter().flat_map(|a| a.entries.clone());
    entries.map(|e| String::from_utf8_lossy(&e.payload).into_owned()).collect()
}

/// "Leader", rule 2: `Prepare{b}` leaves only after `promised = b` is durable on the candidate itself.
#[test]
fn prepare_waits_for_the_candidates_own_disk() {
    let mut lab = Lab::new(3, |_, _| {});
    lab.campaign(1);
    while lab.deliver(|i| matches!(i.message, Message::PreVote(_) | Message::PreVoteReply(_))) {}
    assert!(!lab.member(1).writes.is_empty(), "the promise is on its way to the disk");
    assert_eq!(lab.count_messages(|m| matches!(m, Message::Prepare(_))), 0);
    lab.sync(1);
    assert_eq!(lab.count_messages(|m| matches!(m, Message::Prepare(_))), 2);
    assert_eq!(lab.member(1).disk.promised, ballot(1, 1));
}

/// "Acceptor": promised is on disk before the Promise leaves, accepted before the Accepted leaves.
#[test]
fn promise_and_accepted_wait_for_the_acceptors_disk() {
    let mut lab = Lab::new(3, |_, _| {});
    lab.campaign(1);
    while lab.deliver(|i| matches!(i.message, Message::PreVote(_) | Message::PreVoteReply(_))) {}
    lab.sync(1);
    assert!(lab.deliver(|i| i.to == m(2) && matches!(i.message, Message::Prepare(_))));
    assert_eq!(lab.count_messages(|m| matches!(m, Message::Promise(_))), 0);
    lab.sync(2);
    assert_eq!(lab.count_messages(|m| matches!(m, Message::Promise(_))), 1);
    assert!(lab.deliver(|i| matches!(i.message, Message::Promise(_))));
    assert!(lab.deliver(|i| i.to == m(2) && matches!(i.message, Message::Accept(_))));
    assert_eq!(lab.count_messages(|m| matches!(m, Message::Accepted(_))), 0);
    lab.sync(2);
    assert_eq!(lab.count_messages(|m| matches!(m, Message::Accepted(_))), 1);
}

/// "Leader", rule 5: the leader's own vote counts when its write is durable; a quorum of followers chooses
/// without it.
#[test]
fn the_leaders_own_vote_waits_for_its_disk() {
    let mut lab = Lab::with_leader(3);
    let before = lab.status(1).chosen_through;
    lab.input(1, append(1, None, "x"));
    assert!(lab.deliver(|i| i.to == m(2) && matches!(i.message, Message::Accept(_))));
    lab.sync(2);
    assert!(lab.deliver(|i| i.from == m(2) && matches!(i.message, Message::Accepted(_))));
    assert_eq!(lab.status(1).chosen_through, before, "one follower's vote is no quorum");
    lab.sync(1);
    assert_eq!(lab.status(1).chosen_through, before.next());
}

/// The reconciliation table of the first text, with slots counted from 1: slots 1 and 2 are known to be
/// chosen and do not change, 3 is adopted, 4 gets a no-op, and 5 is proposed again although a majority has
/// it.
#[test]
fn new_leader_reconciles_its_predecessors_slots() {
    let old = ballot(1, 3);
    let mut lab = Lab::new(3, |member, disk| {
        disk.promised = old;
        let records: &[(u64, &str)] = match member.0 {
            1 => &[(1, "C0"), (2, "C1"), (3, "C2"), (5, "C4")],
            2 => &[(1, "C0"), (2, "C1"), (5, "C4")],
            _ => &[(1, "C0"), (2, "C1")],
        };
        for (slot, text) in records {
            let text: &'static str = match *text {
                "C0" => "C0",
                "C1" => "C1",
                "C2" => "C2",
                _ => "C4",
            };
            disk.records.insert(Slot(*slot), accepted(*slot, old, &batch(text, 1, 3)));
        }
        disk.chosen_through = Slot(2);
    });
    lab.members.remove(&m(3));
    lab.campaign(1);
    let mut proposed = Vec::new();
    loop {
        for incoming in &lab.messages {
            if let Message::Accept(Accept { slot, value, .. }) = &incoming.message
                && incoming.to == m(2)
            {
                proposed.push((slot.0, Value::decode(value.clone()).unwrap()));
            }
        }
        lab.sync(1);
        lab.sync(2);
        if !lab.deliver(|_| true) && lab.members.values().all(|s| s.writes.is_empty()) {
            break;
        }
    }
    proposed.sort_by_key(|(slot, _)| *slot);
    proposed.dedup();
    let mine = ballot(2, 1);
    let expected = [
        (3, batch("C2", 1, 3)),
        (4, Value::NoOp),
        (5, batch("C4", 1, 3)),
        (6, Value::LeaderStart { ballot: mine, key: TERM_KEY }),
    ];
    assert_eq!(proposed, expected);
    assert_eq!(payload_texts(&mut lab, 1), ["C0", "C1", "C2", "C4"]);
}

/// "Leader", rule 3: the value accepted under the highest ballot is adopted (P2c of *Paxos Made Simple*).
#[test]
fn the_highest_ballot_is_adopted() {
    let (low, high) = (ballot(1, 3), ballot(2, 2));
    let mut lab = Lab::new(3, |member, disk| {
        disk.promised = high;
        let record = match member.0 {
            1 => accepted(1, low, &batch("low", 1, 3)),
            2 => accepted(1, high, &batch("high", 2, 2)),
            _ => return,
        };
        disk.records.insert(Slot(1), record);
    });
    lab.members.remove(&m(3));
    lab.elect(1);
    assert_eq!(payload_texts(&mut lab, 1), ["high"]);
}

/// "Leader", rule 6: a follower treats a slot as chosen only if its record has *exactly* the ballot of the
/// message that says so; otherwise it asks for the value.
#[test]
fn record_of_an_older_ballot_is_not_inferred_chosen() {
    let old = ballot(1, 3);
    let mut lab = Lab::new(3, |member, disk| {
        if member == m(2) {
            disk.promised = old;
            disk.records.insert(Slot(1), accepted(1, old, &batch("stale", 1, 3)));
        }
    });
    // 1 leads with 3 and gets two slots chosen; 2 receives nothing of it.
    lab.campaign(1);
    lab.settle_without(2);
    lab.input(1, append(1, None, "new"));
    lab.settle_without(2);
    assert_eq!(lab.status(1).chosen_through, Slot(2));
    // Now 2 receives a heartbeat that says that slot 1 is chosen; its own record there has another ballot.
    lab.advance(Duration::from_millis(100));
    assert!(lab.deliver(|i| i.to == m(2) && matches!(i.message, Message::Heartbeat(_))));
    assert_eq!(lab.status(2).chosen_through, Slot(0));
    assert!(payload_texts(&mut lab, 2).is_empty());
    // It asks for the value, and learns what was chosen.
    lab.run_heartbeat_intervals(5);
    assert_eq!(payload_texts(&mut lab, 2), ["new"]);
}

/// "Leader", rule 7: a Nack above its current ballot ends a leadership; queued commands are not lost.
#[test]
fn a_nack_ends_leadership() {
    let mut lab = Lab::with_leader(3);
    let counters = synod_paxos::messages::Counters { incarnation: Incarnation(1), ..Default::default() };
    let message = Message::Nack(Nack { ballot: ballot(1, 1), promised: ballot(7, 2) });
    let incoming = synod_paxos::Incoming {
        cluster: crate::common::lab::CLUSTER,
        from: m(2),
        counters,
        to: m(1),
        message,
    };
    lab.input(1, Input::Message(incoming));
    assert_ne!(lab.status(1).role, Role::Leader);
    lab.elect(1);
    let status = lab.status(1);
    assert_eq!((status.role, status.promised.round), (Role::Leader, 8), "a ballot above every round seen");
}

/// "Conditions and keys": a condition on the whole log is checked at apply, against the last index before the command.
#[test]
fn condition_on_the_tail_is_decided_at_apply() {
    let mut lab = Lab::with_leader(1);
    lab.input(1, append(1, Some(0), "x"));
    lab.input(1, append(2, Some(0), "x"));
    lab.input(1, append(3, Some(1), "x"));
    lab.settle();
    let replies: Vec<_> = lab
        .member(1)
        .outputs
        .iter()
        .filter_map(|output| match output {
            Output::CommandReply { request, outcome } => Some((request.0, outcome.clone())),
            _ => None,
        })
        .collect();
    let rejected = Err(Rejection::State(synod_log::ApplyError::ConditionFailed { conflict: Index(1) }));
    let at = |index| Ok(Reply::Appended { first: Index(index), last: Index(index), duplicate: false });
    assert_eq!(replies, [(1, at(1)), (2, rejected), (3, at(2))]);
}

/// "Configurations": a member promises nothing until it knows that every listed member holds this genesis.
#[test]
fn no_leader_before_every_bootstrap_member_has_the_genesis() {
    let mut lab = Lab::new(3, |member, disk| {
        if member == m(3) {
            disk.genesis = None;
        }
        disk.genesis_confirmed = false;
    });
    lab.elect(1);
    assert_eq!(lab.status(1).role, Role::None);
    lab.admin(3, synod_paxos::AdminCommand::Initialize(crate::common::lab::genesis(3)));
    lab.settle();
    lab.advance(Duration::from_millis(200));
    lab.settle();
    lab.elect(1);
    assert_eq!(lab.status(1).role, Role::Leader);
}

/// "Configurations": a bootstrap member that hears a candidate with this genesis knows that every listed member holds
/// it. Otherwise it would never stop waiting for a bootstrap member that is lost permanently, and the log would have no
/// quorum.
#[test]
fn lost_bootstrap_member_does_not_block_a_join() {
    let mut lab = Lab::empty();
    for n in [1, 3] {
        let mut disk = synod_paxos::DurableState::empty(m(n));
        disk.genesis = Some(crate::common::lab::genesis(3));
        disk.genesis_confirmed = n == 1;
        lab.start(disk);
    }
    lab.connect(1);
    lab.settle();
    assert_eq!(lab.status(3).state, MemberState::Joining);
    let mut waited = Duration::ZERO;
    for _ in 0..100 {
        lab.advance(Duration::from_millis(100));
        lab.settle();
        waited += Duration::from_millis(100) * u32::from(lab.status(3).state == MemberState::Recovering);
    }
    let roles = [lab.status(1).role, lab.status(3).role];
    assert!(roles.contains(&Role::Leader), "{roles:?}");
    assert!(lab.member(3).disk.genesis_confirmed, "it is on disk");
    // Its disk may be an old copy, of which only a slow peer knows (docs: design/recovery.md, "Write counters").
    assert!(waited >= crate::common::lab::genesis(3).settings.election.timeout, "it waited for {waited:?}");
}

/// "Configurations": the vote of a bootstrap member tells others that every bootstrap member holds this genesis. So one that was
/// told to join by mistake has to wait for all of them, like one that was initialized.
#[test]
fn joining_bootstrap_member_waits_for_all_others() {
    let mut lab = Lab::new(3, |member, disk| {
        if member != m(1) {
            disk.genesis = None;
        }
        disk.genesis_confirmed = false;
    });
    let genesis = crate::common::lab::genesis(3);
    let join = synod_paxos::AdminCommand::Join { cluster: genesis.cluster, digest: genesis.digest() };
    lab.admin(2, join);
    lab.run_heartbeat_intervals(100);
    let states = [1, 2].map(|n| lab.status(n).state.clone());
    assert_eq!(states, [MemberState::Joining, MemberState::Joining]);
    lab.admin(3, synod_paxos::AdminCommand::Initialize(genesis));
    lab.run_heartbeat_intervals(100);
    assert!((1..=3).any(|n| lab.status(n).role == Role::Leader));
}

/// "Identity and amnesia": a disk is quarantined if a live handshake shows that it is behind what a peer
/// remembers.
#[test]
fn a_disk_restored_from_an_old_copy_is_quarantined() {
    let mut lab = Lab::new(3, |member, disk| {
        if member != m(3) {
            let counters = synod_paxos::messages::Counters {
                incarnation: Incarnation(4),
                written: synod_paxos::WriteCounter(1_000),
            };
            disk.peers.insert(m(3), counters);
        }
    });
    // Its messages have an older incarnation than its peers remember, so they are dropped. What a live peer
    // remembers of it quarantines it.
    lab.member(3).disk.incarnation = Incarnation(4);
    let mut disk = lab.member(3).disk.clone();
    disk.boot();
    let node = synod_paxos::Node::new(disk.clone(), lab.now, 33, TERM_KEY).unwrap();
    lab.member(3).node = node;
    lab.member(3).disk = disk;
    lab.messages.clear();
    lab.input(3, Input::PeerConnected(m(1)));
    lab.settle();
    let state = lab.status(3).state;
    assert!(matches!(state, synod_paxos::status::MemberState::Quarantined(_)), "{state:?}");
    assert!(lab.member(3).disk.quarantined.is_some(), "the quarantine is on disk");
}

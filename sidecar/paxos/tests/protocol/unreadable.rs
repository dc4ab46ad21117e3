//! Every proposed value can be read back and applied by every member (docs: design/protocol.md, "Undecodable values").

use super::{append, payload_texts};
use crate::common::lab::{CLUSTER, Lab, ballot, inject, m};
use bytes::Bytes;
use std::time::Duration;
use synod_log::Reply;
use synod_log::membership::{Change, ChangeRejected};
use synod_log::names::NameError;
use synod_log::value::{CommandError, ConsumerOperation, Operation};
use synod_paxos::messages::Accept;
use synod_paxos::status::{MemberState, Role};
use synod_paxos::{
    AdminCommand, Ballot, Index, Message, Notice, Output, Rejection, Slot, SlotRecord, slot_record,
};

/// Returns a value of an unknown version, as an acceptor stores it.
fn unreadable(slot: u64, ballot: Ballot) -> SlotRecord {
    let value = Bytes::from_static(&[1, 99]);
    let checksum = slot_record::checksum(CLUSTER, Slot(slot), ballot, &value);
    SlotRecord { slot: Slot(slot), ballot, chosen: false, value, checksum }
}

fn notices(lab: &mut Lab, n: u64) -> Vec<Notice> {
    let notices = lab.member(n).outputs.iter();
    notices.filter_map(|o| if let Output::Notice(notice) = o { Some(notice.clone()) } else { None }).collect()
}

/// Checks that an append through member 1 reaches all three members.
fn assert_progress(lab: &mut Lab) {
    lab.input(1, append(1, None, "after"));
    lab.settle();
    lab.advance(Duration::from_millis(200));
    lab.settle();
    for n in 1..=3 {
        assert_eq!((lab.status(n).state, payload_texts(lab, n)), (MemberState::Active, vec!["after".into()]));
    }
}

fn add_learner(lab: &mut Lab, member: u64, name: &str) -> Result<(), Rejection> {
    let operation = *b"an operation's id".first_chunk().expect("it has 16 bytes");
    let change = Change::AddLearner { member: m(member), name: name.into() };
    let expected_version = 1;
    lab.member(1).outputs.clear();
    lab.admin(1, AdminCommand::Change { cluster: CLUSTER, expected_version, operation, change });
    lab.settle();
    lab.admin_response(1)
}

/// A rejected name has no other effect: every member continues, and the leader stays.
#[test]
fn invalid_learner_name_is_rejected() {
    let mut lab = Lab::with_leader(3);
    let before = lab.status(1).chosen_through;
    let long = "x".repeat(254);
    for (name, why) in [
        (long.as_str(), NameError::TooLong { bytes: 254 }),
        ("", NameError::Empty),
        ("two\nlines", NameError::Control { name: "two\nlines".into() }),
    ] {
        assert_eq!(add_learner(&mut lab, 0xaa, name), Err(Rejection::Change(ChangeRejected::Name(why))));
    }
    assert_eq!(lab.status(1).chosen_through, before);
    assert_eq!(add_learner(&mut lab, 0xaa, &"x".repeat(253)), Ok(()));
    assert_progress(&mut lab);
}

/// The same rule applies to a consumer's name; a registered one keeps its name.
#[test]
fn invalid_consumer_name_is_rejected() {
    let mut lab = Lab::with_leader(1);
    let mut set = |request: u64, name: &str| {
        let operation = Operation::Consumer(ConsumerOperation::Set { name: name.into(), index: Index(0) });
        lab.submit(1, request, operation);
        lab.settle();
        let mut outputs = lab.member(1).outputs.iter();
        outputs.find_map(|output| match output {
            Output::CommandReply { request: of, outcome } if of.0 == request => Some(outcome.clone()),
            _ => None,
        })
    };
    let rejected = |why| Some(Err(Rejection::Invalid(CommandError::Name(why))));
    assert_eq!(set(1, ""), rejected(NameError::Empty));
    assert_eq!(set(2, "a\tb"), rejected(NameError::Control { name: "a\tb".into() }));
    assert_eq!(set(3, &"x".repeat(254)), rejected(NameError::TooLong { bytes: 254 }));
    assert_eq!(set(4, &"x".repeat(253)), Some(Ok(Reply::ConsumerCreated(Index(0)))));
}

/// An acceptor does not vote for a value that it could not apply, and reports it once.
#[test]
fn undecodable_value_gets_no_vote() {
    let mut lab = Lab::new(3, |_, _| {});
    let SlotRecord { slot, ballot, value, checksum, .. } = unreadable(1, ballot(5, 2));
    let accept = || {
        Message::Accept(Accept {
            ballot,
            slot,
            value: value.clone(),
            checksum,
            chosen_through: Slot(0),
            has_quorum: true,
        })
    };
    inject(&mut lab, 2, 1, accept());
    inject(&mut lab, 2, 1, accept());
    lab.sync(1);
    assert_eq!(lab.count_messages(|m| matches!(m, Message::Accepted(_))), 0);
    assert!(lab.member(1).disk.records.is_empty());
    let said = notices(&mut lab, 1);
    let unreadable = |again| Notice::Unreadable { slot, from: m(2), again };
    assert_eq!(said, [unreadable(false), unreadable(true)]);
    assert_eq!(lab.status(1).state, MemberState::Active);
}

/// A leader of an older version had proposed the value, and only that leader voted for it. Once the others
/// have promised, it is certain that the value was not chosen, and the slot can be used.
#[test]
fn undecodable_value_is_replaced_once_known_not_chosen() {
    let old = ballot(1, 3);
    let mut lab = Lab::new(3, |member, disk| {
        disk.promised = old;
        if member.0 == 3 {
            disk.records.insert(Slot(1), unreadable(1, old));
        }
    });
    // Members 1 and 3 are a quorum, but the vote of member 2 is not known yet.
    lab.crash(2);
    lab.campaign(1);
    lab.settle_without(2);
    assert!(notices(&mut lab, 1).contains(&Notice::Withheld { slot: Slot(1) }));
    assert_eq!((lab.status(1).chosen_through, lab.status(1).role), (Slot(0), Role::Candidate));
    lab.restart(2);
    lab.settle();
    lab.advance(Duration::from_millis(200));
    lab.settle();
    assert_eq!(lab.status(1).role, Role::Leader);
    assert_progress(&mut lab);
}

/// A quorum may have chosen the value, so nothing else is ever proposed in that slot.
#[test]
fn possibly_chosen_value_is_never_replaced() {
    let old = ballot(1, 3);
    let mut lab = Lab::new(3, |member, disk| {
        disk.promised = old;
        if member.0 != 1 {
            disk.records.insert(Slot(1), unreadable(1, old));
        }
    });
    lab.elect(1);
    assert!(notices(&mut lab, 1).contains(&Notice::Withheld { slot: Slot(1) }));
    assert_eq!(lab.status(1).chosen_through, Slot(0));
    // It must not prevent others, which may be able to read the value, from leading.
    let why = "it cannot read what others accepted";
    let stepped_down =
        |notice: &Notice| matches!(notice, Notice::SteppedDown { why: said, .. } if *said == why);
    let mut said = Vec::new();
    for _ in 0..30 {
        lab.advance(Duration::from_millis(100));
        lab.settle();
        said.extend(notices(&mut lab, 1));
    }
    assert!(said.iter().any(stepped_down), "{said:?}");
    for n in 2..=3 {
        assert_eq!(lab.member(n).disk.records[&Slot(1)].value, unreadable(1, old).value);
    }
}

/// Member 2 may have forgotten its vote for the value, so its promise does not show that too few have voted.
#[test]
fn an_undecided_member_does_not_prove_a_value_unchosen() {
    let old = ballot(1, 3);
    let mut lab = Lab::new(3, |member, disk| {
        (disk.promised, disk.undecided) = (old, member.0 == 2);
        if member.0 == 3 {
            disk.records.insert(Slot(1), unreadable(1, old));
        }
    });
    lab.elect(1);
    assert!(notices(&mut lab, 1).contains(&Notice::Withheld { slot: Slot(1) }));
    assert_eq!(lab.member(3).disk.records[&Slot(1)], unreadable(1, old));
}

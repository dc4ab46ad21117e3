//! Rules of docs: design/protocol.md that none of the longer scenarios covers on its own.

use super::{append, batch, payload_texts};
use crate::common::lab::{CLUSTER, Lab, TERM_KEY, accepted, ballot, inject, m};
use bytes::Bytes;
use std::time::Duration;
use synod_log::value::{Operation, Value};
use synod_paxos::messages::{
    Accept, Accepted, AlreadyChosen, Learned, Nack, Promise, ReadPoint, ReadPointRequest, ViewId,
};
use synod_paxos::status::{MemberState, Role};
use synod_paxos::{DurableState, Index, Input, Message, Output, RequestId, Slot, SlotRecord, slot_record};

fn promise(ballot: synod_paxos::Ballot, trim: u64, chosen: u64, records: Vec<SlotRecord>) -> Message {
    Message::Promise(Promise {
        ballot,
        from: Slot(1),
        view: ViewId(1),
        chunk: 0,
        last: true,
        trim_through: Slot(trim),
        chosen_through: Slot(chosen),
        records,
        undecided: false,
    })
}

/// Returns a candidate of three whose Prepare is sent and not answered yet.
fn lab_with_candidate() -> Lab {
    let mut lab = Lab::new(3, |_, _| {});
    lab.campaign(1);
    while lab.deliver(|i| matches!(i.message, Message::PreVote(_) | Message::PreVoteReply(_))) {}
    lab.sync(1);
    assert_eq!(lab.status(1).role, Role::Candidate);
    lab.messages.clear();
    lab
}

fn count_proposals(lab: &Lab) -> usize {
    lab.count_messages(|m| matches!(m, Message::Accept(_)))
}

/// "Acceptor": a promise counts "not while the candidate's own chosen prefix is below that trim point".
#[test]
fn a_promise_of_a_member_that_has_trimmed_further_does_not_count() {
    let mut lab = lab_with_candidate();
    inject(&mut lab, 2, 1, promise(ballot(1, 1), 9, 9, Vec::new()));
    assert_eq!(count_proposals(&lab), 0, "slots 1 to 9 are chosen and unknown here");
    let mut lab = lab_with_candidate();
    inject(&mut lab, 2, 1, promise(ballot(1, 1), 0, 0, Vec::new()));
    assert!(count_proposals(&lab) > 0, "the same promise without a trim counts");
}

/// "Acceptor": "At or below the trim point: `AlreadyChosen{trim}`, which is never a vote."
#[test]
fn already_chosen_is_no_vote() {
    let mut lab = Lab::with_leader(3);
    let before = lab.status(1).chosen_through;
    lab.input(1, append(1, None, "x"));
    lab.sync(1);
    let slot = before.next();
    inject(&mut lab, 2, 1, AlreadyChosen { ballot: ballot(1, 1), trim_through: slot });
    assert_eq!(lab.status(1).chosen_through, before);
    inject(&mut lab, 2, 1, Accepted { ballot: ballot(1, 1), slots: vec![slot], wants_watermark: false });
    assert_eq!(lab.status(1).chosen_through, slot);
}

/// "Leader", rule 6: "on learning another batch ... it steps down first"; if it learns its own batch, it
/// continues.
#[test]
fn a_leader_that_learns_another_batch_in_its_slot_steps_down() {
    for (text, leads) in [("another", false), ("x", true)] {
        let mut lab = Lab::with_leader(3);
        lab.input(1, append(1, None, "x"));
        lab.sync(1);
        let slot = lab.status(1).chosen_through.next();
        let mine = lab.messages.iter().find_map(|i| match &i.message {
            Message::Accept(Accept { value, .. }) => Some(value.clone()),
            _ => None,
        });
        let value = if leads { mine.unwrap() } else { batch(text, 2, 3).encode() };
        let by = ballot(2, 3);
        let checksum = slot_record::checksum(CLUSTER, slot, by, &value);
        let records = vec![SlotRecord { slot, ballot: by, chosen: true, value, checksum }];
        let (trim_through, chosen_through) = (Slot(0), slot);
        inject(&mut lab, 2, 1, Learned { from: slot, trim_through, chosen_through, records, lineage: None });
        assert_eq!(lab.status(1).role == Role::Leader, leads);
        assert_eq!(lab.status(1).chosen_through, slot);
        assert_eq!(payload_texts(&mut lab, 1), [text]);
    }
}

/// "Election": only a voter "whose applied prefix is up to its known chosen prefix campaigns" (reference/reliability.md,
/// fault 28).
#[test]
fn a_member_behind_the_chosen_prefix_learns_before_it_campaigns() {
    let mut lab = Lab::new(3, |member, disk| {
        if member != m(1) {
            disk.promised = ballot(1, 3);
            for slot in 1..=3 {
                disk.records.insert(Slot(slot), accepted(slot, ballot(1, 3), &batch("x", 1, 3)));
            }
            disk.chosen_through = Slot(3);
        }
    });
    lab.crash(3);
    lab.campaign(1);
    let mut behind = false;
    loop {
        lab.sync(1);
        lab.sync(2);
        behind |= lab.status(1).role == Role::Candidate && lab.status(1).chosen_through < Slot(3);
        if !lab.deliver(|i| i.to != m(3))
            && lab.member(1).writes.is_empty()
            && lab.member(2).writes.is_empty()
        {
            break;
        }
    }
    assert!(!behind);
    assert_eq!(lab.status(1).chosen_through, Slot(3), "learnt by the pre-vote's answer");
    assert_eq!(lab.status(1).role, Role::Follower);
}

/// "Sessions": "Log time advances by the leader's boot-clock time since its previous batch."
#[test]
fn log_time_follows_the_leaders_clock_across_elections() {
    let mut lab = Lab::new(3, |_, _| {});
    let time = |lab: &mut Lab| lab.member(1).node.system().unwrap().log_time();
    lab.elect(1);
    lab.input(1, append(1, None, "a"));
    lab.settle();
    assert_eq!(time(&mut lab), Duration::ZERO);
    lab.now = lab.now.after(Duration::from_millis(300));
    lab.input(1, append(2, None, "b"));
    lab.settle();
    assert_eq!(time(&mut lab), Duration::from_millis(300));
    // The next leader learns from a heartbeat that the batch is chosen, and measures the time from then on.
    lab.advance(Duration::from_millis(100));
    lab.settle();
    lab.now = lab.now.after(Duration::from_millis(500));
    lab.admin(1, synod_paxos::AdminCommand::TransferLeader { cluster: CLUSTER, to: Some(m(2)) });
    lab.settle();
    assert_eq!(lab.status(2).role, Role::Leader);
    lab.input(2, append(3, None, "c"));
    lab.settle();
    lab.advance(Duration::from_millis(100));
    lab.settle();
    assert_eq!(payload_texts(&mut lab, 1), ["a", "b", "c"]);
    assert_eq!(time(&mut lab), Duration::from_millis(800), "never more than passed, which is 900 ms");
}

/// "Integrity": "An unknown entry kind halts": it is not skipped, and the halted member rejects all requests.
#[test]
fn an_unknown_entry_kind_halts() {
    let mut lab = Lab::new(1, |_, disk: &mut DurableState| {
        let value = Bytes::from_static(&[1, 99]);
        let checksum = slot_record::checksum(CLUSTER, Slot(1), ballot(1, 1), &value);
        disk.records.insert(
            Slot(1),
            SlotRecord { slot: Slot(1), ballot: ballot(1, 1), chosen: true, value, checksum },
        );
        disk.chosen_through = Slot(1);
    });
    assert!(matches!(lab.status(1).state, MemberState::Halted(_)));
    assert_eq!(lab.status(1).chosen_through, Slot(0));
    lab.input(1, append(1, None, "x"));
    let rejected = lab
        .member(1)
        .outputs
        .iter()
        .any(|output| matches!(output, Output::CommandReply { request: RequestId(1), outcome: Err(_) }));
    assert!(rejected);
}

/// Settings that no member could read back are rejected before they are proposed, since every member would
/// halt at them.
#[test]
fn undecodable_settings_are_never_proposed() {
    let mut lab = Lab::with_leader(1);
    let before = lab.status(1).chosen_through;
    let good = lab.status(1).settings.unwrap();
    let mut bad = [good; 4];
    bad[0].limits.entry_bytes = 0;
    bad[1].election.timeout = Duration::ZERO;
    bad[2].clock_drift_percent = 21;
    bad[3].format_level = synod_log::Settings::MAX_FORMAT_LEVEL + 1;
    for (request, settings) in (1..).zip(bad) {
        let operation = Operation::ChangeSettings { expected_version: 1, settings };
        lab.submit(1, request, operation);
        lab.settle();
    }
    assert_eq!(lab.status(1).chosen_through, before);
    assert_eq!(lab.status(1).role, Role::Leader);
    assert_eq!(lab.status(1).settings, Some(good));
}

/// "Identity": "late messages are dropped, they quarantine nobody."
#[test]
fn message_of_an_earlier_incarnation_is_dropped() {
    let mut lab = Lab::with_leader(3);
    lab.crash(2);
    lab.restart(2);
    lab.settle();
    let (before, slot) = (lab.status(1).chosen_through, lab.status(1).chosen_through.next());
    lab.input(1, append(1, None, "x"));
    lab.sync(1);
    lab.messages.clear();
    // Sent before member 2 crashed, under the same ballot: the vote may not be on its disk.
    inject(&mut lab, 2, 1, Accepted { ballot: ballot(1, 1), slots: vec![slot], wants_watermark: false });
    assert_eq!(lab.status(1).chosen_through, before);
    assert_eq!(lab.status(2).state, MemberState::Active);
}

/// "Leader", rule 5: an older leader that returns cannot replace what was chosen without it (seed 1109 of the
/// simulator). A new leader that proposes the chosen value again gets a vote.
#[test]
fn chosen_slot_accepts_no_other_value() {
    let mut lab = Lab::new(3, |_, _| {});
    let (learnt, stale) = (batch("chosen", 6, 3), batch("stale", 5, 2));
    let records = vec![SlotRecord { chosen: true, ..accepted(1, ballot(6, 3), &learnt) }];
    let learned =
        Learned { from: Slot(1), trim_through: Slot(0), chosen_through: Slot(1), records, lineage: None };
    inject(&mut lab, 3, 1, learned);
    lab.sync(1);
    lab.messages.clear();
    let accept = |by, value: &Value| {
        let SlotRecord { slot, ballot, value, checksum, .. } = accepted(1, by, value);
        Message::Accept(Accept { ballot, slot, value, checksum, chosen_through: Slot(0), has_quorum: true })
    };
    inject(&mut lab, 2, 1, accept(ballot(5, 2), &stale));
    lab.sync(1);
    assert_eq!(lab.count_messages(|m| matches!(m, Message::Accepted(_))), 0);
    assert_eq!(lab.member(1).disk.records[&Slot(1)].value, learnt.encode());
    inject(&mut lab, 2, 1, accept(ballot(7, 2), &learnt));
    lab.sync(1);
    assert_eq!(lab.count_messages(|m| matches!(m, Message::Accepted(_))), 1);
    assert_eq!(lab.status(1).last_index, Index(1));
}

/// "Leader", rule 5 and "Acceptor": a vote counts only under its own ballot. Late votes of an earlier ballot
/// do not help a leader that was elected again.
#[test]
fn a_vote_of_an_older_ballot_does_not_count() {
    let mut lab = Lab::with_leader(3);
    inject(&mut lab, 2, 1, Nack { ballot: ballot(1, 1), promised: ballot(2, 2) });
    for _ in 0..3 {
        lab.elect(1);
    }
    assert_eq!(lab.status(1).role, Role::Leader);
    let (mine, before) = (lab.status(1).promised, lab.status(1).chosen_through);
    assert!(mine > ballot(2, 1));
    lab.input(1, append(1, None, "x"));
    lab.sync(1);
    let slots = vec![before.next()];
    inject(&mut lab, 2, 1, Accepted { ballot: ballot(1, 1), slots: slots.clone(), wants_watermark: false });
    assert_eq!(lab.status(1).chosen_through, before);
    inject(&mut lab, 2, 1, Accepted { ballot: mine, slots, wants_watermark: false });
    assert_eq!(lab.status(1).chosen_through, before.next());
}

/// "Leader", rule 3: "No slot at or below a reported `chosen_through` is ever given a no-op", nor anything else.
#[test]
fn no_proposal_below_a_reported_watermark() {
    let mut lab = lab_with_candidate();
    inject(&mut lab, 2, 1, promise(ballot(1, 1), 0, 5, Vec::new()));
    assert_eq!(count_proposals(&lab), 0);
    let mut lab = lab_with_candidate();
    let above = accepted(7, ballot(0, 3), &batch("above", 0, 3));
    inject(&mut lab, 2, 1, promise(ballot(1, 1), 0, 5, vec![above]));
    assert_eq!(count_proposals(&lab), 0);
}

/// The same if the member that knows has trimmed, so that its promise does not count, and a quorum of the
/// others reports nothing because one of them has lost its vote.
#[test]
fn no_proposal_below_the_watermark_of_a_trimmed_member() {
    let mut lab = lab_with_candidate();
    inject(&mut lab, 2, 1, promise(ballot(1, 1), 5, 5, Vec::new()));
    inject(&mut lab, 3, 1, promise(ballot(1, 1), 0, 0, Vec::new()));
    assert_eq!(count_proposals(&lab), 0);
}

fn value_proposed_in(lab: &Lab, slot: u64) -> Option<Value> {
    lab.messages.iter().find_map(|incoming| match &incoming.message {
        Message::Accept(Accept { slot: at, value, .. }) if at.0 == slot => {
            Some(Value::decode(value.clone()).expect("the core encoded it"))
        }
        _ => None,
    })
}

/// "Leader", rule 3: a promise that arrives while slots are recovered extends the recovery.
#[test]
fn a_report_that_comes_during_recovery_extends_it() {
    let mut lab = lab_with_candidate();
    let old = |slot, text| accepted(slot, ballot(0, 3), &batch(text, 0, 3));
    inject(&mut lab, 2, 1, promise(ballot(1, 1), 0, 0, vec![old(1, "one")]));
    assert_eq!(value_proposed_in(&lab, 1), Some(batch("one", 0, 3)));
    inject(&mut lab, 3, 1, promise(ballot(1, 1), 0, 0, vec![old(2, "two")]));
    lab.sync(1);
    inject(&mut lab, 2, 1, Accepted { ballot: ballot(1, 1), slots: vec![Slot(1)], wants_watermark: false });
    assert_eq!(value_proposed_in(&lab, 2), Some(batch("two", 0, 3)));
}

/// docs: design/protocol.md, "Settling earlier requests": what a promise reports after LeaderStart was not chosen, and
/// is not adopted.
#[test]
fn report_after_leader_start_is_not_adopted() {
    let mut lab = lab_with_candidate();
    inject(&mut lab, 2, 1, promise(ballot(1, 1), 0, 0, Vec::new()));
    assert_eq!(value_proposed_in(&lab, 1), Some(Value::LeaderStart { ballot: ballot(1, 1), key: TERM_KEY }));
    let late = accepted(2, ballot(0, 3), &batch("late", 0, 3));
    inject(&mut lab, 3, 1, promise(ballot(1, 1), 0, 0, vec![late]));
    lab.sync(1);
    inject(&mut lab, 2, 1, Accepted { ballot: ballot(1, 1), slots: vec![Slot(1)], wants_watermark: false });
    assert_eq!(lab.status(1).role, Role::Leader);
    assert_eq!(value_proposed_in(&lab, 2), None);
    lab.input(1, append(1, None, "new"));
    assert_ne!(value_proposed_in(&lab, 2), Some(batch("late", 0, 3)));
    assert!(value_proposed_in(&lab, 2).is_some());
}

/// "Leases and reads": "a read never joins a round that began before it arrived", and ignores the response to a
/// request of an earlier incarnation.
#[test]
fn read_point_for_an_earlier_incarnation_is_ignored() {
    let mut lab = Lab::with_leader(3);
    lab.advance(Duration::from_millis(100));
    lab.settle();
    let read = |lab: &mut Lab, request| {
        let consistency = synod_paxos::Consistency::Linearizable;
        lab.input(2, Input::Read { request: RequestId(request), consistency });
    };
    read(&mut lab, 1);
    let requests = lab.messages.iter().find_map(|incoming| match &incoming.message {
        Message::ReadPointRequest(ReadPointRequest { request, .. }) => Some(*request),
        _ => None,
    });
    let late =
        ReadPoint { slot: Some(lab.status(1).chosen_through), ..ReadPoint::rejection(requests.unwrap()) };
    lab.messages.clear();
    lab.crash(2);
    lab.restart(2);
    lab.settle();
    lab.advance(Duration::from_millis(100));
    lab.settle();
    lab.input(1, append(1, None, "acknowledged before the second read"));
    lab.sync(1);
    lab.messages.retain(|incoming| incoming.to != m(2));
    lab.settle_without(2);
    read(&mut lab, 2);
    let ready = |lab: &mut Lab| {
        lab.member(2)
            .outputs
            .iter()
            .any(|o| matches!(o, Output::ReadReady { request: RequestId(2), outcome: Ok(_) }))
    };
    assert!(lab.count_messages(|m| matches!(m, Message::ReadPointRequest(_))) > 0, "it is asked again");
    inject(&mut lab, 1, 2, late);
    assert!(!ready(&mut lab), "the point lies before an acknowledged append");
}

fn chosen_leader_start(slot: u64, by: synod_paxos::Ballot) -> SlotRecord {
    SlotRecord { chosen: true, ..accepted(slot, by, &Value::LeaderStart { ballot: by, key: TERM_KEY }) }
}

/// "Leader", rule 7: a LeaderStart of a higher ballot ends a leadership, whether a promise or catch-up brings it.
#[test]
fn a_recovering_leader_that_learns_a_higher_leader_start_steps_down() {
    for in_promise in [true, false] {
        let mut lab = lab_with_candidate();
        let records = vec![chosen_leader_start(1, ballot(2, 3))];
        if in_promise {
            inject(&mut lab, 2, 1, promise(ballot(1, 1), 0, 1, records));
        } else {
            // Slot 1 is at member 2's trim point, so the promise counts only once the candidate has learnt it.
            inject(&mut lab, 2, 1, promise(ballot(1, 1), 1, 1, Vec::new()));
            let learned = Learned {
                from: Slot(1),
                trim_through: Slot(0),
                chosen_through: Slot(1),
                records,
                lineage: None,
            };
            inject(&mut lab, 3, 1, learned);
        }
        assert_eq!(lab.status(1).chosen_through, Slot(1));
        assert_eq!(
            count_proposals(&lab),
            0,
            "a LeaderStart of the lower ballot would revive its void batches"
        );
        assert_eq!(lab.status(1).role, Role::Follower);
    }
}

/// "Leader", rule 2: members can learn a LeaderStart without promising its ballot. Their next leader is still higher.
#[test]
fn a_new_leader_outranks_every_applied_leader_start() {
    let learnt = ballot(7, 3);
    let mut lab = Lab::new(3, |_, disk| {
        disk.records.insert(Slot(1), chosen_leader_start(1, learnt));
        disk.chosen_through = Slot(1);
    });
    lab.elect(1);
    let (slot, newest) = lab.member(1).node.system().unwrap().newest_leader().unwrap();
    assert!(slot > Slot(1) && newest > learnt, "{newest:?} at {slot:?}");
}

/// "Leader", rule 2, in a log whose ballots go down. A leader between the two would propose only void batches.
#[test]
fn a_leader_outranks_the_highest_leader_start_after_a_disaster_recovery() {
    let mut survivor = Lab::new(3, |_, _| {}).member(1).disk.clone();
    for (slot, by) in [(1, ballot(7, 3)), (2, ballot(2, 2))] {
        survivor.records.insert(Slot(slot), chosen_leader_start(slot, by));
    }
    survivor.chosen_through = Slot(2);
    let plan = synod_paxos::recovery::plan(&[survivor]).unwrap();
    let members = [(m(11), "log-0".to_owned())].into();
    let mut disk = plan.bootstrap(synod_paxos::ClusterId([8; 16]), &members).unwrap().remove(0);
    assert!(disk.promised < ballot(7, 3));
    disk.boot();
    let mut lab = Lab::empty();
    lab.start(disk);
    lab.elect(11);
    lab.input(11, append(1, None, "x"));
    lab.settle();
    assert_eq!(payload_texts(&mut lab, 11), ["x"]);
}

/// "Leader", rule 7: a follower holds requests while the only leader that it hears is superseded in its own log.
#[test]
fn no_request_is_forwarded_to_a_superseded_leader() {
    for (started, forwards) in [(ballot(1, 1), 1), (ballot(2, 3), 0)] {
        let mut lab = Lab::with_leader(3);
        lab.run_leader_heartbeat();
        let slot = Slot(2);
        let records = vec![chosen_leader_start(slot.0, started)];
        inject(
            &mut lab,
            3,
            2,
            Learned { from: slot, trim_through: Slot(0), chosen_through: slot, records, lineage: None },
        );
        lab.advance(Duration::from_millis(100));
        while lab.deliver(|i| i.to == m(2)) {}
        assert_eq!(lab.status(2).chosen_through, slot);
        lab.input(2, append(1, None, "x"));
        assert_eq!(lab.count_messages(|m| matches!(m, Message::Forward(_))), forwards, "after {started:?}");
    }
}

//! Slot records that one disk has lost and others still have (docs: design/recovery.md, "Integrity").

use super::{batch, payload_texts};
use crate::common::lab::{CLUSTER, Lab, accepted, ballot, m};
use std::time::Duration;
use synod_log::value::Value;
use synod_paxos::messages::{LearnRequest, Learned, Prepare, Promise};
use synod_paxos::status::Role;
use synod_paxos::{Slot, slot_record};

/// All members have accepted a value. Only the first, which leads, has applied it and knows it to be chosen,
/// and its record has a wrong checksum.
fn record_chosen_only_at_the_leader() -> (Lab, Value) {
    let value = batch("x", 1, 1);
    let mut lab = Lab::new(3, |member, disk| {
        disk.promised = ballot(1, 1);
        disk.records.insert(Slot(1), accepted(1, ballot(1, 1), &value));
        if member == m(1) {
            let mut state =
                synod_log::SystemState::new(disk.genesis.as_ref().expect("the lab forms a cluster"));
            state.apply(Slot(1), &value.encode()).expect("a batch can be applied");
            (disk.applied, disk.chosen_through, disk.system) = (Slot(1), Slot(1), state.encode());
            disk.records.get_mut(&Slot(1)).expect("it was put there").checksum ^= 1;
        }
    });
    lab.elect(1);
    assert_eq!(lab.status(1).role, Role::Leader);
    (lab, value)
}

fn assert_healed(lab: &mut Lab, value: &Value) {
    lab.run_heartbeat_intervals(100);
    for n in 1..=3 {
        assert_eq!(payload_texts(lab, n), if n == 1 { Vec::new() } else { vec!["x"] }, "member {n}");
        let record = &lab.member(n).disk.records[&Slot(1)];
        assert!(record.is_intact(CLUSTER) && record.value == value.encode(), "member {n}: {record:?}");
    }
}

/// "Integrity": a damaged record heals even if only the member that lost it knows that it is chosen (seed 1774
/// of the simulator). The leader steps down, and the next one gets the value back from the members that
/// accepted it.
#[test]
fn leader_steps_down_after_losing_a_record_that_only_it_knows_chosen() {
    let (mut lab, value) = record_chosen_only_at_the_leader();
    assert_healed(&mut lab, &value);
}

/// The same if it is elected again before the others were ready to lead (seed 13925): it steps down again.
#[test]
fn reelected_leader_without_its_record_steps_down_again() {
    let (mut lab, value) = record_chosen_only_at_the_leader();
    while lab.status(1).role == Role::Leader {
        lab.advance(Duration::from_millis(100));
        lab.settle();
    }
    // It waits longer than others would before it campaigns again; here no other member's clock advances.
    for _ in 0..2 {
        lab.elect(1);
    }
    assert_eq!(lab.status(1).role, Role::Leader, "again");
    assert_healed(&mut lab, &value);
}

/// The first member has applied V and lost its record. The second has V too, and the third has what an older
/// ballot proposed in that slot.
fn lab_with_missing_chosen_record(found: bool) -> (Lab, Value) {
    let (chosen, old) = (batch("V", 2, 1), batch("old", 1, 3));
    let mut lab = Lab::new(3, |member, disk| {
        let (by, value) = match member.0 {
            3 => (ballot(1, 3), &old),
            _ => (ballot(2, 1), &chosen),
        };
        disk.promised = by;
        if member == m(1) {
            let mut state =
                synod_log::SystemState::new(disk.genesis.as_ref().expect("the lab forms a cluster"));
            state.apply(Slot(1), &chosen.encode()).expect("a batch can be applied");
            (disk.applied, disk.chosen_through, disk.system) = (Slot(1), Slot(1), state.encode());
        } else {
            disk.records.insert(Slot(1), accepted(1, by, value));
        }
    });
    if found {
        lab.input(1, synod_paxos::Input::Damaged(Slot(1)));
    }
    (lab, chosen)
}

/// The third member campaigns and hears only the first; then all are connected.
fn assert_only_chosen_values(lab: &mut Lab, chosen: &Value) {
    for _ in 0..40 {
        lab.now = lab.now.after(Duration::from_millis(500));
        lab.input(3, synod_paxos::Input::Timeout);
        lab.settle_without(2);
    }
    let stored_record = |lab: &mut Lab, n: u64| lab.member(n).disk.records.get(&Slot(1)).cloned();
    assert!(
        stored_record(lab, 1).is_none_or(|record| record.value == chosen.encode()),
        "{:?}",
        stored_record(lab, 1)
    );
    assert!(payload_texts(lab, 3).is_empty(), "{:?}", payload_texts(lab, 3));
    lab.run_heartbeat_intervals(200);
    for n in 1..=3 {
        assert_eq!(payload_texts(lab, n), if n == 1 { Vec::new() } else { vec!["V"] }, "member {n}");
        let record = stored_record(lab, n).unwrap_or_else(|| panic!("member {n} has no record"));
        assert!(record.is_intact(CLUSTER) && record.value == chosen.encode(), "member {n}: {record:?}");
    }
}

/// "Integrity": a record that is missing at or below what is known to be chosen is never read as empty. Here the
/// scrubber has found it.
#[test]
fn missing_record_prevents_a_promise() {
    let (mut lab, chosen) = lab_with_missing_chosen_record(true);
    assert_only_chosen_values(&mut lab, &chosen);
}

/// The same without the scrubber: the member notices it when it reads the records for its promise.
#[test]
fn missing_record_is_detected_while_reading_a_promise() {
    let (mut lab, chosen) = lab_with_missing_chosen_record(false);
    assert_only_chosen_values(&mut lab, &chosen);
}

/// A start notices that a record below its watermark is missing. Like a damaged record, this blocks every promise.
#[test]
fn missing_record_below_the_watermark_is_detected_at_start() {
    let value = batch("x", 1, 1);
    let mut lab = Lab::new(3, |member, disk| {
        disk.promised = ballot(1, 1);
        disk.chosen_through = Slot(1);
        if member != m(1) {
            disk.records.insert(Slot(1), accepted(1, ballot(1, 1), &value));
        }
    });
    assert_eq!(lab.status(1).damaged, [Slot(1)]);
    lab.elect(1);
    assert_eq!(lab.status(1).role, Role::Follower);
    lab.elect(2);
    assert_eq!(lab.status(2).role, Role::Leader);
    lab.run_heartbeat_intervals(40);
    assert_eq!(lab.status(1).damaged, []);
    assert_eq!(payload_texts(&mut lab, 1), ["x"]);
}

/// A promise without a record for a slot that its sender knows to be chosen does not count. The sender may run a
/// version that does not notice lost records.
#[test]
fn a_promise_that_lacks_a_chosen_record_does_not_count() {
    let old = batch("old", 1, 3);
    let mut lab = Lab::new(3, |member, disk| {
        disk.promised = ballot(1, 3);
        if member == m(3) {
            disk.records.insert(Slot(1), accepted(1, ballot(1, 3), &old));
        }
    });
    lab.campaign(3);
    while lab.deliver(|i| !matches!(i.message, synod_paxos::Message::Prepare(_))) {}
    lab.sync(3);
    let prepared = lab.messages.iter().find_map(|messages| match messages.message {
        synod_paxos::Message::Prepare(Prepare { ballot, from, .. }) => Some((ballot, from)),
        _ => None,
    });
    let (ballot, from) = prepared.expect("it has prepared");
    lab.messages.clear();
    let promise = Promise {
        ballot,
        from,
        view: synod_paxos::messages::ViewId(1),
        chunk: 0,
        last: true,
        undecided: false,
        trim_through: Slot(0),
        chosen_through: Slot(1),
        records: Vec::new(),
    };
    crate::common::lab::inject(&mut lab, 1, 3, promise);
    assert_eq!(lab.count_messages(|m| matches!(m, synod_paxos::Message::Accept(_))), 0);
    assert_ne!(lab.status(3).role, Role::Leader);
}

/// "Integrity": lost records heal as fast as a member catches up, not one per heartbeat.
#[test]
fn many_lost_records_heal_without_waiting_for_heartbeats() {
    const LOST: u64 = 300;
    let mut lab = Lab::new(3, |_, _| {});
    lab.elect(2);
    for n in 0..LOST {
        lab.input(2, super::append(n + 1, None, "x"));
        lab.settle();
    }
    lab.advance(Duration::from_millis(100));
    lab.settle();
    let last = lab.status(1).chosen_through;
    assert!(last.0 >= LOST);
    for slot in (1..=last.0).map(Slot) {
        lab.member(1).disk.records.remove(&slot);
        lab.input(1, synod_paxos::Input::Damaged(slot));
    }
    let beats = 10;
    for _ in 0..beats {
        lab.advance(Duration::from_millis(100));
        lab.settle();
    }
    assert_eq!(lab.status(1).damaged, [], "after {beats} heartbeats");
    assert!((1..=last.0).all(|slot| lab.member(1).disk.records.contains_key(&Slot(slot))));
}

/// A disk that has lost a record may show the one that it replaced. The applied value is known, so the old one
/// is never sent: the record heals from members that have it.
#[test]
fn stale_record_in_an_applied_slot_is_not_reported() {
    let mut lab = Lab::with_leader(3);
    lab.input(1, super::append(1, None, "V"));
    lab.settle();
    let slot = lab.status(1).applied;
    for _ in 0..3 {
        // The watermark becomes durable.
        lab.advance(Duration::from_millis(100));
        lab.settle();
    }
    let older = accepted(slot.0, ballot(1, 3), &batch("old", 1, 3));
    lab.member(1).disk.records.insert(slot, older);
    let asks = LearnRequest { from: slot, through: slot, retries: 0, window: Default::default() };
    crate::common::lab::inject(&mut lab, 3, 1, asks);
    for incoming in &lab.messages {
        if let synod_paxos::Message::Learned(Learned { records, .. }) = &incoming.message {
            assert!(records.is_empty(), "{records:?}");
        }
    }
    assert_eq!(lab.status(1).damaged, [slot]);
    lab.run_heartbeat_intervals(10);
    assert_eq!(lab.status(1).damaged, []);
    let healed = lab.member(1).disk.records[&slot].clone();
    let has_v = healed.value.windows(1).any(|byte| byte == b"V");
    assert!(healed.is_intact(CLUSTER) && has_v, "{healed:?}");
}

/// The same above the chosen prefix: a promise with an older vote in place of the last one is not sent.
#[test]
fn stale_vote_is_not_reported_in_a_promise() {
    let (last, old) = (batch("V", 2, 1), batch("old", 1, 3));
    let mut lab = Lab::new(3, |member, disk| {
        disk.promised = ballot(2, 1);
        if member == m(2) {
            disk.records.insert(Slot(1), accepted(1, ballot(2, 1), &last));
        }
    });
    lab.member(2).disk.records.insert(Slot(1), accepted(1, ballot(1, 3), &old));
    lab.campaign(3);
    for _ in 0..6 {
        (1..=3).for_each(|n| lab.sync(n));
        while lab.deliver(|i| !matches!(i.message, synod_paxos::Message::Promise(_))) {}
    }
    let promised =
        lab.messages.iter().filter(|incoming| incoming.from == m(2)).find_map(|i| match &i.message {
            synod_paxos::Message::Promise(Promise { records, .. }) => Some(records.clone()),
            _ => None,
        });
    assert_eq!(promised, None);
    // The member still has the vote in memory, and has written it to the disk again.
    assert_eq!(lab.member(2).disk.records[&Slot(1)].ballot, ballot(2, 1));
}

/// A promise that the disk cannot provide is not started: a candidate that waited for it would prevent others
/// from leading.
#[test]
fn unreadable_promise_is_not_started() {
    let mut lab = Lab::new(3, |_, disk| {
        disk.promised = ballot(1, 3);
        disk.records.insert(Slot(1), accepted(1, ballot(1, 3), &batch("x", 1, 3)));
    });
    // Every read of a view returns no records and no end.
    lab.chunk_records = 0;
    lab.elect(1);
    assert_eq!(lab.status(1).role, Role::Candidate);
    lab.chunk_records = usize::MAX;
    lab.run_heartbeat_intervals(100);
    let leads = (1..=3).any(|n| lab.status(n).role == Role::Leader);
    assert!(leads, "a leader, once the disks can be read");
}

/// "Integrity": the chosen byte of a stored record is covered by its checksum, so any other value than the
/// written one is detected (docs: design/storage.md, "Checksums").
#[test]
fn checksum_covers_the_chosen_flag() {
    let _bench = Lab::empty();
    let value = batch("x", 1, 1).encode();
    let sum = slot_record::checksum(CLUSTER, Slot(1), ballot(1, 1), &value);
    for written in [0, 1] {
        let stored = slot_record::mask_checksum(sum, written);
        for found in 0..=u8::MAX {
            let (chosen, shown) = slot_record::unmask_checksum(stored, found);
            assert_eq!(shown == sum, found == written, "{written} written, {found} found");
            assert_eq!(chosen, found != 0);
        }
    }
}

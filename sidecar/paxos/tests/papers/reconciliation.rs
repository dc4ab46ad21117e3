//! The reconciliation table of the text "Multi-Paxos" (the first of the texts that this project began with):
//! what a new leader finds in slots 0 to 4 of acceptors A1 to A3, and what it does. The text counts slots
//! from 0, so slot n + 1 here is its slot n.

use super::{batch, campaign_until_leader, payload_texts, proposals, run_heartbeats};
use crate::common::lab::{Lab, TERM_KEY, accepted, ballot};
use synod_log::value::Value;
use synod_paxos::{DurableState, Message, Slot};

/// | slot | A1 | A2 | A3 |
/// |---|---|---|---|
/// | 0 | C0 | C0 | C0 |
/// | 1 | C1 | C1 | C1 |
/// | 2 | C2 | | |
/// | 3 | | | |
/// | 4 | C4 | C4 | |
const TABLE: [&[(u64, &str)]; 3] = [
    &[(1, "C0"), (2, "C1"), (3, "C2"), (5, "C4")],
    &[(1, "C0"), (2, "C1"), (5, "C4")],
    &[(1, "C0"), (2, "C1")],
];

/// Prepares the table. The members in `knows` know that everything up to slot 1 of the text is chosen.
fn lab_from_table(knows: &[u64]) -> Lab {
    let old = ballot(1, 2);
    Lab::new(3, |member, disk: &mut DurableState| {
        disk.promised = old;
        for (slot, text) in TABLE[member.0 as usize - 1] {
            disk.records.insert(Slot(*slot), accepted(*slot, old, &batch(text, old)));
        }
        if knows.contains(&member.0) {
            disk.chosen_through = Slot(2);
        }
    })
}

/// Slots 0 and 1 do not change, because a `chosen_through` of 1 is known. Slot 2 is adopted, slot 3 gets a
/// no-op, and slot 4 is proposed again although a majority seems to have it.
#[test]
fn new_leader_reconciles_the_example_table() {
    let old = ballot(1, 2);
    let mut lab = lab_from_table(&[1, 2, 3]);
    lab.campaign(1);
    let expected = [
        (3, batch("C2", old)),
        (4, Value::NoOp),
        (5, batch("C4", old)),
        (6, Value::LeaderStart { ballot: ballot(2, 1), key: TERM_KEY }),
    ];
    assert_eq!(proposals(&mut lab, 3, &[1, 3]), expected);
    assert_eq!(payload_texts(&mut lab, 1), ["C0", "C1", "C2", "C4"]);
}

/// The same, but only A1 knows that slots 0 and 1 are chosen. The new leader learns them from A1's report,
/// and proposes nothing there.
#[test]
fn what_is_reported_chosen_is_learnt_and_not_proposed() {
    let old = ballot(1, 2);
    let mut lab = lab_from_table(&[1]);
    lab.campaign(3);
    let proposed = proposals(&mut lab, 1, &[1, 3]);
    assert_eq!(proposed, [], "it learns first, and campaigns again");
    assert_eq!(payload_texts(&mut lab, 3), ["C0", "C1"]);
    lab.campaign(3);
    let expected = [
        (3, batch("C2", old)),
        (4, Value::NoOp),
        (5, batch("C4", old)),
        (6, Value::LeaderStart { ballot: ballot(2, 3), key: TERM_KEY }),
    ];
    assert_eq!(proposals(&mut lab, 1, &[1, 3]), expected);
}

/// Without A1's promise, no member that the leader hears has accepted slot 2. The slot may get a no-op, and C2
/// is then rejected forever. Slot 4 is still proposed again.
#[test]
fn a_value_that_no_majority_has_may_be_lost() {
    let old = ballot(1, 2);
    let mut lab = lab_from_table(&[1, 2, 3]);
    lab.campaign(2);
    let proposed = proposals(&mut lab, 3, &[2, 3]);
    assert_eq!(proposed[..3], [(3, Value::NoOp), (4, Value::NoOp), (5, batch("C4", old))]);
    // A1 returns with C2 and campaigns: it learns that a no-op was chosen.
    run_heartbeats(&mut lab, &[2, 3]);
    campaign_until_leader(&mut lab, 1);
    assert_eq!(payload_texts(&mut lab, 1), ["C0", "C1", "C4"]);
}

/// "The new leader must reconcile the log before accepting new commands": an append that arrives early is
/// proposed after everything that recovery decides.
#[test]
fn new_commands_follow_recovered_slots() {
    let mut lab = lab_from_table(&[1, 2, 3]);
    lab.campaign(1);
    super::append(&mut lab, 1, 1, "new");
    let proposed = proposals(&mut lab, 2, &[1, 2]);
    let slots: Vec<u64> = proposed.iter().map(|(slot, _)| *slot).collect();
    assert_eq!(slots, [3, 4, 5, 6, 7]);
    assert!(matches!(&proposed[4].1, Value::Batch { ballot: b, .. } if *b == ballot(2, 1)));
    assert_eq!(payload_texts(&mut lab, 1).last().map(String::as_str), Some("new"));
    assert_eq!(lab.messages.iter().filter(|i| matches!(i.message, Message::Nack(_))).count(), 0);
}

//! Statements of the papers and texts that Synod follows, with a test for each. The tests run the real core
//! and control every message and every write.
//!
//! Slots count from 1 here; slot n of a text that counts from 0 is our slot n + 1.

mod made_live;
mod made_simple;
mod reconciliation;
mod submissions;
mod window;

use crate::common::lab::{CLUSTER, Lab, ballot, batch, inject, m};
use synod_log::value::{Append, Operation, Value};
use synod_paxos::messages::{Accept, Prepare};
use synod_paxos::{Ballot, Message, Slot, slot_record};

fn prepare(ballot: Ballot, from: u64) -> Message {
    Message::Prepare(Prepare { ballot, from: Slot(from), leader_transfer: None })
}

fn accept(ballot: Ballot, slot: u64, value: &Value) -> Message {
    let (slot, value) = (Slot(slot), value.encode());
    let checksum = slot_record::checksum(CLUSTER, slot, ballot, &value);
    Message::Accept(Accept { ballot, slot, value, checksum, chosen_through: Slot(0), has_quorum: false })
}

fn append(lab: &mut Lab, at: u64, request: u64, text: &str) {
    let entries = vec![bytes::Bytes::from(text.to_string())];
    let operation = Operation::Append(Append::plain(entries));
    lab.submit(at, request, operation);
}

/// Returns the kind of a member's last undelivered message, and removes its messages from the queue.
fn take_response_kind(lab: &mut Lab, from: u64) -> String {
    lab.sync(from);
    let kinds: Vec<String> = lab
        .messages
        .iter()
        .filter(|i| i.from == m(from))
        .map(|i| crate::common::show::kind(&i.message))
        .collect();
    lab.messages.retain(|i| i.from != m(from));
    kinds.join(" ")
}

/// Makes `n` a leader with the votes of `quorum`, which includes it. All other messages are lost.
fn elect(lab: &mut Lab, n: u64, quorum: &[u64]) {
    lab.campaign(n);
    settle_among(lab, quorum);
}

/// Makes `n` campaign until it leads; all members are connected.
fn campaign_until_leader(lab: &mut Lab, n: u64) {
    for _ in 0..5 {
        if lab.status(n).role == synod_paxos::status::Role::Leader {
            return;
        }
        lab.elect(n);
    }
    panic!("{n} is not elected:\n{}", lab.log.join("\n"));
}

/// Lets a leader's followers learn and durably record what is chosen.
fn run_heartbeats(lab: &mut Lab, members: &[u64]) {
    for _ in 0..4 {
        lab.advance(std::time::Duration::from_millis(100));
        settle_among(lab, members);
    }
}

/// Delivers messages among `members` until nothing more happens. Messages to others are lost.
fn settle_among(lab: &mut Lab, members: &[u64]) {
    loop {
        members.iter().for_each(|n| lab.sync(*n));
        lab.messages.retain(|i| members.contains(&i.to.0) && members.contains(&i.from.0));
        if !lab.deliver(|_| true) && members.iter().all(|n| lab.member(*n).writes.is_empty()) {
            return;
        }
    }
}

/// Like `settle_among`, but returns the slot and value of every Accept to one member, without duplicates.
fn proposals(lab: &mut Lab, to: u64, members: &[u64]) -> Vec<(u64, Value)> {
    let mut proposed = Vec::new();
    loop {
        members.iter().for_each(|n| lab.sync(*n));
        lab.messages.retain(|i| members.contains(&i.to.0) && members.contains(&i.from.0));
        for incoming in lab.messages.iter().filter(|i| i.to == m(to)) {
            if let Message::Accept(Accept { slot, value, .. }) = &incoming.message {
                proposed.push((slot.0, Value::decode(value.clone()).expect("a value")));
            }
        }
        if !lab.deliver(|_| true) && members.iter().all(|n| lab.member(*n).writes.is_empty()) {
            break;
        }
    }
    proposed.sort_by_key(|(slot, _)| *slot);
    proposed.dedup();
    proposed
}

fn payload_texts(lab: &mut Lab, n: u64) -> Vec<String> {
    let entries = lab.member(n).applied.iter().flat_map(|a| a.entries.clone());
    entries.map(|e| crate::common::show::text(&e.payload)).collect()
}

/// Returns the ballot and value that a member's disk has in a slot.
fn stored_record(lab: &mut Lab, n: u64, slot: u64) -> Option<(Ballot, Value)> {
    let record = lab.member(n).disk.records.get(&Slot(slot))?;
    Some((record.ballot, Value::decode(record.value.clone()).expect("a value")))
}

#[test]
fn harness_elects_a_leader() {
    let mut lab = Lab::new(3, |_, _| {});
    elect(&mut lab, 1, &[1, 2]);
    assert_eq!(lab.status(1).role, synod_paxos::status::Role::Leader);
    assert_eq!(lab.status(3).promised, ballot(0, 0));
}

//! Faults of docs: reference/reliability.md that the simulator does not cause.

use super::{batch, payload_texts};
use crate::common::lab::{CLUSTER, Lab, accepted, ballot, m};
use std::time::Duration;
use synod_paxos::messages::{Counters, Prepare};
use synod_paxos::{ClusterId, Incarnation, Incoming, Input, Slot};

/// reference/reliability.md, fault 7: the entry may have been acknowledged, so its slot must not get another value.
#[test]
fn an_entry_that_is_damaged_on_all_members_stops_the_log() {
    let mut lab = Lab::new(3, |_, disk| {
        disk.promised = ballot(1, 3);
        let mut record = accepted(1, ballot(1, 3), &batch("acknowledged", 1, 3));
        record.checksum ^= 1;
        disk.records.insert(Slot(1), record);
    });
    lab.run_for(Duration::from_secs(20));
    for n in 1..=3 {
        let status = lab.status(n);
        assert_eq!((status.promised, status.chosen_through), (ballot(1, 3), Slot(0)));
        assert_eq!(status.damaged, [Slot(1)]);
        assert!(payload_texts(&mut lab, n).is_empty());
    }
}

/// reference/reliability.md, fault 44: a message for another cluster or member has no effect.
#[test]
fn a_message_for_a_former_owner_of_the_address_is_dropped() {
    for (cluster, to, is_taken) in [(CLUSTER, 1, true), (ClusterId([1; 16]), 1, false), (CLUSTER, 3, false)] {
        let mut lab = Lab::new(3, |_, _| {});
        let counters = Counters { incarnation: Incarnation(1), ..Counters::default() };
        let message = Prepare { ballot: ballot(5, 2), from: Slot(1), leader_transfer: None }.into();
        lab.input(1, Input::Message(Incoming { cluster, from: m(2), counters, to: m(to), message }));
        assert_eq!(lab.status(1).promised == ballot(5, 2), is_taken, "{cluster:?}, member {to}");
    }
}

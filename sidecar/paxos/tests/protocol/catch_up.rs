//! docs: design/protocol.md, "Snapshots, checkpoints, trim": "Transfer: chunked, resumable, verified, rate-limited, off the
//! leader where possible ... each retry is faster."

use crate::common::lab::{Lab, m};
use bytes::Bytes;
use std::time::Duration;
use synod_log::value::{Append, Operation};
use synod_paxos::messages::{HeartbeatReply, LearnRequest, Window};
use synod_paxos::{Message, Slot};

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);
const LARGE_ENTRY_BYTES: usize = 1_000_000;

/// Appends entries of `size` bytes at the leader, each in its own slot. All members but `without` get them.
fn append_entries(lab: &mut Lab, requests: std::ops::Range<u64>, size: usize, without: u64) {
    for request in requests {
        let append = Append::plain(vec![Bytes::from(vec![7; size])]);
        lab.submit(1, request, Operation::Append(append));
        lab.settle_without(without);
    }
}

/// Delivers all messages except those to `without`. Wherever members report their load, that of `busy` is set
/// high. Returns the members that were asked for records, in order.
fn settle_with_load(lab: &mut Lab, busy: u64, without: Option<u64>) -> Vec<u64> {
    let mut requests = Vec::new();
    loop {
        lab.running().into_iter().for_each(|n| lab.sync(n));
        lab.messages.retain(|incoming| Some(incoming.to.0) != without);
        for incoming in &mut lab.messages {
            match &mut incoming.message {
                Message::HeartbeatReply(HeartbeatReply { load, .. }) => {
                    *load = if incoming.from == m(busy) { 2 } else { 1 }
                }
                Message::LearnRequest(_) => requests.push(incoming.to.0),
                _ => {}
            }
        }
        if !lab.deliver(|_| true) {
            requests.dedup();
            return requests;
        }
    }
}

/// "off the leader where possible": the member with the lowest load, as each reports it to the leader.
#[test]
fn lagging_member_fetches_from_the_least_loaded_peer() {
    for (busy, idle) in [(2, 3), (3, 2)] {
        let mut lab = Lab::with_leader(4);
        lab.disconnect(4);
        append_entries(&mut lab, 1..100, 10, 4);
        // The leader learns how far and how busy the others are.
        for _ in 0..2 {
            lab.advance(HEARTBEAT_INTERVAL);
            settle_with_load(&mut lab, busy, Some(4));
        }
        lab.connect(4);
        let mut requests = Vec::new();
        for _ in 0..5 {
            lab.advance(HEARTBEAT_INTERVAL);
            requests.extend(settle_with_load(&mut lab, busy, None));
        }
        assert_eq!(lab.status(4).chosen_through, lab.status(1).chosen_through);
        assert_eq!(requests, [idle]);
    }
}

/// Number of messages with records that were sent to one member since the message queue was emptied.
fn count_served_messages(lab: &mut Lab) -> usize {
    let count = lab.count_messages(|message| matches!(message, Message::Learned(_)));
    lab.messages.clear();
    count
}

/// Member 3 asks for records from `from` on. Each request has another position, since it has received the
/// earlier ones.
fn request_records(lab: &mut Lab, from: u64, retries: u32) {
    let message = Message::LearnRequest(LearnRequest {
        from: Slot(from),
        through: Slot(40),
        retries,
        window: Window::default(),
    });

    crate::common::lab::inject(lab, 3, 2, message);
}

/// "rate-limited", and only while appends continue.
#[test]
fn catch_up_is_rate_limited_during_appends() {
    let mut lab = Lab::with_leader(3);
    lab.chunk_records = 1;
    lab.disconnect(3);
    lab.advance(Duration::from_millis(1));
    lab.settle_without(3);
    append_entries(&mut lab, 1..4, LARGE_ENTRY_BYTES, 3);
    lab.connect(3);
    lab.settle_without(3);
    lab.messages.clear();
    request_records(&mut lab, 2, 0);
    assert_eq!(count_served_messages(&mut lab), 1, "the first is served at once");
    for _ in 0..3 {
        request_records(&mut lab, 3, 0);
    }
    assert_eq!(count_served_messages(&mut lab), 0, "the next one waits");
    let due = lab.member(2).node.next_deadline().unwrap();
    assert!(due > lab.now && due.since(lab.now) < HEARTBEAT_INTERVAL / 2, "{due:?}");
    lab.advance(due.since(lab.now));
    assert_eq!(
        count_served_messages(&mut lab),
        1,
        "three requests get one response, when the rate limit allows"
    );
    // No more appends.
    for _ in 0..3 {
        lab.advance(HEARTBEAT_INTERVAL);
    }
    lab.messages.clear();
    for turn in 0..9 {
        request_records(&mut lab, 2 + turn % 2, 0);
        assert_eq!(count_served_messages(&mut lab), 1);
    }
}

/// "each retry is faster".
#[test]
fn rate_limit_rises_for_a_member_that_lags_again() {
    let wait = |retries: u32| {
        let mut lab = Lab::with_leader(3);
        lab.chunk_records = 1;
        lab.disconnect(3);
        append_entries(&mut lab, 1..4, LARGE_ENTRY_BYTES, 3);
        lab.connect(3);
        lab.settle_without(3);
        lab.messages.clear();
        let began = lab.now;
        for turn in 0..20 {
            request_records(&mut lab, 2 + turn % 2, retries);
            while count_served_messages(&mut lab) == 0 {
                let due = lab.member(2).node.next_deadline().unwrap();
                lab.advance(due.since(lab.now));
            }
            // Appends continue.
            append_entries(&mut lab, 100..101, 10, 3);
        }
        lab.now.since(began)
    };
    let waits: Vec<Duration> = (0..4).map(wait).collect();
    assert!(waits.windows(2).all(|pair| pair[1] < pair[0]), "{waits:?}");
}

/// A member that catches up requests no more than its disk can write, so its memory is bounded however fast
/// others are.
#[test]
fn slow_disk_throttles_catch_up_requests() {
    let mut lab = Lab::with_leader(3);
    lab.chunk_records = 1;
    lab.disconnect(3);
    append_entries(&mut lab, 1..41, LARGE_ENTRY_BYTES, 3);
    lab.connect(3);
    lab.settle();
    let rounds = |lab: &mut Lab, disk: bool| {
        for _ in 0..10 {
            lab.advance(HEARTBEAT_INTERVAL);
            loop {
                [1, 2].into_iter().for_each(|n| lab.sync(n));
                if disk {
                    lab.sync(3);
                }
                if !lab.deliver(|_| true) {
                    break;
                }
            }
        }
    };
    let before = lab.status(3).chosen_through.0;
    rounds(&mut lab, false);
    let taken = lab.status(3).chosen_through.0 - before;
    assert!((10..25).contains(&taken), "{taken} records of 1 MB");
    rounds(&mut lab, true);
    assert_eq!(lab.status(3).chosen_through, lab.status(1).chosen_through);
}

//! Memory bounds hold for small items, too: each counts for more than its payload (docs: reference/reliability.md, "Bounds").

use super::append;
use crate::common::lab::{Lab, m};
use bytes::Bytes;
use std::time::Duration;
use synod_log::limits;
use synod_log::value::{Append, Operation, SessionOperation};
use synod_paxos::{Input, Output, Rejection, RequestId, Write, bounds};

fn request(request: u64, append: Append) -> Input {
    Input::Command { request: RequestId(request), operation: Operation::Append(append) }
}

/// Delivers everything, while only the disks of `working` complete their writes.
fn run(lab: &mut Lab, working: &[u64]) {
    loop {
        working.iter().for_each(|n| lab.sync(*n));
        if !lab.deliver(|_| true) && working.iter().all(|n| lab.member(*n).writes.is_empty()) {
            break;
        }
    }
    lab.log.clear();
}

/// Lets all disks work, and checks that member 3 catches up.
fn assert_catches_up(lab: &mut Lab) {
    lab.chunk_records = 1_000;
    lab.run_for(Duration::from_secs(5));
    assert_eq!(lab.status(3).chain, lab.status(1).chain);
}

/// A waiting write of one small record takes about 2 KiB.
#[test]
fn hung_disk_bounds_the_number_of_small_writes() {
    let mut lab = Lab::with_leader(3);
    let most = bounds::ACCEPT_BACKLOG_BYTES / 2_048;
    for number in 0..most as u64 + 2_000 {
        lab.input(1, append(number, None, "0123456789"));
        run(&mut lab, &[1, 2]);
    }
    let waiting = lab.member(3).writes.len();
    assert!((most / 2..=most).contains(&waiting), "{waiting} writes wait");
    assert_catches_up(&mut lab);
}

/// An applied entry stays in memory until its record is durable, and an empty one takes 64 bytes there.
#[test]
fn hung_disk_bounds_the_number_of_empty_entries() {
    let mut lab = Lab::with_leader(3);
    for number in 0..200 {
        lab.input(1, request(number, Append::plain(vec![Bytes::new(); limits::BATCH_ENTRIES])));
        run(&mut lab, &[1, 2]);
        (1..=3).for_each(|n| lab.member(n).applied.clear());
    }
    let applied = lab.status(3).last_index.0 as usize;
    assert!(applied * 64 <= bounds::ACCEPT_BACKLOG_BYTES, "{applied} entries are in memory");
}

/// A snapshot point is a value of two bytes, and its write has the whole replicated state.
#[test]
fn hung_disk_bounds_the_snapshots_that_wait() {
    let mut lab = Lab::new(3, |_, disk| {
        disk.genesis.iter_mut().for_each(|genesis| genesis.settings.retention.entries = Some(4));
    });
    lab.elect(1);
    let now = lab.now;
    // Sessions make the state large.
    for number in 0..90_000 {
        let session = synod_log::SessionId(u64::MAX - number);
        let (request, operation) =
            (RequestId(1 << 20 | number), Operation::Session(SessionOperation::OpenAs { session }));
        lab.member(1).node.handle(now, Input::Command { request, operation });
    }
    lab.drain_outputs(1);
    lab.settle();
    for number in 10_000..10_100 {
        lab.input(1, append(number, None, "x"));
        lab.advance(Duration::from_millis(100));
        run(&mut lab, &[1, 2]);
    }
    let size = |write: &Write| match write {
        Write::Snapshot { state, .. } | Write::System { state, .. } => state.len(),
        _ => 0,
    };
    let one = lab.member(3).node.system().unwrap().encode().len();
    let waiting: usize = lab.member(3).writes.iter().flat_map(|batch| batch.writes()).map(size).sum();
    assert!(one > 1 << 20 && waiting <= bounds::ACCEPT_BACKLOG_BYTES + 4 * one, "{waiting} bytes wait");
    assert_catches_up(&mut lab);
}

/// With both followers' disks hung, the leader retries its Accepts without end. Each response waits for the disk.
#[test]
fn hung_disk_bounds_the_responses_to_retries() {
    let mut lab = Lab::with_leader(3);
    lab.input(1, append(1, None, "x"));
    let accept = lab.messages.iter().find(|incoming| incoming.to == m(3)).unwrap().clone();
    let most = bounds::ACCEPT_BACKLOG_BYTES / 1_024;
    (0..2 * most).for_each(|_| lab.input(3, Input::Message(accept.clone())));
    let waiting = lab.member(3).writes.len();
    assert!((2..=most).contains(&waiting), "{waiting} writes wait");
}

#[test]
fn leaders_queue_bounds_requests_without_a_payload() {
    let mut lab = Lab::with_leader(3);
    // The leader forms no further batch until this one is on its disk.
    lab.input(1, append(0, None, "x"));
    for number in 1..=300 {
        lab.input(1, request(number, Append::plain(vec![Bytes::new(); limits::BATCH_ENTRIES])));
    }
    let rejected =
        |o: &&Output| matches!(o, Output::CommandReply { outcome: Err(Rejection::Backpressure), .. });
    let queued = 300 - lab.member(1).outputs.iter().filter(rejected).count();
    assert!(queued > 200 && queued * limits::BATCH_ENTRIES * 64 <= 64 << 20, "{queued} are queued");
}

/// Each forwarded request is a message in the transport's queue.
#[test]
fn forwarding_bounds_the_number_of_small_requests() {
    let mut lab = Lab::with_leader(3);
    (0..20_000).for_each(|number| lab.input(2, append(number, None, "x")));
    let sent = lab.messages.len();
    assert!(sent > 8_000 && sent * 512 <= bounds::PIPELINE_BYTES, "{sent} are in flight");
}

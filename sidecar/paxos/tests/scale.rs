//! The work of the consensus loop grows in proportion to the number of waiting requests (docs: reference/reliability.md,
//! "Bounds").
//!
//! Callgrind counts the instructions of each scenario at two sizes. Unlike a duration, the count is the same on a busy
//! machine.

use crate::common::lab::{Lab, m};
use bytes::Bytes;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use synod_log::value::{Append, Operation};
use synod_paxos::{Consistency, Input, Message, Output, RequestId};

/// The number of requests in a scenario, if it is not [`SMALL`].
const SIZE: &str = "SYNOD_SCALE";
const SMALL: u64 = 1_000;
/// Four times the requests may take this many times the instructions. Quadratic work tends to 16.
const MAX_GROWTH: f64 = 4.5;

fn size() -> u64 {
    std::env::var(SIZE).map_or(SMALL, |text| text.parse().unwrap())
}

fn append(request: u64) -> Input {
    let operation = Operation::Append(Append::plain(vec![Bytes::from_static(b"x")]));
    Input::Command { request: RequestId(request), operation }
}

fn read(request: u64) -> Input {
    Input::Read { request: RequestId(request), consistency: Consistency::Linearizable }
}

fn cancel(request: u64) -> Input {
    Input::Cancel(RequestId(request))
}

/// Passes one input for each request to a member, in one iteration of its loop.
fn submit(lab: &mut Lab, n: u64, requests: impl Iterator<Item = u64>, input: fn(u64) -> Input) {
    let now = lab.now;
    requests.for_each(|request| lab.member(n).node.handle(now, input(request)));
    lab.drain_outputs(n);
}

fn count_responses(lab: &mut Lab, n: u64) -> u64 {
    let is_response =
        |output: &&Output| matches!(output, Output::CommandReply { .. } | Output::ReadReady { .. });
    lab.member(n).outputs.iter().filter(is_response).count() as u64
}

#[test]
fn appends_time_out_without_a_leader() {
    let mut lab = Lab::new(3, |_, _| {});
    submit(&mut lab, 1, 0..size(), append);
    submit(&mut lab, 1, 0..size(), cancel);
    assert_eq!(count_responses(&mut lab, 1), size());
}

#[test]
fn appends_time_out_in_the_leaders_queue() {
    let mut lab = Lab::with_leader(3);
    // The leader forms no further batch until this one is on its disk.
    lab.input(1, append(size()));
    submit(&mut lab, 1, 0..size(), append);
    submit(&mut lab, 1, (0..size()).rev(), cancel);
    assert_eq!(count_responses(&mut lab, 1), size());
    lab.settle();
    assert_eq!(lab.status(1).last_index.0, 1, "no cancelled append is proposed");
}

#[test]
fn forwarded_appends_time_out_and_are_chosen() {
    let mut lab = Lab::with_leader(3);
    submit(&mut lab, 2, 0..size(), append);
    submit(&mut lab, 2, 0..size(), cancel);
    lab.settle();
    assert_eq!((count_responses(&mut lab, 2), lab.status(1).last_index.0), (size(), size()));
}

#[test]
fn reads_time_out_without_a_leader() {
    let mut lab = Lab::new(3, |_, _| {});
    submit(&mut lab, 1, 0..size(), read);
    submit(&mut lab, 1, 0..size(), cancel);
    assert_eq!(count_responses(&mut lab, 1), size());
}

/// The leader remembers the heartbeats of one election timeout, and each read has its own.
#[test]
fn reads_take_a_heartbeat_round_each() {
    let mut lab = Lab::new(3, |_, disk| disk.genesis.iter_mut().for_each(|g| g.settings.leases = false));
    lab.elect(1);
    for request in 0..size() {
        lab.advance(Duration::from_micros(1));
        lab.input(1, read(request));
        assert_eq!(lab.count_messages(|message| matches!(message, Message::Heartbeat(_))), 2);
        lab.messages.retain(|incoming| incoming.to == m(2));
        while lab.deliver(|_| true) {}
    }
    assert_eq!(count_responses(&mut lab, 1), size());
}

/// The instructions of a scenario with `size` requests.
fn count_instructions(scenario: &str, size: u64) -> f64 {
    let finder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../member/tests/instructions/valgrind");
    let found = Command::new(finder).output().unwrap();
    assert!(found.status.success(), "valgrind is missing: {}", String::from_utf8_lossy(&found.stderr));
    let output = Command::new(String::from_utf8(found.stdout).unwrap().trim())
        .args(["--tool=callgrind", "--callgrind-out-file=/dev/null"])
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", &format!("scale::{scenario}"), "--test-threads=1"])
        .env(SIZE, size.to_string())
        .output()
        .unwrap();
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(stdout.contains(" 1 passed"), "{stdout}{stderr}");
    let (_, count) = stderr.lines().find_map(|line| line.split_once("Collected :")).unwrap();
    count.trim().parse().unwrap()
}

#[test]
#[ignore = "suite: process"]
fn work_is_linear_in_the_number_of_requests() {
    let growth = [
        "appends_time_out_without_a_leader",
        "appends_time_out_in_the_leaders_queue",
        "forwarded_appends_time_out_and_are_chosen",
        "reads_time_out_without_a_leader",
        "reads_take_a_heartbeat_round_each",
    ]
    .map(|scenario| {
        (scenario, count_instructions(scenario, 4 * SMALL) / count_instructions(scenario, SMALL))
    });
    println!("{growth:#.1?}");
    assert!(growth.iter().all(|(_, times)| *times <= MAX_GROWTH), "{growth:#.1?}");
}

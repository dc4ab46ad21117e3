//! Links with a rate of 1 MB/s: everything is delivered at that rate, and nothing is sent twice (docs:
//! reference/reliability.md, "Slow links").

use super::batch;
use crate::common::lab::{Lab, accepted, ballot, m};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::time::Duration;
use synod_log::value::{Append, Operation, Value};
use synod_paxos::messages::Lane;
use synod_paxos::status::Role;
use synod_paxos::{Incoming, Input, Instant, MemberId, Output};

const MEGABYTE: usize = 1_000_000;
/// Bytes per second, in each direction between two members.
const LINK_BYTES_PER_SECOND: u64 = 1_000_000;
const NEAR: Duration = Duration::from_millis(1);

/// Directed links with a limited rate. Small messages have a separate stream.
#[derive(Default)]
struct Links {
    busy: BTreeMap<(MemberId, MemberId), Instant>,
    in_flight: Vec<(Instant, Incoming)>,
    sent: BTreeMap<(MemberId, MemberId), usize>,
}

impl Links {
    fn take(&mut self, lab: &mut Lab) {
        while let Some(messages) = lab.messages.pop_front() {
            let link = (messages.from, messages.to);
            let bytes = messages.message.value_bytes();
            *self.sent.entry(link).or_default() += bytes;
            let at = if messages.message.lane() == Lane::Control {
                lab.now
            } else {
                let busy = self.busy.entry(link).or_insert(lab.now);
                *busy = (*busy)
                    .max(lab.now)
                    .after(Duration::from_nanos(bytes as u64 * 1_000_000_000 / LINK_BYTES_PER_SECOND));
                *busy
            };
            self.in_flight.push((at.after(NEAR), messages));
        }
    }

    /// Lets time pass in steps of a millisecond until `done`; disks sync at once. Returns the time that it
    /// took.
    fn run(&mut self, lab: &mut Lab, longest: Duration, done: impl Fn(&mut Lab) -> bool) -> Duration {
        let began = lab.now;
        while !done(lab) {
            assert!(lab.now.since(began) < longest, "not done after {longest:?}: {:?}", self.sent);
            lab.running().into_iter().for_each(|n| lab.sync(n));
            self.take(lab);
            let (due, later) =
                std::mem::take(&mut self.in_flight).into_iter().partition(|(at, _)| *at <= lab.now);
            self.in_flight = later;
            for (_, messages) in due {
                lab.input(messages.to.0, Input::Message(messages));
            }
            lab.log.clear();
            self.take(lab);
            lab.advance(Duration::from_millis(1));
        }
        lab.now.since(began)
    }

    fn total_sent(&self) -> usize {
        self.sent.values().sum()
    }
}

/// 32 appends of 1 MB at once at a follower: each crosses three links, once. Before the bytes in flight were
/// limited, 17 to 22 bytes were sent for each acknowledged one.
#[test]
fn appends_saturate_a_slow_link() {
    let mut lab = Lab::with_leader(3);
    lab.log.clear();
    for request in 1..=32 {
        let append = Append::plain(vec![Bytes::from(vec![7; MEGABYTE])]);
        lab.submit(2, request, Operation::Append(append));
    }
    let mut links = Links::default();
    let answered = |lab: &mut Lab| {
        let replies =
            lab.member(2).outputs.iter().filter(|o| matches!(o, Output::CommandReply { outcome: Ok(_), .. }));
        replies.count() == 32
    };
    let took = links.run(&mut lab, Duration::from_secs(120), answered);
    let floor = 3 * 32 * MEGABYTE;
    let sent = links.total_sent();
    assert!(sent <= floor + floor / 10, "{sent} bytes were sent where {floor} do: {:?}", links.sent);
    // The first crosses the link to the leader; then all of them go to a quorum, one after the other.
    assert!(took <= Duration::from_secs(40), "{took:?}");
    assert_eq!(lab.status(1).promised, ballot(1, 1), "one leader all along");
}

/// The other follower completes each quorum, so only the pipeline's limit keeps Accepts from piling up on a stalled link.
#[test]
fn stalled_link_gets_a_bounded_number_of_bytes() {
    let mut lab = Lab::with_leader(3);
    for request in 1..=32 {
        lab.submit(1, request, Operation::Append(Append::plain(vec![Bytes::from(vec![7; MEGABYTE])])));
        for member in [1, 2, 1, 2] {
            lab.sync(member);
            while lab.deliver(|incoming| incoming.to != m(3)) {}
        }
        lab.log.clear();
    }
    assert_eq!(lab.member(1).node.system().unwrap().last_index().0, 32);
    let stalled: usize = lab.messages.iter().map(|incoming| incoming.message.value_bytes()).sum();
    assert!((MEGABYTE..=synod_paxos::bounds::PIPELINE_BYTES).contains(&stalled), "{stalled} bytes");
}

/// An election with 64 undecided records of 1 MB: each voter's promise crosses its link once, no other member
/// campaigns meanwhile, and then each record is proposed again once to each follower.
#[test]
fn candidate_wins_despite_a_long_backlog() {
    let large = || {
        let Value::Batch { ballot, advance, time, mut commands } = batch("x", 1, 3) else {
            unreachable!("it is one")
        };
        commands[0].operation = Operation::Append(Append::plain(vec![Bytes::from(vec![7; MEGABYTE])]));
        Value::Batch { ballot, advance, time, commands }
    };
    let mut lab = Lab::new(3, |member, disk| {
        disk.promised = ballot(1, 3);
        if member != m(1) {
            let records = (1..=64).map(|slot| accepted(slot, ballot(1, 3), &large()));
            disk.records = records.map(|record| (record.slot, record)).collect();
        }
    });
    lab.chunk_records = 1;
    lab.campaign(1);
    // Until the others have promised, so that no other member campaigns at once.
    for n in [2, 1, 2, 3] {
        lab.sync(n);
        while lab.deliver(|i| i.message.lane() == Lane::Control) {}
    }
    let mut links = Links::default();
    let took = links.run(&mut lab, Duration::from_secs(600), |lab| lab.status(1).role == Role::Leader);
    assert_eq!(lab.status(1).promised, ballot(2, 1), "by its first candidacy");
    // Two promises, of which one is needed, and then an Accept for each of two followers.
    let floor = 4 * 64 * MEGABYTE;
    let sent = links.total_sent();
    assert!(sent <= floor + floor / 10, "{sent} bytes were sent where {floor} do: {:?}", links.sent);
    assert!(took <= Duration::from_secs(160), "{took:?}");
}

/// A member that missed 40 MB learns them over such a link, each part once.
#[test]
fn catch_up_saturates_a_slow_link() {
    let mut lab = Lab::new(3, |_, _| {});
    lab.chunk_records = 1;
    lab.elect(1);
    for other in [1, 2] {
        lab.input(other, Input::PeerDisconnected(m(3)));
        lab.input(3, Input::PeerDisconnected(m(other)));
    }
    for request in 1..=40 {
        let append = Append::plain(vec![Bytes::from(vec![7; MEGABYTE])]);
        lab.submit(1, request, Operation::Append(append));
        lab.settle_without(3);
        lab.log.clear();
    }
    lab.connect(3);
    let mut links = Links::default();
    let target = lab.status(1).applied;
    links.run(&mut lab, Duration::from_secs(120), |lab| lab.status(3).applied >= target);
    let floor = 40 * MEGABYTE;
    let sent = links.total_sent();
    // The size of the first part is unknown until it arrives, so another member may be asked for it as well.
    assert!(sent <= floor + floor / 10, "{sent} bytes were sent where {floor} do: {:?}", links.sent);
}

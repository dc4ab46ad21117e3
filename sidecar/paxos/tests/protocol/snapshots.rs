//! docs: design/protocol.md, "Snapshots, checkpoints, trim".

use super::append;
use crate::common::lab::{CLUSTER, Lab, accepted, ballot, inject, m};
use std::time::Duration;
use synod_log::Reply;
use synod_log::membership::{Change, ConfigurationEntry};
use synod_log::value::{
    Append, Checkpoint, CheckpointOperation, ConsumerOperation, Identity, Operation, SessionOperation, Value,
};
use synod_paxos::messages::{Accept, SnapshotChunk, SnapshotRequest};
use synod_paxos::{Digest, Incoming, Index, Input, Message, Output, Rejection, RequestId, SessionId, Slot};

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);

/// Returns three members that retain 4 entries; the first leads.
pub(crate) fn lab_with_retention() -> Lab {
    Lab::with_settings(3, |settings| settings.retention.entries = Some(4))
}

pub(crate) fn run_heartbeat(lab: &mut Lab, without: Option<u64>) {
    lab.advance(HEARTBEAT_INTERVAL);
    match without {
        Some(n) => lab.settle_without(n),
        None => lab.settle(),
    }
}

/// Appends entries, each in its own slot and followed by a heartbeat.
pub(crate) fn append_entries(lab: &mut Lab, requests: std::ops::Range<u64>, without: Option<u64>) {
    for request in requests {
        lab.input(1, append(request, None, "entry"));
        match without {
            Some(n) => lab.settle_without(n),
            None => lab.settle(),
        }
        run_heartbeat(lab, without);
    }
}

/// Retention through the log: all members delete the same records, and each only those that its own durable
/// snapshot covers.
#[test]
fn trim_needs_a_snapshot_on_a_quorum_of_disks() {
    let mut lab = lab_with_retention();
    append_entries(&mut lab, 1..40, None);
    (0..3).for_each(|_| run_heartbeat(&mut lab, None));
    for n in 1..=3 {
        let status = lab.status(n);
        assert!(status.trim_through > Slot(0), "{n} has trimmed");
        assert!(status.last_index.0 - status.first_index.0 + 1 >= 4, "four entries stay at least");
        let disk = &lab.member(n).disk;
        assert!(disk.snapshots.contains_key(&disk.trim_through));
        assert!(disk.records.keys().all(|slot| *slot > disk.trim_through));
    }
    let trims: Vec<Slot> = (1..=3).map(|n| lab.member(n).disk.trim_through).collect();
    assert!(trims.iter().all(|trim| *trim == trims[0]), "{trims:?}");
    let snapshots: Vec<_> = (1..=3).map(|n| lab.member(n).disk.snapshots[&trims[0]].clone()).collect();
    assert!(snapshots.iter().all(|snapshot| *snapshot == snapshots[0]), "the same bytes on every member");
}

/// "past only what ... the slowest registered consumer ... allow".
#[test]
fn consumer_blocks_a_trim() {
    let mut lab = lab_with_retention();
    append_entries(&mut lab, 1..6, None);
    let consumer =
        |index| Operation::Consumer(ConsumerOperation::Set { name: "reader".into(), index: Index(index) });
    let standing = lab.status(1).first_index;
    lab.submit(1, 90, consumer(standing.0));
    lab.settle();
    append_entries(&mut lab, 100..140, None);
    assert!(lab.status(1).first_index <= standing.next(), "{:?}", lab.status(1).first_index);
    let end = lab.status(1).last_index;
    lab.submit(1, 91, consumer(end.0));
    lab.settle();
    append_entries(&mut lab, 140..150, None);
    assert!(lab.status(1).first_index > standing.plus(20));
    // A trim past the consumer has no effect, even if a leader proposes it.
    let system = lab.member(1).node.system().unwrap().clone();
    let mut state = system.clone();
    state.tamper().consumers.tamper().0.insert("slow".into(), Index(0));
    let through = state.trimming().points.last().map(|point| point.slot).unwrap();
    let slot = state.applied().next();
    state.apply(slot, &Value::Trim { through }.encode()).unwrap();
    assert_eq!(state.trimming().base, system.trimming().base);
}

/// docs: design/storage.md, "A full disk": a log without a retention also has snapshot points, so that a lower retention can
/// free space at once.
#[test]
fn log_without_retention_has_snapshot_points() {
    let mut lab = Lab::with_leader(3);
    let payload = bytes::Bytes::from(vec![7; 1 << 20]);
    let entries = |lab: &mut Lab, requests: std::ops::Range<u64>| {
        for request in requests {
            let operation = Operation::Append(Append::plain(vec![payload.clone()]));
            lab.submit(1, request, operation);
            lab.settle();
            run_heartbeat(lab, None);
        }
    };
    entries(&mut lab, 0..60);
    assert!(
        lab.member(1).node.system().unwrap().trimming().points.is_empty(),
        "a small log gets no snapshot point"
    );
    entries(&mut lab, 60..72);
    let snapshot_points: Vec<u64> =
        lab.member(1).node.system().unwrap().trimming().points.iter().map(|point| point.index.0).collect();
    assert_eq!(snapshot_points.len(), 1, "{snapshot_points:?}");
    assert_eq!(lab.status(1).trim_through, Slot(0), "a snapshot point alone trims nothing");
    let mut settings = *lab.member(1).node.system().unwrap().settings();
    settings.retention.bytes = Some(5 << 20);
    let operation = Operation::ChangeSettings { expected_version: settings.version, settings };
    lab.submit(1, 900, operation);
    lab.settle();
    (0..4).for_each(|_| run_heartbeat(&mut lab, None));
    for n in 1..=3 {
        assert_eq!(
            lab.status(n).first_index.0,
            snapshot_points[0] + 1,
            "{n} has trimmed to the snapshot point"
        );
    }
}

/// docs: reference/api.md, "Consumers": a late advance does not restore a removed consumer, which would prevent
/// trims forever, since no owner would move it.
#[test]
fn removed_consumer_cannot_be_advanced() {
    let mut lab = lab_with_retention();
    append_entries(&mut lab, 1..4, None);
    let name = || "reader".to_owned();
    let mut command = |request, operation| {
        lab.submit(1, request, operation);
        lab.settle();
        lab.member(1).outputs.iter().rev().find_map(|output| match output {
            Output::CommandReply { request: of, outcome } if *of == RequestId(request) => {
                Some(outcome.clone())
            }
            _ => None,
        })
    };
    let set =
        |reply: Option<Result<Reply, Rejection>>| matches!(reply, Some(Ok(Reply::ConsumerSet(Index(2)))));
    command(90, Operation::Consumer(ConsumerOperation::Set { name: name(), index: Index(1) }));
    assert!(set(command(
        91,
        Operation::Consumer(ConsumerOperation::Advance { name: name(), index: Index(2) })
    )));
    command(92, Operation::Consumer(ConsumerOperation::Remove { name: name() }));
    let late = command(93, Operation::Consumer(ConsumerOperation::Advance { name: name(), index: Index(3) }));
    let unknown = synod_log::state_machine::ApplyError::NoSuchConsumer { name: name() };
    assert_eq!(late, Some(Err(Rejection::State(unknown))));
    assert!(lab.member(1).node.system().unwrap().consumers().positions().is_empty());
}

/// "The application may save a checkpoint ... for an index it has applied; above that it is refused". The log
/// is not trimmed past the checkpoint, so that a late application finds the entries after it.
#[test]
fn checkpoint_needs_an_applied_index_and_blocks_a_trim() {
    let mut lab = lab_with_retention();
    append_entries(&mut lab, 1..6, None);
    let save = |lab: &mut Lab, request: u64, index: u64| {
        let checkpoint = Checkpoint { index: Index(index), length: 1, digest: Digest([1; 32]) };
        let operation = Operation::Checkpoint(CheckpointOperation::Save { name: "app".into(), checkpoint });
        lab.submit(1, request, operation);
        lab.settle();
        let response = lab.member(1).outputs.iter().find_map(|output| match output {
            Output::CommandReply { request: of, outcome } if of.0 == request => Some(outcome.clone()),
            _ => None,
        });
        response.unwrap()
    };
    assert!(save(&mut lab, 90, 99).is_err());
    let standing = lab.status(1).last_index;
    assert_eq!(save(&mut lab, 91, standing.0), Ok(Reply::CheckpointSaved));
    append_entries(&mut lab, 100..130, None);
    assert!(lab.status(1).first_index <= standing.next());
    let end = lab.status(1).last_index;
    assert_eq!(save(&mut lab, 92, end.0), Ok(Reply::CheckpointSaved));
    append_entries(&mut lab, 130..140, None);
    assert!(lab.status(1).first_index > standing.plus(10));
}

/// A member that was away for longer than the log is retained installs a snapshot, then fetches the rest of the log. Its
/// state is then the same as that of the others.
#[test]
fn member_behind_the_trim_installs_a_snapshot() {
    let mut lab = lab_with_retention();
    append_entries(&mut lab, 1..4, None);
    lab.disconnect(3);
    append_entries(&mut lab, 4..60, Some(3));
    assert!(lab.status(1).trim_through > lab.status(3).chosen_through, "it is needed");
    let promised = lab.status(3).promised;
    lab.connect(3);
    lab.settle();
    for _ in 0..8 {
        run_heartbeat(&mut lab, None);
    }
    let installed = lab.member(3).outputs.iter().any(|o| matches!(o, Output::Installed { .. }));
    assert!(installed);
    let (leader, joined) = (lab.status(1), lab.status(3));
    assert_eq!((joined.applied, joined.chain), (leader.applied, leader.chain));
    assert_eq!(joined.promised, promised);
    // It also restarts from its snapshot.
    lab.crash(3);
    lab.restart(3);
    lab.settle();
    assert_eq!(lab.status(3).applied, leader.applied);
}

/// "Resumable by (digest, offset)": after a restart, the receiver does not fetch parts again that are on its
/// disk.
#[test]
fn snapshot_fetch_resumes_after_a_restart() {
    let mut lab = lab_with_retention();
    append_entries(&mut lab, 1..4, None);
    lab.disconnect(3);
    append_entries(&mut lab, 4..60, Some(3));
    let slot = lab.member(1).disk.trim_through;
    let state = lab.member(1).disk.snapshots[&slot].clone();
    let (total, digest) = (state.len() as u64, xxhash_rust::xxh3::xxh3_128(&state));
    let (first, second) = (0..state.len() / 4, state.len() / 4..state.len() / 2);
    for part in [first.clone(), first, second.clone()] {
        let (offset, bytes) = (part.start as u64, state.slice(part));
        let message = SnapshotChunk { slot, total, digest, offset, bytes };
        inject(&mut lab, 1, 3, message);
        lab.settle_without(3);
    }
    assert_eq!(lab.member(3).disk.fetched.len(), 2, "what came twice is there once");
    lab.crash(3);
    lab.log.clear();
    lab.restart(3);
    lab.settle();
    (0..8).for_each(|_| run_heartbeat(&mut lab, None));
    let requests: Vec<&String> = lab.log.iter().filter(|line| line.contains("from byte")).collect();
    assert!(
        requests.iter().all(|line| line.contains(&format!("{slot:?} from byte {}", second.end))),
        "{requests:?}"
    );
    assert!(!requests.is_empty());
    assert_eq!(lab.status(3).applied, lab.status(1).applied);
    assert!(lab.member(3).disk.fetched.is_empty(), "what is installed is not stored twice");
}

/// A partly fetched snapshot that no member has any more is abandoned for an available one, even if that is
/// older.
#[test]
fn snapshot_fetch_without_a_source_is_abandoned() {
    let mut lab = lab_with_retention();
    append_entries(&mut lab, 1..4, None);
    lab.disconnect(3);
    append_entries(&mut lab, 4..60, Some(3));
    let slot = lab.member(1).disk.trim_through.plus(100);
    let message = SnapshotChunk { slot, total: 9, digest: 9, offset: 0, bytes: "begun".into() };
    inject(&mut lab, 1, 3, message);
    lab.settle_without(3);
    lab.crash(3);
    lab.restart(3);
    assert_eq!(lab.member(3).disk.fetched.len(), 1);
    for _ in 0..40 {
        lab.advance(HEARTBEAT_INTERVAL);
        lab.settle();
    }
    assert_eq!(lab.status(3).applied, lab.status(1).applied);
    assert!(lab.member(3).disk.fetched.is_empty());
}

/// Each lost part doubles the time that a large message may take, and the parts that arrive in time must undo that.
#[test]
fn snapshot_fetch_waits_no_longer_after_each_lost_part() {
    const PART_BYTES: u64 = 256 << 10;
    let mut lab = lab_with_retention();
    append_entries(&mut lab, 1..4, None);
    lab.disconnect(3);
    append_entries(&mut lab, 4..60, Some(3));
    lab.connect(3);
    let is_part = |incoming: &Incoming| matches!(incoming.message, Message::SnapshotChunk(_));
    let (slot, mut offset) = (lab.member(1).disk.trim_through, 0);
    let mut waits = Vec::new();
    for _ in 0..4 {
        for _ in 0..2 {
            let bytes = vec![0; PART_BYTES as usize].into();
            inject(&mut lab, 1, 3, SnapshotChunk { slot, total: 10 * PART_BYTES, digest: 9, offset, bytes });
            lab.settle_losing(is_part);
            offset += PART_BYTES;
        }
        lab.log.clear();
        let has_asked_again = |_: &u32| {
            lab.advance(HEARTBEAT_INTERVAL);
            lab.settle_losing(is_part);
            lab.log.iter().any(|line| line.contains(&format!("from byte {offset}")))
        };
        waits.push((1..1_000).find(has_asked_again).unwrap());
    }
    assert!(waits[0] > 5, "a part has an allowance of its own: {waits:?}");
    assert!(waits.iter().all(|wait| *wait <= waits[0] + 2), "{waits:?}");
}

/// "Install: `promised`, accepted above s, identity and incarnation are never replaced or lowered. s <= applied:
/// ignored."
#[test]
fn install_preserves_the_promise_and_later_votes() {
    let mut lab = lab_with_retention();
    append_entries(&mut lab, 1..20, None);
    let slot = lab.member(1).disk.trim_through;
    let state = lab.member(1).disk.snapshots[&slot].clone();
    let above = slot.plus(3);
    // A member that is behind the trim, has promised 7.2, and has accepted a value above the snapshot's slot.
    let mut late = Lab::new(3, |member, disk| {
        if let Some(genesis) = &mut disk.genesis {
            genesis.settings.retention.entries = Some(4);
        }
        if member == m(3) {
            disk.promised = ballot(7, 2);
            disk.records.insert(above, accepted(above.0, ballot(7, 2), &Value::NoOp));
            disk.records.insert(Slot(1), accepted(1, ballot(1, 1), &Value::NoOp));
        }
    });
    let (total, digest) = (state.len() as u64, xxhash_rust::xxh3::xxh3_128(&state));
    let chunk = SnapshotChunk { slot, total, digest, offset: 0, bytes: state.clone() };
    inject(&mut late, 1, 3, chunk.clone());
    late.settle();
    let disk = late.member(3).disk.clone();
    assert_eq!((disk.applied, disk.chosen_through, disk.trim_through), (slot, slot, slot));
    assert_eq!(disk.system, state);
    assert_eq!(disk.promised, ballot(7, 2));
    assert_eq!(disk.records.keys().copied().collect::<Vec<_>>(), [above]);
    assert_eq!(late.status(3).applied, slot);
    assert_eq!(late.member(3).node.vote(above), Some(ballot(7, 2)), "its own candidacy would report it");
    // A second snapshot, and a damaged one, change nothing.
    let written = disk.written;
    inject(&mut late, 1, 3, chunk);
    late.settle();
    assert_eq!(late.member(3).disk.written, written);
}

/// "A snapshot at s: slot, index, every configuration governing s+1 ... s+alpha, sessions, log time, consumers,
/// trim point, chain(s), format level": the installed state is exactly the original one (reference/reliability.md,
/// fault 34).
#[test]
fn installed_state_is_complete() {
    let mut lab = lab_with_retention();
    let command = |lab: &mut Lab, request, operation| {
        lab.submit(1, request, operation);
        lab.settle();
    };
    command(&mut lab, 80, Operation::Session(SessionOperation::Open));
    let session = SessionId(1);
    for sequence in 1..4 {
        let identity = Identity::Session { session, sequence, acknowledged: 0 };
        let append = Append { identity, ..Append::plain(vec!["in a session".into()]) };
        command(&mut lab, 80 + sequence, Operation::Append(append));
    }
    command(
        &mut lab,
        90,
        Operation::Consumer(ConsumerOperation::Set { name: "reader".into(), index: Index(2) }),
    );
    let mut state = lab.member(1).node.system().unwrap().clone();
    // Chosen, but not in force for another alpha slots.
    let change = Change::AddLearner { member: m(9), name: "log-9".into() };
    let entry = ConfigurationEntry { expected_version: 1, operation: [9; 16], change };
    for value in [Value::Configuration(entry), Value::SnapshotPoint] {
        let slot = state.applied().next();
        state.apply(slot, &value.encode()).unwrap();
    }
    assert!(state.configurations().latest().effective_from > state.applied().next());
    let (slot, bytes) = (state.applied(), state.encode());
    let (total, digest) = (bytes.len() as u64, xxhash_rust::xxh3::xxh3_128(&bytes));
    let mut late = lab_with_retention();
    let chunk = SnapshotChunk { slot, total, digest, offset: 0, bytes };
    inject(&mut late, 1, 3, chunk);
    assert_eq!(late.member(3).node.system(), Some(&state));
}

/// reference/reliability.md, fault 5: a damaged snapshot is rejected.
#[test]
fn a_damaged_snapshot_is_rejected() {
    let mut lab = lab_with_retention();
    append_entries(&mut lab, 1..20, None);
    let slot = lab.member(1).disk.trim_through;
    let state = lab.member(1).disk.snapshots[&slot].clone();
    let digest = xxhash_rust::xxh3::xxh3_128(&state);
    let mut late = Lab::new(3, |_, _| {});
    for at in 0..state.len() {
        let mut bytes = state.to_vec();
        bytes[at] ^= 1;
        let total = bytes.len() as u64;
        let chunk = SnapshotChunk { slot, total, digest, offset: 0, bytes: bytes.into() };
        inject(&mut late, 1, 3, chunk);
    }
    late.settle();
    assert_eq!(late.status(3).applied, Slot(0));
}

/// "Transfer: it pins entries above its slot until the receiver joins the live stream".
#[test]
fn lagging_member_delays_a_trim_within_bounds() {
    let mut lab = lab_with_retention();
    append_entries(&mut lab, 1..12, None);
    // It is connected and responds, but receives nothing of the log.
    let lag = |lab: &mut Lab, request: u64| {
        lab.input(1, append(request, None, "entry"));
        for _ in 0..3 {
            lab.advance(HEARTBEAT_INTERVAL);
            loop {
                (1..=3).for_each(|n| lab.sync(n));
                lab.messages.retain(|i| {
                    i.to != m(3)
                        || !matches!(
                            i.message,
                            Message::Accept(_) | Message::Learned(_) | Message::SnapshotChunk(_)
                        )
                });
                if !lab.deliver(|_| true) {
                    break;
                }
            }
        }
    };
    let end = lab.status(1).last_index;
    for request in 100..107 {
        lag(&mut lab, request);
        let (leader, lagging) = (lab.status(1), lab.status(3));
        assert!(leader.trim_through <= lagging.chosen_through, "held for the member that lags");
    }
    // The trim waits until the log holds twice its retention, and no longer.
    for request in 107..112 {
        lag(&mut lab, request);
    }
    let (leader, lagging) = (lab.status(1), lab.status(3));
    assert!(leader.last_index.0 - end.0 > 8);
    assert!(leader.trim_through > lagging.chosen_through);
}

/// Delivers all messages except `LeaderTransfer` and those to or from member 3. Returns how many trims were
/// proposed.
fn settle_without_third_member(lab: &mut Lab) -> usize {
    let mut trims = 0;
    loop {
        lab.running().into_iter().for_each(|n| lab.sync(n));
        lab.messages
            .retain(|i| ![i.from, i.to].contains(&m(3)) && !matches!(i.message, Message::LeaderTransfer(_)));
        trims += lab.count_messages(|message| match message {
            Message::Accept(Accept { value, .. }) => {
                matches!(Value::decode(value.clone()), Ok(Value::Trim { .. }))
            }
            _ => false,
        });
        if !lab.deliver(|_| true) {
            return trims;
        }
    }
}

/// "Transfer: it pins entries above its slot": this also applies if the trim was decided before the lagging
/// member returned and had to wait, here for a leadership transfer that no member takes (found by the simulator).
#[test]
fn delayed_trim_is_checked_again() {
    let trims_after = |appends: u64, comes_back: bool| -> usize {
        let mut lab = lab_with_retention();
        lab.disconnect(3);
        append_entries(&mut lab, 1..appends, Some(3));
        lab.input(1, append(appends, None, "entry"));
        let _ = settle_without_third_member(&mut lab);
        lab.admin(1, synod_paxos::AdminCommand::TransferLeader { cluster: CLUSTER, to: Some(m(2)) });
        lab.advance(HEARTBEAT_INTERVAL);
        assert_eq!(
            settle_without_third_member(&mut lab),
            0,
            "nothing is proposed during a leadership transfer"
        );
        if comes_back {
            lab.input(1, Input::PeerConnected(m(3)));
        }
        // Longer than the leader waits for the leadership transfer.
        let beats = (0..15).map(|_| {
            lab.advance(HEARTBEAT_INTERVAL);
            settle_without_third_member(&mut lab)
        });
        beats.sum()
    };
    let due: Vec<u64> = (1..20).filter(|appends| trims_after(*appends, false) > 0).collect();
    assert!(!due.is_empty(), "a trim waited for the end of a leadership transfer");
    for appends in due {
        let trims = trims_after(appends, true);
        // The trim does not wait for it once the log holds twice its retention.
        assert!(trims == 0 || appends > 8, "{appends}: {trims} trims");
    }
}

/// A consumer that does not advance prevents every trim. However many snapshots are then on disk, none is in
/// memory unless a peer asks for it, also after a start.
#[test]
fn snapshots_are_on_the_disk_and_not_in_memory() {
    let mut lab = lab_with_retention();
    append_entries(&mut lab, 1..10, None);
    let consumer = Operation::Consumer(ConsumerOperation::Set {
        name: "forgotten".into(),
        index: lab.status(1).first_index,
    });
    lab.submit(1, 90, consumer);
    lab.settle();
    append_entries(&mut lab, 100..200, None);
    for n in 1..=3 {
        assert!(lab.member(n).disk.snapshots.len() >= 20, "{n}: {}", lab.member(n).disk.snapshots.len());
        assert_eq!(lab.member(n).node.snapshot_bytes(), 0, "{n}");
    }
    lab.crash(2);
    lab.restart(2);
    lab.settle();
    assert_eq!(lab.member(2).node.snapshot_bytes(), 0);
    // A snapshot is in memory while it is served.
    let trim = lab.status(1).trim_through;
    let largest = lab.member(1).disk.snapshots.values().map(bytes::Bytes::len).max().unwrap();
    inject(&mut lab, 3, 1, SnapshotRequest { slot: Slot(0), offset: 0, window: Default::default() });
    assert_eq!(
        lab.count_messages(
            |m| matches!(m, Message::SnapshotChunk(SnapshotChunk { slot, .. }) if *slot == trim)
        ),
        1
    );
    assert!((1..=largest).contains(&lab.member(1).node.snapshot_bytes()));
    lab.settle();
    (0..30).for_each(|_| run_heartbeat(&mut lab, None));
    assert_eq!(lab.member(1).node.snapshot_bytes(), 0);
}

//! docs: design/recovery.md, "Disaster recovery".

use super::{append, batch, payload_texts};
use crate::common::lab::{Lab, accepted, ballot, m};
use std::collections::BTreeMap;
use synod_log::Reply;
use synod_log::membership::Change;
use synod_log::state_machine::SystemState;
use synod_log::value::{Append, Identity, Operation, SessionOperation};
use synod_paxos::recovery::{LostSlot, Plan, RecoveryError, RecoveryOptions, plan, plan_with};
use synod_paxos::status::Role;
use synod_paxos::{
    AdminCommand, ClusterId, Digest, DurableState, Index, Input, Output, Rejection, RequestId, SessionId,
    Slot,
};

const NEW_CLUSTER: ClusterId = ClusterId([8; 16]);

fn session_append(request: u64, sequence: u64, text: &'static str) -> Input {
    let identity = Identity::Session { session: SessionId(1), sequence, acknowledged: 0 };
    let append = Append { identity, ..Append::plain(vec![text.into()]) };
    Input::Command { request: RequestId(request), operation: Operation::Append(append) }
}

fn append_result(lab: &mut Lab, n: u64, request: u64) -> Option<(Index, bool)> {
    lab.member(n).outputs.iter().find_map(|output| match output {
        Output::CommandReply { request: of, outcome: Ok(Reply::Appended { first, duplicate, .. }) }
            if of.0 == request =>
        {
            Some((*first, *duplicate))
        }
        _ => None,
    })
}

/// Returns the disks of three stopped members after two commands of a session.
fn survivor_disks() -> Vec<DurableState> {
    let mut lab = Lab::with_leader(3);
    lab.submit(1, 1, Operation::Session(SessionOperation::Open));
    lab.settle();
    lab.input(1, session_append(2, 1, "a"));
    lab.settle();
    lab.input(1, session_append(3, 2, "b"));
    lab.settle();
    lab.run_heartbeat_intervals(4);
    (1..=3).map(|n| lab.member(n).disk.clone()).collect()
}

fn recovered_cluster(plan: &Plan) -> Lab {
    let members = BTreeMap::from([(m(11), "log-0".to_owned())]);
    let mut lab = Lab::empty();
    for mut disk in plan.bootstrap(NEW_CLUSTER, &members).expect("the ids are new") {
        disk.boot();
        lab.start(disk);
    }
    lab.elect(11);
    lab
}

/// "New cluster id and member ids; indexes and sessions continue"; a member that joins later has the whole log.
#[test]
fn log_is_recovered_from_one_survivor() {
    let disks = survivor_disks();
    let plan = plan(&disks[1..2]).unwrap();
    assert_eq!((plan.last_index, plan.lost.len()), (Index(2), 0));
    assert_eq!(plan.missing, [m(1), m(3)]);
    let mut lab = recovered_cluster(&plan);
    assert_eq!(lab.status(11).role, Role::Leader);
    assert_eq!((lab.status(11).cluster, lab.status(11).recoveries), (Some(NEW_CLUSTER), 1));
    lab.input(11, session_append(1, 2, "b"));
    lab.input(11, session_append(2, 3, "c"));
    lab.settle();
    assert_eq!(append_result(&mut lab, 11, 1), Some((Index(2), true)));
    assert_eq!(append_result(&mut lab, 11, 2), Some((Index(3), false)));
    // A learner replays the whole log, including the old configurations, and reaches the state of the others.
    let mut empty = DurableState::empty(m(12));
    empty.joined = Some((NEW_CLUSTER, plan.genesis_digest(NEW_CLUSTER)));
    lab.start(empty);
    lab.connect(12);
    let change = |member, name: &str| Change::AddLearner { member, name: name.into() };
    let version = lab.member(11).node.system().unwrap().configurations().latest().version;
    let command = AdminCommand::Change {
        cluster: NEW_CLUSTER,
        expected_version: version,
        operation: [5; 16],
        change: change(m(12), "log-1"),
    };
    lab.admin(11, command);
    lab.run_heartbeat_intervals(20);
    assert_eq!(payload_texts(&mut lab, 12), ["a", "b", "c"]);
    assert_eq!(lab.status(12).chain, lab.status(11).chain);
}

/// "in each slot the chosen, else the highest-ballot accepted, value is kept up to the first hole; the rest is
/// reported".
#[test]
fn the_highest_ballot_is_kept_up_to_the_first_hole() {
    let mut disks = survivor_disks();
    let end = disks[0].chosen_through.0;
    let put = |disk: &mut DurableState, slot: u64, round: u64, text: &'static str| {
        let by = ballot(round, 2);
        disk.records.insert(Slot(slot), accepted(slot, by, &batch(text, round, 2)));
    };
    put(&mut disks[0], end + 1, 5, "old");
    put(&mut disks[1], end + 1, 6, "new");
    put(&mut disks[0], end + 3, 6, "after the hole");
    let found = plan(&disks[..2]).unwrap();
    assert_eq!((found.kept_through, found.chosen_through), (Slot(end + 1), Slot(end)));
    let lost = |slot, held| LostSlot { slot: Slot(slot), chosen: false, held };
    assert_eq!(found.lost, [lost(end + 2, false), lost(end + 3, true)]);
    assert_eq!(found.missing, [m(3)]);
    let mut lab = recovered_cluster(&found);
    lab.input(11, append(9, None, "after"));
    lab.settle();
    assert_eq!(payload_texts(&mut lab, 11), ["a", "b", "new", "after"]);
}

/// A damaged record has no value. Another survivor's record is kept; without one, the slot is a gap that is
/// reported as chosen.
#[test]
fn a_damaged_record_is_taken_from_another_survivor_or_reported() {
    let mut disks = survivor_disks();
    let slot = disks[0].chosen_through;
    for disk in &mut disks[..2] {
        disk.records.get_mut(&slot).unwrap().checksum ^= 1;
    }
    assert_eq!(plan(&disks).unwrap().lost, []);
    let alone = plan(&disks[..1]).unwrap();
    assert_eq!(alone.lost, [LostSlot { slot, chosen: true, held: false }]);
    assert_eq!(alone.kept_through, slot.previous());
}

/// Slots after the first hole are kept if a disk has a snapshot there, and an administrator confirms it.
#[test]
fn recovered_log_may_begin_after_the_first_hole() {
    let mut disk = survivor_disks().swap_remove(0);
    let (end, mut state) = (disk.chosen_through, SystemState::new(disk.genesis.as_ref().unwrap()));
    for (slot, record) in disk.records.range(..=end) {
        state.apply(*slot, &record.value).unwrap();
    }
    disk.snapshots.insert(end, state.encode());
    disk.records.get_mut(&end.previous()).unwrap().checksum ^= 1;
    let behind = accepted(end.next().0, ballot(9, 1), &batch("behind", 9, 1));
    disk.records.insert(end.next(), behind);
    let disks = [disk];
    let short = plan(&disks).unwrap();
    assert_eq!((short.kept_through, &short.later[..]), (end.previous().previous(), &[end][..]));
    let begin = |after| {
        plan_with(&disks, &RecoveryOptions { begin_after: Some(after), ..RecoveryOptions::default() })
    };
    assert_eq!(begin(end.next()), Err(RecoveryError::NoSnapshot(end.next())));
    let found = begin(end).unwrap();
    assert_eq!((found.trimmed, found.last_index, &found.lost[..]), (Index(2), Index(3), &[][..]));
    assert_ne!(found.fingerprint(), short.fingerprint());
    let mut lab = recovered_cluster(&found);
    lab.input(11, append(9, None, "after"));
    lab.settle();
    assert_eq!(payload_texts(&mut lab, 11), ["behind", "after"]);
}

/// Regression: the state still counted the omitted entries as retained, so no condition or key could be decided, and a queue
/// waited forever for jobs that were gone.
#[test]
fn state_follows_a_log_that_begins_at_an_untrimmed_snapshot() {
    use synod_log::query::Query;
    use synod_log::queues::{QueueAction, QueueConfig, QueueOperation};
    let mut lab = Lab::with_settings(1, |settings| settings.retention.entries = Some(1));
    let action = QueueAction::Create { config: QueueConfig::new(Query { items: Vec::new() }), after: None };
    lab.submit(1, 1, Operation::Queue(Box::new(QueueOperation { name: "jobs".into(), action })));
    for request in 2..6 {
        lab.input(1, append(request, None, "job"));
        lab.run_heartbeat_intervals(2);
    }
    let disk = lab.member(1).disk.clone();
    assert_eq!(disk.trim_through, Slot(0), "the queue holds back the trim");
    let options =
        RecoveryOptions { begin_after: disk.snapshots.keys().next().copied(), ..RecoveryOptions::default() };
    let found = plan_with(&[disk], &options).unwrap();
    assert!(found.trimmed > Index(0));
    let mut lab = recovered_cluster(&found);
    lab.run_heartbeat_intervals(4);
    let system = lab.member(11).node.system().unwrap();
    assert_eq!(
        [system.trimming().base.index, system.queues().all()["jobs"].scanned.index],
        [found.trimmed; 2]
    );
}

/// An entry that no version can read was chosen. It is reported, and left out only if an administrator names exactly
/// this one.
#[test]
fn undecodable_entry_is_skipped_only_on_request() {
    let mut disks = survivor_disks();
    let slot = disks[0].chosen_through.next();
    let value = bytes::Bytes::from_static(&[1, 99]);
    let by = ballot(3, 1);
    for disk in &mut disks {
        let checksum = synod_paxos::slot_record::checksum(crate::common::lab::CLUSTER, slot, by, &value);
        let record =
            synod_paxos::SlotRecord { slot, ballot: by, chosen: true, value: value.clone(), checksum };
        disk.records.insert(slot, record);
        disk.records.insert(slot.next(), accepted(slot.next().0, by, &batch("behind", 3, 1)));
        disk.chosen_through = slot.next();
    }
    let Err(RecoveryError::Undecodable { slot: named, digest }) = plan(&disks) else { panic!("it is named") };
    assert_eq!(named, slot);
    let without = |named| {
        plan_with(
            &disks,
            &RecoveryOptions { skipped: BTreeMap::from_iter(named), ..RecoveryOptions::default() },
        )
    };
    let other = Digest([7; 32]);
    for wrong in [(slot, other), (slot.next(), digest), (Slot(900), digest)] {
        let rejected = without(vec![(slot, digest), wrong]);
        assert_eq!(rejected, Err(RecoveryError::NotSkipped(wrong.0)));
    }
    let found = without(vec![(slot, digest)]).unwrap();
    assert_eq!(found.skipped, BTreeMap::from([(slot, digest)]));
    assert_eq!((found.kept_through, found.last_index), (slot.next(), Index(3)));
    let mut lab = recovered_cluster(&found);
    lab.input(11, append(9, None, "after"));
    lab.settle();
    assert_eq!(payload_texts(&mut lab, 11), ["a", "b", "behind", "after"]);
}

#[test]
fn invalid_recovery_inputs_are_rejected() {
    let disks = survivor_disks();
    assert_eq!(plan(&[]), Err(RecoveryError::NoSurvivors));
    assert_eq!(plan(&[DurableState::empty(m(9))]), Err(RecoveryError::NoCluster(m(9))));
    let mut quarantined = disks[0].clone();
    quarantined.quarantined = Some("old copy".into());
    assert_eq!(plan(&[quarantined]), Err(RecoveryError::Quarantined(m(1))));
    let mut other = disks[1].clone();
    other.genesis.as_mut().unwrap().cluster = ClusterId([7; 16]);
    let rejected = Err(RecoveryError::OtherCluster { one: m(1), other: m(2) });
    assert_eq!(plan(&[disks[0].clone(), other]), rejected);
    let found = plan(&disks).unwrap();
    let long = BTreeMap::from([(m(11), "x".repeat(254))]);
    assert!(matches!(found.bootstrap(NEW_CLUSTER, &long), Err(RecoveryError::Name(_))));
    let old = BTreeMap::from([(m(1), "log-0".to_owned())]);
    assert_eq!(found.bootstrap(NEW_CLUSTER, &old), Err(RecoveryError::Members));
}

/// The recovered log elects its first leader in a slot that a lost leadership may have had.
#[test]
fn fencing_epoch_grows_across_a_recovery() {
    let mut lab = recovered_cluster(&plan(&survivor_disks()[1..2]).unwrap());
    let epoch = lab.status(11).fencing_epoch;
    let system = lab.member(11).node.system().unwrap();
    let (slot, _) = system.newest_leader().unwrap();
    assert_eq!(epoch, Slot((1 << 44) + slot.0));
    let epochs: Vec<Slot> = system.leaderships().into_iter().map(|(epoch, _)| epoch).collect();
    assert_eq!(epochs, [Slot(1), epoch]);
    let mut fenced = |request: u64, fence: Slot| {
        let operation = Operation::FencedAppend { fence, append: Append::plain(vec!["x".into()]) };
        lab.submit(11, request, operation);
        lab.settle();
        lab.member(11).outputs.iter().find_map(|output| match output {
            Output::CommandReply { request: of, outcome } if of.0 == request => {
                Some(outcome.clone().map(drop))
            }
            _ => None,
        })
    };
    assert_eq!(fenced(1, slot), Some(Err(Rejection::Fenced { epoch })), "the same slot in the lost branch");
    assert_eq!(
        fenced(2, Slot(epoch.0 + (1 << 44))),
        Some(Err(Rejection::Fenced { epoch })),
        "a later recovery"
    );
    assert_eq!(fenced(3, epoch), Some(Ok(())));
}

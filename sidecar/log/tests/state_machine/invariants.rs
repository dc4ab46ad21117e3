//! The invariants of each part can fail. The other modules, and the simulator, check that they hold.

use super::conditions::{run, tagged};
use super::coordination::{acquire, put};
use super::queues::{claim, with_jobs};
use super::*;
use std::collections::BTreeSet;
use std::sync::Arc;
use synod_log::grants::Share;
use synod_log::history::{Content, HistoryFile, HistoryOperation, Layout, Outcome, Report, Work};
use synod_log::retention::{Lifetime, Policy, Rule, Selector};
use synod_log::state_machine::MutableParts;
use synod_log::value::{
    Checkpoint, CheckpointOperation, ConsumerOperation, DemotionOperation, GrantOperation, SystemEntryKind,
};
use synod_log::{Digest, Time};

fn history(operation: HistoryOperation) -> Operation {
    Operation::History(Box::new(operation))
}

pub(super) fn begin_seal(state: &mut SystemState) {
    let slot = state.applied().next();
    state.apply(slot, &Value::SnapshotPoint.encode()).unwrap();
    command(state, history(HistoryOperation::Begin(Work::Seal(slot)))).0.unwrap();
}

fn finish_seal(state: &mut SystemState) {
    let task = state.history().task.clone().unwrap();
    let content = Content { length: 1, digest: Digest([1; 32]) };
    let mut outcome = Outcome::default();
    outcome.file = Some(HistoryFile::new(task.range, content, Layout::default()));
    let report = Report {
        task: task.id,
        member: MemberId(1),
        outcome: Some(outcome),
        peers: Vec::new(),
        is_overdue: false,
    };
    command(state, history(HistoryOperation::Report(report.into()))).0.unwrap();
}

/// A valid state in which every part is in use.
pub(super) fn populated() -> SystemState {
    let mut state = with_jobs(3, 10);
    change_settings(&mut state, |settings| settings.chain_interval = 8);
    // Decoding allocates the whole window.
    change_settings(&mut state, |settings| settings.conflict_window = 16);
    claim(&mut state, 2, 1);
    begin_seal(&mut state);
    finish_seal(&mut state);
    run(&mut state, tagged(&["user:1"])).unwrap();

    let session = open(&mut state);
    let share = Share { grant: "app".to_owned().into(), percent: 50 };
    let mut tombstone = Entry::tombstone("user:1", SystemEntryKind::Erase).unwrap();
    tombstone.grant = Some(share.grant.clone());
    let rule = Rule { selector: Selector::Category("row".into()), lifetime: Lifetime::KeepLast(1) };
    let checkpoint = Checkpoint { index: Index(1), length: 1, digest: Digest([2; 32]) };
    let operations = [
        append(session_identity(session, 1), None, "a"),
        Operation::Append(Append::of([tombstone])).with_grant(Some(share.clone())),
        Operation::Consumer(ConsumerOperation::Set { name: "reader".into(), index: Index(1) }),
        Operation::Checkpoint(CheckpointOperation::Save { name: "replica".into(), checkpoint }),
        Operation::Grants(GrantOperation::SetHoldLimits([(share.grant, Duration::from_secs(60))].into())),
        history(HistoryOperation::SetPolicy(Policy { rules: vec![rule], ..Policy::default() })),
        acquire(1, 1),
        put(1, Some(Time(1))),
    ];
    for operation in operations {
        command(&mut state, operation).0.unwrap();
    }
    begin_seal(&mut state);
    command(&mut state, Operation::Demotion(DemotionOperation::Prepare(ClusterId([2; 16])))).0.unwrap();
    state
}

#[test]
fn violation_says_what_is_wrong() {
    let assert_reports = |damage: fn(MutableParts<'_>), expected: &str| {
        let mut state = populated();
        damage(state.tamper());
        let found = state.check_invariants().unwrap_err().to_string();
        assert!(found.contains(expected), "{found}");
    };
    assert_reports(|state| Arc::make_mut(&mut state.history.manifest).files.clear(), "entry 3 is in no file");
    assert_reports(
        |state| state.trimming.base = state.trimming.points.drain(..).next_back().unwrap(),
        "no snapshot point of the log",
    );
    assert_reports(|state| state.history.deletions.waiting_since = None, "which wait for a purge");
    assert_reports(|state| state.history.deletions.trimmed = Index(2), "exceeds `manifest.purged_through`");
    assert_reports(|state| *state.last_index = Index(7), "writes stopped at 6, but the log ends at 7");
}

#[test]
fn each_part_detects_a_flipped_bit_and_none_panics() {
    let valid = populated().encode();
    let mut parts = BTreeSet::new();
    for bit in 0..8 * valid.len() {
        let mut bytes = valid.to_vec();
        bytes[bit / 8] ^= 1 << (bit % 8);
        if let Ok(state) = SystemState::decode(bytes.into())
            && let Err(violation) = state.check_invariants()
        {
            parts.insert(violation.part);
        }
    }
    let expected = "ages, checkpoints, configurations, conflict window, consumers, deletions, demotion, floors, grants' deletions, \
                    hash chain, history, hold limits, idempotency keys, leaderships, locks, manifest, overhead, queues, \
                    retention rules, schedules, sessions, snapshot points, task, timeline, timers";
    assert_eq!(Vec::from_iter(parts).join(", "), expected);
}

//! The values and states that releases have written keep their bytes, and there is one of every kind
//! (docs: design/compatibility.md, "Golden files").

use super::file;
use super::recordings::{recordings, unpack};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::path::Path;
use synod_log::SystemState;
use synod_log::backup::ProvenanceOperation;
use synod_log::deletion::FollowUp;
use synod_log::locks::LockAction;
use synod_log::machines::MachineAction;
use synod_log::membership::Change;
use synod_log::queues::{QueueAction, Settlement};
use synod_log::schedules::ScheduleAction;
use synod_log::value::{
    ArchiveOperation, CheckpointOperation, ClockOperation, ConsumerOperation, DemotionOperation,
    GrantOperation, HistoryOperation, Operation, SessionOperation, Value,
};
use synod_member::storage::{Offline, SlotRecords};
use synod_paxos::DurableState;

/// For each variant of an enum, whether a golden value has it.
type Kinds = BTreeMap<&'static str, bool>;

/// Notes the variant of a value. The match is exhaustive, so a new variant does not compile until it is listed.
macro_rules! note {
    ($kinds:ident, $value:expr, $name:ident: $($variant:ident)|+) => {{
        $($kinds.entry(concat!(stringify!($name), "::", stringify!($variant))).or_default();)+
        #[allow(clippy::unneeded_struct_pattern)]
        let kind = match $value {
            $($name::$variant { .. } => concat!(stringify!($name), "::", stringify!($variant)),)+
        };
        $kinds.insert(kind, true);
    }};
}

fn note_value(kinds: &mut Kinds, value: &Value) {
    note!(kinds, value, Value: NoOp | LeaderStart | Batch | Configuration | SnapshotPoint | Trim | Recovered);
    match value {
        Value::Configuration(entry) => {
            note!(kinds, &entry.change, Change: AddLearner | Promote | Remove | Demote)
        }
        Value::Batch { commands, .. } => {
            for command in commands {
                note_operation(kinds, &command.operation);
            }
        }
        _ => {}
    }
}

fn note_operation(kinds: &mut Kinds, operation: &Operation) {
    note!(kinds, operation, Operation: Append | FencedAppend | Markers | Session | Consumer | ChangeSettings
        | Checkpoint | Archive | Demotion | Queue | Lock | Schedule | ForceTrim | Granted | Grants | Clock
        | History | Provenance | Machine | TestOnly);
    match operation {
        Operation::Granted(_, inner) => note_operation(kinds, inner),
        Operation::Markers { step, .. } => note_follow_up(kinds, step),
        Operation::Queue(inner) => note_queue_action(kinds, &inner.action),
        Operation::History(inner) => note_history(kinds, inner),
        Operation::Session(inner) => note!(kinds, inner, SessionOperation: Open | OpenAs | Close),
        Operation::Consumer(inner) => {
            note!(kinds, inner, ConsumerOperation: Set | Advance | Seek | Lease | Remove)
        }
        Operation::Checkpoint(inner) => {
            note!(kinds, inner, CheckpointOperation: Save | Delete | Prune | Replace)
        }
        Operation::Archive(inner) => note!(kinds, inner, ArchiveOperation: Hold | Advance | Release),
        Operation::Demotion(inner) => {
            note!(kinds, inner, DemotionOperation: Prepare | Commit | Abort | Force | Resume | Reset);
        }
        Operation::Lock(inner) => note!(kinds, &inner.action, LockAction: Acquire | Renew | Release | Leave),
        Operation::Schedule(inner) => note!(kinds, &inner.action, ScheduleAction: Put | Delete | Advance),
        Operation::Grants(inner) => note!(kinds, inner, GrantOperation: SetHoldLimits | Release),
        Operation::Clock(inner) => note!(kinds, inner, ClockOperation: Advance | Rewind | Sleep),
        Operation::Provenance(inner) => note!(kinds, inner, ProvenanceOperation: PutRecord | Continue),
        Operation::Machine(inner) => {
            note!(kinds, &inner.action, MachineAction: Register | Survey | Widen | Report | OpenRound | CloseRound
                | Save | Update | Unregister);
        }
        Operation::Append(_)
        | Operation::FencedAppend { .. }
        | Operation::ChangeSettings { .. }
        | Operation::ForceTrim(_)
        | Operation::TestOnly => {}
    }
}

fn note_queue_action(kinds: &mut Kinds, action: &QueueAction) {
    note!(kinds, action, QueueAction: Create | Update | Backfill | Jobs | Delete | Claim | Settle | Requeue
        | Discard | CancelClaim | DeleteEmpty);
    if let QueueAction::Settle(_, settlement) = action {
        note!(kinds, settlement, Settlement: Ack | Retry | Extend | DeadLetter | Release | Snooze);
    }
}

fn note_history(kinds: &mut Kinds, operation: &HistoryOperation) {
    note!(kinds, operation, HistoryOperation: SetPolicy | Purge | Begin | Report | Progress | Archived
        | ArchivePurged | SetEpochTime | Restored | Inventory | ForgetCopy | Abandon | AcceptLoss | FollowUp
        | SetTiering | Checked | ResetTiering);
    if let HistoryOperation::FollowUp(step) = operation {
        note_follow_up(kinds, step);
    }
}

fn note_follow_up(kinds: &mut Kinds, step: &FollowUp) {
    note!(kinds, step, FollowUp: Expiry | Deletions | Deaths);
}

/// The contents of a recording's volume that was stopped cleanly.
fn stopped_volume(recording: &Path) -> DurableState {
    let dir = unpack(recording);
    let volume = Offline::open(&dir.path().join("dev-2"), None).unwrap();
    volume.state(SlotRecords::All).unwrap()
}

#[test]
#[ignore = "suite: process"]
fn recorded_values_and_states_keep_their_bytes() {
    for recording in recordings() {
        let volume = stopped_volume(&recording);
        assert!(!volume.records.is_empty() && !volume.snapshots.is_empty());
        for (slot, record) in &volume.records {
            let encoded = Value::decode(record.value.clone()).unwrap().encode();
            assert!(encoded == record.value, "the value of slot {slot} has changed");
        }
        for bytes in volume.snapshots.values().chain([&volume.system]) {
            let encoded = SystemState::decode(bytes.clone()).unwrap().encode();
            assert!(encoded == *bytes, "a state has changed");
        }
    }
}

#[test]
#[ignore = "suite: process"]
fn every_kind_of_command_has_a_golden_value() {
    let mut values: Vec<Bytes> = Vec::new();
    for recording in recordings() {
        values.extend(stopped_volume(&recording).records.into_values().map(|record| record.value));
    }
    for seed in std::fs::read_dir(file("../../fuzz/corpus/value")).unwrap() {
        let seed = seed.unwrap();
        if seed.file_name().to_string_lossy().starts_with("seed-") {
            values.push(Bytes::from(std::fs::read(seed.path()).unwrap()));
        }
    }
    // No release can write this one.
    let mut kinds = Kinds::from([("Operation::TestOnly", true)]);
    for value in values {
        note_value(&mut kinds, &Value::decode(value).unwrap());
    }
    kinds.retain(|_, is_found| !*is_found);
    assert!(kinds.is_empty(), "add {:?} to sidecar/member/tests/fuzz_seeds.rs", kinds.keys());
}

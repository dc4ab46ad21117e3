//! `inspect`, `fsck`, `export` and `recover` on the directories of a stopped cluster.

use bytes::Bytes;
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, Output};
use synod_log::query::TermKey;
use synod_log::value::{Append, Operation, Origin, Value};
use synod_log::{Genesis, SystemState, value};
use synod_member::storage::{DIRECTORY, IndexExtent, Options, open, open_with};
use synod_paxos::{
    Ballot, ClusterId, Incarnation, Index, MemberId, RequestId, Slot, SlotRecord, Storage, Write, slot_record,
};

const CLUSTER: ClusterId = ClusterId([7; 16]);

fn run(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_synod")).args(arguments).output().unwrap()
}

/// Content of every file of a log, by path.
fn file_contents(dir: &Path) -> BTreeMap<std::path::PathBuf, Vec<u8>> {
    let entries = std::fs::read_dir(dir.join(DIRECTORY)).unwrap().map(|entry| entry.unwrap().path());
    entries.map(|path| (path.clone(), std::fs::read(path).unwrap())).collect()
}

fn path_str(dir: &Path) -> &str {
    dir.to_str().unwrap()
}

fn json(output: &Output) -> Json {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

fn batch(slot: u64, entry: &str) -> SlotRecord {
    let ballot = Ballot { round: 1, member: MemberId(1) };
    let origin = Origin { member: MemberId(1), incarnation: Incarnation(1), request: RequestId(slot) };
    let append = Append::plain(vec![Bytes::from(entry.to_owned())]);
    let calls = vec![value::Command { origin, operation: Operation::Append(append) }];
    let value =
        Value::Batch { ballot, advance: std::time::Duration::ZERO, time: None, commands: calls }.encode();
    let checksum = slot_record::checksum(CLUSTER, Slot(slot), ballot, &value);
    SlotRecord { slot: Slot(slot), ballot, chosen: true, value, checksum }
}

/// The directory of one of three members, with three entries; the checksums of the `damaged` slots are wrong.
fn create_data_dir(damaged: &[u64]) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let mut opened = open(dir.path(), None).unwrap();
    let members = BTreeMap::from([
        (opened.state.member, "log-0".to_owned()),
        (MemberId(2), "log-1".to_owned()),
        (MemberId(3), "log-2".to_owned()),
    ]);
    let mut writes = vec![Write::Genesis(Genesis::new(CLUSTER, members)), Write::GenesisConfirmed];
    for (slot, entry) in [(1, "one"), (2, "two"), (3, "three")] {
        let mut record = batch(slot, entry);
        if damaged.contains(&slot) {
            record.checksum ^= 1;
        }
        writes.push(Write::Record(record));
    }
    writes.push(Write::ChosenThrough(Slot(3)));
    let mark = |n| IndexExtent { first: Index(n), slot: Slot(n), count: 1, skipped: Vec::new() };
    opened.storage.add_extents([mark(1), mark(2), mark(3)], Slot(3));
    opened.storage.commit(opened.state.written.next(), &mut writes.iter()).unwrap();
    dir
}

#[test]
fn a_directory_is_shown_checked_and_exported_without_a_change() {
    let dir = create_data_dir(&[]);
    let before = file_contents(dir.path());
    let printed = json(&run(&["admin", "inspect", path_str(dir.path()), "-o", "json"]));
    assert_eq!((&printed["last_index"], &printed["chosen_through"]), (&Json::from(3), &Json::from(3)));
    assert_eq!(printed["configuration"]["voters"].as_object().unwrap().len(), 3);
    let people = run(&["admin", "inspect", path_str(dir.path())]);
    let people = String::from_utf8(people.stdout).unwrap();
    assert!(people.lines().all(|line| line.chars().count() <= 80), "{people}");
    let verified = json(&run(&["admin", "fsck", path_str(dir.path()), "-o", "json"]));
    assert_eq!(
        (&verified["healthy"], &verified["rows"], &verified["entries"]),
        (&Json::from(true), &Json::from(3), &Json::from(3))
    );
    let exported = run(&["admin", "export", path_str(dir.path()), "--from", "2"]);
    let exported = String::from_utf8(exported.stdout).unwrap();
    assert_eq!(exported, "{\"index\":2,\"text\":\"two\"}\n{\"index\":3,\"text\":\"three\"}\n");
    assert_eq!(file_contents(dir.path()), before);
}

/// A member that is killed may have acknowledged entries which its disk does not record as applied.
#[test]
fn export_and_inspect_warn_of_entries_that_they_leave_out() {
    let dir = create_data_dir(&[]);
    assert_eq!(String::from_utf8(run(&["admin", "export", path_str(dir.path())]).stderr).unwrap(), "");
    let mut opened = open(dir.path(), None).unwrap();
    let accepted = Write::Record(SlotRecord { chosen: false, ..batch(4, "four") });
    opened.storage.commit(opened.state.written.next(), &mut [accepted].iter()).unwrap();
    drop(opened);
    let exported = run(&["admin", "export", path_str(dir.path())]);
    assert_eq!(String::from_utf8(exported.stdout).unwrap().lines().count(), 3);
    let warning = String::from_utf8(exported.stderr).unwrap();
    assert!(warning.contains("up to index 4, but those after index 3 are not exported"), "{warning}");
    let warning = String::from_utf8(run(&["admin", "inspect", path_str(dir.path())]).stderr).unwrap();
    assert!(warning.contains("up to index 4, but those after index 3 are not counted"), "{warning}");
}

/// reference/reliability.md, fault 4: damage is found and named, and never exported.
#[test]
fn damage_is_named_and_never_exported() {
    let dir = create_data_dir(&[2]);
    let verified = run(&["admin", "fsck", path_str(dir.path()), "-o", "json"]);
    assert!(!verified.status.success());
    let found: Json = serde_json::from_slice(&verified.stdout).unwrap();
    assert_eq!(found["damaged"], Json::from(vec!["slot 2 in segment-0000000001.redb: fails its checksum"]));
    let exported = run(&["admin", "export", path_str(dir.path())]);
    assert!(!exported.status.success());
    assert!(!String::from_utf8(exported.stdout).unwrap().contains("two"));
}

/// reference/reliability.md, fault 5: a damaged snapshot is named, and no new log begins with it. Everything else is
/// shown, and the member continues without it.
#[test]
#[ignore = "suite: process"]
fn a_damaged_snapshot_is_named_and_not_used() {
    let dir = create_data_dir(&[]);
    let mut opened = open(dir.path(), None).unwrap();
    let mut system = SystemState::new(opened.state.genesis.as_ref().unwrap());
    for (slot, entry) in [(1, "one"), (2, "two"), (3, "three")] {
        system.apply(Slot(slot), &batch(slot, entry).value).unwrap();
    }
    let state = system.encode();
    let snapshot = Write::Snapshot { slot: Slot(3), state: state.clone() };
    opened.storage.commit(opened.state.written.next(), &mut [snapshot].iter()).unwrap();
    drop(opened);
    assert_eq!(
        json(&run(&["admin", "fsck", path_str(dir.path()), "-o", "json"]))["snapshots"],
        Json::from(1)
    );
    let path = dir.path().join(DIRECTORY).join("segment-0000000001.redb");
    let mut file = std::fs::read(&path).unwrap();
    let places: Vec<usize> =
        file.windows(state.len()).enumerate().filter(|(_, at)| *at == state).map(|(n, _)| n).collect();
    assert!(!places.is_empty());
    places.iter().for_each(|place| file[place + state.len() / 2] ^= 1);
    std::fs::write(&path, file).unwrap();
    let verified = run(&["admin", "fsck", path_str(dir.path())]);
    assert!(!verified.status.success());
    let output = String::from_utf8(verified.stdout).unwrap();
    assert!(output.contains("slot 3 fails its checksum"), "{output}");
    let printed = json(&run(&["admin", "inspect", path_str(dir.path()), "-o", "json"]));
    assert_eq!((&printed["last_index"], &printed["snapshots"]), (&Json::from(3), &Json::Array(Vec::new())));
    // The log begins at the first slot, and needs no snapshot.
    let to = dir.path().join("new");
    let recover = [
        "admin",
        "recover",
        "--from",
        path_str(dir.path()),
        "--to",
        path_str(&to),
        "--name",
        "log-0",
        "-o",
        "json",
    ];
    assert_eq!(json(&run(&recover))["last_index"], Json::from(3));
    let opened = open(dir.path(), None).unwrap();
    assert!(opened.state.snapshots.is_empty() && opened.state.records.len() == 3);
}

/// The files of a copy that was cut off are no member, and the next copy removes them.
#[test]
#[ignore = "suite: process"]
fn copy_is_atomic() {
    let (dir, other) = (create_data_dir(&[]), tempfile::tempdir().unwrap());
    let half = other.path().join("successor").join(DIRECTORY);
    std::fs::create_dir_all(&half).unwrap();
    let segment = "segment-0000000001.redb";
    std::fs::copy(dir.path().join(DIRECTORY).join(segment), half.join(segment)).unwrap();
    let rejected = run(&["admin", "inspect", path_str(other.path())]);
    assert!(String::from_utf8(rejected.stderr).unwrap().contains("holds no member"));
    let copied =
        run(&["admin", "inspect", path_str(dir.path()), "--copy-to", path_str(other.path()), "-o", "json"]);
    assert_eq!(json(&copied)["last_index"], Json::from(3));
    assert!(!half.exists());
    assert_eq!(
        json(&run(&["admin", "inspect", path_str(other.path()), "-o", "json"]))["last_index"],
        Json::from(3)
    );
}

#[test]
#[ignore = "suite: process"]
fn unusable_directory_is_rejected_with_a_hint() {
    let empty = tempfile::tempdir().unwrap();
    let rejected = run(&["admin", "inspect", path_str(empty.path())]);
    assert!(String::from_utf8(rejected.stderr).unwrap().contains("holds no member"));
    let dir = create_data_dir(&[]);
    let held = open(dir.path(), None).unwrap();
    let rejected = run(&["admin", "fsck", path_str(dir.path())]);
    assert!(String::from_utf8(rejected.stderr).unwrap().contains("in use by another process"));
    drop(held);
    let rejected = run(&["admin", "inspect", path_str(dir.path()), "--copy-to", path_str(dir.path())]);
    assert!(String::from_utf8(rejected.stderr).unwrap().contains("name an empty directory"));
    let copied = empty.path().join("copy");
    assert!(
        run(&["admin", "inspect", path_str(dir.path()), "--copy-to", path_str(&copied)]).status.success()
    );
}

/// docs: design/storage.md, "Segments": all segments are shown, checked and exported; a damaged one is named with
/// the command to run.
#[test]
#[ignore = "suite: process"]
fn every_segment_is_checked_and_damage_is_named() {
    let dir = create_data_dir(&[]);
    let options = Options {
        max_segment_bytes: 8 << 10,
        min_segment_bytes: 4 << 10,
        background: false,
        ..Options::DEFAULT
    };
    let mut opened = open_with(dir.path(), None, options).unwrap();
    for slot in 4..=40 {
        let written = opened.state.written;
        opened.storage.add_extents(
            [IndexExtent { first: Index(slot), slot: Slot(slot), count: 1, skipped: Vec::new() }],
            Slot(slot),
        );
        let record = Write::Record(batch(slot, &"x".repeat(1_500)));
        opened.storage.commit(written, &mut [record, Write::ChosenThrough(Slot(slot))].iter()).unwrap();
        opened.storage.run_background_work();
    }
    drop(opened);
    let before = file_contents(dir.path());
    let printed = json(&run(&["admin", "inspect", path_str(dir.path()), "-o", "json"]));
    let segments = printed["segments"].as_array().unwrap();
    assert!(segments.len() > 4, "{segments:?}");
    assert_eq!((&printed["last_index"], &printed["rows"]), (&Json::from(40), &Json::from(40)));
    let verified = json(&run(&["admin", "fsck", path_str(dir.path()), "-o", "json"]));
    assert_eq!((&verified["rows"], &verified["entries"]), (&Json::from(40), &Json::from(40)));
    let exported = run(&["admin", "export", path_str(dir.path())]);
    assert_eq!(String::from_utf8(exported.stdout).unwrap().lines().count(), 40);
    // A reader that stops reading is no failure.
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut unread = Command::new(env!("CARGO_BIN_EXE_synod"));
    let unread = unread.args(["admin", "export", path_str(dir.path())]).stdout(writer).output().unwrap();
    assert!(unread.status.success() && unread.stderr.is_empty(), "{unread:?}");
    assert_eq!(file_contents(dir.path()), before);
    // The first bytes of a file identify it as a database.
    let second = segments[1]["file"].as_str().unwrap();
    let path = dir.path().join(DIRECTORY).join(second);
    let mut damaged = std::fs::read(&path).unwrap();
    damaged[0] ^= 1;
    std::fs::write(&path, damaged).unwrap();
    let verified = run(&["admin", "fsck", path_str(dir.path())]);
    assert!(!verified.status.success());
    assert!(String::from_utf8(verified.stdout).unwrap().contains(second));
    let exported = String::from_utf8(run(&["admin", "export", path_str(dir.path())]).stderr).unwrap();
    assert!(exported.contains(second) && exported.contains("`synod admin fsck "), "{exported}");
}

/// docs: design/recovery.md, "Disaster recovery": a dry run first, an attestation for each missing voter, an
/// untouched source, and a cluster of one that continues from the recovered log.
#[test]
#[ignore = "suite: process"]
fn a_lost_quorum_is_recovered_only_with_every_attestation() {
    let (dir, target) = (create_data_dir(&[]), tempfile::tempdir().unwrap());
    let to = target.path().join("new");
    let before = file_contents(dir.path());
    let base = ["admin", "recover", "--from", path_str(dir.path()), "--to", path_str(&to), "--name", "log-0"];
    let with = |more: &[&str]| run(&[&base[..], more].concat());
    let plan = json(&with(&["-o", "json"]));
    assert_eq!((&plan["done"], &plan["last_index"]), (&Json::from(false), &Json::from(3)));
    let missing = [MemberId(2).to_string(), MemberId(3).to_string()];
    assert_eq!(plan["must_be_destroyed"], Json::from(missing.to_vec()));
    assert!(!to.exists());
    let rejected = with(&["--destroyed", &missing[0]]);
    assert!(String::from_utf8(rejected.stderr).unwrap().contains(&missing[1]));
    let rejected = with(&["--destroyed", &missing[0], "--destroyed", &missing[1], "--destroyed", "typo"]);
    assert!(!rejected.status.success() && !to.exists());
    let all = ["--destroyed", &missing[0], "--destroyed", &missing[1], "-o", "json"];
    // A report comes first, whatever is attested, and the recovery does what it said.
    assert_eq!(json(&with(&all))["done"], Json::from(false));
    let confirmed = |code: &str| with(&[&all[..], &["--approve", code]].concat());
    let rejected = confirmed("0123456789abcdef");
    assert!(String::from_utf8(rejected.stderr).unwrap().contains("run it again without") && !to.exists());
    let code = plan["approve"].as_str().unwrap();
    let rejected = with(&["--approve", code]);
    assert!(String::from_utf8(rejected.stderr).unwrap().contains(&missing[0]) && !to.exists());
    let done = json(&confirmed(code));
    assert_eq!(done["done"], Json::from(true));
    assert_eq!(file_contents(dir.path()), before);
    assert!(!confirmed(code).status.success(), "not twice");
    // The new member starts, leads by itself and has every entry.
    let mut opened = open(&to, None).unwrap();
    assert_eq!(opened.state.member.to_string(), done["new_member"].as_str().unwrap());
    let node =
        synod_paxos::Node::new(opened.state.clone(), synod_paxos::Instant(0), 1, TermKey([7; 16])).unwrap();
    let system = node.system().unwrap();
    assert_eq!((system.last_index(), system.recoveries()), (Index(3), 1));
    assert_eq!(system.configurations().latest().voters().collect::<Vec<_>>(), [opened.state.member]);
    opened.storage.commit(opened.state.written.next(), &mut [].iter()).unwrap();
}

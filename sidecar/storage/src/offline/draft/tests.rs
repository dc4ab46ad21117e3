//! Drafts that another process continues.

use super::*;
use crate::{finish_replacement, install_draft, open_member, replace_with_draft};
use synod_log::Index;
use synod_log::value::{Append, Operation};
use tempfile::TempDir;

const CLUSTER: ClusterId = ClusterId([2; 16]);

struct Restore {
    draft: Draft,
    state: SystemState,
    dir: TempDir,
}

impl Restore {
    fn begin() -> Restore {
        let genesis = Genesis::new(ClusterId([1; 16]), [(MemberId(1), "old".to_owned())].into());
        let (dir, state) = (tempfile::tempdir().unwrap(), SystemState::new(&genesis));
        Restore { draft: Draft::create(dir.path(), CLUSTER, &genesis, &state).unwrap(), state, dir }
    }

    fn resume(dir: TempDir) -> Restore {
        finish_replacement(dir.path()).unwrap();
        let (draft, state) = Draft::resume(dir.path(), CLUSTER).unwrap().unwrap();
        Restore { draft, state, dir }
    }

    /// Adds a slot, and commits it as if its transaction were full.
    fn push(&mut self, value: &Value) -> Slot {
        let effect = self.state.apply(self.state.applied().next(), &value.encode()).unwrap();
        self.draft.push(&value.encode(), &effect, &self.state).unwrap();
        self.draft.commit(&self.state).unwrap();
        self.state.applied()
    }

    fn append(&mut self, payloads: &[&'static str]) {
        let append = Append::plain(payloads.iter().copied().map(Bytes::from).collect());
        self.push(&Value::internal_batch(Ballot::ZERO, [Operation::Append(append)]));
    }

    fn persist(&mut self) -> SystemState {
        self.draft.persist(&self.state).unwrap();
        self.state.clone()
    }

    fn close(self) -> TempDir {
        self.dir
    }

    /// The files as a kill would leave them.
    fn copy(&self) -> TempDir {
        let copy = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(log_of(&copy)).unwrap();
        for file in std::fs::read_dir(log_of(&self.dir)).unwrap().map(Result::unwrap) {
            std::fs::copy(file.path(), log_of(&copy).join(file.file_name())).unwrap();
        }
        set_draft_resumable(copy.path(), is_draft_resumable(self.dir.path())).unwrap();
        copy
    }

    /// Returns the finished disk, and its entries from `first` on.
    fn finish(self, first: u64) -> (DurableState, Vec<Bytes>) {
        self.draft.finish(&self.state, Ballot::ZERO, MemberId(9), "new").unwrap();
        install_draft(self.dir.path()).unwrap();
        let opened = open_member(self.dir.path(), Some(CLUSTER), crate::Options::DEFAULT).unwrap();
        let entry =
            |index| opened.reader.entries(Index(index), Index(index), 1, 1).unwrap().remove(0).entry.payload;
        (opened.state.clone(), (first..=self.state.last_index().0).map(entry).collect())
    }
}

fn log_of(dir: &TempDir) -> PathBuf {
    Draft::directory(dir.path()).join(DIRECTORY)
}

#[test]
fn a_resumed_draft_has_nothing_from_after_its_last_persist() {
    let mut restore = Restore::begin();
    restore.append(&["a"]);
    let persisted = restore.persist();
    (0..5).for_each(|_| restore.append(&["undone"]));
    let through = restore.push(&Value::SnapshotPoint);
    restore.push(&Value::Trim { through });
    assert_eq!(restore.draft.trim_through(), through);
    for dir in [restore.copy(), restore.close()] {
        let mut resumed = Restore::resume(Restore::resume(dir).close());
        assert_eq!((&resumed.state, resumed.draft.trim_through()), (&persisted, Slot(0)));
        resumed.append(&["b", "c", "d"]);
        let (disk, entries) = resumed.finish(1);
        assert_eq!(entries, ["a", "b", "c", "d"]);
        assert_eq!(Vec::from_iter(disk.records.into_keys()), [Slot(3)]);
        assert!(disk.snapshots.is_empty());
    }
}

#[test]
fn persist_trims_and_starts_segments() {
    let mut restore = Restore::begin();
    restore.append(&["trimmed"]);
    restore.persist();
    // With these options, each commit that may start a segment does.
    let (state, dir) = (restore.state.clone(), restore.close());
    let options =
        Options { min_segment_bytes: 1, max_segment_bytes: 1, background: false, ..Options::DEFAULT };
    let files = Arc::new(Directory::open(&Draft::directory(dir.path())).unwrap());
    let storage = open_store(files, None, options, SlotRecords::None).unwrap().1;
    let mut restore = Restore { draft: Draft::new(dir.path(), storage, CLUSTER, Slot(0)), state, dir };
    restore.persist();
    let through = restore.push(&Value::SnapshotPoint);
    restore.push(&Value::Trim { through });
    for payload in ["kept", "kept", "undone", "undone", "undone"] {
        restore.append(&[payload]);
        restore.draft.storage.run_background_work();
        if payload == "kept" {
            restore.persist();
        }
    }
    assert_eq!(restore.draft.storage.current.number, 3);
    let resumed = Restore::resume(restore.copy());
    assert_eq!(resumed.draft.trim_through(), through);
    assert_eq!(resumed.finish(2).1, ["kept", "kept"]);
}

#[test]
fn a_partial_draft_never_becomes_the_log() {
    let mut restore = Restore::begin();
    restore.append(&["a"]);
    let unpersisted = restore.copy();
    finish_replacement(unpersisted.path()).unwrap();
    assert!(!Draft::directory(unpersisted.path()).exists());

    restore.persist();
    let dir = restore.close();
    assert!(install_draft(dir.path()).is_err());
    let disk = open_member(dir.path(), None, crate::Options::DEFAULT).unwrap().state;
    assert!(disk.genesis.is_none() && replace_with_draft(dir.path(), disk.member).is_err());
}

#[test]
fn a_draft_that_is_damaged_finished_or_of_another_cluster_is_not_resumed() {
    let mut restore = Restore::begin();
    restore.append(&["a payload to damage"]);
    restore.persist();
    let other = Draft::resume(restore.copy().path(), ClusterId([3; 16]));
    assert!(matches!(other, Err(StorageError::OtherCluster { .. })), "{other:?}");

    let Restore { draft, state, dir } = Restore::resume(restore.copy());
    draft.finish(&state, Ballot::ZERO, MemberId(9), "new").unwrap();
    assert!(Draft::resume(dir.path(), CLUSTER).unwrap().is_none());

    let emptied = restore.copy();
    std::fs::remove_dir_all(log_of(&emptied)).unwrap();
    assert!(Draft::resume(emptied.path(), CLUSTER).is_err());

    for dir in [restore.copy(), restore.close()] {
        let segment = log_of(&dir).join(crate::segment::file_name(1));
        let mut bytes = std::fs::read(&segment).unwrap();
        while let Some(at) = bytes.windows(9).position(|window| window == b"to damage") {
            bytes[at] ^= 1;
        }
        std::fs::write(segment, bytes).unwrap();
        assert!(Draft::resume(dir.path(), CLUSTER).is_err());
    }
}

#[test]
fn a_draft_that_grows_without_a_persist_is_trimmed_and_no_longer_resumable() {
    let mut restore = Restore::begin();
    restore.persist();
    let payload: &str = "x".repeat(MAX_UNDO_BYTES as usize / 16).leak();
    (0..17).for_each(|_| restore.append(&[payload]));
    let through = restore.push(&Value::SnapshotPoint);
    restore.push(&Value::Trim { through });
    assert_eq!(restore.draft.storage.manifest.trim_through, through);
    assert!(!is_draft_resumable(restore.dir.path()));
    let persisted = restore.persist();
    assert_eq!(Restore::resume(restore.close()).state, persisted);
}

#[test]
fn check_reports_a_state_that_violates_an_invariant() {
    let damage_with_consumer_at = |position| {
        let mut restore = Restore::begin();
        restore.append(&["a"]);
        restore.state.tamper().consumers.tamper().0.insert("reader".into(), Index(position));
        restore.state.tamper().consumers.tamper().1.insert("reader".into(), Index(0));
        restore.draft.finish(&restore.state, Ballot::ZERO, MemberId(9), "new").unwrap();
        install_draft(restore.dir.path()).unwrap();
        crate::offline::Offline::open(restore.dir.path(), None)
            .unwrap()
            .check(|| ())
            .unwrap()
            .damaged
            .join("\n")
    };
    assert_eq!(damage_with_consumer_at(1), "");
    let damage = damage_with_consumer_at(2);
    assert!(
        damage.contains("the system state: an invariant of the consumers is violated: reader"),
        "{damage}"
    );
}

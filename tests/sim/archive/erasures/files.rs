//! Seals, purges and reads of a log with real history files.

use super::super::logs::Log;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::path::Path;
use std::rc::Rc;
use synod_files::history::{Cache, Direction, FileReader, FileWriter, WriteOptions};
use synod_log::Index;
use synod_log::deletion::Tombstones;
use synod_log::history::{
    Content, FileFormat, HistoryFile, Layout, Progress, Range, Report, Source, Storage, StreamSummary, Work,
};
use synod_log::query::TermHasher;
use synod_log::value::{HistoryOperation, LogEntry, Value};
use synod_sim::files::{LogView, Segment};
use synod_sim::maintenance::deletion_step;

struct Disk<'a>(&'a Log);

impl Disk<'_> {
    fn dir(&self) -> &Path {
        self.0.files.as_deref().unwrap()
    }

    fn open(&self, file: &HistoryFile) -> FileReader {
        FileReader::open(self.dir(), &file.digest, &Cache::default()).unwrap()
    }
}

impl Storage for Disk<'_> {
    type Error = Infallible;

    fn entries(&self, source: Source<'_>) -> impl Iterator<Item = Result<(Index, LogEntry), Infallible>> {
        let entries: Vec<_> = match source {
            Source::Slots(range) => {
                self.0.unsealed().into_iter().filter(|(index, _)| range.contains(*index)).collect()
            }
            Source::File(file) => self
                .open(file)
                .entries(file.after.next()..=file.through, Direction::Forward)
                .map(Result::unwrap)
                .collect(),
        };
        entries.into_iter().map(Ok)
    }

    fn streams(
        &self,
        file: &HistoryFile,
        from: &str,
    ) -> impl Iterator<Item = Result<StreamSummary, Infallible>> {
        self.open(file).streams(from).map(|stream| Ok(stream.unwrap()))
    }

    fn write(
        &self,
        range: Range,
        format: FileFormat,
        hasher: TermHasher,
        entries: impl Iterator<Item = Result<(Index, LogEntry), Infallible>>,
    ) -> Result<(Content, Layout), Infallible> {
        let mut writer =
            FileWriter::create(self.dir(), range, hasher, WriteOptions { format, ..Default::default() })
                .unwrap();
        entries.flatten().for_each(|(index, logged)| writer.push(index, &logged).unwrap());
        Ok(writer.finish().unwrap())
    }
}

/// All stored entries, and the tombstones among them.
pub(super) fn stored(log: &Log) -> (Vec<(Index, LogEntry)>, Tombstones) {
    let (disk, mut tombstones) = (Disk(log), Tombstones::default());
    let files = log.last().history().manifest.files.iter();
    let sealed = files.flat_map(|file| disk.entries(Source::File(file)).flatten());
    let entries = Vec::from_iter(sealed.chain(log.unsealed()));
    entries.iter().for_each(|(index, logged)| tombstones.add(*index, &logged.entry));
    (entries, tombstones)
}

/// The payloads that a reader gets.
pub(super) fn served(log: &Log) -> BTreeSet<String> {
    let (entries, tombstones) = stored(log);
    let visible = entries.into_iter().filter_map(|(index, logged)| tombstones.view(index, logged.entry));
    visible
        .map(|entry| String::from_utf8(entry.payload.to_vec()).unwrap())
        .filter(|text| !text.is_empty())
        .collect()
}

/// Runs and commits the task in progress, if there is one.
fn finish_task(log: &mut Log) {
    let state = log.last();
    let Some(task) = state.history().task.clone() else { return };
    let Ok(outcome) = task.run(&state.history().manifest, &stored(log).1, state.hasher(), &Disk(log));
    let progress = Progress { version: state.history().manifest.version, ..Progress::default() };
    let mut operations = Vec::new();
    for &member in state.configurations().latest().members.keys() {
        let report = Report {
            task: task.id,
            member,
            outcome: Some(outcome.clone()),
            peers: state.configurations().latest().members.keys().copied().collect(),
            is_overdue: true,
        };
        operations.push(HistoryOperation::Progress(member, progress).into());
        operations.push(HistoryOperation::Report(report.into()).into());
    }
    log.batch(operations);
    // The trim after a failed seal would remove the entries, and no erasure would meet a file.
    assert_eq!(log.last().history().failed, None);
}

pub(super) fn run_task(log: &mut Log, work: Work) {
    log.batch(vec![HistoryOperation::Begin(work).into()]);
    finish_task(log);
}

/// Seals all entries, and trims their slots once `upload` has seen them.
pub(super) fn seal(log: &mut Log, upload: &dyn Fn(&Log)) {
    let through = log.push(&Value::SnapshotPoint);
    run_task(log, Work::Seal(through));
    upload(log);
    log.push(&Value::Trim { through });
    assert_eq!(log.last().trimming().base.slot, through);
}

/// Runs the leader's follow-up of deletions, which appends the redaction markers. A purge waits for it.
pub(crate) fn follow_up(log: &mut Log) {
    while log.last().has_unfollowed_deletions() {
        // A view takes only its range from each part, so one segment can stand for all files and the slots.
        let mut all = Segment::default();
        stored(log).0.into_iter().for_each(|(index, logged)| all.push(index, logged));
        let (all, state) = (Rc::new(all), log.last());
        let files = state.history().manifest.files.iter().map(|file| (file.digest, all.clone())).collect();
        let before = state.history().removals.followed;
        let steps = deletion_step(&LogView::of(&all, &files, state).unwrap(), state, 4);
        log.batch(steps);
        assert!(log.last().history().removals.followed > before, "the follow-up is stuck");
    }
}

/// Purges all deletions from the files and the slots.
pub(super) fn purge(log: &mut Log, upload: &dyn Fn(&Log)) {
    follow_up(log);
    seal(log, upload);
    log.batch(vec![HistoryOperation::Purge.into()]);
    for pair in log.last().history().manifest.files.clone().chunks(2) {
        run_task(log, Work::Rewrite(Range { after: pair[0].after, through: pair[pair.len() - 1].through }));
    }
    seal(log, upload);
    let deletions = log.last().history().deletions;
    assert_eq!(
        deletions.trimmed,
        deletions.last,
        "the purge waits for {:?}",
        log.last().purge_status().delays
    );
}

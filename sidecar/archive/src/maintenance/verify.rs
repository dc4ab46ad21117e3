//! Verification: reads every object, and replays the log without writing it.

use crate::error::{Error, Result};
use crate::ledger::Ledger;
use crate::objects::names::{CheckpointPart, Name};
use crate::replay::slots::{ObjectReader, Replay};
use crate::replay::target::Target;
use crate::store::archive::Archive;
use crate::store::catalog::{Catalog, Run};
use crate::survey::listing::Listing;
use crate::survey::summary::Summary;
use std::collections::{BTreeMap, BTreeSet};
use synod_log::history::{HistoryFile, Manifest};
use synod_log::value::Checkpoint;
use synod_log::{Genesis, Index, Slot, SystemState, limits};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

/// How often a verification starts over because objects have vanished.
const MAX_PASSES: usize = 3;
/// Number of rounds in which [`scrub`] reads every object, if its budget allows that.
pub const SCRUB_ROUNDS: u64 = 7;

/// The result of a verification.
#[derive(Clone, Debug)]
pub struct Report {
    /// The archive as it was listed. More than one range means a gap.
    pub summary: Summary,
    /// The last slot that was replayed.
    pub slot: Slot,
    /// The last index that was replayed.
    pub index: Index,
    /// Objects that cannot be used, or are needed and missing.
    pub failures: Vec<(Name, Error)>,
    /// Other reasons why the end of the archive cannot be restored.
    pub problems: Vec<Error>,
}

impl Report {
    /// Everything that is wrong, apart from gaps before the newest range.
    pub fn errors(&self) -> impl Iterator<Item = &Error> {
        self.failures.iter().map(|(_, error)| error).chain(&self.problems)
    }
}

/// A verification in progress.
struct Verifier<'a> {
    archive: &'a Archive,
    catalog: &'a Catalog,
    report: Report,
    /// The history files that the replayed slots have added, by version.
    files: BTreeMap<u64, HistoryFile>,
    /// No file after this version was replaced without waiting for the archive.
    complete_since: u64,
    progress: &'a mut dyn FnMut(u64),
}

/// What objects outside the replay say about the state after a slot: its chain, or a hash of its encoding.
type Expectations = BTreeMap<Slot, Vec<(Name, u128)>>;

/// An object that disagrees with the replayed state about its slot.
fn find_contradiction(expected: &Expectations, state: &SystemState) -> Option<Name> {
    for (name, hash) in expected.get(&state.applied())? {
        let replayed = match name {
            // The snapshot of another branch says nothing about this one.
            Name::Snapshot(prefix) if prefix.digest != state.chain().digest => continue,
            Name::Snapshot(_) => xxh3_128(&state.encode()),
            _ => state.chain().head,
        };
        if *hash != replayed {
            return Some(*name);
        }
    }
    None
}

/// Verifies the objects from the newest state at or before `since` on, and checks the whole listing for gaps. `progress`
/// gets the stored size of each object that was read.
///
/// # Errors
/// If the store fails, or the archive has forked and no branch is chosen. What is wrong with the archive is in the report.
pub async fn verify(archive: &Archive, since: Slot, progress: &mut dyn FnMut(u64)) -> Result<Report> {
    // Merging and expiry delete objects meanwhile. That is harmless if the replay got to the end without them.
    let mut passes = 1;
    loop {
        let (mut report, listed) = verify_once(archive, since, progress).await?;
        let has_vanished =
            |(name, error): &(Name, Error)| matches!(error, Error::Missing(_)) && listed.contains(*name);
        if report.slot == report.summary.last_slot {
            report.failures.retain(|failure| !has_vanished(failure));
        }
        if passes == MAX_PASSES || !report.failures.iter().any(has_vanished) {
            return Ok(report);
        }
        passes += 1;
    }
}

/// The number of shares into which `bytes` are divided so that each fits the budget. It only ever doubles, so that objects keep
/// their turn while the archive grows.
fn scrub_rounds(bytes: u64, budget: u64) -> u64 {
    SCRUB_ROUNDS * bytes.div_ceil(budget.max(1)).div_ceil(SCRUB_ROUNDS).next_power_of_two()
}

/// Reads one share of the objects again, of about `budget` bytes at most, and returns those that have been
/// damaged or have lost their key since they were verified. The files of `manifest` are authenticated, and replaced ones only
/// compared with their checksums. Parts of the erasure ledger are encrypted again, with the current key.
///
/// # Errors
/// If the store fails.
pub async fn scrub(
    archive: &Archive,
    round: u64,
    budget: u64,
    manifest: &Manifest,
) -> Result<Vec<(Name, Error)>> {
    let objects = archive.list().await?.objects;
    let rounds = scrub_rounds(objects.values().map(|object| object.bytes).sum(), budget);
    let is_due = |name: &Name| {
        let rounds = match name {
            Name::Slots(_) | Name::Snapshot(_) | Name::Checkpoint(_) | Name::History(..) => rounds,
            // The ledger is small, and an old key may be deleted only after it has been encrypted again.
            Name::Ledger(_) | Name::InheritedLedger => SCRUB_ROUNDS,
            _ => return false,
        };
        // The share follows from the name, so an object keeps its turn while others come and go.
        xxh3_64(name.to_string().as_bytes()) % rounds == round % rounds
    };
    let mut failures = Vec::new();
    for name in objects.into_keys().filter(is_due) {
        let read = match (name, name.file_in(manifest)) {
            (Name::History(_, part), Some(file)) => archive.get_history_part(file, part).await.map(drop),
            (Name::History(..), None) => archive.check_history_object(name).await,
            (Name::Ledger(_) | Name::InheritedLedger, _) => Ledger::renew(archive, name).await,
            _ => archive.get(name, limits::SNAPSHOT_BYTES).await.map(drop),
        };
        match read {
            // It was merged or has expired meanwhile; `verify` finds gaps.
            Ok(()) | Err(Error::Missing(_)) => {}
            Err(error) if error.is_of_one_object() => failures.push((name, error)),
            Err(error) => return Err(error),
        }
    }
    Ok(failures)
}

/// Verifies the objects of one listing, which it returns, too.
async fn verify_once(
    archive: &Archive,
    since: Slot,
    progress: &mut dyn FnMut(u64),
) -> Result<(Report, Catalog)> {
    let listing = Listing::load(archive).await?;
    let catalog = listing.select(archive)?.clone();
    let (liveness, summary) =
        (listing.liveness_of(&catalog), listing.summary(archive.cluster(), Some(&catalog)));
    let unplanned = Target::End.plan(&catalog, &liveness, &summary).err();
    let problems = liveness.unreadable.into_iter().chain(unplanned).collect();
    let report = Report { summary, slot: Slot(0), index: Index(0), failures: Vec::new(), problems };
    let mut verifier =
        Verifier { archive, catalog: &catalog, report, files: BTreeMap::new(), complete_since: 0, progress };
    let origin = Name::Origin(catalog.recoveries().unwrap_or(0));
    let genesis = verifier.check(origin, archive.get_genesis(&catalog).await)?;
    let (mut last, mut first_index) = (None, Index(u64::MAX));
    for run in catalog.runs().iter().filter(|run| run.end.last >= since && !run.starts.is_empty()) {
        let start = run.starts.iter().rfind(|start| **start <= since).unwrap_or(&run.starts[0]);
        last = verifier.verify_run(run, *start, genesis.as_ref(), &mut first_index).await?;
    }
    let is_full = since == Slot(0);
    for checkpoint in catalog.checkpoints() {
        if is_full || checkpoint.index >= first_index {
            verifier.read_checkpoint(checkpoint).await?;
        }
    }
    if let Some(state) = last {
        verifier.check_end(&state);
        // Nor does the log wait for a copy that `backup save` makes, which has no heartbeat after its last request.
        if liveness.heartbeat.is_none_or(|heartbeat| heartbeat.time < state.entry_time()) {
            verifier.complete_since = u64::MAX;
        }
        if is_full {
            for file in &state.history().manifest.files {
                verifier.files.insert(file.version, file.clone());
            }
        }
    }
    verifier.read_history().await?;
    verifier.read_ledger(since).await?;
    let report = verifier.report;
    Ok((report, catalog))
}

impl Verifier<'_> {
    fn note_read(&mut self, name: Name) {
        let bytes = self.catalog.objects.get(&name).map_or(0, |object| object.bytes);
        (self.progress)(bytes);
    }

    fn has_failed(&self, name: Name) -> bool {
        self.report.failures.iter().any(|(failed, _)| *failed == name)
    }

    /// Records the outcome of reading an object.
    fn check<T>(&mut self, name: Name, read: Result<T>) -> Result<Option<T>> {
        self.note_read(name);
        match read {
            Err(error) if error.is_of_one_object() => self.report.failures.push((name, error)),
            read => return read.map(Some),
        }
        Ok(None)
    }

    /// Returns the state at the end of the run, if the replay got there. Lowers `first_index` to where it began.
    async fn verify_run(
        &mut self,
        run: &Run,
        start: Slot,
        genesis: Option<&Genesis>,
        first_index: &mut Index,
    ) -> Result<Option<SystemState>> {
        let mut first = genesis.filter(|_| start == Slot(0)).map(SystemState::new);
        let mut expected = Expectations::new();
        // The first intact snapshot of this branch starts the replay, which then checks the others.
        for snapshot in
            self.catalog.snapshots().filter(|found| found.slot >= start && run.continues(found.slot))
        {
            let name = Name::Snapshot(snapshot);
            if let Some(state) = self.check(name, self.archive.get_snapshot(snapshot).await)? {
                expected.entry(snapshot.slot).or_default().push((name, xxh3_128(&state.encode())));
                if first.is_none()
                    && self.archive.find_snapshot(self.catalog, snapshot.slot).await? == Some(snapshot)
                {
                    first = Some(state);
                }
            }
        }
        let applied = first.as_ref().map_or(run.end.last, |state| state.applied());
        let cover: BTreeSet<_> = self.catalog.cover(applied).into_iter().collect();
        // The replay skips overlapping objects. A restore may fall back on them, so they are read and compared too.
        for slots in run.objects.iter().filter(|name| name.last > start && !cover.contains(name)) {
            let name = Name::Slots(*slots);
            if let Some(read) = self.check(name, self.archive.get_slots(*slots).await)? {
                expected.entry(slots.last).or_default().push((name, read.end.chain));
            }
        }
        let Some(mut replay) = first.map(Replay::new) else { return Ok(None) };
        *first_index = replay.state.last_index().min(*first_index);
        match self.replay(&mut replay, &expected).await {
            Err(error @ (Error::Conflict(_) | Error::Local(_))) => {
                self.report.problems.push(error);
                return Ok(None);
            }
            replayed => replayed?,
        }
        // After a damaged object, the others are still read, so that all can be repaired at once.
        for slots in cover.into_iter().filter(|name| name.last > replay.state.applied()) {
            if !self.has_failed(Name::Slots(slots)) {
                self.check(Name::Slots(slots), self.archive.get_slots(slots).await)?;
            }
        }
        let has_reached_end = replay.state.applied() == run.end.last;
        Ok(has_reached_end.then_some(replay.state))
    }

    async fn replay(&mut self, replay: &mut Replay, expected: &Expectations) -> Result<()> {
        let (archive, mut version) = (self.archive, replay.state.history().manifest.version);
        let mut reader = ObjectReader::new(archive, self.catalog, replay.state.applied());
        while let Some((name, slots)) = reader.next(replay.state.applied()).await? {
            replay.apply(&reader, name, slots, Target::End, &mut |_, _, state| {
                let manifest = &state.history().manifest;
                if state.history().archived == 0 {
                    self.complete_since = manifest.version;
                }
                if manifest.version > version {
                    let added = manifest.files.iter().filter(|file| file.version > version);
                    self.files.extend(added.map(|file| (file.version, file.clone())));
                    version = manifest.version;
                }
                match find_contradiction(expected, state) {
                    Some(name) => Err(Error::Conflict(archive.label(name))),
                    None => Ok(()),
                }
            })?;
            (self.progress)(reader.size(name));
            (self.report.slot, self.report.index) = (replay.state.applied(), replay.state.last_index());
        }
        reader.failures.retain(|(name, _)| !self.has_failed(*name));
        self.report.failures.append(&mut reader.failures);
        Ok(())
    }

    async fn read_checkpoint(&mut self, checkpoint: Checkpoint) -> Result<()> {
        let archive = self.archive;
        let mut parts = CheckpointPart::all(checkpoint).map(Name::Checkpoint);
        let read = archive.get_checkpoint(checkpoint, |_, _| {
            if let Some(name) = parts.next() {
                self.note_read(name);
            }
            Ok(())
        });
        // Parts arrive in order, so an error belongs to the first one that has not arrived.
        if let (Err(error), Some(name)) = (read.await, parts.next()) {
            self.check::<()>(name, Err(error))?;
        }
        Ok(())
    }

    /// Reads the parts of the erasure ledger from the slot `since` on.
    async fn read_ledger(&mut self, since: Slot) -> Result<()> {
        let new_parts = self.catalog.ledger_parts().filter(|part| part.end.slot >= since);
        let mut names: Vec<Name> = new_parts.map(Name::Ledger).collect();
        if since == Slot(0) && self.catalog.contains(Name::InheritedLedger) {
            names.push(Name::InheritedLedger);
        }
        for name in names {
            self.check(name, Ledger::get(self.archive, name).await)?;
        }
        Ok(())
    }

    /// Reads the files that the archive has. It lacks those that were replaced before its first upload.
    async fn read_history(&mut self) -> Result<()> {
        let archive = self.archive;
        for file in std::mem::take(&mut self.files).values() {
            if Name::parts_of(file).all(|name| self.catalog.contains(name)) {
                let mut parts = Name::parts_of(file);
                let each = |_, _: &[u8]| {
                    if let Some(name) = parts.next() {
                        self.note_read(name);
                    }
                    Ok(())
                };
                if let (Err(error), Some(name)) = (archive.get_history_file(file, each).await, parts.next()) {
                    self.check::<()>(name, Err(error))?;
                }
            } else if file.version > self.complete_since {
                self.report_missing(Name::parts_of(file));
            }
        }
        Ok(())
    }

    fn report_missing(&mut self, needed: impl Iterator<Item = Name>) {
        for name in needed {
            if !self.catalog.contains(name) && !self.has_failed(name) {
                self.report.failures.push((name, Error::Missing(self.archive.label(name))));
            }
        }
    }

    /// Checks that each application could start from the end of the archive.
    fn check_end(&mut self, state: &SystemState) {
        let manifest = &state.history().manifest;
        self.report_missing(manifest.files.iter().flat_map(Name::parts_of));
        for (_, listed) in state.checkpoints().required(manifest.last_changed) {
            if let Some(part) = self.catalog.required_part(listed) {
                let name = Name::Checkpoint(part);
                self.report.failures.push((name, Error::Missing(self.archive.label(name))));
            }
        }
        if self.report.summary.ranges.last().is_none_or(|range| range.last_index < state.last_index()) {
            self.report.problems.push(Target::End.out_of_range(&self.report.summary));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_fits_the_budget() {
        let rounds = [0, 700, 701, 1_400, 100_000].map(|bytes| scrub_rounds(bytes, 100));
        assert_eq!(rounds, [7, 7, 14, 14, 1_792]);
    }
}

//! Decides which streams a restore erases before the new log serves anything (docs: guides/delete.md, "Restores").
//!
//! | record | it is applied if |
//! |---|---|
//! | in the source's ledger | its index is after the target, or its tombstone is in a file that the restore gives up |
//! | in a successor's ledger | it was made after the source was replaced, as its generation shows |
//! | in the ledger of a copy, or of another branch | never |
//!
//! Indexes are compared only within one log. Otherwise a person who has registered again would be erased again.

use crate::error::{Error, Result};
use crate::ledger::{Ledger, LedgerRecord, Salt};
use crate::objects::names::Name;
use crate::replay::rebuild::HistoryFinder;
use crate::restore::deletions::{Deletion, FoundDeletions};
use crate::restore::sink::{Sink, StreamVisitor};
use crate::store::archive::Archive;
use crate::store::catalog::Catalog;
use crate::survey::listing::Listing;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use synod_files::history::{Cache, Direction, FileReader};
use synod_log::backup::DemotionPhase;
use synod_log::history::{HistoryFile, LocalCopy, Range};
use synod_log::query::{NameDigest, digest_tag, name_digest};
use synod_log::value::{Append, Entry, HistoryOperation, Operation, SystemEntryKind, Value};
use synod_log::{ClusterId, Index, Slot, SystemState, limits};

/// Number of tombstones in one slot.
const TOMBSTONES_PER_SLOT: usize = 1_024;
/// How often a ledger is listed before a missing object is an error: a merge may replace objects at any time.
const LISTINGS: usize = 3;

/// What a restore does about the erasures that its entries do not reflect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ErasurePolicy {
    /// It applies them all, or fails.
    #[default]
    Apply,
    /// It applies those that it can, and warns of the others.
    SkipUnreadable,
    /// It applies none, and the new log does not inherit their records.
    Undo,
}

/// What the end of a restore does about deletions.
#[derive(Debug, Default)]
pub(crate) struct ErasurePlan {
    /// The streams to erase.
    pub(crate) tags: Vec<String>,
    /// The new log's ledger.
    pub(crate) ledger: Ledger,
    /// The source's deletions after the target whose streams are back.
    pub(crate) undone: Vec<Deletion>,
    pub(crate) warnings: Vec<String>,
}

impl ErasurePlan {
    /// The slots that append the tombstones to `state`, and start their purge: its deadline may have passed long ago.
    pub(crate) fn values(&self, state: &SystemState) -> Result<Vec<Value>> {
        let mut values = Vec::new();
        for tags in self.tags.chunks(TOMBSTONES_PER_SLOT) {
            let mut operations = Vec::new();
            for tag in tags {
                let entries = vec![Entry::tombstone(tag, SystemEntryKind::Erase).map_err(Error::local)?];
                operations.push(Operation::Append(Append::of(entries)));
            }
            operations.push(HistoryOperation::Purge.into());
            let mut value = Value::internal_batch(state.highest_ballot(), operations);
            if let Value::Batch { time, .. } = &mut value {
                *time = state.entry_time().for_entry();
            }
            values.push(value);
        }
        Ok(values)
    }
}

/// What the archives say about erasures.
#[derive(Default)]
struct Evidence {
    /// The records that the restored entries reflect.
    applied: Ledger,
    /// The others. Each covers the restored entries before its index.
    unapplied: Vec<LedgerRecord>,
    /// The source's deletions after the target.
    deletions: Vec<Deletion>,
    /// The names of erased streams, as far as slots still have them.
    names: Vec<String>,
    /// Why erasures may be missing.
    problems: Vec<String>,
    warnings: Vec<String>,
}

/// The search for the erasures of a restore that has reached its target.
pub(crate) struct ErasureSearch<'a> {
    pub(crate) archive: &'a Archive,
    pub(crate) restored: &'a SystemState,
    /// Whether the target is the end of the archive.
    pub(crate) is_at_end: bool,
    pub(crate) lost_history: &'a [Range],
    pub(crate) policy: ErasurePolicy,
    /// The new log, of which an interrupted attempt may have left a marker.
    pub(crate) new_cluster: ClusterId,
}

impl ErasureSearch<'_> {
    pub(crate) async fn run(&self, sink: &mut impl Sink, finder: &HistoryFinder) -> Result<ErasurePlan> {
        let mut evidence = Evidence::default();
        let listing = self.read_source(&mut evidence).await?;
        let repeats_erasures = self.policy != ErasurePolicy::Undo;
        if !repeats_erasures {
            evidence.unapplied.clear();
        }
        inject!(SuccessorsLedgerIgnored, repeats_erasures = false);
        if repeats_erasures {
            self.read_successors(&listing, &mut evidence).await?;
        }
        if self.is_lossless_switchover()
            && let Some(problem) = evidence.problems.first()
        {
            // The source has stopped serving, and the restored entries reflect all of its erasures.
            evidence.warnings.push(format!("the new log inherits an incomplete ledger: {problem}"));
            evidence.problems.clear();
        }
        let mut tags = Vec::new();
        if !evidence.unapplied.is_empty() {
            let salt = Salt::new(self.restored);
            let mut matcher = Matcher::new(salt, &evidence.unapplied);
            // A checkpoint may have a stream whose entries have expired, so a known name always gets its tombstone.
            evidence.names.iter().for_each(|name| matcher.visit_tag(Index(0), name));
            self.visit_log(sink, finder, &mut matcher).await?;
            tags = matcher.finish(&mut evidence.problems);
        }
        self.plan(evidence, tags)
    }

    /// Whether the source has handed over to the new log, which has all of its entries.
    fn is_lossless_switchover(&self) -> bool {
        let Some(demotion) = self.restored.demotions().current() else { return false };
        demotion.phase == DemotionPhase::Committed
            && demotion.successor == self.new_cluster
            && self.lost_history.is_empty()
    }

    fn plan(&self, evidence: Evidence, tags: Vec<String>) -> Result<ErasurePlan> {
        let Evidence {
            applied: mut ledger, unapplied, deletions: mut undone, problems, mut warnings, ..
        } = evidence;
        if let Some(problem) = problems.first() {
            if self.policy == ErasurePolicy::Apply {
                return Err(Error::Ledger(problem.clone()));
            }
            warnings.push(format!("erased streams may be back: {problem}"));
        }
        if self.restored.history().deletions.pending + tags.len() as u64 > limits::TOMBSTONES {
            return Err(Error::Target(format!(
                "{} streams were erased after the target, which is more than a log can purge at once: choose a later one",
                tags.len()
            )));
        }
        // No client can append between the new tombstones, so the last one is the position of all.
        let index = self.restored.last_index().plus(tags.len() as u64);
        ledger.records.extend(unapplied.into_iter().map(|record| LedgerRecord { index, ..record }));
        ledger.logs.push(self.archive.cluster());
        ledger.logs.sort_unstable();
        ledger.logs.dedup();

        debug_assert!(tags.is_sorted());
        // A stream that is erased again does not come back.
        undone.retain(|deletion| tags.binary_search(&deletion.stream).is_err());
        if !undone.is_empty() {
            warnings.push(format!(
                "this restore undoes {} deletions of streams: repeat those that were intended. `synod admin restore -o json` to the \
                 same target lists them",
                undone.len()
            ));
        }
        Ok(ErasurePlan { tags, ledger, undone, warnings })
    }

    /// Sorts the source's records by whether they are applied, and returns its listing.
    async fn read_source(&self, evidence: &mut Evidence) -> Result<Listing> {
        let (listing, mut ledger) = load(self.archive, &mut evidence.problems).await?;
        let (last_index, purged) =
            (self.restored.last_index(), self.restored.history().manifest.purged_through);
        if !self.is_at_end {
            let (mut found, branch) = (FoundDeletions::default(), listing.select(self.archive)?);
            match found.search(self.archive, branch, self.restored.applied(), last_index).await {
                Err(error) if error.is_outage() => return Err(error),
                Err(error) => evidence
                    .warnings
                    .push(format!("streams that were deleted after the target may be back: {error}")),
                Ok(()) => {}
            }
            evidence.deletions.clone_from(&found.deletions);
            add_found(found, &mut ledger, &mut evidence.names);
        }
        let is_unapplied = |record: &mut LedgerRecord| {
            inject!(AppliedErasureRepeated, record.index = last_index.next());
            // A lost tombstone matters only until its purge has removed the entries that it hides.
            let is_tombstone_lost = self.lost_history.iter().any(|lost| lost.contains(record.index));
            record.index > last_index || (is_tombstone_lost && record.index > purged)
        };
        evidence.unapplied = ledger.records.extract_if(.., is_unapplied).collect();
        evidence.applied = ledger;
        Ok(listing)
    }

    /// Adds the erasures of the logs that have taken over from the source, and of their successors.
    async fn read_successors(&self, source: &Listing, evidence: &mut Evidence) -> Result<()> {
        let generation = source.catalog.recoveries().unwrap_or(0);
        let (mut pending, mut visited) = (successors_of(source), BTreeSet::from([self.archive.cluster()]));
        let (mut later, mut elsewhere) = (Ledger::default(), BTreeMap::new());
        while let Some((cluster, location)) = pending.pop() {
            if !visited.insert(cluster) || cluster == self.new_cluster {
                continue;
            }
            let archive = self.archive.repository().archive(cluster);
            let (listing, mut ledger) = match load(&archive, &mut evidence.problems).await {
                // Nothing tells the successor's own erasures from those of its clone.
                Err(error @ Error::Forked(_)) => {
                    evidence.problems.push(error.to_string());
                    continue;
                }
                loaded => loaded?,
            };
            let has_records = ledger != Ledger::default();
            if !has_records && listing.catalog.last().is_none() {
                // A marker has only the backup that was intended. The log may never have run, or may have got another one.
                elsewhere.insert(cluster, location);
                pending.extend(successors_of(&listing));
                continue;
            }
            add_found(search_all(&archive, &listing.catalog).await?, &mut ledger, &mut evidence.names);
            ledger.logs.push(cluster);
            later.append(ledger);
            pending.extend(successors_of(&listing));
        }
        // A ledger that is elsewhere is not missed if a later log has inherited it.
        for (cluster, location) in elsewhere.iter().filter(|(cluster, _)| !later.logs.contains(cluster)) {
            let whereabouts = match location {
                Some(location) => format!("keeps its ledger in {}:", location.escape_debug()),
                None => "has no ledger here. If it archives elsewhere,".to_owned(),
            };
            evidence.problems.push(format!(
                "the log {cluster} has taken over, and {whereabouts} copy {cluster}/erasures/ from there to {}",
                self.archive.repository().label
            ));
        }
        let mut seen = HashSet::new();
        for record in later.records {
            // A successor has also inherited the source's records, which `read_source` has decided by their indexes.
            let is_later = record.generation > generation;
            inject!(AncestorsErasureRepeated, is_later = true);
            if is_later && seen.insert((record.id, record.stream)) {
                evidence.unapplied.push(LedgerRecord { index: self.restored.last_index().next(), ..record });
            }
        }
        evidence.applied.logs.extend(later.logs);
        Ok(())
    }

    /// Visits every stream of which the restored log has anything.
    async fn visit_log(
        &self,
        sink: &mut impl Sink,
        finder: &HistoryFinder,
        matcher: &mut Matcher,
    ) -> Result<()> {
        sink.visit_unsealed(self.restored, matcher)?;
        for schedule in self.restored.schedules().all().values() {
            matcher.visit_entry(self.restored.last_index(), &schedule.config.entry);
        }
        let Some(dir) = sink.history_directory() else { return Ok(()) };
        let files = self.restored.history().manifest.files.iter();
        for file in files.filter(|file| !self.lost_history.contains(&file.range())) {
            let reader = FileReader::open(&dir, &file.digest, &Cache::default()).map_err(Error::local)?;
            if file.expiry.has_former_tags && reader.is_evicted() {
                let scratch = finder.fetch(self.archive, file).await?;
                let whole =
                    scratch.open(file, LocalCopy::Whole).map_err(|why| Error::Local(format!("{why:?}")))?;
                visit_file(&whole, file, matcher).map_err(Error::local)?;
            } else {
                visit_file(&reader, file, matcher).map_err(Error::local)?;
            }
        }
        Ok(())
    }
}

/// Says why a recovery from volumes, which ends with the state `recovered`, may bring back streams whose erasure is in `archive`
/// or in that of a successor; `None` if it brings back none. `lost_history` has the files that the recovery gives up.
///
/// # Errors
/// If the store fails, or the archive has forked.
pub async fn explain_undone_erasures(
    archive: &Archive,
    recovered: &SystemState,
    lost_history: &[Range],
) -> Result<Option<String>> {
    let search = ErasureSearch {
        archive,
        restored: recovered,
        is_at_end: false,
        lost_history,
        policy: ErasurePolicy::Apply,
        // A recovery has left no marker yet, so there is none to ignore.
        new_cluster: archive.cluster(),
    };
    let mut evidence = Evidence::default();
    let listing = search.read_source(&mut evidence).await?;
    if listing.catalog.objects.is_empty() {
        return Ok(Some(format!("{} has no archive of {}", archive.repository().label, archive.cluster())));
    }
    search.read_successors(&listing, &mut evidence).await?;
    // A recovery keeps values that were never chosen, so it may have another entry at the index of a tombstone.
    let is_displaced = |record: &&LedgerRecord| {
        record.generation == recovered.recoveries() && record.index > recovered.history().deletions.last
    };
    let mut undone: HashSet<u64> = evidence.unapplied.iter().map(|record| record.id).collect();
    for record in evidence.applied.records.iter().filter(is_displaced) {
        undone.insert(record.id);
    }
    match undone.len() {
        0 => Ok(evidence.problems.into_iter().next()),
        count => Ok(Some(format!("the backup has {count} erasures that these volumes lack"))),
    }
}

/// Says why the log of `archive`, which ends with `state`, may have streams that a successor has erased; `None` if it has none.
///
/// # Errors
/// If the store fails.
pub async fn explain_later_erasures(archive: &Archive, state: &SystemState) -> Result<Option<String>> {
    let search = ErasureSearch {
        archive,
        restored: state,
        is_at_end: true,
        lost_history: &[],
        policy: ErasurePolicy::Apply,
        new_cluster: archive.cluster(),
    };
    let mut evidence = Evidence::default();
    search.read_successors(&Listing::load(archive).await?, &mut evidence).await?;
    match evidence.unapplied.len() {
        0 => Ok(evidence.problems.into_iter().next()),
        _ => Ok(Some("a log that has taken over from it has erased streams".to_owned())),
    }
}

/// Lists an archive, and reads the ledger of the branch that it names.
async fn load(archive: &Archive, problems: &mut Vec<String>) -> Result<(Listing, Ledger)> {
    let mut listings = 1;
    loop {
        let listing = Listing::load(archive).await?;
        let (ledger, failures) = Ledger::load(archive, &listing, listing.select(archive)?).await?;
        let has_vanished = |(_, error): &(Name, Error)| matches!(error, Error::Missing(_));
        if listings == LISTINGS || !failures.iter().any(has_vanished) {
            problems.extend(failures.iter().map(|(_, error)| error.to_string()));
            if let Some(why) = archive.explain_termination(&listing.catalog).await? {
                problems.push(format!("the log {} may have erased more streams: {why}", archive.cluster()));
            }
            return Ok((listing, ledger));
        }
        listings += 1;
    }
}

/// The deletions in as many of an archive's slots as can be read. The ledger has the erasures in the others.
async fn search_all(archive: &Archive, catalog: &Catalog) -> Result<FoundDeletions> {
    let mut found = FoundDeletions::default();
    match found.search(archive, catalog, Slot(0), Index(0)).await {
        Err(error) if error.is_outage() => Err(error),
        Ok(()) | Err(_) => Ok(found),
    }
}

/// Adds the records that `ledger` lacks, and the names of all erased streams.
fn add_found(found: FoundDeletions, ledger: &mut Ledger, names: &mut Vec<String>) {
    let mut missing = BTreeSet::from_iter(found.ledger.records.iter().map(|record| record.id));
    for record in &ledger.records {
        missing.remove(&record.id);
    }
    ledger.records.extend(found.ledger.records.into_iter().filter(|record| missing.contains(&record.id)));
    for deletion in found.deletions {
        if deletion.is_erasure {
            names.push(deletion.stream);
        }
    }
}

/// The logs that have taken over from an archive, each with the URL of its backup if that is another directory.
fn successors_of(listing: &Listing) -> Vec<(ClusterId, Option<String>)> {
    let mut successors = Vec::new();
    for (cluster, marker) in listing.undismissed_markers() {
        let elsewhere = match marker {
            Ok(marker) if !marker.is_local && !marker.location.is_empty() => Some(marker.location.clone()),
            _ => None,
        };
        successors.push((*cluster, elsewhere));
    }
    successors
}

/// The dictionary lists a file's streams, but only its entries have the digests of deleted ones.
fn visit_file(
    reader: &FileReader,
    file: &HistoryFile,
    matcher: &mut Matcher,
) -> std::result::Result<(), synod_files::history::Error> {
    let has_former_tags = file.expiry.has_former_tags;
    inject!(FormerTagsNotErased, has_former_tags = false);
    if has_former_tags {
        for read in reader.entries(file.after.next()..=file.through, Direction::Forward) {
            let (index, logged) = read?;
            matcher.visit_entry(index, &logged.entry);
        }
        return Ok(());
    }
    for read in reader.streams("") {
        let stream = read?;
        matcher.visit_tag(stream.last, &stream.tag);
    }
    Ok(())
}

/// Finds the streams that records stand for, by hashing the names in the restored log.
struct Matcher {
    salt: Salt,
    /// By the hash of its stream, the index of the last unapplied erasure.
    erased_at: HashMap<u128, Index>,
    /// The streams with entries before their erasure, with their names unless only the digest is left.
    found: BTreeMap<NameDigest, Option<String>>,
    /// The streams with entries after their erasure, whose tombstone was in a lost file.
    continued: BTreeSet<NameDigest>,
}

impl Matcher {
    fn new(salt: Salt, records: &[LedgerRecord]) -> Matcher {
        let mut erased_at = HashMap::with_capacity(records.len());
        for record in records {
            let last = erased_at.entry(record.stream).or_insert(record.index);
            *last = record.index.max(*last);
        }
        Matcher { salt, erased_at, found: BTreeMap::new(), continued: BTreeSet::new() }
    }

    fn visit(&mut self, index: Index, digest: NameDigest, tag: Option<&str>) {
        let Some(erased_at) = self.erased_at.get(&self.salt.hash(&digest)) else { return };
        if index > *erased_at {
            self.continued.insert(digest);
        } else if let name @ None = self.found.entry(digest).or_default() {
            *name = tag.map(str::to_owned);
        }
    }

    /// The tags of the tombstones to append, ascending.
    fn finish(mut self, problems: &mut Vec<String>) -> Vec<String> {
        // A new tombstone would erase the later entries too.
        let found_before = self.found.len();
        self.found.retain(|digest, _| !self.continued.contains(digest));
        let conflicts = found_before - self.found.len();
        if conflicts > 0 {
            problems.push(format!(
                "an abandoned file has the erasures of {conflicts} streams that were used again since"
            ));
        }
        let tags = self.found.into_iter().map(|(digest, name)| name.unwrap_or_else(|| digest_tag(digest)));
        BTreeSet::from_iter(tags).into_iter().collect()
    }
}

impl StreamVisitor for Matcher {
    fn visit_tag(&mut self, index: Index, tag: &str) {
        self.visit(index, name_digest(tag.as_bytes()), Some(tag));
    }

    fn visit_former_tag(&mut self, index: Index, digest: NameDigest) {
        self.visit(index, digest, None);
    }
}

//! A restore: streams an archive into a [`Sink`], up to a target, and ends the log with the start of a new cluster.

mod completion;
pub(crate) mod deletions;
pub(crate) mod erasures;
pub(crate) mod history;
pub(crate) mod sink;

pub use completion::Completion;

use crate::error::{Error, Result};
use crate::objects::names::{Name, SlotsName};
use crate::replay::rebuild::HistoryFinder;
use crate::replay::slots::{ObjectReader, Replay};
use crate::replay::target::{Plan, Target};
use crate::restore::erasures::{ErasurePlan, ErasurePolicy, ErasureSearch};
use crate::restore::history::{Destination, HistoryOptions};
use crate::restore::sink::Sink;
use crate::store::archive::Archive;
use crate::store::catalog::Catalog;
use crate::survey::listing::Listing;
use crate::survey::summary::Summary;
use std::collections::BTreeMap;
use synod_log::checkpoints::Checkpoints;
use synod_log::history::{HistoryFile, LocalCopy, Manifest, Range};
use synod_log::value::{Checkpoint, Operation};
use synod_log::{ClusterId, Index, Slot, SystemState, Time};

/// How often the archive is listed before a missing object is an error: a merge may replace objects at any time.
const LISTINGS: usize = 3;

/// Opens the archive of the new log, if remote files are to be copied there.
pub(crate) type OpenDestination<'a> = &'a dyn Fn() -> Result<Option<Archive>>;

/// How far a restore is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The last restored index.
    pub index: Index,
    /// The time of that entry.
    pub time: Time,
    /// Bytes of objects and checkpoints that were read.
    pub bytes_done: u64,
    /// Those bytes, and the ones that are known to follow.
    pub bytes_total: u64,
}

/// A restore in progress. It keeps its position between calls, so a standby only reads what is new.
#[derive(Debug)]
pub struct Restore<S> {
    archive: Archive,
    sink: S,
    listing: Listing,
    /// The objects of the branch that is read.
    catalog: Catalog,
    replay: Option<Replay>,
    /// The target of the replay.
    target: Target,
    /// Whether the replay continues that of an earlier process.
    is_resumed: bool,
    /// Whether the sink is persisted after each large object, as that of a standby is.
    pub(crate) is_resumable: bool,
    /// Whether the new log is a copy. It then has its source dismissed, and so never claims to succeed it.
    pub(crate) is_copy: bool,
    /// The id of the new log, if it is known.
    pub(crate) new_cluster: Option<synod_log::ClusterId>,
    /// Whether the last call of [`Restore::advance`] reached its target.
    has_reached: bool,
    /// The complete checkpoints in the sink.
    checkpoints: Vec<Checkpoint>,
    /// Where the remote files are; `None` if the sink has all of every file.
    destination: Option<Destination>,
    pub(crate) history: HistoryOptions,
    lost_history: Vec<Range>,
    finder: HistoryFinder,
    erasures: ErasurePlan,
    /// What the new log records of this restore.
    pub(crate) last_operations: Vec<Operation>,
    /// Whether it follows the source, and so purges what that purges.
    pub(crate) is_standby: bool,
    /// What the source had purged at the start of the replay; 0 if an earlier process began that.
    purged_through: Index,
    /// The best start that the archive offered then.
    newest_start: Slot,
    progress: Progress,
}

impl<S: Sink> Restore<S> {
    /// Prepares a restore of `archive`. Sends no request.
    pub fn new(archive: Archive, mut sink: S) -> Restore<S> {
        let replay = sink.resume().map(|(start, state)| Replay::resume(start, state));
        let position = |Replay { state, .. }: &Replay| Progress {
            index: state.last_index(),
            time: state.entry_time(),
            ..Progress::default()
        };
        Restore {
            finder: HistoryFinder::new(sink.history_directory()),
            archive,
            sink,
            listing: Listing::default(),
            catalog: Catalog::default(),
            target: Target::End,
            is_resumed: replay.is_some(),
            is_resumable: replay.is_some(),
            is_copy: false,
            new_cluster: None,
            has_reached: false,
            checkpoints: Vec::new(),
            destination: None,
            history: HistoryOptions::default(),
            lost_history: Vec::new(),
            erasures: ErasurePlan::default(),
            last_operations: Vec::new(),
            is_standby: false,
            purged_through: Index(0),
            newest_start: Slot(0),
            progress: replay.as_ref().map(position).unwrap_or_default(),
            replay,
        }
    }

    /// The archive that is read.
    pub fn archive(&self) -> &Archive {
        &self.archive
    }

    /// Continues with other credentials, another branch or another log, and with `listing`, which may be empty. What was restored
    /// is kept if it is a part of that branch.
    pub(crate) fn switch_to(&mut self, archive: Archive, listing: Listing) {
        (self.archive, self.listing, self.has_reached) = (archive, listing, false);
        self.destination = None;
    }

    pub(crate) fn listing(&self) -> &Listing {
        &self.listing
    }

    pub(crate) fn progress(&self) -> Progress {
        self.progress
    }

    /// The source's state at the target, if the last [`Restore::advance`] reached it.
    pub(crate) fn state(&self) -> Option<&SystemState> {
        let replay = self.replay.as_ref()?;
        self.has_reached.then_some(&replay.state)
    }

    /// Lets a later process continue from here. The last target must have been the end.
    pub(crate) fn persist(&mut self) -> Result<()> {
        let Some(replay) = &self.replay else { return Ok(()) };
        self.sink.persist(&replay.state)
    }

    /// Whether what was read so far is still of use. Otherwise the next [`Restore::advance`] starts over.
    pub fn can_continue(&self) -> bool {
        self.replay.is_some()
    }

    /// The archive as it was last listed.
    pub fn summary(&self) -> Summary {
        self.listing.summary(self.archive.cluster(), self.listing.select(&self.archive).ok())
    }

    /// Restores everything up to `target` that the archive has now, and calls `report` after each object. It continues
    /// where the last call ended, or starts over if that is beyond the target.
    ///
    /// # Errors
    /// If the source's exact state at the target cannot be restored. It may be called again.
    pub async fn advance(&mut self, target: Target, report: &mut dyn FnMut(Progress)) -> Result<()> {
        self.advance_tiered(target, &|| Ok(None), report).await
    }

    pub(crate) async fn advance_tiered(
        &mut self,
        target: Target,
        open: OpenDestination<'_>,
        report: &mut dyn FnMut(Progress),
    ) -> Result<()> {
        self.has_reached = false;
        let mut result = Ok(());
        for _ in 0..LISTINGS {
            result = self.try_advance(target, open, report).await;
            if !matches!(result, Err(Error::Missing(_) | Error::Gap(_))) {
                break;
            }
            self.listing = Listing::default();
        }
        match result {
            Ok(()) => self.has_reached = true,
            Err(Error::Store(_)) => {}
            // Somebody may repair the archive.
            Err(_) => self.listing = Listing::default(),
        }
        result
    }

    async fn try_advance(
        &mut self,
        target: Target,
        open: OpenDestination<'_>,
        report: &mut dyn FnMut(Progress),
    ) -> Result<()> {
        self.listing.refresh(&self.archive).await?;
        self.catalog = self.listing.select(&self.archive)?.clone();
        let (liveness, summary) = (self.listing.liveness_of(&self.catalog), self.summary());
        // Without the heartbeat, nothing shows whether the last listed object is really the end.
        if target == Target::End
            && let Some(error) = &liveness.unreadable
        {
            return Err(error.clone());
        }
        let plan = target.plan(&self.catalog, &liveness, &summary)?;
        let continues = !self.is_purge_due(&plan) && self.continues(&plan, target).await?;
        self.target = target;
        let reusable = self.replay.take().filter(|_| continues);
        let mut replay = match reusable {
            Some(replay) => replay,
            None => self.begin(&plan).await?,
        };
        if target.is_before_state(&replay.state) {
            return Err(target.out_of_range(&summary));
        }
        let stalled = self.read_slots(&mut replay, &plan, target, report).await?;
        let validation = check_restorable(&replay, target, &summary);
        let listed = replay.state.checkpoints().clone();
        let mut manifest = Manifest::clone(&replay.state.history().manifest);
        let substitutes = self.needed_substitutes(&replay);
        // The replay stays usable after the errors below, so the next call continues it.
        self.replay = Some(replay);
        if let Some(error) = stalled {
            return Err(error);
        }
        validation?;
        self.give_up_lost_history(&mut manifest).await?;
        self.read_history(&manifest, open, report).await?;
        let read = self.read_checkpoints(&listed, &substitutes, manifest.last_changed, report).await;
        // Only a replay from the start knows the older checkpoints that can replace a missing one.
        if self.is_resumed && matches!(read, Err(Error::Missing(_))) {
            self.replay = None;
        }
        read
    }

    async fn give_up_lost_history(&mut self, manifest: &mut Manifest) -> Result<()> {
        self.lost_history.clear();
        for file in manifest.files.iter().filter(|file| self.history.expendable.contains(&file.digest)) {
            match self.finder.read_file(&self.archive, file, |_, _| Ok(())).await {
                Err(error) if error.is_of_one_object() => self.lost_history.push(file.range()),
                read => read?,
            }
        }
        manifest.files.retain(|file| !self.lost_history.contains(&file.range()));
        Ok(())
    }

    /// Makes the sink's history files those of the manifest. It gets tables only from a copy that is read back.
    async fn read_history(
        &mut self,
        manifest: &Manifest,
        open: OpenDestination<'_>,
        report: &mut dyn FnMut(Progress),
    ) -> Result<()> {
        let (previous, mut destination) = (self.destination.take(), None);
        if (previous.is_some() || manifest.files.iter().any(HistoryFile::is_remote))
            && let Some(archive) = open()?
        {
            destination.insert(Destination::open(archive, previous).await?).retain(manifest).await?;
        }
        let (mut missing, mut wanted) = (Vec::new(), Vec::new());
        for file in &manifest.files {
            match &destination {
                // Whatever the sink has of a remote file, the new log's archive needs its own copy.
                Some(own) if file.is_remote() && !own.has(file) => missing.push((file, file.minimum())),
                Some(_) => wanted.push((file, file.minimum())),
                None => wanted.push((file, LocalCopy::Whole)),
            }
        }
        missing.extend(self.sink.retain_history(wanted)?);
        for (file, copy) in &missing {
            // A remote file is downloaded from the source, and again when its copy is read back.
            let downloads = if *copy == LocalCopy::Tables { 2 } else { 1 };
            self.progress.bytes_total += downloads * file.length;
        }
        for (file, copy) in missing {
            let mut count = |bytes| {
                self.progress.bytes_done += bytes;
                report(self.progress);
            };
            let mut own = destination.as_mut().filter(|_| copy == LocalCopy::Tables);
            if let Some(own) = &mut own {
                own.copy(&self.archive, &self.finder, file, &mut count).await?;
            }
            let push = |offset, bytes: &[u8]| {
                count(bytes.len() as u64);
                self.sink.push_history(file, copy, offset, bytes)
            };
            match own {
                Some(own) => own.read_back(file, push).await?,
                None => self.finder.read_file(&self.archive, file, push).await?,
            }
        }
        self.destination = destination;
        Ok(())
    }

    /// Finds the erasures that the restored entries do not reflect, for [`Restore::complete`] to apply. Returns warnings,
    /// which name no stream, since they are logged.
    pub(crate) async fn plan_erasures(
        &mut self,
        policy: ErasurePolicy,
        new_cluster: ClusterId,
    ) -> Result<Vec<String>> {
        let replay = self.replay.as_ref().ok_or_else(|| Error::local("the restore has not begun"))?;
        let search = ErasureSearch {
            archive: &self.archive,
            restored: &replay.state,
            is_at_end: self.target == Target::End,
            lost_history: &self.lost_history,
            policy,
            new_cluster,
        };
        self.erasures = search.run(&mut self.sink, &self.finder).await?;
        Ok(self.erasures.warnings.clone())
    }

    /// The sink has no byte of what the source deleted up to this index, once a call of [`Restore::advance`] has succeeded.
    pub(crate) fn purged_through(&self) -> Index {
        self.purged_through
    }

    /// Whether a standby starts over to purge its volume. The sink has the bytes of every slot since the start of the replay,
    /// and so the replay must begin after the source's purge. History files and checkpoints are not downloaded again.
    fn is_purge_due(&self, plan: &Plan) -> bool {
        inject!(StandbyKeepsErasedSlots, return false);
        let Some(Replay { state, .. }) = &self.replay else { return false };
        // A switchover must not wait for it.
        let may_start_over = self.is_standby && !state.is_demoted();
        let has_newer_start = plan.starts.first().is_some_and(|start| *start > self.newest_start);
        may_start_over && has_newer_start && state.history().deletions.trimmed > self.purged_through
    }

    /// Whether the replay so far is a part of the plan's branch, and not beyond the target.
    async fn continues(&self, plan: &Plan, target: Target) -> Result<bool> {
        let Some(Replay { state, read_through, has_ended, .. }) = &self.replay else { return Ok(false) };
        // A replay that ended with the archive has not seen the first request beyond its time.
        let has_later_request = |name: &SlotsName| {
            name.last > read_through.slot && name.time > state.entry_time() && !target.is_before_end_of(name)
        };
        let is_outdated =
            *has_ended && matches!(target, Target::Time(_)) && plan.run.objects.iter().any(has_later_request);
        let is_within_target = if self.target == target {
            !is_outdated
        } else {
            // A replay to any other target may have cut its last batch.
            self.target == Target::End
                && target.includes_position(&plan.run)(state.last_index(), state.entry_time())
        };
        if !is_within_target {
            return Ok(false);
        }
        let digest = self.archive.digest_at(&plan.run.objects, read_through.slot).await?;
        Ok(digest == Some(read_through.digest))
    }

    /// For each name whose checkpoints were all replaced before an upload, an older one that the archive has and the
    /// application can start from.
    fn needed_substitutes(&self, replay: &Replay) -> BTreeMap<String, Checkpoint> {
        let (state, trimmed) = (&replay.state, replay.state.history().manifest.last_changed);
        // While no entry has been removed, an application can start from the beginning of the log.
        if trimmed == Index(0) {
            return BTreeMap::new();
        }
        let is_usable = |name: &str, checkpoint: &Checkpoint| {
            (trimmed..=state.last_index())
                .contains(&state.checkpoints().valid_through(name, checkpoint.index))
                && self.catalog.missing_part(*checkpoint).is_none()
        };
        let mut needed = replay.substitutes.clone();
        needed.retain(|name, substitute| {
            is_usable(name, substitute)
                && !state.checkpoints().get(name).iter().any(|own| is_usable(name, own))
        });
        needed
    }

    /// Begins with the best state that can be read.
    async fn begin(&mut self, plan: &Plan) -> Result<Replay> {
        let genesis = self.archive.get_genesis(&self.catalog).await?;
        let mut first_error = None;
        for start in &plan.starts {
            let state = match *start {
                Slot(0) => Ok(SystemState::new(&genesis)),
                slot => match self.archive.find_snapshot(&self.catalog, slot).await? {
                    Some(snapshot) => self.archive.get_snapshot(snapshot).await,
                    None => continue,
                },
            };
            let state = match state {
                // An older snapshot leads to the same result, by a longer replay.
                Err(error) if error.is_of_one_object() => {
                    first_error.get_or_insert(error);
                    continue;
                }
                state => state?,
            };
            self.sink.begin(&genesis, &state)?;
            (self.progress, self.is_resumed) = (Progress::default(), false);
            self.purged_through = state.history().manifest.purged_through;
            self.newest_start = plan.starts[0];
            return Ok(Replay::new(state));
        }
        Err(first_error.unwrap_or_else(|| Error::Gap("this branch lacks an object in snapshots/".to_owned())))
    }

    /// Replays objects up to the target. Returns the error that stalled it, after which the replay can continue; after
    /// any other error it cannot.
    async fn read_slots(
        &mut self,
        replay: &mut Replay,
        plan: &Plan,
        target: Target,
        report: &mut dyn FnMut(Progress),
    ) -> Result<Option<Error>> {
        let mut reader = ObjectReader::new(&self.archive, &self.catalog, replay.state.applied());
        self.progress.bytes_total = self.progress.bytes_done + reader.bytes_to(target);
        while !replay.has_ended && replay.state.applied() < plan.run.end.last {
            let (name, slots) = match reader.next(replay.state.applied()).await {
                Ok(Some(object)) => object,
                Ok(None) => {
                    let missing =
                        || Error::Gap(format!("no object has slot {}", replay.state.applied().next()));
                    return Ok(Some(reader.failures.pop().map_or_else(missing, |(_, error)| error)));
                }
                Err(error) => return Ok(Some(error)),
            };
            replay.apply(&reader, name, slots, target, &mut |value, effect, state| {
                self.sink.push(value, effect, state)
            })?;
            if self.is_resumable && name.is_final && replay.is_settled() {
                self.sink.persist(&replay.state)?;
            }
            let bytes_done = self.progress.bytes_done + reader.size(name);
            let (index, time) = (replay.state.last_index(), replay.state.entry_time());
            self.progress =
                Progress { index, time, bytes_done, bytes_total: self.progress.bytes_total.max(bytes_done) };
            report(self.progress);
        }
        replay.discard_pending();
        Ok(None)
    }

    /// Makes the sink's checkpoints those of `listed` and `substitutes` that the archive has.
    ///
    /// The slot that lists a checkpoint is uploaded before its bytes, so one may be lacking. That is an error only if a
    /// trim has relied on its name, and the application has no other to start from.
    async fn read_checkpoints(
        &mut self,
        listed: &Checkpoints,
        substitutes: &BTreeMap<String, Checkpoint>,
        trimmed: Index,
        report: &mut dyn FnMut(Progress),
    ) -> Result<()> {
        let mut wanted = listed.states();
        wanted.extend(substitutes.values());
        for old in self.checkpoints.extract_if(.., |checkpoint| !wanted.contains(checkpoint)) {
            self.sink.remove_checkpoint(&old)?;
        }
        let mut errors = BTreeMap::new();
        for checkpoint in &wanted {
            if self.checkpoints.contains(checkpoint) {
                continue;
            }
            if let Some(part) = self.catalog.missing_part(*checkpoint) {
                errors.insert(*checkpoint, Error::Missing(self.archive.label(Name::Checkpoint(part))));
                continue;
            }
            self.progress.bytes_total += checkpoint.length;
            let read = self.archive.get_checkpoint(*checkpoint, |offset, bytes| {
                self.progress.bytes_done += bytes.len() as u64;
                report(self.progress);
                self.sink.push_checkpoint(checkpoint, offset, bytes)
            });
            match read.await {
                Ok(()) => self.checkpoints.push(*checkpoint),
                Err(error @ Error::Damaged { .. }) => drop(errors.insert(*checkpoint, error)),
                Err(error) => return Err(error),
            }
        }
        for (name, own) in listed.required(trimmed) {
            let candidates = || own.iter().chain(substitutes.get(name));
            let can_start = candidates().any(|checkpoint| {
                listed.valid_through(name, checkpoint.index) >= trimmed
                    && self.checkpoints.contains(checkpoint)
            });
            if !can_start
                && let Some(error) = candidates().rev().find_map(|checkpoint| errors.remove(checkpoint))
            {
                return Err(error);
            }
        }
        Ok(())
    }
}

/// Checks that a replay which has reached `target` has every entry that the source had then.
fn check_restorable(replay: &Replay, target: Target, summary: &Summary) -> Result<()> {
    // A snapshot holds no entries, so the source must have trimmed its log at least to where the replay began.
    let base = replay.state.trimming().base.slot;
    let has_all_slots = base >= replay.start;
    inject!(RestoreAfterTrimPoint, has_all_slots = true);
    if !has_all_slots {
        let (cluster, ranges) = (summary.cluster, summary.describe_ranges());
        return Err(match target {
            Target::End => Error::Gap(format!(
                "archive {cluster} lacks an object in snapshots/ at or before slot {base}, where the log begins; {ranges}"
            )),
            Target::Index(_) | Target::Time(_) => Error::Target(format!(
                "{target} cannot be restored: the log then had entries that the archive lacks. Choose a later target, or \
                 none for the end; {ranges}"
            )),
        });
    }
    // A target before the first entry is a mistake, not a wish for an empty log.
    if target != Target::End && replay.state.last_index() == Index(0) {
        return Err(target.out_of_range(summary));
    }
    Ok(())
}

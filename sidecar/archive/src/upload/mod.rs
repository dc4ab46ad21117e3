//! Uploads what an archive lacks, one object at a time. Several uploaders may work on one archive at once.
//!
//! An object counts as uploaded only if this process wrote it, or has compared its digest with the log.

mod comparison;
mod conflicts;
mod erasures;
mod remote_copy;
mod source;

pub use remote_copy::check_remote_copy;
pub use source::Source;

use crate::error::{Error, Result};
use crate::limits::{OBJECT_BYTES, memory_bytes};
use crate::objects::names::{CheckpointPart, Name, SlotsName};
use crate::objects::records::{Heartbeat, LogView, Position, Prefix, Slots};
use crate::store::archive::Archive;
use crate::store::catalog::{Catalog, ObjectInfo, Run};
use crate::survey::listing::Listing;
use crate::survey::summary::Summary;
use comparison::OwnDigests;
use source::{read_part, read_values};
use std::ops::RangeInclusive;
use synod_log::history::{HistoryFile, RemoteCopy};
use synod_log::value::Checkpoint;
use synod_log::{ClusterId, Index, MemberId, Slot, SystemState, Time};

/// An object of less than one part in this many of the largest size is merged later.
const SMALL_DIVISOR: usize = 4;

/// The next object to upload.
enum Upload {
    /// The id of the log of which this one is a copy.
    CopyOf(ClusterId),
    Origin,
    /// See [`Uploader::next_prerequisite`].
    Prerequisite(Name),
    Snapshot(Slot),
    /// As many of these slots as fit into an object.
    Slots(RangeInclusive<Slot>),
    Checkpoint(CheckpointPart),
}

/// Brings an archive up to date with a log.
#[derive(Debug)]
pub struct Uploader {
    archive: Archive,
    /// The last listing, and the objects that were put since.
    listing: Listing,
    /// Those of the objects that belong to this log's branch.
    catalog: Catalog,
    /// The end of the log when they were compared; `None` if there was a listing since.
    compared: Option<Slot>,
    own_digests: OwnDigests,
    /// Whether no origin could be read, whatever is listed.
    is_origin_lost: bool,
    object_bytes: usize,
    /// A replay that finds erasures, and the positions at which the objects of a backlog end.
    replay: Option<SystemState>,
    /// Older checkpoints that the source could not supply.
    unavailable: Vec<Checkpoint>,
    /// Whether this is the archive of the trim hold. A file that it has lost after a verification then stops no upload, since no
    /// member may have it: the hold would fill the disks.
    pub is_tier: bool,
}

impl Uploader {
    /// Lists the archive, and checks that the keys fit it: objects under a replaced key, or under none, would mix with
    /// the others. Objects end at `object_bytes`, which is at most [`OBJECT_BYTES`].
    ///
    /// # Errors
    /// If the store fails; likewise for the other methods, which also return the errors of their [`Source`].
    pub async fn open(archive: Archive, object_bytes: usize) -> Result<Uploader> {
        let (listing, mut is_origin_lost) = (Listing::load(&archive).await?, false);
        match archive.get_origin(&listing.catalog).await {
            // Every restore needs the origin, so it must not keep a rotated key in use.
            Ok((name, genesis)) if archive.is_encrypted() => drop(archive.put(name, genesis.encode()).await?),
            Ok(_) => {}
            Err(error) => {
                // If the keys fit the heartbeat, somebody else has replaced the origin. That must not stop uploads.
                let is_replaced = error.is_of_one_object() && listing.liveness.heartbeat.is_some();
                if !is_replaced && !matches!(error, Error::Missing(_) | Error::Damaged { .. }) {
                    return Err(error);
                }
                is_origin_lost = true;
            }
        }
        let object_bytes = object_bytes.min(OBJECT_BYTES);
        let (catalog, compared, own_digests, replay, unavailable) = Default::default();
        Ok(Uploader {
            archive,
            listing,
            is_origin_lost,
            catalog,
            compared,
            own_digests,
            object_bytes,
            replay,
            unavailable,
            is_tier: false,
        })
    }

    /// The archive that is written.
    pub fn archive(&self) -> &Archive {
        &self.archive
    }

    /// Learns what others have added, and whether the archive has vanished. Nothing counts as uploaded until the next
    /// [`Uploader::compare`].
    pub async fn refresh(&mut self) -> Result<()> {
        (self.catalog, self.compared) = (Catalog::default(), None);
        if self.archive.recoveries().await?.is_none() {
            self.listing = Listing::default();
        }
        self.listing.refresh(&self.archive).await
    }

    /// Finds the listed objects that belong to the branch of `view`. Those that end beyond it do not count yet.
    pub async fn compare(&mut self, view: &LogView, source: &impl Source) -> Result<()> {
        if view.genesis.cluster != self.archive.cluster() {
            return Err(Error::local("the log was replaced during the upload"));
        }
        // Compare again after a new listing, or when the log has reached an object that was beyond its end the last time.
        let is_undecided = |name: &SlotsName| Some(name.last) > self.compared;
        let mut undecided = self.listing.catalog.slots().rev().take_while(is_undecided);
        if self.compared.is_none() || undecided.any(|name| name.last <= view.end.slot) {
            self.catalog = self.own_digests.select(&self.listing.catalog, view, source).await?;
        }
        self.compared = Some(view.end.slot);
        Ok(())
    }

    /// The archive as this uploader knows it; after a comparison, with the ranges of this log's branch.
    pub fn summary(&self) -> Summary {
        self.listing.summary(self.archive.cluster(), self.compared.and(Some(&self.catalog)))
    }

    /// The last heartbeat that this uploader knows.
    pub fn heartbeat(&self) -> Option<&Heartbeat> {
        self.listing.liveness.heartbeat.as_ref()
    }

    fn record(&mut self, name: Name, object: ObjectInfo) {
        self.listing.catalog.objects.insert(name, object);
        self.catalog.objects.insert(name, object);
    }

    fn has_snapshot(&self, slot: Slot) -> bool {
        self.catalog.snapshots().rev().any(|snapshot| snapshot.slot == slot)
    }

    /// The archive has every slot after `trimmed` up to the one that is returned.
    pub fn uploaded_through(&self, trimmed: Slot) -> Slot {
        self.catalog.cover(trimmed).last().map_or(trimmed, |name| name.last)
    }

    /// Whether a replay can reach the member's trim point.
    fn has_base(&self, trimmed: Slot) -> bool {
        let reaches = |run: &Run| run.continues(trimmed) && run.starts.first().is_some_and(|s| *s <= trimmed);
        trimmed == Slot(0) || self.has_snapshot(trimmed) || self.catalog.runs().iter().any(reaches)
    }

    /// The snapshot points whose slots the archive has, and a checkpoint of each name, ascending.
    fn covered_points(&self, view: &LogView) -> impl DoubleEndedIterator<Item = Slot> {
        let through = if self.has_base(view.trimmed) { self.uploaded_through(view.trimmed) } else { Slot(0) };
        let limit = self.checkpoint_limit(view);
        // A trim of sealed entries removes none, so it needs no checkpoint.
        let limit = if view.manifest.files.is_empty() {
            limit
        } else {
            limit.max(Some(view.manifest.sealed_through))
        };
        let points =
            view.points.iter().filter(move |(slot, index)| *slot <= through && Some(*index) <= limit);
        points.map(|(slot, _)| *slot)
    }

    /// The index up to which every application has a checkpoint in the archive; `None` if one has none.
    fn checkpoint_limit(&self, view: &LogView) -> Option<Index> {
        let mut limit = Index(u64::MAX);
        inject!(ArchivedWithoutCheckpoint, return Some(limit));
        for (name, listed) in view.checkpoints.by_name() {
            let valid_through = |own: &Checkpoint| view.checkpoints.valid_through(name, own.index);
            // The log no longer waits for a name that has exceeded its retention hold, so the archive does not either.
            if listed.last().is_some_and(|newest| valid_through(newest) < view.trim_limit) {
                limit = limit.min(view.trim_limit);
                continue;
            }
            // Only listed checkpoints count. Any other in the archive may be that of another branch.
            let newest_archived = listed.iter().rfind(|own| self.catalog.missing_part(**own).is_none())?;
            limit = limit.min(valid_through(newest_archived));
        }
        Some(limit)
    }

    /// The snapshot point to which the trim hold may be raised: the archive has its slots, snapshot and checkpoint.
    pub fn archived_point(&self, view: &LogView) -> Option<Slot> {
        // Without the origin, nothing can be restored.
        self.catalog.recoveries()?;
        inject!(ArchivedWithoutSnapshot, return self.covered_points(view).next_back());
        self.covered_points(view).rfind(|slot| self.has_snapshot(*slot))
    }

    fn was_verified(&self, file: &HistoryFile) -> bool {
        self.is_tier && matches!(file.remote, RemoteCopy::Verified | RemoteCopy::Damaged)
    }

    fn next_history_part(&self, view: &LogView) -> Option<Name> {
        let files = view.manifest.files.iter().filter(|file| !self.was_verified(file));
        files.filter_map(|file| self.catalog.missing_history(file)).min()
    }

    /// The files that were verified here, and that the last listing lacks.
    pub fn unlisted_history<'a>(&self, view: &'a LogView) -> impl Iterator<Item = &'a HistoryFile> {
        view.manifest
            .files
            .iter()
            .filter(|file| self.was_verified(file) && self.listing.catalog.missing_history(file).is_some())
    }

    /// The version of the manifest up to which the archive has the files that `view` lists; 0 while it lacks one.
    pub fn archived_history(&self, view: &LogView) -> u64 {
        if self.next_history_part(view).is_none() { view.manifest.newest_version() } else { 0 }
    }

    /// The next object that must precede the slots of `view`, so that the archive's end can always be restored: a part of a
    /// history file, or of a checkpoint on which a removal from history has relied.
    fn next_prerequisite(&self, view: &LogView) -> Option<Name> {
        if let Some(part) = self.next_history_part(view) {
            return Some(part);
        }
        if view.manifest.version == 0 {
            return None;
        }
        let removed = view.manifest.last_changed;
        for (_, listed) in view.checkpoints.required(removed) {
            if let Some(part) = self.catalog.required_part(listed) {
                return Some(Name::Checkpoint(part));
            }
        }
        None
    }

    /// Uploads the most urgent object that the archive lacks. Returns false if it lacks none.
    pub async fn step(&mut self, view: &LogView, source: &impl Source) -> Result<bool> {
        self.compare(view, source).await?;
        let Some(upload) = self.next_upload(view) else {
            // While streams are being erased, the next upload continues the replay.
            let newest_point = view.points.last().map_or(view.trimmed, |(slot, _)| *slot);
            self.replay
                .take_if(|state| state.history().deletions.pending == 0 || state.applied() < newest_point);
            return Ok(false);
        };
        match upload {
            Upload::CopyOf(original) => {
                let object = self.archive.put(Name::CopyOf, original.0.to_vec().into()).await?;
                self.record(Name::CopyOf, object);
            }
            Upload::Origin => {
                // The markers go first: once the origin exists, this step is not repeated.
                self.mark_ancestors(view, source).await?;
                self.upload(Name::Origin(view.recoveries), view, source).await?;
                self.is_origin_lost = false;
            }
            Upload::Prerequisite(name) => self.upload(name, view, source).await?,
            Upload::Snapshot(slot) => self.upload_snapshot(slot, source).await?,
            Upload::Slots(slots) => self.upload_slots(slots, view, source).await?,
            Upload::Checkpoint(part) => self.upload_checkpoint_part(part, view, source).await?,
        }
        Ok(true)
    }

    /// The most urgent object that the archive lacks. Each object follows those that a restore needs in order to use it.
    fn next_upload(&self, view: &LogView) -> Option<Upload> {
        debug_assert_eq!(self.compared, Some(view.end.slot), "only compared objects count as uploaded");
        // Before anything that would make this archive compete with that of the original.
        if let Some(original) = view.copy_of
            && !self.catalog.contains(Name::CopyOf)
        {
            return Some(Upload::CopyOf(original));
        }
        if self.is_origin_lost || !self.catalog.contains(Name::Origin(view.recoveries)) {
            return Some(Upload::Origin);
        }
        let slots = self.missing_slots(view);
        let prerequisite = self.next_prerequisite(view);
        inject!(SlotsBeforeHistory, prerequisite = prerequisite.filter(|_| slots.is_none()));
        if let Some(name) = prerequisite {
            return Some(Upload::Prerequisite(name));
        }
        // The member no longer has the slots before its trim point, so a replay must be able to begin there.
        if !self.has_base(view.trimmed) {
            return Some(Upload::Snapshot(view.trimmed));
        }
        // Slots bound what a disaster loses. Checkpoints and later snapshots only let the log be trimmed.
        if let Some(slots) = slots {
            return Some(Upload::Slots(slots));
        }
        if let Some(part) = self.next_checkpoint_part(view) {
            return Some(Upload::Checkpoint(part));
        }
        self.missing_snapshot(view).map(Upload::Snapshot)
    }

    /// The first consecutive slots of `view` that the archive lacks.
    fn missing_slots(&self, view: &LogView) -> Option<RangeInclusive<Slot>> {
        let first = self.uploaded_through(view.trimmed).next();
        // A later slot on the member's disk may hold a vote for a value that is never chosen.
        let end = view.end.slot;
        inject!(UnchosenUploaded, end = end.next());
        if first > end {
            return None;
        }
        // A hole ends where the next object begins.
        let mut last = end;
        for name in self.catalog.slots() {
            if name.first > first {
                last = last.min(name.first.previous());
            }
        }
        Some(first..=last)
    }

    async fn upload_checkpoint_part(
        &mut self,
        part: CheckpointPart,
        view: &LogView,
        source: &impl Source,
    ) -> Result<()> {
        match self.upload(Name::Checkpoint(part), view, source).await {
            // A restore can do without an older checkpoint, so one that the member cannot supply must not block the rest.
            Err(Error::Local(_)) if !view.checkpoints.is_newest(&part.checkpoint()) => {
                let listed = view.checkpoints.states();
                self.unavailable.retain(|checkpoint| listed.contains(checkpoint));
                self.unavailable.push(part.checkpoint());
                Ok(())
            }
            uploaded => uploaded,
        }
    }

    /// The newest covered point, unless its snapshot is archived. Any earlier snapshot serves a restore, so the points in
    /// between need none, except for the trim point after a purge: with it, all earlier objects can expire.
    fn missing_snapshot(&self, view: &LogView) -> Option<Slot> {
        if let Some(newest) = self.covered_points(view).next_back()
            && !self.has_snapshot(newest)
        {
            return Some(newest);
        }
        let needs_base = view.manifest.purged_through > Index(0) && view.trimmed > Slot(0);
        (needs_base && !self.has_snapshot(view.trimmed)).then_some(view.trimmed)
    }

    /// The next part of a checkpoint that was begun, so that frequent checkpoints cannot starve all; else of the newest
    /// of a name, beginning with the name that holds back trims most.
    fn next_checkpoint_part(&self, view: &LogView) -> Option<CheckpointPart> {
        let mut candidates = Vec::new();
        for checkpoint in view.checkpoints.states() {
            let reach = view.checkpoints.reach(&checkpoint);
            // No application can start from a checkpoint if entries after it have been removed.
            if reach < view.manifest.last_changed || self.unavailable.contains(&checkpoint) {
                continue;
            }
            let Some(part) = self.catalog.missing_part(checkpoint) else { continue };
            let is_newest = view.checkpoints.is_newest(&checkpoint);
            // A name that has exceeded its retention hold must not delay the trim by saving again and again.
            let is_overdue = is_newest && reach < view.trim_limit;
            if is_overdue && self.missing_snapshot(view).is_some() {
                continue;
            }
            let is_begun = part.bytes().start > 0;
            let hold_on_trim = is_newest.then_some(std::cmp::Reverse(reach));
            let priority = (!is_overdue, is_begun, hold_on_trim, checkpoint.index);
            candidates.push((priority, part));
        }
        let (_, part) = candidates.into_iter().max_by_key(|(priority, _)| *priority)?;
        Some(part)
    }

    /// Uploads the object with this name from the source, in place of any that exists.
    pub async fn upload(&mut self, name: Name, view: &LogView, source: &impl Source) -> Result<()> {
        let content = match name {
            Name::Origin(_) => view.genesis.encode(),
            Name::Snapshot(snapshot) => return self.upload_snapshot(snapshot.slot, source).await,
            Name::Checkpoint(part) => read_part(part, source).await?,
            Name::History(_, part) => {
                let file = name
                    .file_in(&view.manifest)
                    .ok_or_else(|| Error::Local(format!("{name} was replaced")))?;
                return self.upload_history(file, part, source).await;
            }
            Name::Slots(name) if view.trimmed < name.first && name.last <= view.end.slot => {
                let values = read_values(name.first..=name.last, 2 * OBJECT_BYTES, source).await?;
                let slots = Slots { end: self.replay_to(name.last, view, source).await?, values };
                if SlotsName::of(&slots, name.is_final) != name {
                    return Err(Error::Conflict(self.archive.label(Name::Slots(name))));
                }
                return self.put_slots(name, slots).await;
            }
            _ => return Err(Error::Local(format!("this member does not have the content of {name}"))),
        };
        let object = self.archive.put(name, content).await?;
        self.record(name, object);
        Ok(())
    }

    async fn upload_history(
        &mut self,
        file: &HistoryFile,
        part: CheckpointPart,
        source: &impl Source,
    ) -> Result<()> {
        // A recovered log finds its evicted files in the archive of its parent.
        let inherited = match file.remote {
            RemoteCopy::Inherited => self.archive.find_history(file, part.bytes()).await.ok(),
            _ => None,
        };
        let content = match inherited {
            Some(content) => content,
            None => read_part(part, source).await?,
        };
        let object = self.archive.put_history_part(file, part, content).await?;
        self.record(Name::History(file.version, part), object);
        Ok(())
    }

    async fn upload_snapshot(&mut self, slot: Slot, source: &impl Source) -> Result<()> {
        let content = source.snapshot(slot).await?;
        let prefix = Prefix::of(&SystemState::decode(content.clone()).map_err(Error::local)?);
        self.own_digests.insert(prefix);
        let object = self.archive.put(Name::Snapshot(prefix), content).await?;
        self.record(Name::Snapshot(prefix), object);
        Ok(())
    }

    /// Uploads one object with the first of these slots.
    async fn upload_slots(
        &mut self,
        slots: RangeInclusive<Slot>,
        view: &LogView,
        source: &impl Source,
    ) -> Result<()> {
        debug_assert!(!slots.is_empty());
        let first = *slots.start();
        let mut values = read_values(slots, self.object_bytes, source).await?;
        let last = first.plus(values.len() as u64 - 1);
        // The name needs the position after the last slot. Ending the object early at a known one saves a replay.
        let known = if last == view.end.slot { Some(view.end) } else { source.known_position(first..=last) };
        let end = match known {
            Some(known) => known,
            None => self.replay_to(last, view, source).await?,
        };
        values.truncate(usize::try_from(end.slot.0 - first.0 + 1).unwrap_or(usize::MAX));
        let is_final = memory_bytes(&values) >= self.object_bytes / SMALL_DIVISOR;
        let slots = Slots { end, values };
        self.record_erasures(first, &slots, view, source).await?;
        self.put_slots(SlotsName::of(&slots, is_final), slots).await
    }

    async fn put_slots(&mut self, name: SlotsName, slots: Slots) -> Result<()> {
        self.own_digests.insert(name.end());
        inject!(
            ArchivedBeforePut,
            self.record(Name::Slots(name), ObjectInfo { bytes: 0, modified: Time::LATEST })
        );
        let object = self.archive.put_blocks(Name::Slots(name), slots.into_blocks()).await?;
        self.record(Name::Slots(name), object);
        Ok(())
    }

    /// Finds the position after `slot` by a replay from the nearest state before it.
    async fn replay_to(&mut self, slot: Slot, view: &LogView, source: &impl Source) -> Result<Position> {
        let points = view.points.iter().map(|(point, _)| *point);
        let nearest = points.filter(|point| *point <= slot).max().unwrap_or(view.trimmed);
        let mut state = match self.replay.take().filter(|state| (nearest..=slot).contains(&state.applied())) {
            Some(state) => state,
            None if nearest == Slot(0) => SystemState::new(&view.genesis),
            None => SystemState::decode(source.snapshot(nearest).await?).map_err(Error::local)?,
        };
        while state.applied() < slot {
            for value in read_values(state.applied().next()..=slot, 1, source).await? {
                state.apply(state.applied().next(), &value).map_err(Error::local)?;
            }
        }
        Ok(Position::of(self.replay.insert(state)))
    }

    /// Records that the log ended within `view` at `time`, which must have been read before a linearizable read that
    /// `view` includes. Does nothing while the archive lacks slots of `view`.
    pub async fn put_heartbeat(&mut self, view: &LogView, time: Time, source: &impl Source) -> Result<()> {
        self.compare(view, source).await?;
        if self.uploaded_through(view.trimmed) >= view.end.slot {
            let heartbeat = Heartbeat::new(time, view);
            let object = self.archive.put(Name::Heartbeat, heartbeat.encode()).await?;
            self.record(Name::Heartbeat, object);
            self.listing.liveness.heartbeat = Some(heartbeat);
        }
        Ok(())
    }

    /// Uploads all of `view`, then the marker that `member` acknowledges nothing more.
    pub async fn stop(
        &mut self,
        member: MemberId,
        time: Time,
        view: &LogView,
        source: &impl Source,
    ) -> Result<()> {
        loop {
            inject!(NoUploadAtShutdown, break);
            if !self.step(view, source).await? {
                break;
            }
        }
        let marker = Heartbeat::new(time, view);
        self.archive.put(Name::Stop(member), marker.encode()).await.map(drop)
    }

    /// Registers the member's volume, unless the last listing has it. An archive without slots stays empty.
    pub async fn register_volume(&self, member: MemberId, fingerprint: u64) -> Result<()> {
        let listed = &self.listing.catalog;
        if listed.last().is_none() || listed.contains(Name::Volume(member, fingerprint)) {
            return Ok(());
        }
        self.archive.register_volume(member, fingerprint).await
    }

    /// Deletes the stop marker of `member`, which runs again, and those of members that were removed.
    pub async fn resume(&mut self, member: MemberId, view: &LogView) -> Result<()> {
        let is_void =
            |name: &Name| matches!(name, Name::Stop(of) if *of == member || !view.members.contains(of));
        let void: Vec<Name> = self.listing.catalog.objects.keys().copied().filter(is_void).collect();
        if void.is_empty() {
            return Ok(());
        }
        self.archive.delete(void).await?;
        self.refresh().await
    }
}

//! Uploads what an archive lacks, one object at a time. Several uploaders may work on one archive at once.

use crate::catalog::{Catalog, ObjectInfo, Run};
use crate::error::{Error, Result};
use crate::limits::{OBJECT_BYTES, memory_bytes};
use crate::names::{CheckpointPart, Name, SlotsName};
use crate::records::{Heartbeat, LogView, Position, Slots};
use crate::store::Archive;
use crate::summary::{Liveness, Summary};
use bytes::Bytes;
use std::ops::RangeInclusive;
use synod_log::value::Checkpoint;
use synod_log::{Index, MemberId, Slot, SystemState, Time};

/// Number of slots at the end of an archive that are compared with the log.
const COMPARED_SLOTS: u64 = 16;
/// An object of less than one part in this many of the largest size is merged later.
const SMALL_DIVISOR: usize = 4;

/// A member's log. Each method fails with [`Error::Local`] if the data is trimmed, damaged or unreachable.
#[allow(async_fn_in_trait, reason = "the futures are polled on one thread")]
pub trait Source {
    /// Returns the values of the first few of these chosen slots, at least one, with their checksums verified.
    async fn slots(&self, slots: RangeInclusive<Slot>) -> Result<Vec<Bytes>>;

    /// Returns the encoded state at a snapshot point.
    async fn snapshot(&self, slot: Slot) -> Result<Bytes>;

    /// Returns the next few bytes of a checkpoint from `offset` on, at least one.
    async fn checkpoint(&self, checkpoint: Checkpoint, offset: u64) -> Result<Bytes>;

    /// The last position among these slots that the member remembers. An object that ends there needs no replay.
    fn known_position(&self, _slots: RangeInclusive<Slot>) -> Option<Position> {
        None
    }
}

/// Brings an archive up to date with a log.
#[derive(Debug)]
pub struct Uploader {
    archive: Archive,
    /// The last listing, and the objects that were put since.
    catalog: Catalog,
    liveness: Liveness,
    object_bytes: usize,
    /// While there is a backlog: a replay that finds the positions at which objects end.
    replay: Option<SystemState>,
    /// Older checkpoints that the source could not supply.
    unavailable: Vec<Checkpoint>,
}

impl Uploader {
    /// Lists the archive, and checks that the keys fit it: objects under a replaced key, or under none, would mix with
    /// the others. Objects end at `object_bytes`, which is at most [`OBJECT_BYTES`].
    ///
    /// # Errors
    /// If the store fails; likewise for the other methods, which also return the errors of their [`Source`].
    pub async fn open(archive: Archive, object_bytes: usize) -> Result<Uploader> {
        let mut catalog = Catalog::default();
        let liveness = Liveness::load(&archive, &mut catalog).await?;
        match (archive.get_genesis(&catalog).await, catalog.recoveries()) {
            // Every restore needs the origin, so it must not keep a rotated key in use.
            (Ok(genesis), Some(count)) if archive.is_encrypted() => {
                archive.put(Name::Origin(count), genesis.encode()).await?;
            }
            (Ok(_) | Err(Error::Missing(_) | Error::Damaged { .. }), _) => {}
            (Err(error), _) => return Err(error),
        }
        let object_bytes = object_bytes.min(OBJECT_BYTES);
        Ok(Uploader { archive, catalog, liveness, object_bytes, replay: None, unavailable: Vec::new() })
    }

    /// The archive that is written.
    pub fn archive(&self) -> &Archive {
        &self.archive
    }

    /// Fails with [`Error::Config`] if the archive's end is not a part of the log: the log was rolled back under its old
    /// id, and reuses slots. `view` must be linearizable, and newer than the last listing.
    pub async fn check_history(&self, view: &LogView, source: &impl Source) -> Result<()> {
        let Some(last) = self.catalog.last() else { return Ok(()) };
        let mut is_other = last.index > view.end.index;
        // Batches carry times and random request ids, so a few slots tell two histories apart.
        let through = last.last.min(view.end.slot);
        let from = last.first.max(view.trimmed.next()).max(Slot(through.0.saturating_sub(COMPARED_SLOTS)));
        if !is_other && from <= through {
            match self.archive.get_slots(last).await {
                Err(error) if error.is_of_one_object() => {}
                archived => {
                    let skipped = usize::try_from(from.0 - last.first.0).unwrap_or(usize::MAX);
                    let own = read_values(from..=through, OBJECT_BYTES, source).await?;
                    is_other = own
                        .iter()
                        .zip(archived?.values.iter().skip(skipped))
                        .any(|(own, archived)| own != archived);
                }
            }
        }
        let message = "the archive has entries that this log lacks, so the log was rolled back under its old id: restore \
                       from the archive, or back up to another URL";
        if is_other { Err(Error::config("url", message)) } else { Ok(()) }
    }

    /// Learns what others have added, and whether the archive has vanished.
    pub async fn refresh(&mut self) -> Result<()> {
        if self.archive.recoveries().await?.is_none() {
            self.catalog = Catalog::default();
        }
        self.liveness = Liveness::load(&self.archive, &mut self.catalog).await?;
        Ok(())
    }

    /// The archive as this uploader knows it.
    pub fn summary(&self) -> Summary {
        Summary::new(self.archive.cluster(), &self.catalog, &self.liveness)
    }

    /// The time of the last heartbeat that this uploader knows.
    pub fn heartbeat_time(&self) -> Option<Time> {
        self.liveness.heartbeat.as_ref().map(|heartbeat| heartbeat.time)
    }

    /// The archive has every slot after `trimmed` up to the one that is returned.
    pub fn uploaded_through(&self, trimmed: Slot) -> Slot {
        self.catalog.cover(trimmed).last().map_or(trimmed, |name| name.last)
    }

    /// Whether a replay can reach the member's trim point.
    fn has_base(&self, trimmed: Slot) -> bool {
        let reaches = |run: &Run| run.continues(trimmed) && run.starts.first().is_some_and(|s| *s <= trimmed);
        trimmed == Slot(0)
            || self.catalog.contains(Name::Snapshot(trimmed))
            || self.catalog.runs().iter().any(reaches)
    }

    /// The snapshot points whose slots and checkpoint the archive has, ascending.
    fn covered_points(&self, view: &LogView) -> impl DoubleEndedIterator<Item = Slot> {
        let through = if self.has_base(view.trimmed) { self.uploaded_through(view.trimmed) } else { Slot(0) };
        let limit = match view.checkpoints.is_empty() || mutant!(ArchivedWithoutCheckpoint) {
            true => Some(Index(u64::MAX)),
            false => self.catalog.checkpoints().last().map(|newest| newest.index),
        };
        let points =
            view.points.iter().filter(move |(slot, index)| *slot <= through && Some(*index) <= limit);
        points.map(|(slot, _)| *slot)
    }

    /// The snapshot point to which the trim hold may be raised: the archive has its slots, snapshot and checkpoint.
    pub fn archived_point(&self, view: &LogView) -> Option<Slot> {
        let has_snapshot =
            |slot: &Slot| self.catalog.contains(Name::Snapshot(*slot)) || mutant!(ArchivedWithoutSnapshot);
        self.covered_points(view).rfind(has_snapshot).filter(|_| self.catalog.recoveries().is_some())
    }

    /// Uploads the most urgent object that the archive lacks. Returns false if it lacks none.
    pub async fn step(&mut self, view: &LogView, source: &impl Source) -> Result<bool> {
        if view.genesis.cluster != self.archive.cluster() {
            return Err(Error::local("the log was replaced during the upload"));
        }
        let next = self.uploaded_through(view.trimmed).next();
        let last = if mutant!(UnchosenUploaded) { view.end.slot.next() } else { view.end.slot };
        if self.catalog.recoveries() < Some(view.recoveries) {
            self.upload(Name::Origin(view.recoveries), view, source).await?;
        } else if !self.has_base(view.trimmed) {
            self.upload(Name::Snapshot(view.trimmed), view, source).await?;
        } else if next <= last {
            // A hole ends where the next object begins.
            let following = self.catalog.slots().map(|name| name.first).filter(|first| *first > next).min();
            self.upload_slots(
                next..=following.map_or(last, |first| last.min(first.previous())),
                view,
                source,
            )
            .await?;
        } else if let Some(part) = self.next_checkpoint_part(view) {
            match self.upload(Name::Checkpoint(part), view, source).await {
                Err(Error::Local(_)) if view.checkpoints.last() != Some(&part.checkpoint()) => {
                    self.unavailable.retain(|checkpoint| view.checkpoints.contains(checkpoint));
                    self.unavailable.push(part.checkpoint());
                }
                uploaded => uploaded?,
            }
        } else {
            // Any earlier snapshot serves a restore, so the points in between need none.
            let newest = self.covered_points(view).next_back().map(Name::Snapshot);
            let Some(name) = newest.filter(|name| !self.catalog.contains(*name)) else {
                self.replay = None;
                return Ok(false);
            };
            self.upload(name, view, source).await?;
        }
        Ok(true)
    }

    /// The next part of a checkpoint that was begun, so that frequent checkpoints cannot starve all; else of the newest.
    fn next_checkpoint_part(&self, view: &LogView) -> Option<CheckpointPart> {
        let useful = |checkpoint: &&Checkpoint| {
            checkpoint.index >= view.trimmed_index && !self.unavailable.contains(checkpoint)
        };
        let parts = view
            .checkpoints
            .iter()
            .filter(useful)
            .filter_map(|checkpoint| self.catalog.missing_part(*checkpoint));
        parts.max_by_key(|part| (part.bytes().start > 0, part.index))
    }

    /// Uploads the object with this name from the source, in place of any that exists.
    pub async fn upload(&mut self, name: Name, view: &LogView, source: &impl Source) -> Result<()> {
        let content = match name {
            Name::Origin(_) => view.genesis.encode(),
            Name::Snapshot(slot) => source.snapshot(slot).await?,
            Name::Checkpoint(part) => read_part(part, source).await?,
            Name::Slots(name) if view.trimmed < name.first && name.last <= view.end.slot => {
                let values = read_values(name.first..=name.last, 2 * OBJECT_BYTES, source).await?;
                let end = self.replay_to(name.last, view, source).await?;
                if !name.ends_at(&end) || values.len() as u64 != name.last.0 - name.first.0 + 1 {
                    return Err(Error::Conflict(self.archive.label(Name::Slots(name))));
                }
                return self.put_slots(name, Slots { end, values }).await;
            }
            _ => return Err(Error::Local(format!("this member does not have the content of {name}"))),
        };
        let object = self.archive.put(name, content).await?;
        self.catalog.objects.insert(name, object);
        Ok(())
    }

    /// Uploads one object with the first of these slots.
    async fn upload_slots(
        &mut self,
        slots: RangeInclusive<Slot>,
        view: &LogView,
        source: &impl Source,
    ) -> Result<()> {
        let first = *slots.start();
        let mut values = read_values(slots, self.object_bytes, source).await?;
        let last = first.plus(values.len() as u64 - 1);
        let end = match Some(view.end)
            .filter(|end| end.slot == last)
            .or_else(|| source.known_position(first..=last))
        {
            Some(known) => known,
            None => self.replay_to(last, view, source).await?,
        };
        values.truncate(usize::try_from(end.slot.0 - first.0 + 1).unwrap_or(usize::MAX));
        let is_final = memory_bytes(&values) >= self.object_bytes / SMALL_DIVISOR;
        self.put_slots(SlotsName::new(first, &end, is_final), Slots { end, values }).await
    }

    async fn put_slots(&mut self, name: SlotsName, slots: Slots) -> Result<()> {
        if mutant!(ArchivedBeforePut) {
            self.catalog.objects.insert(Name::Slots(name), ObjectInfo { bytes: 0, modified: Time::LATEST });
        }
        let object = self.archive.put_blocks(Name::Slots(name), slots.into_blocks()).await?;
        self.catalog.objects.insert(Name::Slots(name), object);
        Ok(())
    }

    /// Finds the position after `slot` by a replay from the nearest state before it.
    async fn replay_to(&mut self, slot: Slot, view: &LogView, source: &impl Source) -> Result<Position> {
        let points = view.points.iter().map(|(point, _)| *point);
        let nearest = points.filter(|point| *point <= slot).max().unwrap_or(view.trimmed);
        let mut state = match self.replay.take().filter(|state| (nearest..=slot).contains(&state.applied)) {
            Some(state) => state,
            None if nearest == Slot(0) => SystemState::new(&view.genesis),
            None => SystemState::decode(source.snapshot(nearest).await?).map_err(Error::local)?,
        };
        while state.applied < slot {
            for value in read_values(state.applied.next()..=slot, 1, source).await? {
                state.apply(state.applied.next(), &value).map_err(Error::local)?;
            }
        }
        Ok(Position::of(self.replay.insert(state)))
    }

    /// Records that the log ended within `view` at `time`, which must have been read before a linearizable read that
    /// `view` includes. Does nothing while the archive lacks slots of `view`.
    pub async fn put_heartbeat(&mut self, view: &LogView, time: Time) -> Result<()> {
        if self.uploaded_through(view.trimmed) >= view.end.slot {
            let heartbeat = Heartbeat { time, slot: view.end.slot, members: view.members.clone() };
            let object = self.archive.put(Name::Heartbeat, heartbeat.encode()).await?;
            self.catalog.objects.insert(Name::Heartbeat, object);
            self.liveness.heartbeat = Some(heartbeat);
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
        while !mutant!(NoUploadAtShutdown) && self.step(view, source).await? {}
        let marker = Heartbeat { time, slot: view.end.slot, members: view.members.clone() };
        self.archive.put(Name::Stop(member), marker.encode()).await.map(drop)
    }

    /// Deletes the stop marker of `member`, which runs again, and those of members that were removed.
    pub async fn resume(&mut self, member: MemberId, view: &LogView) -> Result<()> {
        let is_void =
            |name: &Name| matches!(name, Name::Stop(of) if *of == member || !view.members.contains(of));
        let void: Vec<Name> = self.catalog.objects.keys().copied().filter(is_void).collect();
        if void.is_empty() {
            return Ok(());
        }
        self.archive.delete(void).await?;
        self.refresh().await
    }
}

/// Reads the first of these slots, at least one, until they have `limit` bytes.
async fn read_values(slots: RangeInclusive<Slot>, limit: usize, source: &impl Source) -> Result<Vec<Bytes>> {
    let (mut next, last) = slots.into_inner();
    let (mut values, mut bytes) = (Vec::new(), 0);
    while next <= last && bytes < limit {
        let more = source.slots(next..=last).await?;
        if more.is_empty() || more.len() as u64 > last.0 - next.0 + 1 {
            return Err(Error::Local(format!(
                "the member returned {} values for slots {next} to {last}",
                more.len()
            )));
        }
        next = next.plus(more.len() as u64);
        bytes += memory_bytes(&more);
        values.extend(more);
    }
    Ok(values)
}

async fn read_part(part: CheckpointPart, source: &impl Source) -> Result<Bytes> {
    let range = part.bytes();
    let length = usize::try_from(range.end - range.start).unwrap_or(usize::MAX);
    let mut bytes = Vec::with_capacity(length);
    while bytes.len() < length {
        let chunk = source.checkpoint(part.checkpoint(), range.start + bytes.len() as u64).await?;
        if chunk.is_empty() {
            return Err(Error::Local(format!("checkpoint {} ends early", part.index)));
        }
        bytes.extend_from_slice(&chunk[..chunk.len().min(length - bytes.len())]);
    }
    Ok(bytes.into())
}

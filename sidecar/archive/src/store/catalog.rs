//! A listing of an archive, and what follows from the names alone.

use crate::objects::names::{CheckpointPart, LedgerName, Name, SlotsName};
use crate::objects::records::Prefix;
use std::collections::BTreeMap;
use synod_log::history::HistoryFile;
use synod_log::value::Checkpoint;
use synod_log::{ClusterId, Index, Slot, Time};

/// What a listing says about an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ObjectInfo {
    /// Its stored size.
    pub bytes: u64,
    /// When it was written, by the store's clock; [`Time::LATEST`] if it was not listed since.
    pub modified: Time,
}

/// The objects of an archive, or of one of its branches. Runs and ranges are meaningful only within a branch.
#[derive(Clone, Debug, Default)]
pub struct Catalog {
    /// By name. Objects of slots are ordered by their last slot.
    pub objects: BTreeMap<Name, ObjectInfo>,
}

/// Slots without a gap.
#[derive(Clone, Debug)]
pub(crate) struct Run {
    pub(crate) first: Slot,
    /// The object that reaches furthest.
    pub(crate) end: SlotsName,
    /// All its objects, ascending by first slot.
    pub(crate) objects: Vec<SlotsName>,
    /// The slots whose state is known and after which a replay can begin, ascending; 0 is the genesis.
    pub(crate) starts: Vec<Slot>,
}

/// Consecutive points to which the log can be restored. Its start is conservative, since it is that of an object.
///
/// A range of one index may have only its end: the log may have been trimmed between that entry and the first upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Range {
    /// The lowest index.
    pub first_index: Index,
    /// The highest index.
    pub last_index: Index,
    /// The earliest time; 0 if none is known to be restorable.
    pub first_time: Time,
    /// The latest time that is proven.
    pub last_time: Time,
}

impl Run {
    /// Whether a replay that has applied `slot` can continue in this run, or is at its end.
    pub(crate) fn continues(&self, slot: Slot) -> bool {
        self.first <= slot.next() && slot <= self.end.last
    }
}

impl Catalog {
    /// The objects of slots, ascending by last slot.
    pub fn slots(&self) -> impl DoubleEndedIterator<Item = SlotsName> {
        self.objects.keys().filter_map(|name| if let Name::Slots(slots) = name { Some(*slots) } else { None })
    }

    /// The object with the highest slot.
    pub fn last(&self) -> Option<SlotsName> {
        self.slots().next_back()
    }

    pub(crate) fn contains(&self, name: Name) -> bool {
        self.objects.contains_key(&name)
    }

    /// The snapshots, ascending. Their names do not tell which branch they belong to.
    pub(crate) fn snapshots(&self) -> impl DoubleEndedIterator<Item = Prefix> {
        // The ranges here and below rely on the order of the variants of `Name`.
        let all = self.objects.range(Name::Snapshot(Prefix::default())..);
        all.filter_map(|(name, _)| if let Name::Snapshot(prefix) = name { Some(*prefix) } else { None })
    }

    /// The logs that have left a marker, ascending.
    pub(crate) fn successors(&self) -> impl Iterator<Item = ClusterId> {
        let all = self.objects.range(Name::Successor(ClusterId([0; 16]))..);
        all.filter_map(|(name, _)| if let Name::Successor(cluster) = name { Some(*cluster) } else { None })
    }

    /// The parts of the erasure ledger that the log itself has written, ascending. Only a full listing has them.
    pub(crate) fn ledger_parts(&self) -> impl Iterator<Item = LedgerName> {
        let all = self.objects.range(Name::CopyOf..Name::InheritedLedger);
        all.filter_map(|(name, _)| if let Name::Ledger(part) = name { Some(*part) } else { None })
    }

    /// A catalog of the objects whose names pass a test.
    pub(crate) fn filter(&self, is_kept: impl Fn(&Name) -> bool) -> Catalog {
        let objects = self.objects.iter().filter(|(name, _)| is_kept(name));
        Catalog { objects: objects.map(|(name, object)| (*name, *object)).collect() }
    }

    /// The recovery counts in the names of the origins, descending.
    pub(crate) fn origins(&self) -> impl Iterator<Item = u32> {
        let all = self.objects.range(Name::Origin(0)..=Name::Origin(u32::MAX)).rev();
        all.filter_map(|(name, _)| if let Name::Origin(count) = name { Some(*count) } else { None })
    }

    /// The log's recovery count; `None` without an origin.
    pub(crate) fn recoveries(&self) -> Option<u32> {
        self.origins().next()
    }

    pub(crate) fn checkpoint_parts(&self) -> impl Iterator<Item = CheckpointPart> {
        // Checkpoints sort before all other names.
        self.objects
            .keys()
            .map_while(|name| if let Name::Checkpoint(part) = name { Some(*part) } else { None })
    }

    /// Whether every part of a checkpoint is listed.
    pub fn has_checkpoint(&self, checkpoint: Checkpoint) -> bool {
        self.missing_part(checkpoint).is_none()
    }

    /// The first part of a checkpoint that is missing; `None` if it is complete.
    pub(crate) fn missing_part(&self, checkpoint: Checkpoint) -> Option<CheckpointPart> {
        CheckpointPart::all(checkpoint).find(|part| !self.contains(Name::Checkpoint(*part)))
    }

    /// The part that would complete the newest of the `usable` checkpoints; `None` if there is no such
    /// checkpoint, or if one of them is complete. An application needs only one to start from.
    pub(crate) fn required_part(&self, usable: &[Checkpoint]) -> Option<CheckpointPart> {
        let mut required = None;
        for checkpoint in usable {
            required = Some(self.missing_part(*checkpoint)?);
        }
        required
    }

    /// The parts of history files, each with the version of its file, ascending.
    pub(crate) fn history_parts(&self) -> impl DoubleEndedIterator<Item = (u64, Name)> {
        let all = self.objects.range(Name::Heartbeat..Name::Origin(0));
        all.filter_map(
            |(name, _)| if let Name::History(version, _) = name { Some((*version, *name)) } else { None },
        )
    }

    /// The first part of a history file that is missing; `None` if it is complete.
    pub(crate) fn missing_history(&self, file: &HistoryFile) -> Option<Name> {
        Name::parts_of(file).find(|name| !self.contains(*name))
    }

    /// The complete checkpoints, ascending by index.
    pub(crate) fn checkpoints(&self) -> impl Iterator<Item = Checkpoint> {
        let firsts = self.checkpoint_parts().filter(|part| part.bytes().start == 0);
        firsts.map(|part| part.checkpoint()).filter(|checkpoint| self.missing_part(*checkpoint).is_none())
    }

    /// The runs, ascending.
    pub(crate) fn runs(&self) -> Vec<Run> {
        let mut objects: Vec<SlotsName> = self.slots().collect();
        objects.sort_by_key(|name| name.first);
        let mut runs: Vec<Run> = Vec::new();
        for name in objects {
            match runs.last_mut() {
                // Objects may overlap: several members upload, and a merged object appears before its inputs are deleted.
                Some(run) if name.first <= run.end.last.next() => {
                    run.end = run.end.max(name);
                    run.objects.push(name);
                }
                _ => runs.push(Run { first: name.first, end: name, objects: vec![name], starts: Vec::new() }),
            }
        }
        for run in &mut runs {
            let states = std::iter::once(Slot(0)).chain(self.snapshots().map(|snapshot| snapshot.slot));
            run.starts = states.filter(|slot| run.continues(*slot)).collect();
            run.starts.dedup();
        }
        runs
    }

    /// The fewest objects that cover the slots after `applied`, in order, up to the first gap.
    pub(crate) fn cover(&self, mut applied: Slot) -> Vec<SlotsName> {
        let mut objects: Vec<SlotsName> = self.slots().filter(|name| name.last > applied).collect();
        objects.sort_by_key(|name| name.first);
        let (mut objects, mut cover) = (objects.into_iter().peekable(), Vec::new());
        loop {
            // Greedy interval cover: of the objects that begin early enough, take the one that reaches furthest.
            let usable = std::iter::from_fn(|| objects.next_if(|name| name.first <= applied.next()));
            let Some(best) = usable.max() else { return cover };
            if best.last <= applied {
                return cover;
            }
            applied = best.last;
            cover.push(best);
        }
    }

    /// The restorable range of a run; `None` if it has none.
    ///
    /// A snapshot holds no entries, so a point is restorable only if the log was trimmed at least to the run's first
    /// state by then. An application that saves checkpoints then also needs one.
    pub(crate) fn range(&self, run: &Run) -> Option<Range> {
        // Every restore needs the origin, which has the genesis.
        self.recoveries()?;
        let start = *run.starts.first()?;
        let is_from_genesis = start == Slot(0);
        let lowest = match self.checkpoints().next() {
            Some(oldest) if !is_from_genesis => oldest.index,
            _ => Index(1),
        };
        let lowest = lowest.min(run.end.index);
        let first = run.objects.iter().filter(|name| name.base >= start && name.index >= lowest).min()?;
        let (first_index, first_time) = if is_from_genesis {
            (lowest, first.time)
        } else {
            // The trim may have come after the object's last request, so only the next request is certain to follow it.
            let times = run.objects.iter().map(|name| name.time);
            let next_time = times.filter(|time| *time > first.time).min();
            (first.index.next().min(run.end.index), next_time.unwrap_or_default())
        };
        Some(Range {
            first_index,
            last_index: run.end.index,
            first_time,
            // A later entry may have the same time as the last one.
            last_time: Time(run.end.time.0.saturating_sub(1)),
        })
    }
}

//! The target of a restore, and the plan that reaches it.

use crate::error::{Error, Result};
use crate::objects::names::SlotsName;
use crate::store::catalog::{Catalog, Range, Run};
use crate::survey::summary::{Liveness, Summary, format_time};
use std::fmt;
use synod_log::value::{Command, Value};
use synod_log::{Index, Slot, SystemState, Time};

/// Where a restore ends. Nothing that happened after the target is applied, whether it added entries or not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The end of the archive.
    End,
    /// Right after the request that appended this index, which must be its last.
    Index(Index),
    /// Right after the last request up to this time. Trims and elections have no time: those after it are left out.
    Time(Time),
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::End => f.write_str("the end of the archive"),
            Target::Index(index) => write!(f, "index {index}"),
            Target::Time(time) => write!(f, "time {}", format_time(*time)),
        }
    }
}

/// How to reach a target.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) run: Run,
    /// The states to begin with, the best first; at least one.
    pub(crate) starts: Vec<Slot>,
}

impl Target {
    /// Whether a log with this last index and entry time has an entry beyond the target.
    fn is_before(self, index: Index, time: Time) -> bool {
        match self {
            Target::End => false,
            Target::Index(target) => target < index,
            Target::Time(target) => target < time,
        }
    }

    pub(crate) fn is_before_state(self, state: &SystemState) -> bool {
        self.is_before(state.last_index(), state.entry_time())
    }

    pub(crate) fn is_before_end_of(self, object: &SlotsName) -> bool {
        self.is_before(object.index, object.time)
    }

    /// Whether all of `value`, the next slot of `state`, is known to come before the end of the restore.
    pub(crate) fn includes(self, state: &SystemState, value: &Value) -> bool {
        inject!(
            LaterTrimsRestored,
            if let Value::Trim { .. } = value {
                return true;
            }
        );
        match (self, value) {
            (Target::End, _) => true,
            (Target::Time(target), _) => value.time().is_some_and(|time| time <= target),
            (Target::Index(target), Value::Batch { commands, .. }) => {
                // An upper bound, since appends may be rejected. A batch that reaches the target may have to be cut.
                let entries: usize = commands.iter().map(Command::entry_count).sum();
                state.last_index().plus(entries as u64) < target
            }
            (Target::Index(target), _) => state.last_index() < target,
        }
    }

    /// Returns a test whether a position in `run`, given by its index and time, is known to lie within the restore: a later
    /// request does.
    pub(crate) fn includes_position(self, run: &Run) -> impl Fn(Index, Time) -> bool + use<> {
        let latest =
            run.objects.iter().filter(|name| !self.is_before_end_of(name)).map(|name| name.time).max();
        move |index, time| match self {
            Target::End => true,
            Target::Index(target) => index < target,
            Target::Time(_) => Some(time) < latest,
        }
    }

    fn is_in(self, range: &Range) -> bool {
        match self {
            Target::End => false,
            Target::Index(index) => (range.first_index..=range.last_index).contains(&index),
            Target::Time(_) if range.first_time == Time(0) => false,
            Target::Time(time) => (range.first_time..=range.last_time).contains(&time),
        }
    }

    /// The error for a target outside the restorable ranges.
    pub(crate) fn out_of_range(self, summary: &Summary) -> Error {
        Error::Target(format!("{self} cannot be restored; {}", summary.describe_ranges()))
    }

    /// Finds the run that contains the target, and the states from which to replay it.
    pub(crate) fn plan(self, catalog: &Catalog, liveness: &Liveness, summary: &Summary) -> Result<Plan> {
        let mut runs = catalog.runs();
        inject!(ArchiveGapSkipped, runs.retain(|run| !run.starts.is_empty()));
        let run = if self == Target::End {
            last_run(runs, catalog, liveness, summary)?
        } else {
            self.containing_run(&runs, catalog, liveness, summary)?
        };
        debug_assert!(!run.starts.is_empty(), "only a run with a start is selected");
        // The trim point at the target is at least that of any earlier position.
        let includes = self.includes_position(&run);
        let earlier = || run.objects.iter().filter(|name| includes(name.index, name.time));
        let base = earlier().map(|name| name.base).max();
        inject!(RestoreAfterTrimPoint, base = earlier().map(|name| name.last).max());
        // A start after the trim point would lack entries. If no start is known to be early enough, the oldest is tried, and the
        // replay finds out.
        let usable = run.starts.partition_point(|start| Some(*start) <= base).max(1);
        let mut starts = run.starts[..usable].to_vec();
        starts.reverse();
        Ok(Plan { starts, run })
    }

    /// The run in which to look for an index or a time.
    fn containing_run(
        self,
        runs: &[Run],
        catalog: &Catalog,
        liveness: &Liveness,
        summary: &Summary,
    ) -> Result<Run> {
        for run in runs.iter().rev() {
            if catalog.range(run).is_some_and(|range| self.is_in(&range)) {
                return Ok(run.clone());
            }
        }
        // The ranges are conservative, so a target outside them may still be restorable from the first run that reaches it.
        for run in runs {
            let reaches_target = match self {
                Target::Time(time) if run.end.last == summary.last_slot => {
                    time < run.end.time || Some(time) <= liveness.proven_time(run.end.last)
                }
                _ => self.is_before_end_of(&run.end) || self == Target::Index(run.end.index),
            };
            if reaches_target && !run.starts.is_empty() {
                return Ok(run.clone());
            }
        }
        Err(self.unreachable(runs, liveness, summary))
    }

    fn unreachable(self, runs: &[Run], liveness: &Liveness, summary: &Summary) -> Error {
        match (self, runs.last()) {
            (Target::Time(time), Some(run)) if time >= run.end.time => {
                let proven =
                    liveness.proven_time(run.end.last).max(Some(Time(run.end.time.0.saturating_sub(1))));
                liveness.unreadable.clone().unwrap_or(Error::Target(format!(
                    "nothing proves that the archive has every entry up to {self}; the latest provable time is {}. Without a \
                     target, all of the archive is restored; {}",
                    format_time(proven.unwrap_or_default()),
                    summary.describe_ranges()
                )))
            }
            _ => self.out_of_range(summary),
        }
    }
}

/// The last run, unless anything shows that the log went further.
fn last_run(mut runs: Vec<Run>, catalog: &Catalog, liveness: &Liveness, summary: &Summary) -> Result<Run> {
    let gap = |what: String| {
        let (cluster, ranges) = (summary.cluster, summary.describe_ranges());
        Error::Gap(format!("archive {cluster} lacks {what}, so its end cannot be restored; {ranges}"))
    };
    // Heartbeats and snapshots show how far the log went, even if the objects with its last slots are lost.
    let last_snapshot = catalog.snapshots().next_back().unwrap_or_default();
    let known = liveness.known_slot().max(last_snapshot.slot);
    let run = runs.pop().ok_or_else(|| gap("all objects in slots/".to_owned()))?;
    if run.starts.is_empty() {
        let from = runs.last().map_or(Slot(1), |earlier| earlier.end.last.next());
        let through = run.first.previous();
        return Err(gap(format!(
            "the objects in slots/ for slots {from} to {through}, or a later one in snapshots/"
        )));
    }
    inject!(ArchiveGapSkipped, return Ok(run));
    if known > run.end.last {
        return Err(gap(format!("the objects in slots/ for slots {} to {known}", run.end.last.next())));
    }
    Ok(run)
}

//! Due times and the due clock, against the true time (docs: design/queues.md, "Delayed jobs").

use super::removal::Change;
use super::transition::{Intent, Transition};
use crate::violation::{Violation, ensure};
use std::collections::BTreeMap;
use synod_log::grants::Owner;
use synod_log::queues::{JobPosition, TimerSearch};
use synod_log::timers::due;
use synod_log::timers::due::Due;
use synod_log::value::Entry;
use synod_log::{Index, Time};

/// How long after its due time a job must be available: one jiffy, in microseconds.
pub(super) const MAX_LATENESS: u64 = 65_536;
/// The timing wheel is checked once in this many slots.
const WHEEL_CHECK_INTERVAL: u64 = 256;

#[derive(Debug)]
struct Timer {
    due: Time,
    owner: Owner,
    /// Whether its grant was released, so that only a queue keeps it.
    is_released: bool,
}

#[derive(Debug, Default)]
pub(crate) struct TimerModel {
    /// The stored timers that the due clock has not reached.
    waiting: BTreeMap<Index, Timer>,
}

impl TimerModel {
    /// A time at which at least half of the waiting timers are due; `None` if none waits.
    pub(crate) fn median_due_time(&self) -> Option<Time> {
        let mut times: Vec<Time> = self.waiting.values().map(|timer| timer.due).collect();
        times.sort_unstable();
        times.get(times.len() / 2).copied()
    }

    pub(super) fn check(
        &mut self,
        step: &Transition<'_>,
        intent: &Intent,
        changes: &[Change],
    ) -> Result<(), Violation> {
        let (clock, now) = (step.after.due_clock(), step.clocks.true_time());
        ensure!(clock <= now, "the due clock is not ahead of the majority", "{clock:?} at {now:?}");
        if let Some((requested, (index, entry))) = intent.due.zip(step.appended().next()) {
            let due = check_due_time(step, intent, requested, entry)?;
            if entry.due_jiffy() > 0 {
                self.waiting.insert(index, Timer { due, owner: entry.grant.clone(), is_released: false });
            }
        }
        for change in changes.iter().filter(|change| change.is_expiry) {
            let timer = self.waiting.get(&change.index).filter(|timer| !timer.is_released);
            ensure!(timer.is_none(), "a waiting timer does not expire", "{timer:?}: {change:?}");
        }
        if step.changes_manifest() {
            self.waiting.retain(|index, _| step.log.stored(*index).is_some_and(Entry::has_due));
        }
        self.waiting.retain(|_, timer| {
            timer.is_released |= step.releases(&timer.owner);
            timer.due > clock
        });
        if let Some(next) = self.waiting.values().map(|timer| timer.due).min() {
            let wakeup = step.after.next_wakeup();
            let is_in_time = wakeup.is_some_and(|wakeup| wakeup.0 <= next.0 + MAX_LATENESS);
            ensure!(
                is_in_time || step.after.is_demoted(),
                "the leader wakes up for each timer",
                "{wakeup:?} for {next:?}"
            );
        }
        if step.command.is_none() && step.after.applied().0.is_multiple_of(WHEEL_CHECK_INTERVAL) {
            for queue in step.after.queues().all().values() {
                check_buckets(step, queue.min_cursor().timer)?;
            }
        }
        Ok(())
    }
}

/// Returns the due time that the leader has given an entry.
fn check_due_time(
    step: &Transition<'_>,
    intent: &Intent,
    requested: Due,
    entry: &Entry,
) -> Result<Time, Violation> {
    let allowed = match requested {
        Due::At(time) => time.0..=time.0,
        Due::After(delay) => {
            let delay = due::micros(delay);
            intent.sent.lowest_estimate().0 + delay..=step.clocks.highest_estimate().0 + delay
        }
    };
    let due = entry.due_time().unwrap_or_default();
    ensure!(allowed.contains(&due.0), "a due time is the requested one", "{due:?} for {intent:?}");
    Ok(due)
}

/// The buckets by which timers are counted must have each timer after a position exactly once.
fn check_buckets(step: &Transition<'_>, after: JobPosition) -> Result<(), Violation> {
    let Ok(buckets) = TimerSearch::all(after, step.after.last_index()).buckets(step.log);
    for index in (1..=step.after.last_index().0).map(Index) {
        let Some(entry) = step.log.stored(index) else { continue };
        let position = JobPosition { jiffy: entry.due_jiffy(), index };
        let found =
            buckets.iter().filter(|(term, range)| range.contains(index) && step.log.has_term(index, *term));
        let expected = usize::from(position.jiffy > 0 && position > after);
        ensure!(found.count() == expected, "each timer is counted once", "{position:?} after {after:?}");
    }
    Ok(())
}

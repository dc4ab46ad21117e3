//! No tick of a schedule is early or repeated, and only those that its policy drops are missing
//! (docs: design/state.md,
//! "Schedules").

use super::transition::{Intent, Transition};
use crate::coverage::{Case, Coverage};
use crate::violation::{Violation, ensure, violation};
use std::collections::BTreeMap;
use synod_log::Time;
use synod_log::grants::Owner;
use synod_log::schedules::{Calendar, MissedTicks, ScheduleAction, ScheduleOperation};
use synod_log::value::{Entry, Operation};

/// The time between two ticks, and that after which a tick counts as missed, in microseconds.
const PERIOD: u64 = 2_000_000;
const MISSED_AFTER: u64 = 60_000_000;

/// The calendar of all simulated schedules.
pub(crate) struct Periodic;

impl Periodic {
    pub(crate) fn tick_after(time: Time) -> Time {
        Time((time.0 + 1).next_multiple_of(PERIOD))
    }
}

impl Calendar for Periodic {
    fn next_after(&self, time: Time) -> Option<Time> {
        Some(Periodic::tick_after(time))
    }

    fn format(&self, time: Time) -> String {
        time.0.to_string()
    }
}

#[derive(Debug)]
struct Schedule {
    owner: Owner,
    missed: MissedTicks,
    entry: Entry,
    /// The first tick after the last one that was appended.
    expected: Time,
}

#[derive(Debug, Default)]
pub(crate) struct ScheduleModel {
    schedules: BTreeMap<String, Schedule>,
}

impl ScheduleModel {
    /// Whether a schedule has yet to append a tick that is due.
    pub(crate) fn is_behind(&self, name: &str, now: Time) -> bool {
        self.schedules.get(name).is_some_and(|schedule| schedule.expected <= now)
    }

    pub(super) fn check(
        &mut self,
        step: &Transition<'_>,
        intent: &Intent,
        coverage: &mut Coverage,
    ) -> Result<(), Violation> {
        if let Some((Operation::Schedule(operation), _)) = step.accepted() {
            self.apply(step, intent, operation)?;
        }
        self.schedules.retain(|_, schedule| !step.releases(&schedule.owner));
        for entry in step.entries {
            if entry.system_kind() == Some(synod_log::value::SystemEntryKind::Erase) {
                self.schedules.retain(|_, schedule| !schedule.entry.tags().any(|tag| entry.tags().eq([tag])));
            }
            self.check_tick(entry, step.clocks.true_time(), coverage)?;
        }
        let real = step.after.schedules().all();
        ensure!(real.keys().eq(self.schedules.keys()), "a schedule exists until it is deleted", "{real:?}");
        Ok(())
    }

    fn apply(
        &mut self,
        step: &Transition<'_>,
        intent: &Intent,
        operation: &ScheduleOperation,
    ) -> Result<(), Violation> {
        match (&operation.action, self.schedules.get_mut(&operation.name)) {
            (ScheduleAction::Put { config, .. }, Some(schedule)) => {
                (schedule.owner, schedule.entry) = (step.owner(), config.entry.clone())
            }
            (ScheduleAction::Put { config, start, .. }, None) => {
                let start = start.unwrap_or_default().max(step.before.due_clock());
                let allowed = intent.sent.lowest_estimate()..=step.clocks.highest_estimate();
                ensure!(
                    allowed.contains(&start),
                    "a schedule begins when it is put",
                    "{start:?}, not {allowed:?}"
                );
                let schedule = Schedule {
                    owner: step.owner(),
                    missed: config.missed,
                    entry: config.entry.clone(),
                    expected: Periodic::tick_after(start),
                };
                self.schedules.insert(operation.name.clone(), schedule);
            }
            (ScheduleAction::Delete, _) => drop(self.schedules.remove(&operation.name)),
            (ScheduleAction::Advance(_), _) => {}
        }
        Ok(())
    }

    fn check_tick(&mut self, entry: &Entry, now: Time, coverage: &mut Coverage) -> Result<(), Violation> {
        let headers = entry.headers();
        let Some((name, time)) = headers.get("schedule").zip(headers.get("tick")) else { return Ok(()) };
        let Some(schedule) = self.schedules.get_mut(name) else {
            return violation("a deleted schedule has no ticks", name);
        };
        let time = Time(time.parse().unwrap_or(0));
        ensure!(time <= now, "no tick is early", "{time:?} at {now:?}");
        ensure!(
            time >= schedule.expected,
            "no tick is repeated, or before its schedule",
            "{time:?} of {schedule:?}"
        );
        ensure!(entry.grant == schedule.owner, "a tick belongs to the grant of its schedule", "{entry:?}");
        if time > schedule.expected {
            let was_previous_missed = time.0 - PERIOD + MISSED_AFTER <= now.0;
            ensure!(
                schedule.missed != MissedTicks::All && was_previous_missed,
                "no tick is lost",
                "{time:?} of {schedule:?}"
            );
            coverage.count_case(Case::DroppedTick);
        }
        coverage.count_case(Case::Tick);
        schedule.expected = Periodic::tick_after(time);
        Ok(())
    }
}

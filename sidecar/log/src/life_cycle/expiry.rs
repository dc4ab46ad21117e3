//! Which expiry is due, and when the next one is.

use super::LifeCycle;
use super::deletion::Lane;
use super::log_view::LogView;
use super::retention::{Floor, Floors};
use crate::model::arithmetic::Minus;
use crate::model::entry::JobPosition;
use crate::types::Index;
use crate::types::retention::Lifetime;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

/// The entries of one type or category that the leader must examine for streams that have expired.
#[derive(Clone, Debug)]
pub struct ExpiryScan {
    /// The cursor that is behind.
    pub lane: Lane,
    /// The type or the category.
    pub name: String,
    /// The cursor's position, and how far it may go.
    pub(crate) after: JobPosition,
    pub(crate) through: JobPosition,
    pub(crate) floors: Arc<Floors>,
    /// No timer has a higher index.
    pub(crate) last_timer: Index,
}

impl LifeCycle {
    /// The entries up to this index have reached `age`. A file is examined by the timeline, so that counts too: the floor must not
    /// be behind the file's deadline.
    fn age_cutoff(&self, age: Duration, log: &LogView<'_>) -> Index {
        let now = log.log_time;
        inject!(AgeByWallClock, now = Duration::from_micros(log.entry_time.0).max(now));
        let by_timeline = self.timeline.last_index(|point| now.minus(point.log_time) >= age);
        self.ages.cutoff(age, now).max(by_timeline)
    }

    /// Whether the entry is older than the deduplication window.
    pub(crate) fn is_past_deduplication(&self, index: Index, log: &LogView<'_>) -> bool {
        index <= self.age_cutoff(log.settings.deduplication_window, log)
    }

    /// The floors without what has expired within the [removal delay](super::retention::Rules::removal_delay).
    pub(super) fn delayed_floors(&self, log: &LogView<'_>) -> Floors {
        let mut floors = Floors::clone(&self.history.removals.floors);
        let delay = self.history.rules.removal_delay();
        for floor in floors.types.values_mut().chain(floors.categories.values_mut()) {
            // A floor beyond its rule is from a former one, and must not wait for the new age.
            if let Some(Lifetime::MaxAge(age)) = floor.rule
                && floor.index <= self.age_cutoff(age, log)
            {
                floor.index = floor.index.min(self.age_cutoff(age.saturating_add(delay), log));
            }
        }
        floors
    }

    /// The entries up to this index are older than the removal delay.
    pub(super) fn settled_index(&self, log: &LogView<'_>) -> Index {
        self.age_cutoff(self.history.rules.removal_delay(), log)
    }

    /// Where the floor should be now.
    fn floor_target(&self, floor: &Floor, log: &LogView<'_>) -> Index {
        match floor.rule {
            Some(Lifetime::MaxAge(age)) => self.age_cutoff(age, log).max(floor.index),
            _ => floor.index,
        }
    }

    /// The log time at which the category's timers are examined next; `None` if none has become due since the last time.
    fn timer_release_at(&self, floor: &Floor, log: &LogView<'_>) -> Option<Duration> {
        let Some(Lifetime::MaxIdle(idle)) = floor.rule else { return None };
        let scanned = floor.timers.scanned;
        let may_have_due_timers = log.timers.may_follow(Index(0), scanned) && scanned < log.due_position;
        may_have_due_timers.then(|| floor.timers.noted_at.saturating_add(idle))
    }

    /// The cursors that are behind. A step of one makes the searches of the others out of date, so they take turns.
    pub(crate) fn due_expiry_scans(&self, log: &LogView<'_>) -> Vec<ExpiryScan> {
        let floors = &self.history.removals.floors;
        let mut due = Vec::new();
        let mut add = |lane, name: &String, after, through| {
            let (name, floors) = (name.clone(), floors.clone());
            due.push(ExpiryScan { lane, name, after, through, floors, last_timer: log.timers.last_index });
        };
        let at = |index| JobPosition { jiffy: 0, index };
        for (lane, records) in [(Lane::TypeAge, &floors.types), (Lane::CategoryAge, &floors.categories)] {
            for (name, floor) in records.iter().filter(|_| !log.is_demoted) {
                let target = self.floor_target(floor, log);
                if floor.age_scanned < target {
                    add(lane, name, at(floor.age_scanned), at(target));
                }
                if let Some(Lifetime::MaxIdle(idle)) = floor.rule
                    && floor.idle_scanned < self.age_cutoff(idle, log)
                {
                    add(Lane::Idle, name, at(floor.idle_scanned), at(self.age_cutoff(idle, log)));
                }
                if self.timer_release_at(floor, log).is_some_and(|at| at <= log.log_time) {
                    add(Lane::Timers, name, floor.timers.scanned, floor.timers.due);
                }
            }
        }
        due
    }

    /// The next log time at which something expires. Log time must reach it in an idle log too.
    pub(crate) fn next_expiry(&self, log: &LogView<'_>) -> Option<Duration> {
        inject!(IdleLogNeverExpires, return None);
        let floors = &self.history.removals.floors;
        let of_floor = |floor: &Floor| {
            let (Lifetime::MaxAge(age) | Lifetime::MaxIdle(age)) = floor.rule? else { return None };
            let timers = self.timer_release_at(floor, log).filter(|at| *at > log.log_time);
            self.ages.next_cutoff(age, log.log_time).into_iter().chain(timers).min()
        };
        floors.types.values().chain(floors.categories.values()).filter_map(of_floor).min()
    }

    /// Every entry up to this index that has reached its `maxAge` is below its floor, so a task can drop it.
    pub(super) fn floors_current_through(&self, log: &LogView<'_>) -> Index {
        let floors = &self.history.removals.floors;
        let all = floors.types.values().chain(floors.categories.values());
        let late = all.filter(|floor| floor.index < self.floor_target(floor, log));
        late.map(|floor| floor.index).min().unwrap_or(Index(u64::MAX))
    }

    /// Follows a rewind of the due clock, after which only the timers up to `due` are due.
    pub(crate) fn note_clock_rewind(&mut self, due: JobPosition, last_index: Index) {
        // A timer keeps an idle stream alive only until these cursors pass it.
        let floors = Arc::make_mut(&mut self.history.removals.floors);
        if floors.categories.values().any(|floor| floor.timers.due > due) {
            // An expiry that is in flight has taken timers for released that are now pending again.
            floors.note_change(last_index);
        }
        for floor in floors.categories.values_mut() {
            floor.timers.scanned = floor.timers.scanned.min(due);
            floor.timers.due = floor.timers.due.min(due);
        }
    }
}

//! Which expiry is due, and when the next one is.

use super::deletion::Lane;
use super::retention::{Floor, Floors};
use crate::model::arithmetic::Minus;
use crate::model::entry::JobPosition;
use crate::state_machine::SystemState;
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

impl SystemState {
    /// The entries up to this index have reached `age`. A file is examined by the timeline, so that counts too: the floor must not
    /// be behind the file's deadline.
    fn age_cutoff(&self, age: Duration) -> Index {
        let now = self.log_time;
        inject!(AgeByWallClock, now = Duration::from_micros(self.entry_time.0).max(now));
        let by_timeline = self.timeline.last_index(|point| now.minus(point.log_time) >= age);
        self.ages.cutoff(age, now).max(by_timeline)
    }

    /// Whether the entry is older than the deduplication window.
    pub(crate) fn is_past_deduplication(&self, index: Index) -> bool {
        index <= self.age_cutoff(self.settings.deduplication_window)
    }

    /// The floors without what has expired within the [removal delay](super::Rules::removal_delay).
    pub(crate) fn delayed_floors(&self) -> Floors {
        let mut floors = Floors::clone(&self.history.removals.floors);
        let delay = self.history.rules.removal_delay();
        for floor in floors.types.values_mut().chain(floors.categories.values_mut()) {
            // A floor beyond its rule is from a former one, and must not wait for the new age.
            if let Some(Lifetime::MaxAge(age)) = floor.rule
                && floor.index <= self.age_cutoff(age)
            {
                floor.index = floor.index.min(self.age_cutoff(age.saturating_add(delay)));
            }
        }
        floors
    }

    /// The entries up to this index are older than the removal delay.
    pub(crate) fn settled_index(&self) -> Index {
        self.age_cutoff(self.history.rules.removal_delay())
    }

    /// Where the floor should be now.
    fn floor_target(&self, floor: &Floor) -> Index {
        match floor.rule {
            Some(Lifetime::MaxAge(age)) => self.age_cutoff(age).max(floor.index),
            _ => floor.index,
        }
    }

    /// The log time at which the category's timers are examined next; `None` if none has become due since the last time.
    fn timer_release_at(&self, floor: &Floor) -> Option<Duration> {
        let Some(Lifetime::MaxIdle(idle)) = floor.rule else { return None };
        let scanned = floor.timers.scanned;
        let may_have_due_timers = self.timers.may_follow(Index(0), scanned) && scanned < self.due_end().timer;
        may_have_due_timers.then(|| floor.timers.noted_at.saturating_add(idle))
    }

    /// The cursors that are behind. A step of one makes the searches of the others out of date, so they take turns.
    pub fn due_expiry_scans(&self) -> Vec<ExpiryScan> {
        let floors = &self.history.removals.floors;
        let mut due = Vec::new();
        let mut add = |lane, name: &String, after, through| {
            let (name, floors) = (name.clone(), floors.clone());
            due.push(ExpiryScan { lane, name, after, through, floors, last_timer: self.timers.last_index });
        };
        let at = |index| JobPosition { jiffy: 0, index };
        for (lane, records) in [(Lane::TypeAge, &floors.types), (Lane::CategoryAge, &floors.categories)] {
            for (name, floor) in records.iter().filter(|_| !self.is_demoted()) {
                let target = self.floor_target(floor);
                if floor.age_scanned < target {
                    add(lane, name, at(floor.age_scanned), at(target));
                }
                if let Some(Lifetime::MaxIdle(idle)) = floor.rule
                    && floor.idle_scanned < self.age_cutoff(idle)
                {
                    add(Lane::Idle, name, at(floor.idle_scanned), at(self.age_cutoff(idle)));
                }
                if self.timer_release_at(floor).is_some_and(|at| at <= self.log_time) {
                    add(Lane::Timers, name, floor.timers.scanned, floor.timers.due);
                }
            }
        }
        due
    }

    /// The next log time at which something expires. Log time must reach it in an idle log too.
    pub(crate) fn next_expiry(&self) -> Option<Duration> {
        inject!(IdleLogNeverExpires, return None);
        let floors = &self.history.removals.floors;
        let of_floor = |floor: &Floor| {
            let (Lifetime::MaxAge(age) | Lifetime::MaxIdle(age)) = floor.rule? else { return None };
            let timers = self.timer_release_at(floor).filter(|at| *at > self.log_time);
            self.ages.next_cutoff(age, self.log_time).into_iter().chain(timers).min()
        };
        floors.types.values().chain(floors.categories.values()).filter_map(of_floor).min()
    }

    /// Every entry up to this index that has reached its `maxAge` is below its floor, so a task can drop it.
    pub(crate) fn floors_current_through(&self) -> Index {
        let floors = &self.history.removals.floors;
        let all = floors.types.values().chain(floors.categories.values());
        let late = all.filter(|floor| floor.index < self.floor_target(floor));
        late.map(|floor| floor.index).min().unwrap_or(Index(u64::MAX))
    }
}

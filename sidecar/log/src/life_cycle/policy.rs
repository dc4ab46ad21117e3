//! What a change of the retention rules, or of the default retention, does.

use super::LifeCycle;
use super::holds::Holds;
use super::log_view::LogView;
use super::retention::{Floors, Preview, Rules};
use super::side_effects::SideEffects;
use crate::model::errors::CommandError;
use crate::model::limits;
use crate::types::retention::{Policy, PolicyError};
use crate::types::settings::{Retention, Settings};
use crate::types::{Index, Time};
use alloc::sync::Arc;

impl LifeCycle {
    pub(super) fn set_policy(&mut self, policy: Policy, log: &LogView<'_>) -> Result<(), CommandError> {
        self.check_room_for_floors(&policy)?;
        let rules = Arc::make_mut(&mut self.history.rules);
        let policy = rules.configure(policy);
        if policy.rules != rules.policy.rules {
            // The grace period gives an administrator time to undo a change that would remove entries.
            let may_remove_more = log.last_index > Index(0) && !rules.only_protects_more(&policy.rules);
            if may_remove_more {
                rules.begin_grace(log.settings.retention, log.log_time);
            }
            rules.version = rules.version.wrapping_add(1);
        }
        rules.policy = policy;
        self.follow_rules(log);
        Ok(())
    }

    /// A floor outlives its rule, so a long series of rules for different names could grow the state without a bound.
    fn check_room_for_floors(&self, policy: &Policy) -> Result<(), CommandError> {
        let mut rules = Rules::clone(&self.history.rules);
        rules.policy.rules.extend_from_slice(&policy.rules);
        let mut floors = Floors::clone(&self.history.removals.floors);
        floors.follow(&rules, self.history.manifest.empty_through());
        if floors.count() <= limits::FLOORS {
            return Ok(());
        }
        let problem = "the log remembers the expiry of at most 4,096 types and categories: reuse the names of former rules";
        Err(CommandError::Policy(PolicyError { field: "rules".into(), problem: problem.into() }.into()))
    }

    /// In a log with rules, a lower default retention has their grace period too.
    pub(crate) fn note_default_retention(
        &mut self,
        former: Retention,
        log: &LogView<'_>,
        holds: &impl Holds,
        effects: &mut SideEffects,
    ) {
        fn is_lower<T: Ord>(new: Option<T>, old: Option<T>) -> bool {
            new.is_some_and(|new| old.is_none_or(|old| new < old))
        }
        let Retention { entries, bytes, age } = log.settings.retention;
        let is_stricter =
            is_lower(entries, former.entries) || is_lower(bytes, former.bytes) || is_lower(age, former.age);
        if is_stricter && log.last_index > Index(0) && !self.history.rules.is_empty() {
            Arc::make_mut(&mut self.history.rules).begin_grace(former, log.log_time);
            self.follow_rules(log);
            self.advance_history(log, holds, effects);
        }
    }

    /// This policy and default retention at the wall clock's time `now`, for [`plan`](crate::retention::plan).
    pub(crate) fn preview(
        &self,
        policy: Policy,
        retention: &Retention,
        now: Time,
        log: &LogView<'_>,
    ) -> Preview {
        // Both differences saturate for a log that is smaller than its retention.
        let by_entries = retention.entries.map(|count| Index(log.last_index.0.saturating_sub(count)));
        let by_bytes = retention
            .bytes
            .map(|bytes| self.timeline.index_at(log.stored_bytes.saturating_sub(bytes), &log.end_point()));
        Preview {
            policy,
            default_cutoff: by_entries.max(by_bytes).unwrap_or_default(),
            age: retention.age,
            now,
        }
    }

    /// The first transient entry brings their rule into force.
    pub(crate) fn note_transient_entry(&mut self, log: &LogView<'_>) {
        if log.settings.format_level >= Settings::TRANSIENT_LEVEL
            && !self.history.rules.covers_transient_entries()
        {
            Arc::make_mut(&mut self.history.rules).cover_transient_entries();
            self.follow_rules(log);
        }
    }

    /// Brings the floors and the gaps in line with the rules in force.
    pub(super) fn follow_rules(&mut self, log: &LogView<'_>) {
        let history = &mut self.history;
        let before = history.removals.floors.clone();
        let floors = Arc::make_mut(&mut history.removals.floors);
        floors.follow(&history.rules, history.manifest.empty_through());
        floors.note_change(log.last_index);
        let gaps = Arc::make_mut(&mut history.removals.gaps);
        gaps.note_loosened_rules(&before, floors, log.hasher);
        gaps.follow(floors, log.hasher);
        history.removals.rules_changed_at = history.change_count();
    }

    /// Has every file examined again, as after a change of the rules, because it may keep timers that a released grant no longer holds.
    pub(crate) fn note_released_timers(&mut self) {
        let rules = Arc::make_mut(&mut self.history.rules);
        rules.version = rules.version.wrapping_add(1);
    }
}

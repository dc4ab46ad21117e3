//! Checks the expected version of an append against the member's cache of streams, which saves a search of the tag index.

use crate::features::sessions::Identity;
use crate::life_cycle::history::History;
use crate::reads::stream_cache::StreamCache;
use crate::state_machine::SystemState;
use crate::state_machine::appends::Append;

impl StreamCache {
    /// Begins to cache streams, once the log has had a leader.
    pub fn enable_for(&mut self, state: &SystemState) {
        self.enable(state.final_hasher());
    }

    /// Gives an append the check that a search of the tag index would, if all that it needs is the version of a stream that is cached
    /// or was just loaded.
    pub fn check_version(&mut self, append: &mut Append, history: &History) {
        let Some(((tag, _), condition)) = append.expected_version().zip(append.condition()) else { return };
        let state_check = self.state_check(tag, condition, history);
        let needs_search = matches!(append.identity, Identity::Key { .. })
            || append.ack().is_some()
            || append.conditions().count() > 1;
        let version_check = if needs_search { None } else { self.version_check(tag, condition, history) };
        if let Some(check) = state_check {
            append.set_state_check(check);
        }
        if let Some(check) = version_check {
            append.set_check(check);
        }
    }
}

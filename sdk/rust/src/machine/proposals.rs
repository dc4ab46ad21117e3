//! Results that proposers may still ask for.

use std::collections::BTreeMap;

/// How many results are kept for proposals that repeat an earlier command under its key.
const RETAINED_RESULTS: usize = 1_024;

/// Results by index. The index of a proposal is not known before its append is acknowledged, and its entry may
/// be applied earlier; until then every new result may be the proposal's.
#[derive(Debug)]
pub(super) struct Proposals<T> {
    results: BTreeMap<u64, T>,
    /// Number of proposals in flight by the index that was applied when they began.
    in_flight: BTreeMap<u64, usize>,
}

impl<T> Default for Proposals<T> {
    fn default() -> Self {
        Proposals { results: BTreeMap::new(), in_flight: BTreeMap::new() }
    }
}

impl<T: Clone> Proposals<T> {
    /// Records a proposal that begins when `applied` is the last applied index.
    pub(super) fn begin(&mut self, applied: u64) {
        *self.in_flight.entry(applied).or_default() += 1;
    }

    /// Ends a proposal that began at `applied`.
    pub(super) fn end(&mut self, applied: u64) {
        if let Some(count) = self.in_flight.get_mut(&applied) {
            *count -= 1;
            if *count == 0 {
                self.in_flight.remove(&applied);
            }
        }
    }

    pub(super) fn add(&mut self, index: u64, result: T) {
        self.results.insert(index, result);
        let oldest = self.in_flight.first_key_value().map_or(index, |(applied, _)| *applied);
        while self.results.len() > RETAINED_RESULTS
            && self.results.first_key_value().is_some_and(|(at, _)| *at <= oldest)
        {
            self.results.pop_first();
        }
    }

    pub(super) fn result(&self, index: u64) -> Option<T> {
        self.results.get(&index).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_are_kept_while_a_proposal_may_ask_for_them_and_no_longer() {
        let mut proposals = Proposals::default();
        proposals.begin(10);
        (11..=5_000).for_each(|index| proposals.add(index, index));
        assert_eq!((proposals.result(11), proposals.result(5_000)), (Some(11), Some(5_000)));
        // Other proposals are always in flight, as in a busy application.
        proposals.begin(4_990);
        proposals.end(10);
        proposals.add(5_001, 5_001);
        assert_eq!((proposals.result(11), proposals.result(4_991)), (None, Some(4_991)));
        assert_eq!(proposals.results.len(), RETAINED_RESULTS);
    }
}

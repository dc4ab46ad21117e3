//! Collects the writers' outcomes as they arrive, and finds the gaps between them.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use parking_lot::Mutex;

use serde::Deserialize;

/// An acknowledged entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acknowledged {
    /// The returned index.
    pub index: u64,
    /// The digest of the appended entry.
    pub sha256: String,
    /// Time of the acknowledgement, in milliseconds since 1970.
    pub at_ms: u64,
}

/// One line of `journal write`.
#[derive(Debug, Clone, Deserialize)]
struct Line {
    index: Option<u64>,
    sha256: String,
    outcome: String,
    at_ms: u64,
    #[serde(default)]
    duplicate: bool,
    #[serde(default)]
    seq: u64,
    #[serde(default)]
    reason: Option<String>,
}

/// All outcomes so far. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct OutcomeLog {
    inner: Arc<Mutex<Outcomes>>,
}

/// The outcomes by kind.
#[derive(Debug, Clone, Default)]
pub struct Outcomes {
    /// Acknowledged entries, in the order in which the test learned of them.
    pub acknowledged: Vec<Acknowledged>,
    /// The index of each acknowledged entry, by its digest.
    indexes: HashMap<String, u64>,
    /// Digests of entries whose outcome was reported as unknown and that were not acknowledged afterwards.
    pub unknown: BTreeSet<String>,
    /// Number of acknowledgements of retries whose entry an earlier try had appended.
    pub duplicate: usize,
    /// Number of rejected appends, which certainly appended nothing.
    pub rejected: usize,
    /// The reason of the last rejection.
    pub last_rejection: Option<String>,
    /// Lines that could not be parsed.
    pub unreadable: Vec<String>,
}

impl OutcomeLog {
    /// Adds a line of a writer's output. Returns the entry's number if its outcome is now known.
    ///
    /// After a restart, a writer reports entries again that it had reported before it was killed: the same
    /// entry at the same index counts as one acknowledgement.
    pub fn record(&self, text: &str) -> Option<u64> {
        let mut outcomes = self.inner.lock();
        let line: Line = match serde_json::from_str(text) {
            Ok(line) => line,
            Err(_) => {
                outcomes.unreadable.push(text.to_owned());
                return None;
            }
        };
        match (line.outcome.as_str(), line.index) {
            ("ok", Some(index)) => {
                outcomes.duplicate += usize::from(line.duplicate);
                outcomes.unknown.remove(&line.sha256);
                if outcomes.indexes.insert(line.sha256.clone(), index) != Some(index) {
                    let entry = Acknowledged { index, sha256: line.sha256, at_ms: line.at_ms };
                    outcomes.acknowledged.push(entry);
                }
            }
            ("unknown", _) => {
                outcomes.unknown.insert(line.sha256);
                return None;
            }
            ("rejected", _) => {
                outcomes.rejected += 1;
                outcomes.last_rejection = line.reason;
            }
            _ => {
                outcomes.unreadable.push(text.to_owned());
                return None;
            }
        }
        Some(line.seq)
    }

    /// Number of acknowledgements.
    pub fn count(&self) -> usize {
        self.inner.lock().acknowledged.len()
    }

    /// Number of rejections, and the reason of the last one.
    pub fn rejections(&self) -> (usize, Option<String>) {
        let outcomes = self.inner.lock();
        (outcomes.rejected, outcomes.last_rejection.clone())
    }

    /// A copy of everything so far.
    pub fn outcomes(&self) -> Outcomes {
        self.inner.lock().clone()
    }

    /// The longest time without an acknowledgement for any writer between two points in time, in
    /// milliseconds. The points themselves count as ends of a gap.
    pub fn longest_gap(&self, from_ms: u64, to_ms: u64) -> u64 {
        let mut times: Vec<u64> = self
            .inner
            .lock()
            .acknowledged
            .iter()
            .map(|entry| entry.at_ms)
            .filter(|at| (from_ms..=to_ms).contains(at))
            .collect();
        times.extend([from_ms, to_ms]);
        times.sort_unstable();
        times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(index: &str, outcome: &str, at_ms: u64) -> String {
        format!(
            r#"{{"writer":"w","seq":1,"index":{index},"sha256":"d{at_ms}","outcome":"{outcome}","at_ms":{at_ms},"reason":"NO_SPACE"}}"#
        )
    }

    #[test]
    fn outcomes_are_grouped_by_kind() {
        let outcome_log = OutcomeLog::default();
        outcome_log.record(&line("7", "ok", 1));
        outcome_log.record(&line("null", "unknown", 2));
        outcome_log.record(&line("null", "rejected", 3));
        outcome_log.record("half a li");
        // An acknowledgement without an index does not count.
        outcome_log.record(&line("null", "ok", 4));
        let outcomes = outcome_log.outcomes();
        assert_eq!(outcomes.acknowledged, [Acknowledged { index: 7, sha256: "d1".into(), at_ms: 1 }]);
        assert_eq!(outcomes.unknown, ["d2".to_owned()].into());
        assert_eq!((outcomes.rejected, outcomes.unreadable.len()), (1, 2));
        assert_eq!(outcome_log.rejections(), (1, Some("NO_SPACE".to_owned())));
    }

    #[test]
    fn entry_reported_twice_counts_once() {
        let outcome_log = OutcomeLog::default();
        let again = |index: &str| {
            format!(r#"{{"seq":5,"index":{index},"sha256":"d","outcome":"ok","at_ms":9,"duplicate":true}}"#)
        };
        assert_eq!(
            outcome_log.record(r#"{"seq":5,"index":null,"sha256":"d","outcome":"unknown","at_ms":1}"#),
            None
        );
        assert_eq!(outcome_log.record(&again("7")), Some(5));
        assert_eq!(outcome_log.record(&again("7")), Some(5));
        let outcomes = outcome_log.outcomes();
        assert_eq!((outcomes.acknowledged.len(), outcomes.duplicate), (1, 2));
        assert!(outcomes.unknown.is_empty());
        // With another index it is a second acknowledgement, which no log can satisfy.
        outcome_log.record(&again("8"));
        assert_eq!(outcome_log.outcomes().acknowledged.len(), 2);
    }

    #[test]
    fn longest_gap_includes_the_interval_ends() {
        let outcome_log = OutcomeLog::default();
        for at in [1_000, 1_100, 1_500, 1_600, 9_000] {
            outcome_log.record(&line("7", "ok", at));
        }
        assert_eq!(outcome_log.longest_gap(1_000, 1_600), 400);
        assert_eq!(outcome_log.longest_gap(1_000, 2_600), 1_000);
        assert_eq!(outcome_log.longest_gap(0, 1_600), 1_000);
        assert_eq!(outcome_log.longest_gap(3_000, 4_000), 1_000);
    }
}

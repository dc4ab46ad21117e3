//! Checks the collected evidence, without I/O.
//!
//! The guarantee: the log of every member contains each acknowledged entry exactly once, at the returned index
//! and with its digest.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use synod_e2e::load::Acknowledged;

/// Minimum number of acknowledged appends for a meaningful run.
pub(crate) const MIN_ACKNOWLEDGED: usize = 10_000;

/// One entry of a member's log: its index and its digest.
#[derive(Debug, Clone, PartialEq, Eq, serde::Deserialize)]
pub(crate) struct Entry {
    pub(crate) index: u64,
    pub(crate) sha256: String,
}

/// A ballot, as the sidecar prints it: its round and its member.
pub(crate) type Ballot = String;

/// Everything on which the verdict is based.
#[derive(Debug, Clone, Default)]
pub(crate) struct Evidence {
    /// The acknowledged lines of the text. Lines may be equal, so only their indexes are checked.
    pub(crate) text: Vec<Acknowledged>,
    /// The acknowledged entries of the writers. Each of them is unique.
    pub(crate) writers: Vec<Acknowledged>,
    /// The digests of the writers' entries whose outcome is unknown.
    pub(crate) unknown: BTreeSet<String>,
    /// The log of every member, by pod, read while the member was cut off from its peers.
    pub(crate) logs: BTreeMap<String, Vec<Entry>>,
    /// Expected number of members.
    pub(crate) members: usize,
    /// The digest of the appended text.
    pub(crate) sha256_in: String,
    /// The digest that each pod calculated from its log.
    pub(crate) sha256_out: BTreeMap<String, String>,
    /// The leader's ballot before the partition.
    pub(crate) led_before_partition: Ballot,
    /// The ballots of the leaders that were elected during the partition.
    pub(crate) led_during_partition: Vec<Ballot>,
}

/// The result for the acknowledged entries, and the reasons if the run failed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Verdict {
    /// Acknowledged entries that every member's log contains as promised.
    pub(crate) found: usize,
    /// Acknowledged entries that are missing in some member's log.
    pub(crate) lost: usize,
    /// Entries that occur more than once in some member's log.
    pub(crate) duplicated: usize,
    /// Acknowledged entries that have another index in some member's log.
    pub(crate) reordered: usize,
    /// Entries whose last reported outcome is unknown, or for which none was reported. Writers append exactly
    /// once and retry until they know the outcome, so there must be none.
    pub(crate) unknown_outcome: usize,
    /// The reasons if the run failed; empty otherwise.
    pub(crate) failures: Vec<String>,
}

impl Verdict {
    /// Whether all checks passed.
    pub(crate) fn is_success(&self) -> bool {
        self.failures.is_empty()
    }
}

/// Evaluates a run.
pub(crate) fn verify(evidence: &Evidence) -> Verdict {
    let mut verdict = Verdict::default();
    let mut violations = Violations::default();
    for (pod, log) in &evidence.logs {
        check_contiguous(pod, log, &mut verdict.failures);
        let index = LogIndex::of(log);
        for entry in evidence.text.iter().chain(&evidence.writers) {
            violations.record(entry, index.presence(entry));
        }
    }
    let text: HashSet<u64> = evidence.text.iter().map(|entry| entry.index).collect();
    let duplicates_in = |log: &Vec<Entry>| -> BTreeSet<String> { duplicate_digests(log, &text) };
    let doubled: BTreeSet<String> = evidence.logs.values().flat_map(duplicates_in).collect();
    verdict.duplicated = doubled.len();
    verdict.lost = violations.lost.len();
    verdict.reordered = violations.reordered.difference(&violations.lost).count();
    let wrong: HashSet<&(u64, String)> = violations.lost.iter().chain(&violations.reordered).collect();
    let right = |entry: &&Acknowledged| {
        !wrong.contains(&(entry.index, entry.sha256.clone())) && !doubled.contains(&entry.sha256)
    };
    verdict.found = if evidence.logs.is_empty() {
        0
    } else {
        evidence.text.iter().filter(|entry| !wrong.contains(&(entry.index, entry.sha256.clone()))).count()
            + evidence.writers.iter().filter(right).count()
    };
    verdict.unknown_outcome = count_unknown_outcomes(evidence, &text);
    verdict.failures.extend(failure_reasons(evidence, &verdict));
    verdict
}

fn failure_reasons(evidence: &Evidence, verdict: &Verdict) -> Vec<String> {
    let mut reasons = Vec::new();
    let mut say = |wrong: bool, text: String| {
        if wrong {
            reasons.push(text);
        }
    };
    let (read, wanted) = (evidence.logs.len(), evidence.members);
    say(read != wanted || wanted == 0, format!("the logs of {read} members were read, not of {wanted}"));
    say(verdict.lost > 0, format!("{} acknowledged entries are lost", verdict.lost));
    say(verdict.duplicated > 0, format!("{} entries occur more than once", verdict.duplicated));
    say(verdict.reordered > 0, format!("{} entries are at the wrong index", verdict.reordered));
    say(
        count_duplicate_indexes(evidence) > 0,
        format!("{} indexes were returned twice", count_duplicate_indexes(evidence)),
    );
    let logs: Vec<&Vec<Entry>> = evidence.logs.values().collect();
    say(!are_logs_equal(&logs), "the members' logs differ where they overlap".into());
    let writers = evidence.writers.len();
    say(
        writers < MIN_ACKNOWLEDGED,
        format!("the writers had {writers} acknowledgements, fewer than {MIN_ACKNOWLEDGED}"),
    );
    say(verdict.unknown_outcome > 0, format!("{} outcomes stayed unknown", verdict.unknown_outcome));
    let other = evidence.led_during_partition.iter().any(|ballot| *ballot != evidence.led_before_partition);
    say(!other, "no other ballot led during the partition".into());
    let whole = !evidence.sha256_out.is_empty()
        && evidence.sha256_out.values().all(|digest| *digest == evidence.sha256_in);
    say(!whole, "the text that was read back is not the text that went in".into());
    reasons
}

/// The positions of the digests in a log.
struct LogIndex<'a> {
    at: HashMap<u64, &'a str>,
    of: HashMap<&'a str, u64>,
}

enum Presence {
    Right,
    Elsewhere,
    Missing,
}

impl<'a> LogIndex<'a> {
    fn of(log: &'a [Entry]) -> Self {
        LogIndex {
            at: log.iter().map(|entry| (entry.index, entry.sha256.as_str())).collect(),
            of: log.iter().map(|entry| (entry.sha256.as_str(), entry.index)).collect(),
        }
    }

    fn presence(&self, entry: &Acknowledged) -> Presence {
        if self.at.get(&entry.index) == Some(&entry.sha256.as_str()) {
            Presence::Right
        } else if self.of.contains_key(entry.sha256.as_str()) {
            Presence::Elsewhere
        } else {
            Presence::Missing
        }
    }
}

#[derive(Default)]
struct Violations {
    lost: HashSet<(u64, String)>,
    reordered: HashSet<(u64, String)>,
}

impl Violations {
    fn record(&mut self, entry: &Acknowledged, presence: Presence) {
        let violations = match presence {
            Presence::Right => return,
            Presence::Elsewhere => &mut self.reordered,
            Presence::Missing => &mut self.lost,
        };
        violations.insert((entry.index, entry.sha256.clone()));
    }
}

/// Checks that indexes have no gaps and begin at 1.
fn check_contiguous(pod: &str, log: &[Entry], failures: &mut Vec<String>) {
    if let Some((wanted, entry)) = (1..).zip(log).find(|(wanted, entry)| entry.index != *wanted) {
        failures.push(format!("the log of {pod} has index {} where {wanted} belongs", entry.index));
    }
}

/// The digests that occur more than once, except for those of the text.
fn duplicate_digests(log: &[Entry], text: &HashSet<u64>) -> BTreeSet<String> {
    let mut seen = HashSet::new();
    log.iter()
        .filter(|entry| !text.contains(&entry.index))
        .filter(|entry| !seen.insert(entry.sha256.as_str()))
        .map(|entry| entry.sha256.clone())
        .collect()
}

/// Entries with an unknown outcome: those that were reported as such, and those in a log without any report,
/// because the writer was killed first.
fn count_unknown_outcomes(evidence: &Evidence, text: &HashSet<u64>) -> usize {
    let reported: HashSet<&str> = evidence.writers.iter().map(|entry| entry.sha256.as_str()).collect();
    let mut unknown: HashSet<&str> = evidence.unknown.iter().map(String::as_str).collect();
    for entry in evidence.logs.values().flatten() {
        if !text.contains(&entry.index) && !reported.contains(entry.sha256.as_str()) {
            unknown.insert(&entry.sha256);
        }
    }
    unknown.len()
}

fn count_duplicate_indexes(evidence: &Evidence) -> usize {
    let mut seen = HashSet::new();
    evidence.text.iter().chain(&evidence.writers).filter(|entry| !seen.insert(entry.index)).count()
}

fn are_logs_equal(logs: &[&Vec<Entry>]) -> bool {
    logs.iter().all(|log| log.iter().zip(logs[0]).all(|(one, other)| one == other))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: u64 = 100;
    const WRITERS: u64 = 10_050;

    fn digest(index: u64) -> String {
        // Lines of a text repeat themselves; the entries of writers do not.
        if index <= TEXT { format!("text-{}", index % 7) } else { format!("entry-{index}") }
    }

    fn acknowledged(from: u64, to: u64) -> Vec<Acknowledged> {
        (from..=to).map(|index| Acknowledged { index, sha256: digest(index), at_ms: index }).collect()
    }

    fn passing_evidence() -> Evidence {
        let log: Vec<Entry> =
            (1..=TEXT + WRITERS).map(|index| Entry { index, sha256: digest(index) }).collect();
        Evidence {
            text: acknowledged(1, TEXT),
            writers: acknowledged(TEXT + 1, TEXT + WRITERS),
            logs: ["demo-0", "demo-1", "demo-2"].map(|pod| (pod.to_owned(), log.clone())).into(),
            members: 3,
            sha256_in: "in".into(),
            sha256_out: [("demo-1".to_owned(), "in".to_owned())].into(),
            led_before_partition: "4.a".into(),
            led_during_partition: vec!["5.b".into()],
            ..Evidence::default()
        }
    }

    /// Gives a log consecutive indexes, as a member would show it.
    fn renumber(log: &mut [Entry]) {
        for (index, entry) in (1..).zip(log) {
            entry.index = index;
        }
    }

    fn log(evidence: &mut Evidence) -> &mut Vec<Entry> {
        evidence.logs.get_mut("demo-1").unwrap()
    }

    #[test]
    fn valid_run_passes() {
        let verdict = verify(&passing_evidence());
        assert!(verdict.is_success(), "{:?}", verdict.failures);
        assert_eq!(verdict.found, (TEXT + WRITERS) as usize);
        assert_eq!(
            (verdict.lost, verdict.duplicated, verdict.reordered, verdict.unknown_outcome),
            (0, 0, 0, 0)
        );
    }

    #[test]
    fn one_entry_dropped_in_one_copy_fails() {
        for target in [0, 50, TEXT as usize, 5_000] {
            let mut evidence = passing_evidence();
            log(&mut evidence).remove(target);
            assert!(!verify(&evidence).is_success(), "a hole at {target}");
            renumber(log(&mut evidence));
            let verdict = verify(&evidence);
            assert!(!verdict.is_success(), "closed up at {target}");
            assert!(verdict.lost + verdict.reordered > 0);
            assert!(verdict.found < (TEXT + WRITERS) as usize);
        }
    }

    #[test]
    fn the_last_entry_dropped_is_lost() {
        let mut evidence = passing_evidence();
        log(&mut evidence).pop();
        let verdict = verify(&evidence);
        assert_eq!((verdict.lost, verdict.reordered), (1, 0));
        assert!(!verdict.is_success());
    }

    #[test]
    fn one_entry_doubled_in_one_copy_fails() {
        let last = (TEXT + WRITERS) as usize - 1;
        for (from, to) in [(5_000, 5_001), (5_000, last + 1), (last, last + 1)] {
            let mut evidence = passing_evidence();
            let again = log(&mut evidence)[from].clone();
            log(&mut evidence).insert(to, again);
            renumber(log(&mut evidence));
            let verdict = verify(&evidence);
            assert_eq!(verdict.duplicated, 1, "{from} again at {to}");
            assert!(!verdict.is_success());
        }
    }

    #[test]
    fn one_line_of_the_text_doubled_fails() {
        let mut evidence = passing_evidence();
        let again = log(&mut evidence)[3].clone();
        log(&mut evidence).insert(4, again);
        renumber(log(&mut evidence));
        assert!(!verify(&evidence).is_success());
    }

    #[test]
    fn two_entries_swapped_in_one_copy_fail() {
        for (one, other) in [(5_000, 5_001), (200, 9_000), (3, 4)] {
            let mut evidence = passing_evidence();
            log(&mut evidence).swap(one, other);
            renumber(log(&mut evidence));
            let verdict = verify(&evidence);
            assert_eq!(verdict.reordered, 2, "{one} and {other}");
            assert!(!verdict.is_success());
        }
    }

    #[test]
    fn an_entry_with_another_content_fails() {
        let mut evidence = passing_evidence();
        log(&mut evidence)[5_000].sha256 = "other".into();
        let verdict = verify(&evidence);
        assert_eq!(verdict.lost, 1);
        assert!(!verdict.is_success());
    }

    #[test]
    fn logs_that_differ_where_nothing_was_acknowledged_fail() {
        let mut evidence = passing_evidence();
        evidence.unknown = ["maybe".to_owned(), "perhaps".to_owned()].into();
        for (pod, tail) in [("demo-0", "maybe"), ("demo-1", "perhaps")] {
            let log = evidence.logs.get_mut(pod).unwrap();
            log.push(Entry { index: TEXT + WRITERS + 1, sha256: tail.into() });
        }
        let verdict = verify(&evidence);
        assert_eq!(verdict.unknown_outcome, 2);
        assert!(verdict.failures.iter().any(|reason| reason.contains("differ")), "{:?}", verdict.failures);
    }

    #[test]
    fn a_member_whose_log_was_not_read_fails() {
        let mut evidence = passing_evidence();
        evidence.logs.remove("demo-2");
        assert!(!verify(&evidence).is_success());
        evidence.logs.clear();
        let verdict = verify(&evidence);
        assert_eq!(verdict.found, 0);
        assert!(!verdict.is_success());
    }

    #[test]
    fn too_few_acknowledgements_fail() {
        let mut evidence = passing_evidence();
        evidence.writers.truncate(MIN_ACKNOWLEDGED - 1);
        assert!(!verify(&evidence).is_success());
    }

    #[test]
    fn unknown_outcomes_are_counted_once_and_fail() {
        let mut evidence = passing_evidence();
        // One entry was reported and is in the logs. Another is only in the logs, without a report.
        evidence.unknown = ["reported".to_owned()].into();
        for log in evidence.logs.values_mut() {
            log.push(Entry { index: TEXT + WRITERS + 1, sha256: "reported".into() });
            log.push(Entry { index: TEXT + WRITERS + 2, sha256: "killed".into() });
        }
        let verdict = verify(&evidence);
        assert_eq!(verdict.unknown_outcome, 2);
        assert_eq!(verdict.failures, ["2 outcomes stayed unknown"]);
        let mut evidence = passing_evidence();
        evidence.unknown = ["in no log".to_owned()].into();
        assert!(!verify(&evidence).is_success());
    }

    #[test]
    fn an_index_returned_to_two_writers_fails() {
        let mut evidence = passing_evidence();
        evidence.writers[10].index = evidence.writers[11].index;
        assert!(!verify(&evidence).is_success());
    }

    #[test]
    fn a_partition_without_another_leader_fails() {
        let mut evidence = passing_evidence();
        evidence.led_during_partition = vec![evidence.led_before_partition.clone()];
        assert!(!verify(&evidence).is_success());
        evidence.led_during_partition.clear();
        assert!(!verify(&evidence).is_success());
    }

    #[test]
    fn changed_text_digest_fails() {
        let mut evidence = passing_evidence();
        evidence.sha256_out.insert("demo-2".into(), "other".into());
        assert!(!verify(&evidence).is_success());
        evidence.sha256_out.clear();
        assert!(!verify(&evidence).is_success());
    }
}

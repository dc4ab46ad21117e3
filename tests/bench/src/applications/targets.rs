//! The targets, compared with the results.

use super::plan;
use super::plan::System::{self, Baseline, Postgres, Synod};
use super::results::{Field, Measurement, Results};
use super::tables::{cell, cell_with_range, markdown, turns};
use crate::figure::Bound::{self, AtLeast, AtMost};
use crate::figure::Figure;

/// What a member may use beyond its budget, in MiB.
const MEMORY_OVERHEAD: u64 = 100;

/// What a row is divided by.
#[derive(Clone, Copy)]
enum Reference {
    /// PostgreSQL's rate in the same row.
    Postgres,
    /// The same figure of the baseline, with its name.
    Baseline(&'static str, Field),
    /// PostgreSQL's median latency in the row with this id.
    Latency(&'static str),
    /// The same system's rate in the row with this id.
    Own(&'static str),
    /// The rate during the seals of a turn is divided by that between them.
    BetweenSeals,
}

const RATE: Reference = Reference::Baseline("rate", Measurement::rate);
const LEADER_CPU: Reference = Reference::Baseline("the leader's CPU time", Measurement::leader_us);
const P50: Reference = Reference::Baseline("p50", Measurement::p50);
const MEMORY: Reference = Reference::Baseline("peak memory", |turn| turn.peak_mib);

type Target = (&'static str, Reference, Option<Bound>);

/// Those of the page of results.
const PUBLISHED: &[Target] = &[
    ("appends/many", RATE, Some(AtLeast(1.7))),
    ("appends/plain", RATE, Some(AtLeast(1.7))),
    ("appends/many", LEADER_CPU, Some(AtMost(0.55))),
    ("appends/plain", LEADER_CPU, Some(AtMost(0.55))),
    ("appends/many", Reference::BetweenSeals, Some(AtLeast(0.75))),
    ("timeline/appends", Reference::BetweenSeals, Some(AtLeast(0.75))),
    ("commands/cached", Reference::Postgres, Some(AtLeast(3.0))),
    ("commands/many", Reference::Postgres, Some(AtLeast(1.7))),
    ("commands/separate", Reference::Postgres, Some(AtLeast(1.0))),
    ("commands/lone", P50, Some(AtMost(1.0))),
    ("commands/loads", RATE, Some(AtLeast(1.0))),
    ("commands/scan", RATE, Some(AtLeast(1.0))),
    ("appends/many", MEMORY, Some(AtMost(1.0))),
    ("commands/loads", MEMORY, Some(AtMost(1.0))),
];

const OTHERS: &[Target] = &[
    ("cloud/many", Reference::Postgres, Some(AtLeast(2.5))),
    ("cold/many", Reference::Postgres, Some(AtLeast(1.2))),
    ("commands/remembered", Reference::Latency("commands/lone"), Some(AtMost(1.0))),
    ("commands/remembered", Reference::Latency("commands/remembered"), None),
    ("commands/lone", Reference::Latency("commands/lone"), None),
    ("cloud/remembered", Reference::Latency("cloud/lone"), Some(AtMost(0.7))),
    ("cloud/remembered", Reference::Latency("cloud/remembered"), None),
    ("cloud/lone", Reference::Latency("cloud/lone"), None),
    ("commands/hot-64", Reference::Own("commands/hot-1"), Some(AtLeast(1.0))),
    ("commands/snapshots-64", Reference::Own("commands/snapshots-1"), None),
    ("files/keyed-many", Reference::Own("files/keyed-few"), Some(AtLeast(0.7))),
    ("files/loads-many", Reference::Own("files/loads-few"), Some(AtLeast(0.7))),
    ("files/new-many", Reference::Own("files/new-few"), Some(AtLeast(0.7))),
    ("commands/python-64", Reference::Own("commands/python-1"), Some(AtLeast(4.0))),
];

impl Reference {
    /// Its description, and a system's ratio to it in each round.
    fn compare(self, results: &Results, id: &'static str, system: System) -> (String, Vec<f64>) {
        let rates = |divisor| results.ratios((id, system), divisor, Measurement::rate);
        match self {
            Reference::Postgres => ("rate, times PostgreSQL's".to_owned(), rates((id, Postgres))),
            Reference::Baseline(name, field) => {
                (format!("{name}, times the baseline's"), results.ratios((id, system), (id, Baseline), field))
            }
            Reference::Latency(row) => {
                let state = if row.ends_with("/remembered") { " with remembered state" } else { "" };
                let ratios = results.ratios((id, system), (row, Postgres), Measurement::p50);
                (format!("p50, times PostgreSQL's{state}"), ratios)
            }
            Reference::Own(row) => (format!("times {}", plan::title(row)), rates((row, system))),
            Reference::BetweenSeals => {
                let turns = results.turns(id, system).into_iter();
                let ratios = turns.filter_map(|turn| turn.load.timeline.seal_ratio());
                ("rate during seals, times that between them".to_owned(), ratios.collect())
            }
        }
    }
}

/// A target with its results.
struct Line {
    figure: Figure,
    turns: String,
    baseline: Vec<f64>,
}

fn evaluate(results: &Results, targets: &[Target]) -> Vec<Line> {
    let line = |(id, reference, bound): &Target| {
        let (metric, ratios) = reference.compare(results, id, Synod);
        Line {
            figure: Figure::new(plan::title(id), &metric, *bound, ratios),
            turns: turns(results, id),
            baseline: reference.compare(results, id, Baseline).1,
        }
    };
    targets.iter().map(line).collect()
}

/// The largest memory of a member, for each budget.
fn memory(results: &Results) -> Vec<Line> {
    let mut by_budget = std::collections::BTreeMap::<u64, Vec<&str>>::new();
    for work in plan::workloads() {
        if let Some(row) = results.rows.get(work.id) {
            by_budget.entry(work.data.budget(&row.sizes)).or_default().push(work.id);
        }
    }
    let mut lines = Vec::new();
    for (budget, ids) in by_budget {
        let largest = |system| {
            let peaks = ids.iter().flat_map(|id| results.values(id, system, |turn| turn.peak_mib));
            Vec::from_iter(peaks.reduce(f64::max))
        };
        let (work, bound) =
            (format!("all with a budget of {budget} MiB"), AtMost((budget + MEMORY_OVERHEAD) as f64));
        let figure = Figure::new(&work, "a member's peak memory in MiB", Some(bound), largest(Synod));
        lines.push(Line { figure, turns: String::new(), baseline: largest(Baseline) });
    }
    lines
}

fn table(lines: impl IntoIterator<Item = Line>) -> String {
    let row = |Line { figure, turns, baseline }| {
        let (target, verdict) = (figure.describe_target(), figure.verdict().to_owned());
        vec![
            figure.work,
            figure.metric,
            turns,
            target,
            cell(&baseline),
            cell_with_range(&figure.values),
            verdict,
        ]
    };
    markdown("work|figure|turns|target|baseline|measured|", &Vec::from_iter(lines.into_iter().map(row)))
}

/// The targets of the page of results, whether or not they were measured.
pub(crate) fn published(results: &Results) -> String {
    table(evaluate(results, PUBLISHED).into_iter().chain(memory(results)))
}

/// Those of them that were missed or not measured.
pub(crate) fn missed(results: &Results) -> String {
    let lines = evaluate(results, PUBLISHED).into_iter().chain(memory(results));
    table(lines.filter(|line| line.figure.is_met() != Some(true)))
}

/// All targets that have results.
pub(super) fn measured(results: &Results) -> String {
    let lines = evaluate(results, &[PUBLISHED, OTHERS].concat()).into_iter().chain(memory(results));
    table(lines.filter(|line| !line.figure.values.is_empty()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn targets_of(turns: &[(System, usize, f64)]) -> String {
        let mut results = Results::default();
        for (system, round, rate) in turns.iter().copied() {
            let turn = Measurement { system, round, ..Measurement::with_rate(rate) };
            results.row_mut("commands/cached").measurements.push(turn);
        }
        measured(&results)
    }

    #[test]
    fn a_target_is_the_median_of_the_ratios_within_rounds() {
        // The ratio of the medians would be 3, and meet the target.
        let synod = [(Synod, 0, 10.0), (Synod, 1, 30.0), (Synod, 2, 40.0)];
        let table =
            targets_of(&[synod, [(Postgres, 0, 5.0), (Postgres, 1, 20.0), (Postgres, 2, 10.0)]].concat());
        assert!(table.contains("≥ 3 | 2.00 (1.50 to 4.00) | **missed**"), "{table}");
    }

    #[test]
    fn a_failed_turn_does_not_shift_the_rounds() {
        let table = targets_of(&[(Synod, 0, 10.0), (Synod, 1, 30.0), (Postgres, 1, 10.0)]);
        assert!(table.contains("≥ 3 | 3.00 | met"), "{table}");
    }

    #[test]
    fn the_run_for_the_page_measures_both_sides_of_its_targets() {
        let mut results = Results::default();
        for work in plan::workloads() {
            for system in work.published_systems().iter().copied() {
                let (each_server_us, peak_mib) = (vec![1.0], 1.0);
                let turn = Measurement { system, each_server_us, peak_mib, ..Measurement::with_rate(1.0) };
                results.row_mut(work.id).measurements.push(turn);
            }
        }
        // These turns have no seals.
        for line in published(&results).lines() {
            assert_eq!(line.contains("not measured"), line.contains("during seals"), "{line}");
        }
        assert!(missed(&results).contains("the leader's CPU time") && !missed(&results).contains("p50"));
    }
}

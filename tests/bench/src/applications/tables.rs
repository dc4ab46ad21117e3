//! The results as tables in Markdown, and the targets.

use super::data::DataSet;
use super::plan::System::{self, Baseline, Kafka, Postgres, Synod};
use super::plan::{self, PARTS};
use super::results::{Field, Measurement, Results, Row};
use crate::figure::Bound::{self, AtLeast, AtMost};
use crate::figure::{Figure, median};

/// What a member may use beyond its budget, in MiB.
const MEMORY_OVERHEAD: u64 = 100;

/// What a row is divided by.
#[derive(Clone, Copy)]
enum Reference {
    /// Another system's rate in the same row.
    Peer(System),
    /// PostgreSQL's median latency in the row with this id.
    Latency(&'static str),
    /// The same system's rate in the row with this id.
    Own(&'static str),
    /// The baseline's rate of plain appends, or Synod's own without a baseline.
    Plain,
}

const TARGETS: &[(&str, Reference, Option<Bound>)] = &[
    ("commands/many", Reference::Peer(Postgres), Some(AtLeast(1.7))),
    ("commands/cached", Reference::Peer(Postgres), Some(AtLeast(3.0))),
    ("cloud/many", Reference::Peer(Postgres), Some(AtLeast(2.5))),
    ("cold/many", Reference::Peer(Postgres), Some(AtLeast(1.2))),
    ("commands/separate", Reference::Peer(Postgres), Some(AtLeast(1.0))),
    ("commands/remembered", Reference::Latency("commands/lone"), Some(AtMost(1.0))),
    ("commands/remembered", Reference::Latency("commands/remembered"), None),
    ("commands/lone", Reference::Latency("commands/lone"), None),
    ("cloud/remembered", Reference::Latency("cloud/lone"), Some(AtMost(0.7))),
    ("cloud/remembered", Reference::Latency("cloud/remembered"), None),
    ("cloud/lone", Reference::Latency("cloud/lone"), None),
    ("appends/many", Reference::Plain, Some(AtLeast(0.9))),
    ("appends/conditional", Reference::Plain, Some(AtLeast(0.5))),
    ("appends/keyed", Reference::Plain, Some(AtLeast(0.5))),
    ("appends/plain", Reference::Peer(Kafka), Some(AtLeast(1.0))),
    ("appends/plain-batches", Reference::Peer(Kafka), Some(AtLeast(0.8))),
    ("appends/plain-scan", Reference::Peer(Kafka), Some(AtLeast(0.6))),
    ("appends/lone", Reference::Peer(Kafka), None),
    ("appends/many", Reference::Peer(Kafka), None),
    ("appends/batches", Reference::Peer(Kafka), None),
    ("appends/scan", Reference::Peer(Kafka), None),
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
            Reference::Peer(peer) => {
                (format!("times {}{}", peer.name(), results.mark(id, peer)), rates((id, peer)))
            }
            Reference::Latency(row) => {
                let state = if row.ends_with("/remembered") { " with remembered state" } else { "" };
                let ratios = results.ratios((id, system), (row, Postgres), Measurement::p50);
                (format!("p50, times PostgreSQL's{state}"), ratios)
            }
            Reference::Own(row) => (format!("times {}", plan::title(row)), rates((row, system))),
            Reference::Plain if results.turns("appends/plain", Baseline).is_empty() => {
                ("times plain appends".to_owned(), rates(("appends/plain", system)))
            }
            Reference::Plain => {
                ("times the baseline's plain appends".to_owned(), rates(("appends/plain", Baseline)))
            }
        }
    }
}

fn thousands(value: u64) -> String {
    match value {
        ..1_000 => value.to_string(),
        _ => format!("{},{:03}", thousands(value / 1_000), value % 1_000),
    }
}

/// Rounds to three digits and at most two decimals.
fn number(value: f64) -> String {
    if value < 10.0 || !value.is_finite() {
        return format!("{value:.2}");
    }
    if value < 100.0 {
        return format!("{value:.1}");
    }
    let unit = 10_f64.powf(value.log10().floor() - 2.0);
    thousands(((value / unit).round() * unit) as u64)
}

/// The smallest and the largest value.
pub(crate) fn range(values: &[f64]) -> (f64, f64) {
    (values.iter().copied().fold(f64::INFINITY, f64::min), values.iter().copied().fold(0.0, f64::max))
}

/// The median; empty if nothing was measured.
pub(crate) fn cell(values: &[f64]) -> String {
    if values.iter().all(|value| *value == 0.0) { String::new() } else { number(median(values.to_vec())) }
}

fn cell_with_range(values: &[f64]) -> String {
    let (low, high) = range(values);
    match values {
        [] => "not measured".to_owned(),
        [only] => number(*only),
        _ => format!("{} ({} to {})", number(median(values.to_vec())), number(low), number(high)),
    }
}

/// A table without its empty columns. `headings` are separated by `|`.
fn markdown(headings: &str, rows: &[Vec<String>]) -> String {
    let mut lines = vec![String::new(); rows.len() + 2];
    for (column, heading) in headings.split('|').enumerate() {
        if rows.iter().all(|row| row[column].is_empty()) {
            continue;
        }
        let cells = [heading, "---"].into_iter().chain(rows.iter().map(|row| row[column].as_str()));
        for (line, cell) in lines.iter_mut().zip(cells) {
            *line += &format!("| {cell} ");
        }
    }
    if rows.is_empty() { String::new() } else { lines.join("|\n") + "|\n" }
}

fn target_row(figure: Figure, baseline: &[f64]) -> Vec<String> {
    let (target, verdict) = (figure.describe_target(), figure.verdict().to_owned());
    vec![figure.work, figure.metric, target, cell(baseline), cell_with_range(&figure.values), verdict]
}

pub(crate) fn targets(results: &Results) -> String {
    let mut rows = Vec::new();
    for (id, reference, bound) in TARGETS {
        let (metric, ratios) = reference.compare(results, id, Synod);
        let (_, baseline) = reference.compare(results, id, Baseline);
        rows.push(target_row(Figure::new(plan::title(id), &metric, *bound, ratios), &baseline));
    }
    let mut by_budget = std::collections::BTreeMap::<u64, Vec<&str>>::new();
    for work in plan::workloads() {
        if let Some(row) = results.rows.get(work.id) {
            by_budget.entry(work.data.budget(&row.sizes)).or_default().push(work.id);
        }
    }
    for (budget, ids) in by_budget {
        let work = format!("all with a budget of {budget} MiB");
        let mut add = |metric, bound, field: Field| {
            let largest = |system| {
                Vec::from_iter(ids.iter().flat_map(|id| results.values(id, system, field)).reduce(f64::max))
            };
            rows.push(target_row(Figure::new(&work, metric, bound, largest(Synod)), &largest(Baseline)));
        };
        add("a member's peak memory in MiB", Some(AtMost((budget + MEMORY_OVERHEAD) as f64)), |turn| {
            turn.peak_mib
        });
        add("a new, idle member's memory in MiB", None, |turn| turn.idle_mib);
    }
    markdown("work|figure|target|baseline|measured|", &rows)
}

fn detail_row(results: &Results, id: &'static str, system: System) -> Option<Vec<String>> {
    let turns = results.turns(id, system);
    let last = turns.last()?;
    let middle = |field: Field| cell(&results.values(id, system, field));
    let count =
        |count: u64| if matches!(system, Synod | Baseline) { count.to_string() } else { String::new() };
    Some(vec![
        plan::title(id).to_owned(),
        format!("{}{}", system.name(), results.mark(id, system)),
        cell_with_range(&results.values(id, system, Measurement::rate)),
        middle(Measurement::p50),
        middle(|turn| turn.load.p99_ms),
        middle(|turn| turn.client_us),
        middle(|turn| turn.servers_us),
        middle(Measurement::busiest_server_us),
        cell(&[last.peak_mib]),
        count(turns.iter().map(|turn| u64::from(turn.seals)).sum()),
        count(last.files),
        middle(|turn| turn.load.stream_length),
        middle(|turn| turn.compiler_load * 100.0),
        last.tuning.trim_start_matches('-').to_owned(),
    ])
}

/// The sizes with which a workload was measured, and the machine's disk and network.
fn describe(work: &plan::Workload, row: &Row) -> String {
    let sizes = &row.sizes;
    let more = match work.data {
        DataSet::Streams | DataSet::CachedStreams | DataSet::ColdStreams => {
            format!("; a seal every {} MiB", sizes.seal)
        }
        DataSet::Log => format!("; a scan reads {} entries", thousands(sizes.scan_entries)),
        _ => String::new(),
    };
    format!(
        "{} rounds of {} s; {} streams; a budget of {} MiB{more}. A sync takes {} ms, and a round trip {} ms.",
        sizes.rounds,
        sizes.seconds,
        thousands(work.data.streams(sizes)),
        work.data.budget(sizes),
        cell(&Vec::from_iter(row.probes.iter().map(|probe| probe.sync_ms))),
        cell(&Vec::from_iter(row.probes.iter().map(|probe| probe.round_trip_ms))),
    )
}

/// A section for each part. It has several tables if its rows were measured in several runs.
pub(crate) fn details(results: &Results) -> String {
    const HEADINGS: &str = "work|system|a second|p50 ms|p99 ms|client µs|servers µs|busiest server µs|peak MiB|seals|files|stream length|JIT %|tuning";
    let mut text = String::new();
    for part in PARTS {
        let measured =
            Vec::from_iter(part.workloads.iter().filter_map(|work| Some((work, results.rows.get(work.id)?))));
        if !measured.is_empty() {
            text += &format!("## `{}`\n\n", part.name);
        }
        for run in measured.chunk_by(|one, next| describe(one.0, one.1) == describe(next.0, next.1)) {
            let (mut rows, mut foreign) = (Vec::new(), Vec::new());
            for (work, row) in run {
                rows.extend(work.systems.iter().filter_map(|system| detail_row(results, work.id, *system)));
                foreign.extend(row.measurements.iter().map(|turn| turn.foreign_load * 100.0));
            }
            let (most, usual) = (range(&foreign).1, median(foreign));
            text += &describe(run[0].0, run[0].1);
            text += &format!(
                " Other load took {usual:.0}% of the machine in the median, and at most {most:.0}%."
            );
            text += &format!("\n\n{}\n", markdown(HEADINGS, &rows));
        }
    }
    text
}

/// A table for each row that was sampled.
pub(super) fn stages(results: &Results) -> String {
    let mut text = String::new();
    for work in plan::workloads() {
        let Some(row) = results.rows.get(work.id).filter(|row| !row.stages.is_empty()) else { continue };
        let line = |name: &str, leader, follower| vec![name.to_owned(), number(leader), number(follower)];
        let mut rows =
            Vec::from_iter(row.stages.iter().map(|time| line(&time.stage, time.leader_us, time.follower_us)));
        let leader = row.stages.iter().map(|time| time.leader_us).sum();
        let follower = row.stages.iter().map(|time| time.follower_us).sum();
        rows.push(line("**member**", leader, follower));
        text +=
            &format!("## Stages of {}\n\n{}\n", work.title, markdown("stage|leader µs|follower µs", &rows));
    }
    text
}

/// What the cloud profile did to a lone client of each system.
pub(crate) fn cloud_evidence(results: &Results) -> String {
    let mut rows = Vec::new();
    for (work, local, cloud) in
        [("a command", "commands/lone", "cloud/lone"), ("an append", "appends/lone", "cloud/append")]
    {
        for system in System::PUBLISHED.into_iter().filter(|system| !results.turns(cloud, *system).is_empty())
        {
            rows.push(vec![
                format!("{work}: {}{}", system.name(), results.mark(cloud, system)),
                cell(&results.values(local, system, Measurement::p50)),
                cell(&results.values(cloud, system, Measurement::p50)),
                cell(&results.values(cloud, system, |turn| turn.delayed_syncs)),
                cell(&results.values(cloud, system, |turn| turn.delayed_messages)),
            ]);
        }
    }
    markdown("|local, ms|cloud, ms|delayed syncs|delayed messages", &rows)
}

/// The table of the project's README.
pub(crate) fn summary(results: &Results) -> String {
    let mut rows = Vec::new();
    for id in [
        "commands/lone",
        "commands/remembered",
        "commands/many",
        "commands/separate",
        "appends/lone",
        "appends/many",
        "appends/conditional",
    ] {
        let mut row = vec![plan::title(id).to_owned()];
        row.extend(System::PUBLISHED.map(|system| cell(&results.values(id, system, Measurement::rate))));
        rows.push(row);
    }
    let headings =
        System::PUBLISHED.map(|system| format!("{}{}", system.name(), results.mark("appends/many", system)));
    markdown(&format!("a second|{}", headings.join("|")), &rows)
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
        targets(&results)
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
    fn a_complete_run_has_a_figure_for_every_target() {
        let mut results = Results::default();
        assert!(targets(&results).contains("not measured"));
        for work in plan::workloads() {
            let turn = |system: &System| Measurement { system: *system, ..Measurement::with_rate(1.0) };
            results.row_mut(work.id).measurements.extend(work.systems.iter().map(turn));
        }
        assert!(!targets(&results).contains("not measured"));
    }
}

//! The results as tables in Markdown.

use super::data::STREAM_LENGTH;
use super::plan::System::{self, Baseline, Synod};
use super::plan::{self, Load, Workload};
use super::results::{Field, Measurement, Results};
use crate::figure::median;

pub(crate) fn thousands(value: u64) -> String {
    match value {
        ..1_000 => value.to_string(),
        _ => format!("{},{:03}", thousands(value / 1_000), value % 1_000),
    }
}

/// Rounds to three digits and at most two decimals.
pub(crate) fn number(value: f64) -> String {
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

pub(super) fn cell_with_range(values: &[f64]) -> String {
    let (low, high) = range(values);
    match values {
        [] => "not measured".to_owned(),
        [only] => number(*only),
        _ => format!("{} ({} to {})", number(median(values.to_vec())), number(low), number(high)),
    }
}

/// A table without its empty columns. `headings` are separated by `|`.
pub(crate) fn markdown(headings: &str, rows: &[Vec<String>]) -> String {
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

/// The number and length of Synod's turns in a row, which the other systems have too.
pub(crate) fn turns(results: &Results, id: &str) -> String {
    let turns = results.turns(id, Synod);
    let Some(turn) = turns.first() else { return String::new() };
    let is_scan =
        |work: &Workload| work.id == id && matches!(work.load, Load::Scan { .. } | Load::ScanStreams);
    if plan::workloads().any(is_scan) {
        return format!("{} × {} entries", turns.len(), thousands(turn.load.operations));
    }
    format!("{} × {} s", turns.len(), turn.seconds)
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
        self::turns(results, id),
        cell_with_range(&results.values(id, system, Measurement::rate)),
        middle(Measurement::p50),
        middle(|turn| turn.load.p99_ms),
        middle(|turn| turn.client_us),
        middle(|turn| turn.servers_us),
        middle(Measurement::busiest_server_us),
        cell(&[last.peak_mib]),
        count(turns.iter().map(|turn| u64::from(turn.seals)).sum()),
        middle(|turn| turn.load.stream_length),
        last.tuning.trim_start_matches('-').to_owned(),
    ])
}

/// A line for each row and system.
pub(crate) fn details(results: &Results) -> String {
    const HEADINGS: &str = "work|system|turns|a second|p50 ms|p99 ms|client µs|servers µs|busiest server µs|peak MiB|seals|stream length|tuning";
    let mut rows = Vec::new();
    for work in plan::workloads() {
        rows.extend(work.systems.iter().filter_map(|system| detail_row(results, work.id, *system)));
    }
    markdown(HEADINGS, &rows)
}

/// The sizes of the data, and the state of the machine.
pub(crate) fn conditions(results: &Results) -> String {
    let rows = || results.rows.values();
    let sizes = std::collections::BTreeSet::from_iter(rows().map(|row| {
        let (streams, budget, seal) = (thousands(row.sizes.streams), row.sizes.budget, row.sizes.seal);
        format!("{streams} streams, which start with {STREAM_LENGTH} entries for commands; a budget of {budget} MiB; a seal every {seal} MiB")
    }));
    let probes = Vec::from_iter(rows().flat_map(|row| &row.probes));
    let foreign =
        Vec::from_iter(rows().flat_map(|row| &row.measurements).map(|turn| turn.foreign_load * 100.0));
    let mut text = format!(
        "The run had {}. A sync took {} ms, and a round trip {} ms. Other load took {:.0}% of the machine in the median turn, and at most {:.0}%.",
        Vec::from_iter(sizes).join("; in other rows, "),
        cell(&Vec::from_iter(probes.iter().map(|probe| probe.sync_ms))),
        cell(&Vec::from_iter(probes.iter().map(|probe| probe.round_trip_ms))),
        median(foreign.clone()),
        range(&foreign).1,
    );
    if rows().any(|row| row.has_autogroups) {
        text += " **The scheduler's autogroups were on, which favours PostgreSQL.**";
    }
    text
}

/// The rates of all systems, for the project's README and the page of results.
pub(crate) fn summary(results: &Results) -> String {
    const ROWS: [&str; 7] = [
        "commands/lone",
        "commands/many",
        "commands/cached",
        "commands/separate",
        "comparison/lone",
        "comparison/many",
        "timeline/appends",
    ];
    let mut rows = Vec::new();
    for id in ROWS {
        let mut row = vec![plan::title(id).to_owned(), turns(results, id)];
        row.extend(System::COMPARED.map(|system| cell(&results.values(id, system, Measurement::rate))));
        rows.push(row);
    }
    let headings = System::COMPARED
        .map(|system| format!("{}{}", system.name(), results.mark("comparison/many", system)));
    let table = markdown(&format!("a second|turns|{}", headings.join("|")), &rows);
    match results.rows.get("comparison/many") {
        Some(row) if !row.is_kafka_warm => {
            format!(
                "{table}\n† Kafka's warm-up was ended after {} s, so it may get faster.\n",
                row.kafka_warm_up_seconds
            )
        }
        _ => table,
    }
}

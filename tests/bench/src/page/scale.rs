//! Writes docs/benchmarks/scale.md: how costs grow, and what that says about larger machines.

use super::svg::{Axis, Line, chart};
use super::{FOLDER, replace_results};
use crate::report::Report;
use crate::scale::{Dimension, Point, SoakSample, measurement_name};
use std::fmt::Write;
use std::fs;
use std::path::Path;

/// Each dimension, its unit, and its colour in the plots.
const SWEEPS: [(Dimension, &str, &str); 6] = [
    (Dimension::Clients, "clients", "#b3123f"),
    (Dimension::Sizes, "bytes an entry", "#3273a8"),
    (Dimension::Members, "members", "#777777"),
    (Dimension::Entries, "entries in the log", "#4a8f3c"),
    (Dimension::Subscribers, "subscribers", "#d98200"),
    (Dimension::Keys, "keys remembered", "#7a4fa3"),
];

/// A machine of the model. Each member has one of its own, and the application runs beside the leader.
struct Machine {
    cores: f64,
    /// Bytes a second.
    network: f64,
    /// Bytes a second.
    disk: f64,
}

const MACHINE: Machine = Machine { cores: 8.0, network: 25e9 / 8.0, disk: 1e9 };
/// The part of the leader's CPU time that a single thread must spend: the core, which decides one message after the
/// other (docs/benchmarks/log.md has the profile).
const SERIAL_FRACTION: f64 = 0.2;
/// Bytes that go over the network with each entry, beside its own.
const FRAME_OVERHEAD_BYTES: f64 = 40.0;

fn points(report: &Report, dimension: Dimension) -> Vec<Point> {
    let found = report.others.get(&measurement_name(dimension));
    found.and_then(|value| serde_json::from_value(value.clone()).ok()).unwrap_or_default()
}

fn format_number(value: f64) -> String {
    if value >= 100.0 { format!("{value:.0}") } else { format!("{value:.2}") }
}

fn table(unit: &str, points: &[Point]) -> Result<String, std::fmt::Error> {
    let starts = points.iter().any(|point| point.start_s.is_some());
    let given = points.iter().any(|point| point.given_per_second.is_some());
    let last = match (starts, given) {
        (true, _) => " s to read after a kill |",
        (_, true) => " entries delivered a second |",
        _ => "",
    };
    let mut text = format!(
        "| {unit} | appended a second | p50 ms | p99 ms | us client / leader / follower | written an entry | MiB |{last}\n\
         |---|---|---|---|---|---|---|{}\n",
        if last.is_empty() { "" } else { "---|" }
    );
    for point in points {
        let Point { at, per_second, p50_ms, p99_ms, client_us, leader_us, follower_us, .. } = point;
        let latency = |ms: &f64| if *ms > 0.0 { format_number(*ms) } else { String::new() };
        write!(
            text,
            "| {at} | {per_second:.0} | {} | {} | {client_us:.0} / {leader_us:.0} / {follower_us:.0} | {:.0} | {:.0} |",
            latency(p50_ms),
            latency(p99_ms),
            point.written,
            point.resident_mib
        )?;
        match (point.start_s, point.given_per_second) {
            (Some(seconds), _) => writeln!(text, " {seconds:.2} |")?,
            (_, Some(given)) => writeln!(text, " {given:.0} |")?,
            _ => writeln!(text)?,
        }
    }
    Ok(text)
}

/// Entries a second that each part of the three machines allows, lowest first.
fn throughput_bounds(point: &Point, machine: &Machine) -> Vec<(f64, &'static str)> {
    let core = 1e6;
    let mut all = vec![
        (machine.cores * core / (point.leader_us + point.client_us), "the leader's cores"),
        (core / (point.leader_us * SERIAL_FRACTION), "the core's one thread"),
        (machine.network / (2.0 * (point.at + FRAME_OVERHEAD_BYTES)), "the leader's network"),
        (machine.disk / point.written.max(1.0), "the disk"),
    ];
    all.sort_by(|one, other| one.0.total_cmp(&other.0));
    all
}

/// The model's estimate for this machine, beside the measured rate, and for three larger machines.
fn model_table(sizes: &[Point]) -> Result<String, std::fmt::Error> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from) as f64;
    let mut text = String::from(
        "| bytes an entry | here, by the model | here, measured | three machines | bound by |\n|---|---|---|---|---|\n",
    );
    for point in sizes {
        let here = cores * 1e6 / (point.client_us + point.leader_us + 2.0 * point.follower_us);
        let Some((most, bound)) = throughput_bounds(point, &MACHINE).into_iter().next() else { continue };
        writeln!(text, "| {} | {here:.0} | {:.0} | {most:.0} | {bound} |", point.at, point.per_second)?;
    }
    Ok(text)
}

fn plot(
    report: &Report,
    title: &str,
    y_axis: &'static str,
    value: fn(&Point) -> f64,
) -> anyhow::Result<String> {
    let lines: Vec<Line> = SWEEPS
        .iter()
        .map(|(dimension, unit, colour)| {
            let all = points(report, *dimension);
            let points = all.iter().filter(|point| value(point) > 0.0);
            let points = points.map(|point| (point.at.max(1.0), value(point))).collect();
            Line { name: (*unit).to_owned(), colour, dashed: false, points }
        })
        .filter(|line| !line.points.is_empty())
        .collect();
    let of = || lines.iter().flat_map(|line| &line.points);
    let x_axis = Axis::logarithmic("number of what grows", of().map(|point| point.0));
    let y_axis = Axis::logarithmic(y_axis, of().map(|point| point.1));
    Ok(chart(title, &x_axis, &y_axis, &lines)?)
}

fn soak_chart(all: &[SoakSample]) -> anyhow::Result<String> {
    let line = |name: &str, colour, value: fn(&SoakSample) -> f64| Line {
        name: name.to_owned(),
        colour,
        dashed: false,
        points: all.iter().map(|one| (one.minute as f64, value(one))).collect(),
    };
    let lines = [
        line("appended a second", "#b3123f", |one| one.per_second),
        line("MiB on disk", "#3273a8", |one| one.disk_mib),
        line("MiB of memory", "#4a8f3c", |one| one.resident_mib),
        line("open files", "#777777", |one| one.open_files as f64),
    ];
    let ticks = (0..=6).map(|ten| (f64::from(ten * 10), (ten * 10).to_string())).collect();
    let x_axis = Axis { title: "minutes", scale: super::Scale::Linear, ticks };
    let y_axis = Axis::logarithmic("", lines.iter().flat_map(|line| &line.points).map(|point| point.1));
    Ok(chart("An hour of full load", &x_axis, &y_axis, &lines)?)
}

/// The medians of every ten minutes.
fn hour_table(all: &[SoakSample]) -> Result<String, std::fmt::Error> {
    let mut text = String::from(
        "| minutes | appended a second | p99 ms | MiB of memory | MiB on disk | open files | failed |\n\
         |---|---|---|---|---|---|---|\n",
    );
    for tens in all.chunks(10) {
        let middle =
            |value: fn(&SoakSample) -> f64| crate::compare::table::median(tens.iter().map(value).collect());
        let (first, last) = (tens[0].minute, tens[tens.len() - 1].minute);
        writeln!(
            text,
            "| {first} to {last} | {:.0} | {:.1} | {:.0} | {:.0} | {:.0} | {} |",
            middle(|one| one.per_second),
            middle(|one| one.p99_ms),
            middle(|one| one.resident_mib),
            middle(|one| one.disk_mib),
            middle(|one| one.open_files as f64),
            tens.iter().map(|one| one.failed).sum::<u64>()
        )?;
    }
    Ok(text)
}

/// Writes the page's results and plots, if the report has all of them.
pub(super) fn run(report: &Report) -> anyhow::Result<()> {
    let samples: Vec<SoakSample> = match report.others.get("endured") {
        Some(value) => serde_json::from_value(value.clone())?,
        None => Vec::new(),
    };
    if samples.is_empty() || SWEEPS.iter().any(|(dimension, ..)| points(report, *dimension).is_empty()) {
        println!("scale.md is unchanged: it needs all results of `synod-bench scale` and `synod-bench soak`");
        return Ok(());
    }
    let folder = Path::new(FOLDER);
    let speed =
        plot(report, "Appends a second as something grows", "appended a second", |one| one.per_second)?;
    fs::write(folder.join("scale.svg"), speed)?;
    let latency =
        plot(report, "Median latency of an append as something grows", "p50 in ms", |one| one.p50_ms)?;
    fs::write(folder.join("scale-latency.svg"), latency)?;
    fs::write(folder.join("hour.svg"), soak_chart(&samples)?)?;
    let mut text = String::new();
    for (dimension, unit, _) in SWEEPS {
        write!(text, "\n## {}\n\n{}", title(dimension), table(unit, &points(report, dimension))?)?;
    }
    write!(
        text,
        "\n## An hour of full load\n\n![An hour of full load](hour.svg)\n\n{}",
        hour_table(&samples)?
    )?;
    write!(text, "\n## Three machines, on paper\n\n{}\n", model_table(&points(report, Dimension::Sizes))?)?;
    let run = report.runs.get(&measurement_name(Dimension::Clients));
    if let Some(run) = run {
        write!(text, "Measured on {} at commit {}: {}.\n\n", run.date, run.commit, run.machine)?;
    }
    replace_results("scale.md", |_| text)
}

fn title(dimension: Dimension) -> &'static str {
    match dimension {
        Dimension::Clients => "Clients",
        Dimension::Sizes => "Size of an entry",
        Dimension::Members => "Members",
        Dimension::Entries => "Length of the log",
        Dimension::Subscribers => "Subscribers",
        Dimension::Keys => "Keys remembered",
    }
}

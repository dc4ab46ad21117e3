//! Writes docs/reference/benchmarks/scale.md: how costs grow, and what that says about larger machines. Also the page of the soak test.

use super::svg::{Axis, Line, chart};
use super::{FOLDER, describe_run, replace_results};
use crate::report::{Report, Run};
use crate::scale::{Dimension, Point, SoakSample, measurement_name};
use std::fmt::Write;
use std::fs;
use std::path::Path;

/// Each dimension, and its unit.
const SWEEPS: [(Dimension, &str); 6] = [
    (Dimension::Clients, "clients"),
    (Dimension::Sizes, "bytes an entry"),
    (Dimension::Members, "members"),
    (Dimension::Entries, "entries in the log"),
    (Dimension::Subscribers, "subscribers"),
    (Dimension::Keys, "keys remembered"),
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
/// other (docs/reference/benchmarks/log.md has the profile).
const SERIAL_FRACTION: f64 = 0.2;
/// Bytes that go over the network with each entry, beside its own.
const FRAME_OVERHEAD_BYTES: f64 = 40.0;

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

/// The rate of appends along one dimension. A logarithmic axis has no place for a point at zero.
fn plot(title: &str, unit: &'static str, points: &[Point]) -> anyhow::Result<String> {
    let points: Vec<(f64, f64)> =
        points.iter().filter(|point| point.at > 0.0).map(|point| (point.at, point.per_second)).collect();
    let x_axis = Axis::logarithmic(unit, points.iter().map(|point| point.0));
    let y_axis = Axis::logarithmic("appends a second", points.iter().map(|point| point.1));
    let line = Line { name: "Synod, SDK".to_owned(), colour: "#b3123f", width: 2, points };
    Ok(chart(title, &x_axis, &y_axis, &[line])?)
}

/// The medians of every ten minutes.
fn hour_table(all: &[SoakSample]) -> Result<String, std::fmt::Error> {
    let mut text = String::from(
        "| minutes | appended a second | p99 ms | MiB of memory | MiB on disk | open files | failed |\n\
         |---|---|---|---|---|---|---|\n",
    );
    for tens in all.chunks(10) {
        let middle = |value: fn(&SoakSample) -> f64| crate::figure::median(tens.iter().map(value).collect());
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

/// Writes the page of the sweeps and its plots, if the report has a sweep.
pub(super) fn write_sweeps(report: &Report, run: &Run) -> anyhow::Result<()> {
    let mut text = String::new();
    for (dimension, unit) in SWEEPS {
        let points: Vec<Point> = report.other(&measurement_name(dimension))?;
        if points.is_empty() {
            continue;
        }
        let (title, file) = (title(dimension), format!("scale-{dimension:?}.svg").to_lowercase());
        fs::write(Path::new(FOLDER).join(&file), plot(title, unit, &points)?)?;
        write!(text, "\n## {title}\n\n{}\n![Appends a second by {unit}]({file})\n", table(unit, &points)?)?;
    }
    if text.is_empty() {
        return Ok(());
    }
    let model = model_table(&report.other::<Vec<Point>>(&measurement_name(Dimension::Sizes))?)?;
    write!(text, "\n## Three machines, on paper\n\n{model}\n{}\n\n", describe_run(run))?;
    replace_results("scale.md", &text)
}

/// Writes the page of the soak test, if the report has its results.
pub(super) fn write_soak(report: &Report) -> anyhow::Result<()> {
    let Some(run) = report.runs.get("soak") else { return Ok(()) };
    let table = hour_table(&report.other::<Vec<SoakSample>>("soak")?)?;
    replace_results("soak.md", &format!("\n{table}\n{}\n\n", describe_run(run)))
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

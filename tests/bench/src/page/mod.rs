//! Writes docs/benchmarks from the report: tables and plots.

mod merge;
mod scale;
mod svg;
mod targets;

use crate::compare::table::{self, median, name, offered};
use crate::compare::workloads::{OPEN_LOOP, WORKLOADS, Workload};
use crate::measure::QUANTILES;
use crate::report::{ClientMode, Report, Run, System};
use anyhow::Context;
use std::fs;
use std::path::Path;
use svg::{Axis, Line, Scale, chart};

const FOLDER: &str = "docs/benchmarks";
const BEGIN_MARKER: &str = "<!-- figures: written by `synod-bench page` -->\n";
const END: &str = "<!-- end of figures -->\n";

/// The workload whose latencies are plotted.
const PLOTTED_WORKLOAD: &str = "append, 256 clients";

/// Lines of one system have one colour.
fn line((system, client_mode): (System, ClientMode), points: Vec<(f64, f64)>) -> Line {
    let colour = match system {
        System::Etcd => "#3273a8",
        System::Nats => "#d98200",
        System::Postgres => "#4a8f3c",
        System::Synod => "#b3123f",
    };
    Line {
        name: name(system, client_mode).to_owned(),
        colour,
        dashed: client_mode == ClientMode::Calls && matches!(system, System::Nats | System::Synod),
        points,
    }
}

/// Latency against throughput, with requests at fixed times.
fn throughput_chart(report: &Report) -> anyhow::Result<String> {
    let lines: Vec<Line> = OPEN_LOOP
        .by
        .iter()
        .map(|by| {
            let point = |all: Vec<&crate::report::Measurement>| {
                let of = |value: fn(&crate::report::Measurement) -> f64| {
                    median(all.iter().map(|measurement| value(measurement)).collect())
                };
                (of(|measurement| measurement.per_second), of(|measurement| measurement.latency(0.99)))
            };
            line(*by, offered(report, *by).into_iter().map(|(_, all)| point(all)).collect())
        })
        .collect();
    let points = || lines.iter().flat_map(|line| &line.points);
    let x_axis = Axis::logarithmic("appends completed a second", points().map(|point| point.0));
    let y_axis = Axis::logarithmic("p99 in ms", points().map(|point| point.1));
    Ok(chart("Appends at fixed times: p99 against throughput", &x_axis, &y_axis, &lines)?)
}

/// Latencies of a workload at all quantiles.
fn percentile_chart(report: &Report) -> anyhow::Result<String> {
    let work = WORKLOADS.iter().find(|work| work.name == PLOTTED_WORKLOAD).context("no such work")?;
    let below = &QUANTILES[..QUANTILES.len() - 1];
    // One more nine takes as much space as the one before.
    let nines = |quantile: f64| 1.0 / (1.0 - quantile);
    let lines: Vec<Line> = work
        .by
        .iter()
        .filter(|by| by.1 != ClientMode::Go)
        .map(|by| {
            let all = report.of(work.name, by.0, by.1);
            let at = |quantile| median(all.iter().map(|measurement| measurement.latency(quantile)).collect());
            line(*by, below.iter().map(|quantile| (nines(*quantile), at(*quantile))).collect())
        })
        .collect();
    let ticks =
        [0.0, 0.5, 0.9, 0.99, 0.999].map(|quantile| (nines(quantile), format!("{}%", quantile * 100.0)));
    let x_axis = Axis { title: "part of all appends", scale: Scale::Logarithmic, ticks: ticks.into() };
    let y_axis = Axis::logarithmic("ms", lines.iter().flat_map(|line| &line.points).map(|point| point.1));
    Ok(chart("Latency of appends, 256 clients", &x_axis, &y_axis, &lines)?)
}

/// Responses while the leader is killed, in the round with the median gap.
fn leader_kill_chart(report: &Report) -> anyhow::Result<String> {
    let mut lines = Vec::new();
    for by in [
        (System::Etcd, ClientMode::Calls),
        (System::Nats, ClientMode::Calls),
        (System::Synod, ClientMode::Shared),
    ] {
        let mut all: Vec<_> =
            report.leader_kills.iter().filter(|leader_kill| leader_kill.system == by.0).collect();
        all.sort_by(|one, other| one.gap_ms.total_cmp(&other.gap_ms));
        let Some(leader_kill) = all.get(all.len() / 2) else { continue };
        let at =
            |number: usize| (leader_kill.from_ms + leader_kill.each_ms * (number as f64 + 0.5)) / 1_000.0;
        let rate = |responses: u32| f64::from(responses) * 1_000.0 / leader_kill.each_ms;
        let points = leader_kill
            .responses
            .iter()
            .enumerate()
            .map(|(number, responses)| (at(number), rate(*responses)));
        lines.push(line(by, points.collect()));
    }
    let ticks = |numbers: &[i32]| numbers.iter().map(|tick| (f64::from(*tick), tick.to_string())).collect();
    let x_axis = Axis {
        title: "seconds after the kill",
        scale: Scale::Linear,
        ticks: ticks(&[-1, 0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11]),
    };
    let y_axis = Axis {
        title: "responses a second",
        scale: Scale::Linear,
        ticks: ticks(&[0, 500, 1_000, 1_500, 2_000]),
    };
    Ok(chart("500 appends a second at a surviving server, the leader killed", &x_axis, &y_axis, &lines)?)
}

/// Tables of everything that the report has, in Markdown.
fn tables(report: &Report) -> String {
    let workloads: Vec<&Workload> = WORKLOADS.iter().collect();
    let mut text = format!("\n## Targets\n\n{}", targets::table(report));
    for (title, table) in [
        ("Closed loop", table::closed(report, &workloads, table::Medium::Page)),
        ("Open loop", table::open(report, table::Medium::Page)),
        ("Leader failure", table::leader_kills(report, table::Medium::Page)),
    ] {
        text.push_str(&format!("\n## {title}\n\n{}\n", table.trim_fmt()));
    }
    text.push_str(&format!("\n{}\n", table::footnote(report, &workloads)));
    text.push_str(
        "\n## Runs\n\n| figures | commit | date | command | rounds | others on the machine |\n|---|---|---|---|---|---|\n",
    );
    for (name, run) in &report.runs {
        let results = || report.results.iter().filter(|measurement| measurement.work == *name);
        let rounds = results()
            .map(|measurement| measurement.round)
            .max()
            .map(|last| last.to_string())
            .unwrap_or_default();
        let elsewhere: Vec<f64> = results().map(|measurement| measurement.elsewhere * 100.0).collect();
        let others = if elsewhere.is_empty() { String::new() } else { format!("{:.0}%", median(elsewhere)) };
        let Run { commit, date, command, .. } = run;
        text.push_str(&format!("| {name} | {commit} | {date} | `{command}` | {rounds} | {others} |\n"));
    }
    let mut machines: Vec<&str> = report.runs.values().map(|run| run.machine.as_str()).collect();
    machines.sort_unstable();
    machines.dedup();
    text + "\nMachine: " + &machines.join("; ") + ".\n\n"
}

/// Writes the part of a page that has results.
fn replace_results(page: &str, new: impl FnOnce(&str) -> String) -> anyhow::Result<()> {
    let page = Path::new(FOLDER).join(page);
    let text = fs::read_to_string(&page).with_context(|| format!("{} cannot be read", page.display()))?;
    let (before, rest) =
        text.split_once(BEGIN_MARKER).context("the page has no begin marker for the results")?;
    let (results, after) = rest.split_once(END).context("the page has no end marker for the results")?;
    fs::write(&page, format!("{before}{BEGIN_MARKER}{}{END}{after}", new(results)))?;
    println!("wrote {}", page.display());
    Ok(())
}

/// Writes the plots and the tables. Results that the report lacks stay as the page has them.
pub(crate) fn run() -> anyhow::Result<()> {
    let report = Report::load()?;
    let folder = Path::new(FOLDER);
    let has = |work: &str| report.results.iter().any(|measurement| measurement.work == work);
    if has(OPEN_LOOP.name) {
        fs::write(folder.join("throughput.svg"), throughput_chart(&report)?)?;
    }
    if has(PLOTTED_WORKLOAD) {
        fs::write(folder.join("percentiles.svg"), percentile_chart(&report)?)?;
    }
    if !report.leader_kills.is_empty() {
        fs::write(folder.join("leader-killed.svg"), leader_kill_chart(&report)?)?;
    }
    replace_results("README.md", |results| merge::merge(results, &tables(&report)))?;
    scale::run(&report)
}

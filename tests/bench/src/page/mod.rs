//! Writes docs/reference/benchmarks from the report: tables and plots.

mod applications;
mod scale;
mod svg;
mod targets;

use crate::compare::table::{self, name, offered};
use crate::compare::workloads::{self, OPEN_LOOP, WORKLOADS};
use crate::disturbance::Disturbance;
use crate::figure::{self, Figure, median};
use crate::measure::QUANTILES;
use crate::report::{ClientMode, Part, Report, Run, System};
use crate::streams;
use anyhow::{Context, bail};
use std::fmt::Write;
use std::fs;
use std::path::Path;
use svg::{Axis, Line, Scale, chart};

const FOLDER: &str = "docs/reference/benchmarks";

/// Results that are not on the main page, and so may be of another commit.
const OTHER_RESULTS: [&str; 4] = ["soak", "streams, growth", "start", "backup"];

/// The workload whose latencies are plotted.
const PLOTTED_WORKLOAD: &str = "append, 256 clients";

/// Lines of one system have one colour.
fn line(system: System, client_mode: ClientMode, points: Vec<(f64, f64)>) -> Line {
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
            line(by.0, by.1, offered(report, *by).into_iter().map(|(_, all)| point(all)).collect())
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
            line(by.0, by.1, below.iter().map(|quantile| (nines(*quantile), at(*quantile))).collect())
        })
        .collect();
    let ticks =
        [0.0, 0.5, 0.9, 0.99, 0.999].map(|quantile| (nines(quantile), format!("{}%", quantile * 100.0)));
    let x_axis = Axis { title: "part of all appends", scale: Scale::Logarithmic, ticks: ticks.into() };
    let y_axis =
        Axis::logarithmic("latency in ms", lines.iter().flat_map(|line| &line.points).map(|point| point.1));
    Ok(chart("Latency of appends, 256 clients", &x_axis, &y_axis, &lines)?)
}

/// Responses while the leader is killed, in the round with the median gap.
fn leader_kill_chart(report: &Report) -> anyhow::Result<String> {
    let mut lines = Vec::new();
    for by in workloads::LEADER_KILL.by.iter().copied() {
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
        lines.push(line(by.0, by.1, points.collect()));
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

/// The run that all results of the main page are from.
///
/// # Errors
/// If they are of several commits, executables or machines.
fn only_run(report: &Report) -> anyhow::Result<Option<&Run>> {
    let mut runs = report.runs.iter().filter(|(name, _)| !OTHER_RESULTS.contains(&name.as_str()));
    let Some((first_name, first)) = runs.next() else { return Ok(None) };
    let origin =
        |run: &Run| format!("commit {} with the sidecar {} on {}", run.commit, run.sidecar, run.machine);
    if let Some((name, other)) = runs.find(|(_, run)| origin(run) != origin(first)) {
        let (first, other) = (origin(first), origin(other));
        bail!(
            "\"{first_name}\" is of {first}, but \"{name}\" of {other}: measure again with `synod-bench all`"
        );
    }
    Ok(Some(first))
}

/// When and where results were measured, as a sentence.
fn describe_run(run: &Run) -> String {
    format!("Measured on {} at commit {}: {}.", run.date, run.commit, run.machine)
}

/// The targets that have results, in Markdown.
pub(crate) fn measured_targets(report: &Report) -> anyhow::Result<String> {
    let mut targets = targets::all(report)?;
    targets.retain(|target| !target.values.is_empty());
    Ok(figure::table(&targets))
}

/// The steps of the run, and the other load on the machine.
fn run_section(report: &Report) -> anyhow::Result<String> {
    let mut text = "\n## The run\n\n| `synod-bench` | seconds |\n|---|---|\n".to_owned();
    for step in &report.steps {
        let note = if step.is_complete { "" } else { ", **incomplete**" };
        writeln!(text, "| `{}` | {}{note} |", step.command, step.seconds)?;
    }
    text.push_str(
        "\n| results | measurements | discarded | disturbed, but used | most steal | most foreign load |\n",
    );
    text.push_str("|---|---|---|---|---|---|\n");
    let of_page = || report.disturbances.iter().filter(|(name, _)| !OTHER_RESULTS.contains(&name.as_str()));
    let all: Vec<Disturbance> = of_page().flat_map(|(_, attempts)| attempts).copied().collect();
    let disturbed =
        of_page().filter(|(_, all)| all.iter().any(|one| !one.is_discarded && one.is_disturbed()));
    for (name, attempts) in std::iter::once((&"all".to_owned(), &all)).chain(disturbed) {
        let used: Vec<&Disturbance> = attempts.iter().filter(|one| !one.is_discarded).collect();
        let most =
            |part: fn(&Disturbance) -> f64| used.iter().map(|one| part(one) * 100.0).fold(0.0, f64::max);
        let (steal, foreign) = (most(|one| one.steal), most(|one| one.foreign));
        let (discarded, disturbed) =
            (attempts.len() - used.len(), used.iter().filter(|one| one.is_disturbed()).count());
        writeln!(
            text,
            "| {name} | {} | {discarded} | {disturbed} | {steal:.1}% | {foreign:.1}% |",
            used.len()
        )?;
    }
    Ok(text)
}

/// All results of the main page, in Markdown. Writes its plots.
fn main_results(report: &Report, run: &Run) -> anyhow::Result<String> {
    let targets = targets::all(report)?;
    let met = targets.iter().filter(|target| target.is_met() == Some(true)).count();
    let mut text =
        format!("\n{}\n\n## Targets\n\n{met} of these {} are met.\n\n", describe_run(run), targets.len());
    text.push_str(&figure::table(&targets));
    type Plot = (&'static str, &'static str, fn(&Report) -> anyhow::Result<String>);
    let parts: [(Part, &str, Option<Plot>); 6] = [
        (Part::Closed, "Closed loop", Some(("Latency by percentile", "percentiles.svg", percentile_chart))),
        (Part::Latency, "Latency on an idle log", None),
        (Part::Large, "Large entries", None),
        (Part::Languages, "Go, Python and TypeScript", None),
        (Part::Open, "Open loop", Some(("p99 against throughput", "throughput.svg", throughput_chart))),
        (
            Part::Deaths,
            "Leader failure",
            Some(("Responses while the leader is killed", "leader-killed.svg", leader_kill_chart)),
        ),
    ];
    for (part, title, plot) in parts {
        let workloads = workloads::of(part);
        let table = table::of_part(report, part, &workloads, table::Medium::Page);
        if table.is_empty() {
            continue;
        }
        write!(text, "\n## {title}\n\n{}\n", table.trim_fmt())?;
        if !matches!(part, Part::Deaths) {
            write!(text, "\n{}\n", table::footnote(report, &workloads))?;
        }
        if let Some((title, file, draw)) = plot {
            fs::write(Path::new(FOLDER).join(file), draw(report)?)?;
            write!(text, "\n![{title}]({file})\n")?;
        }
    }
    if let Some(gaps) = report.others.get("fail-over") {
        let [kills, median, p99, max] =
            ["kills", "median_ms", "p99_ms", "max_ms"].map(|field| gaps[field].as_f64().unwrap_or_default());
        let gaps = format!("{median:.0} ms in the median, {p99:.0} ms at p99 and {max:.0} ms at most");
        write!(text, "\nIn {kills} more kills of Synod's leader, appends stalled for {gaps}.\n")?;
    }
    for (name, title) in [("fan-out", "Subscribers"), ("proxy", "The proxy")] {
        write!(text, "\n## {title}\n\n{}", figure::table(&report.other::<Vec<Figure>>(name)?))?;
    }
    let mut streams = streams::Results::default();
    for part in ["conditions", "history", "queue", "kills"] {
        streams.extend(report.other(&format!("streams, {part}"))?);
    }
    write!(text, "\n## Streams and queues\n\n{streams}\n{}\n", run_section(report)?)?;
    Ok(text)
}

/// Writes the part of a page that has results.
fn replace_results(page: &str, results: &str) -> anyhow::Result<()> {
    replace_block(&Path::new(FOLDER).join(page), "figures", results)
}

/// Replaces the text between the two comments that have this name.
fn replace_block(page: &Path, name: &str, content: &str) -> anyhow::Result<()> {
    let begin = format!("<!-- {name}: written by `synod-bench page` -->\n");
    let end = format!("<!-- end of {name} -->\n");
    let text = fs::read_to_string(page).with_context(|| format!("{} cannot be read", page.display()))?;
    let (before, rest) =
        text.split_once(&begin).with_context(|| format!("{} lacks {begin}", page.display()))?;
    let (_, after) = rest.split_once(&end).with_context(|| format!("{} lacks {end}", page.display()))?;
    fs::write(page, format!("{before}{begin}{content}{end}{after}"))?;
    println!("wrote {}", page.display());
    Ok(())
}

/// Writes the pages for which the report has results. A page is replaced as a whole, so it never mixes runs.
pub(crate) fn run() -> anyhow::Result<()> {
    let report = Report::load()?;
    let comparison = crate::applications::results::Results::load()?;
    let is_empty = report.runs.is_empty() && comparison.rows.is_empty();
    anyhow::ensure!(
        !is_empty,
        "the report is empty: measure with `synod-bench all` or `synod-bench applications`"
    );
    applications::write(&comparison)?;
    if let Some(run) = only_run(&report)? {
        replace_results("etcd-nats.md", &main_results(&report, run)?)?;
        scale::write_sweeps(&report, run)?;
    }
    if let Some(run) = report.runs.get("streams, growth") {
        let growth: streams::Results = report.other("streams, growth")?;
        replace_results("streams.md", &format!("\n{growth}\n\n{}\n\n", describe_run(run)))?;
    }
    scale::write_soak(&report)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_of_two_commits_or_executables_are_refused() {
        let run = |commit: &str, sidecar: &str| Run {
            commit: commit.into(),
            sidecar: sidecar.into(),
            ..Run::default()
        };
        let is_accepted = |name: &str, second: Run| {
            let runs = [("fan-out".to_owned(), run("a", "1")), (name.to_owned(), second)].into();
            only_run(&Report { runs, ..Report::default() }).is_ok()
        };
        assert!(is_accepted("proxy", run("a", "1")));
        assert!(!is_accepted("proxy", run("b", "1")));
        assert!(!is_accepted("proxy", run("a", "2")));
        assert!(is_accepted("soak", run("b", "2")), "it has a page of its own");
    }
}

//! Enables each mutant of `sidecar/log/src/mutants.rs` on its own, and reports which test detects it and how
//! soon (docs: design/testing.md, "Mutants"; design/testing.md, "Mutants").
//!
//! The simulator runs first, then the core's own tests. All of them are built with the feature `mutants`, and
//! the bug is selected at run time.

mod programs;

use anyhow::{Context, bail};
use clap::Parser;
use comfy_table::{ContentArrangement, Table, presets};
use indicatif::{ProgressBar, ProgressStyle};
use parking_lot::Mutex;
use programs::{Detection, Programs};
use serde::Serialize;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use synod_sim::mutant_table;
use synod_sim::mutant_table::Detector;

/// The source of the list; names follow `=`.
const LIST: &str = include_str!("../../../../sidecar/log/src/mutants.rs");
const WIDTH: u16 = 80;

/// Enable each mutant in the consensus core and see which test catches it.
#[derive(Debug, Parser)]
#[command(max_term_width = 80)]
struct Options {
    /// Only these bugs; default: all.
    bugs: Vec<String>,
    /// Do not search: each bug must be detected by what tests/sim/log/mutants.txt names.
    #[arg(long)]
    verify: bool,
    /// Write what detected each bug to tests/sim/log/mutants.txt, which --verify uses.
    #[arg(long, conflicts_with = "verify")]
    write: bool,
    /// Only build the programs that look for bugs.
    #[arg(long)]
    build: bool,
    /// How long the simulator may look for one bug on one core, in seconds.
    #[arg(long, default_value_t = 120)]
    timeout: u64,
    /// Number of bugs to try at a time; each takes one core.
    #[arg(long, default_value_t = 2)]
    cores: usize,
    /// Path of the report.
    #[arg(long, default_value = "target/mutants/report.json")]
    report: PathBuf,
}

/// An entry of the report.
#[derive(Clone, Debug, Serialize)]
struct Line {
    name: String,
    caught: bool,
    caught_by: String,
    seconds: f64,
    #[serde(skip)]
    detector: Option<Detector>,
}

fn mutant_names() -> Vec<String> {
    let quoted = |line: &str| {
        line.split_once(" = \"").and_then(|(_, rest)| rest.strip_suffix("\",").map(str::to_owned))
    };
    LIST.lines().filter_map(quoted).collect()
}

fn selected_mutants(wanted: &[String]) -> anyhow::Result<Vec<String>> {
    let all = mutant_names();
    for name in wanted {
        if !all.contains(name) {
            bail!("no mutant is named {name}; they are:\n  {}", all.join("\n  "));
        }
    }
    Ok(if wanted.is_empty() { all } else { wanted.to_vec() })
}

/// Rewrites the table with the new results, and keeps the lines of bugs that were not tried.
fn write_table(lines: &[Line]) -> anyhow::Result<()> {
    let comment = mutant_table::TABLE.lines().take_while(|line| line.starts_with('#'));
    let mut text: String = comment.flat_map(|line| [line, "\n"]).collect();
    for name in mutant_names() {
        let found = lines.iter().find(|line| line.name == name).and_then(|line| line.detector.clone());
        if let Some(detector) = found.or_else(|| mutant_table::detector(&name)) {
            text += &format!("{name:<58} {detector}\n");
        }
    }
    std::fs::write(programs::workspace_root().join("tests/sim/log/mutants.txt"), text)
        .context("cannot write the table")
}

/// Tries the bugs in order, on the requested number of cores.
fn try_all_mutants(programs: &Programs, bugs: &[String], options: &Options) -> anyhow::Result<Vec<Line>> {
    let progress = ProgressBar::new(bugs.len() as u64);
    progress.set_style(ProgressStyle::with_template("{bar:20} {pos} of {len}  {wide_msg}")?);
    let next = AtomicUsize::new(0);
    let lines: Mutex<Vec<(usize, anyhow::Result<Line>)>> = Mutex::default();
    std::thread::scope(|scope| {
        for _ in 0..options.cores.max(1) {
            scope.spawn(|| {
                loop {
                    let at = next.fetch_add(1, Ordering::Relaxed);
                    let Some(name) = bugs.get(at) else { break };
                    progress.set_message(name.clone());
                    let detection = match options.verify {
                        true => programs.verify(name),
                        false => programs.try_mutant(name, options.timeout),
                    };
                    let line = detection.map(|detection| report_line(name, detection));
                    if let Ok(line) = &line {
                        let text = format!("{:<58} {:>6.1} s  {}", line.name, line.seconds, line.caught_by);
                        // A hidden progress bar prints no lines.
                        match progress.is_hidden() {
                            true => eprintln!("{text}"),
                            false => progress.println(text),
                        }
                    }
                    progress.inc(1);
                    lines.lock().push((at, line));
                }
            });
        }
    });
    progress.finish_and_clear();
    let mut lines = lines.into_inner();
    lines.sort_by_key(|(at, _)| *at);
    lines.into_iter().map(|(_, line)| line).collect()
}

fn report_line(name: &str, detection: Option<Detection>) -> Line {
    let name = name.to_owned();
    match detection {
        Some(Detection { by, property, seconds }) => {
            let caught_by = [by.to_string(), property].join(" ").trim_end().to_owned();
            Line { name, caught: true, caught_by, seconds, detector: Some(by) }
        }
        None => Line { name, caught: false, caught_by: String::new(), seconds: 0.0, detector: None },
    }
}

fn print(lines: &[Line]) {
    let mut table = Table::new();
    table
        .load_style(presets::NOTHING)
        .set_content_arrangement(ContentArrangement::Dynamic)
        .set_width(WIDTH)
        .set_header(vec!["BUG", "SECONDS", "CAUGHT BY"]);
    for line in lines {
        let by = if line.caught { line.caught_by.clone() } else { "NOTHING".to_owned() };
        table.add_row(vec![line.name.clone(), format!("{:.1}", line.seconds), by]);
    }
    println!("{}", table.trim_fmt());
    let mut seconds: Vec<f64> = lines.iter().filter(|line| line.caught).map(|line| line.seconds).collect();
    seconds.sort_by(f64::total_cmp);
    let median = seconds.get(seconds.len() / 2).copied().unwrap_or_default();
    println!("{} of {} caught, median {median:.1} s of one core", seconds.len(), lines.len());
}

fn main() -> anyhow::Result<()> {
    let options = Options::parse();
    let bugs = selected_mutants(&options.bugs)?;
    let programs = Programs::build()?;
    if options.build {
        return Ok(());
    }
    if !options.verify {
        programs.check_baseline()?;
    }
    let lines = try_all_mutants(&programs, &bugs, &options)?;
    if let Some(folder) = options.report.parent() {
        std::fs::create_dir_all(folder)?;
    }
    std::fs::write(&options.report, serde_json::to_string_pretty(&lines)? + "\n")
        .with_context(|| format!("cannot write {}", options.report.display()))?;
    print(&lines);
    if options.write {
        write_table(&lines)?;
    }
    match lines.iter().filter(|line| !line.caught).count() {
        0 => Ok(()),
        missed => bail!("{missed} mutants survived"),
    }
}

#[cfg(test)]
mod tests {
    /// docs: design/testing.md, "Mutants": at least forty.
    #[test]
    fn mutant_list_parses() {
        let names = super::mutant_names();
        assert!(names.len() >= 40, "{names:?}");
        assert!(
            names.iter().all(|name| name.chars().all(|c| c.is_ascii_lowercase() || c == '-')),
            "{names:?}"
        );
        assert!(super::selected_mutants(&["no-such-bug".to_owned()]).is_err());
        assert!(
            names.iter().all(|name| super::mutant_table::detector(name).is_some()),
            "`make mutants` searches for seeds that kill them"
        );
    }
}

//! Writes docs/reference/benchmarks from the report: tables and plots.

mod results;
mod scale;
mod sizing;
mod svg;
mod targets;
mod timeline;

use crate::figure;
use crate::report::{Report, Run};
use crate::streams;
use anyhow::{Context, bail};
use std::fs;
use std::path::Path;

const FOLDER: &str = "docs/reference/benchmarks";

/// Results that `synod-bench all` does not measure, and that so may be of another commit.
const OTHER_RESULTS: [&str; 4] = ["soak", "streams, growth", "start", "backup"];

/// The run that all results of `synod-bench all` are from.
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
    anyhow::ensure!(!is_empty, "the report is empty: measure with `synod-bench results`");
    results::write(comparison)?;
    if let Some(run) = only_run(&report)? {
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

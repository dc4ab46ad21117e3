//! Writes the page of results, and the blocks of other pages that quote it.

use super::{FOLDER, replace_block, sizing, timeline};
use crate::applications::results::Results;
use crate::applications::{plan, stages, tables, targets};
use anyhow::ensure;
use std::collections::BTreeSet;
use std::path::Path;

const NOT_MEASURED: &str = "Not measured.";
const PLOT: &str = "timeline.svg";

/// Says where the results come from. They must all be of one executable and machine.
fn origin(results: &Results) -> anyhow::Result<String> {
    let rows = || results.rows.values();
    let origins = BTreeSet::from_iter(rows().map(|row| (&row.run.sidecar, &row.run.machine)));
    ensure!(origins.len() == 1, "the report mixes executables or machines; measure again: {origins:?}");
    let (date, machine) =
        rows().map(|row| (row.run.date.as_str(), row.run.machine.as_str())).max().unwrap_or_default();
    Ok(format!("Measured on {date}: {machine}."))
}

/// The systems and the conditions of the run.
fn describe_run(results: &Results) -> String {
    let versions = BTreeSet::from_iter(results.rows.values().flat_map(|row| row.versions.clone()));
    let mut text =
        format!("Versions: {}.\n\n{}", Vec::from_iter(versions).join(", "), tables::conditions(results));
    if let Some(row) = results.rows.get("comparison/many").filter(|row| row.kafka_warm_up_seconds > 0) {
        let outcome = if row.is_kafka_warm { "until its rate was level" } else { "and was not yet level" };
        text += &format!(" Kafka was warmed up for {} s, {outcome}.", row.kafka_warm_up_seconds);
    }
    text
}

/// Replaces all blocks, so that none keeps the figures of another run.
pub(super) fn write(mut results: Results) -> anyhow::Result<()> {
    results
        .rows
        .retain(|id, _| plan::workloads().any(|work| work.id == id && !work.published_systems().is_empty()));
    if results.rows.is_empty() {
        return Ok(());
    }
    let (origin, folder) = (origin(&results)?, Path::new(FOLDER));
    let long_turn = results.turns("timeline/appends", plan::System::Synod).first().copied();
    if let Some(turn) = long_turn {
        std::fs::write(folder.join(PLOT), timeline::plot(&turn.load.timeline)?)?;
    }
    let course =
        long_turn.map(|turn| format!("{}\n\n![Rate and p99 over time]({PLOT})", timeline::describe(turn)));
    let missed = Some(targets::missed(&results)).filter(|table| !table.is_empty());
    let (page, guide) = (folder.join("README.md"), Path::new("docs/operate/sizing.md"));
    let blocks: [(&Path, &str, Option<String>); 12] = [
        (&page, "run", Some(format!("{origin} {}", describe_run(&results)))),
        (&page, "targets", Some(targets::published(&results))),
        (&page, "summary", Some(tables::summary(&results))),
        (&page, "timeline", course),
        (&page, "stages", stages::published(&results)),
        (&page, "details", Some(tables::details(&results))),
        (Path::new("README.md"), "summary", Some(tables::summary(&results))),
        (Path::new("docs/reference/limitations.md"), "misses", missed.or(Some("None.".to_owned()))),
        (guide, "machine", Some(origin)),
        (guide, "disk", long_turn.map(sizing::disk)),
        (guide, "load", Some(sizing::load(&results))),
        (guide, "memory", Some(sizing::memory(&results))),
    ];
    for (page, name, content) in blocks {
        let content = content.filter(|content| !content.is_empty());
        replace_block(page, name, &format!("\n{}\n\n", content.as_deref().unwrap_or(NOT_MEASURED).trim()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_of_two_executables_are_rejected() {
        let mut results = Results::default();
        for (id, sidecar, is_accepted) in
            [("cold/many", "1", true), ("cloud/many", "1", true), ("cloud/lone", "2", false)]
        {
            results.rows.entry(id.to_owned()).or_default().run.sidecar = sidecar.to_owned();
            assert_eq!(origin(&results).is_ok(), is_accepted, "{id}");
        }
    }
}

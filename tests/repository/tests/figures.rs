//! The README and the known limitations quote the figures of the benchmark pages.

use std::fs;

use synod_repository::workspace;

fn read(path: &str) -> String {
    fs::read_to_string(workspace().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// The cells of each row of the Markdown tables in `text`, including the headings.
fn rows(text: &str) -> Vec<Vec<&str>> {
    let lines = text.lines().filter_map(|line| line.strip_prefix("| ")?.strip_suffix('|'));
    let without_separators = lines.filter(|line| !line.starts_with("---"));
    without_separators.map(|line| line.split('|').map(str::trim).collect()).collect()
}

/// The median in a cell such as `572 (535 to 661)`.
fn median(cell: &str) -> &str {
    cell.split_once(" (").map_or(cell, |(median, _range)| median)
}

#[test]
fn readme_has_the_measured_rates() {
    let (readme, figures) = (read("README.md"), read("docs/reference/benchmarks/figures.md"));
    let local_parts = figures.split("\n## ").filter(|part| !part.starts_with("`cloud"));
    let measured: Vec<_> = local_parts.flat_map(rows).collect();

    let (_, summary) = readme.split_once("<!-- summary").expect("the README has a summary");
    let (summary, _) = summary.split_once("<!-- end of summary").expect("the summary ends");
    let summary = rows(summary);
    let (systems, workloads) = summary.split_first().expect("the summary is a table");
    assert!(workloads.len() >= 4, "only {workloads:?} were found");
    for workload in workloads {
        for (system, quoted) in systems.iter().zip(workload).skip(1) {
            let row = measured.iter().find(|row| row.starts_with(&[workload[0], system]));
            assert_eq!(*quoted, row.map_or("", |row| median(row[2])), "{}: {system}", workload[0]);
        }
    }
}

#[test]
fn sentences_have_the_measured_ratios_to_kafka() {
    const BOTH: &[&str] = &["README.md", "docs/reference/limitations.md"];
    const LIMITATIONS: &[&str] = &["docs/reference/limitations.md"];
    let benchmarks = read("docs/reference/benchmarks/README.md");
    let targets = rows(&benchmarks);
    let column = targets[0].iter().position(|heading| *heading == "measured").expect("a column of results");
    for (workload, words_after_ratio, pages) in [
        ("appends, 256 clients", "of its rate with 256 clients", BOTH),
        ("appends, 1 client", "with one client", BOTH),
        ("appends, 16 clients, batches of 100", "in batches of 100", LIMITATIONS),
        ("reading in order", "of Kafka's rate", LIMITATIONS),
    ] {
        let row = targets.iter().find(|row| row.starts_with(&[workload, "times Kafka, no syncs"]));
        let phrase = format!("{} {words_after_ratio}", median(row.expect(workload)[column]));
        for page in pages {
            assert!(read(page).contains(&phrase), "{page} must say \"{phrase}\", as the benchmarks do");
        }
    }
}

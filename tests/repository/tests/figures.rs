//! The README and the known limitations quote the figures of the page of results.

use std::fs;

use synod_repository::workspace;

const RESULTS: &str = "docs/reference/benchmarks/README.md";

/// The cells of each row of the table that `synod-bench page` has written into a page under this name.
fn table(path: &str, name: &str) -> Vec<Vec<String>> {
    let page = fs::read_to_string(workspace().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"));
    let (_, block) = page.split_once(&format!("<!-- {name}:")).expect("the block begins");
    let (block, _) = block.split_once(&format!("<!-- end of {name}")).expect("the block ends");
    let lines = block.lines().filter_map(|line| line.strip_prefix("| ")?.strip_suffix('|'));
    lines.map(|line| line.split('|').map(|cell| cell.trim().to_owned()).collect()).collect()
}

#[test]
fn readme_has_the_measured_rates() {
    let quoted = table("README.md", "summary");
    assert!(quoted.len() > 4, "only {quoted:?} were found");
    assert_eq!(quoted, table(RESULTS, "summary"));
}

#[test]
fn limitations_have_every_missed_target() {
    let missed = |rows: Vec<Vec<String>>| {
        let missed = rows.into_iter().filter(|row| row.last().is_some_and(|verdict| verdict == "**missed**"));
        // Each table leaves out its own empty columns.
        Vec::from_iter(missed.map(|row| Vec::from_iter(row.into_iter().filter(|cell| !cell.is_empty()))))
    };
    let targets = table(RESULTS, "targets");
    assert!(targets.len() > 10, "only {targets:?} were found");
    assert_eq!(missed(table("docs/reference/limitations.md", "misses")), missed(targets));
}

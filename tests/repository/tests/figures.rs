//! The README quotes the figures of the page of benchmarks.

use std::fs;

use synod_repository::workspace;

/// The cells of each row of the table that `make bench NAME=page` has written into a page under this name.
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
    let measured = table("docs/reference/benchmarks.md", "cloud");
    for row in quoted {
        assert!(measured.contains(&row), "the page of benchmarks does not have {row:?}");
    }
}

//! The contract, the limits and the cases agree with each other and with the SDKs.

use crate::repository_root;
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::Path;

/// Limits that no case reaches, and why.
const UNTESTED_LIMITS: [(&str, &str); 18] = [
    ("calls that wait for any lock at one member", "needs a thousand threads in a blocking SDK"),
    ("a gRPC request to queues or machines", "the process suite reaches it with raw requests"),
    ("a gRPC request to tables", "the process suite reaches it with raw requests"),
    ("a gRPC request to locks or schedules", "the process suite reaches it with raw requests"),
    ("waiters of a lock", "needs a thousand threads in a blocking SDK"),
    ("holders and waiters of all locks", "needs sixteen thousand threads in a blocking SDK"),
    ("names of checkpoints", "differs for remote clients; the process suite reaches it through the Rust SDK"),
    ("leased, retrying and dead jobs of one queue", "needs 65,536 failed jobs"),
    ("claims in flight at one member", "needs a thousand threads in a blocking SDK"),
    (
        "the size of a checkpoint",
        "needs a small file system; the process suite reaches it through the Rust SDK",
    ),
    ("the time between two parts", "the adapters' states are in memory, so the SDKs never pause"),
    ("open calls of one member", "needs at least seven connections with all their streams open"),
    ("candidates that one filtered page examines", "needs a long log; the SDKs' own tests script such pages"),
    ("candidates that a condition's check examines", "needs a long log"),
    ("how long a claim waits", "the SDKs wait in shorter rounds"),
    ("a call without a deadline", "the SDKs always set one"),
    ("the body of an HTTP request", "the SDKs speak gRPC"),
    ("`timeout_ms` of an HTTP request", "the SDKs speak gRPC"),
];

fn read(path: &str) -> String {
    std::fs::read_to_string(repository_root().join(path)).expect(path)
}

/// The part of a document between two headings.
fn text_between<'a>(text: &'a str, from: &str, to: &str) -> &'a str {
    let rest = text.split_once(from).expect(from).1;
    rest.split_once(to).map_or(rest, |(part, _)| part)
}

/// The cells of all tables in `text`, without their headers.
fn table_rows(text: &str) -> Vec<Vec<&str>> {
    let tables = text.split("\n\n").filter(|paragraph| paragraph.starts_with('|'));
    let lines = tables.flat_map(|table| table.lines().skip(2));
    lines.map(|line| line.trim_matches('|').split('|').map(str::trim).collect()).collect()
}

fn list(value: &Value) -> Vec<Value> {
    value.as_array().cloned().unwrap_or_default()
}

fn all_cases() -> Vec<Value> {
    let files = ["sdk/conformance/cases.json", "sdk/conformance/contract.json"];
    let files = files.map(|file| serde_json::from_str::<Value>(&read(file)).expect("JSON"));
    files.iter().flat_map(|file| list(&file["groups"])).flat_map(|group| list(&group["cases"])).collect()
}

/// The values that the cases give for `field`.
fn cited_values(field: &str) -> BTreeSet<String> {
    let cases = all_cases().into_iter();
    cases.flat_map(|case| list(&case[field])).filter_map(|name| name.as_str().map(str::to_owned)).collect()
}

#[test]
fn every_rule_has_a_case() {
    let contract = read("docs/reference/sdk-contract.md");
    let rules = text_between(&contract, "## Rules", "\n## ").lines().filter_map(|line| {
        let title = line.split_once(". **").filter(|(number, _)| number.parse::<u8>().is_ok())?.1;
        Some(title.split_once(".**")?.0.to_owned())
    });
    assert_eq!(rules.collect::<BTreeSet<_>>(), cited_values("rules"));
}

#[test]
fn every_limit_of_the_socket_has_a_case() {
    let page = read("docs/reference/limits.md");
    let limits = table_rows(text_between(&page, "## Appending", "## The volume"))
        .into_iter()
        .map(|row| row[0].to_owned());
    let mut covered = cited_values("limits");
    covered.extend(UNTESTED_LIMITS.map(|(limit, _)| limit.to_owned()));
    assert_eq!(limits.collect::<BTreeSet<_>>(), covered);
}

#[test]
fn every_limit_names_the_reason_that_its_case_gets() {
    let (page, cases) = (read("docs/reference/limits.md"), all_cases());
    let mut wrong = Vec::new();
    for row in table_rows(text_between(&page, "## Appending", "## The volume")) {
        let Some((reason, _)) = row[2].strip_prefix('`').and_then(|text| text.split_once(['`', '/'])) else {
            continue;
        };
        let citing =
            Vec::from_iter(cases.iter().filter(|case| list(&case["limits"]).contains(&row[0].into())));
        let fails_so = |case: &&Value| case.to_string().contains(&format!(r#""reason":"{reason}""#));
        let names_a_reason = |case: &&Value| case.to_string().contains(r#""reason":"#);
        if citing.iter().any(names_a_reason) && !citing.iter().any(fails_so) {
            wrong.push(row[0]);
        }
    }
    assert_eq!(wrong, [""; 0]);
}

/// The identifiers in the source files below `folder`.
fn collect_identifiers(folder: &Path, found: &mut BTreeSet<String>) {
    for file in std::fs::read_dir(folder).expect("a folder").map(|file| file.expect("a file").path()) {
        if file.is_dir() {
            collect_identifiers(&file, found);
        } else if let Ok(text) = std::fs::read_to_string(&file) {
            found.extend(text.split(|c: char| !c.is_alphanumeric() && c != '_').map(str::to_owned));
        }
    }
}

#[test]
fn every_name_of_the_table_is_in_its_sdk() {
    let contract = read("docs/reference/sdk-contract.md");
    let table = table_rows(text_between(&contract, "## Names", "\n## "));
    assert!(table.len() > 20);
    let sources: [&[&str]; 4] = [
        &["sdk/rust/src"],
        &["sdk/python/src"],
        &["sdk/go/synod", "sdk/go/machine"],
        &["sdk/typescript/src"],
    ];
    for (column, folders) in (1..).zip(sources) {
        let mut found = BTreeSet::new();
        folders.iter().for_each(|folder| collect_identifiers(&repository_root().join(folder), &mut found));
        let names = table.iter().flat_map(|row| row[column].split('`').skip(1).step_by(2));
        let missing: Vec<&str> =
            names.filter(|name| !found.contains(name.trim_end_matches(['(', ')', '=', ':']))).collect();
        assert!(missing.is_empty(), "{folders:?} lacks {missing:?}");
    }
}

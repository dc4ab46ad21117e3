//! Mutation tests of the operator: `mutants.txt` names a seed or a test that kills each mutant.

use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use parking_lot::Mutex;
use serde_json::Value;
use synod_operator::mutants::{self, Mutant};
use synod_opsim::sweep::run_catching_panics;

const OPERATOR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../operator");

/// A check that passes without a mutant and fails with it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Check {
    /// A seed of the simulator.
    Seed(u64),
    /// A unit test of the operator or a scenario, by its full name.
    Test(&'static str),
}

/// A row of `mutants.txt`.
struct Row {
    mutant: Mutant,
    check: Check,
    /// The invariant that a seed violates; empty for a test.
    invariant: &'static str,
}

impl Row {
    fn parse(line: &'static str) -> Option<Row> {
        let word = |text: &'static str| text.trim_start().split_once(' ');
        let (name, rest) = word(line)?;
        let (check, invariant) = match word(rest)? {
            ("test", test) => (Check::Test(test), ""),
            ("seed", rest) => {
                let (seed, invariant) = word(rest)?;
                (Check::Seed(seed.parse().ok()?), invariant)
            }
            _ => return None,
        };
        Some(Row { mutant: Mutant::from_name(name)?, check, invariant })
    }
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Check::Seed(seed) => write!(f, "seed {seed:>3}"),
            Check::Test(name) => write!(f, "test {name}"),
        }
    }
}

fn table() -> Vec<Row> {
    let lines = include_str!("../mutants.txt").lines().filter(|line| !line.starts_with('#'));
    let row = |line| Row::parse(line).unwrap_or_else(|| panic!("malformed row, or no such mutant: {line}"));
    lines.map(row).collect()
}

/// The Rust code in a folder and its subfolders, without comment lines.
fn read_source_code(folder: &Path) -> String {
    let mut all = String::new();
    for entry in std::fs::read_dir(folder).expect("the folder is readable") {
        let path = entry.expect("the folder is readable").path();
        if path.is_dir() {
            all += &read_source_code(&path);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = std::fs::read_to_string(&path).expect("the file is readable");
            all.extend(text.lines().filter(|line| !line.trim_start().starts_with("//")));
        }
    }
    all
}

#[test]
fn every_mutant_has_one_row_and_a_hook() {
    let (table, operator) = (table(), Path::new(OPERATOR));
    let code = read_source_code(&operator.join("src"))
        + &read_source_code(&operator.join("../tests/sim/operator/tests/scenarios"));
    // rustfmt breaks a long `inject!` before the mutant's name.
    let compact_code: String = code.split_whitespace().collect();
    for mutant in Mutant::ALL {
        let rows = table.iter().filter(|row| row.mutant == *mutant).count();
        assert_eq!(rows, 1, "rows of {} in mutants.txt: name one seed or test that kills it", mutant.name());
        let hooks = [format!("inject!({mutant:?},"), format!("mutant!({mutant:?})")];
        let has_hook = hooks.iter().any(|hook| compact_code.contains(hook));
        assert!(has_hook, "{mutant:?} is not in the operator: add its `inject!` or delete the mutant");
    }
    for row in &table {
        if let Check::Test(test) = row.check {
            let function = format!("fn {}()", test.rsplit("::").next().unwrap_or(test));
            assert!(code.contains(&function), "mutants.txt names {test}, which does not exist");
        }
    }
}

/// Builds the operator's unit tests and returns their executable. `--workspace` selects the features with which this test
/// was built, so no dependency is built twice.
fn build_unit_tests() -> PathBuf {
    let mut cargo = Command::new("cargo");
    cargo.args(["test", "--locked", "--workspace", "--lib", "--no-run"]);
    cargo.arg("--message-format=json-render-diagnostics").stderr(Stdio::inherit());
    // Cargo sets these for this test. Build scripts that watch them would run again.
    let is_inherited = |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_inherited)) {
        cargo.env_remove(name);
    }
    let output = cargo.output().expect("cargo starts");
    assert!(output.status.success(), "the unit tests do not build");
    let messages = String::from_utf8_lossy(&output.stdout);
    let executable = messages
        .lines()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok())
        .filter(|message| message["target"]["name"] == "synod_operator")
        .find_map(|message| message["executable"].as_str().map(PathBuf::from));
    executable.expect("cargo names the executable of the operator's unit tests")
}

/// Runs a check. Returns `None` if it passes, else the violated invariant, which is empty for a test.
fn run_check(unit_tests: &Path, check: Check, mutant: Option<Mutant>) -> Option<&'static str> {
    match check {
        Check::Seed(seed) => {
            mutants::activate(mutant);
            run_catching_panics(seed).violation.map(|violation| violation.invariant)
        }
        Check::Test(name) => {
            let this = std::env::current_exe().expect("the test executable has a path");
            let mut test = Command::new(if name.starts_with("scenarios::") { &this } else { unit_tests });
            test.args(["--exact", name]).current_dir(OPERATOR).env_remove("SYNOD_MUTANT");
            test.envs(mutant.map(|mutant| ("SYNOD_MUTANT", mutant.name())));
            let output = test.output().expect("the unit tests start");
            let text = String::from_utf8_lossy(&output.stdout);
            // The exit status is not enough: a name that matches no test is a success, and a crash is no kill.
            let failed = text.contains(" 0 passed; 1 failed;");
            assert!(failed || text.contains(" 1 passed; 0 failed;"), "{name} did not run: {text}");
            failed.then_some("")
        }
    }
}

/// Maps the items on two threads, and keeps their order.
fn map_in_parallel<T: Sync, R: Send>(items: &[T], map: impl Fn(&T) -> R + Sync) -> Vec<R> {
    let mut results: Vec<Option<R>> = items.iter().map(|_| None).collect();
    let queue = Mutex::new(items.iter().zip(&mut results));
    let next = || queue.lock().next();
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                while let Some((item, result)) = next() {
                    *result = Some(map(item));
                }
            });
        }
    });
    results.into_iter().flatten().collect()
}

/// Property: the check in each row passes without the row's mutant and fails with it; a seed violates the invariant in its
/// row.
#[test]
#[ignore = "suite: mutants"]
fn every_mutant_is_killed_by_its_row() {
    let (table, unit_tests) = (table(), build_unit_tests());
    let checks = Vec::from_iter(table.iter().map(|row| row.check).collect::<BTreeSet<_>>());
    let violation = map_in_parallel(&checks, |check| run_check(&unit_tests, *check, None).map(|_| *check));
    let results = map_in_parallel(&table, |row| match run_check(&unit_tests, row.check, Some(row.mutant)) {
        _ if violation.contains(&Some(row.check)) => Err("FAILS WITHOUT THE MUTANT".to_owned()),
        None => Err("SURVIVED".to_owned()),
        Some(invariant) if invariant != row.invariant => {
            Err(format!("VIOLATES ANOTHER INVARIANT ({invariant})"))
        }
        Some(_) => Ok(()),
    });
    for (row, result) in table.iter().zip(&results) {
        let result = result.as_ref().err().map_or("killed", String::as_str);
        println!(
            "{}",
            format!("{:<39} {result}  {} {}", row.mutant.name(), row.check, row.invariant).trim_end()
        );
    }
    let killed = results.iter().filter(|result| result.is_ok()).count();
    println!("{killed} of {} mutants killed", table.len());
    assert_eq!(killed, table.len(), "`synod-opsim mutants NAME` looks for another seed");
}

//! The tests that the compiled executables contain, each with its suite.

use crate::suite::{Declaration, Suite, TOOLS};
use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// One test of one executable.
#[derive(Debug, Serialize)]
pub(crate) struct Test {
    /// nextest's id of the executable.
    pub(crate) binary: String,
    /// The test's path in the executable.
    pub(crate) name: String,
    /// `None` if the test is ignored without naming a suite.
    pub(crate) suite: Option<Suite>,
    /// Why it cannot run on an external cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) needs: Option<&'static str>,
    /// The name of its package.
    #[serde(skip)]
    pub(crate) package_name: String,
    /// The folder of its package.
    #[serde(skip)]
    pub(crate) package: PathBuf,
}

/// The part of `cargo nextest list --message-format json` that is used here.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Listing {
    rust_suites: BTreeMap<String, Binary>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Binary {
    package_name: String,
    binary_path: PathBuf,
    cwd: PathBuf,
    testcases: BTreeMap<String, Case>,
}

#[derive(Deserialize)]
struct Case {
    ignored: bool,
}

/// A nextest command for the whole workspace, so that every suite uses the same build, but of the test tools only `tools`.
pub(crate) fn nextest(program: &Path, subcommand: &str, tools: &[&str]) -> Command {
    let mut command = Command::new(program);
    command.args(["nextest", subcommand, "--workspace", "--locked", "--run-ignored=all"]);
    command.args(TOOLS.iter().filter(|tool| !tools.contains(tool)).map(|tool| format!("--exclude={tool}")));
    command
}

/// Runs a command and returns its standard output. Its progress stays visible.
pub(crate) fn output(command: &mut Command) -> Result<String> {
    let program = Path::new(command.get_program()).display().to_string();
    let output =
        command.stderr(Stdio::inherit()).output().with_context(|| format!("cannot run {program}"))?;
    ensure!(output.status.success(), "{program} failed ({}); see its output above", output.status);
    String::from_utf8(output.stdout).with_context(|| format!("{program} printed no UTF-8"))
}

/// Builds the test executables and lists their tests.
pub(crate) fn list(program: &Path, tools: &[&str]) -> Result<Vec<Test>> {
    let json = output(nextest(program, "list", tools).arg("--message-format=json"))?;
    let listing: Listing = serde_json::from_str(&json).context("cannot parse nextest's list of tests")?;
    let mut tests = Vec::new();
    for (id, binary) in listing.rust_suites {
        let suites = declared_suites(&binary)?;
        let usual = Suite::of_executable(&binary.package_name, &id);
        for (name, case) in binary.testcases {
            let declared = suites.get(&name);
            let needs = declared.and_then(|declared| declared.needs);
            let suite = if case.ignored { declared.map(|declared| declared.suite) } else { Some(usual) };
            let (package_name, package) = (binary.package_name.clone(), binary.cwd.clone());
            tests.push(Test { binary: id.clone(), name, suite, needs, package_name, package });
        }
    }
    Ok(tests)
}

/// Stable libtest lists no ignore reasons. It prints them when it skips a test, so this runs only the ignored ones.
fn declared_suites(binary: &Binary) -> Result<BTreeMap<String, Declaration>> {
    let ignored: Vec<_> =
        binary.testcases.iter().filter(|(_, case)| case.ignored).map(|(name, _)| name).collect();
    if ignored.is_empty() {
        return Ok(BTreeMap::new());
    }
    let mut command = Command::new(&binary.binary_path);
    Ok(parse_reasons(&output(command.args(["--color=never", "--exact"]).args(ignored))?))
}

fn parse_reasons(output: &str) -> BTreeMap<String, Declaration> {
    let parse = |line: &str| {
        let (name, reason) = line.strip_prefix("test ")?.split_once(" ... ignored, ")?;
        Some((name.to_owned(), Declaration::parse(reason)?))
    };
    output.lines().filter_map(parse).collect()
}

/// A nextest filterset that selects exactly these tests.
pub(crate) fn filterset(tests: &[&Test]) -> String {
    let mut by_binary: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for test in tests {
        by_binary.entry(&test.binary).or_default().push(&test.name);
    }
    let sets =
        by_binary.iter().map(|(id, names)| format!("(binary_id(={id}) & test(/^({})$/))", names.join("|")));
    sets.collect::<Vec<_>>().join(" | ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_that_is_ignored_for_another_reason_has_no_suite() {
        let output = "running 3 tests\ntest a::slow ... ignored, suite: torture\ntest a::bare ... ignored\n\
                      test a::flaky ... ignored, fails sometimes\n\ntest result: ok. 0 passed";
        let slow = Declaration { suite: Suite::Torture, needs: None };
        assert_eq!(parse_reasons(output), BTreeMap::from([("a::slow".to_owned(), slow)]));
    }
}

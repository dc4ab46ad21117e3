//! The named suites. A test declares its suite with `#[ignore = "suite: NAME"]` (docs: design/testing.md, "Suites").

use clap::ValueEnum;
use serde::Serialize;
use std::fmt;

/// The test tools: packages that only the suites which need them compile. Their own tests are the suite [`Suite::Tools`].
pub(crate) const TOOLS: [&str; 5] =
    ["synod-bench", "synod-demo", "synod-e2e", "synod-mutants", "synod-search"];

/// The executables of [`Suite::Default`], by nextest's ids.
fn default_executables() -> impl Iterator<Item = &'static str> {
    include_str!("../default.txt").lines().filter(|line| !line.starts_with('#'))
}

/// A named set of tests. `make suite NAME=...` installs what the suite needs and runs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Suite {
    /// The core, the storage, a cluster of processes and the operator's decisions: `make test`
    Default,
    /// Every other test that is not ignored, except those of the test tools
    Workspace,
    /// Real processes, beyond those of the default suite
    Process,
    /// The full fixed seed ranges of both simulators, and exhaustive storage faults
    Simulation,
    /// Short torture and power-cut runs
    Torture,
    /// The own tests of the four SDKs, and the conformance of that for Rust
    Sdk,
    /// All conformance cases in Go, Python and TypeScript
    Conformance,
    /// The end-to-end tests that every push runs
    Kubernetes,
    /// All other end-to-end tests
    E2e,
    /// Every mutant of the core and of the operator
    Mutants,
    /// Exhaustive search of small clusters
    Search,
    /// Stock clients, the OpenTelemetry Collector, the OpenAPI tester, examples and guides
    Interop,
    /// A rolling upgrade to the next format level, and the programs in the last release's manual
    Upgrade,
    /// The migration of logs that 0.1.0, 0.2.0 and 0.3.0 have stored
    Migration,
    /// Backup and restore with real S3 servers and failing stores
    Backup,
    /// The restore of an archive of a million objects
    Archive,
    /// Conditions, keys and queues under faults, and an outside suite for DCB stores
    Streams,
    /// Real processes on slow disks, distant links and gray failures
    Network,
    /// The test suites of other projects, run on Synod
    Judges,
    /// The web UI in a headless Chromium
    Ui,
    /// The tests of the test tools that are not ignored
    Tools,
}

/// What an end-to-end test may need that an external cluster does not offer (docs: design/testing.md, "Other clusters").
const NEEDS: [&str; 3] = ["node faults", "host access", "the local cluster"];

/// The reason of an `#[ignore]` attribute: `suite: NAME`, or `suite: NAME, needs: WHAT`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Declaration {
    pub(crate) suite: Suite,
    /// One of [`NEEDS`].
    pub(crate) needs: Option<&'static str>,
}

impl Declaration {
    /// `None` if the suite or the requirement is unknown.
    pub(crate) fn parse(reason: &str) -> Option<Declaration> {
        let (suite, needs) = match reason.split_once(", needs: ") {
            Some((suite, needs)) => (suite, Some(NEEDS.into_iter().find(|known| *known == needs)?)),
            None => (reason, None),
        };
        Some(Declaration { suite: Suite::from_reason(suite)?, needs })
    }
}

impl Suite {
    /// The suite of an executable's tests that are not ignored.
    pub(crate) fn of_executable(package: &str, executable: &str) -> Suite {
        if TOOLS.contains(&package) {
            Suite::Tools
        } else if default_executables().any(|listed| listed == executable) {
            Suite::Default
        } else {
            Suite::Workspace
        }
    }

    /// The suite that the reason of an `#[ignore]` attribute names, if it names one.
    fn from_reason(reason: &str) -> Option<Suite> {
        let suite = Suite::from_str(reason.strip_prefix("suite: ")?, false).ok()?;
        // `make test` runs no ignored test.
        (!matches!(suite, Suite::Default | Suite::Tools)).then_some(suite)
    }

    /// The packages of [`TOOLS`] that may have tests of this suite.
    pub(crate) fn tools(self) -> &'static [&'static str] {
        match self {
            Suite::Kubernetes | Suite::E2e => &["synod-e2e"],
            Suite::Search => &["synod-search"],
            Suite::Mutants => &["synod-mutants", "synod-search"],
            Suite::Tools => &TOOLS,
            _ => &[],
        }
    }
}

impl fmt::Display for Suite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.to_possible_value().as_ref().map_or("", |value| value.get_name()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_known_suite_is_a_valid_reason() {
        assert_eq!(Suite::from_reason("suite: e2e"), Some(Suite::E2e));
        for reason in ["", "flaky", "suite: nightly", "suite: default", "e2e", "suite: e2e, flaky"] {
            assert_eq!(Suite::from_reason(reason), None, "{reason}");
        }
    }

    #[test]
    fn only_a_known_requirement_can_be_declared() {
        let declared = Declaration { suite: Suite::E2e, needs: Some("node faults") };
        assert_eq!(Declaration::parse("suite: e2e, needs: node faults"), Some(declared));
        assert_eq!(Declaration::parse("suite: e2e, needs: luck"), None);
    }

    #[test]
    fn the_script_lists_the_same_tools() {
        assert!(include_str!("../run").contains(&format!("\ntools=({})\n", TOOLS.join(" "))));
    }

    /// The libraries that a selection of packages links, each with its features.
    fn libraries(selection: &[String], edges: &str) -> std::collections::BTreeSet<String> {
        let mut command = std::process::Command::new("cargo");
        command.args([
            "tree",
            "--locked",
            "--prefix=none",
            "--format={p} [{f}]",
            "--edges=no-proc-macro",
            "--edges",
            edges,
        ]);
        let tree = crate::inventory::output(command.args(selection)).unwrap();
        tree.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
    }

    /// One feature more or less in a library would compile most of the product a second time.
    #[test]
    fn make_test_selects_the_features_that_make_try_has_built() {
        let name = |library: &str| library.split(" [").next().unwrap().to_owned();
        let workspace = ["--workspace".to_owned()];
        let product = libraries(&["--package=synod-cli".to_owned()], "normal");
        let built = libraries(&workspace, "normal");
        let unit: Vec<_> = default_executables()
            .filter(|id| !id.contains("::"))
            .map(|id| format!("--package={id}"))
            .collect();
        for selection in [&workspace[..], &unit] {
            for library in libraries(selection, "normal,dev").difference(&built) {
                let is_in_product = product.iter().any(|used| name(used) == name(library));
                assert!(
                    !is_in_product,
                    "{library} has other features than in `make try`: see sidecar/cli/Cargo.toml"
                );
            }
        }
    }

    /// A suite that no command runs would drop its tests silently.
    #[test]
    fn every_suite_is_documented_and_runs_in_ci() {
        let script = include_str!("../run");
        let gate = include_str!("../../../.ci/run");
        let scheduled = include_str!("../../../.github/workflows/scheduled.yml");
        for suite in Suite::value_variants().iter().filter(|suite| **suite != Suite::Default) {
            let target = format!("suite NAME={suite}");
            let (_, function) = script.split_once(&format!("\nsuite_{suite}() ")).expect(&target);
            let body = function.split("\n}\n").next().unwrap();
            let (_, called) = body.split_once("run_tests ").expect(&target);
            let mut called = called.lines().next().unwrap().split(' ');
            assert!(called.any(|name| name == suite.to_string()), "{target} runs another suite");
            let in_gate = gate.lines().any(|line| line == format!("stage make {target}"));
            let is_scheduled = scheduled.lines().any(|line| line.trim() == format!("- {target}"));
            assert!(in_gate || is_scheduled, "neither the gate nor the schedule runs {target}");
            let documented =
                include_str!("../../../docs/reference/test-suites.md").contains(&format!("`make {target}`"));
            assert!(documented, "docs/reference/test-suites.md lacks {target}");
        }
    }
}

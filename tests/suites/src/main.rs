//! Lists, checks and runs the named test suites (docs: design/testing.md, "Suites").

mod inventory;
mod sources;
mod suite;

use anyhow::{Context, Result, ensure};
use clap::{Parser, Subcommand, ValueEnum};
use inventory::Test;
use std::path::{Path, PathBuf};
use suite::{Suite, TOOLS};

/// List, check and run Synod's named test suites.
///
/// A test that `cargo test` should skip names its suite: #[ignore = "suite: NAME"]. Usually you
/// run `make suite NAME=...`, which installs what the suite needs and then calls this program.
#[derive(Parser)]
#[command(max_term_width = 80)]
struct Arguments {
    /// The cargo-nextest executable; `make verify` installs one
    #[arg(long, env = "SYNOD_NEXTEST", default_value = "cargo-nextest", value_name = "PATH")]
    nextest: PathBuf,
    #[command(subcommand)]
    command: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Print every test with its suite
    List {
        /// How the list is printed
        #[arg(short, long, value_enum, default_value_t = Format::Text)]
        output: Format,
    },
    /// Fail if a test is in no suite; print the size of each suite
    Check {
        /// Also compile and check the test tools
        #[arg(long)]
        all: bool,
    },
    /// Run the tests of these suites
    Run {
        #[arg(required = true)]
        suites: Vec<Suite>,
        /// Run only the tests whose name contains this text
        #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
        only: String,
        /// Skip and list the tests that cannot run on an external cluster
        #[arg(long)]
        external: bool,
        /// Further arguments for `cargo nextest run`
        #[arg(last = true)]
        nextest_arguments: Vec<String>,
    },
}

#[derive(Clone, Copy, ValueEnum)]
enum Format {
    /// One test a line
    Text,
    /// An array of objects with `binary`, `name` and `suite`
    Json,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let tools: Vec<&str> = match &arguments.command {
        Action::List { .. } | Action::Check { all: true } => TOOLS.to_vec(),
        Action::Check { all: false } => Vec::new(),
        Action::Run { suites, .. } => suites.iter().flat_map(|suite| suite.tools()).copied().collect(),
    };
    let tests = inventory::list(&arguments.nextest, &tools)?;
    match arguments.command {
        Action::List { output: Format::Json } => println!("{}", serde_json::to_string_pretty(&tests)?),
        Action::List { output: Format::Text } => {
            for Test { binary, name, suite, .. } in &tests {
                let suite = suite.map_or_else(|| "NONE".to_owned(), |suite| suite.to_string());
                println!("{suite:<11} {binary} {name}");
            }
        }
        Action::Check { all } => check(&tests, all)?,
        Action::Run { suites, only, external, nextest_arguments } => {
            let in_suites = |test: &&Test| test.suite.is_some_and(|suite| suites.contains(&suite));
            let selected = tests.iter().filter(in_suites).filter(|test| test.name.contains(&only));
            let (skipped, tests): (Vec<_>, Vec<_>) =
                selected.partition(|test| external && test.needs.is_some());
            let result = run(&arguments.nextest, &tools, &tests, &nextest_arguments);
            print_skipped(&skipped);
            result?;
        }
    }
    Ok(())
}

fn print_skipped(tests: &[&Test]) {
    for Test { name, needs, .. } in tests {
        println!("{:>12} {name}: needs {}", "SKIP", needs.unwrap_or_default());
    }
    if !tests.is_empty() {
        println!("Skipped on an external cluster: {}. `make suite NAME=e2e` runs them.", tests.len());
    }
}

fn check(tests: &[Test], has_tools: bool) -> Result<()> {
    let mut problems = Vec::new();
    for suite in Suite::value_variants().iter().filter(|suite| has_tools || suite.tools().is_empty()) {
        let count = tests.iter().filter(|test| test.suite == Some(*suite)).count();
        println!("{suite:<11} {count:>4} tests");
        if count == 0 {
            problems.push(format!("the suite {suite} has no test: remove the suite, or restore its tests"));
        }
    }
    for Test { binary, name, .. } in tests.iter().filter(|test| test.suite.is_none()) {
        problems.push(format!(
            "{binary} {name} is in no suite: write #[ignore = \"suite: NAME\"] with a name above"
        ));
    }
    for Test { name, package_name, suite, .. } in tests {
        let package = package_name.as_str();
        if let Some(suite) =
            suite.filter(|suite| TOOLS.contains(&package) && !suite.tools().contains(&package))
        {
            problems.push(format!(
                "the suite {suite} does not compile {package}, which has {name}: see `Suite::tools`"
            ));
        }
    }
    for test in sources::uncompiled(tests, if has_tools { &[] } else { &TOOLS })? {
        problems
            .push(format!("{test} is in no test executable: declare its module, or remove `test = false`"));
    }
    ensure!(problems.is_empty(), "some tests would never run:\n  {}", problems.join("\n  "));
    Ok(())
}

fn run(nextest: &Path, tools: &[&str], tests: &[&Test], arguments: &[String]) -> Result<()> {
    ensure!(!tests.is_empty(), "no test that can run here matches; `make suite NAME=list` lists them");
    let mut command = inventory::nextest(nextest, "run", tools);
    command.arg("--filterset").arg(inventory::filterset(tests)).args(arguments);
    let status = command.status().with_context(|| format!("cannot run {}", nextest.display()))?;
    ensure!(status.success(), "tests failed; see above");
    Ok(())
}

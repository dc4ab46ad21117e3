//! The programs that look for a bug: the simulator and the core's tests, built with mutants.

use anyhow::{Context, bail};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Instant;
use synod_sim::mutant_table::{Detector, SEEDS, detector};

/// The test modules that enable the mutant in `SYNOD_MUTANT`, each with its executable.
const TESTS: &[(&str, &str)] = &[
    ("protocol", "paxos"),
    ("state_machine", "log"),
    ("configurations", "log"),
    ("papers", "paxos"),
    ("scripts", "paxos"),
    ("wal", "sim"),
    ("archive", "sim"),
    ("scenarios", "sim"),
];
/// Number of seeds that must pass without a bug.
const BASELINE_SEEDS: &str = "200";

/// How a bug was detected.
#[derive(Debug)]
pub(crate) struct Detection {
    /// The simulator's sweep, or the test's name.
    pub(crate) by: Detector,
    /// The number of seeds until the first violation, and its seed and property.
    pub(crate) property: String,
    /// How long the successful attempt took, in seconds on one core, without earlier unsuccessful ones.
    pub(crate) seconds: f64,
}

#[derive(Debug)]
pub(crate) struct Programs {
    simulator: PathBuf,
    /// Each test module with its executable.
    tests: Vec<(String, PathBuf)>,
}

/// Returns a build command with mutants, in a separate target directory. It names the whole workspace,
/// so that dependencies are not rebuilt with other features.
fn cargo_command(arguments: &[&str]) -> Command {
    let mut command = Command::new("cargo");
    command
        .args(arguments)
        .args(["--workspace", "--locked", "--message-format=json"])
        .current_dir(workspace_root())
        .stderr(Stdio::inherit());
    command
}

/// Returns the names and paths of the programs that a build produced.
fn executables(mut command: Command) -> anyhow::Result<Vec<(String, PathBuf)>> {
    let output = command.output().context("cargo cannot be run")?;
    if !output.status.success() {
        bail!("the programs with mutants do not build");
    }
    let text = String::from_utf8_lossy(&output.stdout);
    let messages = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let named = messages.filter_map(|message| {
        let path = message.get("executable")?.as_str()?.into();
        Some((message.pointer("/target/name")?.as_str()?.to_owned(), path))
    });
    Ok(named.collect())
}

impl Programs {
    pub(crate) fn build() -> anyhow::Result<Programs> {
        let simulator = ["build", "--bin", "synod-sim-mutants", "--features", "synod-sim/mutants"];
        let simulator = executables(cargo_command(&simulator))?.pop();
        let (_, simulator) = simulator.context("the simulator was built, and cargo does not say where")?;
        let tests = [
            "test",
            "--no-run",
            "--features",
            "synod-sim/mutants",
            "--test=log",
            "--test=paxos",
            "--test=sim",
        ];
        let built = executables(cargo_command(&tests))?;
        let locate = |(module, executable): &(&str, &str)| {
            let (_, path) = built.iter().find(|(name, _)| name == executable)?;
            Some(((*module).to_owned(), path.clone()))
        };
        let tests =
            TESTS.iter().map(locate).collect::<Option<_>>().context("a test executable is missing")?;
        Ok(Programs { simulator, tests })
    }

    /// Checks that the programs pass without a bug: one that always fails would seem to detect every bug.
    pub(crate) fn check_baseline(&self) -> anyhow::Result<()> {
        let sound = Command::new(&self.simulator).args(["sweep", "--seeds", BASELINE_SEEDS]).output()?;
        if !sound.status.success() {
            bail!("without a mutant: {}", String::from_utf8_lossy(&sound.stdout));
        }
        for (name, path) in &self.tests {
            if !Command::new(path)
                .args([&format!("{name}::"), "--include-ignored"])
                .current_dir(core_crate_dir())
                .output()?
                .status
                .success()
            {
                bail!("{name} fails without a mutant");
            }
        }
        Ok(())
    }

    /// Looks for the bug with the simulator for `timeout` seconds, and then with the core's tests. Returns
    /// `None` if nothing detects it.
    pub(crate) fn try_mutant(&self, bug: &str, timeout: u64) -> anyhow::Result<Option<Detection>> {
        let (budget, filter) = match detector(bug) {
            Some(Detector::Sweep { budget, filter }) => (budget, filter),
            _ => (SEEDS, Vec::new()),
        };
        let detection = self.simulate(bug, budget, filter, &["--for", &format!("{timeout}s")])?;
        if detection.is_some() { Ok(detection) } else { self.test(bug) }
    }

    /// Checks that what the table lists still detects the bug.
    pub(crate) fn verify(&self, bug: &str) -> anyhow::Result<Option<Detection>> {
        match detector(bug) {
            Some(Detector::Sweep { budget, filter }) => {
                self.simulate(bug, budget, filter, &["--seeds", &budget.to_string()])
            }
            Some(Detector::Test { program, name }) => {
                let program = self.tests.iter().find(|(test, _)| *test == program);
                let program = program.with_context(|| format!("{bug}: there is no such test program"))?;
                let only = ["--exact", &format!("{}::{name}", program.0)];
                // A test that also fails without the bug shows nothing.
                let sound = run_test(&program.0, &program.1, None, &only)?.is_none();
                Ok(run_test(&program.0, &program.1, Some(bug), &only)?.filter(|_| sound))
            }
            None => {
                bail!("tests/sim/log/mutants.txt lists no sweep or test for {bug}: `make mutants` finds one")
            }
        }
    }

    fn sweep(&self, arguments: &[&str]) -> std::io::Result<Output> {
        Command::new(&self.simulator).args(["sweep", "--threads", "1"]).args(arguments).output()
    }

    fn simulate(
        &self,
        bug: &str,
        budget: u64,
        filter: Vec<String>,
        limit: &[&str],
    ) -> anyhow::Result<Option<Detection>> {
        let began = Instant::now();
        let options: Vec<&str> = filter.iter().map(String::as_str).collect();
        let swept = self.sweep(&[&["--mutant", bug][..], limit, &options].concat())?;
        let (text, seconds) = (String::from_utf8_lossy(&swept.stdout), began.elapsed().as_secs_f64());
        // If a sweep failed for another reason than a violation, no seed is printed.
        let Some((seed, violation)) =
            text.lines().find_map(|line| line.strip_prefix("seed ")?.split_once(": "))
        else {
            return Ok(None);
        };
        if !self.sweep(&["--first", seed, "--seeds", "1"])?.status.success() {
            bail!("seed {seed} also fails without a mutant; see it with: make sim SEED={seed}");
        }
        let count = text
            .lines()
            .find_map(|line| line.split_once(" seeds, ").filter(|_| line.contains("simulated hours")));
        let (count, _) = count.context("the sweep does not say how many seeds it has run")?;
        let property =
            format!("after {count}, seed {seed}: {}", violation.split(": ").next().unwrap_or_default());
        Ok(Some(Detection { by: Detector::Sweep { budget, filter }, property, seconds }))
    }

    fn test(&self, bug: &str) -> anyhow::Result<Option<Detection>> {
        // The tests of slow disks and links take ten times as long as all others together.
        for skip in [&["--skip", "slow"][..], &[]] {
            for program in &self.tests {
                let module = format!("{}::", program.0);
                let detection =
                    run_test(&program.0, &program.1, Some(bug), &[&[module.as_str()], skip].concat())?;
                if detection.is_some() {
                    return Ok(detection);
                }
            }
        }
        Ok(None)
    }
}

/// Returns the first test of a program that fails with the bug.
fn run_test(name: &str, path: &Path, bug: Option<&str>, only: &[&str]) -> anyhow::Result<Option<Detection>> {
    let began = Instant::now();
    let mutant = bug.map(|bug| ("SYNOD_MUTANT", bug));
    let run = Command::new(path)
        .arg("--include-ignored")
        .args(only)
        .envs(mutant)
        .current_dir(core_crate_dir())
        .output()?;
    let text = String::from_utf8_lossy(&run.stdout);
    let prefix = format!("test {name}::");
    let failed = text.lines().find_map(|line| line.strip_prefix(&prefix)?.strip_suffix(" ... FAILED"));
    Ok(failed.filter(|_| !run.status.success()).map(|test| Detection {
        by: Detector::Test { program: name.to_owned(), name: test.to_owned() },
        property: String::new(),
        seconds: began.elapsed().as_secs_f64(),
    }))
}

pub(crate) fn workspace_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..")
}

/// The directory in which cargo runs the core's tests.
fn core_crate_dir() -> PathBuf {
    workspace_root().join("sidecar/paxos")
}

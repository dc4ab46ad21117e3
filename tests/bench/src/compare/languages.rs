//! The load programs of tests/bench/languages.

use crate::measure::{LoadStats, quantiles_argument};
use anyhow::{Context, ensure};
use std::path::PathBuf;
use std::process::Stdio;
use tokio::process::Command;

const BUILD_SCRIPT: &str = "tests/bench/languages/build";
/// Longer than that of other loads, for the JIT compiler of Node.js.
const WARM_UP_SECONDS: u64 = 1;

/// Runs a command, and returns what it prints.
async fn stdout_of(command: &mut Command) -> anyhow::Result<String> {
    let name = command.as_std().get_program().display().to_string();
    let child = command.stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true).spawn();
    let child =
        child.with_context(|| format!("{name} cannot be started: run this at the top of the repository"))?;
    let output = child.wait_with_output().await?;
    ensure!(output.status.success(), "{name} has failed");
    Ok(String::from_utf8(output.stdout)?)
}

/// The folder that has the programs.
pub(super) struct Programs(PathBuf);

impl Programs {
    /// Builds them with the SDKs of this tree.
    pub(super) async fn build() -> anyhow::Result<Programs> {
        Ok(Programs(stdout_of(&mut Command::new(BUILD_SCRIPT)).await?.trim().into()))
    }

    /// Has `tasks` tasks append entries of `size` bytes at one server.
    pub(super) async fn load(
        &self,
        program: &str,
        system: &str,
        address: &str,
        tasks: u32,
        size: u32,
        seconds: u64,
    ) -> anyhow::Result<LoadStats> {
        let numbers = [tasks.into(), size.into(), WARM_UP_SECONDS, seconds].map(|number| number.to_string());
        let mut command = Command::new(self.0.join(program));
        let printed =
            stdout_of(command.args([system, address]).args(numbers).arg(quantiles_argument())).await?;
        serde_json::from_str(&printed).with_context(|| format!("{program} printed {printed:?}"))
    }
}

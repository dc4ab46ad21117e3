//! Measures the storage of real sidecars.

mod catch_up;
mod commit;
pub(crate) mod load;
pub(crate) mod start;
pub(crate) mod trim;
mod write_amplification;

use clap::Subcommand;

/// Benchmarks of the storage.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Catch-up speed of an empty member, with and without concurrent appends.
    ///
    /// Starts three sidecars on loopback, fills their log, and lets a fourth, empty one join. Each round adds and removes a new member. The data is deleted at the end.
    CatchUp(catch_up::Options),
    /// The cost of redb's commit modes: one-phase, two-phase, and two-phase with quick repair.
    ///
    /// Uses transactions like a member's, in a separate file; no sidecar is started.
    Commit(commit::Options),
    /// Startup time and memory with a long log.
    ///
    /// Starts three sidecars on loopback, fills their log, kills them and starts them again.
    Start(start::Options),
    /// The effect of trimming on disk usage and on concurrent appends.
    ///
    /// Starts three sidecars on loopback, fills their log, and lowers its retention while appends continue. Needs about
    /// four times the log's size on disk.
    Trim(trim::Options),
    /// Write amplification: bytes written to disk per byte appended.
    Written(write_amplification::Options),
}

pub(crate) async fn run(command: Command) -> anyhow::Result<()> {
    match command {
        Command::CatchUp(options) => catch_up::run(options).await,
        Command::Commit(options) => tokio::task::block_in_place(|| commit::run(&options)),
        Command::Start(options) => start::run(options).await,
        Command::Trim(options) => trim::run(options).await,
        Command::Written(options) => write_amplification::run(options).await,
    }
}

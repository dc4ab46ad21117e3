//! `admin`: the administrator's commands.

mod cluster;

use crate::connect::OrDataDir;
use crate::{
    admin_request, backup, demotion, erasure, export, grants, import, offline, purge, recover, retention,
    role, status, tiering, wait,
};
use clap::Subcommand;
use std::io::Write;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List the members of the cluster.
    Members(OrDataDir<status::Options>),
    /// List all configurations and leaderships so far.
    ClusterHistory(OrDataDir<status::Options>),
    /// Print whether this member leads, and the fencing epoch that its application appends with.
    Role(OrDataDir<role::Options>),
    /// Show, try out and set how long entries are kept.
    #[command(subcommand)]
    Retention(retention::Command),
    /// Keep old entries only in object storage. On Kubernetes, edit spec.history instead.
    #[command(subcommand)]
    Tiering(tiering::Command),
    /// Remove the bytes of deleted streams from all volumes now, and wait for it.
    #[command(mut_arg("timeout", admin_request::long_timeout))]
    Purge(admin_request::Options),
    /// Show which copies of the log still have deleted or erased entries.
    #[command(subcommand)]
    Erasure(erasure::Command),
    /// List what the grants of remote clients hold in the log, and release it.
    #[command(subcommand)]
    Grants(grants::Command),
    /// Export a whole log or its entries as lines of JSON, or its entries as Parquet.
    Export(Box<export::Options>),
    /// Build a backup archive from an export, or from any system's entries as lines of JSON.
    Import(import::Options),
    /// Save a running log, and list, verify and prune archives.
    #[command(subcommand)]
    Backup(backup::Command),
    /// Create a new cluster of one member from an archive: at its end, at an index, or at a time.
    Restore(backup::RestoreOptions),
    /// Stop or resume the writes to this log, so that another one can take over.
    #[command(subcommand)]
    Demotion(demotion::Command),
    /// Recover from the permanent loss of a quorum.
    ///
    /// Shows what would be kept and lost, then creates a new
    /// cluster of one member from the survivors' directories, which are not changed.
    Recover(recover::RecoverOptions),
    /// Show what a data directory holds: identity, positions, configuration.
    Inspect(offline::InspectOptions),
    /// Check every slot record of a data directory, and report damage.
    Fsck(offline::InspectOptions),
    /// Transfer leadership to another member before this one stops: the preStop hook.
    ///
    /// For two minutes this member does not
    /// campaign, unless no other one leads. SIGTERM also transfers leadership.
    Prestop(wait::PrestopOptions),
    /// Print a completion script for your shell.
    Completion {
        /// The shell.
        shell: clap_complete::Shell,
    },
    #[command(flatten)]
    Cluster(cluster::Command),
}

pub(crate) async fn run(command: Command) -> anyhow::Result<()> {
    match command {
        Command::Members(options) => status::members(options.resolve()).await,
        Command::ClusterHistory(options) => status::history(options.resolve()).await,
        Command::Role(options) => role::run(options.resolve()).await,
        Command::Retention(command) => retention::run(command).await,
        Command::Tiering(command) => tiering::run(command).await,
        Command::Purge(options) => purge::run(options).await,
        Command::Erasure(command) => erasure::run(command).await,
        Command::Grants(command) => grants::run(command).await,
        Command::Export(options) => export::run(*options).await,
        Command::Import(options) => import::run(options).await,
        Command::Backup(command) => backup::run(command).await,
        Command::Restore(options) => backup::restore(options).await,
        Command::Demotion(command) => demotion::run(command).await,
        Command::Recover(options) => recover::recover(&options).await,
        Command::Inspect(options) => offline::inspect(&options),
        Command::Fsck(options) => offline::fsck(&options),
        Command::Prestop(options) => wait::prestop(options).await,
        Command::Completion { shell } => {
            let mut text = Vec::new();
            clap_complete::generate(shell, &mut crate::command(), "synod", &mut text);
            Ok(std::io::stdout().write_all(&text)?)
        }
        Command::Cluster(command) => cluster::run(command).await,
    }
}

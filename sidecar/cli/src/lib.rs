//! The commands of `synod`.
#![forbid(unsafe_code)]

mod admin;
mod admin_request;
mod append;
mod backup;
mod checkpoints;
mod child;
mod connect;
mod consumers;
mod demotion;
mod dev;
mod entries;
mod erasure;
mod escape;
mod export;
mod failure;
mod filter;
mod grants;
mod help;
mod lock;
mod logging;
mod offline;
mod proxy;
mod purge;
mod queue;
mod recover;
mod retention;
mod role;
mod run;
mod schedule;
mod status;
mod streams;
mod subscribe;
mod table;
mod tiering;
mod ui;
mod units;
mod wait;

pub use dev::remote::write_credentials;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};
use failure::{ErrorJson, FailureKind, error_chain, print_stderr};
use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

/// How long a member that has stopped may take to close its disk.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// A replicated log beside your application.
///
/// Each replica runs `synod run`; applications connect to its Unix socket. On Kubernetes the operator
/// starts it in every pod of a PaxosCluster. To try it on this machine: `synod dev`.
#[derive(Debug, Parser)]
#[command(name = "synod", version, max_term_width = 80)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run one member, until SIGTERM.
    Run(Box<run::Options>),
    /// Run a whole cluster on this machine, until Ctrl-C.
    Dev(Box<dev::Options>),
    /// Serve the socket of a remote log in this pod or on this machine, until SIGTERM.
    Proxy(proxy::Options),
    /// Append entries: the arguments, or each line of standard input, also an empty one.
    Append(append::AppendOptions),
    /// Print the log's last entries, then live with -f.
    Tail(entries::TailOptions),
    /// Print entries by their indexes, or those of a stream.
    Read(entries::ReadOptions),
    /// Process a consumer's entries as they arrive.
    ///
    /// Prints the entries that the consumer has not processed, then new ones; or passes them to a command, and advances the
    /// consumer when it succeeds.
    Subscribe(subscribe::Options),
    /// List, delete and erase streams.
    #[command(subcommand)]
    Stream(streams::Command),
    /// List the types of the stored entries.
    Types(status::Options),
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
    /// Save, fetch and list checkpoints: the application's state at an index.
    #[command(subcommand)]
    Checkpoint(checkpoints::Command),
    /// Manage consumers: named positions after which retention keeps all entries.
    #[command(subcommand)]
    Consumers(consumers::Command),
    /// Manage work queues, and run a command for each job.
    #[command(subcommand)]
    Queue(queue::Command),
    /// Manage schedules, which append an entry by a cron expression.
    #[command(subcommand)]
    Schedule(schedule::Command),
    /// Run a command under a lock, or show who holds it.
    Lock(lock::Options),
    /// Read, write and watch the rows of a key-value table.
    #[command(subcommand)]
    Table(table::Command),
    /// Serve a read-only web UI on this machine, until Ctrl-C: members, charts, entries, consumers and queues.
    Ui(ui::Options),
    /// Connect standard input and output to the member: for `kubectl synod ui`.
    #[command(hide = true)]
    Relay(ui::RelayOptions),
    /// Kill the commands of `queue work` or `lock` when it ends.
    #[command(hide = true)]
    Watchdog,
    /// Show the status of this member and its cluster.
    Status(status::Options),
    /// List the members of the cluster.
    Members(status::Options),
    /// List all configurations and leaderships so far.
    ClusterHistory(status::Options),
    /// Print whether this member leads, and the fencing epoch that its application appends with.
    Role(role::Options),
    /// Wait until this member is ready, or knows a leader.
    Wait(wait::WaitOptions),
    /// Succeed if this member responds: for probes in scripts.
    Probe(wait::ProbeOptions),
    /// Transfer leadership to another member before this one stops: the preStop hook.
    ///
    /// For two minutes this member does not
    /// campaign, unless no other one leads. SIGTERM also transfers leadership.
    Prestop(wait::PrestopOptions),
    /// Show what a data directory holds: identity, positions, configuration.
    Inspect(offline::InspectOptions),
    /// Check every slot record of a data directory, and report damage.
    Fsck(offline::InspectOptions),
    /// Export a log or its backup as Parquet, or a data directory as lines of JSON.
    Export(Box<export::Options>),
    /// Save a running log, and list, verify and prune archives.
    #[command(subcommand)]
    Backup(backup::Command),
    /// Create a new cluster of one member from an archive: at its end, at an index, or at a time.
    Restore(backup::RestoreOptions),
    /// Stop or resume the writes to this log, so that another one can take over.
    #[command(subcommand)]
    Demotion(demotion::Command),
    /// List what the grants of remote clients hold in the log, and release it.
    #[command(subcommand)]
    Grants(grants::Command),
    /// Recover from the permanent loss of a quorum.
    ///
    /// Shows what would be kept and lost, then creates a new
    /// cluster of one member from the survivors' directories, which are not changed.
    Recover(recover::RecoverOptions),
    /// Form a cluster and change its members, without an operator.
    #[command(subcommand)]
    Admin(admin::Command),
    /// Print a completion script for your shell.
    Completion {
        /// The shell.
        shell: clap_complete::Shell,
    },
}

/// A failure that the command's output already describes.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct AlreadyReported(String);

/// Whether the command line asks for output for programs.
fn wants_json() -> bool {
    let words: Vec<String> = std::env::args_os()
        .map(|word| word.to_string_lossy().into_owned())
        .take_while(|word| word != "--")
        .collect();
    words.iter().any(|word| word == "-ojson" || word == "--output=json")
        || words.windows(2).any(|pair| matches!(pair[0].as_str(), "-o" | "--output") && pair[1] == "json")
}

/// How to print.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    /// For people.
    Text,
    /// For programs.
    Json,
}

/// The definition of the command line.
fn command() -> clap::Command {
    help::with_layout(Cli::command())
}

/// Runs the command line. The exit code is 0, 2 for a wrong command line, or that of [`FailureKind`].
pub fn main() -> ExitCode {
    let cli = Cli::from_arg_matches(&command().get_matches()).unwrap_or_else(|error| error.exit());
    let mut builder = match cli.command {
        // They run in pods, and only copy bytes: a thread per core of the node would waste memory.
        Command::Proxy(_) | Command::Relay(_) => tokio::runtime::Builder::new_current_thread(),
        Command::Watchdog => tokio::runtime::Builder::new_current_thread(),
        _ => tokio::runtime::Builder::new_multi_thread(),
    };
    let runtime = match builder.enable_all().thread_name("synod").max_blocking_threads(32).build() {
        Ok(runtime) => runtime,
        Err(error) => {
            print_stderr(format_args!("synod: cannot start: {error}"));
            return ExitCode::FAILURE;
        }
    };
    let serves = matches!(cli.command, Command::Run(_) | Command::Dev(_));
    let result = runtime.block_on(dispatch(cli.command));
    if serves {
        // Dropping the tasks releases the last handles to the storage, which closes it.
        runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
    } else {
        // A read of standard input that nobody waits for any more must not hold the process.
        runtime.shutdown_background();
    }
    match result {
        Ok(()) => ExitCode::SUCCESS,
        // A closed pipe (`synod tail | head`) is not an error.
        Err(error) if is_broken_pipe(&error) => ExitCode::SUCCESS,
        Err(error) => {
            if let Some(lock::CommandFailed(code)) = error.downcast_ref() {
                return ExitCode::from(*code);
            }
            let error = add_output_context(error);
            if wants_json() && !error.is::<AlreadyReported>() {
                let error = serde_json::json!({"error": ErrorJson::new(&error)});
                // If this cannot be printed, the exit code tells.
                drop(writeln!(std::io::stdout(), "{error}"));
            }
            print_stderr(format_args!("synod: {}", error_chain(&error)));
            ExitCode::from(FailureKind::from_error(&error).code())
        }
    }
}

/// Labels a failure to write the output: the bare OS error could be mistaken for one of the member's disk.
fn add_output_context(error: anyhow::Error) -> anyhow::Error {
    match error.downcast_ref::<std::io::Error>() {
        Some(io) if io.kind() == std::io::ErrorKind::StorageFull && error.chain().len() == 1 => {
            error.context("cannot print the response")
        }
        _ => error,
    }
}

fn is_broken_pipe(error: &anyhow::Error) -> bool {
    let broken = std::io::ErrorKind::BrokenPipe;
    error.downcast_ref::<std::io::Error>().is_some_and(|error| error.kind() == broken)
}

async fn dispatch(command: Command) -> anyhow::Result<()> {
    match command {
        Command::Run(options) => run::run(*options).await,
        Command::Dev(options) => dev::run(*options).await,
        Command::Proxy(options) => proxy::run(options).await,
        Command::Append(options) => append::append(options).await,
        Command::Tail(options) => entries::tail(options).await,
        Command::Read(options) => entries::read(options).await,
        Command::Subscribe(options) => subscribe::run(options).await,
        Command::Stream(command) => streams::run(command).await,
        Command::Types(options) => streams::types(options).await,
        Command::Retention(command) => retention::run(command).await,
        Command::Tiering(command) => tiering::run(command).await,
        Command::Erasure(command) => erasure::run(command).await,
        Command::Purge(options) => purge::run(options).await,
        Command::Checkpoint(command) => checkpoints::run(command).await,
        Command::Consumers(command) => consumers::run(command).await,
        Command::Queue(command) => queue::run(command).await,
        Command::Schedule(command) => schedule::run(command).await,
        Command::Lock(options) => lock::run(options).await,
        Command::Table(command) => table::run(command).await,
        Command::Ui(options) => ui::run(options).await,
        Command::Relay(options) => ui::relay(options).await,
        Command::Watchdog => child::run_watchdog(),
        Command::Status(options) => status::status(options).await,
        Command::Members(options) => status::members(options).await,
        Command::ClusterHistory(options) => status::history(options).await,
        Command::Role(options) => role::run(options).await,
        Command::Wait(options) => wait::wait(options).await,
        Command::Probe(options) => wait::probe(options).await,
        Command::Prestop(options) => wait::prestop(options).await,
        Command::Inspect(options) => offline::inspect(&options),
        Command::Fsck(options) => offline::fsck(&options),
        Command::Export(options) => export::run(*options).await,
        Command::Backup(command) => backup::run(command).await,
        Command::Restore(options) => backup::restore(options).await,
        Command::Grants(command) => grants::run(command).await,
        Command::Demotion(command) => demotion::run(command).await,
        Command::Recover(options) => recover::recover(&options).await,
        Command::Admin(command) => admin::run(command).await,
        Command::Completion { shell } => {
            let mut text = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "synod", &mut text);
            Ok(std::io::stdout().write_all(&text)?)
        }
    }
}

/// Resolves at SIGTERM or SIGINT. As process 1 of a container a program gets neither without a handler.
async fn stop_signal() -> anyhow::Result<()> {
    use tokio::signal::unix::{SignalKind, signal};
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    Ok(())
}

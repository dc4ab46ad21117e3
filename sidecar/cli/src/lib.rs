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
mod import;
mod lock;
mod logging;
mod loopback;
mod machine;
mod offline;
mod output;
mod proxy;
mod purge;
mod queue;
#[cfg(test)]
#[path = "../../../tests/repository/quoted_commands.rs"]
mod quoted_commands;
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

/// A replicated log beside your application. To try it, run `synod dev`.
#[derive(Debug, Parser)]
#[command(name = "synod", version, max_term_width = 80)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a whole cluster on this machine, until Ctrl-C.
    Dev(Box<dev::Options>),
    /// Append entries to the log.
    ///
    /// The entries are the arguments, or else the lines of standard input, also empty ones. A line ends with LF or CRLF,
    /// and loses a byte order mark at its beginning. --file and --stdin-binary keep every byte.
    Append(append::AppendOptions),
    /// Print entries: all, a range or the last ones; follow with -f.
    Read(entries::ReadOptions),
    /// List, delete and erase streams.
    #[command(subcommand)]
    Stream(streams::Command),
    /// Process entries in order, from a position that the log stores.
    #[command(subcommand)]
    Consumer(consumers::Command),
    /// Manage work queues, and run a command for each job.
    #[command(subcommand)]
    Queue(queue::Command),
    /// Append an entry periodically, by a cron expression.
    #[command(subcommand)]
    Schedule(schedule::Command),
    /// Run a command under a lock, or show who holds it.
    #[command(subcommand)]
    Lock(lock::Command),
    /// Read, write and watch the rows of a key-value table.
    #[command(subcommand)]
    Table(table::Command),
    /// Show replicated state machines and their replicas.
    #[command(subcommand)]
    Machine(machine::Command),
    /// Save and fetch the application's state at an index.
    #[command(subcommand)]
    Checkpoint(checkpoints::Command),
    /// Show the status of this member and its cluster.
    Status(status::Options),
    /// Wait until this member is ready, or knows a leader.
    Wait(wait::WaitOptions),
    /// Serve a read-only web UI on this machine, until Ctrl-C.
    Ui(ui::Options),
    /// Run one member, as the operator does in each pod.
    Run(Box<run::Options>),
    /// Serve the socket of a remote log in this pod or on this machine.
    Proxy(proxy::Options),
    /// Operate a log: retention, backup, export, membership, repair.
    #[command(subcommand)]
    Admin(admin::Command),
    /// Connect standard input and output to the member: for `kubectl synod ui`.
    #[command(hide = true)]
    Relay(ui::RelayOptions),
    /// Kill the commands of `queue work` or `lock run` when it ends.
    #[command(hide = true)]
    Watchdog,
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
    synod_net::log_queue::flush();
    match result {
        Ok(()) => ExitCode::SUCCESS,
        // A closed pipe (`synod read | head`) is not an error.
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
        Command::Read(options) => entries::read(options).await,
        Command::Stream(command) => streams::run(command).await,
        Command::Machine(command) => machine::run(command).await,
        Command::Checkpoint(command) => checkpoints::run(command).await,
        Command::Consumer(command) => consumers::run(command).await,
        Command::Queue(command) => queue::run(command).await,
        Command::Schedule(command) => schedule::run(command).await,
        Command::Lock(command) => lock::run(command).await,
        Command::Table(command) => table::run(command).await,
        Command::Ui(options) => ui::run(options).await,
        Command::Relay(options) => ui::relay(options).await,
        Command::Watchdog => child::run_watchdog(),
        Command::Status(options) => status::status(options).await,
        Command::Wait(options) => wait::wait(options).await,
        Command::Admin(command) => admin::run(command).await,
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

//! `dev`: a whole cluster on this machine, to write and test applications with, and its faults on command.

mod backup;
mod cluster;
mod control;
mod http;
mod links;
mod membership;
pub(crate) mod remote;
mod ui;

use super::failure::{print_line, print_stderr};
use super::stop_signal;
use crate::connect::{DataDir, path_from_env};
use crate::logging::{LogFormat, start_logging};
use crate::{Format, admin_request, retention, tiering};
use anyhow::{Context, bail};
use clap::{Args, Subcommand};
use cluster::{Cluster, MAX_MEMBERS};
use std::fmt;
use std::os::unix::process::parent_id;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;
use synod_api::listen::listen_unix;
use synod_member::storage::{self, StorageError};

/// The control socket's name in the directory.
const CONTROL_SOCKET: &str = "control.sock";
const DEFAULT_REPLICAS: u8 = 3;
/// Interval between polls for members that have exited on their own.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Debug, Args)]
#[command(
    subcommand_value_name = "FAULT",
    subcommand_help_heading = "Faults and changes of a running cluster"
)]
pub(super) struct Options {
    #[command(subcommand)]
    fault: Option<Fault>,
    /// The number of members. Default: as many as --dir contains, or 3.
    #[arg(long, value_name = "N", value_parser = replicas_parser())]
    replicas: Option<u8>,
    /// Keep the data in this directory, and reuse the data that it contains. By default the data is deleted at the end.
    /// For a fault: the directory of the running cluster, by default that of $SYNOD_SOCKET.
    #[arg(long, env = "SYNOD_DEV_DIR", global = true, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Stop when the process that started this one has ended, such as a test that was killed.
    #[arg(long, env = "SYNOD_DEV_EXIT_WITH_PARENT")]
    exit_with_parent: bool,
    /// Set the retention rules in this file at the start: see `synod admin retention set --help`.
    #[arg(long, value_name = "FILE")]
    retention: Option<PathBuf>,
    /// Enable tiering: members may keep old history files only in --backup. It stays on until `synod admin tiering disable`.
    #[arg(long, requires = "backup", conflicts_with = "backup_skip_when_behind")]
    tiered: bool,
    /// The most that a member keeps of the data that it may evict. Default: it evicts when its disk is half full.
    #[arg(long, requires = "tiered", value_name = "SIZE", value_parser = crate::units::parse_bytes)]
    local_bytes: Option<u64>,
    #[command(flatten)]
    remote: remote::RemoteOptions,
    #[command(flatten)]
    limits: crate::run::ClientLimits,
    /// Serve /metrics and the probes of member N on this port + N of 127.0.0.1.
    #[arg(long, value_name = "PORT")]
    health_port: Option<u16>,
    /// Serve the web UI on this port of 127.0.0.1. Default: a free one.
    #[arg(long, value_name = "PORT")]
    ui_port: Option<u16>,
    /// What the members log: error, warn, info, debug, or a list of targets and levels.
    #[arg(long, env = "SYNOD_LOG", default_value = "warn", value_name = "FILTER")]
    log: String,
    #[command(flatten)]
    archive: crate::backup::BackupOptions,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Subcommand)]
enum Fault {
    /// Kill a member, as if its machine lost power.
    Kill(Member),
    /// Start a member that was killed.
    Start(Member),
    /// Kill a member, delete its data, and wait until an empty member has replaced it. The others must be a quorum.
    Wipe(Member),
    /// Add members, or remove those with the highest numbers and delete their data. Prints each new configuration.
    Scale {
        /// The new number of members, from 1 to 15.
        #[arg(value_name = "N", value_parser = replicas_parser())]
        replicas: u8,
    },
    /// Pause a member: it does nothing until it is resumed.
    Pause(Member),
    /// Resume a paused member.
    Resume(Member),
    /// Cut a member's links to all others.
    Cut(Member),
    /// Restore a member's links: neither cut nor slow.
    Heal(Member),
    /// Make a member's links slow.
    Slow {
        #[command(flatten)]
        member: Member,
        /// The delay each way; at most 1m.
        #[arg(long, default_value = "100ms", value_name = "DURATION", value_parser = parse_delay)]
        by: Duration,
    },
    /// Advance the cluster's time: timers and schedules become due, leases and locks expire, and entries age.
    AdvanceTime {
        /// How far, such as 15m or 30d; at most 50 years in total.
        #[arg(value_name = "DURATION", value_parser = crate::units::parse_positive)]
        by: Duration,
    },
    /// Remember the log as it is now, until the cluster ends. All members restart, and all faults end.
    Backup,
    /// Replace the log by the backup, under a new log id, as a real restore does. All members restart, and all faults end.
    Restore,
    /// Show the members and their faults, as JSON.
    Show,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Args)]
struct Member {
    /// The member's number, from 0; or `leader`, or `follower`.
    #[arg(value_name = "MEMBER")]
    target: Target,
}

/// The member that a fault is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Target {
    Number(usize),
    Leader,
    Follower,
}

impl FromStr for Target {
    type Err = String;

    fn from_str(text: &str) -> Result<Target, String> {
        match text {
            "leader" => Ok(Target::Leader),
            "follower" => Ok(Target::Follower),
            _ => text
                .strip_prefix("dev-")
                .unwrap_or(text)
                .parse()
                .map(Target::Number)
                .map_err(|_| "write a member's number, from 0, or `leader` or `follower`".to_owned()),
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::Number(number) => number.fmt(f),
            Target::Leader => f.write_str("leader"),
            Target::Follower => f.write_str("follower"),
        }
    }
}

fn replicas_parser() -> clap::builder::RangedI64ValueParser<u8> {
    clap::value_parser!(u8).range(1..=i64::from(MAX_MEMBERS))
}

fn parse_delay(text: &str) -> Result<Duration, String> {
    let delay = crate::units::parse_duration(text)?;
    if delay <= Duration::from_mins(1) { Ok(delay) } else { Err("at most 1m".to_owned()) }
}

pub(super) async fn run(options: Options) -> anyhow::Result<()> {
    match options.fault {
        Some(fault) => {
            let dir = options
                .dir
                .or_else(dir_of_socket)
                .context("select the cluster with --dir DIR or SYNOD_SOCKET, as printed by `synod dev`")?;
            control::call(&dir.join(CONTROL_SOCKET), fault).await
        }
        None => serve(options).await,
    }
}

/// The directory of the dev cluster that has the socket in `SYNOD_SOCKET`.
fn dir_of_socket() -> Option<PathBuf> {
    let socket = path_from_env("SYNOD_SOCKET")?;
    synod_client::socket_path(&socket).parent().map(Path::to_owned)
}

async fn serve(options: Options) -> anyhow::Result<()> {
    let parent = options.exit_with_parent.then(parent_id);
    start_logging(LogFormat::Text, &options.log)?;
    options.archive.config()?;
    let retention = options.retention.as_deref().map(retention::file::read).transpose()?;
    let (dir, _temporary) = match &options.dir {
        Some(dir) => (std::path::absolute(dir)?, None),
        None => {
            let temporary = tempfile::Builder::new().prefix("synod-dev-").tempdir()?;
            (temporary.path().to_owned(), Some(temporary))
        }
    };
    if matches!(storage::check_empty(&dir), Err(StorageError::NotEmpty { .. } | StorageError::InUse { .. })) {
        let dir = dir.display();
        bail!(
            "{dir} is the data directory of one member, but --dir takes a directory that contains those of all members. To run \
             it: mkdir cluster && mv {dir} cluster/dev-0 && synod dev --dir cluster --replicas 1"
        );
    }
    let replicas = initial_size(&dir, options.replicas)?;
    cluster::check_socket_paths(&dir, replicas)?;
    options.remote.check_ports(replicas)?;
    std::fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
    // First of all: a second cluster in the same directory is rejected before it touches anything.
    let (listener, bound) = listen_unix(&dir.join(CONTROL_SOCKET), 0o600).await?;
    options.remote.prepare(&dir, MAX_MEMBERS).inspect_err(|_| bound.remove())?;
    let ui = synod_ui::Server::bind(options.ui_port.unwrap_or(0)).await.inspect_err(|_| bound.remove())?;
    let mut stop = std::pin::pin!(stop_request(parent));
    let cluster = Arc::new(Cluster::start(&dir, replicas, &options).await?);
    // A command that changes the members waits until the log is formed.
    let forming = cluster.lock().await;
    let serving = tokio::spawn(control::serve(listener, cluster.clone()));
    let outcome = tokio::select! {
        formed = form(&cluster, retention, &options) => formed.map(|()| true),
        signal = &mut stop => signal.map(|()| false),
    };
    drop(forming);
    let outcome = match outcome {
        Ok(true) => {
            print_usage(&dir, replicas, &options, &ui.url());
            tokio::select! {
                served = ui.serve(cluster.clone(), Some(cluster.clone())) => served.map_err(Into::into),
                never = report_exits(&cluster) => match never {},
                signal = &mut stop => signal,
            }
        }
        ended => ended.map(drop),
    };
    bound.remove();
    serving.abort();
    cluster.stop().await;
    outcome
}

/// The number of members to start. A directory that has a cluster keeps the size to which that was scaled.
fn initial_size(dir: &Path, requested: Option<u8>) -> anyhow::Result<u8> {
    let has_data = |number: &u8| {
        std::fs::read_dir(dir.join(format!("dev-{number}"))).is_ok_and(|mut files| files.next().is_some())
    };
    let Some(last) = (0..MAX_MEMBERS).rfind(has_data) else {
        return Ok(requested.unwrap_or(DEFAULT_REPLICAS));
    };
    let stored = last + 1;
    match requested {
        Some(requested) if requested != stored => bail!(
            "this directory holds a cluster of {stored} replicas: start it without --replicas, and run `synod dev scale \
             {requested}`"
        ),
        _ => Ok(stored),
    }
}

/// Waits for a signal, or until this process has another parent than the given one. It polls, because the signal that Linux
/// offers for this is also sent when only the parent's thread ends.
async fn stop_request(parent: Option<u32>) -> anyhow::Result<()> {
    let orphaned = async {
        while parent == Some(parent_id()) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        result = stop_signal() => result,
        () = orphaned, if parent.is_some() => Ok(()),
    }
}

async fn form(
    cluster: &Cluster,
    retention: Option<retention::file::Retention>,
    options: &Options,
) -> anyhow::Result<()> {
    for number in cluster.unjoined_members().await? {
        membership::add(cluster, number).await?;
    }
    cluster.form().await?;
    let member = DataDir { data_dir: cluster.data_dir(0) };
    let admin = admin_request::Options { member, timeout: cluster::STARTUP_TIMEOUT, output: Format::Text };
    if let Some(retention) = retention {
        retention::set(retention, &admin).await?;
    }
    if options.tiered {
        tiering::set(true, options.local_bytes, &admin).await?;
    }
    Ok(())
}

/// Reports members that exit on their own; the others continue.
async fn report_exits(cluster: &Cluster) -> std::convert::Infallible {
    loop {
        for (number, how) in cluster.take_exited_members().await {
            print_stderr(format_args!(
                "member {number} ended ({how}); the others keep running. To start it: synod dev start {number}"
            ));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// How this program is called in a terminal: by its name where PATH leads to it, otherwise by its path.
fn program_name() -> String {
    let Ok(path) = std::env::current_exe() else { return "synod".to_owned() };
    let name = path.file_name().unwrap_or_default();
    let on_path = std::env::var_os("PATH").is_some_and(|folders| {
        std::env::split_paths(&folders)
            .any(|folder| folder.join(name).canonicalize().is_ok_and(|it| it == path))
    });
    if on_path { name.to_string_lossy().into_owned() } else { path.display().to_string() }
}

/// Prints how to use the cluster, which keeps running if standard output is closed.
fn print_usage(dir: &Path, replicas: u8, options: &Options, ui_url: &str) {
    let (is_persistent, remote) = (options.dir.is_some(), options.remote.usage(dir));
    let socket = |number| dir.join(format!("dev-{number}.sock")).display().to_string();
    let sockets: String = (0..replicas).map(|number| format!("  {}\n", socket(number))).collect();
    let (synod, place) = (program_name(), dir.display());
    let end = if is_persistent { "the data is kept" } else { "the data is deleted" };
    drop(print_line(format_args!(
        "A cluster of {replicas} runs. Its sockets:\n{sockets}\n\
         Watch it in a browser:\n  {ui_url}\n\n\
         Try, in another terminal:\n  export SYNOD_SOCKET={}\n  {synod} append hello\n  {synod} read -f\n\n\
         {remote}Inject faults (kill, start, wipe, pause, resume, cut, heal, slow), or scale:\n  export SYNOD_DEV_DIR={place}\n  {synod} dev kill \
         leader\n  {synod} dev scale 5\n\
         Ctrl-C ends the cluster; {end}.",
        socket(0)
    )));
}

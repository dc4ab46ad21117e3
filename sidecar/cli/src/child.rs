//! Runs the user's command for an entry.

use anyhow::Context;
use rustix::process::{Pid, Signal, kill_process_group};
use std::collections::HashSet;
use std::ffi::OsString;
use std::io::{ErrorKind, PipeWriter, Write};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;
use synod_client::Entry;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, ChildStderr, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

/// How much is kept of the end of a command's standard error, in bytes.
const LAST_ERROR_BYTES: usize = 4_096;
/// How long the rest of standard error is awaited after a command has ended.
const DRAIN_TIME: Duration = Duration::from_millis(250);

/// How a command has ended.
pub(super) struct Exit {
    pub(super) status: ExitStatus,
    /// The end of its standard error.
    pub(super) last_errors: String,
}

/// Copies a command's standard error to that of this process, and keeps its end in `last`.
async fn copy_errors(mut pipe: ChildStderr, last: watch::Sender<Vec<u8>>) {
    let (mut buffer, mut stderr) = (vec![0; LAST_ERROR_BYTES], tokio::io::stderr());
    while let Ok(count @ 1..) = pipe.read(&mut buffer).await {
        last.send_modify(|last| {
            last.extend_from_slice(&buffer[..count]);
            last.drain(..last.len().saturating_sub(LAST_ERROR_BYTES));
        });
        // A closed standard error of this process must not fail the command.
        drop(stderr.write_all(&buffer[..count]).await);
        drop(stderr.flush().await);
    }
}

/// Returns the command line `words`, with the variables that describe `entry`.
pub(super) fn command(words: &[OsString], entry: &Entry, log_id: &str) -> anyhow::Result<Command> {
    let (program, arguments) = words.split_first().context("no command is given")?;
    let mut command = Command::new(program);
    command
        .args(arguments)
        .env("SYNOD_ENTRY_INDEX", entry.index.to_string())
        .env("SYNOD_ENTRY_TYPE", entry.event_type.as_deref().unwrap_or_default())
        .env("SYNOD_ENTRY_TAGS", entry.tags.join("\n"))
        .env("SYNOD_ENTRY_TOMBSTONE", entry.tombstone.map_or("", synod_client::Tombstone::as_str))
        .env("SYNOD_ENTRY_REDACTED", if entry.redacted { "true" } else { "" })
        // Not SYNOD_LOG_ID, which would bind a `synod` that the command runs against another log.
        .env("SYNOD_ENTRY_LOG_ID", log_id);
    Ok(command)
}

/// A process that kills the running commands when this one ends, even by SIGKILL: it sees the end of a pipe. Unlike a parent
/// death signal, that reaches the commands' children too.
pub(super) struct Watchdog(PipeWriter);

impl Watchdog {
    pub(super) fn start() -> std::io::Result<Watchdog> {
        // Ctrl-Z would suspend the renewals, but not the commands in their own groups. Tokio never removes a handler.
        drop(signal(SignalKind::from_raw(Signal::TSTP.as_raw()))?);
        let (reader, writer) = std::io::pipe()?;
        let mut command = Command::new(std::env::current_exe()?);
        // In its own group, it survives a signal to this process's.
        command.arg("watchdog").stdin(reader).stdout(Stdio::null()).process_group(0).spawn()?;
        Ok(Watchdog(writer))
    }

    fn send(&self, verb: &str, group: Pid) -> std::io::Result<()> {
        // One write, so that the lines of two threads do not mix.
        (&self.0).write_all(format!("{verb} {}\n", group.as_raw_nonzero()).as_bytes())
    }

    /// As [`run`], in a process group of its own: Ctrl-C does not reach it, and dropping the future kills its children too.
    pub(super) async fn run(&self, mut command: Command, input: &[u8]) -> anyhow::Result<Exit> {
        let mut child = spawn(command.process_group(0).stderr(Stdio::piped()))?;
        let mut guard = self.watch(&child)?;
        let (sender, last_errors) = watch::channel(Vec::new());
        let copy =
            tokio::spawn(copy_errors(child.stderr.take().context("it has no standard error")?, sender));
        let status = feed_and_wait(&mut child, input).await?;
        // The id may be given to another process from now on.
        guard.has_ended = true;
        // A process that the command has left running may keep the pipe open. The copy then continues in the background.
        drop(tokio::time::timeout(DRAIN_TIME, copy).await);
        let last_errors = String::from_utf8_lossy(&last_errors.borrow()).into_owned();
        Ok(Exit { status, last_errors })
    }

    /// Runs a command as [`Watchdog::run`] does, with its own standard input. Its group gets SIGTERM when `stop` resolves,
    /// and then SIGKILL when the command has ended: a shell ends at once, and leaves its children running.
    pub(super) async fn supervise(
        &self,
        mut command: Command,
        stop: impl Future,
    ) -> anyhow::Result<ExitStatus> {
        let mut child =
            command.process_group(0).kill_on_drop(true).spawn().context("it cannot be started")?;
        let mut guard = self.watch(&child)?;
        tokio::select! {
            _ = child.wait() => guard.has_ended = true,
            // It may have ended by itself.
            _ = stop => {
                let _ = kill_process_group(guard.group, Signal::TERM);
            }
        }
        Ok(child.wait().await?)
    }

    fn watch(&self, child: &Child) -> anyhow::Result<GroupGuard<'_>> {
        let group =
            child.id().and_then(|id| Pid::from_raw(id.cast_signed())).context("it has no process id")?;
        let guard = GroupGuard { watchdog: self, group, has_ended: false };
        // Without its cause: a broken pipe would count as a closed standard output, which is no error.
        self.send("watch", group).ok().context("the watchdog process was killed: start the worker again")?;
        Ok(guard)
    }
}

/// The process of a [`Watchdog`].
pub(super) fn run_watchdog() -> anyhow::Result<()> {
    let mut groups = HashSet::new();
    for line in std::io::stdin().lines().map_while(Result::ok) {
        match line.split_once(' ').map(|(verb, group)| (verb, group.parse::<i32>())) {
            Some(("watch", Ok(group @ 2..))) => groups.insert(group),
            Some(("forget", Ok(group))) => groups.remove(&group),
            _ => anyhow::bail!("this command is for `synod queue work` only"),
        };
    }
    groups.into_iter().filter_map(Pid::from_raw).for_each(kill_group);
    Ok(())
}

fn kill_group(group: Pid) {
    // It may have ended by itself.
    let _ = kill_process_group(group, Signal::KILL);
}

/// Kills a process group when it is dropped, unless its command has ended.
struct GroupGuard<'a> {
    watchdog: &'a Watchdog,
    group: Pid,
    has_ended: bool,
}

impl Drop for GroupGuard<'_> {
    fn drop(&mut self) {
        if !self.has_ended {
            kill_group(self.group);
        }
        // If the watchdog is gone, the next command reports it.
        drop(self.watchdog.send("forget", self.group));
    }
}

fn spawn(command: &mut Command) -> anyhow::Result<Child> {
    command.stdin(Stdio::piped()).kill_on_drop(true).spawn().context("it cannot be started")
}

/// Runs a command on `input`. Dropping the future kills it.
pub(super) async fn run(mut command: Command, input: &[u8]) -> anyhow::Result<ExitStatus> {
    feed_and_wait(&mut spawn(&mut command)?, input).await
}

async fn feed_and_wait(child: &mut Child, input: &[u8]) -> anyhow::Result<ExitStatus> {
    let mut stdin = child.stdin.take().context("it has no standard input")?;
    match stdin.write_all(input).await {
        // A command need not read its input: its exit status decides.
        Err(error) if error.kind() != ErrorKind::BrokenPipe => return Err(error.into()),
        _ => drop(stdin),
    }
    Ok(child.wait().await?)
}

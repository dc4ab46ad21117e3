//! `lock`: runs a command under a lock, shows who holds it, or releases it.

use crate::child::Watchdog;
use crate::escape::escape_bytes;
use crate::failure::{print_line, print_staleness, print_stderr};
use crate::output::{print_header, print_item, print_response};
use crate::{Format, status, stop_signal, units};
use anyhow::{Context, bail};
use clap::{Args, Subcommand};
use futures::TryStreamExt;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::IsTerminal;
use std::os::unix::process::ExitStatusExt;
use std::process::Stdio;
use std::time::Duration;
use synod_client::{Client, Consistency, LockEvent, LockHolder, LockOptions};
use synod_proto::v1;

const COLUMNS: [&str; 6] = ["NAME", "TOKEN", "WAITERS", "VALUE", "HOLDER", "WAITING"];

#[derive(Clone, Debug, Subcommand)]
pub(super) enum Command {
    /// Wait for a lock, and run a command while holding it.
    Run(Run),
    /// Print a lock's name, token, number of waiters, value, holder and waiters, unless it is free.
    Get {
        /// The lock's name.
        name: String,
        #[command(flatten)]
        common: status::Options,
    },
    /// Print the locks that are held.
    List(Selection),
    /// Print the locks that are held, then each new holder or value, and each holder that ends, with the token 0.
    Watch(Selection),
    /// Release a lock by force, and pass it to the next waiter.
    #[command(
        after_help = "The holder finds out only at its next renewal, and may work until then. Its appends under the \
                            lock are rejected at once.\n\nExample:\n  synod lock break migration 7"
    )]
    Break {
        /// The lock's name.
        name: String,
        /// The holder's token, as `synod lock get` prints it. A later holder keeps the lock.
        #[arg(value_parser = clap::value_parser!(u64).range(1..))]
        token: u64,
        #[command(flatten)]
        common: status::Options,
    },
}

#[derive(Clone, Debug, Args)]
pub(super) struct Selection {
    /// Only the locks whose names begin with this.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    prefix: String,
    #[command(flatten)]
    common: status::Options,
}

#[derive(Clone, Debug, Args)]
#[command(
    after_help = "The lock is renewed while the command runs, and the exit code is the command's. If a renewal fails \
                  for too long, or this program is killed, the command is killed before the lock expires. SIGTERM and \
                  Ctrl-C reach the command as SIGTERM, and its children are killed once it has ended. Ctrl-Z is \
                  ignored. The command cannot read from a terminal.\n\nExample:\n  \
                  synod lock run migration -- ./migrate"
)]
pub(super) struct Run {
    /// The lock's name.
    name: String,
    /// How long the lock outlasts a crash: 1s to 24h; 15s by default.
    #[arg(long, value_name = "DURATION", value_parser = units::parse_positive)]
    ttl: Option<Duration>,
    /// What others see while the lock is held, such as an address.
    #[arg(long, value_name = "TEXT")]
    value: Option<String>,
    /// Fail if the lock is not free within this time, which may be 0. By default there is no limit.
    #[arg(long, value_name = "DURATION", value_parser = units::parse_wait)]
    wait: Option<Duration>,
    /// Run this command, with the fencing token in SYNOD_LOCK_TOKEN.
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
    #[command(flatten)]
    common: status::Options,
}

/// The command has failed with this exit code, and has said why itself.
#[derive(Debug, thiserror::Error)]
#[error("the command ended with exit code {0}")]
pub(super) struct CommandFailed(pub(super) u8);

pub(super) async fn run(command: Command) -> anyhow::Result<()> {
    let status::Options { member, output } = match &command {
        Command::Run(Run { common, .. }) | Command::Get { common, .. } | Command::Break { common, .. } => {
            common
        }
        Command::List(selection) | Command::Watch(selection) => &selection.common,
    };
    let client = member.client()?;
    let result = match &command {
        Command::Run(options) => run_under_lock(&client, options).await,
        Command::Get { name, .. } => get(&client, name, *output).await,
        Command::Break { name, token, .. } => release(&client, name, *token, *output).await,
        Command::List(selection) => list(&client, &selection.prefix, *output).await,
        Command::Watch(selection) => watch(&client, &selection.prefix, *output).await,
    };
    // A waiter that was stopped gives up its place.
    client.close().await;
    result.map_err(|error| member.explain(error))
}

async fn get(client: &Client, name: &str, output: Format) -> anyhow::Result<()> {
    let held = client.lock(name).get(Consistency::Linearizable).await?;
    if output == Format::Json {
        return print_response(&v1::GetLockResponse { lock: held.as_ref().map(lock_message) });
    }
    if held.is_none() {
        print_stderr(format_args!("synod: the lock {name} is free"));
    }
    print_all(held.as_slice(), output)
}

async fn release(client: &Client, name: &str, token: u64, output: Format) -> anyhow::Result<()> {
    if !client.lock(name).force_release(token).await? {
        bail!("the lock {name} is not held with the token {token}: `synod lock get {name}` shows its holder");
    }
    match output {
        Format::Text => print_line(format_args!("lock {name} is released")),
        Format::Json => print_response(&v1::ReleaseLockResponse { released: true }),
    }
}

async fn run_under_lock(client: &Client, options: &Run) -> anyhow::Result<()> {
    let name = &options.name;
    let (program, arguments) = options.command.split_first().context("give a command after --")?;
    // An acquisition waits out any outage, so a wrong socket must fail here.
    client.lock(name).get(Consistency::Linearizable).await?;
    let watchdog = Watchdog::start().context("cannot start the watchdog process")?;
    let (lock, mut stop) = (client.lock(name), std::pin::pin!(stop_signal()));
    let how = LockOptions { ttl: options.ttl, value: options.value.clone().unwrap_or_default().into() };
    let guard = tokio::select! {
        guard = lock.try_acquire(how, options.wait.unwrap_or(Duration::MAX)) => guard?,
        _ = &mut stop => bail!("stopped while waiting for the lock {name}"),
    };
    let guard =
        guard.with_context(|| format!("another client holds the lock {name}: retry, or raise --wait"))?;
    let mut command = tokio::process::Command::new(program);
    command.args(arguments).env("SYNOD_LOCK_TOKEN", guard.token().to_string());
    // A process group in the background that reads its terminal is stopped, and would keep the lock.
    if std::io::stdin().is_terminal() {
        command.stdin(Stdio::null());
    }
    let status = tokio::select! {
        status = watchdog.supervise(command, stop) => status,
        () = guard.lost() => bail!("the lock {name} is lost, so {} was killed", program.display()),
    };
    if let Err(error) = guard.release().await {
        print_stderr(format_args!(
            "synod: the lock {name} was not released, and expires with its TTL: {error}"
        ));
    }
    let status = status.with_context(|| format!("{} failed", program.display()))?;
    match status
        .code()
        .or(status.signal().map(|signal| 128 + signal))
        .and_then(|code| u8::try_from(code).ok())
    {
        Some(0) => Ok(()),
        code => Err(CommandFailed(code.unwrap_or(1)).into()),
    }
}

async fn list(client: &Client, prefix: &str, output: Format) -> anyhow::Result<()> {
    let held = client.locks_with_prefix(prefix, Consistency::Linearizable).await?;
    if held.is_empty() && output == Format::Text {
        print_stderr(format_args!("synod: no {}lock is held", if prefix.is_empty() { "" } else { "such " }));
    }
    print_all(&held, output)
}

async fn watch(client: &Client, prefix: &str, output: Format) -> anyhow::Result<()> {
    // A watch waits out any outage, so a wrong socket must fail here.
    client.locks_with_prefix(prefix, Consistency::Linearizable).await?;
    print_header(output, &COLUMNS)?;
    let print_ended = |name: &String| match output {
        Format::Text => print_line(format_args!("{name}\t0\t0\t\t")),
        Format::Json => {
            let lock = Some(v1::Lock { name: name.clone(), ..v1::Lock::default() });
            print_item(&v1::LockChange { lock, ended: true })
        }
    };
    let print_acquired = |lock: &LockHolder| match output {
        Format::Text => print(lock, output),
        Format::Json => print_item(&v1::LockChange { lock: Some(lock_message(lock)), ended: false }),
    };
    let (mut events, mut holders, mut is_stale) =
        (client.watch_locks(prefix), BTreeMap::<String, LockHolder>::new(), false);
    while let Some(event) = events.try_next().await? {
        if is_stale != (event == LockEvent::Stale) {
            is_stale = !is_stale;
            print_staleness(is_stale);
        }
        match event {
            // Print only how it differs from what was printed before.
            LockEvent::Snapshot(held) => {
                let current = held.iter().map(|lock| (lock.name.clone(), lock.clone())).collect();
                let former = std::mem::replace(&mut holders, current);
                for (name, lock) in &former {
                    if holders.get(name).is_none_or(|now| now.token != lock.token) {
                        print_ended(name)?;
                    }
                }
                let is_known = |lock: &LockHolder| {
                    former
                        .get(&lock.name)
                        .is_some_and(|old| old.token == lock.token && old.value == lock.value)
                };
                held.iter().filter(|lock| !is_known(lock)).try_for_each(print_acquired)?;
            }
            LockEvent::Acquired(lock) => {
                print_acquired(&lock)?;
                holders.insert(lock.name.clone(), lock);
            }
            LockEvent::Ended(lock) => {
                print_ended(&lock.name)?;
                holders.remove(&lock.name);
            }
            LockEvent::Stale => {}
        }
    }
    Ok(())
}

fn lock_message(lock: &LockHolder) -> v1::Lock {
    let LockHolder { name, token, holder, value, ttl, waiters, waiter_ids, .. } = lock.clone();
    v1::Lock { name, token, holder, value, ttl: Some(synod_proto::duration(ttl)), waiters, waiter_ids }
}

fn print_all(locks: &[LockHolder], output: Format) -> anyhow::Result<()> {
    if !locks.is_empty() {
        print_header(output, &COLUMNS)?;
    }
    locks.iter().try_for_each(|lock| print(lock, output))
}

fn print(lock: &LockHolder, output: Format) -> anyhow::Result<()> {
    let LockHolder { name, token, value, waiters, holder, waiter_ids, .. } = lock;
    match output {
        Format::Text => {
            let ids =
                Vec::from_iter(std::iter::once(holder).chain(waiter_ids).map(String::as_str)).join("\t");
            print_line(format_args!("{name}\t{token}\t{waiters}\t{}\t{ids}", escape_bytes(value)))
        }
        Format::Json => print_item(&lock_message(lock)),
    }
}

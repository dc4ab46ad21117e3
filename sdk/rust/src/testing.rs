//! A whole cluster on this machine for an application's tests, and its faults.
//!
//! It needs the program `synod`: the environment variable `SYNOD` names it, or it is on the `PATH`.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use synod_client::testing::Cluster;
//!
//! let cluster = Cluster::start(3).await?;
//! let leader = cluster.leader().await?;
//! let log = cluster.client((leader + 1) % 3)?;
//! cluster.kill(leader).await?;
//! log.append("still here").await?;
//! # Ok(())
//! # }
//! ```

use crate::{Client, ConnectError, Role};
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io::{BufRead, BufReader, Error, ErrorKind, Result};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// How long [`Cluster::leader`] waits for a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout of a status request while polling for a leader: a paused member does not respond.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval between polls for a leader.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Which cluster to start. The default has one member, which starts fast enough for a log in each test.
#[derive(Clone, Debug)]
pub struct ClusterOptions {
    /// The number of members.
    pub members: usize,
    /// `spec.retention` of a PaxosCluster, as YAML or JSON.
    pub retention: Option<String>,
    /// More options of `synod dev`.
    pub args: Vec<String>,
    /// The program `synod`; by default `SYNOD`, or else the one on the `PATH`.
    pub program: OsString,
}

impl Default for ClusterOptions {
    fn default() -> ClusterOptions {
        let program = std::env::var_os("SYNOD").unwrap_or_else(|| "synod".into());
        ClusterOptions { members: 1, retention: None, args: Vec::new(), program }
    }
}

impl ClusterOptions {
    /// Starts the cluster, and returns when it can append.
    ///
    /// # Errors
    /// See [`Cluster::start`].
    pub async fn start(self) -> Result<Cluster> {
        run_blocking(move || start(self)).await
    }
}

/// A running cluster: one process for each member, each with a socket. It ends when this is dropped, and its
/// data is deleted.
#[derive(Debug)]
pub struct Cluster {
    program: OsString,
    process: Child,
    sockets: Vec<PathBuf>,
    /// The members that were cut off: one of them may still believe that it leads.
    cut: Mutex<BTreeSet<usize>>,
    /// Dropped last, after the members have ended.
    directory: tempfile::TempDir,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // `synod dev` ends its members when it is told to stop, but not when it is killed.
        // If it has ended by itself, there is nobody to tell and nothing to wait for.
        let process = i32::try_from(self.process.id()).ok().and_then(Pid::from_raw);
        let _ = process.map(|process| kill_process(process, Signal::TERM));
        let _ = self.process.wait();
    }
}

impl Cluster {
    /// Starts a cluster with this number of members, and returns when it can append.
    ///
    /// # Errors
    /// The program cannot be run, or it ended before there was a cluster. Its own message is on standard error.
    pub async fn start(members: usize) -> Result<Cluster> {
        ClusterOptions { members, ..ClusterOptions::default() }.start().await
    }

    /// Like [`Cluster::start`], with the program `synod` at this path.
    ///
    /// # Errors
    /// See [`Cluster::start`].
    pub async fn start_with(program: impl Into<OsString>, members: usize) -> Result<Cluster> {
        Cluster::start_with_options(program, members, &[]).await
    }

    /// Like [`Cluster::start_with`], with more options of `synod dev`, such as `--listen`.
    ///
    /// # Errors
    /// See [`Cluster::start`].
    pub async fn start_with_options(
        program: impl Into<OsString>,
        members: usize,
        options: &[String],
    ) -> Result<Cluster> {
        ClusterOptions { members, retention: None, args: options.to_vec(), program: program.into() }
            .start()
            .await
    }

    /// The socket of a member. Members are numbered from 0.
    ///
    /// # Panics
    /// If there is no such member.
    #[must_use]
    pub fn socket(&self, member: usize) -> &Path {
        &self.sockets[member]
    }

    /// The folder with the members' data, for commands like `synod admin purge --data-dir DIRECTORY/dev-0`.
    #[must_use]
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// A new client of a member.
    ///
    /// # Errors
    /// The path of the socket is too long: `TMPDIR` has a long name.
    ///
    /// # Panics
    /// If there is no such member.
    pub fn client(&self, member: usize) -> std::result::Result<Client, ConnectError> {
        Client::connect(self.socket(member))
    }

    /// Waits for a leader, and returns its number.
    ///
    /// # Errors
    /// No member leads within 60 s.
    pub async fn leader(&self) -> Result<usize> {
        let end = Instant::now() + LEADER_TIMEOUT;
        loop {
            let mut newest = None;
            for member in 0..self.sockets.len() {
                let is_cut = self.cut.lock().contains(&member);
                if !is_cut && let Some(epoch) = self.leadership_epoch(member).await {
                    newest = newest.max(Some((epoch, member)));
                }
            }
            if let Some((_, leader)) = newest {
                return Ok(leader);
            }
            if Instant::now() > end {
                return Err(Error::new(ErrorKind::TimedOut, "no member leads: are most of them running?"));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// The leadership of a member; none if it does not lead or does not respond.
    async fn leadership_epoch(&self, member: usize) -> Option<u64> {
        let client = self.client(member).ok()?;
        let status = tokio::time::timeout(STATUS_TIMEOUT, client.status()).await.ok()?.ok()?;
        (status.role == Role::Leader).then_some(status.fencing_epoch)
    }

    /// Advances the log's time, by whole milliseconds: timers and schedules become due, leases and locks expire, and entries
    /// age. The clock of this process does not change.
    ///
    /// # Errors
    /// A member is paused, there is no quorum, or the total exceeds 50 years.
    pub async fn advance_time(&self, by: Duration) -> Result<()> {
        self.run_dev_command(&["advance-time", &format!("{}ms", by.as_millis())]).await
    }

    /// Kills a member, as if its machine lost power.
    ///
    /// # Errors
    /// `synod dev` rejects the fault; so with all other faults.
    pub async fn kill(&self, member: usize) -> Result<()> {
        self.inject_fault("kill", member).await
    }

    /// Starts a member that was killed.
    ///
    /// # Errors
    /// It runs.
    pub async fn restart(&self, member: usize) -> Result<()> {
        self.inject_fault("start", member).await
    }

    /// Adds members, or removes those with the highest numbers, and waits until the change is in force.
    ///
    /// # Errors
    /// The number is not from 1 to 15, or the members would have no quorum.
    pub async fn scale(&mut self, members: usize) -> Result<()> {
        self.run_dev_command(&["scale", &members.to_string()]).await?;
        self.sockets =
            (0..members).map(|member| self.directory().join(format!("dev-{member}.sock"))).collect();
        self.cut.lock().retain(|member| *member < members);
        Ok(())
    }

    /// Kills a member, deletes its data, and waits until its replacement votes.
    ///
    /// # Errors
    /// The other members are no quorum.
    pub async fn wipe(&self, member: usize) -> Result<()> {
        self.inject_fault("wipe", member).await?;
        self.cut.lock().remove(&member);
        Ok(())
    }

    /// Pauses a member: it does nothing until it is resumed.
    ///
    /// # Errors
    /// It does not run.
    pub async fn pause(&self, member: usize) -> Result<()> {
        self.inject_fault("pause", member).await
    }

    /// Resumes a paused member.
    ///
    /// # Errors
    /// It does not run.
    pub async fn resume(&self, member: usize) -> Result<()> {
        self.inject_fault("resume", member).await
    }

    /// Cuts a member's links to all others.
    ///
    /// # Errors
    /// There is no such member.
    pub async fn cut(&self, member: usize) -> Result<()> {
        self.inject_fault("cut", member).await?;
        self.cut.lock().insert(member);
        Ok(())
    }

    /// Makes a member's links slower, by this time each way.
    ///
    /// # Errors
    /// There is no such member.
    pub async fn slow(&self, member: usize, by: Duration) -> Result<()> {
        self.run_dev_command(&["slow", &member.to_string(), "--by", &format!("{}ms", by.as_millis())]).await
    }

    /// Restores a member's links: neither cut nor slow.
    ///
    /// # Errors
    /// There is no such member.
    pub async fn heal(&self, member: usize) -> Result<()> {
        self.inject_fault("heal", member).await?;
        self.cut.lock().remove(&member);
        Ok(())
    }

    /// Remembers the log as it is now, for [`Cluster::restore`]. All members restart, and all faults end.
    ///
    /// # Errors
    /// No member runs.
    pub async fn backup(&self) -> Result<()> {
        self.restart_all("backup").await
    }

    /// Replaces the log by the backup, under a new log id: existing clients fail with `Reason::OtherLog`. All members
    /// restart, and all faults end.
    ///
    /// # Errors
    /// There is no backup.
    pub async fn restore(&self) -> Result<()> {
        self.restart_all("restore").await
    }

    async fn restart_all(&self, command: &str) -> Result<()> {
        self.run_dev_command(&[command]).await?;
        self.cut.lock().clear();
        Ok(())
    }

    async fn inject_fault(&self, name: &str, member: usize) -> Result<()> {
        self.run_dev_command(&[name, &member.to_string()]).await
    }

    async fn run_dev_command(&self, arguments: &[&str]) -> Result<()> {
        let mut command = Command::new(&self.program);
        command.args(["dev", "--dir"]).arg(self.directory()).args(arguments);
        let output = run_blocking(move || command.output()).await?;
        if output.status.success() {
            return Ok(());
        }
        let stderr = String::from_utf8_lossy(&output.stderr);
        Err(Error::other(format!("synod dev {}: {}", arguments.join(" "), stderr.trim())))
    }
}

async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(Error::other)?
}

fn start(ClusterOptions { members, retention, args, program }: ClusterOptions) -> Result<Cluster> {
    let directory = tempfile::Builder::new().prefix("synod-").tempdir()?;
    let mut command = Command::new(&program);
    command.env("SYNOD_DEV_EXIT_WITH_PARENT", "true");
    command.args(["dev", "--replicas", &members.to_string(), "--dir"]).arg(directory.path()).args(args);
    if let Some(retention) = retention {
        let file = directory.path().join("retention.yaml");
        std::fs::write(&file, retention)?;
        command.arg("--retention").arg(file);
    }
    let process = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().map_err(|error| {
        let advice = "name the program synod in SYNOD, or put it on the PATH";
        Error::new(error.kind(), format!("{}: {error}: {advice}", program.display()))
    })?;
    // From here on, the process ends with the cluster.
    let mut cluster = Cluster { program, process, sockets: Vec::new(), cut: Mutex::default(), directory };
    let output = cluster.process.stdout.take().ok_or(ErrorKind::BrokenPipe)?;
    let mut lines = BufReader::new(output).lines().map_while(Result::ok);
    // It prints the sockets when the cluster can append.
    while cluster.sockets.len() < members {
        let Some(line) = lines.next() else {
            return Err(Error::other("synod dev ended before there was a cluster"));
        };
        let socket = Path::new(line.trim());
        if socket.starts_with(cluster.directory()) && socket.extension().is_some_and(|kind| kind == "sock") {
            cluster.sockets.push(socket.to_owned());
        }
    }
    // What it prints later must be read, or it would wait.
    std::thread::spawn(move || lines.for_each(drop));
    Ok(cluster)
}

//! Real sidecar processes on loopback, for the integration tests.
#![allow(unreachable_pub)]

pub mod ca;
pub mod mounts;
pub mod preload;
pub mod throttled_link;

use futures::TryStreamExt;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use std::fs::File;
use std::future::Future;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};
use synod_client::{AppendOptions, Client, ReadOptions, Reason};
use synod_proto::v1::StatusResponse;
use synod_proto::v1::{MemberState, Role};

/// Time limit for any wait, after which a test fails: generous, because no test measures time here.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// Names another build of the sidecar to test, such as one with mutants.
pub const PROGRAM_VARIABLE: &str = "SYNOD_TEST_PROGRAM";

pub fn binary() -> Command {
    let program = std::env::var_os(PROGRAM_VARIABLE).unwrap_or(env!("CARGO_BIN_EXE_synod").into());
    command_for(Path::new(&program))
}

fn command_for(program: &Path) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("SYNOD_")) {
        command.env_remove(name);
    }
    command
}

/// Runs a command and waits for its end.
pub fn command(arguments: &[&str]) -> Output {
    binary().args(arguments).stdin(Stdio::null()).output().unwrap()
}

pub fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// An address that no other process binds before the member does. It is on a separate loopback host, since a
/// free port on a shared one may belong to another test a moment later.
pub fn free_address() -> SocketAddr {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let [_, _, high, low] = std::process::id().to_be_bytes();
    // Not 127.0.0.1, which is the source address of connections.
    let number = 2 + NEXT.fetch_add(1, Ordering::Relaxed) % 250;
    let host = Ipv4Addr::new(127, high, low, u8::try_from(number).unwrap());
    TcpListener::bind((host, 0)).unwrap().local_addr().unwrap()
}

/// The first of three free ports of 127.0.0.1. They are below those that the kernel assigns, and differ between test processes.
pub fn free_loopback_ports() -> u16 {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    loop {
        let block = (std::process::id() * 8 + NEXT.fetch_add(1, Ordering::Relaxed)) % 6_000;
        let first = u16::try_from(11_000 + 3 * block).unwrap();
        if (first..first + 3).all(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()) {
            return first;
        }
    }
}

/// Waits until a condition holds; panics with the last observation.
pub async fn until<T, E: std::fmt::Debug, F: Future<Output = Result<T, E>>>(
    what: &str,
    mut check: impl FnMut() -> F,
) -> T {
    let began = Instant::now();
    loop {
        match check().await {
            Ok(value) => return value,
            Err(seen) if began.elapsed() > TIMEOUT => panic!("{what}: {seen:?}"),
            Err(_) => tokio::time::sleep(Duration::from_millis(25)).await,
        }
    }
}

/// Append options that outlast any fault of a test.
pub fn long_timeout() -> AppendOptions {
    AppendOptions { timeout: Some(TIMEOUT), ..AppendOptions::default() }
}

/// Appends `count` numbered entries at once, and returns the last index.
pub async fn append_numbers(client: &Client, count: usize) -> u64 {
    client.append_many((0..count).map(|n| n.to_string().into()).collect()).await.unwrap().last_index
}

/// All payloads of the log, read linearizably.
pub async fn read_all(client: &Client) -> Vec<String> {
    let text = |entry: synod_client::Entry| String::from_utf8(entry.payload.to_vec()).unwrap();
    client.read(1, ReadOptions::default()).map_ok(text).try_collect().await.unwrap()
}

/// The first retained index at or after `from`, and the entries from there on, read linearizably. A trim may be in progress,
/// so `COMPACTED` is followed, but only to a strictly later index.
pub async fn read_retained(client: &Client, mut from: u64) -> (u64, Vec<synod_client::Entry>) {
    loop {
        match client.read(from, ReadOptions::default()).try_collect().await {
            Ok(entries) => return (from, entries),
            Err(error) => {
                assert!(error.reason == Reason::Compacted && error.first_index > Some(from), "{error:?}");
                from = error.first_index.unwrap();
            }
        }
    }
}

/// Copies the log of a data directory, without its sockets and checkpoints.
pub fn copy_log(from: &Path, to: &Path) {
    std::fs::create_dir_all(to.join("log")).unwrap();
    for file in std::fs::read_dir(from.join("log")).unwrap().map(Result::unwrap) {
        std::fs::copy(file.path(), to.join("log").join(file.file_name())).unwrap();
    }
}

/// The status of a ready member, or else its response.
pub async fn is_ready(client: Client) -> Result<StatusResponse, String> {
    match synod_client::wire::status(&client).await {
        Ok(status) if status.ready => Ok(status),
        other => Err(format!("{other:?}")),
    }
}

/// Reads the member's log only when it is printed, because most waits succeed.
pub struct LogTail(Option<PathBuf>);

impl std::fmt::Debug for LogTail {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let output = self.0.as_ref().and_then(|path| std::fs::read_to_string(path).ok()).unwrap_or_default();
        let lines: Vec<&str> = output.lines().collect();
        write!(f, "it said last: {:#?}", &lines[lines.len().saturating_sub(40)..])
    }
}

/// A member's paths and addresses and, while it runs, its process.
pub struct Member {
    pub name: String,
    pub data_dir: PathBuf,
    pub socket: PathBuf,
    pub peer: SocketAddr,
    /// The address at which peers reach it, if that differs from the one it listens on.
    pub reached: Option<SocketAddr>,
    pub health: SocketAddr,
    pub peers_file: PathBuf,
    pub extra: Vec<String>,
    /// The sidecar of another version, which replaces the current one.
    pub program: Option<PathBuf>,
    /// A program that runs the member, with its arguments.
    pub wrapper: Vec<String>,
    /// The file for the member's output; `None`: the test's own output.
    pub log_file: Option<PathBuf>,
    /// Number of starts.
    pub starts: usize,
    child: Option<Child>,
}

impl Member {
    pub fn new(dir: &Path, name: &str) -> Member {
        Member {
            name: name.to_owned(),
            data_dir: dir.join(name),
            socket: dir.join(format!("{name}.sock")),
            peer: free_address(),
            reached: None,
            health: free_address(),
            peers_file: dir.join("peers"),
            extra: Vec::new(),
            program: None,
            wrapper: Vec::new(),
            log_file: None,
            starts: 0,
            child: None,
        }
    }

    fn run(&self) -> Command {
        let mut command = match self.wrapper.split_first() {
            Some((program, arguments)) => {
                let mut command = Command::new(program);
                let member = self.program.as_deref().unwrap_or(Path::new(env!("CARGO_BIN_EXE_synod")));
                command.args(arguments).arg(member);
                command
            }
            None => self.program.as_deref().map_or_else(binary, command_for),
        };
        command
            .arg("run")
            .arg("--data-dir")
            .arg(&self.data_dir)
            .arg("--socket")
            .arg(&self.socket)
            .arg("--peer-listen")
            .arg(self.peer.to_string())
            .arg("--health-listen")
            .arg(self.health.to_string())
            .arg("--peers-file")
            .arg(&self.peers_file)
            .args(["--name", &self.name])
            .env("SYNOD_LOG", "warn")
            .env("SYNOD_DISK_RESERVE", "0")
            // As in a pod.
            .env("MALLOC_ARENA_MAX", "1")
            .env("GLIBC_TUNABLES", "glibc.malloc.tcache_count=64")
            .args(self.reached.iter().flat_map(|address| ["--advertise".to_owned(), address.to_string()]))
            .args(&self.extra);
        command
    }

    pub fn start(&mut self) {
        let mut command = self.run();
        command.stdin(Stdio::null());
        if !self.wrapper.is_empty() {
            command.stderr(Stdio::piped());
        }
        if let Some(path) = &self.log_file {
            command.stderr(File::options().append(true).create(true).open(path).unwrap());
        }
        self.child = Some(command.spawn().unwrap());
        self.starts += 1;
    }

    /// The process id.
    pub fn process(&self) -> u32 {
        self.child.as_ref().unwrap().id()
    }

    /// Sends a signal to its process.
    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(self.child.as_ref().unwrap()), signal).unwrap();
    }

    /// Stops its process, and waits until it has: on a busy machine its threads serve requests for a while after the signal.
    pub fn pause(&self) {
        self.signal(Signal::STOP);
        let pid = Pid::from_child(self.child.as_ref().unwrap());
        waitid(WaitId::Pid(pid), WaitIdOptions::STOPPED | WaitIdOptions::NOWAIT).unwrap();
    }

    /// The largest resident memory of its process so far, in bytes; 0 after its end.
    pub fn peak_memory(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.process())).unwrap_or_default();
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
        let kibibytes = line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
        kibibytes.unwrap_or_default() << 10
    }

    /// Waits for the end of a wrapped member, and returns its exit code and output.
    pub fn end(&mut self) -> (Option<i32>, String) {
        let output = self.child.take().unwrap().wait_with_output().unwrap();
        (output.status.code(), stderr(&output))
    }

    /// Runs a member whose start fails, and waits for its end.
    pub fn run_to_end(&self) -> Output {
        self.run().stdin(Stdio::null()).output().unwrap()
    }

    /// Whether the process has ended by itself.
    pub fn has_ended(&mut self) -> bool {
        self.child.as_mut().is_none_or(|child| child.try_wait().unwrap().is_some())
    }

    /// Kills the process with SIGKILL.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            // This only reaps a process that has already ended.
            child.kill().unwrap();
            child.wait().unwrap();
        }
    }

    /// Stops the process with SIGTERM, and returns its exit code.
    pub fn terminate(&mut self) -> Option<i32> {
        let mut child = self.child.take()?;
        kill_process(Pid::from_child(&child), Signal::TERM).unwrap();
        child.wait().unwrap().code()
    }

    pub fn client(&self) -> Client {
        Client::connect(&self.socket).unwrap()
    }

    pub async fn status(&self) -> StatusResponse {
        until("the member answers", || async {
            synod_client::wire::status(&self.client())
                .await
                .map_err(|error| (&self.name, error, self.log_tail()))
        })
        .await
    }

    /// The end of the member's output, for the message of a failed test.
    pub fn log_tail(&self) -> LogTail {
        LogTail(self.log_file.clone())
    }

    pub async fn ready(&self) -> StatusResponse {
        let check =
            || async { is_ready(self.client()).await.map_err(|error| format!("{}: {error}", self.name)) };
        until("the member is ready", check).await
    }

    /// Waits until a condition holds at a member, which is restarted whenever it has ended, as a kubelet
    /// does: after a full disk it may end a moment after there is space again.
    pub async fn until_with_restarts<T, F: Future<Output = Result<T, String>>>(
        &mut self,
        what: &str,
        mut check: impl FnMut(Client) -> F,
    ) -> T {
        until(what, || {
            if self.has_ended() {
                self.start();
            }
            let (checked, name, log_tail) = (check(self.client()), self.name.clone(), self.log_tail());
            async move { checked.await.map_err(|error| (name, error, log_tail)) }
        })
        .await
    }

    pub fn admin(&self, arguments: &[&str]) -> Output {
        let dir = self.data_dir.to_str().unwrap();
        let (command, rest) = arguments.split_first().unwrap();
        binary().args(["admin", command, "--data-dir", dir]).args(rest).output().unwrap()
    }

    /// The metrics of the health port.
    pub fn metrics(&self) -> String {
        let mut stream = TcpStream::connect(self.health).unwrap();
        stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: m\r\nConnection: close\r\n\r\n").unwrap();
        let mut text = String::new();
        stream.read_to_string(&mut text).unwrap();
        text
    }

    /// One number from the metrics.
    pub fn metric(&self, name: &str) -> u64 {
        let text = self.metrics();
        let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        line.unwrap_or_else(|| panic!("{name} is missing: {text}")).parse().unwrap()
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.kill();
    }
}

pub fn id(member: u64) -> String {
    format!("{member:016x}")
}

/// A cluster of processes in a temporary directory.
pub struct Cluster {
    /// Before the directory, so that the processes end before it is removed.
    pub members: Vec<Member>,
    pub dir: tempfile::TempDir,
    pub cluster_id: uuid::Uuid,
}

impl Cluster {
    /// Starts `count` members that know each other's addresses, without initializing them.
    pub async fn start_uninitialized(count: usize) -> Cluster {
        Cluster::start_with(count, |_| {}).await
    }

    /// The same, with a change to each member before its start.
    pub async fn start_with(count: usize, mut prepare: impl FnMut(&mut Member)) -> Cluster {
        let dir = tempfile::tempdir().unwrap();
        let mut cluster = Cluster { dir, members: Vec::new(), cluster_id: uuid::Uuid::new_v4() };
        for _ in 0..count {
            cluster.add_prepared(&mut prepare).await;
        }
        cluster
    }

    /// Starts one more member. Its address is added to the peers file, which the others reread.
    pub async fn add(&mut self) -> usize {
        self.add_prepared(|_| {}).await
    }

    async fn add_prepared(&mut self, prepare: impl FnOnce(&mut Member)) -> usize {
        let number = self.members.len();
        let mut member = Member::new(self.dir.path(), &format!("n{number}"));
        prepare(&mut member);
        self.members.push(Member::new(self.dir.path(), "unused"));
        std::mem::swap(&mut self.members[number], &mut member);
        let addresses: String =
            self.members.iter().map(|m| format!("{}\n", m.reached.unwrap_or(m.peer))).collect();
        std::fs::write(self.dir.path().join("peers"), addresses).unwrap();
        self.members[number].start();
        self.members[number].status().await;
        number
    }

    /// Starts and initializes a cluster.
    pub async fn start_formed(count: usize) -> Cluster {
        let cluster = Cluster::start_uninitialized(count).await;
        cluster.form().await;
        cluster
    }

    /// Initializes the cluster, and waits until all members are ready.
    pub async fn form(&self) {
        self.initialize().await;
        for member in &self.members {
            member.ready().await;
        }
    }

    /// Tells a member with an empty disk which cluster it will join, as another member reports it.
    pub async fn join(&self, new: usize, other: usize) {
        let of_cluster = self.members[other].status().await;
        let digest = hex::encode(&of_cluster.genesis_digest);
        let cluster_id = format!("--cluster-id={}", self.cluster_id);
        let output = self.members[new].admin(&["join", &cluster_id, &format!("--genesis-digest={digest}")]);
        assert!(output.status.success(), "{}", stderr(&output));
    }

    pub async fn initialize(&self) {
        let mut arguments = vec!["initialize".to_owned(), format!("--cluster-id={}", self.cluster_id)];
        for member in &self.members {
            let status = member.status().await;
            assert_eq!(status.state(), MemberState::Uninitialized);
            arguments.push(format!("--member={}={}", id(status.member), member.name));
        }
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        for member in &self.members {
            let output = member.admin(&arguments);
            assert!(output.status.success(), "{}", stderr(&output));
        }
    }

    /// Number of the leading member.
    pub async fn leader(&self) -> usize {
        until("a member leads", || async {
            for (number, member) in self.members.iter().enumerate() {
                match synod_client::wire::status(&member.client()).await {
                    Ok(status) if status.role() == Role::Leader => return Ok(number),
                    _ => {}
                }
            }
            Err("none leads")
        })
        .await
    }
}

//! The cluster's processes: started independently of the caller, found again after an interrupt, and ended
//! without affecting any other process.
//!
//! A process belongs to the cluster if it is in one of its network or mount namespaces or in its cgroup; a
//! process id in a file proves nothing. It is signalled through a pidfd that was opened before this check, so
//! that a reused process id is never hit.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

use crate::error::{Error, IoContext, Output, Result};
use crate::layout::Layout;
use crate::run;

/// Identity of a namespace: device and inode of its file.
pub(crate) type NamespaceId = (u64, u64);

/// One long-running program of the cluster.
#[derive(Debug, Clone)]
pub(crate) struct Process {
    /// Its name, which is also that of its log, such as `kubelet-node1`.
    pub name: String,
    /// The program's file.
    pub program: PathBuf,
    /// Its arguments.
    pub args: Vec<String>,
    /// Name of its network namespace.
    pub netns: String,
    /// The file that pins its mount namespace; `None` if it has no separate one.
    pub mountns: Option<PathBuf>,
    /// `PATH` for the programs it starts.
    pub search_path: String,
}

impl Process {
    /// Starts it unless it already runs in its namespace with exactly these arguments; one with other
    /// arguments is killed first. Returns whether it was started.
    ///
    /// # Errors
    /// If the log cannot be created or the program cannot be started.
    pub(crate) fn ensure(&self, layout: &Layout) -> Result<bool> {
        let running = self.running_pids()?;
        let (same, other): (Vec<u32>, Vec<u32>) = running
            .into_iter()
            .partition(|pid| command_line(*pid).as_deref() == Some(&self.display_command()));
        for pid in other.iter().chain(same.iter().skip(1)) {
            self.kill_pid(*pid)?;
        }
        if !same.is_empty() {
            return Ok(false);
        }
        self.start(layout)?;
        Ok(true)
    }

    /// The processes of this program in its namespace that this tool started, which have the program's file
    /// as their first argument.
    ///
    /// # Errors
    /// If the namespace cannot be read.
    pub(crate) fn running_pids(&self) -> Result<Vec<u32>> {
        let Some(namespace) = network_namespace(&self.netns) else { return Ok(Vec::new()) };
        let program = self.program.to_string_lossy();
        Ok(all_pids()
            .into_iter()
            .filter(|pid| namespace_of(*pid, "net") == Some(namespace))
            .filter(|pid| command_line(*pid).is_some_and(|line| line.split('\0').next() == Some(&*program)))
            .collect())
    }

    /// Kills every running copy with SIGKILL, and waits until it is gone.
    ///
    /// # Errors
    /// If one cannot be signalled.
    pub(crate) fn kill(&self) -> Result<()> {
        for pid in self.running_pids()? {
            self.kill_pid(pid)?;
        }
        Ok(())
    }

    /// Fails if the process no longer runs.
    ///
    /// # Errors
    /// [`Error::Command`] with the last lines of its log.
    pub(crate) fn check(&self, layout: &Layout) -> Result<()> {
        if !self.running_pids()?.is_empty() {
            return Ok(());
        }
        let log = fs::read_to_string(layout.log(&self.name)).unwrap_or_default();
        Err(Error::Command {
            command: self.name.clone(),
            status: format!("ended; log: {}", layout.log(&self.name).display()),
            output: Output(log),
        })
    }

    fn start(&self, layout: &Layout) -> Result<()> {
        let log = open_log(&layout.log(&self.name))?;
        let errors = log.try_clone().at("open", &layout.log(&self.name))?;
        // A separate session, so that the process does not depend on the caller's terminal or end. `setsid`
        // and `nsenter` replace themselves, so that no process of theirs stays.
        let mut command = Command::new("setsid");
        command.arg("nsenter").arg(format!("--net=/run/netns/{}", self.netns));
        if let Some(pin) = &self.mountns {
            command.arg(format!("--mount={}", pin.display()));
        }
        command.arg("--").arg(&self.program).args(&self.args);
        command.env_clear().env("PATH", &self.search_path).env("HOME", "/root");
        command.stdin(Stdio::null()).stdout(log).stderr(errors).current_dir("/");
        let mut child = command
            .spawn()
            .map_err(|source| Error::Spawn { command: run::format_command(&command), source })?;
        // Reaps the child if it ends while this program still runs.
        std::thread::spawn(move || child.wait());
        let deadline = Instant::now() + Duration::from_secs(5);
        while self.running_pids()?.is_empty() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(5));
        }
        Ok(())
    }

    fn display_command(&self) -> String {
        let mut line = self.program.to_string_lossy().into_owned();
        for arg in &self.args {
            line.push('\0');
            line.push_str(arg);
        }
        line
    }

    fn kill_pid(&self, pid: u32) -> Result<()> {
        let Some(namespace) = network_namespace(&self.netns) else { return Ok(()) };
        let gone = || namespace_of(pid, "net") != Some(namespace);
        kill_if(pid, || !gone());
        wait_until(Duration::from_secs(10), &format!("process {pid} ({}) to end", self.name), gone)
    }
}

/// Sends SIGKILL to `pid` if `ours` still confirms it after its pidfd was opened. Returns whether
/// the signal was sent.
pub(crate) fn kill_if(pid: u32, ours: impl Fn() -> bool) -> bool {
    let Some(raw) = i32::try_from(pid).ok().and_then(Pid::from_raw) else { return false };
    let Ok(held) = pidfd_open(raw, PidfdFlags::empty()) else { return false };
    ours() && pidfd_send_signal(&held, Signal::KILL).is_ok()
}

/// The namespaces and the cgroup that make a process part of the cluster.
pub(crate) struct ProcessGroup {
    net: BTreeSet<NamespaceId>,
    mount: BTreeSet<NamespaceId>,
    cgroup: String,
}

impl ProcessGroup {
    /// For the whole cluster.
    pub(crate) fn of_cluster(layout: &Layout) -> Self {
        let own = layout.netns();
        let nodes = format!("{own}-n");
        let net = dir_entry_names(Path::new("/run/netns"))
            .into_iter()
            .filter(|name| *name == own || name.starts_with(&nodes))
            .filter_map(|name| network_namespace(&name))
            .collect();
        let pins = layout.run.join("mnt");
        let mount =
            dir_entry_names(&pins).iter().filter_map(|name| pinned_namespace(&pins.join(name))).collect();
        ProcessGroup { net, mount, cgroup: format!("{}/", layout.cgroup()) }
    }

    /// For one node.
    pub(crate) fn of_node(node: &crate::layout::Node) -> Self {
        ProcessGroup {
            net: network_namespace(&node.netns).into_iter().collect(),
            mount: pinned_namespace(&node.mountns).into_iter().collect(),
            cgroup: format!("{}/", node.cgroup),
        }
    }

    /// Whether a process belongs to it.
    pub(crate) fn contains_pid(&self, pid: u32) -> bool {
        pid != std::process::id()
            && (namespace_of(pid, "net").is_some_and(|id| self.net.contains(&id))
                || namespace_of(pid, "mnt").is_some_and(|id| self.mount.contains(&id))
                || is_in_cgroup(pid, &self.cgroup))
    }

    /// All processes that belong to it.
    pub(crate) fn processes(&self) -> Vec<u32> {
        all_pids().into_iter().filter(|pid| self.contains_pid(*pid)).collect()
    }

    /// Kills all of them with SIGKILL, and waits until none is left.
    ///
    /// # Errors
    /// [`Error::Timeout`] after 30 s, with the remaining processes.
    pub(crate) fn kill(&self) -> Result<()> {
        let deadline = Instant::now() + Duration::from_secs(30);
        loop {
            let left = self.processes();
            if left.is_empty() {
                return Ok(());
            }
            for pid in &left {
                kill_if(*pid, || self.contains_pid(*pid));
            }
            if Instant::now() > deadline {
                let names: Vec<String> =
                    left.iter().map(|pid| format!("{pid} ({})", short_name(*pid))).collect();
                return Err(Error::Timeout {
                    what: "the cluster's processes to end".into(),
                    seconds: 30,
                    state: format!("left: {}", names.join(", ")),
                });
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}

/// Waits until `done` returns true, checking every 20 ms.
///
/// # Errors
/// [`Error::Timeout`] with `what`.
pub(crate) fn wait_until(limit: Duration, what: &str, mut done: impl FnMut() -> bool) -> Result<()> {
    let deadline = Instant::now() + limit;
    while !done() {
        if Instant::now() > deadline {
            return Err(Error::Timeout {
                what: what.to_owned(),
                seconds: limit.as_secs(),
                state: "it did not happen".into(),
            });
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    Ok(())
}

/// The identity of a network namespace that `ip netns` created.
pub(crate) fn network_namespace(name: &str) -> Option<NamespaceId> {
    pinned_namespace(&Path::new("/run/netns").join(name))
}

/// The identity of the namespace that a file pins; `None` if it is a plain file.
pub(crate) fn pinned_namespace(path: &Path) -> Option<NamespaceId> {
    let meta = fs::metadata(path).ok()?;
    let own = fs::metadata("/proc/self/ns/net").ok()?;
    // All namespace files are on one device, which a file without its mount is not.
    (meta.dev() == own.dev()).then(|| (meta.dev(), meta.ino()))
}

/// The identity of a process's namespace of one kind (`net`, `mnt`).
pub(crate) fn namespace_of(pid: u32, kind: &str) -> Option<NamespaceId> {
    let meta = fs::metadata(format!("/proc/{pid}/ns/{kind}")).ok()?;
    Some((meta.dev(), meta.ino()))
}

fn is_in_cgroup(pid: u32, prefix: &str) -> bool {
    fs::read_to_string(format!("/proc/{pid}/cgroup")).is_ok_and(|text| {
        text.lines().any(|line| line.splitn(3, ':').nth(2).is_some_and(|p| p.starts_with(prefix)))
    })
}

fn command_line(pid: u32) -> Option<String> {
    let bytes = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    Some(String::from_utf8_lossy(&bytes).trim_end_matches('\0').to_owned())
}

fn short_name(pid: u32) -> String {
    fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default().trim().to_owned()
}

fn all_pids() -> Vec<u32> {
    dir_entry_names(Path::new("/proc")).iter().filter_map(|name| name.parse().ok()).collect()
}

/// The names in a directory; empty if it cannot be read.
pub(crate) fn dir_entry_names(folder: &Path) -> Vec<String> {
    let Ok(entries) = fs::read_dir(folder) else { return Vec::new() };
    entries.flatten().filter_map(|entry| entry.file_name().into_string().ok()).collect()
}

fn open_log(path: &Path) -> Result<File> {
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent).at("create", parent)?;
    }
    OpenOptions::new().create(true).append(true).open(path).at("open", path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn absent_cluster_has_no_processes() {
        let folder = tempfile::tempdir().unwrap();
        let layout = Layout::new(folder.path(), "absent", None).unwrap();
        assert!(ProcessGroup::of_cluster(&layout).processes().is_empty());
    }

    #[test]
    fn a_plain_file_pins_no_namespace() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("n1");
        fs::write(&file, "").unwrap();
        assert_eq!(pinned_namespace(&file), None);
        assert!(pinned_namespace(Path::new("/proc/self/ns/mnt")).is_some());
    }

    #[test]
    fn kill_if_spares_foreign_processes() {
        let mut child = Command::new("sleep").arg("60").spawn().unwrap();
        assert!(!kill_if(child.id(), || false));
        assert!(child.try_wait().unwrap().is_none());
        assert!(kill_if(child.id(), || true));
        assert!(!child.wait().unwrap().success());
    }
}

//! The routine events that long-running clients must survive. Each returns when it is over.

use super::balancer::{Balancer, Route};
use crate::cluster::Cluster;
use crate::remote::AccessChange;
use anyhow::{Context, ensure};
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use std::ffi::OsString;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use synod_client::{Client, Consistency};
use tokio::runtime::Runtime;

const JOB: Duration = Duration::from_secs(2);
/// These jobs must outlast the filling of the disk, also on a busy machine.
const JOB_ON_FULL_DISK: Duration = Duration::from_secs(8);
/// How long an outage lasts: long enough for the running jobs to end in it, and for each client to retry.
const OUTAGE: Duration = Duration::from_secs(3);
/// The member that all clients are connected to before it is removed.
const VICTIM: u16 = 2;
/// Free bytes with which the members of `synod dev` also reject the results of jobs.
const FREE_WHEN_FULL: u64 = 6 << 20;

/// The cluster, and the network between it and its clients.
pub(super) struct World {
    pub(super) cluster: Cluster,
    pub(super) balancer: Balancer,
    /// The variables of a direct client.
    pub(super) direct: Vec<(&'static str, OsString)>,
    /// A client of the socket of member 0, which is never removed.
    pub(super) log: Client,
    pub(super) runtime: Runtime,
}

pub(super) struct Event {
    pub(super) name: &'static str,
    /// The member that all clients are connected to when it begins.
    pub(super) member: u16,
    /// The duration of the jobs that are running then.
    pub(super) job: Duration,
    pub(super) run: fn(&mut World) -> anyhow::Result<()>,
}

/// The scale-down is last, because the others need three members.
pub(super) const EVENTS: [Event; 7] = [
    Event { name: "late token", member: 0, job: JOB, run: World::late_token },
    Event { name: "full quota", member: 0, job: JOB, run: World::full_quota },
    Event { name: "full disk", member: 0, job: JOB_ON_FULL_DISK, run: World::full_disk },
    Event { name: "400 ms round trip", member: 0, job: JOB, run: World::long_round_trip },
    Event { name: "rolling restart", member: 0, job: JOB, run: World::rolling_restart },
    Event { name: "replaced member", member: VICTIM, job: JOB, run: World::replace_member },
    Event { name: "scale-down", member: VICTIM, job: JOB, run: World::scale_down },
];

impl World {
    /// Waits until a direct client's command fails with `reason`, which shows that the event is real.
    fn await_rejection(&self, arguments: &[&str], reason: &str) -> anyhow::Result<()> {
        let mut command = Command::new(&self.cluster.program);
        command.args(arguments).envs(self.direct.clone());
        self.cluster.until(&format!("requests fail with {reason}"), || {
            String::from_utf8_lossy(&command.output().ok()?.stderr).contains(reason).then_some(())
        })
    }

    /// The token expires, then its file is empty, and only then it is renewed.
    fn late_token(&mut self) -> anyhow::Result<()> {
        self.cluster.change_access(&AccessChange::TokenSeconds(1))?;
        self.await_rejection(&["status"], "UNAUTHENTICATED")?;
        self.balancer.reconnect(Route::default());
        std::thread::sleep(OUTAGE / 2);
        self.cluster.change_access(&AccessChange::EmptyToken)?;
        std::thread::sleep(OUTAGE / 2);
        self.cluster.change_access(&AccessChange::TokenSeconds(3_600))
    }

    /// First the rate of requests, then the subscriptions.
    fn full_quota(&mut self) -> anyhow::Result<()> {
        for (quota, command, reason) in [
            (json!({"requestsPerSecond": 1}), &["status"][..], "QUOTA_EXCEEDED"),
            (json!({"subscriptions": 1}), &["admin", "role"], "NO_CAPACITY/SUBSCRIPTION"),
        ] {
            self.cluster.change_access(&AccessChange::Quota(quota))?;
            self.balancer.reconnect(Route { member: Some(0), ..Route::default() });
            std::thread::sleep(OUTAGE / 2);
            self.await_rejection(&[command, &["--timeout=500ms"]].concat(), reason)?;
        }
        self.cluster.change_access(&AccessChange::Quota(json!({})))
    }

    fn full_disk(&mut self) -> anyhow::Result<()> {
        let path = self.cluster.dev.directory().join("filler");
        let space = statvfs(self.cluster.dev.directory())?;
        ensure!(
            space.f_blocks * space.f_frsize <= 1 << 30,
            "set TMPDIR to a file system of at most 1 GiB, which is filled"
        );
        let length = (space.f_bavail * space.f_frsize).saturating_sub(FREE_WHEN_FULL);
        fallocate(std::fs::File::create(&path)?, FallocateFlags::empty(), 0, length)?;
        self.await_rejection(&["append", r#"{"delete": "none"}"#], "DISK_FULL")?;
        std::thread::sleep(JOB_ON_FULL_DISK + OUTAGE / 2);
        let queues = self.runtime.block_on(self.log.queues(Consistency::Linearizable))?;
        ensure!(
            queues.iter().any(|queue| !queue.paused && queue.backlog > 0),
            "no worker is waiting for space"
        );
        Ok(std::fs::remove_file(path)?)
    }

    /// It lasts until the next event, so the clients must connect and work at this distance.
    fn long_round_trip(&mut self) -> anyhow::Result<()> {
        self.balancer.reconnect(Route { member: None, round_trip: Duration::from_millis(400) });
        Ok(())
    }

    fn rolling_restart(&mut self) -> anyhow::Result<()> {
        self.balancer.spread();
        for member in 0..3 {
            let socket =
                self.runtime.block_on(tokio::net::UnixStream::connect(self.cluster.dev.socket(member)))?;
            let process =
                socket.peer_cred()?.pid().and_then(Pid::from_raw).context("the member has no process id")?;
            drop(socket);
            kill_process(process, Signal::TERM)?;
            self.eventually(&["dev", "start", &member.to_string()])?;
            self.await_status(member, "ready", true)?;
        }
        Ok(())
    }

    /// The removed member keeps running, and the load balancer keeps sending connections to it.
    fn scale_down(&mut self) -> anyhow::Result<()> {
        self.balancer.spread();
        self.cluster.move_leadership(true)?;
        self.admin(0, &["remove", "--member", &self.status_field(VICTIM.into(), "member")?])?;
        self.await_status(VICTIM.into(), "state", "removed")
    }

    /// The member is removed, and comes back with an empty volume.
    fn replace_member(&mut self) -> anyhow::Result<()> {
        self.scale_down()?;
        let (victim, name) = (VICTIM.into(), format!("dev-{VICTIM}"));
        self.eventually(&["dev", "kill", &name])?;
        std::fs::remove_dir_all(self.cluster.dev.directory().join(&name))?;
        self.eventually(&["dev", "start", &name])?;
        let id = self.status_field(victim, "member")?;
        // Every client meets it while it has no log.
        self.balancer.reconnect(Route { member: Some(VICTIM), ..Route::default() });
        std::thread::sleep(OUTAGE / 2);
        self.balancer.spread();
        let (log, genesis) = (self.status_field(0, "cluster_id")?, self.status_field(0, "genesis_digest")?);
        self.admin(victim, &["join", "--cluster-id", &log, "--genesis-digest", &genesis])?;
        self.admin(self.cluster.leader()?, &["add-learner", "--member", &id, "--name", &name])?;
        self.admin(self.cluster.leader()?, &["add-voter", "--member", &id])?;
        self.await_status(victim, "ready", true)
    }

    fn admin(&self, member: usize, arguments: &[&str]) -> anyhow::Result<()> {
        let dir = format!("--data-dir={}/dev-{member}", self.cluster.dev.directory().display());
        self.eventually(&[&["admin"], arguments, &[&dir]].concat())
    }

    /// Runs a command that is rejected until the previous step has taken effect.
    fn eventually(&self, arguments: &[&str]) -> anyhow::Result<()> {
        let mut last = String::new();
        let run =
            || self.cluster.run(arguments, Path::new("")).map_err(|error| last = error.to_string()).ok();
        self.cluster.until("a command succeeds", run).map(drop).context(last)
    }

    fn status_field(&self, member: usize, field: &str) -> anyhow::Result<String> {
        self.cluster.until(field, || self.cluster.status(member)?[field].as_str().map(str::to_owned))
    }

    fn await_status(
        &self,
        member: usize,
        field: &str,
        value: impl Into<serde_json::Value>,
    ) -> anyhow::Result<()> {
        let value = value.into();
        self.cluster.until(&format!("{field} is {value}"), || {
            (self.cluster.status(member)?[field] == value).then_some(())
        })
    }
}

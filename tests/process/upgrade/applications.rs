//! The applications of `applications.py` and `sdks.py`, and a backup, run while the last release is upgraded, rolled back and upgraded again.

use super::sdks::Sdks;
use super::{
    BASELINE, NEW_LEVEL, OLD_LEVEL, assert_all_active, file, level, raise_level, run, select_version,
    start_baseline,
};
use crate::common::{Cluster, Member, binary, read_all, stderr, until};
use serde_json::Value;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output};
use synod_client::machine::{ApplyError, Machine, MachineError, Replica, ReplicaOptions};
use synod_client::{AppendOptions, Consistency, Entry, NewEntry, Query};
use synod_member::storage::{Offline, SlotRecords};
use synod_paxos::DurableState;

/// The state machine of the applications, in the SDK of this build.
#[derive(Default)]
struct Counter(u64);

impl Machine for Counter {
    type Output = u64;

    fn apply(&mut self, _: &Entry) -> Result<u64, ApplyError> {
        self.0 += 1;
        Ok(self.0)
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.to_string().into()
    }

    fn restore(&mut self, state: &[u8]) -> Result<(), MachineError> {
        self.0 = serde_json::from_slice(state)?;
        Ok(())
    }

    fn digest(&self) -> Option<Vec<u8>> {
        Some(self.snapshot())
    }
}

/// The process of the applications, and the file with its output.
struct Applications {
    process: Child,
    output: PathBuf,
}

impl Applications {
    fn start(cluster: &Cluster, allows_errors: bool) -> Applications {
        // Only the SDK's dependencies come from this environment.
        let python = run(&mut Command::new(file("../../../sdk/python/install")));
        let source = run(Command::new(file("baseline")).arg("source"));
        let output = cluster.dir.path().join("applications.out");
        let mut command = Command::new(python.trim());
        command.env("PYTHONPATH", Path::new(source.trim()).join("sdk/python/src"));
        command.arg(file("applications.py")).args(allows_errors.then_some("--allow-errors"));
        command.args(cluster.members.iter().map(|member| &member.socket));
        Applications { process: command.stdout(File::create(&output).unwrap()).spawn().unwrap(), output }
    }

    fn lines(&self) -> Vec<String> {
        std::fs::read_to_string(&self.output).unwrap().lines().map(String::from).collect()
    }

    /// Waits for a whole round of all applications that begins after this call.
    async fn advance(&mut self) {
        let enough = self.lines().len() + 2;
        until("the applications continue", || {
            assert_eq!(self.process.try_wait().unwrap(), None, "the applications have ended");
            let rounds = self.lines().len();
            std::future::ready(if rounds >= enough { Ok(()) } else { Err(rounds) })
        })
        .await;
    }

    /// Stops the applications, which then check the log. Returns their counts.
    async fn finish(&mut self, member: &Member) -> Value {
        let stop = vec![NewEntry::new("stop").event_type("stop")];
        member.client().append_entries(stop, AppendOptions::default()).await.unwrap();
        let status = self.process.wait().unwrap();
        let report = self.lines().pop().unwrap();
        assert!(status.success(), "{report}");
        serde_json::from_str(&report).unwrap()
    }
}

impl Drop for Applications {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}

/// The program of the version that reads up to `level`.
fn program(level: u32) -> Command {
    if level == OLD_LEVEL { Command::new(&*BASELINE) } else { binary() }
}

/// The contents of a stopped member's volume.
fn volume(member: &Member) -> DurableState {
    let copy = tempfile::tempdir().unwrap();
    let volume = Offline::open(&member.data_dir, Some(copy.path())).unwrap();
    volume.state(SlotRecords::All).unwrap()
}

fn sockets(cluster: &Cluster) -> Vec<PathBuf> {
    cluster.members.iter().map(|member| member.socket.clone()).collect()
}

struct Upgrade {
    applications: Applications,
    /// `None` once they have finished.
    sdks: Option<Sdks>,
    cluster: Cluster,
    /// Whether members are killed, and not stopped.
    has_kills: bool,
    restarts: u32,
}

impl Upgrade {
    async fn start(has_kills: bool) -> Upgrade {
        let cluster = start_baseline(|member| {
            member.extra = vec![format!("--backup={}", member.data_dir.with_file_name("archive").display())];
        })
        .await;
        let mut applications = Applications::start(&cluster, has_kills);
        applications.advance().await;
        let mut sdks = Sdks::start(&file("../../.."), &sockets(&cluster), has_kills);
        sdks.advance();
        Upgrade { applications, sdks: Some(sdks), cluster, has_kills, restarts: 0 }
    }

    /// Restarts a member, with the version that reads up to `level` if one is given.
    async fn restart(&mut self, n: usize, level: Option<u32>) {
        let member = &mut self.cluster.members[n];
        if self.has_kills {
            member.kill();
        } else {
            assert_eq!(member.terminate(), Some(0), "{}: {:?}", member.name, member.log_tail());
        }
        if let Some(level) = level {
            select_version(member, level);
        }
        member.start();
        member.ready().await;
        self.restarts += 1;
        self.applications.advance().await;
        self.sdks.iter_mut().for_each(Sdks::advance);
        assert_all_active(&mut self.cluster).await;
    }

    /// If the run has kills, kills the leader, so that a member of either version takes over.
    async fn disturb(&mut self) {
        if self.has_kills {
            let leader = self.cluster.leader().await;
            self.restart(leader, None).await;
        }
    }

    /// Replaces the version of every member, beginning with the followers.
    async fn roll(&mut self, level: u32) {
        let leader = self.cluster.leader().await;
        for n in [(leader + 1) % 3, (leader + 2) % 3, leader] {
            self.restart(n, Some(level)).await;
            self.disturb().await;
        }
    }

    /// Starts a replica of this build beside a member, and beside the applications' replica of the last release.
    async fn start_counter(&self, n: usize) -> Replica<Counter> {
        let options = ReplicaOptions {
            query: Some(Query::types(["count"])),
            checkpoint_name: "upgrade/counter".to_owned(),
            checkpoint_every: Some(20),
            ..ReplicaOptions::default()
        };
        Replica::start_with(self.cluster.members[n].client(), Counter::default(), options).await.unwrap()
    }

    fn machines(&self) -> Value {
        let mut list = binary();
        list.args(["machine", "list", "-o", "json"]).env("SYNOD_SOCKET", &self.cluster.members[0].socket);
        serde_json::from_str(&run(&mut list)).unwrap()
    }

    async fn assert_machines_are_unchecked(&self) {
        let listed = self.machines();
        assert!(listed["unchecked"].as_str().unwrap().contains("--format-level"), "{listed}");
        assert!(listed["machines"].as_array().is_none_or(Vec::is_empty), "{listed}");
        assert_eq!(level(&self.cluster, 0).await, Some(OLD_LEVEL));
    }

    async fn wait_until_counters_agree(&self) {
        until("both replicas of this build agree", || async {
            let listed = self.machines();
            let replicas = listed["machines"][0]["replicas"].as_array().into_iter().flatten();
            let agreed = replicas
                .filter(|replica| replica["state"].as_str().unwrap().to_lowercase().ends_with("agreed"));
            if agreed.count() == 2 { Ok(()) } else { Err(listed.to_string()) }
        })
        .await;
    }

    /// Upgrades the SDKs of `sdks.py`, and stops those applications.
    async fn upgrade_sdks(&mut self) {
        self.sdks.as_mut().unwrap().upgrade(&sockets(&self.cluster));
        self.disturb().await;
        let listed = self.machines();
        assert_eq!(listed["machines"].as_array().unwrap().len(), 5, "the new SDKs register theirs: {listed}");
        println!("four SDKs: {}", self.sdks.take().unwrap().finish());
    }

    /// Runs `synod admin` of the version that reads up to `level`, beside the archive.
    fn admin(&self, level: u32, arguments: &[&str]) -> Output {
        program(level).arg("admin").args(arguments).current_dir(self.cluster.dir.path()).output().unwrap()
    }

    /// Checks that the version that reads up to `level` verifies the archive, and restores all entries so far.
    async fn assert_restores(&self, level: u32, name: &str) {
        let entries = read_all(&self.cluster.members[0].client()).await;
        until("the archive has the entries", || async {
            let leader = &self.cluster.members[self.cluster.leader().await];
            let output = self.admin(NEW_LEVEL, &["backup", "flush", "--data-dir", &leader.name]);
            if output.status.success() { Ok(()) } else { Err(stderr(&output)) }
        })
        .await;
        let restore = ["restore", "--from=archive", "--to", name, "--name", name];
        for arguments in [&["backup", "verify", "archive"][..], &restore[..]] {
            let output = self.admin(level, arguments);
            assert!(output.status.success(), "{name}: {arguments:?}: {}", stderr(&output));
        }
        let mut member = Member::new(self.cluster.dir.path(), name);
        member.peers_file = member.data_dir.with_extension("peers");
        std::fs::write(&member.peers_file, "").unwrap();
        select_version(&mut member, level);
        member.start();
        member.ready().await;
        assert!(read_all(&member.client()).await.starts_with(&entries), "{name} lacks entries");
        println!("{name}: {} entries", entries.len());
    }

    /// Checks that the old version neither starts on a volume, nor changes its contents, nor restores the archive.
    async fn assert_rollback_is_rejected(&mut self) {
        let member = &mut self.cluster.members[1];
        assert_eq!(member.terminate(), Some(0), "{}: {:?}", member.name, member.log_tail());
        let before = volume(member);
        select_version(member, OLD_LEVEL);
        let output = member.run_to_end();
        assert!(stderr(&output).contains("use the version that wrote it"), "{}", stderr(&output));
        // The files differ, because a member counts its start before it decodes the state.
        let after = volume(member);
        assert_eq!((after.promised, after.applied), (before.promised, before.applied));
        assert!(after.records == before.records, "the rejected version has changed a slot");
        assert!(
            after.system == before.system && after.snapshots == before.snapshots,
            "it has changed a state"
        );
        select_version(member, NEW_LEVEL);
        member.start();
        member.ready().await;
        self.applications.advance().await;

        self.assert_restores(NEW_LEVEL, "new-from-raised").await;
        let output =
            self.admin(OLD_LEVEL, &["restore", "--from=archive", "--to=rejected", "--name=rejected"]);
        assert!(!output.status.success(), "the old version has restored an archive of the new level");
    }
}

async fn upgrade_roll_back_and_upgrade(has_kills: bool) {
    let mut upgrade = Upgrade::start(has_kills).await;
    upgrade.assert_restores(NEW_LEVEL, "new-from-old").await;
    upgrade.roll(NEW_LEVEL).await;
    // A replica of this build must store nothing that the last release cannot read.
    let counter = upgrade.start_counter(0).await;
    upgrade.applications.advance().await;
    upgrade.assert_machines_are_unchecked().await;
    counter.close();
    upgrade.assert_restores(OLD_LEVEL, "old-from-new").await;
    upgrade.roll(OLD_LEVEL).await;
    upgrade.roll(NEW_LEVEL).await;
    // Not at the second member, where the last release will serve the socket for a moment. These replicas would stop at that.
    let counters = [upgrade.start_counter(0).await, upgrade.start_counter(2).await];
    upgrade.assert_machines_are_unchecked().await;

    until("every member has said that it reads the next level", || raise_level(&upgrade.cluster, NEW_LEVEL))
        .await;
    upgrade.disturb().await;
    upgrade.wait_until_counters_agree().await;
    upgrade.disturb().await;
    upgrade.upgrade_sdks().await;
    // The member must have applied the new level before it is stopped.
    upgrade.cluster.members[1].client().tail(Consistency::Linearizable).await.unwrap();
    upgrade.assert_rollback_is_rejected().await;

    let counts = upgrade.applications.finish(&upgrade.cluster.members[0]).await;
    println!("{} {}: {counts}", upgrade.restarts, if has_kills { "kills" } else { "restarts" });
    assert_ne!(counts["sdk"], env!("CARGO_PKG_VERSION"), "the applications have the SDK of the last release");
    let late = upgrade.start_counter(1).await;
    for counter in counters.iter().chain([&late]) {
        assert_eq!(counts["counted"], counter.query(|counter| counter.0).await.unwrap());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: upgrade"]
async fn applications_see_no_error() {
    upgrade_roll_back_and_upgrade(false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: upgrade"]
async fn kills_at_each_step_lose_and_repeat_nothing() {
    upgrade_roll_back_and_upgrade(true).await;
}

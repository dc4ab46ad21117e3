//! Power cuts: all members and the page caches of their disks end at once, and only synced data is left
//! (docs: reference/reliability.md, faults 10 and 13).

use super::faults::set_leases;
use super::load::{Load, Report, WriterResults};
use crate::common::mounts::Mounts;
use crate::common::{Cluster, Member};
use serde::Serialize;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

/// Size of each member's disk in MiB; unwritten space costs nothing.
const DISK: u64 = 2_048;
/// Longest pause before a cut, in milliseconds.
const MAX_PAUSE_MS: u64 = 300;

/// The content of `target/powercut/report.json`.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Cuts {
    pub(crate) cuts: u64,
    /// Cuts during the recovery from the previous one.
    pub(crate) in_recovery: u64,
    /// Cuts that disconnected the disks before the processes ended; the others ended the processes first.
    pub(crate) disks_first: u64,
    /// Files written without a sync right before a cut, and how many of them were lost.
    pub(crate) unsynced: u64,
    pub(crate) forgotten: u64,
    #[serde(flatten)]
    pub(crate) load: Report,
}

/// Three members, each on a disk whose power can be cut.
pub(crate) struct PowerCut {
    /// Before the mounts, so that the processes end first.
    pub(crate) cluster: Cluster,
    mounts: Mounts,
    disks: Vec<PathBuf>,
    rounds: u64,
    pub(crate) report: Cuts,
}

impl PowerCut {
    /// Starts the members.
    pub(crate) async fn start(wrapper: &[String]) -> PowerCut {
        let (mounts, mut disks) = (Mounts::new(), Vec::new());
        let cluster = Cluster::start_with(3, |member| {
            let at = member.data_dir.clone();
            member.log_file = Some(at.with_extension("said"));
            member.wrapper = wrapper.to_vec();
            member.data_dir = mounts.mount_for_power_cut(&at, DISK);
            disks.push(at);
        })
        .await;
        cluster.form().await;
        PowerCut { cluster, mounts, disks, rounds: 0, report: Cuts::default() }
    }

    /// Ends all members and their page caches, then starts the members with the synced data.
    pub(crate) fn cut(&mut self) {
        let text = format!("cut {}", self.report.cuts);
        let memory = self.cluster.members.iter().map(Member::peak_memory).max().unwrap_or_default();
        self.report.load.memory = self.report.load.memory.max(memory);
        let probes: Vec<_> = self.cluster.members.iter().map(|m| m.data_dir.join("probe")).collect();
        for probe in &probes {
            fs::write(probe, &text).unwrap();
        }
        let disks_first = self.report.cuts.is_multiple_of(2);
        if disks_first {
            self.mounts.cut(&self.disks);
        }
        self.cluster.members.iter_mut().for_each(Member::kill);
        if !disks_first {
            self.mounts.cut(&self.disks);
        }
        for disk in &self.disks {
            self.mounts.mount_again(disk);
        }
        let has_caught_up = |probe: &PathBuf| fs::read(probe).is_ok_and(|found| found == text.as_bytes());
        self.report.unsynced += probes.len() as u64;
        self.report.forgotten += probes.iter().filter(|probe| !has_caught_up(probe)).count() as u64;
        self.report.disks_first += u64::from(disks_first);
        self.report.load.kills += self.cluster.members.len() as u64;
        self.report.cuts += 1;
        self.cluster.members.iter_mut().for_each(Member::start);
    }

    /// Makes one cut under load, with leases in half of the rounds. Every third one is followed by another
    /// before the members have recovered.
    pub(crate) async fn round(&mut self, load: &Load) {
        let number = self.report.cuts;
        let before = load.acknowledged();
        self.rounds += 1;
        let leases = self.rounds % 4 >= 2;
        if self.rounds.is_multiple_of(2) {
            set_leases(&self.cluster.members, leases).await;
        }
        load.advance().await;
        // Avoids a fixed rhythm with the writers.
        tokio::time::sleep(Duration::from_millis(number * 37 % MAX_PAUSE_MS)).await;
        self.cut();
        if number % 3 == 2 {
            tokio::time::sleep(Duration::from_millis(number * 53 % MAX_PAUSE_MS)).await;
            self.cut();
            self.report.in_recovery += 1;
        }
        self.ready().await;
        if leases {
            self.report.load.under_leases += load.acknowledged() - before;
        }
    }

    pub(crate) async fn ready(&self) {
        for member in &self.cluster.members {
            member.ready().await;
        }
    }

    /// Checks every log against the responses that the writers received.
    pub(crate) async fn verify(self, ended: &WriterResults) -> Cuts {
        let mut report = self.report;
        ended.verify(&self.cluster.members, &mut report.load).await;
        report
    }
}

//! Volumes that return empty, as an older copy, or at another member's place (docs: design/recovery.md, "Identity
//! and amnesia"; reference/reliability.md, faults 25 to 27 and 32).
//!
//! The test also plays the operator: it removes a member whose volume is lost, and lets the empty one join.

use super::load::{Load, Report};
use crate::common::copy_log;
use crate::common::{Cluster, Member, binary, id, stderr, until};
use serde::Serialize;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use synod_proto::v1::MemberState;

/// The part of `target/torture/volumes.json` for one kind.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Outcome {
    pub(crate) runs: u64,
    /// Promises or votes of a member that may not know its earlier ones.
    pub(crate) unsafe_votes: u64,
    /// Members that detected by themselves that their disk is an older copy.
    pub(crate) quarantined: u64,
    /// Runs after which all three voters were ready and caught up.
    pub(crate) complete_again: u64,
    pub(crate) acknowledged: u64,
    pub(crate) lost: u64,
    pub(crate) duplicated: u64,
    pub(crate) reordered: u64,
}

/// Kinds of changes to volumes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Kind {
    Wiped,
    RolledBack,
    Swapped,
}

/// The promises and votes in the data directory of a stopped member.
#[derive(Debug, PartialEq, Eq)]
struct Inspection {
    member: String,
    promised: String,
    written: u64,
}

fn inspect(dir: &Path) -> Inspection {
    // Read a copy, because a process that was stopped under load may not have closed the original.
    let aside = tempfile::tempdir().unwrap();
    let copy = aside.path().join("copy");
    let output = binary()
        .args(["admin", "inspect"])
        .arg(dir)
        .arg("--copy-to")
        .arg(copy)
        .args(["-o", "json"])
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", stderr(&output));
    let json: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let text = |name: &str| json[name].as_str().unwrap_or_default().to_owned();
    Inspection {
        member: text("member"),
        promised: text("promised"),
        written: json["writes"].as_u64().expect("the write counter"),
    }
}

/// A cluster under load whose volumes are changed.
struct Volumes {
    cluster: Cluster,
    load: Load,
    used: BTreeSet<u64>,
    outcome: Outcome,
}

impl Volumes {
    async fn start() -> Volumes {
        let cluster = Cluster::start_with(3, |member| {
            member.log_file = Some(member.data_dir.with_extension("said"));
        })
        .await;
        cluster.form().await;
        let load = Load::start(&cluster.members, 3);
        let mut used = BTreeSet::new();
        for member in &cluster.members {
            used.insert(member.status().await.member);
        }
        Volumes { cluster, load, used, outcome: Outcome::default() }
    }

    async fn ids(&self) -> Vec<u64> {
        let mut ids = Vec::new();
        for member in &self.cluster.members {
            ids.push(member.status().await.member);
        }
        ids
    }

    fn member(&mut self, number: usize) -> &mut Member {
        &mut self.cluster.members[number]
    }

    /// Sends an administrator's call to the leader, and repeats it if the leader has changed.
    async fn admin_at_leader(&self, arguments: &[&str]) {
        until("the leader does it", || async {
            let leader = self.cluster.leader().await;
            let output = self.cluster.members[leader].admin(arguments);
            if output.status.success() { Ok(()) } else { Err(stderr(&output)) }
        })
        .await;
    }

    /// Replaces the member `lost` by the one at this place, which has an empty volume and must not have
    /// promised anything before it joins.
    async fn replace(&mut self, place: usize, lost: u64) {
        let fresh = self.cluster.members[place].status().await;
        let is_silent = fresh.state() == MemberState::Uninitialized
            && fresh.promised.is_none_or(|promised| promised.round == 0);
        if !is_silent || !self.used.insert(fresh.member) {
            self.outcome.unsafe_votes += 1;
        }
        let (name, new) = (self.cluster.members[place].name.clone(), id(fresh.member));
        self.admin_at_leader(&["remove", "--member", &id(lost)]).await;
        self.cluster.join(place, (place + 1) % 3).await;
        self.admin_at_leader(&["add-learner", "--member", &new, "--name", &name]).await;
        self.admin_at_leader(&["add-voter", "--member", &new]).await;
    }

    async fn wipe_volume(&mut self, victim: usize) {
        let lost = self.cluster.members[victim].status().await.member;
        let member = self.member(victim);
        member.kill();
        fs::remove_dir_all(&member.data_dir).unwrap();
        member.start();
        self.replace(victim, lost).await;
    }

    async fn roll_back_volume(&mut self, victim: usize) {
        let aside = self.cluster.dir.path().join("copy");
        let member = self.member(victim);
        let lost = member.status().await.member;
        assert_eq!(member.terminate(), Some(0));
        let before = inspect(&member.data_dir);
        copy_log(&member.data_dir, &aside);
        member.start();
        let back = member.ready().await;
        // It votes for further entries, and the others learn of that.
        let member = &self.cluster.members[victim];
        until("it has more on its disk", || async {
            let status =
                synod_client::wire::status(&member.client()).await.map_err(|error| error.to_string())?;
            let more = status.ready && status.durable_through > back.durable_through + 20;
            if more { Ok(()) } else { Err(format!("{} slots", status.durable_through)) }
        })
        .await;
        let member = self.member(victim);
        member.kill();
        fs::remove_dir_all(&member.data_dir).unwrap();
        fs::rename(&aside, &member.data_dir).unwrap();
        member.start();
        let state = until("it knows what it is", || async {
            let status =
                synod_client::wire::status(&member.client()).await.map_err(|error| error.to_string())?;
            match status.state() {
                MemberState::Recovering => Err(status.reason),
                state => Ok(state),
            }
        })
        .await;
        assert_eq!(member.terminate(), Some(0));
        let after = inspect(&member.data_dir);
        self.outcome.quarantined += u64::from(state == MemberState::Quarantined);
        self.outcome.unsafe_votes += u64::from(after != before);
        // This is how an operator handles such a volume.
        let member = self.member(victim);
        fs::remove_dir_all(&member.data_dir).unwrap();
        member.start();
        self.replace(victim, lost).await;
    }

    async fn swap_volumes(&mut self, victim: usize) {
        let other = (victim + 1) % 3;
        // In the state that killed processes leave, which a start repairs.
        let dirs = [victim, other].map(|place| {
            let member = self.member(place);
            member.kill();
            member.data_dir.clone()
        });
        let aside = self.cluster.dir.path().join("aside");
        fs::rename(&dirs[0], &aside).unwrap();
        fs::rename(&dirs[1], &dirs[0]).unwrap();
        fs::rename(&aside, &dirs[1]).unwrap();
        for place in [victim, other] {
            self.member(place).start();
        }
    }

    /// Waits until the three voters are the running members, and all are ready and caught up.
    async fn is_complete(&mut self) {
        let cluster = &self.cluster;
        until("three voters are whole", || async {
            let mut running = BTreeSet::new();
            for member in &cluster.members {
                let status =
                    synod_client::wire::status(&member.client()).await.map_err(|error| error.to_string())?;
                if !status.ready {
                    return Err(format!("{}: {}", member.name, status.reason));
                }
                running.insert(status.member);
            }
            let leader = synod_client::wire::status(&cluster.members[cluster.leader().await].client()).await;
            let leader = leader.map_err(|error| error.to_string())?;
            let voters: BTreeSet<u64> = leader
                .configuration
                .iter()
                .flat_map(|configuration| &configuration.members)
                .filter(|member| member.voter)
                .map(|member| member.member)
                .collect();
            let behind = leader.peers.iter().any(|peer| voters.contains(&peer.member) && !peer.caught_up);
            if voters == running && !behind {
                Ok(())
            } else {
                Err(format!("{voters:?} {running:?} {behind}"))
            }
        })
        .await;
        self.outcome.complete_again += 1;
    }
}

/// Makes `runs` changes of one kind under load, and checks every member's log at the end.
pub(crate) async fn run(kind: Kind, runs: u64) -> Outcome {
    let mut volumes = Volumes::start().await;
    for number in 0..runs {
        volumes.load.advance().await;
        // Every second time, the leader is the victim.
        let leader = volumes.cluster.leader().await;
        let victim = if number % 2 == 0 { leader } else { (leader + 1) % 3 };
        let ids_before = volumes.ids().await;
        match kind {
            Kind::Wiped => volumes.wipe_volume(victim).await,
            Kind::RolledBack => volumes.roll_back_volume(victim).await,
            Kind::Swapped => volumes.swap_volumes(victim).await,
        }
        volumes.is_complete().await;
        if let Kind::Swapped = kind {
            // A member's identity moves with its volume, not with its place.
            let mut expected = ids_before;
            expected.swap(victim, (victim + 1) % 3);
            volumes.outcome.unsafe_votes += u64::from(volumes.ids().await != expected);
        }
        volumes.outcome.runs += 1;
        if runs >= 50 && volumes.outcome.runs.is_multiple_of(10) {
            let Outcome { runs, unsafe_votes, quarantined, complete_again, .. } = &volumes.outcome;
            println!(
                "{kind:?}: {runs} runs, {unsafe_votes} unsafe votes, {quarantined} quarantined, {complete_again} whole"
            );
        }
    }
    let Volumes { cluster, load, mut outcome, .. } = volumes;
    let mut report = Report::default();
    load.verify(&cluster.members, &mut report).await;
    println!("{kind:?}: {report:?}");
    (outcome.acknowledged, outcome.lost) = (report.acknowledged, report.lost);
    (outcome.duplicated, outcome.reordered) = (report.duplicated, report.reordered);
    outcome
}

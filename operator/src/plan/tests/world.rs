//! A small simulated cluster for tests of the plan: short ways to describe observations, and effects for each
//! step, so that a complete sequence of steps can be played.

mod checks;
mod faults;
mod workload;

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::jiff::Timestamp;
use serde_json::json;
use uuid::Uuid;

use crate::apply::Outcome;
use crate::crd::{PaxosCluster, PaxosClusterSpec};
use crate::names::{ClusterId, MemberId};
use crate::observation::{
    Ballot, Config, ConfigMember, DiskSpace, MemberState, Observed, Peer, Removed, Report, Trust,
};
use crate::plan::{Plan, PvcChange, Step, majority, plan};
use crate::settings::InForce;
use crate::validate::{Desired, parse_quantity, validate};

/// The cluster's id in these tests.
pub(super) const LOG: ClusterId = ClusterId(7_u128.to_be_bytes());

/// A validated spec with `replicas`, modified by `change`.
pub(crate) fn desired(replicas: i32, change: impl FnOnce(&mut PaxosClusterSpec)) -> Desired {
    let mut spec = PaxosClusterSpec { replicas, ..PaxosClusterSpec::default() };
    change(&mut spec);
    let mut cluster = PaxosCluster::new("demo", spec);
    cluster.metadata.namespace = Some("ns".into());
    cluster.metadata.uid = Some("uid".into());
    validate(&cluster, "sidecar:1", "cluster.local").unwrap()
}

/// The state before anything was created.
pub(crate) fn nothing() -> Observed {
    Observed {
        now: Timestamp::from_second(1_000_000).unwrap(),
        watched_since: Timestamp::from_second(900_000).unwrap(),
        fresh_id: Uuid::from_bytes(LOG.0),
        generation: 1,
        deleting: false,
        held: false,
        orphans: false,
        replace: BTreeSet::new(),
        transfer: None,
        rotate: None,
        status: crate::crd::PaxosClusterStatus::default(),
        set: None,
        pods: Default::default(),
        pvcs: Default::default(),
        reports: Default::default(),
        silent: Default::default(),
        without_space: BTreeSet::new(),
        budget: None,
        budget_outdated: false,
        budget_rejected: false,
        rejected: BTreeMap::new(),
        awaits_rollout_slot: false,
        cut_off: BTreeSet::new(),
        leaderless_seconds: 0,
        template_rejected: false,
        failed_creates: Vec::new(),
        nodes: None,
    }
}

/// A simulated cluster in which steps take effect, as they would in a real one after a while.
pub(crate) struct World {
    pub(crate) desired: Desired,
    pub(crate) o: Observed,
    /// Every step taken, in short form.
    pub(crate) taken: Vec<String>,
    next_member: u64,
    next_uid: u64,
    config: Config,
    removed: Vec<Removed>,
    leader: Option<MemberId>,
    /// Members whose peer ports are cut off: they answer the operator, but the leader cannot reach them.
    cut: BTreeSet<MemberId>,
    /// Members that are connected but not caught up.
    lagging: BTreeSet<MemberId>,
    /// Members that are connected but report that they do not participate.
    stuck: BTreeMap<MemberId, MemberState>,
    /// Ordinals whose pods cannot run with their current disk.
    broken: BTreeSet<u32>,
    pub(crate) settings: InForce,
}

impl World {
    pub(crate) fn new(desired: Desired) -> World {
        World {
            settings: InForce { version: 1, values: desired.settings },
            desired,
            o: nothing(),
            taken: Vec::new(),
            next_member: 100,
            next_uid: 0,
            config: Config::default(),
            removed: Vec::new(),
            leader: None,
            cut: BTreeSet::new(),
            lagging: BTreeSet::new(),
            stuck: BTreeMap::new(),
            broken: BTreeSet::new(),
        }
    }

    /// A formed cluster of `n` that matches the spec and is stable; ordinal 0 leads.
    pub(crate) fn formed(n: u32) -> World {
        let mut world = World::new(desired(i32::try_from(n).unwrap(), |_| {}));
        world.settle();
        world.taken.clear();
        world
    }

    pub(crate) fn plan(&self) -> Plan {
        plan(&self.desired, &self.o)
    }

    /// Carries out up to `n` steps.
    pub(crate) fn steps(&mut self, n: u8) {
        for _ in 0..n {
            let plan = self.plan();
            self.patch_pvcs(&plan);
            let Some(step) = plan.step.clone() else { return };
            self.remember(&plan);
            self.take(&step, &plan);
            self.check();
        }
    }

    /// Stores the part of the status that the next plan reads.
    fn remember(&mut self, plan: &Plan) {
        let status = crate::status::compose(&self.desired, &self.o, plan, &Outcome::Nothing, &[]);
        (self.o.status.operation, self.o.status.members) = (status.operation, status.members);
    }

    /// Applies the patches that do not depend on the step.
    pub(crate) fn patch_pvcs(&mut self, plan: &Plan) {
        self.o.held = plan.finalizer.unwrap_or(self.o.held);
        for patch in &plan.pvcs {
            let pvc = self.o.pvcs.get_mut(&patch.ordinal).unwrap();
            assert_eq!(pvc.uid, patch.uid, "a claim is patched by its UID");
            match &patch.change {
                PvcChange::Own(owned) => {
                    pvc.owned = *owned;
                    self.taken.push(format!("own {} {owned}", patch.ordinal));
                }
                PvcChange::Metadata(_) => (pvc.unlabelled, pvc.metadata_patch) = (false, None),
                PvcChange::Resize(size) => {
                    pvc.requested = parse_quantity(size).unwrap();
                    self.taken.push(format!("resize {}", patch.ordinal));
                }
            }
        }
    }

    /// Whether the member at an ordinal votes.
    pub(crate) fn votes(&self, ordinal: u32) -> bool {
        let member = self.o.reports.get(&ordinal).map(|r| r.member);
        member.is_some_and(|m| self.config.voters().any(|v| v.member == m))
    }

    /// The next plan after labels, budget and marks are up to date.
    pub(crate) fn next(&mut self) -> Plan {
        loop {
            let plan = self.plan();
            match plan.step.clone() {
                Some(step @ Step::Tighten { .. }) => self.take(&step, &plan),
                _ => return plan,
            }
        }
    }

    fn uid(&mut self, what: &str) -> String {
        self.next_uid += 1;
        format!("{what}{}", self.next_uid)
    }

    /// Carries out plans until nothing is left to do, and checks the rules after every step.
    pub(crate) fn settle(&mut self) -> Plan {
        for _ in 0..200 {
            let plan = self.plan();
            self.patch_pvcs(&plan);
            let Some(step) = plan.step.clone() else { return plan };
            self.remember(&plan);
            self.take(&step, &plan);
            self.check();
        }
        panic!("no end: {:?}", self.taken);
    }

    /// Applies the effects of a step, and the reactions of the rest of Kubernetes.
    pub(crate) fn take(&mut self, step: &Step, plan: &Plan) {
        self.taken.push(short(step));
        self.o.budget = plan
            .budget
            .and_then(|b| i32::try_from(b).ok())
            .filter(|_| matches!(step, Step::Tighten { budget: true, .. }) || self.o.budget.is_some());
        match step {
            Step::Scale { to, .. } => self.scale(*to),
            Step::Adopt { cluster } => self.o.status.cluster_id = Some(cluster.to_string()),
            Step::RecordBootstrap { cluster, members, .. } => {
                let members: Vec<_> = members
                    .iter()
                    .map(|(o, m)| json!({ "pod": self.desired.name.pod(*o), "memberId": m.to_string() }))
                    .collect();
                self.o.status.cluster_id = Some(cluster.to_string());
                self.o.status.bootstrap = serde_json::from_value(json!({ "members": members })).unwrap();
            }
            Step::Initialize { members, .. } => {
                let member = |(o, m): &(u32, MemberId)| ConfigMember {
                    member: *m,
                    name: self.desired.name.pod(*o),
                    voter: true,
                };
                self.config = Config { version: 1, members: members.iter().map(member).collect() };
                self.leader = members.first().map(|(_, m)| *m);
            }
            Step::ConfirmBootstrap => self.o.status.bootstrap.get_or_insert_default().done = true,
            Step::Tighten { labels, marks, .. } => {
                for label in labels {
                    let pod = self.o.pods.get_mut(&label.ordinal).unwrap();
                    (pod.role, pod.counted) = (Some(label.role.into()), label.counted);
                }
                for mark in marks {
                    let pvc = self.o.pvcs.get_mut(&mark.ordinal).unwrap();
                    (pvc.member, pvc.cluster, pvc.retired) = (Some(mark.member), mark.cluster, None);
                    pvc.has_old_marks = false;
                }
            }
            Step::Join { ordinal, cluster, .. } => {
                let report = self.o.reports.get_mut(ordinal).unwrap();
                (report.state, report.cluster) = (MemberState::Joining, Some(*cluster));
            }
            Step::AddLearner(c) => {
                assert_eq!(c.version, self.config.version);
                let name = self.desired.name.pod(c.ordinal);
                self.config.members.push(ConfigMember { member: c.member, name, voter: false });
                self.config.version += 1;
            }
            Step::Promote(c) => {
                self.config.members.iter_mut().find(|m| m.member == c.member).unwrap().voter = true;
                self.config.version += 1;
            }
            Step::RemoveMember(c) => {
                assert_ne!(Some(c.member), self.leader, "a leader hands over first");
                self.check_removal(c.member);
                self.config.members.retain(|m| m.member != c.member);
                self.config.version += 1;
                let version = self.config.version;
                self.removed.push(Removed { member: c.member, version, retired: true });
            }
            Step::ChangeSettings { version, settings, .. } => {
                assert_eq!(*version, self.settings.version);
                self.settings = InForce { version: version + 1, values: *settings };
            }
            Step::TransferLeader { member, .. } | Step::TakeLeadership { member, .. } => {
                assert!(self.works(*member), "{member} cannot lead: {:?}", self.taken);
                self.leader = Some(*member);
            }
            Step::Renew { ordinal, .. } => {
                let member = self.mint();
                let report = self.o.reports.get_mut(ordinal).unwrap();
                (report.member, report.state, report.cluster) = (member, MemberState::Uninitialized, None);
            }
            Step::Evict { ordinal, .. } => {
                self.check_budget(*ordinal);
                self.restart(*ordinal);
            }
            Step::DeletePod { ordinal, uid, .. } => {
                assert_eq!(&self.o.pods[ordinal].uid, uid);
                self.restart(*ordinal);
            }
            // A PVC is removed once no pod uses it.
            Step::DeleteClaim { ordinal, .. } if self.o.pods.contains_key(ordinal) => {
                self.o.pvcs.get_mut(ordinal).unwrap().deleting = true;
            }
            Step::DeleteClaim { ordinal, .. } => drop(self.o.pvcs.remove(ordinal)),
            Step::RetireClaim { ordinal, member, .. } => {
                self.o.pvcs.get_mut(ordinal).unwrap().retired = Some(member.to_string());
            }
        }
        if !matches!(step, Step::Tighten { .. }) {
            self.refresh();
        }
    }

    /// Whether a member runs, participates, is caught up and can reach the others.
    fn works(&self, member: MemberId) -> bool {
        let active = |r: &Report| r.member == member && r.state == MemberState::Active;
        self.o.reports.values().any(active) && !self.cut.contains(&member) && !self.lagging.contains(&member)
    }

    /// Whether the log continues to work without the member at an ordinal.
    pub(crate) fn spares(&self, ordinal: u32) -> bool {
        let member = self.o.reports.get(&ordinal).map(|r| r.member);
        let others = self.config.voters().map(|m| m.member).filter(|m| Some(*m) != member);
        others.filter(|m| self.works(*m)).count() >= majority(self.config.voters().count())
    }

    /// Whether the member at an ordinal works and is a voter, as a leader must be.
    pub(crate) fn can_lead(&self, ordinal: u32) -> bool {
        self.votes(ordinal) && self.o.reports.get(&ordinal).is_some_and(|r| self.works(r.member))
    }

    fn mint(&mut self) -> MemberId {
        self.next_member += 1;
        MemberId(self.next_member)
    }

    /// Adds a learner to the configuration.
    pub(crate) fn join_config(&mut self, member: MemberId, ordinal: u32) {
        let name = self.desired.name.pod(ordinal);
        self.config.members.push(ConfigMember { member, name, voter: false });
        self.config.version += 1;
        self.refresh();
    }

    /// Whether the disk of an ordinal is deleted with its pod.
    pub(crate) fn goes(&self, ordinal: u32) -> bool {
        self.o.pvcs.get(&ordinal).is_some_and(|c| c.deleting)
    }

    /// Whether at least three members vote, every running one is configured and participates, and no
    /// PVC is being deleted.
    pub(crate) fn is_whole(&self) -> bool {
        let members = self.o.reports.values().all(|r| self.config.get(r.member).is_some());
        let homes = self.config.members.len() == self.o.reports.len();
        let free = self.stuck.keys().all(|m| self.config.get(*m).is_none());
        members
            && homes
            && free
            && self.config.voters().count() > 2
            && self.o.pvcs.values().all(|c| !c.deleting)
    }

    /// Gives the pods a new revision.
    pub(crate) fn new_revision(&mut self, revision: &str) {
        self.o.set.as_mut().unwrap().update_revision = revision.into();
    }

    pub(crate) fn lead(&mut self, ordinal: u32) {
        self.leader = Some(self.o.reports[&ordinal].member);
        self.refresh();
    }

    pub(crate) fn config(&self) -> &Config {
        &self.config
    }

    /// Updates every report to the state of the log.
    fn refresh(&mut self) {
        let (config, removed, leader, settings) = (&self.config, &self.removed, self.leader, self.settings);
        // The leader reaches all members that run and are not cut off.
        let running: BTreeSet<MemberId> = self.o.reports.values().map(|r| r.member).collect();
        let peers: Vec<Peer> = config
            .members
            .iter()
            .map(|m| (m.member, running.contains(&m.member) && !self.cut.contains(&m.member)))
            .map(|(member, heard)| {
                let caught_up = !self.lagging.contains(&member);
                Peer { member, connected: heard, caught_up }
            })
            .collect();
        for report in self.o.reports.values_mut() {
            if removed.iter().any(|r| r.member == report.member) {
                report.state = MemberState::Removed;
            } else if config.get(report.member).is_some() {
                report.state = self.stuck.get(&report.member).cloned().unwrap_or(MemberState::Active);
                report.cluster = Some(LOG);
                report.config = Some(config.clone());
                report.settings = Some(settings);
                report.removed = removed.clone();
                report.peers = peers.clone();
                report.ready = report.state == MemberState::Active;
            }
            report.leads = leader == Some(report.member);
            report.leader = leader;
        }
    }
}

/// The report of a member about which nothing else is known.
pub(crate) fn report(member: MemberId, cluster: Option<ClusterId>) -> Report {
    Report {
        member,
        incarnation: 1,
        state: if cluster.is_some() { MemberState::Recovering } else { MemberState::Uninitialized },
        cluster,
        genesis_digest: vec![1],
        leads: false,
        leader: None,
        ballot: Ballot { round: 1, member },
        chosen_through: 0,
        last_index: 0,
        config: None,
        in_force: true,
        peers: Vec::new(),
        removed: Vec::new(),
        ready: false,
        reason: String::new(),
        version: "0.1.0".into(),
        room: DiskSpace::Plenty,
        free_bytes: 9 << 30,
        disk_bytes: 10 << 30,
        disk_hangs: false,
        trust: Trust::Newest,
        settings: None,
    }
}

/// A step in one or two words.
fn short(step: &Step) -> String {
    match step {
        Step::Scale { to, .. } => format!("scale {to}"),
        Step::Initialize { targets, .. } => format!("initialize {targets:?}"),
        Step::Join { ordinal, .. } => format!("join {ordinal}"),
        Step::AddLearner(c) => format!("add {}", c.ordinal),
        Step::Promote(c) => format!("promote {}", c.ordinal),
        Step::RemoveMember(c) => format!("remove {}", c.ordinal),
        Step::ChangeSettings { settings, .. } => format!("settings leases={}", settings.leases),
        Step::TransferLeader { from, to, .. } => format!("transfer {from}->{to}"),
        Step::TakeLeadership { ordinal, .. } => format!("lead {ordinal}"),
        Step::Renew { ordinal, .. } => format!("renew {ordinal}"),
        Step::DeletePod { ordinal, .. } => format!("delete pod {ordinal}"),
        Step::Evict { ordinal, .. } => format!("evict {ordinal}"),
        Step::DeleteClaim { ordinal, .. } => format!("delete claim {ordinal}"),
        Step::RetireClaim { ordinal, .. } => format!("retire claim {ordinal}"),
        Step::Adopt { .. } => "adopt".into(),
        Step::RecordBootstrap { .. } => "record".into(),
        Step::ConfirmBootstrap => "confirm".into(),
        Step::Tighten { .. } => "tighten".into(),
    }
}

impl World {
    /// The steps taken, without the minor ones in between.
    pub(crate) fn course(&self) -> Vec<&str> {
        self.taken.iter().map(String::as_str).filter(|s| *s != "tighten").collect()
    }

    pub(crate) fn want(&mut self, replicas: u32) {
        self.desired.replicas = replicas;
        self.desired.spec.replicas = i32::try_from(replicas).unwrap();
    }
}

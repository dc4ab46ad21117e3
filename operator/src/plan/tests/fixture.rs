//! Hand-built inputs for the tests of the pure stages. Nothing here carries out a step: sequences of steps are tested
//! against the simulated Kubernetes, in `tests/sim/operator/tests/scenarios`.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use uuid::Uuid;

use crate::crd::{
    BootstrapMember, BootstrapStatus, Condition, OperationStatus, OperationType, PaxosCluster,
    PaxosClusterSpec, PaxosClusterStatus, RestorePhase, RestoreStatus,
};
use crate::model::backup::{BackupReport, RestoreState};
use crate::model::names::{ClusterId, MemberId};
use crate::model::observation::{
    FailureKind, Observed, ObservedNode, ObservedPod, ObservedPvc, ObservedSet, PodFailure,
};
use crate::model::report::{
    Ballot, Config, ConfigMember, DiskSpace, MemberState, Peer, Removed, Report, Trust,
};
use crate::model::settings::VersionedSettings;
use crate::plan::{BlockerKind, Outcome, Plan, Step, plan};
use crate::validate::{Desired, validate};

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
pub(crate) fn empty_observation() -> Observed {
    Observed {
        now: Timestamp::from_second(1_000_000).unwrap(),
        observed_since: Timestamp::from_second(900_000).unwrap(),
        fresh_id: Uuid::from_bytes(LOG.0),
        generation: 1,
        sites: Default::default(),
        deleting: false,
        has_finalizer: false,
        orphans: false,
        replace: BTreeSet::new(),
        transfer: None,
        rotate: None,
        ignores_archive: false,
        confirm_restore: None,
        force_takeover: None,
        erasure_override: None,
        backups: BTreeMap::new(),
        archives: Default::default(),
        machines: None,
        status: PaxosClusterStatus::default(),
        set: None,
        pods: Default::default(),
        pvcs: Default::default(),
        unbound_pvcs: Vec::new(),
        volumes: BTreeMap::new(),
        reports: Default::default(),
        unreachable: Default::default(),
        disk_full: BTreeSet::new(),
        budget: None,
        budget_pods: 0,
        budget_outdated: false,
        budget_rejected: false,
        rejected: BTreeMap::new(),
        awaits_rollout_slot: false,
        publication: None,
        partitioned: BTreeSet::new(),
        leaderless_seconds: 0,
        missing_pod_seconds: 0,
        is_leader_return_due: false,
        falling_behind: BTreeSet::new(),
        template_rejected: false,
        failed_creates: Vec::new(),
        nodes: None,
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
        unreachable_leader: None,
        chosen_through: 0,
        last_index: 0,
        config: None,
        in_force: true,
        peers: Vec::new(),
        removed: Vec::new(),
        ready: false,
        reason: String::new(),
        version: "0.1.0".into(),
        disk_space: DiskSpace::Plenty,
        free_bytes: 9 << 30,
        disk_bytes: 10 << 30,
        disk_hangs: false,
        cause: synod_types::Cause::Other,
        trust: Trust::Newest,
        access_version: String::new(),
        demoted: false,
        format_level: synod_types::Settings::FORMAT_LEVEL,
        tiering: Some(Default::default()),
        history: Default::default(),
        policy: Some(Default::default()),
        retention: Default::default(),
        settings: None,
    }
}

/// The desired and the observed state of a cluster, and the facts from which the members' reports are derived.
pub(crate) struct Fixture {
    pub(crate) desired: Desired,
    pub(crate) observed: Observed,
    config: Config,
    removed: Vec<Removed>,
    leader: Option<MemberId>,
    /// Members that the operator can reach, but the leader cannot.
    cut: BTreeSet<MemberId>,
    /// Members that are connected but not caught up.
    lagging: BTreeSet<MemberId>,
    /// Members that are connected but not active.
    stuck: BTreeMap<MemberId, MemberState>,
    settings: VersionedSettings,
}

impl Fixture {
    /// A new cluster whose `n` pods run with empty disks.
    pub(crate) fn empty(n: u32) -> Fixture {
        let desired = desired(i32::try_from(n).unwrap(), |_| {});
        let mut f = Fixture {
            settings: VersionedSettings { version: 1, values: desired.settings },
            desired,
            observed: empty_observation(),
            config: Config::default(),
            removed: Vec::new(),
            leader: None,
            cut: BTreeSet::new(),
            lagging: BTreeSet::new(),
            stuck: BTreeMap::new(),
        };
        f.scale(n);
        f
    }

    /// A cluster whose bootstrap members are recorded in the status, but not initialized.
    pub(crate) fn bootstrapping(n: u32) -> Fixture {
        let mut f = Fixture::empty(n);
        let member = |(ordinal, report): (&u32, &Report)| BootstrapMember {
            pod: f.desired.name.pod(*ordinal),
            member_id: report.member.to_string(),
        };
        let members = f.observed.reports.iter().map(member).collect();
        f.observed.status.cluster_id = Some(LOG.to_string());
        f.observed.status.bootstrap = Some(BootstrapStatus { members, done: false, settings: None });
        f
    }

    /// Three empty disks, and a recorded restore for which the member reports this phase.
    pub(crate) fn restoring(phase: RestorePhase) -> Fixture {
        let mut f = Fixture::empty(3);
        f.observed.status.restore = Some(RestoreStatus {
            new_cluster_id: LOG.to_string(),
            member_id: f.report(0).member.to_string(),
            requested_generation: Some(1),
            ..RestoreStatus::default()
        });
        let restore = Some(RestoreState { phase, ..RestoreState::default() });
        f.observed.backups.insert(0, BackupReport { restore, ..BackupReport::default() });
        f
    }

    /// A stable cluster of `n` voters, led by ordinal 0.
    pub(crate) fn formed(n: u32) -> Fixture {
        let mut f = Fixture::bootstrapping(n);
        f.observed.status.bootstrap.as_mut().unwrap().done = true;
        (0..n).for_each(|ordinal| f.add_to_config(ordinal, true));
        f.set_leader(0);
        f.next_plan();
        f
    }

    /// A stable cluster of three voters, and a learner at ordinal 3.
    pub(crate) fn with_learner() -> Fixture {
        let mut f = Fixture::formed(3);
        f.set_replicas(4);
        f.scale(4);
        f.add_to_config(3, false);
        f
    }

    /// Sets the size of the StatefulSet. New ordinals get a running pod with an empty disk.
    pub(crate) fn scale(&mut self, to: u32) {
        let set = self.observed.set.get_or_insert(ObservedSet {
            generation: 1,
            observed_generation: 1,
            update_revision: "r1".into(),
            ..ObservedSet::default()
        });
        set.replicas = to;
        let revision = set.update_revision.clone();
        self.observed.pods.retain(|ordinal, _| *ordinal < to);
        self.observed.reports.retain(|ordinal, _| *ordinal < to);
        for ordinal in u32::try_from(self.observed.pods.len()).unwrap()..to {
            let (uid, volume) = (format!("pvc{ordinal}"), Some(format!("pv{ordinal}")));
            self.observed
                .pvcs
                .insert(ordinal, ObservedPvc { uid, volume, requested: 10 << 30, ..ObservedPvc::default() });
            let pod = ObservedPod {
                uid: format!("pod{ordinal}"),
                has_started: true,
                ip: Some("10.0.0.1".into()),
                node: Some(format!("node{ordinal}")),
                ready: true,
                revision: revision.clone(),
                ..ObservedPod::default()
            };
            self.observed.pods.insert(ordinal, pod);
            self.observed.reports.insert(ordinal, report(MemberId(101 + u64::from(ordinal)), None));
        }
        self.refresh_reports();
    }

    /// Adds the member at an ordinal to the configuration.
    pub(crate) fn add_to_config(&mut self, ordinal: u32, voter: bool) {
        let (member, name) = (self.observed.reports[&ordinal].member, self.desired.name.pod(ordinal));
        self.config.members.push(ConfigMember { member, name, voter });
        self.config.version += 1;
        self.refresh_reports();
    }

    /// Removes the member that was added at an ordinal from the configuration, and retires it.
    pub(crate) fn remove_from_config(&mut self, ordinal: u32) {
        let at = self.config.members.iter().position(|m| m.name == self.desired.name.pod(ordinal)).unwrap();
        let member = self.config.members.remove(at).member;
        self.config.version += 1;
        self.removed.push(Removed { member, version: self.config.version, retired: true });
        self.refresh_reports();
    }

    /// The member at an ordinal is replaced by a new one with an empty disk.
    pub(crate) fn wipe_disk(&mut self, ordinal: u32) {
        self.observed.reports.insert(ordinal, report(MemberId(900 + u64::from(ordinal)), None));
        self.refresh_reports();
    }

    /// The pod at an ordinal cannot run, so its member is unreachable.
    pub(crate) fn fail_pod(&mut self, ordinal: u32, kind: FailureKind) {
        self.make_unreachable(ordinal);
        self.pod(ordinal).failure =
            Some(PodFailure { kind, is_sidecar: false, message: "it cannot run".into() });
    }

    /// Recreates a PVC for another volume, without identity annotations.
    pub(crate) fn recreate_pvc(&mut self, ordinal: u32) {
        let pvc = self.pvc(ordinal);
        (pvc.uid, pvc.member, pvc.cluster) = ("recreated".into(), None, None);
    }

    /// Records in the status an operation that started `age` seconds ago.
    pub(crate) fn start_operation(&mut self, kind: OperationType, ordinal: u32, age: i64) {
        let (member, started_at) =
            (Some(self.desired.name.pod(ordinal)), Time(self.observed.now - SignedDuration::from_secs(age)));
        self.observed.status.operation =
            Some(OperationStatus { id: String::new(), kind, member, started_at, waiting_for: String::new() });
    }

    pub(crate) fn pod(&mut self, ordinal: u32) -> &mut ObservedPod {
        self.observed.pods.get_mut(&ordinal).unwrap()
    }

    pub(crate) fn pvc(&mut self, ordinal: u32) -> &mut ObservedPvc {
        self.observed.pvcs.get_mut(&ordinal).unwrap()
    }

    pub(crate) fn report(&mut self, ordinal: u32) -> &mut Report {
        self.observed.reports.get_mut(&ordinal).unwrap()
    }

    /// What the leader reports about the member at an ordinal.
    pub(crate) fn peer(&mut self, ordinal: u32) -> &mut Peer {
        let member = self.report(ordinal).member;
        let leader = self.observed.reports.values_mut().find(|report| report.leads).unwrap();
        leader.peers.iter_mut().find(|peer| peer.member == member).unwrap()
    }

    /// The plan once role labels, PVC annotations and the budget are up to date.
    pub(crate) fn next_plan(&mut self) -> Plan {
        loop {
            let plan = self.plan();
            let Some(Step::SyncMetadata { labels, identities, budget }) = &plan.step else { return plan };
            if *budget {
                self.observed.budget = plan.budget.map(|n| i32::try_from(n).unwrap());
            }
            for label in labels {
                let pod = self.pod(label.ordinal);
                (pod.role, pod.counted) = (Some(label.role.into()), label.counted);
            }
            for identity in identities {
                let pvc = self.pvc(identity.ordinal);
                (pvc.member, pvc.cluster, pvc.retired) = (Some(identity.member), identity.cluster, None);
            }
        }
    }

    /// The status that a reconcile would write if it took no step.
    pub(crate) fn status(&self) -> PaxosClusterStatus {
        crate::status::compose(&self.desired, &self.observed, &self.plan(), &Outcome::Nothing, &[])
    }

    /// A condition of that status.
    pub(crate) fn condition(&self, kind: &str) -> Condition {
        self.status().conditions.into_iter().find(|c| c.type_ == kind).unwrap()
    }

    /// Writes the status, and lets `seconds` pass.
    pub(crate) fn advance(&mut self, seconds: i64) {
        self.observed.status = self.status();
        self.observed.now += SignedDuration::from_secs(seconds);
    }

    /// The next step in short form, or `none`.
    pub(crate) fn step(&mut self) -> String {
        self.next_plan().step.as_ref().map_or("none".into(), step_summary)
    }

    /// What the next plan waits for.
    pub(crate) fn blocker(&mut self) -> Option<BlockerKind> {
        self.next_plan().blocker.map(|blocker| blocker.kind)
    }

    pub(crate) fn plan(&self) -> Plan {
        plan(&self.desired, &self.observed)
    }

    /// Gives the pods a new revision.
    pub(crate) fn new_revision(&mut self, revision: &str) {
        self.observed.set.as_mut().unwrap().update_revision = revision.into();
    }

    pub(crate) fn set_leader(&mut self, ordinal: u32) {
        self.leader = Some(self.observed.reports[&ordinal].member);
        self.refresh_reports();
    }

    pub(crate) fn config(&self) -> &Config {
        &self.config
    }

    pub(crate) fn set_replicas(&mut self, replicas: u32) {
        self.desired.replicas = replicas;
        self.desired.spec.replicas = i32::try_from(replicas).unwrap();
    }

    /// Makes a member fall behind while it stays connected.
    pub(crate) fn make_lagging(&mut self, ordinal: u32) {
        let member = self.observed.reports[&ordinal].member;
        if self.leader != Some(member) {
            self.lagging.insert(member);
        }
        self.refresh_reports();
    }

    /// Makes a member report that it does not participate, while it stays connected.
    pub(crate) fn set_state(&mut self, ordinal: u32, state: MemberState) {
        let member = self.observed.reports[&ordinal].member;
        if self.leader != Some(member) {
            self.stuck.insert(member, state);
        }
        self.refresh_reports();
    }

    /// The pod runs, but its member is unreachable.
    pub(crate) fn make_unreachable(&mut self, ordinal: u32) {
        let gone = self.observed.reports.remove(&ordinal).map(|r| r.member);
        self.observed.unreachable.insert(ordinal, "connection refused".into());
        self.observed.pods.get_mut(&ordinal).unwrap().ready = false;
        if self.leader.is_some() && self.leader == gone {
            let reachable: BTreeSet<MemberId> = self.observed.reports.values().map(|r| r.member).collect();
            self.leader = self.config.voters().map(|m| m.member).find(|m| reachable.contains(m));
        }
        self.refresh_reports();
    }

    /// Cuts the leader off from the operator only. If `gone`, its pod was deleted and a new one finds no node, while the
    /// old process runs on.
    pub(crate) fn isolate_leader_from_operator(&mut self, ordinal: u32, gone: bool) -> MemberId {
        let member = self.observed.reports.remove(&ordinal).unwrap().member;
        assert_eq!(self.leader, Some(member));
        self.observed.unreachable.insert(ordinal, "connection refused".into());
        let pod = self.observed.pods.get_mut(&ordinal).unwrap();
        pod.ready = false;
        if gone {
            (pod.ip, pod.node) = (None, None);
        }
        member
    }

    /// Cuts a member off from its peers; the operator can still reach it.
    pub(crate) fn partition(&mut self, ordinal: u32) {
        self.cut.insert(self.observed.reports[&ordinal].member);
        self.refresh_reports();
    }

    /// Creates a node for each pod. Its name differs from its host name label.
    pub(crate) fn add_nodes(&mut self) {
        let nodes = self.observed.pods.values().filter_map(|p| p.node.clone());
        self.observed.nodes = Some(nodes.map(|n| (n, ObservedNode::default())).collect());
    }

    /// Deletes the Node object of a pod, whose member then no longer responds.
    pub(crate) fn lose_node(&mut self, ordinal: u32, bound: bool) {
        let node = self.observed.pods[&ordinal].node.clone().unwrap();
        self.observed.nodes.as_mut().unwrap().remove(&node);
        self.observed.pvcs.get_mut(&ordinal).unwrap().stranded = bound;
        self.make_unreachable(ordinal);
    }

    /// Updates every report to the state of the log.
    fn refresh_reports(&mut self) {
        let (config, removed, leader, settings) = (&self.config, &self.removed, self.leader, self.settings);
        // The leader reaches all members that run and are not cut off.
        let running: BTreeSet<MemberId> = self.observed.reports.values().map(|r| r.member).collect();
        let peers: Vec<Peer> = config
            .members
            .iter()
            .map(|m| (m.member, running.contains(&m.member) && !self.cut.contains(&m.member)))
            .map(|(member, connected)| {
                let caught_up = !self.lagging.contains(&member);
                Peer::new(member, connected, caught_up)
            })
            .collect();
        for report in self.observed.reports.values_mut() {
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

/// A step in one or two words.
fn step_summary(step: &Step) -> String {
    match step {
        Step::Scale { to, .. } => format!("scale {to}"),
        Step::Initialize { targets, .. } => format!("initialize {targets:?}"),
        Step::Join { ordinal, .. } => format!("join {ordinal}"),
        Step::AddLearner(c) => format!("add {}", c.ordinal),
        Step::Promote(c) => format!("promote {}", c.ordinal),
        Step::DemoteVoter(c) => format!("demote {}", c.ordinal),
        Step::RemoveMember(c) => format!("remove {}", c.ordinal),
        Step::StopPod { ordinal, .. } => format!("stop pod {ordinal}"),
        Step::SetTiering { .. } => "tiering".into(),
        Step::ReturnLeadership { to, .. } => format!("return to {to}"),

        Step::ChangeSettings { .. } => "settings".into(),
        Step::TransferLeader { from, to, .. } => {
            format!("transfer {}->{}", from.own().unwrap(), to.own().unwrap())
        }
        Step::JoinLog { .. }
        | Step::RecordSites
        | Step::PromoteSite { .. }
        | Step::DemoteDroppedVoter(..)
        | Step::RemoveDroppedMember(..) => step.as_str().into(),
        Step::TakeLeadership { ordinal, .. } => format!("lead {ordinal}"),
        Step::Renew { ordinal, .. } => format!("renew {ordinal}"),
        Step::DeletePod { ordinal, .. } => format!("delete pod {ordinal}"),
        Step::Evict { ordinal, .. } => format!("evict {ordinal}"),
        Step::DeletePvc { ordinal, .. } => format!("delete pvc {ordinal}"),
        Step::RetirePvc { ordinal, .. } => format!("retire pvc {ordinal}"),
        Step::Adopt { .. } => "adopt".into(),
        Step::RecordRestore { .. } => "record restore".into(),
        Step::Restore(_) => "restore".into(),
        Step::CancelRestore => "cancel restore".into(),
        Step::CompleteRestore { .. } => "complete restore".into(),
        Step::RecordBootstrap { members, .. } => format!("record {} members", members.len()),
        Step::ConfirmBootstrap => "confirm".into(),
        Step::SyncMetadata { .. } => "sync".into(),
        Step::RecreateSet => "recreate".into(),
        Step::DeleteUnboundPvc(pvc) => format!("delete pvc {}", pvc.ordinal),
        Step::SetFallback { enabled } => format!("fallback {enabled}"),
    }
}

//! A model of the members: their disks, their processes, and the logs that they replicate.
//!
//! A log is reduced to its last chosen index, its configurations and its settings; a disk holds a prefix of it. Consensus is
//! assumed to be correct, since the core has its own simulator. The operator's requests are validated and rejected as the
//! sidecar would.

mod backup;
mod bootstrap;
mod jobs;
mod leader;
mod permit;
mod requests;
mod tiering;

use std::collections::{BTreeMap, BTreeSet};

use synod_operator::model::names::{ClusterId, MemberId, site_of_pod};
use synod_operator::model::report::{Config, ConfigMember, MemberState};
use synod_operator::model::settings::{Policy, Settings, VersionedSettings};
use synod_proto::v1::ListMachinesResponse;
use uuid::Uuid;

pub use backup::Backups;
pub use jobs::Jobs;
pub use tiering::Tier;

/// Time without a leader after which a new one is elected, in milliseconds.
const ELECTION_TIMEOUT: i64 = 1_500;
/// Time for which a starting member waits for unreachable voters, in milliseconds.
const STARTUP_TIMEOUT: i64 = 2_000;

/// The data with which a bootstrap member is initialized.
#[derive(Clone, Debug, PartialEq)]
pub struct Genesis {
    /// The cluster's id.
    pub cluster: ClusterId,
    /// Its bootstrap members, by pod.
    pub members: Vec<(String, MemberId)>,
    /// Its first settings.
    pub settings: Settings,
}

impl Genesis {
    /// The first configuration.
    fn config(&self) -> Config {
        let member =
            |(name, m): &(String, MemberId)| ConfigMember { member: *m, name: name.clone(), voter: true };
        Config { version: 1, members: self.members.iter().map(member).collect() }
    }

    /// The first settings.
    fn settings(&self) -> VersionedSettings {
        VersionedSettings { version: 1, values: self.settings }
    }
}

/// A volume's content.
#[derive(Clone, Debug)]
pub struct Disk {
    /// The member on it.
    pub member: MemberId,
    /// The genesis with which it was initialized as a bootstrap member, or which it learned when it joined.
    pub genesis: Option<Genesis>,
    /// Whether all bootstrap members have agreed.
    pub confirmed: bool,
    /// The log that it waits to join.
    pub joined: Option<ClusterId>,
    /// The last entry that it holds.
    pub position: u64,
    /// Whether a chosen entry has removed its member.
    pub tombstone: bool,
    /// Whether it has lost data that its peers know it had.
    pub quarantined: bool,
    /// Whether it is full.
    pub full: bool,
    /// Number of starts.
    pub incarnation: u64,
}

impl Disk {
    /// The log to which it belongs.
    pub fn log(&self) -> Option<ClusterId> {
        self.genesis.as_ref().map(|g| g.cluster).or(self.joined)
    }
}

/// A running sidecar.
#[derive(Clone, Debug)]
pub struct Process {
    /// Its pod.
    pub pod: String,
    /// Its address.
    pub ip: String,
    /// Its volume.
    pub volume: String,
    /// Its member.
    pub member: MemberId,
    /// Its state.
    pub state: MemberState,
    /// Time of its start.
    pub started_at: i64,
    /// The ballot in which it considers itself the leader.
    pub leads: Option<u64>,
    /// Time since which it leads without a quorum.
    pub alone_since: Option<i64>,
    /// Whether it has caught up since it started.
    pub caught_up_once: bool,
    /// The bootstrap members that have confirmed to it that they have the same genesis.
    pub agreed: BTreeSet<MemberId>,
}

/// A chosen configuration.
#[derive(Clone, Debug)]
pub struct Chosen {
    /// Its content.
    pub config: Config,
    /// The entry that contains it.
    pub at: u64,
}

/// A removed member.
#[derive(Clone, Debug)]
pub struct RemovedMember {
    /// The member.
    pub member: MemberId,
    /// The version of the configuration without it.
    pub version: u64,
    /// The entry that removed it.
    pub at: u64,
    /// Time at which that entry was chosen.
    pub since: i64,
    /// Whether a quorum without it holds everything that it voted for.
    pub retired: bool,
}

/// A log.
#[derive(Clone, Debug)]
pub struct Log {
    /// The last chosen entry.
    pub end: u64,
    /// Its configurations, newest last.
    pub configs: Vec<Chosen>,
    /// The removed members.
    pub removed: Vec<RemovedMember>,
    /// The settings in force.
    pub settings: VersionedSettings,
    /// Its format level.
    pub format_level: u32,
    /// The retention rules.
    pub policy: Policy,
    /// The queues and schedules.
    pub jobs: Jobs,
    /// The leader.
    pub leader: Option<MemberId>,
    /// The leader's ballot.
    pub ballot: u64,
    /// Time at which the newest configuration comes into force.
    pub pending_until: i64,
    /// The voter that last became a learner, and the time until which its disk is needed.
    pub last_demoted: Option<(MemberId, i64)>,
    /// Time since which there is no leader.
    pub leaderless_since: Option<i64>,
    /// The holder of the permit to stop, and the time at which that expires.
    permit: Option<(MemberId, i64)>,
    operations: BTreeSet<Uuid>,
}

impl Log {
    /// A new log.
    fn of(genesis: &Genesis, format_level: Option<u32>) -> Log {
        Log {
            end: 1,
            configs: vec![Chosen { config: genesis.config(), at: 1 }],
            removed: Vec::new(),
            settings: genesis.settings(),
            format_level: format_level.unwrap_or(synod_types::Settings::FORMAT_LEVEL),
            policy: Policy::default(),
            jobs: Jobs::default(),
            leader: None,
            ballot: 0,
            pending_until: 0,
            last_demoted: None,
            leaderless_since: None,
            permit: None,
            operations: BTreeSet::new(),
        }
    }

    /// The newest configuration.
    pub fn config(&self) -> &Config {
        &self.configs[self.configs.len() - 1].config
    }

    /// Whether the log may need a configured member: it votes, or the others do not hold yet what it voted for.
    pub fn needs(&self, member: MemberId, now: i64) -> bool {
        self.voters().contains(&member)
            || self.last_demoted.is_some_and(|(last, until)| last == member && now < until)
    }

    /// Its voters.
    pub fn voters(&self) -> BTreeSet<MemberId> {
        self.config().voters().map(|m| m.member).collect()
    }
}

/// All members.
#[derive(Debug, Default)]
pub struct Members {
    /// Disks by volume.
    pub disks: BTreeMap<String, Disk>,
    /// Processes, by the UIDs of their pods.
    pub processes: BTreeMap<String, Process>,
    /// The logs that all bootstrap members have confirmed.
    pub logs: BTreeMap<ClusterId, Log>,
    /// The format level of new logs, if it is not the newest, as after an upgrade.
    pub format_level: Option<u32>,
    /// Pods whose peer ports are partitioned.
    pub partitioned: BTreeSet<String>,
    /// The pairs of sites that cannot reach each other, in both orders.
    pub cut_sites: BTreeSet<(String, String)>,
    /// Pods whose disks hang, so that they store nothing new.
    pub hung: BTreeSet<String>,
    /// The version of the grants that each pod's member has loaded.
    pub access_versions: BTreeMap<String, String>,
    /// The object store, and the restores in progress.
    pub backups: Backups,
    /// The source of each log that a restore or a recovery is creating.
    sources: BTreeMap<ClusterId, ClusterId>,
    /// The size of the data that each member reports.
    pub data_bytes: u64,
    /// Names of the pods whose members cannot fetch a checkpoint.
    pub lacking_checkpoint: BTreeSet<String>,
    /// The state machines that each member reports.
    pub machines: ListMachinesResponse,
    /// The error with which members answer a request for the machines.
    pub machines_error: Option<tonic::Code>,
    /// Pods that the operator cannot reach.
    pub unreachable: BTreeSet<String>,
    /// Time until a configuration is in force, in milliseconds.
    pub reconfiguration_ms: i64,
    /// Time until a quorum holds a removed member's prefix without it, in milliseconds.
    pub retirement_ms: i64,
    /// Time that a member needs to catch up, in milliseconds.
    pub catch_up_ms: i64,
    /// Number of assigned ids; none is reused.
    pub last_id: u64,
    /// Invariants that the members have violated.
    pub violations: Vec<String>,
}

/// The number of members that form a quorum of `voters`.
pub fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

impl Members {
    fn next_id(&mut self) -> MemberId {
        self.last_id += 1;
        MemberId(0xa000 + self.last_id)
    }

    /// Starts a sidecar with a volume; an empty volume gets a new member.
    pub fn start(&mut self, now: i64, uid: &str, pod: &str, ip: &str, volume: &str) {
        if !self.disks.contains_key(volume) {
            let member = self.next_id();
            let disk = Disk {
                member,
                genesis: None,
                confirmed: false,
                joined: None,
                position: 0,
                tombstone: false,
                quarantined: false,
                full: false,
                incarnation: 0,
            };
            self.disks.insert(volume.to_owned(), disk);
        }
        let Some(disk) = self.disks.get_mut(volume) else { return };
        disk.incarnation += 1;
        let state = initial_state(disk);
        let process = Process {
            pod: pod.to_owned(),
            ip: ip.to_owned(),
            volume: volume.to_owned(),
            member: disk.member,
            state,
            started_at: now,
            leads: None,
            alone_since: None,
            caught_up_once: false,
            agreed: BTreeSet::new(),
        };
        self.processes.insert(uid.to_owned(), process);
    }

    /// Stops a sidecar.
    pub fn stop(&mut self, uid: &str) {
        self.processes.remove(uid);
        self.backups.restores.remove(uid);
    }

    /// Makes a process the only member of a new log, under a new id, as a recovery and a restore do.
    fn become_only_member(&mut self, now: i64, uid: &str, cluster: ClusterId, settings: Settings) {
        let Some(Process { pod, ip, volume, .. }) = self.processes.get(uid).cloned() else { return };
        self.disks.remove(&volume);
        self.start(now, uid, &pod, &ip, &volume);
        if let (Some(process), Some(disk)) = (self.processes.get_mut(uid), self.disks.get_mut(&volume)) {
            disk.genesis = Some(Genesis { cluster, members: vec![(pod, process.member)], settings });
            process.state = MemberState::Joining;
        }
    }

    /// Empties a disk: a process that starts with it becomes a new member.
    pub fn wipe_disk(&mut self, volume: &str) {
        self.disks.remove(volume);
    }

    /// The process of a member, with its pod's UID.
    pub fn process_of(&self, member: MemberId) -> Option<(&String, &Process)> {
        self.processes.iter().find(|(_, p)| p.member == member)
    }

    /// Whether a member is active, has a working disk, and can reach its peers, if it has any.
    pub fn is_serving(&self, member: MemberId) -> bool {
        self.process_of(member).is_some_and(|(uid, p)| {
            let is_connected = !self.partitioned.contains(uid) || self.is_leader_with_quorum(uid);
            p.state == MemberState::Active && is_connected && !self.hung.contains(uid)
        })
    }

    fn is_leader_with_quorum(&self, uid: &str) -> bool {
        self.logs.keys().any(|log| self.leader_process(*log).is_some_and(|(leader, _)| leader == uid))
    }

    fn can_connect(&self, a: &str, b: &str) -> bool {
        a == b
            || (!self.partitioned.contains(a) && !self.partitioned.contains(b) && !self.are_sites_cut(a, b))
    }

    fn are_sites_cut(&self, a: &str, b: &str) -> bool {
        let site = |uid: &str| self.processes.get(uid).map(|process| site_of_pod(&process.pod).to_owned());
        !self.cut_sites.is_empty() && site(a).zip(site(b)).is_some_and(|pair| self.cut_sites.contains(&pair))
    }

    /// Whether some voter could lead a quorum now.
    pub fn can_elect(&self, log: &Log) -> bool {
        let mut voters = log.voters().into_iter().filter_map(|voter| self.process_of(voter));
        voters.any(|(uid, process)| self.is_acknowledging(uid, process.member) && self.has_quorum(log, uid))
    }

    /// Whether a member is active, and reaches the leader of its log.
    pub fn follows_leader(&self, log: ClusterId, member: MemberId) -> bool {
        self.leader_process(log).is_some_and(|(leader, _)| self.is_acknowledging(leader, member))
    }

    /// Whether a member's disk is intact, so that it still knows what it promised.
    pub fn has_intact_disk(&self, member: MemberId) -> bool {
        self.disks.values().any(|d| d.member == member && !d.quarantined)
    }

    /// The leader's process, if a quorum follows it.
    pub fn leader_process(&self, cluster: ClusterId) -> Option<(&String, &Process)> {
        let log = self.logs.get(&cluster)?;
        let (uid, process) = self.process_of(log.leader?)?;
        let leads = process.state == MemberState::Active && process.leads == Some(log.ballot);
        (leads && self.has_quorum(log, uid)).then_some((uid, process))
    }

    fn has_quorum(&self, log: &Log, uid: &str) -> bool {
        self.has_quorum_where(log, |member| self.is_acknowledging(uid, member))
    }

    fn has_quorum_where(&self, log: &Log, counts: impl Fn(MemberId) -> bool) -> bool {
        let voters = log.voters();
        voters.iter().filter(|m| counts(**m)).count() >= majority(voters.len())
    }

    /// The pod UID of a member, if it is active and reachable from the process at `uid`.
    fn reachable_uid(&self, uid: &str, member: MemberId) -> Option<&String> {
        let (other, process) = self.process_of(member)?;
        (process.state == MemberState::Active && self.can_connect(uid, other)).then_some(other)
    }

    /// Whether a voter acknowledges proposals of the process at `uid`.
    fn is_acknowledging(&self, uid: &str, member: MemberId) -> bool {
        self.reachable_uid(uid, member).is_some_and(|other| !self.hung.contains(other))
    }

    /// Advances the members by one second. `coin` decides who is elected.
    pub fn pass_second(&mut self, now: i64, coin: u64) {
        self.bootstrap(coin);
        self.inherit_state();
        self.learn_chosen_entries();
        self.wake(now);
        let ids: Vec<ClusterId> = self.logs.keys().copied().collect();
        for id in ids {
            self.elect(now, id, coin);
            self.append(now, id);
            self.retire(now, id);
        }
        self.run_backups(now);
    }

    /// Gives restored and recovered logs the retention and the jobs of their sources.
    fn inherit_state(&mut self) {
        self.sources.retain(|new, source| {
            let Some(source) = self.logs.get(source).cloned() else { return false };
            let Some(log) = self.logs.get_mut(new) else { return true };
            (log.settings, log.policy, log.jobs) = (source.settings, source.policy, source.jobs);
            false
        });
    }

    /// The disk of a member.
    pub fn disk_of(&self, member: MemberId) -> Option<&Disk> {
        self.disks.values().find(|d| d.member == member)
    }
}

fn initial_state(disk: &Disk) -> MemberState {
    match disk {
        d if d.tombstone => MemberState::Removed,
        d if d.quarantined => MemberState::Quarantined(String::new()),
        d if d.genesis.is_some() && d.confirmed => MemberState::Recovering,
        d if d.genesis.is_some() || d.joined.is_some() => MemberState::Joining,
        _ => MemberState::Uninitialized,
    }
}

/// The newest configuration in a prefix of the log.
fn known_config(log: &Log, position: u64) -> &Config {
    let known = log.configs.iter().rev().find(|c| c.at <= position);
    &known.unwrap_or(&log.configs[0]).config
}

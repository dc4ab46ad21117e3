//! A member and its log as data, in the shape of `-o json` and of HTTP. Ids are text, so
//! that people can copy them.
#![expect(missing_docs, reason = "the messages of the API document each field")]

use serde::Serialize;
use serde_json::{Value, json};
use synod_paxos::types::{ClusterId, MemberId};
use synod_proto::v1;

pub fn member(id: u64) -> String {
    MemberId(id).to_string()
}

fn cluster(bytes: &[u8]) -> Option<String> {
    bytes.try_into().ok().map(|id| ClusterId(id).to_string())
}

fn ballot(ballot: Option<v1::Ballot>) -> Option<String> {
    ballot.filter(|b| b.round > 0).map(|b| format!("{}.{}", b.round, member(b.member)))
}

pub fn state(state: v1::MemberState) -> &'static str {
    match state {
        v1::MemberState::Unspecified => "unknown",
        v1::MemberState::Uninitialized => "uninitialized",
        v1::MemberState::Joining => "joining",
        v1::MemberState::Recovering => "recovering",
        v1::MemberState::Active => "active",
        v1::MemberState::Quarantined => "quarantined",
        v1::MemberState::Halted => "halted",
        v1::MemberState::Removed => "removed",
    }
}

pub fn role(role: v1::Role) -> &'static str {
    match role {
        v1::Role::Unspecified => "unknown",
        v1::Role::None => "none",
        v1::Role::Learner => "learner",
        v1::Role::Follower => "follower",
        v1::Role::Candidate => "candidate",
        v1::Role::Leader => "leader",
    }
}

/// One member of a configuration, with what the responding member knows of it.
#[derive(Debug, Serialize)]
pub struct Member {
    pub member: String,
    pub name: String,
    pub voter: bool,
    pub leader: bool,
    /// The responding member itself.
    pub this: bool,
    pub connected: bool,
    pub incarnation: u64,
    /// Known at the leader, and for the responding member itself.
    pub durable_through: Option<u64>,
    pub caught_up: Option<bool>,
    /// From the responding member, with fractions. Known for connected peers.
    pub round_trip_ms: Option<f64>,
    /// Entries that the responding member has applied and this one has not. Known for connected peers.
    pub lag_entries: Option<u64>,
    /// How long it takes to store what is chosen. Known at the leader.
    pub lag_ms: Option<u64>,
    /// Known at the leader.
    pub gave_up_leadership: Option<bool>,
}

#[derive(Debug, Serialize)]
pub struct Configuration {
    pub version: u64,
    pub slot: u64,
    pub effective_from: u64,
    pub voters: Vec<String>,
    pub learners: Vec<String>,
    pub names: Vec<Named>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operation_id: Option<String>,
}

#[derive(Debug, Serialize)]
pub struct Named {
    pub member: String,
    pub name: String,
}

impl From<&v1::Configuration> for Configuration {
    fn from(wire: &v1::Configuration) -> Configuration {
        let ids = |voter: bool| {
            wire.members.iter().filter(|m| m.voter == voter).map(|m| member(m.member)).collect()
        };
        let names =
            wire.members.iter().map(|m| Named { member: member(m.member), name: m.name.clone() }).collect();
        Configuration {
            version: wire.version,
            slot: wire.slot,
            effective_from: wire.effective_from,
            voters: ids(true),
            learners: ids(false),
            names,
            operation_id: (!wire.operation_id.is_empty()).then(|| hex::encode(&wire.operation_id)),
        }
    }
}

/// The settings that all members use.
#[derive(Debug, Serialize)]
pub struct Settings {
    pub version: u64,
    pub heartbeat_ms: u32,
    pub election_timeout_ms: u32,
    pub leases: bool,
    pub clock_drift_percent: u32,
    pub entry_bytes: u32,
    pub request_bytes: u32,
    pub session_rows: u32,
    pub session_idle_ms: u64,
    pub retain_entries: Option<u64>,
    pub retain_bytes: Option<u64>,
    pub retain_age_ms: Option<u64>,
    pub deduplication_window_ms: Option<u64>,
    pub seal_bytes: Option<u64>,
    pub format_level: Option<u32>,
}

impl From<&v1::Settings> for Settings {
    fn from(wire: &v1::Settings) -> Settings {
        let election = wire.election.unwrap_or_default();
        let limits = wire.limits.unwrap_or_default();
        let reads = wire.reads.unwrap_or_default();
        let retention = wire.retention.unwrap_or_default();
        Settings {
            version: wire.version,
            heartbeat_ms: election.heartbeat_ms,
            election_timeout_ms: election.timeout_ms,
            leases: reads.leases,
            clock_drift_percent: reads.clock_drift_percent.unwrap_or_default(),
            entry_bytes: limits.entry_bytes,
            request_bytes: limits.request_bytes,
            session_rows: limits.session_rows,
            session_idle_ms: limits.session_idle_ms,
            retain_entries: retention.entries,
            retain_bytes: retention.bytes,
            retain_age_ms: retention.age_ms,
            deduplication_window_ms: retention.deduplication_window_ms,
            seal_bytes: wire.seal_bytes,
            format_level: wire.format_level,
        }
    }
}

#[derive(Debug, Serialize)]
pub struct Removed {
    pub member: String,
    pub name: String,
    pub version: u64,
    pub retired: bool,
}

#[derive(Debug, Serialize)]
pub struct Status {
    pub member: String,
    pub name: String,
    pub incarnation: u64,
    pub state: &'static str,
    pub ready: bool,
    pub reason: String,
    pub cluster_id: Option<String>,
    pub genesis_digest: Option<String>,
    pub role: &'static str,
    pub leader: Option<String>,
    pub leader_name: Option<String>,
    pub leader_ballot: Option<String>,
    /// The leader, if the responding member has no working link to it.
    pub unreachable_leader: Option<Named>,
    /// Whether it lags so far that it rejects writes with `BEHIND`.
    pub behind: bool,
    pub promised: Option<String>,
    pub fencing_epoch: u64,
    pub trim_through: u64,
    pub chosen_through: u64,
    pub durable_through: u64,
    pub applied_slot: u64,
    pub last_index: u64,
    pub configuration: Option<Configuration>,
    pub configuration_in_force: bool,
    pub members: Vec<Member>,
    pub removed: Vec<Removed>,
    pub settings: Option<Settings>,
    pub lease: bool,
    pub reads_under_lease: u64,
    pub disk: Option<Disk>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub access_version: String,
    /// Whether the log rejects writes with `DEMOTED`.
    pub demoted: bool,
    /// Which records of the log are damaged and what fails until their repair; empty if none is known.
    pub damage: String,
    pub history: Option<Value>,
    pub version: String,
}

/// The state of the member's disk.
#[derive(Debug, Serialize)]
pub struct Disk {
    pub free_bytes: u64,
    pub total_bytes: u64,
    pub reserve_bytes: u64,
    /// `plenty`, `low`, `full` or `spent`.
    pub space_level: &'static str,
    pub stalled: bool,
}

impl From<&v1::Disk> for Disk {
    fn from(wire: &v1::Disk) -> Disk {
        let space_level = match wire.space_level() {
            v1::SpaceLevel::Unspecified => "unknown",
            v1::SpaceLevel::Plenty => "plenty",
            v1::SpaceLevel::Low => "low",
            v1::SpaceLevel::Full => "full",
            v1::SpaceLevel::Spent => "spent",
        };
        Disk {
            free_bytes: wire.free_bytes,
            total_bytes: wire.total_bytes,
            reserve_bytes: wire.reserve_bytes,
            space_level,
            stalled: wire.stalled,
        }
    }
}

impl From<&v1::StatusResponse> for Status {
    fn from(wire: &v1::StatusResponse) -> Status {
        let members = members(wire);
        let named = |id: u64| {
            let found = wire.configuration.iter().flat_map(|c| &c.members).find(|m| m.member == id);
            found.map(|m| m.name.clone())
        };
        let removed = wire.removed.iter().map(|r| Removed {
            member: member(r.member),
            name: r.name.clone(),
            version: r.version,
            retired: r.retired,
        });
        Status {
            member: member(wire.member),
            name: wire.name.clone(),
            incarnation: wire.incarnation,
            state: state(wire.state()),
            ready: wire.ready,
            reason: wire.reason.clone(),
            cluster_id: cluster(&wire.cluster_id),
            genesis_digest: (!wire.genesis_digest.is_empty()).then(|| hex::encode(&wire.genesis_digest)),
            role: role(wire.role()),
            leader: wire.leader.map(member),
            leader_name: wire.leader.and_then(named),
            leader_ballot: ballot(wire.leader_ballot),
            unreachable_leader: wire
                .unreachable_leader
                .map(|id| Named { member: member(id), name: named(id).unwrap_or_else(|| member(id)) }),
            behind: wire.behind,
            promised: ballot(wire.promised),
            fencing_epoch: wire.fencing_epoch,
            trim_through: wire.trim_through,
            chosen_through: wire.chosen_through,
            durable_through: wire.durable_through,
            applied_slot: wire.applied_slot,
            last_index: wire.last_index,
            configuration: wire.configuration.as_ref().map(Configuration::from),
            configuration_in_force: wire.configuration_in_force,
            members,
            removed: removed.collect(),
            settings: wire.settings.as_ref().map(Settings::from),
            lease: wire.lease,
            reads_under_lease: wire.reads_under_lease,
            disk: wire.disk.as_ref().map(Disk::from),
            access_version: wire.access_version.clone(),
            demoted: wire.demoted,
            history: wire.history.as_ref().map(history_status),
            damage: wire.damage.clone(),
            version: wire.version.clone(),
        }
    }
}

fn missing_files(files: &[v1::MissingFile]) -> Value {
    files
        .iter()
        .map(
            |file| json!({"name": file.name, "first_index": file.first_index, "last_index": file.last_index}),
        )
        .collect()
}

/// Where the history files are.
pub fn tiering_status(wire: &v1::TieringStatus) -> Value {
    json!({
        "enabled": wire.enabled,
        "local_bytes_limit": wire.local_bytes_limit,
        "local_files": wire.local_files,
        "local_bytes": wire.local_bytes,
        "table_bytes": wire.table_bytes,
        "evicted_bytes": wire.evicted_bytes,
        "remote_files": wire.remote_files,
        "remote_bytes": wire.remote_bytes,
        "unverified_bytes": wire.unverified_bytes,
        "recalling": wire.recalling,
        "depends_on_archive": wire.depends_on_archive,
        "damaged_files": missing_files(&wire.damaged_files),
    })
}

fn history_status(wire: &v1::HistoryStatus) -> Value {
    let (policy, purge) = (wire.policy.clone().unwrap_or_default(), wire.purge.clone().unwrap_or_default());
    let rules = policy.rules.iter().map(|rule| {
        json!({
            "types": rule.types,
            "category": rule.category,
            "max_age_ms": rule.max_age_ms,
            "max_idle_ms": rule.max_idle_ms,
            "keep_last": rule.keep_last,
            "forever": rule.forever,
        })
    });
    json!({
        "files": wire.files,
        "bytes": wire.bytes,
        "missing_files": missing_files(&wire.missing_files),
        "tiering": tiering_status(&wire.tiering.clone().unwrap_or_default()),
        "sealed_through": wire.sealed_through,
        "compacted_through": wire.compacted_through,
        "removed_through": wire.removed_through,
        "policy": {
            "rules": Vec::from_iter(rules),
            "grace_period_ms": policy.grace_period_ms,
            "purge_within_ms": policy.purge_within_ms,
        },
        "grace_left_ms": wire.grace_left_ms,
        "purge": {
            "complete": purge.purged_through >= purge.deleted_through,
            "deleted_through": purge.deleted_through,
            "purged_through": purge.purged_through,
            "archive_purged_through": purge.archive_purged_through,
            "overdue": purge.overdue,
            "waits_for": purge.waits_for,
            "copies": Vec::from_iter(purge.copies.iter().map(|copy| copy_status(copy, purge.deleted_through))),
        },
    })
}

/// The state of a copy, for the deletions up to the index `through`.
pub fn copy_state(copy: &v1::CopyStatus, through: u64) -> &'static str {
    match (copy.clean_through >= through, copy.unknown) {
        (true, _) => "clean",
        (false, true) => "unknown",
        (false, false) => "pending",
    }
}

/// A copy of the log, for the deletions up to the index `through`.
pub fn copy_status(copy: &v1::CopyStatus, through: u64) -> Value {
    let is_waiting = copy.clean_through < through;
    json!({
        "kind": copy.kind,
        "name": copy.name,
        "state": copy_state(copy, through),
        "clean_through": copy.clean_through,
        "waits_for": is_waiting.then_some(&copy.waits_for),
        "due_in_ms": copy.due_in_ms.filter(|_| is_waiting),
    })
}

/// A member's status, as every command prints it.
pub fn status(wire: &v1::StatusResponse) -> serde_json::Result<Value> {
    serde_json::to_value(Status::from(wire))
}

pub fn members(wire: &v1::StatusResponse) -> Vec<Member> {
    let leads = wire.leader == Some(wire.member);
    let of = |configured: &v1::ConfiguredMember| {
        let this = configured.member == wire.member;
        let peer = wire.peers.iter().find(|peer| peer.member == configured.member);
        let round_trip = peer.and_then(|peer| synod_proto::span(&peer.round_trip?));
        let lag = peer.and_then(|peer| synod_proto::span(&peer.lag?));
        Member {
            member: member(configured.member),
            name: configured.name.clone(),
            voter: configured.voter,
            leader: wire.leader == Some(configured.member),
            this,
            connected: this || peer.is_some_and(|peer| peer.connected),
            incarnation: if this { wire.incarnation } else { peer.map_or(0, |peer| peer.incarnation) },
            durable_through: match peer {
                _ if this => Some(wire.durable_through),
                Some(peer) if leads => Some(peer.durable_through),
                _ => None,
            },
            caught_up: match peer {
                _ if this => Some(wire.ready),
                Some(peer) if leads => Some(peer.caught_up),
                _ => None,
            },
            round_trip_ms: round_trip.map(|round_trip| round_trip.as_micros() as f64 / 1_000.0),
            lag_entries: peer.and_then(|peer| peer.lag_entries),
            lag_ms: lag.map(|lag| u64::try_from(lag.as_millis()).unwrap_or(u64::MAX)),
            gave_up_leadership: peer.filter(|_| leads).map(|peer| peer.gave_up_leadership),
        }
    };
    wire.configuration.iter().flat_map(|c| &c.members).map(of).collect()
}

#[derive(Debug, Serialize)]
pub struct Leadership {
    pub fencing_epoch: u64,
    pub ballot: Option<String>,
    pub member: String,
}

#[derive(Debug, Serialize)]
pub struct History {
    pub configurations: Vec<Configuration>,
    pub leaders: Vec<Leadership>,
}

impl From<&v1::HistoryResponse> for History {
    fn from(wire: &v1::HistoryResponse) -> History {
        let leaders = wire.leaders.iter().map(|l| Leadership {
            fencing_epoch: l.fencing_epoch,
            ballot: ballot(l.ballot),
            member: member(l.ballot.map_or(0, |b| b.member)),
        });
        History {
            configurations: wire.configurations.iter().map(Configuration::from).collect(),
            leaders: leaders.collect(),
        }
    }
}

//! Converts the core's view to the messages of the API.

use super::{new_entries, receipts};
use crate::failure::{self, Result};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::time::Duration;
use synod_log::locks::LockToken;
use synod_log::membership::Configuration;
use synod_log::query::{Query, QueryItem, TermHasher};
use synod_log::settings::{ElectionSettings, Limits, Retention, Settings};
use synod_log::state_machine::Reply;
use synod_log::value;
use synod_log::value::{Append, Condition, Operation, Preconditions};
use synod_member::replica::driver::{ClusterHistory, Identity, StatusReport};
pub(crate) use synod_member::replica::entry_messages::entry;
use synod_member::replica::shared::Shared;
use synod_member::space::{Space, SpaceLevel};
use synod_member::transport::wire::ballot_to_wire;
use synod_paxos::status::{Cause, MemberState, Role};
use synod_paxos::{ClusterId, Index, MemberId, SessionId, Slot, Status};
use synod_proto::AppendView;
use synod_proto::v1::{self, append_request};

/// This program's version.
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

pub(crate) fn configuration_to_proto(configuration: &Configuration) -> v1::Configuration {
    let members = configuration.members.iter().map(|(member, configured)| v1::ConfiguredMember {
        member: member.0,
        name: configured.name.clone(),
        voter: configured.voter,
    });
    v1::Configuration {
        version: configuration.version,
        slot: configuration.slot.0,
        effective_from: configuration.effective_from.0,
        members: members.collect(),
        operation_id: if configuration.version == 1 {
            Bytes::new()
        } else {
            Bytes::copy_from_slice(&configuration.operation)
        },
    }
}

/// Whether /readyz reports this member as ready, or else why not (docs: design/operator-rules.md, "Pod").
pub(crate) fn readiness(status: &Status) -> Result<(), String> {
    match &status.state {
        MemberState::Active if status.role == Role::None => {
            Err("this member is in no configuration that it knows".to_owned())
        }
        // The log might not survive its leader now, so neither a rollout nor a drain may take another member.
        MemberState::Active | MemberState::Recovering if status.undecided.is_some() => {
            Err(describe_awaited_voters(status))
        }
        MemberState::Active if status.caught_up_once => Ok(()),
        MemberState::Active => Err("has not caught up with a leader since it started".to_owned()),
        MemberState::Uninitialized => Err("belongs to no cluster yet".to_owned()),
        MemberState::Joining => Err("waits for its peers, or for the log".to_owned()),
        MemberState::Recovering => Err("waits for a quorum to respond to its handshake".to_owned()),
        MemberState::Quarantined(why) => Err(format!("quarantined: {why}")),
        MemberState::Halted(why) => Err(format!("halted: {why}")),
        MemberState::Removed => Err("was removed from its cluster".to_owned()),
    }
}

/// Lists the voters that a member with an unreadable last WAL record waits for.
fn describe_awaited_voters(status: &Status) -> String {
    let awaited: Vec<String> =
        status.undecided.iter().flatten().map(|(id, name)| format!("{name} ({id})")).collect();
    match awaited.is_empty() || status.leader.is_some() {
        true => format!("{}; it must catch up with a leader", MemberState::UNDECIDED),
        false => format!(
            "{}; waits for {}: start every voter; a recovery of the log without one of them may lose the \
             acknowledged entries of that record",
            MemberState::UNDECIDED,
            awaited.join(", ")
        ),
    }
}

fn cause_to_proto(cause: Cause) -> v1::NotReadyCause {
    match cause {
        Cause::Other => v1::NotReadyCause::Other,
        Cause::Diverged => v1::NotReadyCause::Diverged,
        Cause::RestoredCopy => v1::NotReadyCause::RestoredCopy,
        Cause::Undecided => v1::NotReadyCause::Undecided,
    }
}

pub(crate) fn role_to_proto(role: Role) -> v1::Role {
    match role {
        Role::None => v1::Role::None,
        Role::Learner => v1::Role::Learner,
        Role::Follower => v1::Role::Follower,
        Role::Candidate => v1::Role::Candidate,
        Role::Leader => v1::Role::Leader,
    }
}

pub(crate) fn status_to_proto(
    report: &StatusReport,
    identity: &Identity,
    shared: &Shared,
) -> v1::StatusResponse {
    let status = &report.status;
    let (latest, in_force) = match &report.configuration {
        Some((latest, in_force)) => (Some(latest), *in_force),
        None => (None, false),
    };
    let names: BTreeMap<MemberId, &str> =
        latest.iter().flat_map(|c| c.members.iter().map(|(id, m)| (*id, m.name.as_str()))).collect();
    let peers = status.peers.iter().map(|peer| v1::PeerStatus {
        member: peer.member.0,
        name: names.get(&peer.member).copied().unwrap_or_default().to_owned(),
        incarnation: peer.incarnation.0,
        connected: peer.connected,
        durable_through: peer.durable_through.0,
        silent_ms: peer.silent.map_or(0, millis),
        caught_up: peer.caught_up,
        round_trip: peer.round_trip.map(synod_proto::duration),
        lag_entries: peer.lag_entries,
        lag: peer.lag.map(synod_proto::duration),
        gave_up_leadership: peer.gave_up_leadership,
    });
    let removed = status.removed.iter().map(|removed| v1::RemovedMember {
        member: removed.member.0,
        name: removed.name.clone(),
        version: removed.version,
        retired: removed.retired,
    });
    let ready = readiness(status);
    let behind = shared.handle().summary().is_behind;
    v1::StatusResponse {
        member: status.member.0,
        cause: ready.as_ref().err().map(|reason| cause_to_proto(Cause::of_reason(reason)).into()),
        name: identity.name.clone(),
        incarnation: status.incarnation.0,
        state: failure::state_to_proto(&status.state).into(),
        cluster_id: status.cluster.map_or_else(Bytes::new, |id| Bytes::copy_from_slice(&id.0)),
        genesis_digest: status.genesis.map_or_else(Bytes::new, |digest| Bytes::copy_from_slice(&digest.0)),
        role: role_to_proto(status.role).into(),
        promised: Some(ballot_to_wire(status.promised)),
        leader: status.leader.map(|ballot| ballot.member.0),
        leader_ballot: status.leader.map(ballot_to_wire),
        unreachable_leader: status.unreachable_leader.map(|leader| leader.0),
        behind,
        fencing_epoch: status.fencing_epoch.0,
        trim_through: status.trim_through.0,
        chosen_through: status.chosen_through.0,
        durable_through: status.durable_through.0,
        applied_slot: status.applied.0,
        last_index: status.last_index.0,
        configuration: latest.map(configuration_to_proto),
        configuration_in_force: in_force,
        peers: peers.collect(),
        removed: removed.collect(),
        ready: ready.is_ok(),
        reason: ready.err().unwrap_or_default(),
        version: VERSION.to_owned(),
        settings: status.settings.as_ref().map(settings_to_proto),
        lease: status.lease,
        reads_under_lease: status.reads_under_lease,
        disk: Some(disk_to_proto(shared.space(), status.disk_hangs)),
        access_version: shared.access().version(),
        demoted: shared.handle().summary().demotion.is_some(),
        history: None,
        retention_rules: Vec::new(),
        damage: describe_damage(&status.damaged, shared.handle().tag_index().state().unreadable_entry()),
    }
}

/// What is damaged and what fails for it, given the records that await a repair and the entry at which the tag index has stopped.
fn describe_damage(records: &[synod_log::Slot], unindexed: Option<u64>) -> String {
    let records = records.first().map(|first| {
        format!(
            "records of the log are damaged ({}, from slot {}), so reads of their entries fail",
            records.len(),
            first.0
        )
    });
    let index = unindexed.map(|index| {
        format!("the tag index cannot read entry {index}, so appends with a key or a condition may fail with BEHIND")
    });
    let causes: Vec<String> = records.into_iter().chain(index).collect();
    match causes.is_empty() {
        true => String::new(),
        false => format!(
            "{}. If no peer has a copy, trim the log past the damage, or restore a backup",
            causes.join("; ")
        ),
    }
}

fn disk_to_proto(space: &Space, stalled: bool) -> v1::Disk {
    let space_level = match space.level() {
        SpaceLevel::Plenty => v1::SpaceLevel::Plenty,
        SpaceLevel::Low => v1::SpaceLevel::Low,
        SpaceLevel::Full => v1::SpaceLevel::Full,
        SpaceLevel::Spent => v1::SpaceLevel::Spent,
    };
    let (free_bytes, total_bytes) = space.bytes();
    v1::Disk {
        free_bytes,
        reserve_bytes: space.reserve(),
        space_level: space_level.into(),
        total_bytes,
        stalled,
    }
}

/// The settings in force, as a message.
pub(crate) fn settings_to_proto(settings: &Settings) -> v1::Settings {
    let Settings {
        version,
        election,
        leases,
        clock_drift_percent,
        limits,
        retention,
        deduplication_window,
        conflict_window: _,
        seal_bytes,
        chain_interval: _,
        format_level,
    } = settings;
    let millis_u32 = |span| u32::try_from(millis(span)).unwrap_or(u32::MAX);
    v1::Settings {
        version: *version,
        election: Some(v1::Election {
            heartbeat_ms: millis_u32(election.heartbeat),
            timeout_ms: millis_u32(election.timeout),
        }),
        reads: Some(v1::Reads { leases: *leases, clock_drift_percent: Some(*clock_drift_percent) }),
        limits: Some(v1::Limits {
            entry_bytes: limits.entry_bytes,
            request_bytes: limits.request_bytes,
            session_rows: limits.session_rows,
            session_idle_ms: millis(limits.session_idle),
        }),
        retention: Some(v1::Retention {
            entries: retention.entries,
            bytes: retention.bytes,
            age_ms: retention.age.map(millis),
            deduplication_window_ms: Some(millis(*deduplication_window)),
        }),
        format_level: Some(*format_level),
        seal_bytes: Some(*seal_bytes),
    }
}

/// The settings that a request asks for, based on those in force: an unset field keeps its value, a
/// 0 selects the default.
pub(crate) fn changed_settings(base: Settings, wanted: &v1::Settings) -> Settings {
    let default = Settings::default();
    let span = Duration::from_millis;
    let mut next = base;
    if let Some(election) = wanted.election {
        let v1::Election { heartbeat_ms, timeout_ms } = election;
        next.election = ElectionSettings {
            heartbeat: or_default_value(span(u64::from(heartbeat_ms)), default.election.heartbeat),
            timeout: or_default_value(span(u64::from(timeout_ms)), default.election.timeout),
        };
    }
    if let Some(v1::Reads { leases, clock_drift_percent }) = wanted.reads {
        next.leases = leases;
        next.clock_drift_percent = clock_drift_percent.unwrap_or(base.clock_drift_percent);
    }
    if let Some(limits) = wanted.limits {
        let v1::Limits { entry_bytes, request_bytes, session_rows, session_idle_ms } = limits;
        next.limits = Limits {
            entry_bytes: or_default_value(entry_bytes, default.limits.entry_bytes),
            request_bytes: or_default_value(request_bytes, default.limits.request_bytes),
            session_rows: or_default_value(session_rows, default.limits.session_rows),
            session_idle: or_default_value(span(session_idle_ms), default.limits.session_idle),
        };
    }
    if let Some(v1::Retention { entries, bytes, age_ms, deduplication_window_ms }) = wanted.retention {
        next.retention = Retention { entries, bytes, age: age_ms.map(span) };
        next.deduplication_window = deduplication_window_ms.map_or(base.deduplication_window, span);
    }
    next.seal_bytes = wanted.seal_bytes.unwrap_or(base.seal_bytes);
    next.format_level = wanted.format_level.unwrap_or(base.format_level);
    next
}

fn or_default_value<T: Default + PartialEq>(wanted: T, default: T) -> T {
    if wanted == T::default() { default } else { wanted }
}

fn with_condition(append: Append, wanted: v1::Condition, hasher: TermHasher) -> Result<Append> {
    let v1::Condition { fail_if, version, after, retained_only, stream: _, position: _ } = wanted;
    let (after, exact) = (version.unwrap_or(after), version.is_some());
    let query = query(fail_if)?;
    let condition = Condition { retained_only, exact, ..Condition::new(&query, Index(after), hasher) };
    Ok(append.and_condition(condition, query))
}

/// Fails unless this is the name of one stream. It may contain a user's input, which must not become a wildcard in a query.
pub(crate) fn check_stream(name: &str) -> Result<()> {
    if synod_log::query::wildcard_category(name).is_none() {
        return Ok(());
    }
    Err(failure::invalid(format!(
        "{name:?} is not a stream, because the id \"*\" is reserved: to select all streams of a category, name it in `categories`"
    )))
}

/// A required query, in the core's form.
pub(crate) fn query(query: Option<v1::Query>) -> Result<Query> {
    let missing = || failure::invalid("the query is missing: to match every entry, give one without items");
    let items = query.ok_or_else(missing)?.items.into_iter().map(query_item).collect::<Result<_>>()?;
    Query::new(items).map_err(failure::invalid)
}

/// The core indexes a category as the tag `NAME:*`, which no request may spell.
fn query_item(v1::QueryItem { types, mut tags, categories }: v1::QueryItem) -> Result<QueryItem> {
    tags.iter().try_for_each(|tag| check_stream(tag))?;
    for category in categories {
        if !synod_net::access::is_category(&category) {
            return Err(failure::invalid(
                "a category is the part of a tag before its colon, such as \"order\"",
            ));
        }
        tags.push(category + ":*");
    }
    Ok(QueryItem { types, tags })
}

/// A query of the core, as a message.
pub(crate) fn query_to_proto(query: Query) -> v1::Query {
    let mut items = Vec::new();
    for QueryItem { types, tags } in query.items {
        let mut item = v1::QueryItem { types, ..v1::QueryItem::default() };
        for tag in tags {
            match synod_log::query::wildcard_category(&tag) {
                Some(category) => item.categories.push(category.to_owned()),
                None => item.tags.push(tag),
            }
        }
        items.push(item);
    }
    v1::Query { items }
}

/// The query of a read that has `stream`, `query` or neither.
pub(crate) fn stream_or_query(stream: Option<String>, query: Option<v1::Query>) -> Result<v1::Query> {
    match (stream, query) {
        (Some(_), Some(_)) => {
            Err(failure::invalid("set either `stream` or `query`: a query names its streams in `tags`"))
        }
        (Some(stream), None) => Ok(v1::Query::of_stream(stream)),
        (None, query) => Ok(query.unwrap_or_default()),
    }
}

/// An append to the log with this id, in the core's form. The service resolves its `cancel`, and the `stream` and
/// `position` of its conditions.
pub(crate) fn append(
    AppendView { request, mut entries }: AppendView<'_>,
    hasher: TermHasher,
    log: impl FnOnce() -> Option<ClusterId>,
) -> Result<Operation> {
    let v1::AppendRequest {
        entries: _,
        conditions,
        ack,
        cancel: _,
        table: _,
        required_queues: queues,
        lock,
        fence,
        identity,
    } = request;
    let lock = lock.map(|v1::LockToken { name, token }| LockToken { name, token });
    let ack = ack.map(|ack| receipts::acknowledgement(ack, log())).transpose()?;
    let preconditions = (ack.is_some() || lock.is_some() || !queues.is_empty())
        .then(|| Box::new(Preconditions { ack, lock, queues, ..Preconditions::default() }));
    let identity = match identity {
        None => value::Identity::None,
        Some(append_request::Identity::Session(call)) => value::Identity::Session {
            session: SessionId(call.session),
            sequence: call.sequence,
            acknowledged: call.acknowledged,
        },
        Some(append_request::Identity::Key(v1::IdempotencyKey { key, minted_at })) => {
            value::Identity::Key { key, minted_at: minted_at.map(Index) }
        }
    };
    let mut append = Append { identity, entries: new_entries::convert_all(&mut entries)?, preconditions };
    for wanted in conditions {
        append = with_condition(append, wanted, hasher)?;
    }
    Ok(match fence {
        None => Operation::Append(append),
        Some(fence) => Operation::FencedAppend { fence: Slot(fence), append },
    })
}

/// The response to an append.
pub(crate) fn append_response(reply: Reply) -> v1::AppendResponse {
    let Reply::Appended { first, last, duplicate } = reply else {
        unreachable!("the core replied to an append with {reply:?}")
    };
    v1::AppendResponse { first_index: first.0, last_index: last.0, duplicate }
}

pub(crate) fn history_to_proto(history: &ClusterHistory) -> v1::HistoryResponse {
    let leaders = history.leaders.iter().map(|(slot, ballot)| v1::LeadershipRecord {
        fencing_epoch: slot.0,
        ballot: Some(ballot_to_wire(*ballot)),
    });
    v1::HistoryResponse {
        configurations: history.configurations.iter().map(configuration_to_proto).collect(),
        leaders: leaders.collect(),
    }
}

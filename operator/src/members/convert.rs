//! Converts the messages of the API to observed types. Unknown enum values are read as "not known", never as
//! an error: the operator must still be able to read the status of a newer sidecar.

use synod_proto::admin::v1::{ChangeSettingsRequest, SetRetentionRequest, SetTieringRequest};
use synod_proto::v1 as wire;
use synod_types::Cause;
use synod_types::retention::{Policy, PolicyError, RuleFields};

use crate::crd::{HistoryStatus, RetentionStatus};
use crate::model::names::{ClusterId, MemberId};
use crate::model::report::{
    Ballot, Config, ConfigMember, DiskSpace, MemberState, Peer, Removed, Report, Trust,
};
use crate::model::settings::{Retention, RetentionSettings, Settings, Tiering, VersionedSettings};

use super::rpc::MemberError;

/// Number of damaged ranges that the status lists.
const MAX_DAMAGED_RANGES: usize = 16;

/// A cluster id in the form of the API: 16 bytes.
pub(super) fn cluster_id_bytes(cluster: ClusterId) -> Vec<u8> {
    cluster.0.to_vec()
}

/// The status that a member reports.
pub fn report(response: wire::StatusResponse) -> Result<Report, MemberError> {
    let cluster = match response.cluster_id.len() {
        0 => None,
        16 => {
            let mut bytes = [0; 16];
            bytes.copy_from_slice(&response.cluster_id);
            Some(ClusterId(bytes))
        }
        n => return Err(MemberError::Malformed(format!("a cluster id of {n} bytes"))),
    };
    let cause = cause(&response);
    let state = match response.state() {
        wire::MemberState::Uninitialized => MemberState::Uninitialized,
        wire::MemberState::Joining => MemberState::Joining,
        wire::MemberState::Recovering | wire::MemberState::Unspecified => MemberState::Recovering,
        wire::MemberState::Active => MemberState::Active,
        // Its volume may have the only copy of acknowledged entries, so only a user may have it replaced.
        wire::MemberState::Quarantined if cause == Cause::Diverged => {
            MemberState::Halted(response.reason.clone())
        }
        wire::MemberState::Quarantined => MemberState::Quarantined(response.reason.clone()),
        wire::MemberState::Halted => MemberState::Halted(response.reason.clone()),
        wire::MemberState::Removed => MemberState::Removed,
    };
    let ballot = |b: &wire::Ballot| Ballot { round: b.round, member: MemberId(b.member) };
    let history = response.history.clone().unwrap_or_default();
    Ok(Report {
        member: MemberId(response.member),
        incarnation: response.incarnation,
        state,
        cluster,
        genesis_digest: response.genesis_digest.to_vec(),
        leads: response.role() == wire::Role::Leader,
        leader: response.leader.map(MemberId),
        ballot: response.leader_ballot.as_ref().map_or(Ballot::ZERO, ballot),
        unreachable_leader: response.unreachable_leader.map(MemberId),
        chosen_through: response.chosen_through,
        last_index: response.last_index,
        config: response.configuration.as_ref().map(config),
        in_force: response.configuration_in_force,
        peers: response.peers.iter().map(peer).collect(),
        removed: response.removed.iter().map(removed_member).collect(),
        ready: response.ready,
        reason: response.reason,
        cause,
        version: response.version,
        disk_space: response.disk.as_ref().map(disk_space).unwrap_or_default(),
        free_bytes: response.disk.as_ref().map_or(0, |d| d.free_bytes),
        disk_bytes: response.disk.as_ref().map_or(0, |d| d.total_bytes),
        disk_hangs: response.disk.as_ref().is_some_and(|d| d.stalled),
        trust: Trust::Newest,
        access_version: response.access_version,
        demoted: response.demoted,
        settings: response.settings.as_ref().map(versioned_settings),
        format_level: response.settings.as_ref().map_or(0, wire::Settings::format_level),
        retention: retention_status(&history),
        tiering: history
            .tiering
            .as_ref()
            .map(|t| Tiering { is_enabled: t.enabled, local_bytes: t.local_bytes_limit }),
        history: history.tiering.as_ref().map(history_status).unwrap_or_default(),
        policy: history.policy.and_then(|policy| policy_from_proto(policy).ok()),
    })
}

fn cause(response: &wire::StatusResponse) -> Cause {
    // During an upgrade from 0.5.0, a diverged member of that version must not be replaced either.
    if response.cause.is_none() {
        return Cause::of_reason(&response.reason);
    }
    match response.cause() {
        wire::NotReadyCause::Other | wire::NotReadyCause::Unspecified => Cause::Other,
        wire::NotReadyCause::Diverged => Cause::Diverged,
        wire::NotReadyCause::RestoredCopy => Cause::RestoredCopy,
        wire::NotReadyCause::Undecided => Cause::Undecided,
    }
}

fn disk_space(disk: &wire::Disk) -> DiskSpace {
    match disk.space_level() {
        wire::SpaceLevel::Unspecified | wire::SpaceLevel::Plenty => DiskSpace::Plenty,
        wire::SpaceLevel::Low => DiskSpace::Low,
        wire::SpaceLevel::Full | wire::SpaceLevel::Spent => DiskSpace::Full,
    }
}

fn versioned_settings(s: &wire::Settings) -> VersionedSettings {
    let election = s.election.unwrap_or_default();
    let reads = s.reads.unwrap_or_default();
    let retention = s.retention.unwrap_or_default();
    let values = Settings {
        heartbeat_ms: election.heartbeat_ms,
        election_timeout_ms: election.timeout_ms,
        leases: reads.leases,
        clock_drift_percent: reads.clock_drift_percent.unwrap_or_default(),
        retention: Retention { entries: retention.entries, bytes: retention.bytes, age_ms: retention.age_ms },
        deduplication_window_ms: retention.deduplication_window_ms.unwrap_or_default(),
    };
    VersionedSettings { version: s.version, values }
}

/// The requested settings. Limits are omitted, so that they do not change.
pub(super) fn settings(s: &Settings) -> wire::Settings {
    let Settings {
        heartbeat_ms,
        election_timeout_ms,
        leases,
        clock_drift_percent,
        retention,
        deduplication_window_ms,
    } = *s;
    let Retention { entries, bytes, age_ms } = retention;
    wire::Settings {
        version: 0,
        election: Some(wire::Election { heartbeat_ms, timeout_ms: election_timeout_ms }),
        reads: Some(wire::Reads { leases, clock_drift_percent: Some(clock_drift_percent) }),
        limits: None,
        retention: Some(wire::Retention {
            entries,
            bytes,
            age_ms,
            deduplication_window_ms: Some(deduplication_window_ms),
        }),
        // Only a user raises the format level for now.
        format_level: None,
        seal_bytes: None,
    }
}

fn config(c: &wire::Configuration) -> Config {
    let member = |m: &wire::ConfiguredMember| ConfigMember {
        member: MemberId(m.member),
        name: m.name.clone(),
        voter: m.voter,
    };
    Config { version: c.version, members: c.members.iter().map(member).collect() }
}

fn peer(p: &wire::PeerStatus) -> Peer {
    Peer {
        member: MemberId(p.member),
        connected: p.connected,
        caught_up: p.caught_up,
        round_trip: p.round_trip.as_ref().and_then(synod_proto::span),
        lag: p.lag.as_ref().and_then(synod_proto::span).unwrap_or_default(),
        lag_entries: p.lag_entries,
        gave_up_leadership: p.gave_up_leadership,
    }
}

fn removed_member(r: &wire::RemovedMember) -> Removed {
    Removed { member: MemberId(r.member), version: r.version, retired: r.retired }
}

pub(super) fn settings_request(cluster: ClusterId, version: u64, wanted: &Settings) -> ChangeSettingsRequest {
    let cluster_id = cluster_id_bytes(cluster).into();
    ChangeSettingsRequest { cluster_id, expected_version: version, settings: Some(settings(wanted)) }
}

pub(super) fn retention_request(cluster: ClusterId, settings: &RetentionSettings) -> SetRetentionRequest {
    let Retention { entries, bytes, age_ms } = settings.default;
    let deduplication_window_ms = Some(settings.deduplication_window_ms);
    SetRetentionRequest {
        cluster_id: cluster_id_bytes(cluster).into(),
        policy: Some(policy_to_proto(&settings.policy)),
        retention: Some(wire::Retention { entries, bytes, age_ms, deduplication_window_ms }),
    }
}

pub(super) fn tiering_request(cluster: ClusterId, tiering: Tiering) -> SetTieringRequest {
    let Tiering { is_enabled, local_bytes } = tiering;
    SetTieringRequest { cluster_id: cluster_id_bytes(cluster).into(), enabled: is_enabled, local_bytes }
}

fn history_status(tiering: &wire::TieringStatus) -> HistoryStatus {
    let number = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
    let damaged = tiering.damaged_files.iter().take(MAX_DAMAGED_RANGES);
    HistoryStatus {
        tiered: tiering.enabled,
        depends_on_archive: tiering.depends_on_archive,
        local_bytes: number(tiering.local_bytes),
        remote_bytes: number(tiering.remote_bytes),
        unverified_bytes: number(tiering.unverified_bytes),
        damaged_ranges: damaged.map(|file| format!("{}-{}", file.first_index, file.last_index)).collect(),
        pinned_backup: None,
    }
}

fn retention_status(history: &wire::HistoryStatus) -> RetentionStatus {
    let number = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
    let purge = history.purge.clone().unwrap_or_default();
    let unclean = purge
        .copies
        .iter()
        .filter(|copy| copy.kind != "member" && copy.clean_through < purge.deleted_through);
    let describe =
        |copy: &wire::CopyStatus| format!("{} {} waits for {}", copy.kind, copy.name, copy.waits_for);
    RetentionStatus {
        unclean_copies: unclean.map(describe).collect(),
        grace_minutes_left: history.grace_left_ms.map(|left| number(left.div_ceil(60_000))),
        deleted_through: number(purge.deleted_through),
        purged_through: number(purge.purged_through),
        archive_purged_through: purge.archive_purged_through.map(number),
        purge_waits_for: purge.waits_for,
        purge_overdue: purge.overdue,
        streams_exceed_retention: history.streams_exceed_retention,
    }
}

fn policy_from_proto(policy: wire::RetentionPolicy) -> Result<Policy, PolicyError> {
    let rules = policy.rules.into_iter().map(|rule| {
        let wire::RetentionRule { types, category, max_age_ms, max_idle_ms, keep_last, forever, truncate } =
            rule;
        RuleFields { types, category, max_age_ms, max_idle_ms, keep_last, forever, truncate }
    });
    Policy::from_fields(rules, policy.grace_period_ms, policy.purge_within_ms)
}

fn policy_to_proto(policy: &Policy) -> wire::RetentionPolicy {
    let rules = policy.rules.iter().map(|rule| {
        let RuleFields { types, category, max_age_ms, max_idle_ms, keep_last, forever, truncate } =
            rule.into();
        wire::RetentionRule { types, category, max_age_ms, max_idle_ms, keep_last, forever, truncate }
    });
    wire::RetentionPolicy {
        rules: rules.collect(),
        grace_period_ms: policy.grace_period.as_millis().try_into().ok(),
        purge_within_ms: policy.purge_within.as_millis().try_into().ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_cause_keeps_a_quarantined_member_from_being_replaced() {
        let is_kept = |cause: Option<wire::NotReadyCause>, reason: &str| {
            let response = wire::StatusResponse {
                state: wire::MemberState::Quarantined.into(),
                cause: cause.map(Into::into),
                reason: reason.to_owned(),
                ..wire::StatusResponse::default()
            };
            matches!(report(response).unwrap().state, MemberState::Halted(_))
        };
        assert!(is_kept(Some(wire::NotReadyCause::Diverged), "in other words"));
        assert!(!is_kept(Some(wire::NotReadyCause::Other), MemberState::DIVERGED));
        assert!(is_kept(None, MemberState::DIVERGED), "a member of 0.5.0 reports no cause");
    }
}

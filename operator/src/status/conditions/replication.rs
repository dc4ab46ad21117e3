//! What `Degraded` says about voters that run, but do not get the log. docs: design/operator-rules.md, "status".

use crate::crd::{ConditionType, Reason};
use crate::model::names::MemberId;
use crate::model::report::{MemberState, Peer};
use crate::plan::View;

/// Says so if a member has no working link to the current leader. A link to a former leader belongs to a failover.
pub(super) fn broken_link(view: &View<'_>, member: MemberId) -> Option<String> {
    let (pod, leader) = view.leader?;
    let (_, report) = view.observed.report_of(member)?;
    if report.state != MemberState::Active || report.unreachable_leader != Some(leader.member) {
        return None;
    }
    let leader = view.desired.pod_name(pod);
    Some(format!("it cannot reach the leader {leader}: check the network between the two pods on port 7400"))
}

/// The voters that fall ever further behind.
///
/// A reported voter stays reported until it has caught up. So the condition does not flap with the load, nor when an election or a
/// restart of the operator resets the measurements.
pub(super) fn lagging_voters(view: &View<'_>) -> Option<(Reason, String)> {
    let reported = view.observed.status.conditions.iter().find(|condition| {
        condition.type_ == ConditionType::Degraded.as_str()
            && condition.reason == Reason::VoterLagging.as_str()
    });
    let voters = view.voters();
    if voters.is_empty() || view.desired.replicas == 0 {
        return None;
    }
    let Some((_, leader)) = view.leader else {
        return reported.map(|condition| (Reason::VoterLagging, condition.message.clone()));
    };
    let mut lagging = Vec::new();
    for peer in leader.peers.iter().filter(|peer| voters.contains(&peer.member)) {
        let Some(pod) = view.pod_of(peer.member) else { continue };
        let was_reported = reported.is_some_and(|condition| condition.message.contains(&format!("{pod} (")));
        let has_recovered = peer.caught_up && !peer.lags_far();
        if view.observed.falling_behind.contains(&peer.member) || (was_reported && !has_recovered) {
            lagging.push(format!("{pod} ({})", describe_lag(peer)));
        }
    }
    if lagging.is_empty() {
        return None;
    }
    let message = format!(
        "voters do not keep up with the leader: {}; check their disks, their CPU and the bandwidth of their links",
        lagging.join(", ")
    );
    Some((Reason::VoterLagging, message))
}

fn describe_lag(peer: &Peer) -> String {
    let mut parts = vec![format!("lag {} s", peer.lag.as_secs())];
    parts.extend(peer.lag_entries.map(|entries| format!("{entries} entries")));
    parts.extend(peer.round_trip.map(|time| format!("round trip {:.1} ms", time.as_secs_f64() * 1_000.0)));
    parts.join(", ")
}

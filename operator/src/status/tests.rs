//! Tests of the status: data in, data out.

use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::*;
use crate::model::observation::{FailureKind, PodFailure};
use crate::model::report::DiskSpace;
use crate::plan::tests::fixture::{Fixture, desired};

/// Type, status and reason of a condition.
fn condition_of<'a>(status: &'a PaxosClusterStatus, kind: &str) -> (&'a str, &'a str) {
    let c = status.conditions.iter().find(|c| c.type_ == kind).unwrap();
    (&c.status, &c.reason)
}

#[test]
fn stable_cluster_is_ready() {
    let f = Fixture::formed(3);
    let status = f.status();
    assert_eq!(condition_of(&status, "Ready"), ("True", "AsDesired"));
    assert_eq!(condition_of(&status, "Available"), ("True", "QuorumAvailable"));
    assert_eq!(condition_of(&status, "Reconciling"), ("False", "Idle"));
    assert_eq!(condition_of(&status, "Stalled"), ("False", "NotStalled"));
    assert_eq!(condition_of(&status, "Degraded"), ("False", "Healthy"));
    assert_eq!(condition_of(&status, "Bootstrapped"), ("True", "Formed"));
    assert_eq!((status.leader.as_deref(), status.voters, status.ready_replicas), (Some("demo-0"), 3, 3));
    assert_eq!(status.operation, None);
    assert!(status.conditions.iter().all(|c| c.observed_generation == Some(1)));
}

/// While the template cannot be written, no pod is restarted, and the cluster is not Ready (seed 43200).
#[test]
fn cluster_with_outdated_pods_is_not_ready_even_if_no_roll_is_due() {
    let mut f = Fixture::formed(3);
    f.new_revision("r2");
    f.observed.template_rejected = true;
    assert_eq!((f.plan().step, f.plan().blocker), (None, None));
    assert_eq!(condition_of(&f.status(), "Ready"), ("False", "Rolling"));
    f.new_revision("r1");
    assert_eq!(condition_of(&f.status(), "Ready"), ("True", "AsDesired"));
    f.observed.set.as_mut().unwrap().generation += 1;
    assert_eq!(
        condition_of(&f.status(), "Ready"),
        ("False", "Rolling"),
        "the controller has not seen the set"
    );
}

/// A quarantined member stays connected to the leader, and votes in nothing (seed 71177).
#[test]
fn connected_but_inactive_voter_does_not_count_as_available() {
    let mut f = Fixture::formed(3);
    f.set_state(2, crate::model::report::MemberState::Recovering);
    let unreachable = f.observed.reports.remove(&1).unwrap().member;
    assert_eq!(
        condition_of(&f.status(), "Available"),
        ("True", "QuorumAvailable"),
        "the leader says that it keeps up"
    );
    let leader = f.report(0);
    leader.peers.iter_mut().filter(|p| p.member == unreachable).for_each(|p| p.caught_up = false);
    assert_eq!(condition_of(&f.status(), "Available"), ("False", "QuorumLost"));
}

#[test]
fn growing_is_not_ready_and_says_what_it_waits_for() {
    let mut f = Fixture::formed(3);
    f.set_replicas(5);
    let status = f.status();
    assert_eq!(condition_of(&status, "Ready"), ("False", "Growing"));
    assert_eq!(condition_of(&status, "Available"), ("True", "QuorumAvailable"));
    assert_eq!(status.operation.unwrap().kind, crate::crd::OperationType::Grow);
}

#[test]
fn settings_change_is_reported_until_it_is_applied() {
    let mut f = Fixture::formed(3);
    f.desired.settings.leases = true;
    let status = f.status();
    assert_eq!(condition_of(&status, "Ready"), ("False", "Configuring"));
    let ready = status.conditions.iter().find(|c| c.type_ == "Ready").unwrap();
    assert!(ready.message.contains("leases on"), "{}", ready.message);
    f.report(0).settings.as_mut().unwrap().values.leases = true;
    assert_eq!(condition_of(&f.status(), "Ready"), ("True", "AsDesired"));
}

#[test]
fn not_available_after_a_total_loss() {
    let mut f = Fixture::formed(3);
    for ordinal in 0..3 {
        f.make_unreachable(ordinal);
    }
    let status = f.status();
    assert_eq!(condition_of(&status, "Available"), ("False", "QuorumLost"));
    assert_eq!(condition_of(&status, "Ready").0, "False");
    assert_eq!(status.leader, None);
}

#[test]
fn lost_quorum_keeps_each_members_last_position() {
    let mut f = Fixture::formed(3);
    f.observed.status = f.status();
    f.observed.status.members[1].chosen_through = Some(41);
    for ordinal in 0..3 {
        f.make_unreachable(ordinal);
    }
    assert_eq!(f.status().members[1].chosen_through, Some(41));
}

/// The first seconds of a pull, a crash or a Pending pod do not count as Stalled, which tools read as failed.
#[test]
fn image_that_does_not_exist_is_named_at_once_and_stalls_after_the_deadline() {
    let mut f = Fixture::formed(3);
    f.observed.status = f.status();
    f.make_unreachable(2);
    let failure =
        PodFailure { kind: FailureKind::Image, is_sidecar: false, message: "cannot get image nope:1".into() };
    f.pod(2).failure = Some(failure);
    let status = f.status();
    assert_eq!(condition_of(&status, "Stalled"), ("False", "NotStalled"));
    assert_eq!(condition_of(&status, "Ready"), ("False", "ImagePullFailed"));
    assert_eq!(condition_of(&status, "Available"), ("True", "QuorumAvailable"), "the quorum is kept");
    assert_eq!(condition_of(&status, "Degraded"), ("True", "VoterDown"));
    let reported = |status: &PaxosClusterStatus, kind: &str| {
        let condition = status.conditions.iter().find(|c| c.type_ == kind).unwrap();
        assert!(condition.message.contains("nope:1"), "{}", condition.message);
    };
    reported(&status, "Ready");
    f.observed.status = status;
    f.observed.now += SignedDuration::from_secs(601);
    let status = f.status();
    assert_eq!(condition_of(&status, "Stalled"), ("True", "ImagePullFailed"));
    reported(&status, "Stalled");
}

/// The deadline applies to a lost quorum as well.
#[test]
fn lost_quorum_stalls_after_the_deadline() {
    let mut f = Fixture::formed(3);
    f.observed.status = f.status();
    (0..3).for_each(|o| f.make_unreachable(o));
    f.observed.status = f.status();
    assert_eq!(condition_of(&f.observed.status, "Stalled").0, "False");
    f.observed.now += SignedDuration::from_secs(601);
    assert_eq!(condition_of(&f.status(), "Stalled"), ("True", "ProgressDeadlineExceeded"));
    assert_eq!(condition_of(&f.status(), "Degraded"), ("True", "QuorumLost"), "not Healthy");
}

/// Voters that have just started are connected to the leader before they vote (seed 40538).
#[test]
fn starting_voters_do_not_count_as_available() {
    let mut f = Fixture::formed(3);
    f.set_state(1, MemberState::Recovering);
    assert_eq!(condition_of(&f.status(), "Available"), ("True", "QuorumAvailable"));
    f.set_state(2, MemberState::Recovering);
    assert_eq!(condition_of(&f.status(), "Available"), ("False", "QuorumLost"));
}

/// A new log has nothing to lose: `QuorumLost` would alarm everybody who creates one.
#[test]
fn new_log_is_not_reported_as_quorum_lost() {
    for f in [Fixture::empty(3), Fixture::bootstrapping(3)] {
        assert_eq!(condition_of(&f.status(), "Available"), ("False", "NotBootstrapped"));
    }
}

/// A full disk at one voter is Degraded; if appends are rejected, the log is not Available.
#[test]
fn full_disks_are_reported() {
    let mut f = Fixture::formed(3);
    let disk_space = |f: &mut Fixture, ordinal: u32, disk_space| f.report(ordinal).disk_space = disk_space;
    disk_space(&mut f, 1, DiskSpace::Low);
    assert_eq!(condition_of(&f.status(), "Degraded"), ("True", "DiskLow"));
    assert_eq!(condition_of(&f.status(), "Available").0, "True");
    disk_space(&mut f, 1, DiskSpace::Full);
    assert_eq!(condition_of(&f.status(), "Degraded"), ("True", "DiskFull"));
    assert_eq!(condition_of(&f.status(), "Available").0, "True", "the others are a quorum");
    assert_eq!(condition_of(&f.status(), "Ready").0, "True");
    disk_space(&mut f, 2, DiskSpace::Full);
    assert_eq!(condition_of(&f.status(), "Available"), ("False", "DiskFull"));
    assert_eq!(condition_of(&f.status(), "Ready"), ("False", "DiskFull"), "the first thing that a user sees");
    assert!(View::new(&f.desired, &f.observed).is_rolled_out(), "another cluster may be rolled");
    f.new_revision("r2");
    assert!(!View::new(&f.desired, &f.observed).is_rolled_out());
    let mut f = Fixture::formed(3);
    disk_space(&mut f, 0, DiskSpace::Full);
    assert_eq!(condition_of(&f.status(), "Available"), ("False", "DiskFull"), "the leader rejects appends");
}

/// A volume counts as grown when its capacity shows it.
#[test]
fn ready_waits_for_the_capacity() {
    let mut f = Fixture::formed(3);
    f.desired = desired(3, |spec| spec.storage.size = "20Gi".into());
    assert_eq!(condition_of(&f.status(), "Ready"), ("False", "Resizing"), "the PVC does not ask for it yet");
    f.observed.pvcs.values_mut().for_each(|c| (c.requested, c.capacity) = (20 << 30, 10 << 30));
    assert_eq!(condition_of(&f.status(), "Ready"), ("False", "Resizing"));
    let since = f.observed.now - SignedDuration::from_mins(4);
    f.pvc(1).resize_pending_since = Some(since);
    f.pod(1).created = Some(since);
    let status = f.status();
    let reported = &status.conditions.iter().find(|c| c.type_ == "Ready").unwrap().message;
    assert!(
        reported.contains("data-demo-1 has 10240 MiB of 20480 MiB (see the Events of pod demo-1)"),
        "{reported}"
    );
    f.pvc(1).resize_pending_since = None;
    f.observed.pvcs.values_mut().for_each(|c| c.capacity = 20 << 30);
    assert_eq!(condition_of(&f.status(), "Ready"), ("True", "AsDesired"));
}

#[test]
fn terminating_pvcs_are_reported() {
    let mut f = Fixture::formed(3);
    f.pvc(1).deleting = true;
    let status = f.status();
    assert_eq!(condition_of(&status, "Degraded"), ("True", "PvcTerminating"));
    let degraded = status.conditions.iter().find(|c| c.type_ == "Degraded").unwrap();
    assert!(degraded.message.contains("data-demo-1"), "{}", degraded.message);
}

/// An invalid part of the spec is reported, and hides nothing else.
#[test]
fn invalid_template_does_not_hide_a_lost_quorum() {
    let mut f = Fixture::formed(3);
    let template = serde_json::json!({ "spec": { "hostNetwork": true, "containers": [{ "name": "a" }] } });
    let bad = desired(3, |s| s.template = template.as_object().cloned());
    f.desired = bad;
    (0..3).for_each(|o| f.make_unreachable(o));
    let status = f.status();
    assert_eq!(condition_of(&status, "Stalled"), ("True", "InvalidTemplate"));
    assert_eq!(condition_of(&status, "Available"), ("False", "QuorumLost"));
}

#[test]
fn one_or_two_voters_say_that_drains_are_blocked() {
    for n in [1, 2] {
        assert_eq!(condition_of(&Fixture::formed(n).status(), "Degraded"), ("True", "DrainsBlocked"));
    }
}

#[test]
fn voters_on_one_node_are_reported() {
    let mut f = Fixture::formed(3);
    for pod in f.observed.pods.values_mut() {
        pod.node = Some("node0".into());
    }
    assert_eq!(condition_of(&f.status(), "Degraded"), ("True", "VotersShareNode"));
}

#[test]
fn hibernation_is_its_own_state() {
    let mut f = Fixture::formed(3);
    f.set_replicas(0);
    f.scale(0);
    f.next_plan();
    let status = f.status();
    assert_eq!(condition_of(&status, "Available"), ("False", "Hibernated"));
    assert_eq!(condition_of(&status, "Ready"), ("True", "Hibernated"), "it is as the spec says");
    assert_eq!(condition_of(&status, "Reconciling"), ("False", "Hibernated"));
}

#[test]
fn rejection_by_the_server_stalls_and_keeps_the_rest() {
    let f = Fixture::formed(3);
    let stall = [Rejection { reason: Reason::InvalidTemplate, message: "no such field".into() }];
    let status = compose(&f.desired, &f.observed, &f.plan(), &Outcome::Nothing, &stall);
    assert_eq!(condition_of(&status, "Stalled"), ("True", "InvalidTemplate"));
    assert_eq!(condition_of(&status, "Ready"), ("False", "InvalidTemplate"));
    assert_eq!(condition_of(&status, "Available"), ("True", "QuorumAvailable"));
}

#[test]
fn transition_times_move_only_with_the_status() {
    let mut f = Fixture::formed(3);
    f.observed.status = f.status();
    let before = f.observed.now;
    f.observed.now = before + SignedDuration::from_secs(60);
    let again = f.status();
    assert!(again.conditions.iter().all(|c| c.last_transition_time.0 == before));
    f.set_replicas(5);
    let grown = f.status();
    let ready = grown.conditions.iter().find(|c| c.type_ == "Ready").unwrap();
    assert_eq!(ready.last_transition_time.0, f.observed.now);
}

#[test]
fn operation_keeps_its_start_while_it_is_the_same() {
    let mut f = Fixture::formed(3);
    f.set_replicas(5);
    f.observed.status = f.status();
    let started = f.observed.status.operation.clone().unwrap().started_at;
    f.observed.now += SignedDuration::from_secs(60);
    assert_eq!(f.status().operation.unwrap().started_at, started);
}

#[test]
fn positions_alone_are_written_every_thirty_seconds() {
    let f = Fixture::formed(3);
    let old = f.status();
    let mut moved = old.clone();
    moved.last_index = Some(7);
    moved.members[0].applied_index = Some(7);
    let now = Timestamp::from_second(1_000_000).unwrap();
    let ago = |s| Some(now - SignedDuration::from_secs(s));
    assert!(!needs_write(&old, &old, None, now));
    assert!(!needs_write(&old, &moved, ago(29), now));
    assert!(needs_write(&old, &moved, ago(30), now));
    assert!(needs_write(&old, &moved, None, now));
    moved.leader = Some("demo-1".into());
    assert!(needs_write(&old, &moved, ago(1), now));
}

/// Of three voters one is down and one has a full disk. The leader alone is not a quorum.
#[test]
fn not_available_with_a_full_disk_and_a_voter_down() {
    let mut f = Fixture::formed(3);
    f.make_unreachable(2);
    f.report(1).disk_space = DiskSpace::Full;
    assert_eq!(condition_of(&f.status(), "Available"), ("False", "DiskFull"));
}

/// Makes the member at an ordinal unable to start for lack of disk space.
fn wait_for_space(f: &mut Fixture, ordinal: u32) {
    f.make_unreachable(ordinal);
    f.observed.disk_full.insert(ordinal);
}

/// Members that cannot start on their full disks have lost nothing. `QuorumLost` would lead a user to a recovery.
#[test]
fn members_with_full_disks_are_not_a_lost_quorum() {
    let mut f = Fixture::formed(3);
    wait_for_space(&mut f, 2);
    assert_eq!(condition_of(&f.status(), "Available"), ("True", "QuorumAvailable"));
    assert_eq!(condition_of(&f.status(), "Degraded"), ("True", "DiskFull"));
    f.observed.status = f.status();
    f.observed.now += SignedDuration::from_secs(601);
    assert_eq!(condition_of(&f.status(), "Stalled"), ("True", "DiskFull"), "only a person can help");
    f.observed.status.conditions.clear();
    for ordinal in [1, 0] {
        wait_for_space(&mut f, ordinal);
        assert_eq!(condition_of(&f.status(), "Available"), ("False", "DiskFull"));
        assert_eq!(condition_of(&f.status(), "Ready"), ("False", "DiskFull"));
    }
    f.observed.disk_full.retain(|ordinal| *ordinal == 0);
    assert_eq!(condition_of(&f.status(), "Available"), ("False", "QuorumLost"), "space would not be enough");
}

/// Voters whose disks hang respond to the leader and the operator, and store nothing.
#[test]
fn hung_disks_are_reported() {
    let mut f = Fixture::formed(3);
    f.report(1).disk_hangs = true;
    assert_eq!(condition_of(&f.status(), "Available"), ("True", "QuorumAvailable"));
    assert_eq!(condition_of(&f.status(), "Degraded"), ("True", "DiskStalled"));
    f.report(2).disk_hangs = true;
    assert_eq!(condition_of(&f.status(), "Available"), ("False", "DiskStalled"));
    assert_eq!(condition_of(&f.status(), "Ready"), ("False", "DiskStalled"));
}

#[test]
fn voter_that_falls_behind_is_reported_until_it_has_caught_up() {
    use std::time::Duration;
    let mut f = Fixture::formed(3);
    f.make_lagging(2);
    let peer = f.peer(2);
    (peer.lag, peer.lag_entries) = (Duration::from_secs(95), Some(7_000));
    peer.round_trip = Some(Duration::from_millis(80));
    let member = peer.member;
    assert_eq!(condition_of(&f.status(), "Degraded"), ("False", "Healthy"), "it may be catching up");

    f.observed.falling_behind.insert(member);
    let message = f.condition("Degraded").message;
    assert!(message.contains("demo-2 (lag 95 s, 7000 entries, round trip 80.0 ms)"), "{message}");
    f.observed.status = f.status();

    // A new leader and a new operator measure from the start.
    f.observed.falling_behind.clear();
    f.peer(2).lag = Duration::from_secs(1);
    assert_eq!(condition_of(&f.status(), "Degraded"), ("True", "VoterLagging"));
    let now = f.observed.now;
    assert!(!needs_write(&f.observed.status, &f.status(), Some(now), now), "only a number has changed");
    f.report(0).leads = false;
    assert_eq!(condition_of(&f.status(), "Degraded"), ("True", "VoterLagging"), "during an election");
    f.report(0).leads = true;

    f.peer(2).caught_up = true;
    assert_eq!(condition_of(&f.status(), "Degraded"), ("False", "Healthy"));
}

#[test]
fn voter_that_cannot_reach_the_leader_is_reported_with_its_link() {
    let mut f = Fixture::formed(3);
    let [leader, former] = [0, 2].map(|ordinal| f.report(ordinal).member);
    f.report(1).unreachable_leader = Some(former);
    assert_eq!(condition_of(&f.status(), "Degraded"), ("False", "Healthy"));
    f.report(1).unreachable_leader = Some(leader);
    // The leader may not have noticed.
    for connected in [true, false] {
        f.peer(1).connected = connected;
        let degraded = f.condition("Degraded");
        assert_eq!(degraded.reason, "VoterDown");
        assert!(degraded.message.contains("demo-1 (it cannot reach the leader demo-0"), "{degraded:?}");
    }
}

/// A starting voter does not compensate for a hung disk (seeds 648 and 882).
#[test]
fn not_available_with_a_hung_disk_and_a_starting_voter() {
    let mut f = Fixture::formed(3);
    f.set_state(1, MemberState::Recovering);
    f.report(2).disk_hangs = true;
    assert_eq!(condition_of(&f.status(), "Available"), ("False", "DiskStalled"));
}

/// A bootstrapped log whose members all respond, in these states, and know no leader.
fn leaderless_fixture(states: [MemberState; 3]) -> Fixture {
    let mut f = Fixture::formed(3);
    for (report, state) in f.observed.reports.values_mut().zip(states) {
        report.cause = synod_types::Cause::of_reason(state.explanation());
        (report.state, report.leads, report.leader) = (state, false, None);
    }
    f
}

#[test]
fn permanent_outages_are_stalled_at_once() {
    use MemberState::{Active, Halted, Quarantined};
    let copy = || Halted(format!("halted: {}: from prod", MemberState::RESTORED_COPY));
    let mut election = leaderless_fixture([Active, Active, Active]);
    election.observed.leaderless_seconds = 30;
    assert_eq!(condition_of(&election.status(), "Available"), ("False", "NoLeader"));
    assert_eq!(condition_of(&election.status(), "Stalled"), ("False", "NotStalled"));
    election.observed.leaderless_seconds = 31;
    for (f, reason) in [
        (election, "ElectionStuck"),
        (leaderless_fixture([copy(), copy(), copy()]), "RestoredCopy"),
        (leaderless_fixture([Active, Quarantined("old".into()), Halted("differs".into())]), "QuorumLost"),
    ] {
        let status = f.status();
        assert_eq!(condition_of(&status, "Available"), ("False", reason));
        assert_eq!(condition_of(&status, "Ready"), ("False", reason));
        assert_eq!(condition_of(&status, "Stalled"), ("True", reason));
        assert_eq!(condition_of(&status, "Degraded").0, "True", "{reason}");
    }
    let one_quarantined = leaderless_fixture([Active, Active, Quarantined("old".into())]);
    assert_eq!(condition_of(&one_quarantined.status(), "Stalled"), ("False", "NotStalled"));
}

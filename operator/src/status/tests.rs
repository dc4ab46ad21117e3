//! Tests of the status: data in, data out.

use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::*;
use crate::model::observed::{DiskSpace, Trouble, TroubleKind};
use crate::plan::tests::fixture::{World, desired};

fn of(world: &World) -> PaxosClusterStatus {
    compose(&world.desired, &world.o, &world.plan(), &Outcome::Nothing, &[])
}

/// Type, status and reason of a condition.
fn says<'a>(status: &'a PaxosClusterStatus, kind: &str) -> (&'a str, &'a str) {
    let c = status.conditions.iter().find(|c| c.type_ == kind).unwrap();
    (&c.status, &c.reason)
}

#[test]
fn a_cluster_at_rest_is_ready() {
    let world = World::formed(3);
    let status = of(&world);
    assert_eq!(says(&status, "Ready"), ("True", "AsDesired"));
    assert_eq!(says(&status, "Available"), ("True", "QuorumAvailable"));
    assert_eq!(says(&status, "Reconciling"), ("False", "Idle"));
    assert_eq!(says(&status, "Stalled"), ("False", "NotStalled"));
    assert_eq!(says(&status, "Degraded"), ("False", "Healthy"));
    assert_eq!(says(&status, "Bootstrapped"), ("True", "Formed"));
    assert_eq!((status.leader.as_deref(), status.voters, status.ready_replicas), (Some("demo-0"), 3, 3));
    assert_eq!(status.operation, None);
    assert!(status.conditions.iter().all(|c| c.observed_generation == Some(1)));
}

/// While the template cannot be written, no pod is restarted, and the cluster is not Ready. Found by the
/// simulator's seed 43200.
#[test]
fn a_cluster_with_outdated_pods_is_not_ready_even_if_no_roll_is_due() {
    let mut world = World::formed(3);
    world.new_revision("r2");
    world.o.template_rejected = true;
    assert_eq!((world.plan().step, world.plan().gate), (None, None));
    assert_eq!(says(&of(&world), "Ready"), ("False", "Rolling"));
    world.new_revision("r1");
    assert_eq!(says(&of(&world), "Ready"), ("True", "AsDesired"));
    world.o.set.as_mut().unwrap().generation += 1;
    assert_eq!(says(&of(&world), "Ready"), ("False", "Rolling"), "the controller has not seen the set");
}

/// A fenced member stays connected to the leader, and votes in nothing. Found by the simulator's seed 71177.
#[test]
fn a_voter_that_is_only_connected_takes_no_appends() {
    let mut world = World::formed(3);
    world.stick(2, crate::model::observed::MemberState::Recovering);
    let silent = world.o.reports.remove(&1).unwrap().member;
    assert_eq!(
        says(&of(&world), "Available"),
        ("True", "QuorumAvailable"),
        "the leader says that it keeps up"
    );
    let leader = world.report(0);
    leader.peers.iter_mut().filter(|p| p.member == silent).for_each(|p| p.caught_up = false);
    assert_eq!(says(&of(&world), "Available"), ("False", "QuorumLost"));
}

#[test]
fn growing_is_not_ready_and_says_what_it_waits_for() {
    let mut world = World::formed(3);
    world.want(5);
    let status = of(&world);
    assert_eq!(says(&status, "Ready"), ("False", "Growing"));
    assert_eq!(says(&status, "Available"), ("True", "QuorumAvailable"));
    assert_eq!(status.operation.unwrap().kind, crate::crd::OperationType::Grow);
}

#[test]
fn changing_settings_is_told_until_the_members_report_them() {
    let mut world = World::formed(3);
    world.desired.settings.leases = true;
    let status = of(&world);
    assert_eq!(says(&status, "Ready"), ("False", "Configuring"));
    let ready = status.conditions.iter().find(|c| c.type_ == "Ready").unwrap();
    assert!(ready.message.contains("leases on"), "{}", ready.message);
    world.report(0).settings.as_mut().unwrap().values.leases = true;
    assert_eq!(says(&of(&world), "Ready"), ("True", "AsDesired"));
}

#[test]
fn f13_after_a_total_loss_the_status_is_not_available() {
    let mut world = World::formed(3);
    for ordinal in 0..3 {
        world.silence(ordinal);
    }
    let status = of(&world);
    assert_eq!(says(&status, "Available"), ("False", "QuorumLost"));
    assert_eq!(says(&status, "Ready").0, "False");
    assert_eq!(status.leader, None);
}

#[test]
fn a_lost_quorum_keeps_each_members_last_position() {
    let mut world = World::formed(3);
    world.o.status = of(&world);
    world.o.status.members[1].chosen_through = Some(41);
    for ordinal in 0..3 {
        world.silence(ordinal);
    }
    assert_eq!(of(&world).members[1].chosen_through, Some(41));
}

/// O19: the first seconds of a pull, a crash or a Pending pod do not count as Stalled, which
/// tools read as failed.
#[test]
fn an_image_that_does_not_exist_is_named_at_once_and_stalls_after_the_deadline() {
    let mut world = World::formed(3);
    world.o.status = of(&world);
    world.silence(2);
    let trouble = Trouble { kind: TroubleKind::Image, message: "cannot get image nope:1".into() };
    world.pod(2).trouble = Some(trouble);
    let status = of(&world);
    assert_eq!(says(&status, "Stalled"), ("False", "NotStalled"));
    assert_eq!(says(&status, "Ready"), ("False", "ImagePullFailed"));
    assert_eq!(says(&status, "Available"), ("True", "QuorumAvailable"), "the quorum is kept");
    assert_eq!(says(&status, "Degraded"), ("True", "VoterDown"));
    let told = |status: &PaxosClusterStatus, kind: &str| {
        let condition = status.conditions.iter().find(|c| c.type_ == kind).unwrap();
        assert!(condition.message.contains("nope:1"), "{}", condition.message);
    };
    told(&status, "Ready");
    world.o.status = status;
    world.o.now += SignedDuration::from_secs(601);
    let status = of(&world);
    assert_eq!(says(&status, "Stalled"), ("True", "ImagePullFailed"));
    told(&status, "Stalled");
}

/// O25: the deadline applies to a lost quorum as well.
#[test]
fn a_lost_quorum_stalls_after_the_deadline() {
    let mut world = World::formed(3);
    world.o.status = of(&world);
    (0..3).for_each(|o| world.silence(o));
    world.o.status = of(&world);
    assert_eq!(says(&world.o.status, "Stalled").0, "False");
    world.o.now += SignedDuration::from_secs(601);
    assert_eq!(says(&of(&world), "Stalled"), ("True", "ProgressDeadlineExceeded"));
    assert_eq!(says(&of(&world), "Degraded"), ("True", "QuorumLost"), "O38: not Healthy");
}

/// Voters that have just started are connected to the leader before they vote. Found by the simulator's seed 40538.
#[test]
fn voters_that_start_do_not_make_a_log_available() {
    let mut world = World::formed(3);
    world.stick(1, MemberState::Recovering);
    assert_eq!(says(&of(&world), "Available"), ("True", "QuorumAvailable"));
    world.stick(2, MemberState::Recovering);
    assert_eq!(says(&of(&world), "Available"), ("False", "QuorumLost"));
}

/// A new log has nothing to lose: `QuorumLost` would alarm everybody who creates one.
#[test]
fn new_log_is_not_reported_as_quorum_lost() {
    for world in [World::empty(3), World::bootstrapping(3)] {
        assert_eq!(says(&of(&world), "Available"), ("False", "NotBootstrapped"));
    }
}

/// O10: a full disk at one voter is Degraded; if appends are rejected, the log is not Available.
#[test]
fn o10_full_disks_are_told() {
    let mut world = World::formed(3);
    let room = |world: &mut World, ordinal: u32, room| world.report(ordinal).room = room;
    room(&mut world, 1, DiskSpace::Low);
    assert_eq!(says(&of(&world), "Degraded"), ("True", "DiskLow"));
    assert_eq!(says(&of(&world), "Available").0, "True");
    room(&mut world, 1, DiskSpace::Full);
    assert_eq!(says(&of(&world), "Degraded"), ("True", "DiskFull"));
    assert_eq!(says(&of(&world), "Available").0, "True", "the others are a quorum");
    assert_eq!(says(&of(&world), "Ready").0, "True");
    room(&mut world, 2, DiskSpace::Full);
    assert_eq!(says(&of(&world), "Available"), ("False", "DiskFull"));
    assert_eq!(says(&of(&world), "Ready"), ("False", "DiskFull"), "the first thing that a person sees");
    assert!(View::new(&world.desired, &world.o).is_rolled_out(), "another cluster may be rolled");
    world.new_revision("r2");
    assert!(!View::new(&world.desired, &world.o).is_rolled_out());
    let mut world = World::formed(3);
    room(&mut world, 0, DiskSpace::Full);
    assert_eq!(says(&of(&world), "Available"), ("False", "DiskFull"), "the leader refuses appends");
}

/// O11: a volume counts as grown when its capacity shows it.
#[test]
fn o11_ready_waits_for_the_capacity() {
    let mut world = World::formed(3);
    world.desired = desired(3, |spec| spec.storage.size = "20Gi".into());
    assert_eq!(says(&of(&world), "Ready"), ("False", "Resizing"), "the claim does not ask for it yet");
    world.o.pvcs.values_mut().for_each(|c| (c.requested, c.capacity) = (20 << 30, 10 << 30));
    assert_eq!(says(&of(&world), "Ready"), ("False", "Resizing"));
    let since = world.o.now - SignedDuration::from_mins(4);
    world.pvc(1).grows_since = Some(since);
    world.pod(1).created = Some(since);
    let status = of(&world);
    let told = &status.conditions.iter().find(|c| c.type_ == "Ready").unwrap().message;
    assert!(told.contains("data-demo-1 has 10240 MiB of 20480 MiB (see the Events of pod demo-1)"), "{told}");
    world.pvc(1).grows_since = None;
    world.o.pvcs.values_mut().for_each(|c| c.capacity = 20 << 30);
    assert_eq!(says(&of(&world), "Ready"), ("True", "AsDesired"));
}

#[test]
fn o33_pvcs_that_are_being_deleted_are_told() {
    let mut world = World::formed(3);
    world.pvc(1).deleting = true;
    let status = of(&world);
    assert_eq!(says(&status, "Degraded"), ("True", "ClaimTerminating"));
    let degraded = status.conditions.iter().find(|c| c.type_ == "Degraded").unwrap();
    assert!(degraded.message.contains("data-demo-1"), "{}", degraded.message);
}

/// O8: an invalid part of the spec is reported, and hides nothing else.
#[test]
fn o8_a_bad_template_is_told_and_the_quorum_is_reported_as_it_is() {
    let mut world = World::formed(3);
    let template = serde_json::json!({ "spec": { "hostNetwork": true, "containers": [{ "name": "a" }] } });
    let bad = desired(3, |s| s.template = template.as_object().cloned());
    world.desired = bad;
    (0..3).for_each(|o| world.silence(o));
    let status = of(&world);
    assert_eq!(says(&status, "Stalled"), ("True", "InvalidTemplate"));
    assert_eq!(says(&status, "Available"), ("False", "QuorumLost"));
}

#[test]
fn one_or_two_voters_say_that_drains_are_blocked() {
    for n in [1, 2] {
        assert_eq!(says(&of(&World::formed(n)), "Degraded"), ("True", "DrainsBlocked"));
    }
}

#[test]
fn voters_on_one_node_are_reported() {
    let mut world = World::formed(3);
    for pod in world.o.pods.values_mut() {
        pod.node = Some("node0".into());
    }
    assert_eq!(says(&of(&world), "Degraded"), ("True", "VotersShareNode"));
}

#[test]
fn hibernation_is_its_own_state() {
    let mut world = World::formed(3);
    world.want(0);
    world.scale(0);
    world.next();
    let status = of(&world);
    assert_eq!(says(&status, "Available"), ("False", "Hibernated"));
    assert_eq!(says(&status, "Ready"), ("True", "Hibernated"), "it is as the spec says");
    assert_eq!(says(&status, "Reconciling"), ("False", "Hibernated"));
}

#[test]
fn a_rejection_by_the_server_stalls_and_keeps_the_rest() {
    let world = World::formed(3);
    let stall = [Rejection { reason: Reason::InvalidTemplate, message: "no such field".into() }];
    let status = compose(&world.desired, &world.o, &world.plan(), &Outcome::Nothing, &stall);
    assert_eq!(says(&status, "Stalled"), ("True", "InvalidTemplate"));
    assert_eq!(says(&status, "Ready"), ("False", "InvalidTemplate"));
    assert_eq!(says(&status, "Available"), ("True", "QuorumAvailable"));
}

#[test]
fn transition_times_move_only_with_the_status() {
    let mut world = World::formed(3);
    world.o.status = of(&world);
    let before = world.o.now;
    world.o.now = before + SignedDuration::from_secs(60);
    let again = of(&world);
    assert!(again.conditions.iter().all(|c| c.last_transition_time.0 == before));
    world.want(5);
    let grown = of(&world);
    let ready = grown.conditions.iter().find(|c| c.type_ == "Ready").unwrap();
    assert_eq!(ready.last_transition_time.0, world.o.now);
}

#[test]
fn an_operation_keeps_its_start_while_it_is_the_same() {
    let mut world = World::formed(3);
    world.want(5);
    world.o.status = of(&world);
    let started = world.o.status.operation.clone().unwrap().started_at;
    world.o.now += SignedDuration::from_secs(60);
    assert_eq!(of(&world).operation.unwrap().started_at, started);
}

#[test]
fn positions_alone_are_written_every_thirty_seconds() {
    let world = World::formed(3);
    let old = of(&world);
    let mut moved = old.clone();
    moved.last_index = Some(7);
    moved.members[0].applied_index = Some(7);
    let now = Timestamp::from_second(1_000_000).unwrap();
    let ago = |s| Some(now - SignedDuration::from_secs(s));
    assert!(!worth_writing(&old, &old, None, now));
    assert!(!worth_writing(&old, &moved, ago(29), now));
    assert!(worth_writing(&old, &moved, ago(30), now));
    assert!(worth_writing(&old, &moved, None, now));
    moved.leader = Some("demo-1".into());
    assert!(worth_writing(&old, &moved, ago(1), now));
}

/// O10: of three voters one is down and one has a full disk. The leader alone is no quorum.
#[test]
fn a_full_disk_beside_a_voter_that_is_down_is_not_available() {
    let mut world = World::formed(3);
    world.silence(2);
    world.report(1).room = DiskSpace::Full;
    assert_eq!(says(&of(&world), "Available"), ("False", "DiskFull"));
}

/// Has the member of an ordinal wait for space before it starts.
fn wait_for_space(world: &mut World, ordinal: u32) {
    world.silence(ordinal);
    world.o.without_space.insert(ordinal);
}

/// O10: members that cannot start on their full disks have lost nothing. `QuorumLost` would lead a person to a recovery.
#[test]
fn members_that_wait_for_space_are_no_lost_quorum() {
    let mut world = World::formed(3);
    wait_for_space(&mut world, 2);
    assert_eq!(says(&of(&world), "Available"), ("True", "QuorumAvailable"));
    assert_eq!(says(&of(&world), "Degraded"), ("True", "DiskFull"));
    world.o.status = of(&world);
    world.o.now += SignedDuration::from_secs(601);
    assert_eq!(says(&of(&world), "Stalled"), ("True", "DiskFull"), "only a person can help");
    world.o.status.conditions.clear();
    for ordinal in [1, 0] {
        wait_for_space(&mut world, ordinal);
        assert_eq!(says(&of(&world), "Available"), ("False", "DiskFull"));
        assert_eq!(says(&of(&world), "Ready"), ("False", "DiskFull"));
    }
    world.o.without_space.retain(|ordinal| *ordinal == 0);
    assert_eq!(says(&of(&world), "Available"), ("False", "QuorumLost"), "space would not be enough");
}

/// O10: voters whose disks hang answer the leader and the operator, and store nothing.
#[test]
fn disks_that_hang_are_told() {
    let mut world = World::formed(3);
    world.report(1).disk_hangs = true;
    assert_eq!(says(&of(&world), "Available"), ("True", "QuorumAvailable"));
    assert_eq!(says(&of(&world), "Degraded"), ("True", "DiskHangs"));
    world.report(2).disk_hangs = true;
    assert_eq!(says(&of(&world), "Available"), ("False", "DiskHangs"));
    assert_eq!(says(&of(&world), "Ready"), ("False", "DiskHangs"));
}

/// A voter that starts makes up for no disk that hangs. Found by the simulator's seeds 648 and 882.
#[test]
fn a_disk_that_hangs_beside_a_voter_that_starts_is_not_available() {
    let mut world = World::formed(3);
    world.stick(1, MemberState::Recovering);
    world.report(2).disk_hangs = true;
    assert_eq!(says(&of(&world), "Available"), ("False", "DiskHangs"));
}

/// A formed log whose members all answer, in these states, and know no leader.
fn leaderless(states: [MemberState; 3]) -> World {
    let mut world = World::formed(3);
    for (report, state) in world.o.reports.values_mut().zip(states) {
        (report.state, report.leads, report.leader) = (state, false, None);
    }
    world
}

#[test]
fn permanent_outages_are_stalled_at_once() {
    use MemberState::{Active, Fenced, Halted};
    let copy = || Halted(format!("halted: {}: from prod", MemberState::RESTORED_COPY));
    let mut election = leaderless([Active, Active, Active]);
    election.o.leaderless_seconds = 30;
    assert_eq!(says(&of(&election), "Available"), ("False", "NoLeader"));
    assert_eq!(says(&of(&election), "Stalled"), ("False", "NotStalled"));
    election.o.leaderless_seconds = 31;
    for (world, reason) in [
        (election, "ElectionStuck"),
        (leaderless([copy(), copy(), copy()]), "RestoredCopy"),
        (leaderless([Active, Fenced("old".into()), Halted("differs".into())]), "QuorumLost"),
    ] {
        let status = of(&world);
        assert_eq!(says(&status, "Available"), ("False", reason));
        assert_eq!(says(&status, "Ready"), ("False", reason));
        assert_eq!(says(&status, "Stalled"), ("True", reason));
        assert_eq!(says(&status, "Degraded").0, "True", "{reason}");
    }
    let one_fenced = leaderless([Active, Active, Fenced("old".into())]);
    assert_eq!(says(&of(&one_fenced), "Stalled"), ("False", "NotStalled"));
}

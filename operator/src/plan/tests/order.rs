//! Which step comes first.

use super::fixture::World;
use crate::model::observed::{MemberState, Transfer, TroubleKind};
use crate::plan::{GateKind, Step};

#[test]
fn leader_transfers_leadership_before_its_removal() {
    let mut world = World::formed(5);
    world.lead(4);
    world.want(4);
    assert_eq!(world.step(), "transfer 4->0");
}

#[test]
fn requested_transfer_applies_to_one_ballot() {
    let mut world = World::formed(3);
    let ballot = world.o.reports[&0].ballot;
    world.o.transfer = Some(format!("{ballot}/demo-2").parse().unwrap());
    assert_eq!(world.step(), "transfer 0->2");
    world.report(0).ballot.round += 2;
    assert_eq!(world.step(), "none");
    assert!(["", "1", "x.1", "1.x", "7/demo-1"].iter().all(|bad| bad.parse::<Transfer>().is_err()));
}

/// The budget counts an unready pod as down, and would allow no other eviction.
#[test]
fn unready_pod_rolls_first_even_if_it_leads() {
    let mut world = World::formed(3);
    world.pod(0).ready = false;
    world.new_revision("r2");
    assert_eq!(world.step(), "transfer 0->1");
    world.lead(1);
    assert_eq!(world.step(), "delete pod 0");
}

#[test]
fn roll_comes_after_scale_down_and_before_scale_up() {
    let mut world = World::formed(5);
    world.new_revision("r2");
    world.want(3);
    assert_eq!(world.step(), "remove 4");
    world.want(7);
    assert_eq!(world.step(), "evict 4");
    assert_eq!(world.o.budget, Some(3), "the budget for the target size must not block the roll");
}

#[test]
fn bad_image_stops_at_its_first_pod_until_it_is_corrected() {
    let mut world = World::formed(3);
    world.new_revision("bad");
    world.pod(2).revision = "bad".into();
    world.fail_pod(2, TroubleKind::Image);
    assert_eq!(world.gate(), Some(GateKind::MembersNotReady));
    world.new_revision("good");
    assert!(matches!(world.plan().step, Some(Step::DeletePod { ordinal: 2, force: false, .. })));
}

/// With every application down, the budget rejects every eviction.
#[test]
fn corrected_application_is_rolled_out_without_evictions() {
    let mut world = World::formed(3);
    world.o.pods.values_mut().for_each(|pod| pod.ready = false);
    world.new_revision("good");
    assert_eq!(world.step(), "delete pod 2");
}

#[test]
fn fenced_member_is_removed_before_its_pvc_is_deleted() {
    let mut world = World::formed(3);
    world.report(2).state = MemberState::Fenced(String::new());
    assert_eq!(world.step(), "remove 2");
    world.deconfigure(2);
    world.report(2).state = MemberState::Fenced(String::new());
    assert_eq!(world.step(), "delete pvc 2");
}

#[test]
fn settings_change_in_one_request_to_the_leader() {
    let mut world = World::formed(3);
    world.lead(1);
    let wanted = &mut world.desired.settings;
    (wanted.leases, wanted.retention.entries, wanted.heartbeat_ms) = (true, Some(1_000), 50);
    let plan = world.next();
    let Some(Step::ChangeSettings { via, version, settings, .. }) = plan.step else { panic!("{plan:?}") };
    assert_eq!((via, version, settings), (1, 1, world.desired.settings));
}

#[test]
fn members_beyond_max_voters_stay_learners() {
    let mut world = World::with_learner();
    assert_eq!(world.step(), "promote 3");
    world.desired.max_voters = 3;
    assert_eq!(world.step(), "none");
    assert_eq!(world.pod(3).role.as_deref(), Some("learner"));
}

#[test]
fn budget_none_removes_the_budget() {
    let mut world = World::formed(3);
    world.desired.spec.disruption.budget = crate::crd::Budget::None;
    assert_eq!((world.next().budget, world.o.budget), (None, None));
}

/// After a recovery the log may be on one disk, and a survivor of the old one beyond its size has the only other copy.
#[test]
fn a_disk_of_a_former_log_is_kept_whatever_the_spec_says() {
    for former in [false, true] {
        let mut world = World::formed(3);
        let mut pvc = world.o.pvcs[&2].clone();
        pvc.member = Some(synod_types::MemberId(99));
        if former {
            pvc.cluster = Some(synod_types::ClusterId([9; 16]));
        }
        world.o.pvcs.insert(3, pvc);
        let step = world.next().step;
        let kept = matches!(step, Some(Step::RetireClaim { ordinal: 3, .. }));
        assert!(
            kept == former && (kept || matches!(step, Some(Step::DeleteClaim { ordinal: 3, .. }))),
            "{step:?}"
        );
    }
}

#[test]
fn rule_10_without_a_leader_or_with_an_old_sidecar_nothing_is_asked() {
    let mut world = World::formed(3);
    world.desired.settings.leases = true;
    for report in world.o.reports.values_mut() {
        report.settings = None;
    }
    assert_eq!(world.plan().step, None);
    let mut world = World::formed(3);
    world.desired.settings.leases = true;
    world.silence(0);
    world.silence(1);
    assert_eq!(world.next().gate.map(|g| g.kind), Some(GateKind::QuorumLost));
}

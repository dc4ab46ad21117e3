//! Which step comes first.

use serde_json::json;

use super::fixture::{Fixture, desired};
use crate::crd::OperationType;
use crate::model::observation::{FailureKind, Obstacle, ObstacleKind, Transfer};
use crate::model::report::MemberState;
use crate::plan::sites::permit_for;
use crate::plan::{BlockerKind, Step, View};

#[test]
fn leader_transfers_leadership_before_its_removal() {
    let mut f = Fixture::formed(5);
    f.set_leader(4);
    f.set_replicas(4);
    assert_eq!(f.step(), "transfer 4->0");
}

#[test]
fn requested_transfer_applies_to_one_ballot() {
    let mut f = Fixture::formed(3);
    let ballot = f.observed.reports[&0].ballot;
    f.observed.transfer = Some(format!("{ballot}/demo-2").parse().unwrap());
    assert_eq!(f.step(), "transfer 0->2");
    f.report(0).ballot.round += 2;
    assert_eq!(f.step(), "none");
    assert!(["", "1", "x.1", "1.x", "7/demo-1"].iter().all(|bad| bad.parse::<Transfer>().is_err()));
}

/// The budget counts an unready pod as down, and would allow no other eviction.
#[test]
fn unready_pod_rolls_first_even_if_it_leads() {
    let mut f = Fixture::formed(3);
    f.pod(0).ready = false;
    f.new_revision("r2");
    assert_eq!(f.step(), "transfer 0->1");
    f.set_leader(1);
    assert_eq!(f.step(), "delete pod 0");
}

#[test]
fn roll_passes_over_a_pod_that_could_not_return_to_its_cordoned_node() {
    let mut f = Fixture::formed(3);
    f.new_revision("r2");
    f.pod(2).node = Some("cordoned".into());
    f.pod(2).obstacle = Some(Obstacle { node: "cordoned".into(), kind: ObstacleKind::Cordoned });
    assert_eq!(f.step(), "evict 1");
}

#[test]
fn roll_comes_after_scale_down_and_before_scale_up() {
    let mut f = Fixture::formed(5);
    f.new_revision("r2");
    f.set_replicas(3);
    assert_eq!(f.step(), "remove 4");
    f.set_replicas(7);
    assert_eq!(f.step(), "evict 4");
    assert_eq!(f.observed.budget, Some(3), "the budget for the target size must not block the roll");
}

#[test]
fn bad_image_stops_at_its_first_pod_until_it_is_corrected() {
    let mut f = Fixture::formed(3);
    f.new_revision("bad");
    f.pod(2).revision = "bad".into();
    f.fail_pod(2, FailureKind::Image);
    assert_eq!(f.blocker(), Some(BlockerKind::MembersNotReady));
    f.new_revision("good");
    assert!(matches!(f.plan().step, Some(Step::DeletePod { ordinal: 2, force: false, .. })));
}

/// With every application down, the budget rejects every eviction.
#[test]
fn corrected_application_is_rolled_out_without_evictions() {
    let mut f = Fixture::formed(3);
    f.observed.pods.values_mut().for_each(|pod| pod.ready = false);
    f.new_revision("good");
    assert_eq!(f.step(), "delete pod 2");
}

#[test]
fn quarantined_member_is_removed_before_its_pvc_is_deleted() {
    let mut f = Fixture::formed(3);
    f.report(2).state = MemberState::Quarantined(String::new());
    assert_eq!(f.step(), "remove 2");
    f.remove_from_config(2);
    f.report(2).state = MemberState::Quarantined(String::new());
    assert_eq!(f.step(), "delete pvc 2");
}

#[test]
fn settings_change_in_one_request_to_the_leader() {
    let mut f = Fixture::formed(3);
    f.set_leader(1);
    let wanted = &mut f.desired.settings;
    (wanted.leases, wanted.heartbeat_ms) = (true, 50);
    let plan = f.next_plan();
    let Some(Step::ChangeSettings { via, version, settings, .. }) = plan.step else { panic!("{plan:?}") };
    assert_eq!((via.own(), version, settings), (Some(1), 1, f.desired.settings));
}

#[test]
fn members_beyond_max_voters_stay_learners() {
    let mut f = Fixture::with_learner();
    assert_eq!(f.step(), "promote 3");
    f.desired.max_voters = 3;
    assert_eq!(f.step(), "none");
    assert_eq!(f.pod(3).role.as_deref(), Some("learner"));
}

#[test]
fn budget_none_removes_the_budget() {
    let mut f = Fixture::formed(3);
    f.desired.spec.disruption.budget = crate::crd::Budget::None;
    assert_eq!((f.next_plan().budget, f.observed.budget), (None, None));
}

/// After a recovery the new log may be on one disk only, and a survivor beyond the desired size has the only other copy.
#[test]
fn disk_of_a_former_log_is_always_retained() {
    for former in [false, true] {
        let mut f = Fixture::formed(3);
        let mut pvc = f.observed.pvcs[&2].clone();
        pvc.member = Some(synod_types::MemberId(99));
        if former {
            pvc.cluster = Some(synod_types::ClusterId([9; 16]));
        }
        f.observed.pvcs.insert(3, pvc);
        let step = f.next_plan().step;
        let retained = matches!(step, Some(Step::RetirePvc { ordinal: 3, .. }));
        assert!(
            retained == former && (retained || matches!(step, Some(Step::DeletePvc { ordinal: 3, .. }))),
            "{step:?}"
        );
    }
}

#[test]
fn settings_wait_for_a_leader_that_reports_them() {
    let mut f = Fixture::formed(3);
    f.desired.settings.leases = true;
    for report in f.observed.reports.values_mut() {
        report.settings = None;
    }
    assert_eq!(f.plan().step, None);
    let mut f = Fixture::formed(3);
    f.desired.settings.leases = true;
    f.make_unreachable(0);
    f.make_unreachable(1);
    assert_eq!(f.next_plan().blocker.map(|g| g.kind), Some(BlockerKind::QuorumLost));
}

/// For example, the template's disk reserve keeps the member from storing entries.
#[test]
fn voter_that_lags_with_an_abandoned_revision_restarts_first() {
    let mut f = Fixture::formed(3);
    f.set_leader(0);
    f.observed.set.as_mut().unwrap().current_revision = "r1".into();
    f.make_lagging(1);
    f.new_revision("r3");
    assert_eq!(f.blocker(), Some(BlockerKind::MembersNotReady), "its revision has worked");

    f.pod(1).revision = "r2".into();
    f.observed.set.as_mut().unwrap().has_fallback = false;
    let plan = f.next_plan();
    assert!(matches!(plan.step, Some(Step::Evict { ordinal: 1, .. })), "{plan:?}");
    f.make_lagging(2);
    assert_eq!(f.next_plan().step, None, "the other voters are no quorum");
}

/// Otherwise two sites that each want to restart the leader could pass leadership back and forth.
#[test]
fn handover_for_a_restart_needs_the_permit() {
    let mut f = Fixture::formed(3);
    f.set_leader(0);
    f.new_revision("r2");
    for ordinal in [1, 2] {
        f.pod(ordinal).revision = "r2".into();
    }
    let step = f.next_plan().step.unwrap();
    assert!(matches!(step, Step::TransferLeader { .. }), "{step:?}");
    let list = [("demo", 3), ("west", 0)].map(|(name, voters)| json!({ "name": name, "voters": voters }));
    let sites = json!({ "logId": f.observed.reports[&0].cluster.unwrap().to_string(), "list": list });
    let desired = desired(3, |spec| spec.sites = serde_json::from_value(sites).unwrap());
    let permit = |kind| permit_for(&View::new(&desired, &f.observed), &step, Some(kind));
    assert!(permit(OperationType::Roll).is_some());
    assert!(permit(OperationType::Configure).is_none(), "a requested transfer stops nothing");
}

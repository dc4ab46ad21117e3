//! Which step comes first.

use super::fixture::Fixture;
use crate::model::observed::{FailureKind, MemberState, Transfer};
use crate::plan::{BlockerKind, Step};

#[test]
fn leader_transfers_leadership_before_its_removal() {
    let mut fixture = Fixture::formed(5);
    fixture.lead(4);
    fixture.set_replicas(4);
    assert_eq!(fixture.step(), "transfer 4->0");
}

#[test]
fn requested_transfer_applies_to_one_ballot() {
    let mut fixture = Fixture::formed(3);
    let ballot = fixture.observed.reports[&0].ballot;
    fixture.observed.transfer = Some(format!("{ballot}/demo-2").parse().unwrap());
    assert_eq!(fixture.step(), "transfer 0->2");
    fixture.report(0).ballot.round += 2;
    assert_eq!(fixture.step(), "none");
    assert!(["", "1", "x.1", "1.x", "7/demo-1"].iter().all(|bad| bad.parse::<Transfer>().is_err()));
}

/// The budget counts an unready pod as down, and would allow no other eviction.
#[test]
fn unready_pod_rolls_first_even_if_it_leads() {
    let mut fixture = Fixture::formed(3);
    fixture.pod(0).ready = false;
    fixture.new_revision("r2");
    assert_eq!(fixture.step(), "transfer 0->1");
    fixture.lead(1);
    assert_eq!(fixture.step(), "delete pod 0");
}

#[test]
fn roll_comes_after_scale_down_and_before_scale_up() {
    let mut fixture = Fixture::formed(5);
    fixture.new_revision("r2");
    fixture.set_replicas(3);
    assert_eq!(fixture.step(), "remove 4");
    fixture.set_replicas(7);
    assert_eq!(fixture.step(), "evict 4");
    assert_eq!(fixture.observed.budget, Some(3), "the budget for the target size must not block the roll");
}

#[test]
fn bad_image_stops_at_its_first_pod_until_it_is_corrected() {
    let mut fixture = Fixture::formed(3);
    fixture.new_revision("bad");
    fixture.pod(2).revision = "bad".into();
    fixture.fail_pod(2, FailureKind::Image);
    assert_eq!(fixture.blocker(), Some(BlockerKind::MembersNotReady));
    fixture.new_revision("good");
    assert!(matches!(fixture.plan().step, Some(Step::DeletePod { ordinal: 2, force: false, .. })));
}

/// With every application down, the budget rejects every eviction.
#[test]
fn corrected_application_is_rolled_out_without_evictions() {
    let mut fixture = Fixture::formed(3);
    fixture.observed.pods.values_mut().for_each(|pod| pod.ready = false);
    fixture.new_revision("good");
    assert_eq!(fixture.step(), "delete pod 2");
}

#[test]
fn fenced_member_is_removed_before_its_pvc_is_deleted() {
    let mut fixture = Fixture::formed(3);
    fixture.report(2).state = MemberState::Fenced(String::new());
    assert_eq!(fixture.step(), "remove 2");
    fixture.deconfigure(2);
    fixture.report(2).state = MemberState::Fenced(String::new());
    assert_eq!(fixture.step(), "delete pvc 2");
}

#[test]
fn settings_change_in_one_request_to_the_leader() {
    let mut fixture = Fixture::formed(3);
    fixture.lead(1);
    let wanted = &mut fixture.desired.settings;
    (wanted.leases, wanted.retention.entries, wanted.heartbeat_ms) = (true, Some(1_000), 50);
    let plan = fixture.next();
    let Some(Step::ChangeSettings { via, version, settings, .. }) = plan.step else { panic!("{plan:?}") };
    assert_eq!((via, version, settings), (1, 1, fixture.desired.settings));
}

#[test]
fn members_beyond_max_voters_stay_learners() {
    let mut fixture = Fixture::with_learner();
    assert_eq!(fixture.step(), "promote 3");
    fixture.desired.max_voters = 3;
    assert_eq!(fixture.step(), "none");
    assert_eq!(fixture.pod(3).role.as_deref(), Some("learner"));
}

#[test]
fn budget_none_removes_the_budget() {
    let mut fixture = Fixture::formed(3);
    fixture.desired.spec.disruption.budget = crate::crd::Budget::None;
    assert_eq!((fixture.next().budget, fixture.observed.budget), (None, None));
}

/// After a recovery the new log may be on one disk only, and a survivor beyond the desired size has the only other copy.
#[test]
fn disk_of_a_former_log_is_always_retained() {
    for former in [false, true] {
        let mut fixture = Fixture::formed(3);
        let mut pvc = fixture.observed.pvcs[&2].clone();
        pvc.member = Some(synod_types::MemberId(99));
        if former {
            pvc.cluster = Some(synod_types::ClusterId([9; 16]));
        }
        fixture.observed.pvcs.insert(3, pvc);
        let step = fixture.next().step;
        let retained = matches!(step, Some(Step::RetirePvc { ordinal: 3, .. }));
        assert!(
            retained == former && (retained || matches!(step, Some(Step::DeletePvc { ordinal: 3, .. }))),
            "{step:?}"
        );
    }
}

#[test]
fn settings_wait_for_a_leader_that_reports_them() {
    let mut fixture = Fixture::formed(3);
    fixture.desired.settings.leases = true;
    for report in fixture.observed.reports.values_mut() {
        report.settings = None;
    }
    assert_eq!(fixture.plan().step, None);
    let mut fixture = Fixture::formed(3);
    fixture.desired.settings.leases = true;
    fixture.make_unreachable(0);
    fixture.make_unreachable(1);
    assert_eq!(fixture.next().blocker.map(|g| g.kind), Some(BlockerKind::QuorumLost));
}

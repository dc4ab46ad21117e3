//! How a new log is created if there is, or may be, an archive.

use serde_json::{Value, json};

use super::fixture::{Fixture, LOG, desired};
use crate::crd::{RestoreMode, RestorePhase};
use crate::model::backup::{ArchiveListing, ArchiveSummary, BackupProblem, BackupReport, BackupState};
use crate::model::names::ClusterId;
use crate::plan::{BlockerKind, Step, View};

/// Three empty disks, and a spec with a backup and this `restoreFrom`.
fn empty_with(restore_from: Value) -> Fixture {
    let mut f = Fixture::empty(3);
    let spec = json!({ "backup": { "url": "s3://b" }, "restoreFrom": restore_from });
    f.desired = desired(3, |s| *s = serde_json::from_value(spec).unwrap());
    f
}

/// As [`empty_with`], with a recorded restore for which the member reports this phase.
fn restoring(restore_from: Value, phase: RestorePhase) -> Fixture {
    let mut f = Fixture::restoring(phase);
    f.desired = empty_with(restore_from).desired;
    let request =
        View::new(&f.desired, &f.observed).restore_request(f.observed.status.restore.as_ref().unwrap());
    f.observed.status.restore.as_mut().unwrap().request_hash = request.map(|request| request.digest());
    f
}

fn one_archive() -> ArchiveListing {
    listing(false)
}

fn listing(is_superseded: bool) -> ArchiveListing {
    let cluster = ClusterId([9; 16]);
    Ok(vec![ArchiveSummary {
        cluster,
        ranges: Vec::new(),
        last_index: 5,
        last_slot: 6,
        objects: 1,
        bytes: 1,
        is_superseded,
    }])
}

fn denied() -> ArchiveListing {
    Err(BackupProblem { field: "credentials".into(), reason: "AccessDenied".into(), message: "403".into() })
}

#[test]
fn empty_log_is_created_only_if_no_archive_has_its_name() {
    let cases = [
        (None, Some(BlockerKind::PodsStarting)),
        (Some(one_archive()), Some(BlockerKind::ArchiveExists)),
        (Some(denied()), Some(BlockerKind::RestoreBlocked)),
        (Some(Ok(Vec::new())), None),
    ];
    for (listing, blocker) in cases {
        let mut f = empty_with(Value::Null);
        f.observed.archives.own = listing;
        assert_eq!(f.blocker(), blocker);
        f.observed.ignores_archive = true;
        assert_eq!(f.step(), "record 3 members");
    }
}

#[test]
fn erasures_are_overridden_only_for_the_named_restore() {
    use crate::model::backup::ErasureOverride::{SkipUnreadable, Undo};
    let (takeover, copy) = (json!({}), json!({ "name": "other" }));
    for (from, annotation, expected) in [
        (&takeover, "ID/undo", Some(Undo)),
        (&takeover, "ID/skip-unreadable", Some(SkipUnreadable)),
        (&takeover, "earlier/undo", None),
        (&takeover, "copy/undo", None),
        (&copy, "copy/undo", Some(Undo)),
    ] {
        let mut f = restoring(from.clone(), RestorePhase::Restoring);
        let order = f.observed.status.restore.clone().unwrap();
        f.observed.erasure_override = Some(annotation.replace("ID", &order.new_cluster_id));
        let request = View::new(&f.desired, &f.observed).restore_request(&order).unwrap();
        assert_eq!(request.erasures, expected, "{annotation}");
    }
}

#[test]
fn if_empty_applies_only_to_an_empty_listing() {
    for (if_empty, listing, step) in [
        ("Create", Ok(Vec::new()), "record 3 members"),
        ("Create", one_archive(), "record restore"),
        ("Create", denied(), "none"),
        ("Fail", Ok(Vec::new()), "none"),
    ] {
        let mut f = empty_with(json!({ "ifEmpty": if_empty }));
        f.observed.archives.source = Some(listing);
        assert_eq!(f.step(), step, "{if_empty}");
    }
}

/// The manifest of a cluster that was once restored from another one is applied again after a disaster.
#[test]
fn own_archive_wins_unless_it_is_superseded_or_ignored() {
    for (is_superseded, is_ignored, wins) in
        [(false, false, true), (true, false, false), (false, true, false)]
    {
        let mut f = empty_with(json!({ "name": "ancestor" }));
        f.observed.archives.own = Some(listing(is_superseded));
        // The ancestor's store may be gone.
        f.observed.archives.source = Some(if wins { denied() } else { one_archive() });
        f.observed.ignores_archive = is_ignored;
        assert!(
            matches!(f.next_plan().step, Some(Step::RecordRestore { own_archive, .. }) if own_archive == wins)
        );
    }
}

/// A promotion was undone, and the standby is created again under its old name.
#[test]
fn standby_restores_its_own_archive_only_if_its_source_has_ended() {
    for (is_superseded, blocker) in [(false, Some(BlockerKind::ArchiveExists)), (true, None)] {
        let mut f = empty_with(json!({ "name": "ancestor", "standby": true }));
        (f.observed.archives.own, f.observed.archives.source) =
            (Some(one_archive()), Some(listing(is_superseded)));
        assert_eq!(f.blocker(), blocker);
    }
}

#[test]
fn superseded_archive_still_prevents_an_empty_log() {
    for from in [Value::Null, json!({ "name": "typo", "ifEmpty": "Create" })] {
        let mut f = empty_with(from);
        (f.observed.archives.own, f.observed.archives.source) = (Some(listing(true)), Some(Ok(Vec::new())));
        assert_eq!(f.blocker(), Some(BlockerKind::ArchiveExists));
    }
}

#[test]
fn removal_of_the_backup_does_not_bring_back_an_overridden_source() {
    let mut f = restoring(json!({ "name": "ancestor" }), RestorePhase::Restoring);
    let order = f.observed.status.restore.as_mut().unwrap();
    (order.own_archive, order.source) = (true, "s3://b/ns/demo".into());
    assert_eq!(f.step(), "restore");
    f.desired.backup = None;
    assert_eq!(f.step(), "cancel restore");
}

/// The standby was promoted, and lost its volume before the operator noticed.
#[test]
fn new_volume_restores_what_the_lost_one_has_archived() {
    let mut f = restoring(json!({ "name": "ancestor", "standby": true }), RestorePhase::Pending);
    f.wipe_disk(0);
    assert!(View::new(&f.desired, &f.observed).directories_to_list().iter().all(Option::is_some));
    f.observed.archives.own = Some(one_archive());
    assert!(matches!(f.next_plan().step, Some(Step::RecordRestore { own_archive: true, .. })));
}

#[test]
fn nothing_is_restored_while_a_volume_has_or_may_have_a_log() {
    let mut f = restoring(json!({}), RestorePhase::Pending);
    assert_eq!(f.step(), "restore");
    f.make_unreachable(2);
    assert_eq!((f.step(), f.blocker()), ("none".into(), Some(BlockerKind::PodsStarting)));
    f.pvc(2).cluster = Some(ClusterId([3; 16]));
    assert_eq!(f.step(), "adopt");
    f.pvc(2).cluster = Some(LOG);
    assert_eq!(f.step(), "complete restore");
}

#[test]
fn standby_starts_no_pod_on_the_volumes_of_an_earlier_log() {
    for (standby, blocker) in [(true, Some(BlockerKind::RestoreBlocked)), (false, None)] {
        let mut f = empty_with(json!({ "name": "successor", "standby": standby }));
        f.pvc(0).cluster = Some(ClusterId([3; 16]));
        (f.observed.set, f.observed.pods, f.observed.reports) = Default::default();
        let plan = f.plan();
        assert_eq!((plan.blocker.map(|blocker| blocker.kind), plan.size == 0), (blocker, standby));
    }
}

#[test]
fn invalid_restore_creates_no_log() {
    assert_eq!(empty_with(json!({ "until": {} })).blocker(), Some(BlockerKind::InvalidSpec));
}

#[test]
fn new_volume_gets_a_new_cluster_id() {
    let mut f = restoring(json!({}), RestorePhase::Pending);
    f.wipe_disk(0);
    f.observed.archives.source = Some(one_archive());
    f.observed.fresh_id = uuid::Uuid::from_u128(99);
    assert!(matches!(f.next_plan().step, Some(Step::RecordRestore { cluster, .. }) if cluster != LOG));
}

#[test]
fn mode_follows_from_the_name_of_the_source() {
    for (from, was_standby, mode) in [
        (json!({}), false, RestoreMode::Takeover),
        (json!({ "url": "s3://old" }), false, RestoreMode::Takeover),
        (json!({ "name": "other" }), false, RestoreMode::Copy),
        (json!({ "namespace": "other" }), false, RestoreMode::Copy),
        (json!({ "standby": true }), false, RestoreMode::Standby),
        (json!({}), true, RestoreMode::Standby),
    ] {
        let mut f = restoring(from.clone(), RestorePhase::Pending);
        f.observed.status.restore.as_mut().unwrap().was_standby = was_standby;
        let Some(Step::Restore(request)) = f.next_plan().step else { panic!("{from}") };
        assert_eq!(request.mode, mode, "{from}");
    }
}

#[test]
fn new_revision_restarts_all_but_a_restore_that_is_about_to_complete() {
    for (standby, phase, step) in [
        (false, RestorePhase::Restoring, "none"),
        (false, RestorePhase::WaitingForSource, "none"),
        (false, RestorePhase::Following, "restore"),
        (false, RestorePhase::Blocked, "delete pod 0"),
        (true, RestorePhase::Following, "delete pod 0"),
    ] {
        let mut f = restoring(json!({ "standby": standby }), phase);
        f.new_revision("r2");
        assert_eq!(f.step(), step, "{phase:?}");
    }
}

#[test]
fn hibernation_briefly_waits_for_an_upload_that_the_status_can_report() {
    let mut f = Fixture::formed(3);
    (f.desired.replicas, f.report(0).last_index) = (0, 52);
    let stops_at = |f: &mut Fixture, last_index| {
        let archive = Some(ArchiveSummary { last_index, ..one_archive().unwrap().remove(0) });
        let backup = Some(BackupState { archive, ..BackupState::default() });
        f.observed.backups.insert(0, BackupReport { backup, ..BackupReport::default() });
        f.next_plan().step == Some(Step::Scale { from: 3, to: 0 })
    };
    assert!(stops_at(&mut f, 52) && !stops_at(&mut f, 0));
    f.observed.status = f.status();
    f.observed.now += std::time::Duration::from_secs(10);
    assert!(stops_at(&mut f, 0));
}

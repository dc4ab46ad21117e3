//! Restores in a running member, as the operator requests them.

use super::*;
use crate::common::append_numbers;
use crate::read_model::MemoryModel;
use synod_client::{Query, Reason};
use synod_proto::admin::v1::restore_request::Until;
use synod_proto::admin::v1::{
    ArchiveLocation, CancelRestoreRequest, InspectArchiveRequest, Lineage, RestoreMode, RestorePhase,
    RestoreRequest, RestoreState,
};
use synod_proto::v1::MemberState;

pub(super) fn request(url: &str, mode: RestoreMode) -> RestoreRequest {
    RestoreRequest {
        mode: mode.into(),
        location: Some(ArchiveLocation { url: url.to_owned(), ..ArchiveLocation::default() }),
        new_cluster_id: uuid::Uuid::new_v4().as_bytes().to_vec().into(),
        ..RestoreRequest::default()
    }
}

/// Repeats a request until the restore is in this phase, and has at least this index.
pub(super) async fn reach(
    member: &Member,
    request: &RestoreRequest,
    phase: RestorePhase,
    index: u64,
) -> RestoreState {
    until("the restore advances", || async {
        let state = service(member).restore(request.clone()).await.unwrap().into_inner().restore.unwrap();
        if state.phase() == phase && state.index >= index {
            Ok(state)
        } else {
            Err((state, member.log_tail()))
        }
    })
    .await
}

/// Changes the demotion in favour of a standby, and archives the record.
pub(super) async fn demote(source: &Member, action: &str, standby: &RestoreRequest) {
    let successor = uuid::Uuid::from_slice(&standby.new_cluster_id).unwrap().to_string();
    run_json(&["admin", "demotion", action, "--successor", &successor, "--data-dir", text(&source.data_dir)]);
    flush(source).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn clients_learn_of_a_switchover_and_keep_their_positions() {
    let bucket = tempfile::tempdir().unwrap();
    let url = text(bucket.path());
    let source = start(1, &settings(url)).await;
    let target = Cluster::start_with(1, |member| prepare(member, &settings(url))).await;
    let (client, standby) = (source.members[0].client(), &target.members[0]);
    append_numbers(&client, 2).await;
    let queue = crate::streams::create_queue(&client, Default::default()).await;
    let mut model = MemoryModel::default();
    model.catch_up(&client, Query::all()).await.unwrap();
    let mut subscription = client.subscribe_with(3_u64, Default::default()).await.unwrap();
    let following = request(url, RestoreMode::Standby);
    for action in ["prepare", "commit"] {
        demote(&source.members[0], action, &following).await;
    }
    reach(standby, &following, RestorePhase::Done, 0).await;
    standby.ready().await;
    assert_eq!(queue.claim(1, TIMEOUT).await.unwrap_err().reason, Reason::LogMoved);
    assert_eq!(subscription.recv().await.unwrap_err().reason, Reason::LogMoved);

    let former = source.cluster_id.to_string();
    let append =
        |member: &Member| command(&["append", "--socket", text(&member.socket), "--log-id", &former, "next"]);
    assert!(append(standby).status.success());
    model.catch_up(&standby.client(), Query::all()).await.unwrap();
    assert_eq!((model.entries.len(), model.resets), (3, 0));

    // A restore may lack entries.
    flush(standby).await;
    assert!(stderr(&append(&restore(url, &[]).await.members[0])).contains("OTHER_LOG"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_takeover_from_an_archive_that_the_log_has_left_asks_first() {
    let [old, new] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let source = start(1, &settings(text(old.path()))).await;
    let (member, target) = (&source.members[0], Cluster::start_uninitialized(1).await);
    append_numbers(&member.client(), 1).await;
    flush(member).await;
    configure(member, &settings(text(new.path())));
    let takeover = request(text(old.path()), RestoreMode::Takeover);
    let problem = reach(&target.members[0], &takeover, RestorePhase::Blocked, 0).await.problem.unwrap();
    assert!(
        problem.reason == "ConfirmationRequired" && problem.message.contains(text(new.path())),
        "{problem:?}"
    );

    // The move is reverted.
    append_numbers(&member.client(), 1).await;
    configure(member, &settings(text(old.path())));
    reach(&target.members[0], &takeover, RestorePhase::WaitingForSource, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_switchover_to_a_standby_loses_nothing() {
    let bucket = tempfile::tempdir().unwrap();
    // Only a flush uploads.
    let backup = json!({"location": {"url": text(bucket.path())}, "interval": "1h"});
    let source = start(3, &backup).await;
    let target = Cluster::start_with(1, |member| prepare(member, &backup)).await;
    let standby = &target.members[0];
    append_numbers(&source.members[0].client(), 5).await;
    flush(&source.members[1]).await;
    let following = request(text(bucket.path()), RestoreMode::Standby);
    reach(standby, &following, RestorePhase::Following, 5).await;
    for action in ["prepare", "abort"] {
        demote(&source.members[0], action, &following).await;
    }
    source.members[2].client().append("the last one").await.unwrap();
    demote(&source.members[1], "prepare", &following).await;
    reach(standby, &following, RestorePhase::Following, 6).await;
    assert_eq!(
        (standby.status().await.state(), standby.metric("synod_standby_index")),
        (MemberState::Uninitialized, 6)
    );

    let expected = read_all(&source.members[2].client()).await;
    demote(&source.members[2], "commit", &following).await;
    let done = reach(standby, &following, RestorePhase::Done, 0).await;
    assert_eq!(standby.ready().await.member, done.member);
    assert_eq!(read_all(&standby.client()).await, expected);

    // It archives beside its parent, and is never restored over.
    standby.client().append("writable").await.unwrap();
    assert_eq!(flush(&source.members[0]).await.conflict, None);
    flush(standby).await;
    let inspect = InspectArchiveRequest { location: following.location.clone() };
    let archives = service(standby).inspect_archive(inspect).await.unwrap().into_inner().archives;
    let found: Vec<_> =
        archives.iter().map(|archive| (archive.recoveries, archive.last_index, archive.lineage())).collect();
    assert_eq!(found, [(0, 6, Lineage::Superseded), (1, 7, Lineage::Newest)]);
    let rejected =
        service(standby).restore(request(text(bucket.path()), RestoreMode::Copy)).await.unwrap_err();
    assert!(rejected.message().contains("a restore needs an empty volume"), "{rejected}");

    // A manifest that still names the first log must not bring it back in place of its successor.
    let late = Cluster::start_uninitialized(1).await;
    let stale = RestoreRequest {
        source_cluster_id: archives[0].cluster_id.clone(),
        ..request(text(bucket.path()), RestoreMode::Takeover)
    };
    let problem = reach(&late.members[0], &stale, RestorePhase::Blocked, 0).await.problem.unwrap();
    assert_eq!(problem.reason, "ConfirmationRequired", "{problem:?}");
    let copy = restore(text(bucket.path()), &[&format!("--cluster-id={}", source.cluster_id)]).await;
    assert_eq!(copy.members[0].client().append("a demoted log's copy").await.unwrap().last_index, 7);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_resumes_after_a_kill_without_reading_old_objects() {
    let bucket = tempfile::tempdir().unwrap();
    let source = start(1, &settings(text(bucket.path()))).await;
    append_numbers(&source.members[0].client(), 3).await;
    flush(&source.members[0]).await;
    let slots = std::fs::read_dir(bucket.path().join(format!("{}/slots", source.cluster_id))).unwrap();
    let first = slots.map(|file| file.unwrap().path()).min().unwrap();
    let (mut target, mut order) =
        (Cluster::start_uninitialized(1).await, request(text(bucket.path()), RestoreMode::Standby));
    let standby = &mut target.members[0];
    reach(standby, &order, RestorePhase::Following, 3).await;
    standby.kill();
    std::fs::write(first, "unreadable").unwrap();
    append_numbers(&source.members[0].client(), 2).await;
    standby.start();
    assert_eq!(standby.status().await.state(), MemberState::Uninitialized);
    reach(standby, &order, RestorePhase::Following, 5).await;
    order.set_mode(RestoreMode::Copy);
    reach(standby, &order, RestorePhase::Done, 0).await;
    standby.ready().await;
    assert_eq!(read_all(&standby.client()).await, read_all(&source.members[0].client()).await);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: backup"]
async fn a_blocked_cancelled_or_killed_restore_leaves_no_log() {
    let bucket = tempfile::tempdir().unwrap();
    let mut target = Cluster::start_uninitialized(1).await;
    let member = &mut target.members[0];
    let first = request(text(bucket.path()), RestoreMode::Copy);
    assert_eq!(reach(member, &first, RestorePhase::Blocked, 0).await.problem.unwrap().reason, "NoArchive");
    let source = start(1, &settings(text(bucket.path()))).await;
    for entry in ["one", "two"] {
        source.members[0].client().append(entry).await.unwrap();
    }
    flush(&source.members[0]).await;
    let beyond = RestoreRequest { until: Some(Until::UntilIndex(3)), ..first.clone() };
    let problem = reach(member, &beyond, RestorePhase::Blocked, 0).await.problem.unwrap();
    assert!(problem.field == "until" && problem.message.contains("indexes 1 to 2"), "{problem:?}");

    let (standby, draft) = (
        RestoreRequest { mode: RestoreMode::Standby.into(), ..first.clone() },
        member.data_dir.join("successor"),
    );
    reach(member, &standby, RestorePhase::Following, 2).await;
    service(member).cancel_restore(CancelRestoreRequest {}).await.unwrap();
    until("the draft is removed", || async { if draft.exists() { Err(()) } else { Ok(()) } }).await;
    reach(member, &standby, RestorePhase::Following, 2).await;
    member.kill();
    member.start();
    assert_eq!(member.status().await.state(), MemberState::Uninitialized);

    // A promotion to a point that the standby has passed.
    reach(member, &standby, RestorePhase::Following, 2).await;
    let earlier = RestoreRequest { until: Some(Until::UntilIndex(1)), ..first };
    let done = reach(member, &earlier, RestorePhase::Done, 0).await;
    member.ready().await;
    member.kill();
    member.start();
    member.ready().await;
    assert_eq!(reach(member, &earlier, RestorePhase::Done, 0).await.member, done.member);
    assert_eq!(read_all(&member.client()).await, ["one"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resumable_draft_is_kept_only_until_the_member_has_a_log() {
    let draft = |member: &Member| member.data_dir.join("successor");
    let cluster = Cluster::start_with(1, |member| {
        std::fs::create_dir_all(draft(member)).unwrap();
        std::fs::write(draft(member).join("resumable"), "").unwrap();
    })
    .await;
    let member = &cluster.members[0];
    assert!(member.status().await.cluster_id.is_empty() && draft(member).exists());
    cluster.form().await;
    until("the draft is removed", || async { (!draft(member).exists()).then_some(()).ok_or(()) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_credentials_of_its_own_backup_block_neither_a_standby_nor_its_promotion() {
    let bucket = tempfile::tempdir().unwrap();
    let source = start(1, &settings(text(bucket.path()))).await;
    append_numbers(&source.members[0].client(), 3).await;
    flush(&source.members[0]).await;
    let broken = json!({"location": {"url": "s3://own", "credentialsDir": bucket.path().join("missing")}});
    let target = Cluster::start_with(1, |member| prepare(member, &broken)).await;
    let (standby, mut order) = (&target.members[0], request(text(bucket.path()), RestoreMode::Standby));
    backup_until(standby, "the backup file is loaded", |_| true).await;
    reach(standby, &order, RestorePhase::Following, 3).await;
    order.set_mode(RestoreMode::Force);
    order.source_cluster_id = source.cluster_id.as_bytes().to_vec().into();
    let warnings = reach(standby, &order, RestorePhase::Done, 0).await.warnings;
    assert!(warnings.concat().contains("backup of the new log does not work"), "{warnings:?}");
}

//! Recoveries from volumes that lack an archived erasure (docs: guides/delete.md, "Recoveries").

use super::*;
use synod_proto::admin::v1::PlanRecoveryRequest;
use synod_proto::admin::v1::admin_client::AdminClient;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn recovery_undoes_an_archived_erasure_only_on_request() {
    let [bucket, to] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let url = text(bucket.path());
    let mut cluster = start(3, &settings(url)).await;
    let [stale, current, lost] = &mut cluster.members[..] else { unreachable!() };
    stale.client().stream("user:17").append("secret", 0).await.unwrap();
    backup_until(stale, "the log is held", |state| state.hold() == TrimHold::Current).await;
    until("the location is remembered", || async { stale.data_dir.join("backups").metadata() }).await;
    let survivors = vec![stale.ready().await.member];
    stale.terminate();
    current.client().stream("user:17").erase(None).await.unwrap();
    flush(current).await;
    current.terminate();
    lost.terminate();

    let recover = ["admin", "recover", "--to", text(to.path()), "--name", "new", "--from"];
    run_json(&[&recover[..], &[text(&current.data_dir)]].concat());
    let recover = [&recover[..], &[text(&stale.data_dir)]].concat();
    assert!(run_failing(&recover).contains("1 erasures that these volumes lack"));
    std::fs::remove_dir_all(stale.data_dir.join("backups")).unwrap();
    for (options, problem) in [
        (&[][..], "location is unknown"),
        (&["--backup", url], "1 erasures"),
        (&["--backup", text(to.path())], "no archive"),
    ] {
        let said = run_failing(&[&recover, options].concat());
        assert!(said.contains(problem), "{said}");
    }
    run_json(&[&recover[..], &["--undo-erasures"]].concat());

    stale.start();
    let plan = async |undo_erasures| {
        let cluster_id = cluster.cluster_id.as_bytes().to_vec().into();
        let request = PlanRecoveryRequest { cluster_id, survivors: survivors.clone(), undo_erasures };
        AdminClient::new(channel(&stale.data_dir.join("admin.sock")).unwrap()).plan_recovery(request).await
    };
    backup_until(stale, "the settings are loaded", |_| true).await;
    until("it plans", || plan(true)).await;
    let rejection = plan(false).await.unwrap_err();
    assert!(rejection.message().contains("1 erasures"), "{rejection}");
}

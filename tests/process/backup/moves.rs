//! Backups that move, and logs that are replaced while they are down (docs: reference/backup.md, "Moving the archive").

use super::erasures::await_copies;
use super::*;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn move_while_no_member_runs_stops_a_restore_from_the_former_archive() {
    let [old, new, to] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let mut cluster = start(1, &settings(text(old.path()))).await;
    let termination = old.path().join(format!("{}/termination", cluster.cluster_id));
    let member = &mut cluster.members[0];
    member.client().append("before").await.unwrap();
    backup_until(member, "the log is held", |state| state.hold() == TrimHold::Current).await;
    member.terminate();
    configure(member, &settings(text(new.path())));
    member.start();
    until("the move is recorded", || async { termination.metadata() }).await;
    let said = run_failing(&["admin", "restore", "--from", text(old.path()), "--to", text(to.path())]);
    assert!(said.contains(&format!("moved to {}", text(new.path()))), "{said}");
    restore(text(old.path()), &["--skip-unreadable-erasures"]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: backup"]
async fn bucket_of_the_same_name_at_a_former_endpoint_stays_among_the_copies() {
    let (old, new) = (servers::start_gofakes3().await, servers::start_gofakes3().await);
    let secrets = servers::credentials(servers::SECRET);
    let backup = |endpoint: &str| {
        let location =
            json!({"url": "s3://backups/shop", "endpoint": endpoint, "credentialsDir": secrets.path()});
        json!({"location": location, "interval": "100ms", "maintenanceInterval": "1s"})
    };
    let cluster = start(1, &backup(&old.endpoint)).await;
    let member = &cluster.members[0];
    member.client().stream("user:17").append("secret", 0).await.unwrap();
    member.client().stream("user:17").erase(None).await.unwrap();
    await_copies(member, &["member pending", "archive pending"]).await;
    configure(member, &backup(&new.endpoint));
    let receipt = await_copies(member, &["member pending", "archive pending", "archive unknown"]).await;
    assert!(receipt["copies"][2]["name"].as_str().unwrap().starts_with(&old.endpoint), "{receipt}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn log_whose_backup_file_names_a_successor_accepts_no_append_after_its_start() {
    let bucket = tempfile::tempdir().unwrap();
    let backup = settings(text(bucket.path()));
    let mut cluster = start(3, &backup).await;
    let [source, successor] = [cluster.cluster_id, uuid::Uuid::new_v4()].map(|id| id.to_string());
    let file = json!({"backup": backup, "takeover": {"source": source, "successor": successor, "index": 0}});
    for member in &mut cluster.members {
        member.terminate();
        std::fs::write(backup_file(member), file.to_string()).unwrap();
    }
    // Alone, it cannot have the demotion in its log.
    cluster.members[0].start();
    let socket = text(&cluster.members[0].socket).to_owned();
    until("an append is rejected", || async {
        let mut curl = std::process::Command::new("curl");
        curl.args([
            "-s",
            "--max-time",
            "5",
            "--unix-socket",
            &socket,
            "-H",
            "content-type: application/json",
        ]);
        curl.args(["-d", r#"{"entries": [{"text": "early"}]}"#, "http://synod/v1/entries"]);
        let response = String::from_utf8(curl.output().unwrap().stdout).unwrap();
        response.contains("has taken over by force").then_some(()).ok_or(response)
    })
    .await;
    cluster.members[1].start();
    let member = &cluster.members[0];
    until("it is demoted", || async {
        (member.metric("synod_demoted") == 1).then_some(()).ok_or(member.log_tail())
    })
    .await;
    run_json(&["admin", "demotion", "resume", "--data-dir", text(&member.data_dir)]);
    assert_eq!(member.client().append("resumed").await.unwrap().first_index, 1);
}

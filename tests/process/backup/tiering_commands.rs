//! `synod admin tiering`, its status, and giving up a file that the archive has lost.

use super::*;
use crate::history::{administer, seal};

async fn tiering_until(member: &Member, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
    until(what, || async {
        let status = run_json(&["status", "--socket", text(&member.socket)])["history"]["tiering"].take();
        if holds(&status) { Ok(status) } else { Err(status) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn tiering_needs_a_backup() {
    let cluster = Cluster::start_formed(1).await;
    let dir = text(&cluster.members[0].data_dir);
    assert!(stderr(&command(&["admin", "tiering", "enable", "--data-dir", dir])).contains("needs a backup"));
    assert_eq!(run_json(&["admin", "tiering", "disable", "--data-dir", dir])["enabled"], false);
    assert_eq!(command(&["dev", "--tiered"]).status.code(), Some(2));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn evicted_file_is_abandoned_only_when_no_copy_can_exist() {
    let bucket = tempfile::tempdir().unwrap();
    let mut cluster = start(3, &settings(text(bucket.path()))).await;
    administer(&cluster, &["admin", "settings", "--seal-bytes=32768"]).await;
    seal(&cluster).await;
    administer(&cluster, &["admin", "tiering", "enable", "--local-bytes=0"]).await;
    for member in &cluster.members {
        let status = tiering_until(member, "the file is evicted", |status| status["local_files"] == 0).await;
        assert!(status["remote_files"] == 1 && status["depends_on_archive"] == true, "{status}");
        assert!(
            status["local_bytes"] == status["table_bytes"] && status["evicted_bytes"].as_u64() > Some(40_000),
            "{status}"
        );
        assert_eq!(member.status().await.history.unwrap().missing_files, []);
    }
    let leader = cluster.leader().await;
    let [member, other] = cluster.members.get_disjoint_mut([leader, (leader + 1) % 3]).unwrap();
    let file = crate::history::history_files(member).remove(0);
    let name = file.file_name().unwrap().to_str().unwrap();
    let abandon = || member.admin(&["abandon-file", name]);
    assert!(stderr(&abandon()).contains("the archive has an intact copy"));

    other.kill();
    lose_slots_through(&bucket.path().join(cluster.cluster_id.to_string()), 1);
    std::fs::remove_dir_all(bucket.path().join(cluster.cluster_id.to_string()).join("history")).unwrap();
    assert!(stderr(&abandon()).contains("start that member"));
    assert!(!command(&["read", "--timeout=1s", "--socket", text(&member.socket)]).status.success());
    let status =
        tiering_until(member, "the loss is reported", |status| status["damaged_files"] != json!([])).await;
    assert_eq!(status["damaged_files"], json!([{"name": name, "first_index": 1, "last_index": 1}]));

    other.start();
    until("the other member says that it has no copy", || async {
        let output = abandon();
        output.status.success().then_some(()).ok_or(stderr(&output))
    })
    .await;
    tiering_until(member, "the file is gone", |status| status["remote_files"] == 0).await;
    // The backup and the trims continue.
    seal(&cluster).await;
}

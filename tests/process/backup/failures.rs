//! A store that fails or hangs, a disk that fills meanwhile, and objects that rot (docs: reference/backup.md, "Failures").

use super::*;
use crate::common::mounts::Mounts;
use crate::common::{append_numbers, free_address};
use synod_client::{AppendError, Reason};

/// A directory that can be made unusable: a file takes its place.
struct Bucket(tempfile::TempDir);

impl Bucket {
    fn new() -> Bucket {
        Bucket(tempfile::tempdir().unwrap())
    }

    fn path(&self) -> PathBuf {
        self.0.path().join("bucket")
    }

    fn url(&self) -> String {
        format!("file://{}", self.path().display())
    }

    /// Call it while no upload is in flight.
    fn fail(&self) {
        std::fs::rename(self.path(), self.0.path().join("away")).unwrap();
        std::fs::write(self.path(), "").unwrap();
    }

    fn recover(&self) {
        std::fs::remove_file(self.path()).unwrap();
        // A member may have been faster, and created the directory.
        let (from, to) = (format!("{}/away/.", self.0.path().display()), self.path());
        assert!(std::process::Command::new("cp").args(["-r", &from, text(&to)]).status().unwrap().success());
    }

    /// The files in a folder of the only archive, ascending.
    fn objects(&self, folder: &str) -> Vec<PathBuf> {
        let archive = std::fs::read_dir(self.path()).unwrap().next().unwrap().unwrap().path();
        let mut files: Vec<_> =
            std::fs::read_dir(archive.join(folder)).unwrap().map(|file| file.unwrap().path()).collect();
        files.sort();
        files
    }
}

/// Waits for the hold and for the archive to be current, then makes the store fail.
async fn fail_store(member: &Member, bucket: &Bucket) {
    backup_until(member, "trims wait", |state| state.hold() == TrimHold::Current).await;
    flush(member).await;
    bucket.fail();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_is_not_trimmed_past_the_archive_until_the_backup_is_removed() {
    let bucket = Bucket::new();
    let cluster = start(1, &settings(&bucket.url())).await;
    let member = &cluster.members[0];
    fail_store(member, &bucket).await;
    change_settings(member, "--retain-entries=8");
    // Without the hold, a trim would come before the third snapshot point.
    until("there are snapshot points", || async {
        append_numbers(&member.client(), 20).await;
        if member.metric("synod_snapshot_points") >= 3 {
            Ok(())
        } else {
            Err(member.metric("synod_first_index"))
        }
    })
    .await;
    let state = backup_until(member, "it reports the failure", |s| {
        s.problem.is_some() && s.hold() == TrimHold::Behind
    })
    .await;
    assert_eq!((state.problem.unwrap().field.as_str(), member.metric("synod_backup_failing")), ("url", 1));
    // An invalid file is not taken for the wish to remove the backup.
    configure(member, &json!({"interval": "soon"}));
    backup_until(member, "it reports the file", |s| s.problem.as_ref().is_some_and(|p| p.field == "config"))
        .await;
    assert_eq!(member.status().await.trim_through, 0);
    configure(member, &Value::Null);
    append_until_trimmed(member, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: backup"]
async fn appends_continue_in_bounded_memory_while_the_store_hangs() {
    let silent = std::net::TcpListener::bind(free_address()).unwrap();
    let credentials = servers::credentials("synod-secret-key");
    let location = json!({
        "url": "s3://backups", "endpoint": format!("http://{}", silent.local_addr().unwrap()),
        "credentialsDir": credentials.path(),
    });
    let mut cluster = start(1, &json!({"location": location})).await;
    let member = &mut cluster.members[0];
    for _ in 0..300 {
        member.client().append(vec![b'x'; 1_000_000]).await.unwrap();
    }
    assert!(member.peak_memory() < 200 << 20, "{} bytes", member.peak_memory());
    let state = backup_until(member, "it reports the failure", |state| state.problem.is_some()).await;
    assert!(state.problem.unwrap().message.contains("does not respond") && state.lag_ms > 0);
    assert_eq!(member.terminate(), Some(0));
}

/// A member on a small disk whose log is trimmed to 2 MB, and whose store has failed.
async fn start_on_small_disk(mounts: &Mounts, bucket: &Bucket, backup: &Value) -> Cluster {
    let cluster = Cluster::start_with(1, |member| {
        prepare(member, backup);
        member.extra.push("--disk-reserve=16MiB".to_owned());
        member.data_dir = mounts.mount_tmpfs(&member.data_dir, 160);
    })
    .await;
    cluster.form().await;
    change_settings(&cluster.members[0], "--retain-bytes=2MB");
    append_numbers(&cluster.members[0].client(), 2).await;
    fail_store(&cluster.members[0], bucket).await;
    cluster
}

/// Appends 250 kB; returns false if the disk is full.
async fn append_large(member: &Member) -> bool {
    match member.client().append(vec![b'x'; 250_000]).await {
        Err(AppendError::NotAppended(error)) if error.reason == Reason::DiskFull => false,
        outcome => outcome.map(|_| true).unwrap(),
    }
}

async fn accepts_appends_again(member: &Member) {
    until("appends are accepted", || async {
        append_large(member).await.then_some(()).ok_or(member.log_tail())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: backup"]
async fn a_full_disk_empties_when_the_store_returns_and_the_archive_has_no_gap() {
    let (mounts, bucket) = (Mounts::new(), Bucket::new());
    let cluster = start_on_small_disk(&mounts, &bucket, &settings(&bucket.url())).await;
    let member = &cluster.members[0];
    while append_large(member).await {}
    // A seal may have dropped expired entries meanwhile; the archive gets them from the slots.
    assert_eq!(member.status().await.trim_through, 0);
    backup_until(member, "it names the archive", |state| state.hold() == TrimHold::Behind).await;
    bucket.recover();
    accepts_appends_again(member).await;
    flush(member).await;
    assert_eq!(
        run_json(&["admin", "backup", "verify", &bucket.url()])["archive"]["restorable"][0]["first_index"],
        1
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: backup"]
async fn skip_releases_the_hold_on_a_full_disk_and_the_gap_stays_visible() {
    let (mounts, bucket) = (Mounts::new(), Bucket::new());
    let mut backup = settings(&bucket.url());
    let cluster = start_on_small_disk(&mounts, &bucket, &backup).await;
    let member = &cluster.members[0];
    while append_large(member).await {}
    backup["whenBehind"] = "Skip".into();
    configure(member, &backup);
    accepts_appends_again(member).await;
    // Twice the disk: the hold returns whenever there is space, and is released whenever the disk is low.
    for _ in 0..1_300 {
        accepts_appends_again(member).await;
    }
    bucket.recover();
    let last = member.client().append("last").await.unwrap().last_index;
    let is_complete = |state: &BackupState| {
        state.hold() == TrimHold::Current
            && state
                .archive
                .as_ref()
                .is_some_and(|archive| archive.ranges.last().is_some_and(|r| r.last_index == last))
    };
    let ranges =
        backup_until(member, "the archive has a new base", is_complete).await.archive.unwrap().ranges;
    assert_eq!((ranges.len(), ranges[0].last_index, member.metric("synod_backup_gaps")), (2, 2, 1));
    assert!(
        String::from_utf8_lossy(&command(&["admin", "backup", "verify", &bucket.url()]).stdout)
            .contains("there is a gap")
    );
    assert_eq!(restore(&bucket.url(), &[]).await.members[0].status().await.last_index, last);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: backup"]
async fn a_follower_uploads_if_only_the_leader_cannot() {
    let bucket = Bucket::new();
    let mut backup = settings(&bucket.url());
    let cluster = start(3, &backup).await;
    let leader = cluster.leader().await;
    backup["location"]["keysDir"] = "/nowhere".into();
    configure(&cluster.members[leader], &backup);
    backup_until(&cluster.members[leader], "the leader fails", |state| state.problem.is_some()).await;
    change_settings(&cluster.members[leader], "--retain-entries=1");
    append_numbers(&cluster.members[leader].client(), 1).await;
    until("there is a snapshot point", || async {
        (cluster.members[leader].metric("synod_snapshot_points") > 0).then_some(()).ok_or(())
    })
    .await;
    let last = append_numbers(&cluster.members[leader].client(), 5).await;
    archived(&cluster.members[(leader + 1) % 3], last).await;
    append_until_trimmed(&cluster.members[leader], 1).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: backup"]
async fn verification_repairs_a_damaged_object_and_reports_a_gap() {
    let bucket = Bucket::new();
    let mut backup = settings(&bucket.url());
    let cluster = start(1, &backup).await;
    let member = &cluster.members[0];
    append_numbers(&member.client(), 3).await;
    flush(member).await;
    let first = bucket.objects("slots").remove(0);
    let intact = std::fs::read(&first).unwrap();
    std::fs::write(&first, &intact[..intact.len() / 2]).unwrap();
    run_failing(&["admin", "backup", "verify", &bucket.url()]);
    (backup["maintenanceInterval"], backup["verifyInterval"]) = ("1s".into(), "1s".into());
    configure(member, &backup);
    let state = backup_until(member, "it has verified", |state| state.verification.is_some()).await;
    assert_eq!((state.verification.unwrap().error.as_str(), std::fs::read(&first).unwrap()), ("", intact));

    let stranger = first.with_file_name(
        "00000000000000900000-900000-3-4000000000000000-900000000-0-0000000000000000-0000000000000000-small",
    );
    std::fs::write(&stranger, "").unwrap();
    let has_failed =
        |state: &BackupState| state.verification.as_ref().is_some_and(|last| last.error.contains("899999"));
    backup_until(member, "it reports the gap", has_failed).await;
    assert_eq!(member.metric("synod_backup_verification_failed"), 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: backup"]
async fn the_leader_merges_and_expires() {
    let bucket = Bucket::new();
    let mut backup = settings(&bucket.url());
    for setting in ["keep", "maintenanceInterval", "verifyInterval"] {
        backup[setting] = "1s".into();
    }
    let mut cluster = start(3, &backup).await;
    let member = &cluster.members[cluster.leader().await];
    change_settings(member, "--retain-entries=40");
    archived(member, append_numbers(&member.client(), 1).await).await;
    until("old objects are gone", || async {
        member.client().append("entry").await.unwrap();
        let first_index =
            &run_json(&["admin", "backup", "list", &bucket.url()])[0]["restorable"][0]["first_index"];
        if first_index.as_u64() > Some(80) { Ok(()) } else { Err(member.log_tail()) }
    })
    .await;
    assert!(bucket.objects("slots").iter().any(|object| text(object).ends_with("-final")));
    backup_until(member, "a follower has verified", |s| {
        s.verification.as_ref().is_some_and(|v| v.error.is_empty())
    })
    .await;
    let last = append_numbers(&member.client(), 1).await;
    cluster.members.iter_mut().for_each(|member| assert_eq!(member.terminate(), Some(0)));
    run_json(&["admin", "backup", "prune", &bucket.url(), "--keep=1s"]);
    assert_eq!(run_json(&["admin", "backup", "verify", &bucket.url()])["replayed_index"], last);
    assert_eq!(restore(&bucket.url(), &[]).await.members[0].status().await.last_index, last);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flush_uploads_again_what_has_vanished_from_the_store() {
    let bucket = tempfile::tempdir().unwrap();
    let archive = bucket.path().join("archive");
    let source = start(1, &settings(text(&archive))).await;
    source.members[0].client().append("entry").await.unwrap();
    flush(&source.members[0]).await;
    std::fs::rename(&archive, bucket.path().join("gone")).unwrap();
    flush(&source.members[0]).await;
    assert_eq!(run_json(&["admin", "backup", "verify", text(&archive)])["replayed_index"], 1);
}

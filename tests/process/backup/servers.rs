//! The whole cycle against two independent S3 servers, which `tests/tools/s3` installs.

use super::*;
use crate::common::ca::Ca;
use crate::common::{append_numbers, free_address};
use std::io::Write;
use std::process::{Child, Command, Stdio};
use tempfile::TempDir;

pub(super) const SECRET: &str = "synod-secret-key";

/// A server with the bucket `backups`.
pub(super) struct Server {
    process: Child,
    pub(super) endpoint: String,
    dir: TempDir,
}

impl Drop for Server {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}

fn program(name: &str) -> Command {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/tools/s3");
    let installed = Command::new(script).arg(name).stderr(Stdio::inherit()).output().unwrap();
    assert!(installed.status.success(), "{name} is missing: what it takes is said above");
    let mut command = Command::new(String::from_utf8(installed.stdout).unwrap().trim());
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command
}

pub(super) fn credentials(secret: &str) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("AWS_ACCESS_KEY_ID"), "synod-access-key\n").unwrap();
    std::fs::write(dir.path().join("AWS_SECRET_ACCESS_KEY"), secret).unwrap();
    dir
}

/// SeaweedFS, which checks signatures, over HTTPS with a CA of its own.
async fn start_seaweedfs() -> Server {
    let (dir, host, mut ca) = (tempfile::tempdir().unwrap(), free_address().ip(), Ca::new("store"));
    ca.address = Some(host);
    ca.write(dir.path(), "s3");
    let keys = json!([{"accessKey": "synod-access-key", "secretKey": SECRET}]);
    let identities =
        json!({"identities": [{"name": "synod", "credentials": keys, "actions": ["Read", "Write", "List"]}]});
    std::fs::write(dir.path().join("s3.json"), identities.to_string()).unwrap();
    let mut command = program("seaweedfs");
    command.args(["server", "-dir=.", &format!("-ip={host}"), "-master.telemetry=false", "-volume.max=50"]);
    command.args([
        "-master.volumeSizeLimitMB=64",
        "-filer.localSocket=filer.sock",
        "-s3.localSocket=s3.sock",
    ]);
    command.args(["-s3", "-s3.config=s3.json", "-s3.cert.file=s3.crt", "-s3.key.file=s3.key"]);
    let server = Server {
        process: command.current_dir(&dir).spawn().unwrap(),
        endpoint: format!("https://{host}:8333"),
        dir,
    };
    until("SeaweedFS listens", || tokio::net::TcpStream::connect((host, 8333))).await;
    let mut shell = program("seaweedfs");
    shell.args(["shell", &format!("-master={host}:9333"), &format!("-filer={host}:8888")]);
    let mut shell = shell.stdin(Stdio::piped()).spawn().unwrap();
    shell.stdin.take().unwrap().write_all(b"s3.bucket.create -name backups\n").unwrap();
    assert!(shell.wait().unwrap().success());
    server
}

/// Exports the archive into the same bucket.
fn export_twice(url: &str, access: &[&str], last: u64) {
    let destination = access.iter().take_while(|word| **word != "--backup-keys-dir");
    let destination = Vec::from_iter(destination.map(|word| word.replace("--backup-", "--to-")));
    let mut arguments =
        [&["admin", "export", "--format=parquet", "--to=s3://backups/lake", "--archive", url], access]
            .concat();
    arguments.extend(destination.iter().map(String::as_str));
    for files in [1, 0] {
        let report = run_json(&arguments);
        assert!(report["files"] == files && report["last_index"] == last, "{report}");
    }
}

/// Backs up a trimmed log with a checkpoint of several parts, encrypted, then restores it. `wrong_secret` is one that the
/// server rejects.
async fn back_up_and_restore(server: &Server, wrong_secret: Option<&str>) {
    let (secrets, keys) = (credentials(wrong_secret.unwrap_or(SECRET)), tempfile::tempdir().unwrap());
    std::fs::write(keys.path().join("first"), "5a".repeat(32)).unwrap();
    let ca = Some(server.dir.path().join("ca.crt")).filter(|ca| ca.exists());
    let location = json!({
        "url": "s3://backups/synod", "name": "prod/shop", "endpoint": server.endpoint, "caFile": ca,
        "credentialsDir": secrets.path(), "keysDir": keys.path(),
    });
    let mut cluster =
        start(3, &json!({"location": location, "interval": "100ms", "maintenanceInterval": "2s"})).await;
    let member = &cluster.members[cluster.leader().await];
    if let Some(wrong) = wrong_secret {
        let problem =
            backup_until(member, "it is denied", |state| state.problem.is_some()).await.problem.unwrap();
        assert!(
            problem.field == "credentials" && problem.message.contains("SignatureDoesNotMatch"),
            "{problem:?}"
        );
        let said = format!("{problem:?} {:?}", member.log_tail());
        assert!(!said.contains(wrong) && !said.contains("synod-access-key"), "{said}");
        std::fs::write(secrets.path().join("AWS_SECRET_ACCESS_KEY"), SECRET).unwrap();
    }
    archived(member, append_numbers(&member.client(), 10).await).await;
    change_settings(member, "--retain-entries=20");
    append_until_trimmed(member, 10).await;
    let last = append_numbers(&member.client(), 10).await;
    member.client().checkpoints().save(last, std::io::Cursor::new(vec![7; 9 << 20])).await.unwrap();
    backup_until(member, "it was verified", |s| s.verification.as_ref().is_some_and(|v| v.error.is_empty()))
        .await;
    // The second stop is that of a member which was restarted, and has deleted its marker.
    cluster.members[0].terminate();
    cluster.members[0].start();
    cluster.members[0].ready().await;
    flush(&cluster.members[0]).await;
    cluster.members[1..].iter_mut().for_each(|member| assert_eq!(member.terminate(), Some(0)));

    let url = "s3://backups/synod/prod/shop";
    let mut access =
        vec!["--backup-endpoint", &server.endpoint, "--backup-credentials-dir", text(secrets.path())];
    access.extend(ca.iter().flat_map(|ca| ["--backup-ca-file", text(ca)]));
    let to = cluster.dir.path().join("to");
    let said = run_failing(&[&["admin", "restore", "--from", url, "--to", text(&to)], &access[..]].concat());
    assert!(said.contains("is encrypted with key \"first\"") && !to.exists(), "{said}");
    access.extend(["--backup-keys-dir", text(keys.path())]);
    let is_stopped =
        || run_json(&[&["admin", "backup", "list", url], &access[..]].concat())[0]["stopped"] == true;
    assert!(!is_stopped());
    assert_eq!(cluster.members[0].terminate(), Some(0));
    assert!(is_stopped());
    assert!(
        run_failing(&[&["admin", "backup", "list", "s3://no-such-bucket"], &access[..]].concat())
            .contains("create the bucket")
    );
    assert_eq!(
        run_json(&[&["admin", "backup", "verify", url], &access[..]].concat())["replayed_index"],
        last
    );
    export_twice(url, &access, last);
    let restored = restore(url, &access).await;
    assert_eq!(restored.members[0].status().await.last_index, last);
    let fetched = restored.members[0].client().checkpoints().fetch(None).await.unwrap();
    assert_eq!(fetched.copy_to(&mut Vec::new()).await.unwrap().length, 9 << 20);
    let early = restore(url, &[&access[..], &["--until-index=10"]].concat()).await;
    assert_eq!(read_all(&early.members[0].client()).await.len(), 10);
}

pub(super) async fn start_gofakes3() -> Server {
    let address = free_address();
    let mut command = program("gofakes3");
    command.args(["-backend=memory", "-initialbucket=backups", &format!("-host={address}")]);
    let (process, dir) = (command.spawn().unwrap(), tempfile::tempdir().unwrap());
    let server = Server { process, endpoint: format!("http://{address}"), dir };
    until("gofakes3 listens", || tokio::net::TcpStream::connect(address)).await;
    server
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: backup"]
async fn gofakes3_holds_a_backup() {
    let server = start_gofakes3().await;
    let address = server.endpoint.strip_prefix("http://").unwrap();
    // Foreign keys, which are no valid paths for the client library.
    for key in ["/notes.txt", "tab%09.txt"] {
        let mut stream = std::net::TcpStream::connect(address).unwrap();
        write!(stream, "PUT /backups/synod/prod/shop/{key} HTTP/1.0\r\nContent-Length: 1\r\n\r\nx").unwrap();
        assert!(std::io::read_to_string(stream).unwrap().contains("200 OK"));
    }
    back_up_and_restore(&server, None).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: backup"]
async fn seaweedfs_holds_a_backup_once_the_credentials_are_right() {
    back_up_and_restore(&start_seaweedfs().await, Some("a-wrong-secret-key")).await;
}

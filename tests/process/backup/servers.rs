//! The whole cycle against two independent S3 servers and Azurite, which `tests/tools` installs.

use super::*;
use crate::common::ca::Ca;
use crate::common::{append_numbers, free_address};
use base64::prelude::{BASE64_STANDARD, Engine};
use ring::hmac;
use std::io::Write;
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use tempfile::TempDir;

pub(super) const SECRET: &str = "synod-secret-key";

/// A server with the bucket `backups`.
pub(super) struct Server {
    process: Child,
    pub(super) address: SocketAddr,
    pub(super) endpoint: String,
    /// `s3` or `az`.
    pub(super) scheme: &'static str,
    dir: TempDir,
}

impl Server {
    /// A directory with credentials that the server accepts.
    pub(super) fn credentials(&self) -> TempDir {
        if self.scheme == "s3" {
            return credentials(SECRET);
        }
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("AZURE_STORAGE_ACCOUNT_NAME"), "synod\n").unwrap();
        std::fs::write(dir.path().join("AZURE_STORAGE_ACCOUNT_KEY"), BASE64_STANDARD.encode(SECRET)).unwrap();
        dir
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}

fn program(name: &str) -> Command {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/tools");
    let script = script.join(if name == "azurite" { name } else { "s3" });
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

/// SeaweedFS, which checks signatures, over HTTP, or over HTTPS with a CA of its own.
pub(super) async fn start_seaweedfs(has_tls: bool) -> Server {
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
    command.args(["-s3", "-s3.config=s3.json"]);
    if has_tls {
        command.args(["-s3.cert.file=s3.crt", "-s3.key.file=s3.key"]);
    }
    let server = Server {
        process: command.current_dir(&dir).spawn().unwrap(),
        address: (host, 8333).into(),
        endpoint: format!("{}://{host}:8333", if has_tls { "https" } else { "http" }),
        scheme: "s3",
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
    let lake = format!("--to={}", url.replace("synod/prod/shop", "lake"));
    let destination = access.iter().take_while(|word| **word != "--backup-keys-dir");
    let destination = Vec::from_iter(destination.map(|word| word.replace("--backup-", "--to-")));
    let mut arguments = [&["admin", "export", "--format=parquet", &lake, "--archive", url], access].concat();
    arguments.extend(destination.iter().map(String::as_str));
    for files in [1, 0] {
        let report = run_json(&arguments);
        assert!(report["files"] == files && report["last_index"] == last, "{report}");
    }
}

/// Backs up a trimmed log with a checkpoint of several parts, encrypted, then restores it. `wrong_secret` is one that the
/// server rejects.
async fn back_up_and_restore(server: &Server, wrong_secret: Option<&str>) {
    let (secrets, keys) =
        (wrong_secret.map_or_else(|| server.credentials(), credentials), tempfile::tempdir().unwrap());
    std::fs::write(keys.path().join("first"), "5a".repeat(32)).unwrap();
    let ca = Some(server.dir.path().join("ca.crt")).filter(|ca| ca.exists());
    let location = json!({
        "url": format!("{}://backups/synod", server.scheme), "name": "prod/shop", "endpoint": server.endpoint, "caFile": ca,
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

    let url = &format!("{}://backups/synod/prod/shop", server.scheme);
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
    let missing = format!("{}://no-such-bucket", server.scheme);
    let said = run_failing(&[&["admin", "backup", "list", &missing], &access[..]].concat());
    assert!(said.contains("create the bucket"), "{said}");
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
    let server = Server { process, address, endpoint: format!("http://{address}"), scheme: "s3", dir };
    until("gofakes3 listens", || tokio::net::TcpStream::connect(address)).await;
    server
}

/// Azurite, which checks signatures, with the account `synod`.
pub(super) async fn start_azurite() -> Server {
    let (address, dir, mut command) = (free_address(), tempfile::tempdir().unwrap(), program("azurite"));
    command.args(["--blobHost", &address.ip().to_string(), "--blobPort", &address.port().to_string()]);
    command.args(["--inMemoryPersistence", "--disableTelemetry", "--silent"]);
    command.env("AZURITE_ACCOUNTS", format!("synod:{}", BASE64_STANDARD.encode(SECRET))).current_dir(&dir);
    let (process, endpoint) = (command.spawn().unwrap(), format!("http://{address}/synod"));
    let server = Server { process, address, endpoint, scheme: "az", dir };
    until("Azurite listens", || tokio::net::TcpStream::connect(address)).await;
    // A request with a shared key, whose eleven standard headers are empty.
    let headers = "x-ms-date:Fri, 01 Jan 2027 00:00:00 GMT\nx-ms-version:2023-11-03\n";
    let signed = format!("PUT\n{}{headers}/synod/synod/backups\nrestype:container", "\n".repeat(11));
    let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, SECRET.as_bytes()), signed.as_bytes());
    let authorization = format!("authorization: SharedKey synod:{}", BASE64_STANDARD.encode(signature));
    let head = format!(
        "PUT /synod/backups?restype=container HTTP/1.0\nhost: {address}\n{headers}{authorization}\n\n"
    );
    let mut stream = std::net::TcpStream::connect(address).unwrap();
    stream.write_all(head.replace('\n', "\r\n").as_bytes()).unwrap();
    let response = std::io::read_to_string(stream).unwrap();
    assert!(response.contains("201 Created"), "{response}");
    server
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: backup"]
async fn azurite_holds_a_backup() {
    back_up_and_restore(&start_azurite().await, None).await;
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
    back_up_and_restore(&start_seaweedfs(true).await, Some("a-wrong-secret-key")).await;
}

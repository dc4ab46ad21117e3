//! The server of the web UI, in `synod dev` and `synod ui`; and the page, in a browser.

use crate::common::{Cluster, binary, command, free_address, stderr, until};
use serde_json::Value;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// A process that serves the UI.
struct Ui {
    process: Child,
    address: String,
    token: String,
}

struct Response {
    status: u16,
    head: String,
    body: String,
}

impl Ui {
    fn start(arguments: &[&str]) -> Ui {
        let mut process = binary().args(arguments).stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(process.stdout.take().unwrap()).lines().map(Result::unwrap);
        let url = lines.find(|line| line.contains("#token=")).expect("it prints an address");
        let (address, token) = url.trim().strip_prefix("http://").unwrap().split_once("/#token=").unwrap();
        Ui { process, address: address.to_owned(), token: token.to_owned() }
    }

    /// `request` is a method and a path.
    fn send(&self, request: &str, host: &str, token: Option<&str>) -> Response {
        let authorization =
            token.map(|token| format!("Authorization: Bearer {token}\r\n")).unwrap_or_default();
        let head = format!("{request} HTTP/1.1\r\nHost: {host}\r\n{authorization}Connection: close\r\n\r\n");
        let (mut stream, mut text) = (TcpStream::connect(&self.address).unwrap(), String::new());
        stream.write_all(head.as_bytes()).unwrap();
        stream.read_to_string(&mut text).unwrap();
        let (head, body) = text.split_once("\r\n\r\n").unwrap();
        let status = head.split(' ').nth(1).unwrap().parse().unwrap();
        Response { status, head: head.to_owned(), body: body.to_owned() }
    }

    fn request(&self, request: &str) -> Response {
        self.send(request, &self.address, Some(&self.token))
    }

    fn get_json(&self, path: &str) -> Value {
        let response = self.request(&format!("GET {path}"));
        assert_eq!(response.status, 200, "{path}: {}", response.body);
        serde_json::from_str(&response.body).unwrap()
    }

    /// Waits until the report of the first member satisfies a condition.
    async fn until_member(&self, what: &str, condition: impl Fn(&Value) -> bool) {
        until(what, || {
            let member = self.get_json("/api/cluster")["members"][0].take();
            std::future::ready(if condition(&member) { Ok(()) } else { Err(member) })
        })
        .await;
    }
}

impl Drop for Ui {
    fn drop(&mut self) {
        let pid = rustix::process::Pid::from_child(&self.process);
        rustix::process::kill_process(pid, rustix::process::Signal::TERM).unwrap();
        self.process.wait().unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn data_needs_the_token_and_a_local_host() {
    let cluster = Cluster::start_formed(1).await;
    cluster.members[0].client().append("secret").await.unwrap();
    let arguments = ["ui", "--socket", cluster.members[0].socket.to_str().unwrap()];
    let (ui, other) = (Ui::start(&arguments), Ui::start(&arguments));
    assert!(ui.address.starts_with("127.0.0.1:") && ui.token.len() == 32);
    let read = "GET /api/members/member/v1/entries";
    let longer = format!("{}0", ui.token);
    for token in [None, Some(""), Some(&ui.token[..31]), Some(&longer), Some(&other.token)] {
        for request in [read, "GET /api/cluster", &format!("{read}?token={}", ui.token)] {
            assert_eq!(ui.send(request, &ui.address, token).status, 401, "{request} {token:?}");
        }
    }
    for host in ["evil.example", "localhost.evil.example:80", "127.0.0.1:80@evil.example", ""] {
        for request in [read, "GET /"] {
            assert_eq!(ui.send(request, host, Some(&ui.token)).status, 403, "{request} {host}");
        }
    }
    for host in [&ui.address, "localhost:8080", "[::1]:1", "localhost"] {
        assert!(ui.send(read, host, Some(&ui.token)).body.contains("secret"), "{host}");
    }
    for request in ["GET /", "GET /entries", "GET /assets/app.js", read, "OPTIONS /api/cluster", "GET /none"]
    {
        let Response { head, body, .. } = ui.send(request, &ui.address, None);
        for header in
            ["default-src 'none'; script-src 'self';", "frame-ancestors 'none'", "nosniff", "no-store"]
        {
            assert!(head.contains(header), "{request}: {head}");
        }
        assert!(!head.contains("unsafe") && !head.contains("access-control"), "{request}: {head}");
        assert!(!body.contains(&ui.token), "{request}");
    }
    // A file that is not embedded would break the page only in a browser.
    for file in std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../ui/page")).unwrap() {
        let name = file.unwrap().file_name().into_string().unwrap();
        let is_served = ui.send(&format!("GET /assets/{name}"), &ui.address, None).status == 200;
        assert_eq!(is_served, name != "index.html" && name != "vendor", "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn synod_ui_changes_nothing_and_has_no_faults() {
    let cluster = Cluster::start_formed(1).await;
    let member = &cluster.members[0];
    let metrics = format!("--metrics={}", member.health);
    let ui = Ui::start(&["ui", "--socket", member.socket.to_str().unwrap(), &metrics]);
    for method in ["POST", "PUT", "PATCH", "DELETE"] {
        for path in ["entries", "queues", "queues/q/jobs", "consumers", "schedules", "locks", "machines"] {
            let status = ui.request(&format!("{method} /api/members/member/v1/{path}")).status;
            assert_eq!(status, 405, "{method} {path}");
        }
    }
    for request in [
        "PUT /api/members/member/v1/consumers/c",
        "POST /api/members/member/v1/queues/q/claim",
        "POST /api/members/member/v1/queues/q/cancel?indexes=1",
        "POST /api/members/member/v1/queues/q/retry?indexes=1",
        "POST /api/members/member/v1/queues/q/update?paused=true",
        "POST /api/members/member/v1/machines/update?clear_stops=true",
        "POST /api/members/member/faults/kill",
        "GET /api/members/member/v1/checkpoints",
        "GET /api/members/member/v1/entries/../checkpoints",
        "GET /api/members/other/v1/entries",
    ] {
        let Response { status, body, .. } = ui.request(request);
        // A member's own 404 has a reason.
        assert!(status == 404 && !body.contains("reason"), "{request}: {body}");
    }
    assert_eq!(ui.get_json("/api/members/member/v1/consumers")["consumers"], Value::Array(Vec::new()));
    ui.until_member("it has a status and metrics", |member| {
        assert!(member["faults"].is_null(), "{member}");
        member["status"]["role"] == "leader" && member["metrics"]["synod_first_index"] == 1.0
    })
    .await;

    let missing = command(&["ui", "--socket", "/none/synod.sock"]);
    assert!(stderr(&missing).contains("there is no socket"), "{}", stderr(&missing));
}

#[tokio::test(flavor = "multi_thread")]
async fn dev_injects_faults_and_a_paused_member_does_not_block_the_report() {
    let ui = Ui::start(&["dev", "--replicas", "1"]);
    let inject = |fault: &str| ui.request(&format!("POST /api/members/dev-0/faults/{fault}")).status;
    assert_eq!(ui.send("POST /api/members/dev-0/faults/kill", &ui.address, None).status, 401);
    assert_eq!(ui.request("GET /api/members/dev-0/faults/kill").status, 405);
    for path in ["entries", "queues/q/cancel", "queues/q/retry", "queues/q/update"] {
        assert_eq!(ui.send(&format!("POST /api/members/dev-0/v1/{path}"), &ui.address, None).status, 401);
    }
    assert!(ui.request("POST /api/members/dev-0/v1/queues/q/cancel?indexes=1").body.contains("NOT_FOUND"));
    assert!(ui.request("POST /api/members/dev-0/v1/queues/q/claim").body.contains("no such path"));
    assert_eq!((inject("restore"), inject("start")), (404, 409));
    ui.until_member("it has metrics", |member| member["metrics"]["synod_first_index"] == 1.0).await;
    assert_eq!(inject("pause"), 204);
    ui.until_member("its status is pending", |member| member["pending_ms"].is_u64()).await;
    assert_eq!(inject("kill"), 204);
    ui.until_member("it is down", |member| {
        member["faults"]["process"] == "stopped" && member["error"].is_string()
    })
    .await;
    assert_eq!(inject("start"), 204);
    ui.until_member("it has restarted", |member| member["status"]["incarnation"] == 2).await;
}

#[test]
fn synod_ui_reads_a_remote_log_with_the_users_token() {
    let (dir, address) = (tempfile::tempdir().unwrap(), free_address());
    let dir = dir.path().display();
    let _dev = Ui::start(&[
        "dev",
        "--replicas=1",
        &format!("--dir={dir}"),
        &format!("--listen={address}"),
        "--auth",
    ]);
    let ui = Ui::start(&[
        "ui",
        &format!("--endpoint=https://{address}"),
        &format!("--token-file={dir}/access/token"),
        &format!("--ca-file={dir}/access/ca.crt"),
    ]);
    assert_eq!(ui.get_json("/api/members/member/v1/tail")["last_index"], 0);
}

/// Runs a file of ui/tests.
fn run_in_browser(file: &str, variables: &[(&str, &str)]) {
    let mut node = Command::new("node");
    node.envs(variables.iter().copied());
    node.arg(Path::new("../../ui/tests").join(file)).env("SYNOD", env!("CARGO_BIN_EXE_synod"));
    assert!(node.status().expect("the tests need Node").success());
}

#[test]
#[ignore = "suite: ui"]
fn page_works_in_a_browser() {
    run_in_browser("browser.mjs", &[]);
}

#[test]
#[ignore = "suite: ui"]
fn buttons_act_only_on_what_the_user_saw() {
    run_in_browser("buttons.mjs", &[]);
}

#[test]
#[ignore = "suite: ui"]
fn buttons_work_in_another_time_zone() {
    run_in_browser("buttons.mjs", &[("SYNOD_UI_ZONE", "Asia/Kathmandu")]);
}

#[test]
#[ignore = "suite: ui"]
fn page_shows_what_is_true() {
    run_in_browser("truth.mjs", &[]);
}

#[test]
#[ignore = "suite: ui"]
fn page_respects_grants_and_kubernetes_permissions() {
    run_in_browser("access.mjs", &[]);
}

#[test]
#[ignore = "suite: ui"]
fn lists_come_first_and_answer_quickly() {
    run_in_browser("layout.mjs", &[]);
}

#[test]
#[ignore = "suite: ui"]
fn page_works_with_a_large_log() {
    run_in_browser("large.mjs", &[]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: ui"]
async fn page_shows_machines_and_their_replicas() {
    let (cluster, name) = (Cluster::start_formed(3).await, "<img src=x onerror=alert(1)>bank");
    let _replicas = crate::machine_commands::diverge(&cluster, name).await;
    let socket = cluster.members[0].socket.to_str().unwrap();
    run_in_browser("machines.mjs", &[("SYNOD_SOCKET", socket), ("MACHINE", name)]);
}

#[test]
#[ignore = "suite: ui"]
fn vendored_files_are_those_of_the_package() {
    let output = Command::new("../../ui/update-vendor").arg("--check").output().unwrap();
    assert!(output.status.success(), "{}", stderr(&output));
}

//! Stock HTTP clients with their retries on, at a member that stays up (docs: reference/api.md, "With curl").
//!
//! Each client is a program in `retrying/`. It takes a URL and a token, reads an entry and perhaps a key from each line, and
//! prints the last status of that append.

use super::{Program, folder, install_library};
use crate::common::{Cluster, free_address, free_loopback_ports, read_all, until};
use futures::future::join_all;
use rustix::process::Signal;
use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

/// The timeout of a request during an outage, and the length of the outage. A client must retry to outlast it.
const SHORT_TIMEOUT: Duration = Duration::from_secs(1);
const OUTAGE: Duration = Duration::from_secs(4);

/// A cluster of three whose members have loopback ports.
struct Setup {
    cluster: Cluster,
    ports: Vec<u16>,
    tools: PathBuf,
}

/// The clients of one member, by name.
struct Clients {
    programs: Vec<(&'static str, Program)>,
    _nginx: Child,
}

impl Setup {
    async fn start() -> Setup {
        let tools = install_library("retrying/install", &[]).await;
        let mut ports = Vec::new();
        let cluster = Cluster::start_with(3, |member| {
            let port = free_loopback_ports();
            member.extra.push(format!("--loopback-port={port}"));
            ports.push(port);
        })
        .await;
        cluster.form().await;
        Setup { cluster, ports, tools }
    }

    async fn clients(&self, member: usize, timeout: Duration) -> Clients {
        let token = format!("{}.token", self.cluster.members[member].socket.display());
        let token = std::fs::read_to_string(token).unwrap();
        let own = format!("127.0.0.1:{}", self.ports[member]);
        let (nginx, proxy) = start_nginx(&self.tools, self.cluster.dir.path(), &own).await;
        let start = |command: &mut Command, address: &str| {
            let url = format!("http://{address}/v1/entries?timeout_ms={}", timeout.as_millis());
            Program::start(command.arg(url).arg(token.trim()))
        };
        let (curl, script) = (folder().join("retrying/with_curl"), folder().join("retrying/with_urllib3.py"));
        let programs = vec![
            ("curl", start(&mut Command::new(&curl), &own)),
            ("urllib3", start(Command::new(self.tools.join("env/bin/python")).arg(script), &own)),
            ("retryablehttp", start(&mut Command::new(self.tools.join("retryablehttp")), &own)),
            ("nginx", start(&mut Command::new(&curl), &proxy)),
        ];
        Clients { programs, _nginx: nginx }
    }

    /// Checks that the log has each entry once if its status is 200, and otherwise at most once.
    async fn check_log(&self, member: usize, statuses: &[(String, String)]) {
        let log = read_all(&self.cluster.members[member].client()).await;
        for (entry, status) in statuses {
            let copies = log.iter().filter(|stored| *stored == entry).count();
            assert!(copies == 1 || copies == 0 && status != "200", "{entry} got {status}: {copies} copies");
        }
    }
}

/// Starts nginx with its default rules for retries, and returns its address. The member is listed twice, or nginx would have no
/// next server to pass a request to.
async fn start_nginx(tools: &Path, dir: &Path, member: &str) -> (Child, String) {
    let address = free_address().to_string();
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let temporary = temporary.map(|kind| format!("{kind}_temp_path {kind};")).join(" ");
    let configuration = format!(
        "daemon off; master_process off; pid nginx.pid; events {{}}
         http {{
             access_log off; {temporary}
             upstream member {{ server {member}; server {member}; }}
             server {{ listen {address}; location / {{ proxy_pass http://member; }} }}
         }}"
    );
    std::fs::write(dir.join("nginx.conf"), configuration).unwrap();
    let mut nginx = Command::new(tools.join("nginx"));
    nginx.args(["-e", "stderr", "-c", "nginx.conf", "-p"]).arg(dir).kill_on_drop(true);
    let nginx = nginx.spawn().unwrap();
    until("nginx listens", || TcpStream::connect(&address)).await;
    (nginx, address)
}

impl Clients {
    /// Lets all clients append at once. Returns each entry with its status.
    async fn append(&mut self, label: &str, has_key: bool) -> Vec<(String, String)> {
        join_all(self.programs.iter_mut().map(|(name, program)| async move {
            let entry = format!("{name}-{label}");
            let status = program.query(&format!("{entry} {}", if has_key { &entry } else { "" })).await;
            (entry, status)
        }))
        .await
    }
}

fn assert_all_succeeded(statuses: &[(String, String)]) {
    assert_eq!(statuses.iter().find(|(_, status)| status != "200"), None);
}

/// The leader crashes, stops gracefully, or goes silent with its connections open, so that it loses what it is sent.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: interop"]
async fn failovers_fail_no_append() {
    let mut setup = Setup::start().await;
    for (round, signal) in [Signal::KILL, Signal::TERM, Signal::STOP].repeat(2).into_iter().enumerate() {
        let leader = setup.cluster.leader().await;
        let own = (leader + 1) % 3;
        let mut clients = setup.clients(own, Duration::from_secs(30)).await;
        let (mut statuses, rounds_done) = (Vec::new(), Cell::new(0));
        let appends = async {
            while rounds_done.get() < 30 {
                statuses.extend(clients.append(&format!("{round}-{}", rounds_done.get()), false).await);
                rounds_done.set(rounds_done.get() + 1);
            }
        };
        let fault = async {
            while rounds_done.get() < 5 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            setup.cluster.members[leader].signal(signal);
        };
        tokio::join!(appends, fault);
        assert_all_succeeded(&statuses);
        setup.check_log(own, &statuses).await;
        // The member has retried by itself, so the clients had no reason to.
        let metrics = setup.cluster.members[own].metrics();
        let is_count =
            |line: &&str| line.starts_with("synod_requests_total") && line.contains("POST /v1/entries");
        let counts = Vec::from_iter(metrics.lines().filter(is_count).filter(|line| !line.ends_with(" 0")));
        assert!(matches!(counts[..], [only] if only.contains("\"OK\"")), "{counts:?}");
        setup.cluster.members[leader].kill();
        setup.cluster.members[leader].start();
        setup.cluster.members[leader].ready().await;
    }
}

/// The leader proposes each append, and cannot learn its outcome before the timeout. It is chosen when the quorum returns.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: interop"]
async fn a_lost_quorum_duplicates_no_append() {
    let setup = Setup::start().await;
    for has_key in [false, true] {
        let leader = setup.cluster.leader().await;
        let others = [1, 2].map(|offset| &setup.cluster.members[(leader + offset) % 3]);
        let mut clients = setup.clients(leader, SHORT_TIMEOUT).await;
        // Each program has started once it has responded.
        assert_all_succeeded(&clients.append(&format!("before-{has_key}"), true).await);
        others.iter().for_each(|member| member.pause());
        let outage = async {
            tokio::time::sleep(OUTAGE).await;
            others.iter().for_each(|member| member.signal(Signal::CONT));
        };
        let label = format!("during-{has_key}");
        let (statuses, ()) = tokio::join!(clients.append(&label, has_key), outage);
        if has_key {
            assert_all_succeeded(&statuses);
        } else {
            // An append that arrives after the leader has stepped down is never proposed, so its client may repeat it.
            assert!(statuses.iter().all(|(_, status)| status == "424" || status == "200"), "{statuses:?}");
            assert!(statuses.iter().any(|(_, status)| status == "424"), "{statuses:?}");
        }
        assert_all_succeeded(&clients.append(&format!("after-{has_key}"), true).await);
        setup.check_log(leader, &statuses).await;
    }
}

//! A cluster with TLS and default settings, whose members each have a network namespace and find each other by DNS.

use super::router::{self, CLIENT_HOST, Router};
use crate::common::ca::Ca;
use crate::common::{Cluster, binary, until};
use crate::torture::syncs::SyncFaults;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};
use synod_client::Client;
use synod_proto::v1::{Role, StatusResponse};
use tokio::process::{Child, Command};

const PEER_PORT: u16 = 7400;
const CLIENT_PORT: u16 = 7403;
/// Time limit for progress, unless a test has its own: several times what it takes.
const DEADLINE: Duration = Duration::from_secs(90);
/// Short enough to see every leadership, since a leader needs an election timeout to give up.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A member that does not respond in this time counts as down.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// The program under test, as an absolute path, because entering a mount namespace changes the working directory.
fn program() -> PathBuf {
    std::fs::canonicalize(binary().get_program()).expect("the program under test exists")
}

/// A leader, and its fencing epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Leadership {
    pub(super) member: usize,
    pub(super) epoch: u64,
}

pub(super) struct Testbed {
    /// Member `i` runs on host `i`.
    pub(super) cluster: Cluster,
    pub(super) router: Router,
    /// Controls the syncs of all members.
    pub(super) syncs: SyncFaults,
    /// Time limit of each wait.
    pub(super) deadline: Duration,
    /// `target/network/TEST`, which keeps the members' output and the history after a failure.
    pub(super) dir: PathBuf,
}

impl Testbed {
    pub(super) async fn start(voters: usize) -> Testbed {
        Testbed::start_with_spares(voters, 0).await
    }

    /// Also starts `spares` members that are not in the cluster.
    pub(super) async fn start_with_spares(voters: usize, spares: usize) -> Testbed {
        let dir = create_test_dir();
        let (router, syncs) = (Router::start(&dir), SyncFaults::new(&dir));
        let peers: Vec<_> = (0..voters + spares).map(|host| format!("n{host}.test:{PEER_PORT}")).collect();
        std::fs::write(dir.join("peers"), peers.join("\n")).unwrap();
        let (mut ca, mut hosts) = (Ca::new("network"), 0..);
        let mut cluster = Cluster::start_with(voters + spares, |member| {
            let host = hosts.next().unwrap();
            ca.address = Some(router::address(host).into());
            ca.write(&dir, &member.name);
            member.program = Some(program());
            member.wrapper = [router.wrapper(host), syncs.wrapper.clone()].concat();
            member.peer = SocketAddr::from((Ipv4Addr::UNSPECIFIED, PEER_PORT));
            member.peers_file = dir.join("peers");
            member.log_file = Some(dir.join(format!("{}.log", member.name)));
            member.extra = vec![
                format!("--advertise={}", peers[host]),
                format!("--tls-dir={}", dir.display()),
                format!("--zone={}", member.name),
                format!("--client-listen=0.0.0.0:{CLIENT_PORT}"),
                // Remote clients need no token. All ports still use TLS.
                "--insecure".to_owned(),
                "--log=info".to_owned(),
            ];
        })
        .await;
        let spares = cluster.members.split_off(voters);
        cluster.form().await;
        cluster.members.extend(spares);
        Testbed { cluster, router, syncs, deadline: DEADLINE, dir }
    }

    /// A client at a member's socket, whose requests outlast the deadline.
    pub(super) fn client(&self, member: usize) -> Client {
        self.cluster.members[member].client().timeout(self.deadline)
    }

    /// Starts a proxy on the clients' host, which prefers one member. Returns it with a client at its socket.
    pub(super) async fn start_proxy(&self, preferred: usize) -> (Child, Client) {
        let socket = self.cluster.dir.path().join("proxy.sock");
        let endpoint = |host| format!("https://{}:{CLIENT_PORT}", router::address(host));
        let endpoints: Vec<_> = (0..self.cluster.members.len()).map(endpoint).collect();
        let wrapper = self.router.wrapper(CLIENT_HOST);
        let mut command = Command::new(&wrapper[0]);
        command.args(&wrapper[1..]).arg(program()).args(["proxy", "--log=error"]);
        command.arg("--socket").arg(&socket).arg("--endpoint").arg(endpoints.join(","));
        command.arg("--ca-file").arg(self.dir.join("ca.crt"));
        command.arg("--zone").arg(&self.cluster.members[preferred].name);
        let proxy = command.stdin(Stdio::null()).kill_on_drop(true).spawn().unwrap();
        until("the proxy listens", || tokio::net::UnixStream::connect(&socket)).await;
        (proxy, Client::connect(socket).unwrap().timeout(self.deadline))
    }

    /// Kills a member, and starts it again without waiting for it.
    pub(super) fn restart(&mut self, member: usize) {
        self.cluster.members[member].kill();
        self.cluster.members[member].start();
    }

    /// The status of a member, unless it is down.
    pub(super) async fn status(&self, member: usize) -> Option<StatusResponse> {
        let client = self.cluster.members[member].client();
        // The SDK would retry a refused connection until the timeout, and so slow down every poll.
        tokio::net::UnixStream::connect(&self.cluster.members[member].socket).await.ok()?;
        synod_client::wire::status(&client.timeout(STATUS_TIMEOUT)).await.ok()
    }

    async fn statuses(&self) -> Vec<Option<StatusResponse>> {
        futures::future::join_all((0..self.cluster.members.len()).map(|member| self.status(member))).await
    }

    /// The newest leadership that a member claims. A deposed leader may not know of its successor yet.
    pub(super) async fn leadership(&self) -> Option<Leadership> {
        let mut claims = Vec::new();
        for (member, status) in self.statuses().await.into_iter().enumerate() {
            if let Some(status) = status.filter(|status| status.role() == Role::Leader) {
                claims.push(Leadership { member, epoch: status.fencing_epoch });
            }
        }
        claims.into_iter().max_by_key(|leadership| leadership.epoch)
    }

    pub(super) async fn leader(&self) -> usize {
        self.wait_for("a member leads", async || self.leadership().await.ok_or("none leads")).await.member
    }

    /// The leader of three voters, and then the followers.
    pub(super) async fn roles(&self) -> [usize; 3] {
        let leader = self.leader().await;
        [leader, (leader + 1) % 3, (leader + 2) % 3]
    }

    /// Waits until a condition holds. After the deadline, panics with the last observation and each member's state.
    pub(super) async fn wait_for<T, E: std::fmt::Debug>(
        &self,
        what: &str,
        mut check: impl AsyncFnMut() -> Result<T, E>,
    ) -> T {
        let began = Instant::now();
        loop {
            match check().await {
                Ok(value) => {
                    eprintln!("{what}: after {:.1?}", began.elapsed());
                    return value;
                }
                Err(seen) if began.elapsed() > self.deadline => {
                    panic!("not within {:?}: {what}: {seen:?}\n{}", self.deadline, self.describe().await)
                }
                Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }

    async fn describe(&self) -> String {
        let mut lines = Vec::new();
        for (member, status) in self.statuses().await.into_iter().enumerate() {
            let Some(status) = status else {
                lines.push(format!("n{member}: down"));
                continue;
            };
            let (role, epoch, index) = (status.role(), status.fencing_epoch, status.last_index);
            lines.push(format!("n{member}: {role:?}, epoch {epoch}, last index {index} {}", status.reason));
        }
        format!("{}\nThe members' output is in {}", lines.join("\n"), self.dir.display())
    }
}

/// Creates an empty directory with the name of the running test.
fn create_test_dir() -> PathBuf {
    let thread = std::thread::current();
    let test = thread.name().unwrap().rsplit("::").next().unwrap();
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/network").join(test);
    if dir.exists() {
        std::fs::remove_dir_all(&dir).unwrap();
    }
    std::fs::create_dir_all(&dir).unwrap();
    dir.canonicalize().unwrap()
}

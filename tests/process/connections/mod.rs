//! Hostile and idle connections, and a shortage of descriptors.

mod local;
mod non_reader;
mod resets;

use crate::common::ca::Ca;
use crate::common::long_timeout;
use crate::common::{Cluster, Member, free_address, until};
use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit, setrlimit};
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use synod_client::wire::channel;
use synod_proto::v1::log_client::LogClient;
use synod_proto::v1::{Consistency, ReadRequest, Sequential, consistency};
use tempfile::NamedTempFile;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};
use tokio::task::JoinHandle;

/// The first bytes of an HTTP/2 client: its preface and empty settings.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
/// Silent connections opened per second.
const FLOOD_RATE: u32 = 205;
/// Silent connections to one port: more than any port accepts.
const FLOOD_CONNECTIONS: usize = 1_500;
/// Largest number of silent connections to one port that are open at the same time.
const MAX_DESCRIPTORS: usize = 4_000;

/// Raises this process's limit of open files to the hard limit.
fn raise_descriptor_limit() {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();
}

/// Opens silent connections at a fixed rate and keeps them open.
struct Flood {
    opened: Arc<AtomicUsize>,
    task: JoinHandle<()>,
}

impl Flood {
    fn start(address: SocketAddr) -> Flood {
        let opened = Arc::new(AtomicUsize::new(0));
        let count = opened.clone();
        let task = tokio::spawn(async move {
            let mut held = VecDeque::new();
            let mut next = tokio::time::interval(Duration::from_secs(1) / FLOOD_RATE);
            loop {
                next.tick().await;
                // A connection that the member does not accept in time counts as well, because
                // others wait behind it.
                let dialling = TcpStream::connect(address);
                let Ok(Ok(mut stream)) = tokio::time::timeout(Duration::from_secs(1), dialling).await else {
                    continue;
                };
                if count.fetch_add(1, Ordering::Relaxed).is_multiple_of(2) {
                    drop(stream.write_all(PREFACE).await);
                }
                held.push_back(stream);
                if held.len() > MAX_DESCRIPTORS {
                    held.pop_front();
                }
            }
        });
        Flood { opened, task }
    }

    async fn wait_until_open(&self, count: usize) {
        until("silent connections are held", || async {
            let opened = self.opened.load(Ordering::Relaxed);
            if opened >= count { Ok(()) } else { Err(opened) }
        })
        .await;
    }
}

impl Drop for Flood {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// A restarted member can connect although there are more silent connections than its peers accept.
async fn a_restarted_member_gets_in(cluster: &mut Cluster) {
    raise_descriptor_limit();
    let floods: Vec<Flood> = cluster.members.iter().map(|member| Flood::start(member.peer)).collect();
    for flood in &floods {
        flood.wait_until_open(FLOOD_CONNECTIONS).await;
    }
    let leader = cluster.leader().await;
    cluster.members[leader].kill();
    cluster.members[leader].start();
    for member in &cluster.members {
        member.ready().await;
        let entries = vec![member.name.clone().into()];
        member.client().append_with(entries, long_timeout()).await.unwrap();
    }
    // An append needs no connection between two followers, so that one may come later.
    for member in &cluster.members {
        until("the member is connected to all peers", || async {
            let status = member.status().await;
            let mut peers = status.peers.iter().filter(|peer| peer.member != status.member);
            if peers.all(|peer| peer.connected) { Ok(()) } else { Err(status.peers) }
        })
        .await;
    }
    assert!(floods.iter().all(|flood| flood.opened.load(Ordering::Relaxed) > FLOOD_CONNECTIONS));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn silent_connections_do_not_block_peers() {
    let mut cluster = Cluster::start_formed(3).await;
    a_restarted_member_gets_in(&mut cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn silent_connections_do_not_block_peers_with_tls() {
    let ca = Ca::new("aaaa");
    let dir = tempfile::tempdir().unwrap();
    let prepare = |member: &mut Member| {
        let dir = dir.path().join(&member.name);
        ca.write(&dir, &member.name);
        member.extra = vec![format!("--tls-dir={}", dir.display())];
    };
    let mut cluster = Cluster::start_with(3, prepare).await;
    cluster.form().await;
    a_restarted_member_gets_in(&mut cluster).await;
}

/// Resolves when the member has closed the connection.
async fn wait_until_closed(mut stream: impl AsyncReadExt + Unpin) {
    let mut bytes = [0; 1_024];
    loop {
        match stream.read(&mut bytes).await {
            Ok(0) | Err(_) => return,
            Ok(_) => {}
        }
    }
}

/// Silent connections are closed on every port and socket, while other clients are served.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn silent_connections_are_closed() {
    raise_descriptor_limit();
    let admin = free_address();
    let prepare = |member: &mut Member| member.extra = vec![format!("--admin-listen={admin}")];
    let cluster = Cluster::start_with(1, prepare).await;
    cluster.form().await;
    let member = &cluster.members[0];
    let mut held = tokio::task::JoinSet::new();
    for address in [member.peer, member.health, admin] {
        for number in 0..FLOOD_CONNECTIONS {
            let mut stream = TcpStream::connect(address).await.unwrap();
            if number.is_multiple_of(2) {
                drop(stream.write_all(PREFACE).await);
            }
            held.spawn(wait_until_closed(stream));
        }
    }
    for path in [member.socket.clone(), member.data_dir.join("admin.sock")] {
        for _ in 0..FLOOD_CONNECTIONS {
            held.spawn(wait_until_closed(UnixStream::connect(&path).await.unwrap()));
        }
    }
    member.client().append("beside them").await.unwrap();
    synod_client::wire::status(&synod_client::Client::connect(member.data_dir.join("admin.sock")).unwrap())
        .await
        .unwrap();
    assert_eq!(member.metric("synod_is_leader"), 1);
    tokio::time::timeout(crate::common::TIMEOUT, held.join_all()).await.unwrap();
}

/// A member, and the file with its output.
async fn with_log_file() -> (Cluster, NamedTempFile) {
    let output = NamedTempFile::new().unwrap();
    let cluster = Cluster::start_with(1, |member| member.log_file = Some(output.path().to_owned())).await;
    cluster.form().await;
    (cluster, output)
}

/// Stops a member with SIGTERM: no request that it has received delays it.
fn assert_stops_promptly(member: &mut Member, output: &NamedTempFile) {
    assert_eq!(member.terminate(), Some(0));
    let output = std::fs::read_to_string(output.path()).unwrap();
    assert!(!output.contains("did not finish in time"), "{output}");
}

fn descriptor_limit_wrapper(limit: &str) -> Vec<String> {
    ["sh", "-c", &format!("ulimit {limit} && exec \"$@\""), "sh"].map(str::to_owned).to_vec()
}

/// With 256 descriptors and 300 idle connections to the health port, the log can still open its next segment.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn idle_connections_leave_the_disk_its_descriptors() {
    let output = NamedTempFile::new().unwrap();
    let prepare = |member: &mut Member| {
        member.wrapper = descriptor_limit_wrapper("-n 256");
        member.log_file = Some(output.path().to_owned());
    };
    let mut cluster = Cluster::start_with(1, prepare).await;
    cluster.form().await;
    let member = &mut cluster.members[0];
    let mut idle = Vec::new();
    for _ in 0..300 {
        idle.push(TcpStream::connect(member.health).await.unwrap());
    }
    let client = member.client();
    for number in 0..70 {
        client.append_with(vec![vec![number; 1 << 20].into()], long_timeout()).await.unwrap();
    }
    assert_eq!(member.metric("synod_last_index"), 70);
    assert_eq!(member.metric("synod_open_files_limit"), 256);
    assert_eq!(member.metric("synod_descriptor_waits_total"), 0);
    assert!(!member.has_ended(), "{:?}", member.log_tail());
    let resident = member.peak_memory() >> 20;
    println!("300 idle connections, 70 appends of 1 MiB: at most {resident} MiB resident");
    assert!((1..=256).contains(&resident), "{resident} MiB");
}

/// The soft limit of open files is raised to the hard limit.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn the_limit_of_open_files_is_raised() {
    let output = NamedTempFile::new().unwrap();
    let prepare = |member: &mut Member| {
        member.wrapper = descriptor_limit_wrapper("-S -n 100");
        member.log_file = Some(output.path().to_owned());
    };
    let cluster = Cluster::start_with(1, prepare).await;
    cluster.form().await;
    let hard = getrlimit(Resource::Nofile).maximum.unwrap_or(i64::MAX as u64);
    assert_eq!(cluster.members[0].metric("synod_open_files_limit"), hard);
}

/// There is no descriptor for the next segment: the member waits for one, logs this, and continues.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_segment_waits_for_a_descriptor() {
    let (mut cluster, output) = with_log_file().await;
    let member = &mut cluster.members[0];
    let client = member.client();
    client.append("the client is connected").await.unwrap();
    let process = Pid::from_raw(i32::try_from(member.process()).unwrap()).unwrap();
    let few = Rlimit { current: Some(4), maximum: getrlimit(Resource::Nofile).maximum };
    let before = prlimit(Some(process), Resource::Nofile, few).unwrap();
    let appending = tokio::spawn(async move {
        for number in 0..70 {
            client.append_with(vec![vec![number; 1 << 20].into()], long_timeout()).await.unwrap();
        }
    });
    until("the member says that it waits", || async {
        let text = std::fs::read_to_string(output.path()).unwrap();
        if text.contains("no descriptor is left") && text.contains("segment") { Ok(()) } else { Err(text) }
    })
    .await;
    assert!(!appending.is_finished());
    prlimit(Some(process), Resource::Nofile, before).unwrap();
    appending.await.unwrap();
    assert!(!member.has_ended(), "{:?}", member.log_tail());
    assert!(member.metric("synod_descriptor_waits_total") > 0);
}

/// The number of reads that wait for a read point is limited, and further ones are rejected. When the waiting
/// ones end, reads work again.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn reads_that_wait() {
    let cluster = Cluster::start_formed(1).await;
    let member = &cluster.members[0];
    member.client().append("an entry").await.unwrap();
    let connect = || LogClient::new(channel(&member.socket).unwrap());
    let waits = ReadRequest {
        from: 1,
        consistency: Some(Consistency {
            kind: Some(consistency::Kind::Sequential(Sequential { at_least: 1_000_000 })),
        }),
        ..ReadRequest::default()
    };
    let mut waiting = tokio::task::JoinSet::new();
    // The limit counts the reads of all connections. All reads up to it wait.
    let other = connect();
    for log in [connect(), connect(), other.clone()].into_iter().cycle().take(1_100) {
        let mut log = log.clone();
        let waits = waits.clone();
        waiting.spawn(async move { log.read(waits).await.map(drop) });
    }
    let rejected = match waiting.join_next().await {
        Some(Ok(Err(status))) => status,
        ended => panic!("one more is refused: {ended:?}"),
    };
    assert!(rejected.message().contains("1024 reads are already in flight"), "{rejected}");
    drop(waiting);
    let request = ReadRequest { from: 1, ..ReadRequest::default() };
    let page =
        until("reads go on", || async { other.clone().read(request.clone()).await }).await.into_inner();
    assert_eq!((page.entries.len(), page.next, page.last_index), (1, 2, 1));
    let last = ReadRequest { reverse: true, limit: 2, ..ReadRequest::default() };
    let last = other.clone().read(last).await.unwrap().into_inner();
    assert_eq!(last.entries.iter().map(|entry| entry.index).collect::<Vec<_>>(), [1]);
}

/// docs: reference/reliability.md, fault 55: a listener accepts connections again after an error.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_listener_outlives_a_failed_accept() {
    let (cluster, output) = with_log_file().await;
    let member = &cluster.members[0];
    let process = Pid::from_raw(i32::try_from(member.process()).unwrap()).unwrap();
    let none = Rlimit { current: Some(0), maximum: getrlimit(Resource::Nofile).maximum };
    let before = prlimit(Some(process), Resource::Nofile, none).unwrap();
    let _waiting = std::os::unix::net::UnixStream::connect(&member.socket).unwrap();
    until("an accept fails", || async {
        let text = std::fs::read_to_string(output.path()).unwrap();
        if text.contains("could not be accepted") { Ok(()) } else { Err(text) }
    })
    .await;
    prlimit(Some(process), Resource::Nofile, before).unwrap();
    member.client().append_with(vec!["entry".into()], long_timeout()).await.unwrap();
}

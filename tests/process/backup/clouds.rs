//! Backup, tiering, verification and restore in stores that have the habits of a cloud.

use super::cloud_proxy::{Habits, start_proxy};
use super::servers::{Server, start_azurite, start_gofakes3, start_seaweedfs};
use super::standby::{reach, request};
use super::tiering::{await_evicted, tiered_log};
use super::*;
use crate::common::append_numbers;
use crate::history::read;
use std::io::{BufRead, BufReader, BufWriter, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};
use synod_proto::admin::v1::{
    ArchiveLocation, InspectArchiveRequest, RestoreMode, RestorePhase, RestoreRequest,
};
use tempfile::TempDir;

/// A server behind the proxy.
struct Cloud {
    server: Server,
    endpoint: String,
    url: String,
    secrets: TempDir,
    habits: Arc<Habits>,
}

impl Cloud {
    fn new(server: Server) -> Cloud {
        let (proxy, habits) = start_proxy(server.address);
        let endpoint = server.endpoint.replace(&server.address.to_string(), &proxy.to_string());
        let (url, secrets) = (format!("{}://backups/synod", server.scheme), server.credentials());
        Cloud { server, endpoint, url, secrets, habits }
    }

    fn settings(&self) -> Value {
        let location =
            json!({"url": self.url, "endpoint": self.endpoint, "credentialsDir": self.secrets.path()});
        json!({"location": location, "interval": "100ms"})
    }

    fn options(&self) -> [&str; 4] {
        ["--backup-endpoint", &self.endpoint, "--backup-credentials-dir", text(self.secrets.path())]
    }

    fn request(&self, mode: RestoreMode) -> RestoreRequest {
        let location = ArchiveLocation {
            url: self.url.clone(),
            endpoint: self.endpoint.clone(),
            credentials_dir: text(self.secrets.path()).to_owned(),
            ..ArchiveLocation::default()
        };
        RestoreRequest { location: Some(location), ..request(&self.url, mode) }
    }

    /// Leaves the archive of a stopped log with ten entries, and returns the log.
    async fn archive_small_log(&self) -> Cluster {
        let mut source = start(1, &self.settings()).await;
        append_numbers(&source.members[0].client(), 10).await;
        flush(&source.members[0]).await;
        assert_eq!(source.members[0].terminate(), Some(0));
        source
    }
}

async fn survives_the_habits_of_a_cloud(server: Server) {
    let cloud = Cloud::new(server);
    let habits = &cloud.habits;
    habits.has_bursts.store(true, SeqCst);
    habits.stall_next("PUT ");
    let (mut source, entries) = tiered_log("0", |member| prepare(member, &cloud.settings())).await;
    await_evicted(&source.members[0], 2).await;
    assert!(read(&source.members[0].client(), None).await == entries);
    assert_eq!(source.members[0].terminate(), Some(0));
    let last = entries.last().unwrap().0;

    habits.reject_for(Duration::from_secs(5));
    let verified = run_json(&[&["admin", "backup", "verify", &cloud.url], &cloud.options()[..]].concat());
    assert_eq!(verified["replayed_index"], last);

    habits.stall_next("/history/0");
    let by_command = restore(&cloud.url, &cloud.options()).await;
    assert!(read(&by_command.members[0].client(), None).await == entries);

    habits.stall_next("/history/0");
    let by_operator = Cluster::start_uninitialized(1).await;
    let (member, order) = (&by_operator.members[0], cloud.request(RestoreMode::Copy));
    let stalled = reach(member, &order, RestorePhase::Restoring, 0).await;
    assert!(stalled.problem.is_none(), "{stalled:?}");
    let done = reach(member, &order, RestorePhase::Done, last).await;
    assert!(done.bytes_total > 0 && done.bytes_done == done.bytes_total, "{done:?}");
    member.ready().await;
    assert!(read(&member.client(), None).await == entries);
    assert!(habits.stalled.load(SeqCst) == 3 && habits.rejected.load(SeqCst) > 3);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: backup"]
async fn azurite_survives_the_habits_of_a_cloud() {
    survives_the_habits_of_a_cloud(start_azurite().await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: backup"]
async fn gofakes3_survives_the_habits_of_a_cloud() {
    survives_the_habits_of_a_cloud(start_gofakes3().await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: backup"]
async fn seaweedfs_survives_the_habits_of_a_cloud() {
    survives_the_habits_of_a_cloud(start_seaweedfs(false).await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: backup"]
async fn flush_outlasts_a_burst_until_its_timeout() {
    let cloud = Cloud::new(start_gofakes3().await);
    let source = start(1, &cloud.settings()).await;
    let member = &source.members[0];
    cloud.habits.reject_for(Duration::from_secs(4));
    append_numbers(&member.client(), 10).await;
    flush(member).await;
    let verified = run_json(&[&["admin", "backup", "verify", &cloud.url], &cloud.options()[..]].concat());
    assert_eq!(verified["replayed_index"], 10);

    cloud.habits.reject_for(Duration::from_secs(600));
    let said =
        run_failing(&["admin", "backup", "flush", "--timeout", "10s", "--data-dir", text(&member.data_dir)]);
    assert!(said.contains("still retried") && said.contains("503"), "{said}");
}

/// The figure in docs/reference/backup.md comes from here.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: backup"]
async fn idle_standby_makes_few_requests() {
    const SECONDS: u64 = 270;
    let cloud = Cloud::new(start_gofakes3().await);
    let source = start(1, &cloud.settings()).await;
    append_numbers(&source.members[0].client(), 10).await;
    flush(&source.members[0]).await;
    // A proxy of its own counts the requests of the standby alone.
    let (proxy, counts) = start_proxy(cloud.server.address);
    let mut order = cloud.request(RestoreMode::Standby);
    order.location.as_mut().unwrap().endpoint = format!("http://{proxy}");
    let standby = Cluster::start_uninitialized(1).await;
    reach(&standby.members[0], &order, RestorePhase::Following, 10).await;
    tokio::time::sleep(Duration::from_secs(30)).await;
    let before = counts.served.load(SeqCst);
    // The operator repeats its request at every reconcile.
    for _ in 0..SECONDS / 5 {
        tokio::time::sleep(Duration::from_secs(5)).await;
        service(&standby.members[0]).restore(order.clone()).await.unwrap();
    }
    let daily = (counts.served.load(SeqCst) - before) * 86_400 / SECONDS;
    println!("an idle standby makes {daily} requests a day");
    assert!(daily <= 35_000);
    append_numbers(&source.members[0].client(), 1).await;
    reach(&standby.members[0], &order, RestorePhase::Following, 11).await;
}

/// Stores the parts of a checkpoint that no snapshot names. A restore must list them, and need not download them.
fn add_objects(cloud: &Cloud, log: &Cluster, count: usize) {
    let connection = TcpStream::connect(cloud.server.address).unwrap();
    let responses = BufReader::new(connection.try_clone().unwrap()).lines();
    let is_status = |line: &String| line.starts_with("HTTP/");
    let stored = std::thread::spawn(move || {
        responses.map(Result::unwrap).filter(is_status).take(count).all(|status| status.contains("200"))
    });
    let (mut requests, digest, length) = (BufWriter::new(connection), "ab".repeat(32), 1_u64 << 44);
    for part in 0..count {
        let key = format!("synod/{}/checkpoints/{:020}-{digest}-{length}-{part}", log.cluster_id, 5);
        write!(requests, "PUT /backups/{key} HTTP/1.1\r\nHost: store\r\nContent-Length: 1\r\n\r\nx").unwrap();
    }
    requests.flush().unwrap();
    assert!(stored.join().unwrap());
}

/// Asks as the operator does: first for a listing, and then for the restore, each until it is done.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: archive"]
async fn operator_restores_a_million_objects() {
    const OBJECTS: usize = 1_000_000;
    let cloud = Cloud::new(start_gofakes3().await);
    add_objects(&cloud, &cloud.archive_small_log().await, OBJECTS);
    cloud.habits.has_bursts.store(true, SeqCst);
    let (target, began) = (Cluster::start_uninitialized(1).await, Instant::now());
    let (member, order) = (&target.members[0], cloud.request(RestoreMode::Copy));
    let pause = || tokio::time::sleep(Duration::from_secs(5));

    let mut progress = std::collections::BTreeSet::new();
    let archives = loop {
        let mut request = tonic::Request::new(InspectArchiveRequest { location: order.location.clone() });
        request.set_timeout(Duration::from_secs(20));
        let response = service(member).inspect_archive(request).await.unwrap().into_inner();
        let Some(problem) = response.problem else { break response.archives };
        assert_eq!(problem.reason, "Listing", "{problem:?}");
        progress.insert(problem.message);
        pause().await;
    };
    assert!(archives[0].objects > OBJECTS as u64 && progress.len() > 5, "{archives:?} {progress:?}");
    println!("listed after {:.0?}, and reported such as: {:?}", began.elapsed(), progress.last());

    cloud.habits.stall_next("continuation-token");
    loop {
        let state = service(member).restore(order.clone()).await.unwrap().into_inner().restore.unwrap();
        assert!(state.problem.is_none(), "{state:?}");
        if state.phase() == RestorePhase::Done {
            break;
        }
        pause().await;
    }
    member.ready().await;
    assert_eq!(read_all(&member.client()).await.len(), 10);
    let [pages, rejected] = [&cloud.habits.pages, &cloud.habits.rejected].map(|count| count.load(SeqCst));
    let memory = member.peak_memory();
    println!(
        "restored after {:.0?}: {pages} pages, {rejected} rejected requests, peak memory {memory}",
        began.elapsed()
    );
}

//! This build continues a cleanly stopped log of the baseline release that uses every feature
//! (docs: design/compatibility.md, "Upgrade tests").
//!
//! `record-stopped` lists the content.

use super::fixture::{record, run};
use crate::common::{Cluster, Member, binary, free_address};
use prost::Message;
use std::net::SocketAddr;
use std::process::Command;
use synod_proto::v1::log_client::LogClient;
use synod_proto::v1::queues_client::QueuesClient;
use synod_proto::v1::{Acknowledgement, AppendRequest, ClaimRequest};

/// The length of the header of a gRPC message.
const FRAME_HEADER_BYTES: usize = 5;
const CLUSTER_ID: &str = "00000000-0000-4000-8000-000000000002";

/// Returns the recorded members, with new credentials. `client_port` is that of the first one.
fn recorded_cluster(client_port: SocketAddr) -> Cluster {
    let dir = record("record-stopped");
    std::fs::create_dir(dir.path().join("access")).unwrap();
    synod_cli::write_credentials(&dir.path().join("access"), client_port.ip(), 3).unwrap();
    let mut members = Vec::from(["dev-0", "dev-1", "dev-2"].map(|name| Member::new(dir.path(), name)));
    let peers: String = members.iter().map(|member| format!("{}\n", member.peer)).collect();
    std::fs::write(&members[0].peers_file, peers).unwrap();
    for (member, port) in members.iter_mut().zip([client_port, free_address(), free_address()]) {
        // The log has recorded the relative URL of its bucket.
        member.wrapper = vec!["env".into(), "-C".into(), dir.path().display().to_string()];
        let options = [
            "--backup=archive",
            "--backup-keys-dir=keys",
            "--tls-dir=access",
            "--access-file=access/access.json",
        ];
        member.extra = options.map(String::from).into();
        member.extra.push(format!("--client-listen={port}"));
        member.log_file = Some(member.data_dir.with_extension("log"));
    }
    Cluster { members, dir, cluster_id: CLUSTER_ID.parse().unwrap() }
}

/// Starts all members with this build, and waits until they are ready.
async fn start(cluster: &mut Cluster) {
    for member in &mut cluster.members {
        member.start();
    }
    for member in &cluster.members {
        assert_eq!(member.ready().await.cluster_id, cluster.cluster_id.as_bytes()[..]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: upgrade"]
async fn continues_a_stopped_log_with_every_feature() {
    let client_port = free_address();
    let mut cluster = recorded_cluster(client_port);
    start(&mut cluster).await;
    let (dir, leader) = (cluster.dir.path(), &cluster.members[cluster.leader().await]);
    let mut dump = Command::new(super::file("dump-stopped"));
    dump.arg(binary().get_program()).arg(&leader.name).arg(format!("https://{client_port}"));
    assert_eq!(run(dump.current_dir(dir)), std::fs::read_to_string(dir.join("state.txt")).unwrap());

    // Clients continue with what they hold: a session, and the receipt of a job.
    let channel = synod_client::wire::channel(&leader.socket).unwrap();
    let mut log = LogClient::new(channel.clone());
    let frame = std::fs::read(dir.join("session-append")).unwrap();
    let retry = AppendRequest::decode(&frame[FRAME_HEADER_BYTES..]).unwrap();
    assert!(log.append(retry).await.unwrap().into_inner().duplicate);
    let receipts = vec![std::fs::read_to_string(dir.join("receipt")).unwrap().trim().to_owned()];
    let ack = Some(Acknowledgement { queue: "leased".into(), receipts, keep_leases: false });
    log.append(AppendRequest { entries: vec!["result".into()], ack, ..Default::default() }).await.unwrap();
    let claim = ClaimRequest { queues: vec!["leased".into()], ..Default::default() };
    let mut jobs = QueuesClient::new(channel).claim(claim).await.unwrap().into_inner().jobs;
    assert_eq!(jobs.remove(0).entry.unwrap().payload, "blocked");

    // Conditions find what each tier has.
    let client = leader.client();
    for name in ["order:tiered", "order:sealed", "order:recent"] {
        let stream = client.stream(name);
        assert!(crate::streams::conflict(stream.append("again", 0).await) > 0);
        stream.append("next", stream.load().await.unwrap().1).await.unwrap();
    }
    for member in &mut cluster.members {
        assert_eq!(member.terminate(), Some(0));
        run(binary().args(["admin", "fsck"]).arg(&member.data_dir));
    }
}

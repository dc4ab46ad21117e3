//! Who may read from the peer port (docs: reference/remote-access.md, "Who is trusted").

use crate::common::{Cluster, Member, id, stderr, until};
use std::io::Cursor;
use synod_proto::peer::v1::peer_disk_client::PeerDiskClient;
use synod_proto::peer::v1::peer_files_client::PeerFilesClient;
use synod_proto::peer::v1::read_file_request::File;
use synod_proto::peer::v1::{Between, HoldCheckpointRequest, ReadDiskRequest, ReadFileRequest};
use synod_proto::v1::Checkpoint;
use tonic::Code;
use tonic::transport::Endpoint;

#[tokio::test(flavor = "multi_thread")]
async fn removed_member_is_denied_by_every_data_service() {
    let cluster = Cluster::start_formed(3).await;
    let leader = cluster.leader().await;
    let [server, member, removed] = [0, 1, 2].map(|n| &cluster.members[(leader + n) % 3]);
    let (member, removed) = (member.status().await.member, removed.status().await.member);
    let output = server.admin(&["remove", "--member", &id(removed)]);
    assert!(output.status.success(), "{}", stderr(&output));
    server.client().append("after the removal").await.unwrap();
    let saved = server.client().checkpoints().save(1, Cursor::new(b"state".to_vec())).await.unwrap();
    let checkpoint =
        Some(Checkpoint { index: 1, length: saved.length, digest: saved.digest.to_vec().into() });
    let status = server.status().await;
    let channel = Endpoint::from_shared(format!("http://{}", server.peer)).unwrap().connect().await.unwrap();
    let codes = async |from: u64| {
        let between = Some(Between {
            cluster_id: status.cluster_id.clone(),
            from,
            to: status.member,
            ..Between::default()
        });
        let mut checkpoints = PeerFilesClient::new(channel.clone());
        let read = ReadFileRequest {
            between: between.clone(),
            file: checkpoint.clone().map(File::Checkpoint),
            last_bytes: saved.length,
        };
        let hold = HoldCheckpointRequest {
            name: "default".into(),
            between: between.clone(),
            checkpoint: checkpoint.clone(),
        };
        let disk = PeerDiskClient::new(channel.clone()).read(ReadDiskRequest { between, from: 1 }).await;
        let results = [
            checkpoints.read(read).await.map(drop),
            checkpoints.hold_checkpoint(hold).await.map(drop),
            disk.map(drop),
        ];
        results.map(|result| result.map_or_else(|status| status.code(), |()| Code::Ok))
    };
    assert_eq!(codes(removed).await, [Code::PermissionDenied; 3]);
    assert_eq!(
        codes(member).await,
        [Code::Ok, Code::Ok, Code::FailedPrecondition],
        "no disk is served under a leader"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn plaintext_peer_port_off_loopback_needs_insecure() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::new(dir.path(), "open");
    member.peer = "0.0.0.0:0".parse().unwrap();
    member.log_file = Some(dir.path().join("output"));
    member.start();
    until("the start fails", || std::future::ready(member.has_ended().then_some(()).ok_or("it runs"))).await;
    let output = std::fs::read_to_string(dir.path().join("output")).unwrap();
    assert!(output.contains("the peer port would be open") && output.contains("--insecure"), "{output}");
    member.extra.push("--insecure".into());
    member.start();
    member.status().await;
}

//! Mutual TLS between members and on the admin port (docs: design/operator-rules.md, "TLS").

mod renewal;

use crate::common::ca::Ca;
use crate::common::{Cluster, free_address, id, stderr, until};
use synod_proto::admin::v1::RenewRequest;
use synod_proto::admin::v1::admin_client::AdminClient;
use synod_proto::peer::v1::peer_files_client::PeerFilesClient;
use synod_proto::peer::v1::read_file_request::File;
use synod_proto::peer::v1::{Between, ReadFileRequest};
use synod_proto::v1::{Checkpoint, StatusRequest};
use tonic::Code;
use tonic::transport::Endpoint;

async fn enable_tls(cluster: &mut Cluster, authorities: &[&Ca]) -> Vec<std::net::SocketAddr> {
    let mut addresses = Vec::new();
    for (number, member) in cluster.members.iter_mut().enumerate() {
        let dir = cluster.dir.path().join(format!("tls-{number}"));
        authorities[number].write(&dir, &member.name);
        let admin = free_address();
        member.kill();
        member.extra = vec![format!("--tls-dir={}", dir.display()), format!("--admin-listen={admin}")];
        member.start();
        member.status().await;
        addresses.push(admin);
    }
    addresses
}

async fn admin_status(ca: &Ca, address: std::net::SocketAddr, role: &str) -> Result<(), String> {
    let endpoint = Endpoint::from_shared(format!("https://{address}")).unwrap();
    let endpoint = endpoint.tls_config(ca.client(role)).unwrap();
    let channel = endpoint.connect().await.map_err(|error| error.to_string())?;
    let mut admin = AdminClient::new(channel);
    let response = admin.status(StatusRequest {}).await;
    response.map(drop).map_err(|status| status.to_string())?;
    // Every request passes the same check; this one passes it and is rejected for another reason.
    let rejected = admin.renew(RenewRequest { member: 1, ..RenewRequest::default() }).await.unwrap_err();
    assert!(rejected.message().contains("CONFLICT/DISK"), "{rejected}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn members_trust_their_own_cluster_only() {
    let mut cluster = Cluster::start_uninitialized(3).await;
    let (ours, theirs) = (Ca::new("aaaa"), Ca::new("bbbb"));
    // The third member has a certificate of another cluster.
    let addresses = enable_tls(&mut cluster, &[&ours, &ours, &theirs]).await;
    cluster.initialize().await;
    // It never reaches an agreement with its peers, and gets nothing from them.
    let stranger = cluster.members[2].status().await;
    assert!(stranger.peers.iter().all(|peer| !peer.connected), "{stranger:?}");

    // Who may use the admin port.
    admin_status(&ours, addresses[0], "operator").await.unwrap();
    let rejected = admin_status(&ours, addresses[0], "member/n1").await.unwrap_err();
    assert!(rejected.contains("operator only"), "{rejected}");
    assert!(admin_status(&theirs, addresses[0], "operator").await.is_err());

    // With the right certificate it becomes a member, also if its files are named as in a Secret of the type kubernetes.io/tls.
    std::fs::remove_file(cluster.dir.path().join("tls-2/n2.crt")).unwrap();
    ours.write(&cluster.dir.path().join("tls-2"), "tls");
    cluster.members[2].kill();
    cluster.members[2].start();
    for member in &cluster.members {
        member.ready().await;
    }
    let appended = cluster.members[2].client().append("secret").await.unwrap();
    assert_eq!(appended.first_index, 1);
}

/// docs: reference/reliability.md, fault 44: an address that leads to another cluster's member, without TLS.
#[tokio::test(flavor = "multi_thread")]
async fn an_address_of_another_cluster() {
    let one = Cluster::start_formed(1).await;
    let mut two = Cluster::start_formed(1).await;
    let peers = format!("{}\n{}\n", one.members[0].peer, two.members[0].peer);
    std::fs::write(two.dir.path().join("peers"), peers).unwrap();
    two.add().await;
    until("the new member is connected to its own kind", || async {
        match synod_client::wire::status(&two.members[1].client()).await {
            Ok(_) => Ok(()),
            Err(error) => Err(error),
        }
    })
    .await;
    let before = id(two.members[0].status().await.member);
    two.members[0].client().append("two").await.unwrap();
    one.members[0].client().append("one").await.unwrap();
    let status = one.members[0].status().await;
    assert!(status.peers.iter().all(|peer| id(peer.member) != before), "{status:?}");
    let output = one.members[0].admin(&["renew", "--member", &before]);
    assert!(stderr(&output).contains("belongs to member"), "{}", stderr(&output));
}

/// Checkpoints are transferred between members over the same mutual TLS, and only between members.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn checkpoints_are_for_members() {
    let mut cluster = Cluster::start_uninitialized(2).await;
    let ca = Ca::new("1");
    enable_tls(&mut cluster, &[&ca, &ca]).await;
    cluster.initialize().await;
    for member in &cluster.members {
        member.ready().await;
    }
    let client = cluster.members[0].client();
    client.append("one").await.unwrap();
    // With two members, both form the quorum: the other one has pulled the state when this returns.
    let state = vec![7; 3 << 20];
    let saved = client.checkpoints().save(1, std::io::Cursor::new(state.clone())).await.unwrap();
    let mut copy = Vec::new();
    let other = cluster.members[1].client().checkpoints();
    other.fetch_newest().await.unwrap().unwrap().copy_to(&mut copy).await.unwrap();
    assert!(copy == state);
    let status = cluster.members[0].status().await;
    let request = ReadFileRequest {
        between: Some(Between {
            cluster_id: status.cluster_id,
            from: 1,
            to: status.member,
            namespace: String::new(),
        }),
        file: Some(File::Checkpoint(Checkpoint {
            index: 1,
            length: saved.length,
            digest: saved.digest.to_vec().into(),
        })),
        last_bytes: saved.length,
    };
    for (role, let_in) in [("member/n1", true), ("operator", false)] {
        let address = format!("https://{}", cluster.members[0].peer);
        let endpoint = Endpoint::from_shared(address).unwrap().tls_config(ca.client(role)).unwrap();
        let mut peer = PeerFilesClient::new(endpoint.connect().await.unwrap());
        match peer.read(request.clone()).await {
            Ok(chunks) => {
                let (mut chunks, mut received) = (chunks.into_inner(), Vec::new());
                while let Some(chunk) = chunks.message().await.unwrap() {
                    received.extend_from_slice(&chunk.bytes);
                }
                assert!(let_in && received == state, "{role}");
            }
            Err(status) => assert!(!let_in && status.code() == Code::PermissionDenied, "{role}: {status}"),
        }
        // Addressed to another member, as after a pod address was reused.
        let mut elsewhere = request.clone();
        elsewhere.between.as_mut().unwrap().to = 7;
        assert!(peer.read(elsewhere).await.is_err());
    }
}

//! Checkpoints belong to their name, and names to their grant.

use super::permissions::{body_text, send};
use super::*;
use crate::common::mounts::{Mounts, free_bytes};
use crate::common::{append_numbers, command};
use std::io::Cursor;
use synod_client::{CheckpointError, Checkpoints};

pub(super) fn client_of(secured: &SecuredCluster, subject: &str) -> Client {
    secured.write(subject, &secured.token(subject));
    secured.write("client-ca.crt", &secured.ca.pem);
    let endpoint = synod_client::Endpoint::new(format!("https://{}", secured.ports[0]));
    Client::connect_to(endpoint.token_file(secured.path(subject)).ca_file(secured.path("client-ca.crt")))
        .unwrap()
        .timeout(TIMEOUT)
}

pub(super) async fn save(checkpoints: &Checkpoints, index: u64, state: &str) -> Result<(), ErrorKind> {
    match checkpoints.save(index, Cursor::new(state)).await {
        Ok(_) => Ok(()),
        Err(CheckpointError::Request(error)) => Err(error.kind()),
        Err(error) => panic!("{error}"),
    }
}

#[tokio::test]
#[ignore = "suite: process"]
async fn each_grant_has_its_own_checkpoints() {
    let mut small = grant("b", &ALL);
    small["quota"] = json!({"rowsPercent": 2});
    let secured = SecuredCluster::start(3, &[grant("a", &ALL), small]).await;
    let (a, b, member) = (client_of(&secured, "a"), client_of(&secured, "b"), &secured.cluster.members[0]);
    append_numbers(&a, 10).await;
    save(&a.checkpoints(), 10, "of a").await.unwrap();
    assert!(b.checkpoints().fetch_newest().await.unwrap().is_none());
    save(&b.checkpoints(), 0, "of b").await.unwrap();
    assert_eq!(
        save(&b.checkpoints().named("b/second"), 0, "").await,
        Err(Reason::TooMany.of(Resource::Checkpoint))
    );
    let foreign = b.checkpoints().named("a/default");
    let denials = [
        save(&foreign, 10, "of b").await.unwrap_err(),
        foreign.fetch(None).await.unwrap_err().kind(),
        foreign.list().await.unwrap_err().kind(),
        foreign.delete().await.unwrap_err().kind(),
    ];
    assert_eq!(denials, [Reason::PermissionDenied.into(); 4]);
    for (client, names) in [(&b, &["b/default"][..]), (&member.client(), &["a/default", "b/default"])] {
        let listed = client.checkpoints().list_all().await.unwrap();
        assert_eq!(listed.iter().map(|listed| &listed.name).collect::<Vec<_>>(), names);
    }
    let http = async |method, path| send(secured.channel(), Some(&secured.token("a")), method, path).await;
    assert_eq!(body_text(http("GET", "/v1/checkpoints/newest").await).await, "of a");
    assert_eq!(http("PUT", "/v1/checkpoints/0?name=a/http").await.status(), 200);
    assert!(body_text(http("GET", "/v1/checkpoints?all=true").await).await.contains("a/http"));
    assert_eq!(http("DELETE", "/v1/checkpoints?name=a/http").await.status(), 200);

    // Once no other name protects the first entries, they are trimmed, and only their owner is told of a checkpoint.
    assert!(
        command(&["checkpoint", "delete", "b/default", "--socket", member.socket.to_str().unwrap()])
            .status
            .success()
    );
    assert!(member.admin(&["settings", "--retain-entries", "1"]).status.success());
    let newest = until("the log is trimmed", || async {
        let index = append_numbers(&a, 2).await;
        save(&a.checkpoints(), index, "of a").await.unwrap();
        if member.status().await.trim_through > 0 { Ok(index) } else { Err(index) }
    })
    .await;
    for (client, hint) in [(&a, Some(newest)), (&b, None)] {
        let error =
            until("the trim is visible", || async { client.subscribe(1).await.err().ok_or(()) }).await;
        assert_eq!((error.kind(), error.checkpoint), (Reason::Compacted.into(), hint));
    }
}

#[tokio::test]
#[ignore = "suite: process"]
async fn the_checkpoints_of_a_grant_take_only_its_share_of_the_disk() {
    let mounts = Mounts::new();
    let secured = SecuredCluster::start(1, &[grant("a", &ALL), grant("b", &ALL)]).await;
    let disk = mounts.mount_tmpfs(&secured.path("disk"), 4);
    let member = &secured.cluster.members[0];
    std::os::unix::fs::symlink(&disk, member.data_dir.join("checkpoints")).unwrap();
    let (a, b) = (client_of(&secured, "a"), client_of(&secured, "b"));
    let named = |n: usize| a.checkpoints().named(format!("a/{n}"));
    let state = |n: usize| n.to_string().repeat(600_000);
    for n in 0..3 {
        save(&named(n), 0, &state(n)).await.unwrap();
    }
    assert_eq!(save(&named(3), 0, &state(3)).await, Err(Reason::DiskFull.into()));
    let streamed = named(3).save_stream(0, state(3).as_bytes()).await;
    assert!(
        matches!(streamed, Err(CheckpointError::Request(error)) if error.kind() == Reason::DiskFull.into())
    );
    save(&b.checkpoints(), 0, &state(4)).await.unwrap();
    for n in 0..3 {
        named(n).delete().await.unwrap();
    }
    until("the files are removed", || async {
        Some(free_bytes(&disk)).filter(|free| *free > 3 << 20).ok_or(())
    })
    .await;
    save(&named(3), 0, &state(3)).await.unwrap();
    // Eight of them do not fit, and the older ones must not keep the newer ones out.
    for n in 5..9 {
        let index = append_numbers(&a, 1).await;
        until("the checkpoint is saved", || async { save(&named(3), index, &state(n)).await }).await;
    }
}

//! A second process on a copy of a running member's volume (docs: design/recovery.md, "Identity and amnesia").

use crate::common::copy_log;
use crate::common::{Cluster, Member, TIMEOUT, until};
use synod_client::AppendOptions;
use synod_proto::v1::MemberState;

async fn append(member: &Member) {
    let options = AppendOptions { timeout: Some(TIMEOUT), ..AppendOptions::default() };
    member.client().append_with(vec!["entry".into()], options).await.unwrap();
}

/// Returns a cluster, and a member on a copy of the volume of its member 1, which has written more since.
async fn with_copy() -> (Cluster, Member) {
    let mut cluster = Cluster::start_formed(3).await;
    let copy = Member::new(cluster.dir.path(), "copy");
    cluster.members[1].terminate();
    copy_log(&cluster.members[1].data_dir, &copy.data_dir);
    cluster.members[1].start();
    cluster.members[1].ready().await;
    append(&cluster.members[1]).await;
    until("every member is connected to the original", || async {
        for member in &cluster.members {
            let peers = member.status().await.peers;
            if !peers.iter().all(|peer| peer.connected) {
                return Err(peers);
            }
        }
        Ok(())
    })
    .await;
    (cluster, copy)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_copy_is_rejected_and_reported_and_the_original_continues() {
    let (mut cluster, mut copy) = with_copy().await;
    copy.start();
    for member in cluster.members.iter().chain([&copy]) {
        member.status().await;
        until("the member reports the duplicate", || async {
            (member.metric("synod_duplicate_identities_total") > 0).then_some(()).ok_or(&member.name)
        })
        .await;
    }
    let status = copy.status().await;
    assert!(
        status.state() == MemberState::Recovering && status.reason.contains("duplicate identity"),
        "{status:?}"
    );
    // The quorum now needs the original.
    cluster.members[2].kill();
    append(&cluster.members[0]).await;
    append(&cluster.members[1]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_copy_that_was_quarantined_while_the_original_was_down_does_not_keep_it_out() {
    let (mut cluster, mut copy) = with_copy().await;
    cluster.members[1].terminate();
    copy.start();
    until("the copy is quarantined", || async {
        let status = copy.status().await;
        (status.state() == MemberState::Quarantined).then_some(()).ok_or(status.reason)
    })
    .await;
    cluster.members[1].start();
    cluster.members[1].ready().await;
    cluster.members[2].kill();
    append(&cluster.members[1]).await;
}

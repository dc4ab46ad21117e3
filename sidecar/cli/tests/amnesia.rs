//! Volumes that have forgotten acknowledged writes (docs: protocol.md, "Identity and amnesia").

use crate::common::{Cluster, Member, TIMEOUT, copy_log, id, stderr, until};
use synod_client::AppendOptions;
use synod_proto::v1::MemberState;

async fn append(member: &Member) {
    let options = AppendOptions { timeout: Some(TIMEOUT), ..AppendOptions::default() };
    member.client().append_with(vec!["entry".into()], options).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_copy_of_a_sole_voter_is_quarantined_before_it_leads() {
    let mut cluster = Cluster::start_formed(1).await;
    let copy = cluster.dir.path().join("copy");
    let epoch = cluster.members[0].status().await.fencing_epoch;
    cluster.members[0].terminate();
    copy_log(&cluster.members[0].data_dir, &copy);
    cluster.members[0].start();
    cluster.members[0].ready().await;

    let new = cluster.add().await;
    cluster.join(new, 0).await;
    let new_id = id(cluster.members[new].status().await.member);
    for change in
        [&["add-learner", "--member", &new_id, "--name", "n1"][..], &["add-voter", "--member", &new_id]]
    {
        let output = cluster.members[0].admin(change);
        assert!(output.status.success(), "{change:?}: {}", stderr(&output));
    }
    append(&cluster.members[new]).await;

    // The peer cannot lead alone, so no heartbeat reveals the copy.
    cluster.members[0].kill();
    cluster.members[0].data_dir = copy;
    cluster.members[0].start();
    let status = until("the copy is quarantined", || async {
        let status = cluster.members[0].status().await;
        if status.state() == MemberState::Quarantined { Ok(status) } else { Err(status.reason) }
    })
    .await;
    assert_eq!(status.fencing_epoch, epoch);
}

/// Makes every record of a killed member's WAL unreadable. As after a power cut, the unsynced witness does not help.
pub(crate) fn lose_wal_records(member: &Member) {
    let log = member.data_dir.join("log");
    let mut wal = std::fs::read(log.join("wal-0")).unwrap();
    wal[4 << 10..].fill(0);
    std::fs::write(log.join("wal-0"), wal).unwrap();
    std::fs::remove_file(log.join("wal-witness")).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn undecided_members_are_not_ready_and_heal_when_every_voter_is_back() {
    let mut cluster = Cluster::start_formed(3).await;
    // Member 0 is in the quorum of this append, and keeps its disk.
    cluster.members[2].kill();
    append(&cluster.members[0]).await;
    cluster.members.iter_mut().for_each(Member::kill);
    for member in &mut cluster.members[1..] {
        lose_wal_records(member);
        member.start();
    }
    for member in &cluster.members[1..] {
        until("the member waits for the absent voter", || async {
            let status = member.status().await;
            let waits = status.state() == MemberState::Active && status.reason.contains("waits for n0");
            (waits && !status.ready).then_some(()).ok_or(status.reason)
        })
        .await;
        assert_eq!(member.metric("synod_wal_undecided"), 1);
    }
    cluster.members[0].start();
    for member in &cluster.members[1..] {
        assert_eq!(member.ready().await.last_index, 1);
        assert_eq!(member.metric("synod_wal_undecided"), 0);
    }
}

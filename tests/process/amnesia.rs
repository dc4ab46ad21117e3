//! Volumes that have forgotten acknowledged writes (docs: design/recovery.md, "Identity and amnesia").

use crate::common::{Cluster, Member, TIMEOUT, copy_log, free_address, id, read_all, stderr, until};
use crate::read_model::MemoryModel;
use synod_client::{AppendOptions, Query, Reason};
use synod_proto::v1::MemberState;

async fn append(member: &Member) {
    let options = AppendOptions { timeout: Some(TIMEOUT), ..AppendOptions::default() };
    member.client().append_with(vec!["entry".into()], options).await.unwrap();
}

/// Starts a member and makes it a voter, while member 0 leads.
async fn add_voter(cluster: &mut Cluster) -> usize {
    let new = cluster.add().await;
    cluster.join(new, 0).await;
    let (new_id, name) = (id(cluster.members[new].status().await.member), &cluster.members[new].name);
    for change in
        [&["add-learner", "--member", &new_id, "--name", name][..], &["add-voter", "--member", &new_id]]
    {
        let output = cluster.members[0].admin(change);
        assert!(output.status.success(), "{change:?}: {}", stderr(&output));
    }
    new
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

    let new = add_voter(&mut cluster).await;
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

/// Restarts a member at an address that no peer knows, with an empty list of peers.
fn restart_in_isolation(member: &mut Member) {
    member.kill();
    member.peer = free_address();
    member.peers_file = member.data_dir.with_extension("peers");
    std::fs::write(&member.peers_file, "").unwrap();
    member.start();
}

/// Property: a volume that is rolled back to when its member was the only voter, and that runs in isolation, forks the
/// log. When it reconnects, the damage stays at that member.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_fork_of_a_sole_voter_is_quarantined_and_the_majority_continues() {
    let mut cluster = Cluster::start_formed(1).await;
    let copy = cluster.dir.path().join("copy");
    cluster.members[0].terminate();
    copy_log(&cluster.members[0].data_dir, &copy);
    cluster.members[0].start();
    cluster.members[0].ready().await;
    for _ in 0..2 {
        let new = add_voter(&mut cluster).await;
        append(&cluster.members[new]).await;
    }
    cluster.members[0].kill();
    append(&cluster.members[1]).await;

    // The fork overtakes the majority in incarnations, ballots and slots, so that no counter reveals the rollback.
    let (fork, majority) = cluster.members.split_first_mut().unwrap();
    fork.data_dir = copy;
    for _ in 0..10 {
        restart_in_isolation(fork);
        fork.ready().await;
        let client = fork.client();
        for _ in 0..30 {
            client.append("forked").await.unwrap();
        }
    }

    // Running members reread their lists.
    let peers = format!("{}\n{}\n{}\n", fork.peer, majority[0].peer, majority[1].peer);
    for file in [&fork.peers_file, &majority[0].peers_file] {
        std::fs::write(file, &peers).unwrap();
    }
    until("the fork is quarantined", || async {
        for member in majority.iter() {
            assert_eq!(read_all(&member.client()).await, ["entry"; 3], "{}", member.name);
        }
        let state = fork.status().await.state();
        if state == MemberState::Quarantined { Ok(()) } else { Err(state) }
    })
    .await;
    for member in majority.iter() {
        append(member).await;
    }
    for member in majority.iter() {
        assert_eq!(read_all(&member.client()).await, ["entry"; 5], "{}", member.name);
    }

    // Without peers, only its own disk can tell it.
    restart_in_isolation(fork);
    assert_eq!(fork.status().await.state(), MemberState::Quarantined);
}

/// Makes every record of a killed member's WAL unreadable. As after a power cut, the unsynced witness does not help.
fn lose_wal_records(member: &Member) {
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

/// Property: after its volume is restored in place, a log rejects the positions of the entries that it has lost, also when it has
/// grown past them.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_position_ahead_of_restored_volumes_is_rejected() {
    let mut cluster = Cluster::start_formed(1).await;
    let (copy, member) = (cluster.dir.path().join("copy"), &mut cluster.members[0]);
    let mut models = [MemoryModel::default(), MemoryModel::default()];
    for (number, model) in models.iter_mut().enumerate() {
        append(member).await;
        model.catch_up(&member.client(), Query::all()).await.unwrap();
        member.terminate();
        if number == 0 {
            copy_log(&member.data_dir, &copy);
        } else {
            member.data_dir.clone_from(&copy);
        }
        member.start();
        member.ready().await;
    }
    for _ in 0..3 {
        append(member).await;
    }
    let [kept, ahead] = &mut models;
    kept.catch_up(&member.client(), Query::all()).await.unwrap();
    assert_eq!(kept.entries.len(), 4);
    assert_eq!(ahead.catch_up(&member.client(), Query::all()).await.unwrap_err().reason, Reason::OtherLog);
}

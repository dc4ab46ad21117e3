//! A quorum is lost permanently, and a survivor continues with what all survivors have, in its own process (docs:
//! design/recovery.md, "Recovery in place").

use crate::common::{Cluster, Member, until};
use bytes::Bytes;
use futures::TryStreamExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use synod_client::ReadOptions;
use synod_proto::admin::v1::admin_client::AdminClient;
use synod_proto::admin::v1::{PlanRecoveryRequest, PlanRecoveryResponse, RecoverRequest, RenewRequest};
use synod_proto::peer::v1::{Greeting, PeerFrame, peer_client::PeerClient, peer_frame::Frame};
use synod_proto::v1::{MemberState, StatusResponse};
use tonic::{Code, Status};

fn admin(member: &Member) -> AdminClient<tonic::transport::Channel> {
    let socket = member.data_dir.join("admin.sock");
    AdminClient::new(synod_client::wire::channel(&socket).unwrap())
}

async fn append(member: &Member, entries: std::ops::RangeInclusive<u64>) {
    for entry in entries {
        let index = member.client().append(Bytes::from(format!("entry {entry}"))).await.unwrap().first_index;
        assert_eq!(index, entry);
    }
}

async fn read_log(member: &Member) -> Vec<Bytes> {
    let read: Vec<_> = member.client().read(1, ReadOptions::default()).try_collect().await.unwrap();
    read.into_iter().map(|entry| entry.payload).collect()
}

fn expected_entries(through: u64) -> Vec<Bytes> {
    (1..=through).map(|entry| Bytes::from(format!("entry {entry}"))).collect()
}

fn request(cluster: &Cluster, survivors: &[u64]) -> PlanRecoveryRequest {
    let cluster_id = Bytes::copy_from_slice(cluster.cluster_id.as_bytes());
    PlanRecoveryRequest { cluster_id, survivors: survivors.to_vec(), undo_erasures: false }
}

/// The plan, once the member knows that its leader is gone.
async fn wait_for_plan(cluster: &Cluster, at: usize, survivors: &[u64]) -> PlanRecoveryResponse {
    until("a plan", || async {
        let response = admin(&cluster.members[at]).plan_recovery(request(cluster, survivors)).await;
        response.map(tonic::Response::into_inner)
    })
    .await
}

fn recover_request(cluster: &Cluster, plan: &PlanRecoveryResponse, new: uuid::Uuid) -> RecoverRequest {
    RecoverRequest {
        undo_erasures: false,
        cluster_id: Bytes::copy_from_slice(cluster.cluster_id.as_bytes()),
        survivors: plan.survivors.iter().map(|survivor| survivor.member).collect(),
        digest: plan.digest.clone(),
        destroyed: plan.must_be_destroyed.clone(),
        new_cluster_id: Bytes::copy_from_slice(new.as_bytes()),
    }
}

fn assert_rejected<T: std::fmt::Debug>(response: Result<T, Status>, words: &str) {
    let status = response.unwrap_err();
    assert!(status.message().contains(words), "{status:?}");
    assert_eq!(status.code(), Code::FailedPrecondition, "{status:?}");
}

async fn ids(cluster: &Cluster) -> Vec<u64> {
    let mut ids = Vec::new();
    for member in &cluster.members {
        ids.push(member.status().await.member);
    }
    ids
}

fn destroy(member: &mut Member) {
    member.kill();
    std::fs::remove_dir_all(&member.data_dir).unwrap();
}

fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn single_survivor_recovers_and_rejects_old_members() {
    let mut cluster = Cluster::start_formed(3).await;
    let ids = ids(&cluster).await;
    append(&cluster.members[0], 1..=20).await;
    let plan = request(&cluster, &ids[..1]);
    assert_rejected(admin(&cluster.members[0]).plan_recovery(plan).await, "nothing has to be recovered");
    // A copy of a disk that is said to be destroyed.
    assert_eq!(cluster.members[2].terminate(), Some(0));
    let copied = cluster.dir.path().join("copied");
    copy(&cluster.members[2].data_dir, &copied);
    destroy(&mut cluster.members[1]);
    destroy(&mut cluster.members[2]);

    let plan = wait_for_plan(&cluster, 0, &ids[..1]).await;
    assert_eq!((plan.last_index, plan.lost_slots), (20, 0), "{plan:?}");
    let mut lost = ids[1..].to_vec();
    lost.sort_unstable();
    assert_eq!(plan.must_be_destroyed, lost);
    let new = uuid::Uuid::new_v4();
    let order = recover_request(&cluster, &plan, new);
    let survivor = || admin(&cluster.members[0]);
    let other = RecoverRequest { digest: "0000000000000001".into(), ..order.clone() };
    assert_rejected(survivor().recover(other).await, "review the new report");
    let fewer = RecoverRequest { destroyed: lost[..1].to_vec(), ..order.clone() };
    assert_rejected(survivor().recover(fewer).await, "exactly these voters");
    let elsewhere = RecoverRequest { cluster_id: Bytes::from(vec![9; 16]), ..order.clone() };
    assert_rejected(survivor().recover(elsewhere).await, "does not belong to cluster");

    let bootstrap_member = survivor().recover(order.clone()).await.unwrap().into_inner().member;
    assert_ne!(bootstrap_member, ids[0]);
    let status = cluster.members[0].ready().await;
    assert_eq!((&status.cluster_id[..], status.member), (&new.as_bytes()[..], bootstrap_member));
    assert_eq!(survivor().recover(order).await.unwrap().into_inner().member, bootstrap_member, "a repeat");
    assert_eq!(read_log(&cluster.members[0]).await, expected_entries(20));
    append(&cluster.members[0], 21..=21).await;
    // The old log is kept beside the new one.
    let kept = cluster.members[0].data_dir.join(format!("log.{}", crate::common::id(ids[0])));
    assert!(kept.is_dir());

    // The disk that was said to be destroyed comes back.
    copy(&copied, &cluster.members[2].data_dir);
    cluster.members[2].start();
    let old = cluster.members[2].status().await;
    assert_eq!((old.member, &old.cluster_id[..]), (ids[2], &cluster.cluster_id.as_bytes()[..]));
    append(&cluster.members[0], 22..=22).await;
    let still = cluster.members[2].status().await;
    assert_ne!(still.state(), MemberState::Active, "{still:?}");
    let config = cluster.members[0].status().await.configuration.unwrap();
    assert_eq!(config.members.iter().map(|member| member.member).collect::<Vec<_>>(), [bootstrap_member]);
    // It is started over only when it is told which log was left.
    let renew = RenewRequest { member: ids[2], ..RenewRequest::default() };
    assert_rejected(admin(&cluster.members[2]).renew(renew.clone()).await, "is active in its cluster");
    let left_cluster_id = Bytes::copy_from_slice(cluster.cluster_id.as_bytes());
    admin(&cluster.members[2]).renew(RenewRequest { left_cluster_id, ..renew }).await.unwrap();
    assert_eq!(cluster.members[2].status().await.state(), MemberState::Uninitialized);
}

/// Two of five are left. One was stopped while the log went on, so that only the other has the end.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn what_only_another_survivor_has_is_kept() {
    let mut cluster = Cluster::start_formed(5).await;
    let ids = ids(&cluster).await;
    let leader = cluster.leader().await;
    let (behind, ahead) = ((leader + 1) % 5, (leader + 2) % 5);
    append(&cluster.members[leader], 1..=5).await;
    assert_eq!(cluster.members[behind].terminate(), Some(0));
    append(&cluster.members[leader], 6..=40).await;
    let reaches =
        |status: StatusResponse| if status.last_index == 40 { Ok(()) } else { Err(status.last_index) };
    until("the other survivor has the end", || async { reaches(cluster.members[ahead].status().await) })
        .await;
    for number in (0..5).filter(|number| ![behind, ahead].contains(number)) {
        destroy(&mut cluster.members[number]);
    }
    cluster.members[behind].start();
    cluster.members[behind].status().await;

    // Alone it would lose the end; and as long as the other one responds, it has to be named.
    let response = until("a refusal", || async {
        match admin(&cluster.members[behind]).plan_recovery(request(&cluster, &[ids[behind]])).await {
            Err(status) if status.message().contains("name it among the survivors") => Ok(status),
            other => Err(format!("{other:?}")),
        }
    });
    assert!(response.await.message().contains(&crate::common::id(ids[ahead])));
    let survivors = [ids[behind], ids[ahead]];
    let plan = wait_for_plan(&cluster, behind, &survivors).await;
    assert_eq!((plan.last_index, plan.survivors.len(), plan.must_be_destroyed.len()), (40, 2, 3), "{plan:?}");
    // By now it may have caught up with the other one, in part or whole: the plan is the same.
    let new = uuid::Uuid::new_v4();
    admin(&cluster.members[behind]).recover(recover_request(&cluster, &plan, new)).await.unwrap();
    cluster.members[behind].ready().await;
    assert_eq!(read_log(&cluster.members[behind]).await, expected_entries(40));
    append(&cluster.members[behind], 41..=41).await;
}

/// The survivor is killed later and later while it recovers. Each time it comes back with the old log or the
/// new one, and the same request continues from there.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_kill_at_any_moment_leaves_the_old_log_or_the_new_one() {
    let mut cluster = Cluster::start_formed(3).await;
    let ids = ids(&cluster).await;
    append(&cluster.members[0], 1..=50).await;
    destroy(&mut cluster.members[1]);
    destroy(&mut cluster.members[2]);
    let plan = wait_for_plan(&cluster, 0, &ids[..1]).await;
    let new = uuid::Uuid::new_v4();
    let order = recover_request(&cluster, &plan, new);
    let mut olds = 0;
    for attempt in 0_u64.. {
        let (mut client, order) = (admin(&cluster.members[0]), order.clone());
        let recovering = tokio::spawn(async move { client.recover(order).await });
        tokio::time::sleep(Duration::from_millis(attempt * attempt * 2)).await;
        cluster.members[0].kill();
        drop(recovering.await.unwrap());
        cluster.members[0].start();
        let status = cluster.members[0].status().await;
        if status.cluster_id == new.as_bytes()[..] {
            break;
        }
        assert_eq!((status.member, &status.cluster_id[..]), (ids[0], &cluster.cluster_id.as_bytes()[..]));
        assert!(!cluster.members[0].data_dir.join("successor").exists(), "an unfinished log is removed");
        olds += 1;
    }
    assert!(olds > 0, "it was never killed before the end");
    cluster.members[0].ready().await;
    assert_eq!(read_log(&cluster.members[0]).await, expected_entries(50));
    append(&cluster.members[0], 51..=51).await;
}

/// A recovery takes the memory of one more copy of the log, as it says when it rejects a log that is too large.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_recovery_has_the_log_in_memory_once() {
    const ENTRIES: u64 = 96;
    let mut cluster = Cluster::start_formed(3).await;
    let ids = ids(&cluster).await;
    for entry in 0..ENTRIES {
        let payload = Bytes::from(vec![u8::try_from(entry).unwrap(); 1_000_000]);
        cluster.members[0].client().append(payload).await.unwrap();
    }
    // A start forgets what the appends took.
    cluster.members[0].terminate();
    destroy(&mut cluster.members[1]);
    destroy(&mut cluster.members[2]);
    cluster.members[0].start();
    cluster.members[0].status().await;
    let before = cluster.members[0].peak_memory();
    let plan = wait_for_plan(&cluster, 0, &ids[..1]).await;
    let new = uuid::Uuid::new_v4();
    admin(&cluster.members[0]).recover(recover_request(&cluster, &plan, new)).await.unwrap();
    let more = cluster.members[0].peak_memory() - before;
    assert!(more < (ENTRIES + 64) << 20, "{} MiB more than {}", more >> 20, before >> 20);
}

/// An application outlives its log: first the log is recovered, then it is replaced by a new one, whose epoch is lower.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn leader_can_use_its_fence_after_a_recovery_and_in_a_new_log() {
    let mut cluster = Cluster::start_formed(3).await;
    let ids = ids(&cluster).await;
    append(&cluster.members[0], 1..=3).await;
    let client = cluster.members[0].client();
    let socket = cluster.members[0].socket.clone();
    let old = cluster.members[0].status().await.fencing_epoch;
    cluster.members.drain(1..).for_each(|mut member| destroy(&mut member));
    let plan = wait_for_plan(&cluster, 0, &ids[..1]).await;
    admin(&cluster.members[0]).recover(recover_request(&cluster, &plan, uuid::Uuid::new_v4())).await.unwrap();
    cluster.members[0].ready().await;
    let next_leadership = async |roles: &mut synod_client::Leaderships| loop {
        let role = roles.try_next().await?.unwrap();
        if role.leads {
            return Ok::<_, synod_client::RequestError>(role.fencing_epoch);
        }
    };
    let mut roles = client.watch_role();
    let fenced = |fence| {
        let options = synod_client::AppendOptions { fence: Some(fence), ..Default::default() };
        let client = synod_client::Client::connect(&socket).unwrap();
        async move { client.append_with(vec!["led".into()], options).await.is_ok() }
    };
    let recovered = next_leadership(&mut roles).await.unwrap();
    assert!(old < 1 << 44 && recovered >> 44 == 1, "{old} {recovered}");
    assert!(recovered % (1 << 44) > 1 << 32, "the epoch {recovered} lacks the time of the recovery");
    assert!(fenced(recovered).await && !fenced(recovered - (1 << 44)).await);

    destroy(&mut cluster.members[0]);
    cluster.members[0].start();
    cluster.form().await;
    assert_eq!(next_leadership(&mut roles).await.unwrap_err().reason, synod_client::Reason::OtherLog);
    let mut roles = cluster.members[0].client().watch_role();
    assert!(fenced(next_leadership(&mut roles).await.unwrap()).await);
}

/// A restore drill without Kubernetes: copies of all volumes run in another namespace, with the original's peers.
async fn restored_copy_becomes_its_own_log(size: usize) {
    let mut original = Cluster::start_with(size, |member| member.extra.push("--namespace=prod".into())).await;
    original.form().await;
    let ids = ids(&original).await;
    append(&original.members[0], 1..=5).await;
    let dir = tempfile::tempdir().unwrap();
    let mut drill = Cluster { dir, members: Vec::new(), cluster_id: original.cluster_id };
    for member in &mut original.members {
        member.kill();
        let mut restored = Member::new(drill.dir.path(), &member.name);
        copy(&member.data_dir, &restored.data_dir);
        restored.extra = vec!["--namespace=drill".into()];
        drill.members.push(restored);
    }
    original.members.iter_mut().for_each(Member::start);
    let all = original.members.iter().chain(&drill.members);
    let peers: String = all.map(|member| format!("{}\n", member.peer)).collect();
    std::fs::write(drill.dir.path().join("peers"), peers).unwrap();
    for member in &mut drill.members {
        // The second start gives the copy a higher incarnation than the original has.
        for _ in 0..2 {
            member.kill();
            member.start();
            let status = member.status().await;
            assert_eq!(status.state(), MemberState::Halted);
            assert!(status.reason.contains("a copy from namespace prod"), "{}", status.reason);
        }
    }
    let peer = format!("http://{}", original.members[0].peer);
    let mut peer = until("the original listens", || async {
        tonic::transport::Endpoint::from_shared(peer.clone()).unwrap().connect().await.map(PeerClient::new)
    })
    .await;
    let greeting = Greeting {
        format_version: synod_proto::FORMAT_VERSION,
        member: ids[size - 1],
        cluster_id: Bytes::copy_from_slice(original.cluster_id.as_bytes()),
        namespace: "drill".into(),
        ..Greeting::default()
    };
    let frames = futures::stream::iter([PeerFrame { frame: Some(Frame::Greeting(greeting)) }]);
    assert_rejected(peer.control(frames).await.map(drop), "runs in namespace drill");
    append(&original.members[0], 6..=8).await;

    let plan = wait_for_plan(&drill, 0, &ids).await;
    assert_eq!((plan.last_index, plan.must_be_destroyed.len()), (5, 0), "{plan:?}");
    let new = uuid::Uuid::new_v4();
    admin(&drill.members[0]).recover(recover_request(&drill, &plan, new)).await.unwrap();
    drill.members[0].kill();
    drill.members[0].start();
    assert_eq!(drill.members[0].ready().await.cluster_id, new.as_bytes()[..]);
    assert_eq!(read_log(&drill.members[0]).await, expected_entries(5));
    for member in &original.members {
        assert_eq!(read_log(member).await, expected_entries(8));
        assert!(member.ready().await.peers.iter().all(|peer| peer.incarnation <= 2));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn restored_copy_of_three_members_leaves_the_original_alone() {
    restored_copy_becomes_its_own_log(3).await;
}

/// A sole voter needs no peer to elect itself under the original's id.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn restored_copy_of_a_sole_voter_serves_nothing_under_the_old_id() {
    restored_copy_becomes_its_own_log(1).await;
}

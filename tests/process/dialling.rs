//! Which addresses a member dials.

use crate::common::{Cluster, Member, free_address, until};
use rustix::process::Signal;

#[tokio::test(flavor = "multi_thread")]
async fn an_address_is_dialled_only_while_it_is_listed() {
    let cluster = Cluster::start_with(1, |member| {
        member.extra.push("--log=info".into());
        member.log_file = Some(member.data_dir.with_extension("log"));
    })
    .await;
    let (member, absent) = (&cluster.members[0], free_address().to_string());
    for (peers, message, count) in
        [(&*absent, "cannot be reached", 1), ("", "no longer dialled", 1), (&*absent, "cannot be reached", 2)]
    {
        std::fs::write(&member.peers_file, peers).unwrap();
        until(message, || async {
            let log = std::fs::read_to_string(member.log_file.as_ref().unwrap()).unwrap();
            let found = log.lines().filter(|line| line.contains(&absent) && line.contains(message)).count();
            if found == count { Ok(()) } else { Err(log) }
        })
        .await;
    }
}

/// A member that starts dials back the peers that dial it, even before it has read its list of peers.
#[tokio::test(flavor = "multi_thread")]
async fn a_restart_does_not_wait_for_peers_that_were_reached_before_they_were_listed() {
    let mut cluster = Cluster::start_formed(3).await;
    let leader = cluster.leader().await;
    // A start gives up on a listed peer after two election timeouts, which is then longer than this test waits.
    assert!(cluster.members[leader].admin(&["settings", "--election-timeout=1m"]).status.success());
    cluster.members.swap(0, (leader + 1) % 3);
    let (member, others) = cluster.members.split_first_mut().unwrap();
    member.client().append("applied after the settings").await.unwrap();
    member.terminate();

    let peers = std::fs::read(&member.peers_file).unwrap();
    std::fs::remove_file(&member.peers_file).unwrap();
    // A peer that dials before the member has started completely is not dialled back.
    others.iter().for_each(Member::pause);
    member.extra.push("--log=info".into());
    let log_file = member.log_file.insert(member.data_dir.with_extension("restarted")).clone();
    member.start();
    until("it has tried to read the list", || async {
        let log = std::fs::read_to_string(&log_file).unwrap();
        if log.contains("the list of peers cannot be read") { Ok(()) } else { Err(log) }
    })
    .await;
    others.iter().for_each(|other| other.signal(Signal::CONT));
    until("it has dialled both peers back", || async {
        let peers = member.status().await.peers;
        if peers.iter().filter(|peer| peer.connected).count() == 2 { Ok(()) } else { Err(peers) }
    })
    .await;
    let partial = member.peers_file.with_extension("partial");
    std::fs::write(&partial, peers).unwrap();
    std::fs::rename(partial, &member.peers_file).unwrap();
    member.ready().await;
}

//! Which addresses a member dials.

use crate::common::{Cluster, free_address, until};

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

//! Sealing, merging, catch-up and repair.

use super::*;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn files_are_merged_and_outlive_all_first_members() {
    let mut cluster = start(3, |_| {}).await;
    for _ in 0..5 {
        seal(&cluster).await;
    }
    let entries = read(&connect(&cluster.members[0]), None).await;
    assert_eq!(entries.len(), 5);
    for member in &cluster.members {
        await_metric(member, "synod_history_files", |files| files < 5).await;
        await_no_garbage(member).await;
    }
    for number in 0..3 {
        replace(&mut cluster, number).await;
        assert!(cluster.members[number].metric("synod_history_fetched_bytes_total") >= 200_000);
    }
    for member in &cluster.members {
        assert!(read(&connect(member), None).await == entries);
    }
}

fn flip_byte(path: &PathBuf) -> Vec<u8> {
    use std::os::unix::fs::FileExt;
    let intact = std::fs::read(path).unwrap();
    std::fs::File::options().write(true).open(path).unwrap().write_all_at(&[!intact[99]], 99).unwrap();
    intact
}

/// The scrubber finds the damage at one member, and a read finds it at another, whose copy must not spread meanwhile.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn damaged_copies_are_repaired_from_the_intact_one() {
    let scrub =
        |member: &mut Member| member.extra.extend((member.name == "n0").then(|| "--scrub-every=1s".into()));
    let cluster = start(3, scrub).await;
    seal(&cluster).await;
    let [scrubbed, other] = [0, 1].map(|number| history_files(&cluster.members[number]).remove(0));
    let intact = flip_byte(&other);
    flip_byte(&scrubbed);
    until("the file is repaired", || async {
        (std::fs::read(&scrubbed).unwrap() == intact).then_some(()).ok_or(())
    })
    .await;
    assert!(std::fs::read(&other).unwrap() != intact);
    assert!(
        read(&connect(&cluster.members[1]), None).await == read(&connect(&cluster.members[2]), None).await
    );
    assert!(std::fs::read(&other).unwrap() == intact);
    assert!(cluster.members[1].metric("synod_history_files_damaged_total") > 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn only_copy_is_repaired_from_the_archive() {
    let mut cluster = start(1, add_backup).await;
    seal(&cluster).await;
    let member = &mut cluster.members[0];
    let entries = read(&connect(member), None).await;
    // A clean stop uploads what the archive lacks.
    assert_eq!(member.terminate(), Some(0));
    std::fs::remove_file(&history_files(member)[0]).unwrap();
    member.start();
    assert!(read(&connect(member), None).await == entries);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn idle_streams_expire_in_an_idle_log() {
    let cluster = start(1, |_| {}).await;
    set_retention(&cluster, json!({"rules": [{"category": "chat", "maxIdle": "1s"}]})).await;
    let client = connect(&cluster.members[0]);
    // More than one page of markers.
    let tags = (0..300).map(|n| format!("chat:{n}")).chain(["order:1".into()]);
    let entries = tags.map(|tag| NewEntry::new("text").tag(tag)).collect();
    client.append_entries(entries, AppendOptions::default()).await.unwrap();
    until("the entries are removed", || async {
        let mut left = read(&client, None).await;
        left.retain(|(_, payload)| payload == "text");
        if left == [(301, "text".into())] { Ok(()) } else { Err(left.len()) }
    })
    .await;
    client.stream("chat:7").append("again", 0).await.unwrap();
}

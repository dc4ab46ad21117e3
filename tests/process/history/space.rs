//! Seals and rewrites on volumes that are really full.

use super::*;
use crate::common::mounts::Mounts;
use std::cell::Cell;
use synod_client::{AppendError, Client, Reason};

const ENTRY_BYTES: usize = 250 << 10;

/// Appends pairs of a large entry with this tag and a small one that stays, until the disk is full. Returns their number.
async fn fill_disk(client: &Client, tag: &str) -> usize {
    let mut pairs = 0;
    loop {
        let entries =
            vec![NewEntry::new(random_bytes(ENTRY_BYTES)).tag(tag), NewEntry::new("kept").tag("order:1")];
        match client.append_entries(entries, AppendOptions::default()).await {
            Ok(_) => pairs += 1,
            Err(AppendError::NotAppended(error)) if error.reason == Reason::DiskFull => return pairs,
            Err(error) => panic!("{error}"),
        }
    }
}

/// Every file has entries that must stay, so each needs a rewrite before any space is free.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn erasure_and_expiry_free_a_full_disk() {
    let mounts = Mounts::new();
    let cluster = Cluster::start_with(1, |member| {
        member.extra = vec!["--disk-reserve=16777216".into()];
        member.data_dir = mounts.mount_tmpfs(&member.data_dir, 96);
    })
    .await;
    cluster.form().await;
    let (member, client) = (&cluster.members[0], connect(&cluster.members[0]));
    let kept = Cell::new(0);
    for round in ["erased:1", "expired:1"] {
        // Sealed entries take space twice until their slots are trimmed, so the disk may fill before the history is this large.
        until("the history fills the disk", || async {
            kept.set(kept.get() + fill_disk(&client, round).await);
            let bytes = member.metric("synod_history_bytes");
            if bytes > 32 << 20 { Ok(()) } else { Err((bytes, kept.get())) }
        })
        .await;
        if round == "erased:1" {
            client.stream(round).erase(None).await.unwrap();
            administer(&cluster, &["admin", "purge", "--timeout=60s"]).await;
        } else {
            let rules = json!([{"category": "expired", "maxAge": "1s"}]);
            set_retention(&cluster, json!({"rules": rules, "gracePeriod": "0s"})).await;
        }
        await_metric(member, "synod_history_bytes", |bytes| bytes < 1 << 20).await;
        await_metric(member, "synod_disk_free_bytes", |bytes| bytes > 56 << 20).await;
        assert_eq!(client.stream("order:1").load().await.unwrap().0.len(), kept.get());
    }
}

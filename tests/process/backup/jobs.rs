//! Delayed jobs in a restored log.

use super::*;
use crate::streams::{claim_one, connect, create_queue};
use std::time::Duration;
use synod_client::{AppendOptions, JobState, NewEntry, QueueOptions};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: backup"]
async fn restore_keeps_timers_and_cancellations() {
    let archive = tempfile::tempdir().unwrap();
    let source = start(1, &settings(text(archive.path()))).await;
    let client = connect(&source.members[0]);
    let queue = create_queue(&client, QueueOptions::default()).await;
    let timers =
        [3_600, 2, 2].map(|seconds| NewEntry::new("").event_type("job").delay(Duration::from_secs(seconds)));
    client.append_entries(timers.into(), AppendOptions::default()).await.unwrap();
    assert_eq!(queue.cancel(&[2]).await.unwrap(), 1);
    flush(&source.members[0]).await;

    let restored = restore(text(archive.path()), &[]).await;
    let queue = connect(&restored.members[0]).queue("jobs");
    assert_eq!(claim_one(&queue).await.entry.index, 3);
    assert_eq!(queue.job(1).await.unwrap().unwrap().state, JobState::Scheduled);
    assert_eq!(queue.job(2).await.unwrap(), None);
}

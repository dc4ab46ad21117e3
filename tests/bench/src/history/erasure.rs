//! The erasure of a tenth of the streams, and what one purge writes.

use super::subject::{Subject, event, stream_tag, with_samples};
use super::{MIB, Options, Rows};
use crate::cluster::Member;
use crate::figure::{Bound, Figure};
use anyhow::ensure;
use futures::TryStreamExt;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::time::{Duration, Instant};
use synod_client::{NewEntry, ReadOptions, Tombstone};
use synod_proto::admin::v1::ReadSnapshotRequest;
use synod_proto::admin::v1::export_client::ExportClient;

const STREAM_ENTRIES: u64 = 3;
/// One of this many streams is erased.
const STRIDE: u64 = 10;

/// The size of the snapshot at which the member's Paxos log begins.
async fn state_bytes(member: &Member) -> anyhow::Result<f64> {
    let request = ReadSnapshotRequest { slot: member.status().await?.trim_through };
    let mut export = ExportClient::new(synod_client::wire::channel(&member.socket)?);
    let chunks = export.read_snapshot(request).await?.into_inner();
    Ok(chunks.try_fold(0.0, async |bytes, chunk| Ok(bytes + chunk.data.len() as f64)).await?)
}

/// The sizes of the complete history files, which are named by their SHA-256.
fn history_files(member: &Member) -> anyhow::Result<BTreeMap<OsString, u64>> {
    let files =
        std::fs::read_dir(member.dir.join("history"))?.flatten().filter(|file| file.file_name().len() == 64);
    Ok(files.filter_map(|file| Some((file.file_name(), file.metadata().ok()?.len()))).collect())
}

pub(super) async fn run(options: &Options) -> anyhow::Result<Vec<Figure>> {
    let subject = Subject::start(&options.setup, 3).await?;
    let (member, streams, erased) = (subject.leader(), options.streams, options.streams / STRIDE);
    subject.fill(streams * STREAM_ENTRIES, |number| event(number % streams, number)).await?;
    subject.seal().await?;
    let (state_before, files_before) = (state_bytes(member).await?, history_files(member)?);

    let erase_and_purge = async {
        let began = Instant::now();
        subject
            .fill(erased, |number| NewEntry::tombstone(stream_tag(number * STRIDE), Tombstone::Erase))
            .await?;
        let erasing = began.elapsed();
        subject.purge().await?;
        Ok([erasing, began.elapsed() - erasing].map(|time| time.as_secs_f64()))
    };
    let ([erasing, purging], listings) =
        with_samples(erase_and_purge, Duration::from_millis(5), async || history_files(member)).await?;
    let written: BTreeMap<_, _> =
        listings.into_iter().flatten().filter(|(name, _)| !files_before.contains_key(name)).collect();
    let left =
        subject.client.read(1, ReadOptions::default()).try_fold(0, async |count, _| Ok(count + 1)).await?;
    ensure!((streams - erased) * STREAM_ENTRIES == left, "{left} entries are left");

    let bytes = |files: &BTreeMap<OsString, u64>| files.values().sum::<u64>() as f64;
    let mut rows = Rows::new(format!("erase {erased} of {streams} streams"));
    rows.add("streams erased a second", None, erased as f64 / erasing);
    rows.add("purge, s", None, purging);
    rows.add("replicated state before, bytes", None, state_before);
    let growth = (state_bytes(member).await? - state_before) / erased as f64;
    rows.add("its growth for each erased stream, bytes", Some(Bound::AtMost(1.0)), growth);
    rows.add("history files before", None, files_before.len() as f64);
    rows.add("history files written", None, written.len() as f64);
    rows.add(
        "their size, times that of those before",
        Some(Bound::AtMost(1.0)),
        bytes(&written) / bytes(&files_before),
    );
    rows.add("peak memory, MiB", None, subject.peak_memory() / MIB);
    Ok(rows.figures)
}

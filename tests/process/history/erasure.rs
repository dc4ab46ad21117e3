//! Erasure, checked on the bytes. The search knows only the compression of files, so it does not rely on their readers.

use super::*;
use crate::streams::{claim_one, create_queue, with_key};
use std::collections::BTreeSet;
use std::io::Read;
use std::path::Path;
use synod_client::QueueOptions;
use synod_log::encoding::Reader;

/// In everything that must go.
pub(crate) const SECRET: &str = "Zq7secret";
/// In an entry that must stay, so that a search which finds nothing at all fails.
pub(crate) const CONTROL: &str = "Xv4control";
const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
const DICTIONARY_MAGIC: [u8; 4] = [0x37, 0xa4, 0x30, 0xec];

/// The decompressed blocks of an archive's object.
fn archive_content(bytes: Bytes) -> Option<Vec<u8>> {
    let (mut r, mut content) = (Reader::new(bytes), Vec::new());
    r.array::<8>().ok().filter(|magic| magic.starts_with(b"SYNODAR"))?;
    r.array::<52>().ok()?;
    while r.u8().is_ok() {
        let (length, stored) = (r.u32().ok()?, r.bytes("block", usize::MAX).ok()?);
        content.extend(lz4_flex::block::decompress(&stored[..stored.len() - 16], length as usize).unwrap());
    }
    Some(content)
}

/// The content of the frames in an archived part of a history file.
fn history_content(bytes: &[u8], path: &str) -> Option<Vec<u8>> {
    let (frames, _) = bytes.split_last_chunk::<16>().filter(|_| path.contains("/history/0000000000"))?;
    let content =
        frames.chunks(12 + (16 << 10) + 16).map(|frame| frame.get(12..frame.len().checked_sub(16)?));
    Some(content.collect::<Option<Vec<_>>>()?.concat())
}

/// The content of each zstd frame among the bytes that can be read with this dictionary, which may be empty.
fn frame_contents(bytes: &[u8], dictionary: &[u8]) -> Vec<Vec<u8>> {
    let content_at = |at: usize| {
        let frame = &bytes[at..][..zstd::zstd_safe::find_frame_compressed_size(&bytes[at..]).ok()?];
        let mut content = Vec::new();
        zstd::Decoder::with_dictionary(frame, dictionary).ok()?.read_to_end(&mut content).ok()?;
        Some(content)
    };
    memchr::memmem::find_iter(bytes, &ZSTD_MAGIC).filter_map(content_at).collect()
}

/// Whether the text is in the bytes, or in any zstd frame among them. A frame may need a dictionary that another frame has.
pub(crate) fn contains(bytes: &[u8], text: impl AsRef<[u8]>) -> bool {
    let text = text.as_ref();
    let is_in_any = |contents: &[Vec<u8>]| contents.iter().any(|content| contains(content, text));
    let contents = frame_contents(bytes, &[]);
    let mut dictionaries = contents.iter().filter(|content| content.starts_with(&DICTIONARY_MAGIC));
    memchr::memmem::find(bytes, text).is_some()
        || is_in_any(&contents)
        || dictionaries.any(|dictionary| is_in_any(&frame_contents(bytes, dictionary)))
}

/// The files below `path` that have the text. One that is removed meanwhile has nothing.
pub(crate) fn files_with(path: &Path, text: impl AsRef<[u8]>) -> BTreeSet<String> {
    let text = text.as_ref();
    if let Ok(folder) = std::fs::read_dir(path) {
        return folder.flat_map(|file| files_with(&file.unwrap().path(), text)).collect();
    }
    let (bytes, name) = (Bytes::from(std::fs::read(path).unwrap_or_default()), path.display().to_string());
    let content =
        archive_content(bytes.clone()).or_else(|| history_content(&bytes, &name)).map_or(bytes, Bytes::from);
    (contains(&content, text) || contains(name.as_bytes(), text)).then_some(name).into_iter().collect()
}

/// Puts the secret into a payload, a header, a tag, a key, a rejected request, and an entry that another stream shares.
async fn append_secrets(client: &Client, tag: &str, round: u32) {
    let entry = || NewEntry::new(SECRET.repeat(3)).header("note", SECRET).event_type("job");
    let (stream, key) = (client.stream(tag), with_key(&format!("{SECRET}-{round}")));
    stream.append_with(vec![entry(), entry().tag("order:1")], None, key).await.unwrap();
    stream.append(entry(), 0).await.unwrap_err();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn erased_bytes_are_in_no_volume_and_no_object() {
    let mut cluster = start(3, add_backup).await;
    let (client, tag) = (connect(&cluster.members[0]), format!("user:{SECRET}"));
    client.stream("order:1").append(CONTROL.repeat(3), 0).await.unwrap();
    let queue =
        create_queue(&client, QueueOptions { order_by: Some("user:".into()), ..QueueOptions::default() })
            .await;
    append_secrets(&client, &tag, 0).await;
    // The replicated state has the errors of jobs.
    queue.dead_letter(&[claim_one(&queue).await], SECRET).await.unwrap();
    seal(&cluster).await;
    append_secrets(&client, &tag, 1).await;

    let (absent, archive) = (&mut cluster.members[2], cluster.dir.path().join("archive"));
    absent.kill();
    crate::common::copy_log(&absent.data_dir, &absent.data_dir.join("log.00000000000000a1"));
    let found = files_with(cluster.dir.path(), SECRET);
    for place in ["n0/history/", "n0/log/wal-", "n0/log/segment-", "n2/log.0", "archive/"] {
        assert!(found.iter().any(|name| name.contains(place)), "{place}: {found:#?}");
    }
    // A member that is killed during an upload leaves such a file.
    let own_archive = std::fs::read_dir(&archive).unwrap().next().unwrap().unwrap().path();
    std::fs::write(own_archive.join("slots/00000000000000000020#1"), SECRET).unwrap();

    let erased = client.stream(&tag).erase(None).await.unwrap().last_index;
    set_retention(&cluster, json!({"purgeWithin": "1s"})).await;
    for member in &cluster.members[..2] {
        until("a present member is purged", || async {
            let found = files_with(&member.data_dir, SECRET);
            if found.is_empty() { Ok(()) } else { Err(found) }
        })
        .await;
        assert_eq!(member.metric("synod_purge_completed_index"), 0, "a member is absent");
    }
    cluster.members[2].start();
    await_metric(&cluster.members[0], "synod_purge_completed_index", |index| index >= erased).await;
    for member in &cluster.members {
        assert_eq!(files_with(&member.data_dir, SECRET), BTreeSet::new());
        assert!(!files_with(&member.data_dir.join("history"), CONTROL).is_empty());
    }
    let (shared, _) = client.stream("order:1").load().await.unwrap();
    assert_eq!(Vec::from_iter(shared.iter().map(|entry| entry.redacted)), [false, true, true]);

    // Nothing more is appended: the archive must not need that.
    until("the archive's old objects expire", || async {
        let found = files_with(&archive, SECRET);
        if found.is_empty() { Ok(()) } else { Err(found) }
    })
    .await;
    assert!(!files_with(&archive, CONTROL).is_empty());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn erasure_reaches_evicted_files() {
    let cluster = start(1, add_backup).await;
    tiering::enable(&cluster).await;
    set_retention(&cluster, json!({"deduplicationWindow": "0s"})).await;
    let (client, tag) = (connect(&cluster.members[0]), format!("user:{SECRET}"));
    client.stream("order:1").append(CONTROL.repeat(3), 0).await.unwrap();
    append_secrets(&client, &tag, 0).await;
    tiering::evict(&cluster).await;
    let tables = cluster.members[0].data_dir.join("history");
    assert!(files_with(&tables, CONTROL).is_empty() && !files_with(&tables, SECRET).is_empty());

    client.stream(&tag).erase(None).await.unwrap();
    administer(&cluster, &["admin", "purge", "--timeout=60s"]).await;
    until("no file has the secret", || async {
        let found = files_with(cluster.dir.path(), SECRET);
        if found.is_empty() { Ok(()) } else { Err(found) }
    })
    .await;
    tiering::evict(&cluster).await;
    let (shared, _) = client.stream("order:1").load().await.unwrap();
    assert_eq!(Vec::from_iter(shared.iter().map(|entry| entry.redacted)), [false, true]);
    assert!(!files_with(&archive_dir(&cluster.members[0]), CONTROL).is_empty());
}

/// The dictionary of a file's divided blocks has fragments of its entries, and stays on the volume when those are evicted.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn erasure_reaches_divided_blocks_and_their_dictionary() {
    const LATE_SECRET: &str = "Wm2latesecret";
    let cluster = start(1, add_backup).await;
    administer(&cluster, &["admin", "settings", "--seal-bytes=8000000"]).await;
    set_retention(&cluster, json!({"deduplicationWindow": "0s"})).await;
    let (member, client) = (&cluster.members[0], connect(&cluster.members[0]));
    let payload = |note: &str| json!({"id": hex::encode(random_bytes(24)), "note": note, "currency": "EUR"});
    let entry = |note: &str, tag: &str| NewEntry::new(payload(note).to_string()).tag(tag);
    for round in 0..100 {
        let orders = (0..80).map(|order| entry(CONTROL, &format!("order:{order}")));
        let note = if round == 90 { LATE_SECRET } else { SECRET };
        let entries = orders.flat_map(|order| [order, entry(note, "user:1")]).collect();
        client.append_entries(entries, AppendOptions::default()).await.unwrap();
    }
    let (before, _) = client.stream("order:17").load().await.unwrap();
    administer(&cluster, &["admin", "settings", "--seal-bytes=32768"]).await;
    seal(&cluster).await;
    let (folder, has_format_4) =
        (member.data_dir.join("history"), || !files_with(&member.data_dir, "synodhs4").is_empty());
    assert!(has_format_4() && !files_with(&folder, LATE_SECRET).is_empty());
    tiering::enable(&cluster).await;
    tiering::evict(&cluster).await;
    until("only the dictionary has payloads", || async {
        let found = [SECRET, LATE_SECRET].map(|text| !files_with(&folder, text).is_empty());
        if found == [true, false] { Ok(()) } else { Err(found) }
    })
    .await;

    client.stream("user:1").erase(None).await.unwrap();
    administer(&cluster, &["admin", "purge", "--timeout=60s"]).await;
    until("no file has a secret", || async {
        let found = [SECRET, LATE_SECRET].map(|text| files_with(cluster.dir.path(), text));
        if found.iter().all(BTreeSet::is_empty) { Ok(()) } else { Err(found) }
    })
    .await;
    tiering::evict(&cluster).await;
    assert!(has_format_4());
    let options = ReadOptions { query: Some(client.stream("order:17").query()), ..ReadOptions::default() };
    let after: Vec<_> = client.read(1, options).try_collect().await.unwrap();
    assert_eq!((after.len(), after), (100, before));
}

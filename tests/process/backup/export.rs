//! Parquet exports of a running log and of its archive. The guide's test reads them with DuckDB and Spark.

use super::*;
use crate::history::{administer, seal};
use futures::TryStreamExt;
use parquet::file::reader::SerializedFileReader;
use parquet::record::Field;
use std::time::UNIX_EPOCH;
use synod_client::{AppendOptions, Client, Entry, NewEntry, ReadOptions};

fn files(dir: &Path) -> Vec<PathBuf> {
    let mut paths = Vec::from_iter(std::fs::read_dir(dir).unwrap().map(|file| file.unwrap().path()));
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "parquet"));
    paths.sort();
    paths
}

fn to_json(field: &Field) -> Value {
    match field {
        Field::Null => Value::Null,
        Field::Bool(value) => json!(value),
        Field::Long(value) | Field::TimestampMicros(value) => json!(value),
        Field::Str(text) => json!(text),
        Field::Bytes(bytes) => json!(hex::encode(bytes)),
        Field::ListInternal(list) => list.elements().iter().map(to_json).collect(),
        Field::MapInternal(map) => {
            map.entries().iter().map(|(key, value)| json!([to_json(key), to_json(value)])).collect()
        }
        other => panic!("{other}"),
    }
}

fn exported_rows(dir: &Path) -> Vec<Value> {
    let rows =
        files(dir).into_iter().flat_map(|path| SerializedFileReader::try_from(path.as_path()).unwrap());
    rows.map(|row| {
        row.unwrap().get_column_iter().map(|(name, field)| (name.clone(), to_json(field))).collect()
    })
    .collect()
}

async fn log_rows(client: &Client, from: u64) -> Vec<Value> {
    let row = |entry: Entry| {
        json!({
            "index": entry.index, "time": entry.time.unwrap().duration_since(UNIX_EPOCH).unwrap().as_micros(),
            "type": entry.event_type, "tags": entry.tags, "headers": Vec::from_iter(entry.headers),
            "payload": hex::encode(entry.payload), "grant": entry.grant, "redacted": entry.redacted,
            "tombstone": entry.tombstone.map(|kind| kind.as_str()),
        })
    };
    client.read(from, ReadOptions::default()).map_ok(row).try_collect().await.unwrap()
}

/// Appends entries of every shape, two of them to the stream, and returns the first index.
async fn append_samples(client: &Client, stream: &str) -> u64 {
    let entries = vec![
        NewEntry::new("secret").tag(stream),
        NewEntry::new("secret").tag(stream).tag("order:1").header("secret", "yes"),
        NewEntry::new(""),
        NewEntry::new(vec![0xff, 0])
            .event_type("paid")
            .tag("a:1")
            .tag("b:2")
            .header("x", "")
            .header("y", "é"),
    ];
    client.append_entries(entries, AppendOptions::default()).await.unwrap().first_index
}

fn export<'a>(to: &'a Path, source: &[&'a str]) -> Vec<&'a str> {
    [&["admin", "export", "--format=parquet", "--to", text(to)], source].concat()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn both_sources_export_what_a_reader_sees() {
    let [bucket, keys, live, archived] = [(); 4].map(|()| tempfile::tempdir().unwrap());
    std::fs::write(keys.path().join("first"), "5a".repeat(32)).unwrap();
    let cluster =
        start(1, &json!({"location": {"url": bucket.path(), "keysDir": keys.path()}, "interval": "100ms"}))
            .await;
    let (member, client) = (&cluster.members[0], cluster.members[0].client());
    change_settings(member, "--seal-bytes=32768");
    administer(&cluster, &["admin", "tiering", "enable", "--local-bytes=0"]).await;
    let from_log = export(live.path(), &["--socket", text(&member.socket)]);
    let without_keys = export(archived.path(), &["--archive", text(bucket.path())]);
    let from_archive = [&without_keys[..], &["--backup-keys-dir", text(keys.path())]].concat();
    let mut expected = Vec::new();
    // The second round begins inside a file. One tombstone is in a later file than its entries, and one is unsealed.
    for _ in 0..2 {
        let first = append_samples(&client, "user:1").await;
        append_samples(&client, "user:2").await;
        seal(&cluster).await;
        client.stream("user:1").erase(None).await.unwrap();
        seal(&cluster).await;
        append_samples(&client, "user:2").await;
        client.stream("user:2").erase(None).await.unwrap();
        flush(member).await;
        let new = log_rows(&client, first).await;
        assert_eq!(new.iter().filter(|row| row["redacted"] == true).count(), 3);
        expected.extend(new);
        for (arguments, dir) in [(&from_log, &live), (&from_archive, &archived)] {
            assert_eq!(run_json(arguments)["entries"], 13);
            assert_eq!(run_json(arguments)["files"], 0);
            assert_eq!(exported_rows(dir.path()), expected);
        }
    }
    assert!(run_failing(&without_keys).contains("is encrypted"));
    let history = bucket.path().join(cluster.cluster_id.to_string()).join("history");
    drop(cluster);
    std::fs::remove_dir_all(history).unwrap();
    std::fs::remove_dir_all(&archived).unwrap();
    assert!(run_failing(&from_archive).contains("cannot be read"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn export_continues_after_its_last_file_and_rejects_a_mixed_directory() {
    let (cluster, lake) = (Cluster::start_formed(1).await, tempfile::tempdir().unwrap());
    let (member, lake) = (&cluster.members[0], lake.path());
    let arguments = export(lake, &["--socket", text(&member.socket)]);
    assert_eq!(run_json(&arguments)["files"], 0);
    append_samples(&member.client(), "user:1").await;
    assert_eq!(run_json(&[&arguments[..], &["--file-bytes=1"]].concat())["files"], 4);

    // What a kill during the third file leaves.
    let written = files(lake);
    std::fs::rename(&written[2], written[2].with_extension("parquet#1")).unwrap();
    std::fs::remove_file(&written[3]).unwrap();
    assert_eq!(run_json(&arguments)["entries"], 2);
    assert_eq!(exported_rows(lake), log_rows(&member.client(), 1).await);

    std::fs::remove_file(&written[0]).unwrap();
    assert_eq!(run_json(&arguments)["entries"], 0);
    std::fs::write(&written[3], "").unwrap();
    assert!(run_failing(&arguments).contains("two exports ran at once"));
    let foreign =
        text(&written[3]).replace(&cluster.cluster_id.to_string(), &uuid::Uuid::new_v4().to_string());
    std::fs::rename(&written[3], foreign).unwrap();
    assert!(run_failing(&arguments).contains("choose another directory"));
}

//! Expiry, deletion and loss give no reader a wrong result (docs: guides/retention.md). The tests advance the log's time.

mod copies;
mod jobs;
mod losses;
mod replicas;
mod versions;

use crate::common::{TIMEOUT, binary, stderr, until};
use crate::streams::{claim_one, conflict, rejection};
use futures::TryStreamExt;
use std::path::PathBuf;
use std::process::Output;
use std::time::Duration;
use synod_client::testing::{Cluster, ClusterOptions};
use synod_client::{
    AppendOptions, Client, Consistency, Entry, NewEntry, Position, Query, ReadOptions, Reason, Start,
    SubscribeOptions, Until,
};

const HOUR: Duration = Duration::from_hours(1);

/// A log of one member, whose time the test controls.
struct Log {
    cluster: Cluster,
    client: Client,
}

impl Log {
    async fn start(retention: &str) -> Log {
        let retention = Some(format!("{{gracePeriod: 0s, {retention}}}"));
        let options = ClusterOptions {
            retention,
            program: env!("CARGO_BIN_EXE_synod").into(),
            ..ClusterOptions::default()
        };
        let cluster = options.start().await.unwrap();
        Log { client: cluster.client(0).unwrap(), cluster }
    }

    fn data_dir(&self) -> PathBuf {
        self.cluster.directory().join("dev-0")
    }

    fn try_run(&self, line: &str) -> Output {
        let mut command = binary();
        command.args(line.split(' ')).current_dir(self.cluster.directory());
        command.env("SYNOD_SOCKET", self.cluster.socket(0)).env("SYNOD_DATA_DIR", self.data_dir());
        tokio::task::block_in_place(|| command.output()).unwrap()
    }

    fn run(&self, line: &str) {
        let output = self.try_run(line);
        assert!(output.status.success(), "{line}: {}", stderr(&output));
    }

    fn set_retention(&self, retention: &str) {
        std::fs::write(self.cluster.directory().join("rules"), format!("{{gracePeriod: 0s, {retention}}}"))
            .unwrap();
        self.run("admin retention set rules --yes");
    }

    /// Seals the log, and removes from the files what was deleted.
    async fn purge(&self) {
        self.client.stream("unrelated:1").delete(None).await.unwrap();
        self.run("admin purge --timeout=60s");
    }

    /// Appends an entry whose payload is its type.
    async fn append(&self, event_type: &'static str, tags: &[&str]) -> u64 {
        let entry =
            tags.iter().copied().fold(NewEntry::new(event_type).event_type(event_type), NewEntry::tag);
        self.client.append_entries(vec![entry], AppendOptions::default()).await.unwrap().last_index
    }

    /// The indexes of a stream's state.
    async fn load(&self, tag: &str) -> Vec<u64> {
        let (entries, version) = self.client.stream(tag).load().await.unwrap();
        assert_eq!(version, entries.last().map_or(0, |head| head.index));
        entries.iter().map(|entry| entry.index).collect()
    }

    async fn read(&self, options: ReadOptions) -> Result<Vec<u64>, Reason> {
        let indexes = self.client.read(1, options).map_ok(|entry| entry.index).try_collect().await;
        indexes.map_err(|error| error.reason)
    }

    async fn advance(&self, by: Duration) {
        self.cluster.advance_time(by).await.unwrap();
    }

    /// Lets hours pass until something has happened.
    async fn age_until(&self, what: &str, has_happened: impl AsyncFn() -> bool) {
        until(what, || async {
            self.advance(HOUR).await;
            has_happened().await.then_some(()).ok_or(())
        })
        .await;
    }

    async fn position(&self, index: u64) -> Option<Position> {
        Some(Position { log_id: self.client.log_id().await.unwrap(), index })
    }

    fn history_files(&self) -> Vec<PathBuf> {
        let folder = self.data_dir().join(synod_files::history::FOLDER);
        // It is created with the first file.
        if !folder.exists() {
            return Vec::new();
        }
        let files = std::fs::read_dir(folder).unwrap().map(Result::unwrap);
        files.filter(|file| file.file_name().len() == 64).map(|file| file.path()).collect()
    }
}

//! The cluster that is measured, and its data.

use crate::cluster::{Cluster, Member, Setup};
use anyhow::ensure;
use futures::{StreamExt, TryStreamExt};
use std::path::PathBuf;
use std::time::Duration;
use synod_client::{AppendOptions, Client, NewEntry};

/// Entries of a request in batches.
pub(crate) const BATCH: u64 = 100;

/// A cluster, and a client of its first leader.
pub(crate) struct Subject {
    pub(crate) cluster: Cluster,
    pub(crate) client: Client,
    leader: usize,
    program: PathBuf,
}

impl Subject {
    pub(crate) async fn start(setup: &Setup, voters: usize) -> anyhow::Result<Subject> {
        let cluster = Cluster::start_formed(setup, voters).await?;
        let leader = cluster.leader().await?;
        let client = cluster.members[leader].client()?.timeout(Duration::from_secs(120));
        Ok(Subject { cluster, client, leader, program: setup.program().to_owned() })
    }

    pub(crate) fn leader(&self) -> &Member {
        &self.cluster.members[self.leader]
    }

    /// The largest resident memory that a member has had, in bytes.
    pub(crate) fn peak_memory(&self) -> f64 {
        self.cluster.members.iter().map(|member| member.usage().resident).max().unwrap_or_default() as f64
    }

    /// Runs a command of `synod` that uses the admin socket.
    pub(crate) async fn command(&self, arguments: &[&str]) -> anyhow::Result<()> {
        let mut command = tokio::process::Command::new(&self.program);
        let output = command.args(arguments).arg("--data-dir").arg(&self.leader().dir).output().await?;
        ensure!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    }

    /// Appends `count` entries in batches.
    pub(crate) async fn fill(&self, count: u64, entry: impl Fn(u64) -> NewEntry) -> anyhow::Result<()> {
        let appends = (0..count).step_by(BATCH as usize).map(|first| {
            let entries = (first..count.min(first + BATCH)).map(&entry).collect();
            self.client.append_entries(entries, AppendOptions::default())
        });
        Ok(futures::stream::iter(appends).buffered(2).map_ok(drop).try_collect().await?)
    }

    pub(crate) async fn purge(&self) -> anyhow::Result<()> {
        self.command(&["admin", "purge", "--timeout=30m"]).await
    }

    /// Moves every entry into history files, as a purge does.
    pub(crate) async fn seal(&self) -> anyhow::Result<()> {
        self.client.stream("unused").erase(None).await?;
        self.purge().await
    }
}

//! Writes a data set to new servers.

use super::data::{DataSet, SMALL_FILE_ENTRIES, STREAM_LENGTH};
use super::deployment::Deployment;
use super::plan::{Load, System, Workload};
use crate::cluster::{Cluster, poll_until};
use anyhow::{Context, ensure};
use std::path::Path;
use tokio::process::Command;

/// Files whose entries expire within an hour are not merged. That lets small files stand in for those of a large log.
const RULES_AGAINST_MERGES: &str = "rules: [{category: account, maxAge: 50m}]";

/// Appends what the workloads need, and warms the caches.
pub(super) async fn fill(
    data: DataSet,
    deployment: &mut Deployment<'_>,
    workloads: &[&Workload],
) -> anyhow::Result<()> {
    let sizes = deployment.options.sizes;
    let entries = data.streams(&sizes) * STREAM_LENGTH;
    let has_scans = workloads.iter().any(|work| matches!(work.load, Load::Scan { .. }));
    match data {
        DataSet::Streams | DataSet::CachedStreams | DataSet::ColdStreams
            if deployment.system != System::Kafka =>
        {
            deployment.prepare(&format!("-work=fill -entries={entries}")).await?;
            if let Some(cluster) = deployment.cluster() {
                set_seal_bytes(cluster, &format!("{}MiB", sizes.seal)).await?;
                poll_until("the streams are sealed", || async {
                    let unsealed = cluster.members[0].metric("synod_history_unsealed_bytes").await.ok()?;
                    (unsealed >> 20 < 2 * sizes.seal).then_some(())
                })
                .await?;
            }
        }
        DataSet::Log if has_scans && deployment.system != System::Postgres => {
            deployment.prepare(&format!("-work=fill -entries={} -plain", sizes.scan_entries)).await?;
            deployment.prepare(&format!("-work=fill -entries={}", sizes.scan_entries)).await?;
        }
        DataSet::FewFiles => fill_files(deployment, 2, entries / 2).await?,
        DataSet::ManyFiles => fill_files(deployment, sizes.files, SMALL_FILE_ENTRIES).await?,
        _ => return Ok(()),
    }
    match data {
        DataSet::Streams | DataSet::CachedStreams => deployment.prepare("-work=load-all").await,
        DataSet::Log => Ok(()),
        // A small budget is soon full.
        _ => deployment.prepare("-work=load -clients=16 -duration=3s").await,
    }
}

/// Seals `files` history files, each with idempotency keys and `entries` entries.
async fn fill_files(deployment: &mut Deployment<'_>, files: u64, entries: u64) -> anyhow::Result<()> {
    prevent_merges(cluster_of(deployment)?, &deployment.sidecar).await?;
    for file in 0..files {
        let takes_several_requests = entries > SMALL_FILE_ENTRIES;
        if takes_several_requests {
            set_seal_bytes(cluster_of(deployment)?, "64MiB").await?;
        }
        deployment.prepare(&format!("-work=fill -keyed -skip={} -entries={entries}", file * entries)).await?;
        let cluster = cluster_of(deployment)?;
        if takes_several_requests || file == 0 {
            set_seal_bytes(cluster, "32KiB").await?;
        }
        poll_until("a file is sealed", || async {
            (cluster.members[0].metric("synod_history_files").await.ok()? > file).then_some(())
        })
        .await?;
    }
    // The rounds should change the number of files as little as possible.
    set_seal_bytes(cluster_of(deployment)?, "64MiB").await
}

fn cluster_of<'a>(deployment: &'a Deployment<'_>) -> anyhow::Result<&'a Cluster> {
    deployment.cluster().context("only Synod has history files")
}

async fn set_seal_bytes(cluster: &Cluster, size: &str) -> anyhow::Result<()> {
    cluster.admin(cluster.leader().await?, &["settings", "--seal-bytes", size]).map(drop)
}

async fn prevent_merges(cluster: &Cluster, sidecar: &Path) -> anyhow::Result<()> {
    let data_dir = &cluster.members[cluster.leader().await?].dir;
    let rules = data_dir.with_file_name("rules.yaml");
    std::fs::write(&rules, RULES_AGAINST_MERGES)?;
    let mut command = Command::new(sidecar);
    let output = command
        .args(["admin", "retention", "set", "--yes", "--data-dir"])
        .arg(data_dir)
        .arg(rules)
        .output()
        .await?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

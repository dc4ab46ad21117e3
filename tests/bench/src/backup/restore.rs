//! The time and the memory of a restore, and the time of a standby's promotion.

use super::{BATCH, MIB, Options, RandomAppend, Store, enable_backup, flush, postgres, service};
use crate::cluster::{Cluster, Member, poll_until, temp_dir, usage};
use crate::measure::Call;
use serde_json::{Value, json};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;
use synod_proto::admin::v1::{RestoreMode, RestorePhase, RestoreRequest};
use tokio::time::{Instant, sleep};

const WRITERS: u64 = 10;

/// Appends about this many entries, and waits until the archive has them.
async fn fill(member: &Member, entries: u64) -> anyhow::Result<u64> {
    let append = RandomAppend::new(member.client()?, BATCH as usize);
    let writers = (0..WRITERS).map(|_| append.clone()).map(async |mut append| {
        for _ in 0..entries.div_ceil(BATCH * WRITERS) {
            append.once().await.map_err(anyhow::Error::msg)?;
        }
        anyhow::Ok(())
    });
    futures::future::try_join_all(writers).await?;
    Ok(flush(member).await?.archive.map_or(0, |archive| archive.last_index))
}

/// The seconds from the request for a promotion until the standby has acknowledged an append.
pub(super) async fn measure_promotion(options: &Options) -> anyhow::Result<f64> {
    let (source, store) = (Cluster::start_formed(&options.setup, 1).await?, Store::start(options).await?);
    let last = fill(enable_backup(&source, store.location_json()).await?, options.entries / 10).await?;
    let target = Cluster::start_in(&options.setup, temp_dir(options.setup.dir())?).await?;
    let new_cluster_id = uuid::Uuid::new_v4().as_bytes().to_vec().into();
    let mut request =
        RestoreRequest { location: Some(store.location()), new_cluster_id, ..RestoreRequest::default() };
    let service = service(&target.members[0])?;
    let reach = async |request: &RestoreRequest, phase| {
        poll_until("the restore advances", || async {
            let response = service.clone().restore(request.clone()).await;
            response.ok()?.into_inner().restore.filter(|state| state.phase() == phase)
        })
        .await
    };
    request.set_mode(RestoreMode::Standby);
    request.source_cluster_id =
        reach(&request, RestorePhase::Following).await?.source.unwrap_or_default().cluster_id;
    request.set_mode(RestoreMode::Force);
    let began = Instant::now();
    reach(&request, RestorePhase::Done).await?;
    let appended = target.members[0].client()?.append("first").await?;
    let seconds = began.elapsed().as_secs_f64();
    anyhow::ensure!(appended.first_index == last + 1, "the standby lacks entries");
    println!("Promotion of a standby with {last} entries, until its first append: {seconds:.1} s");
    Ok(seconds)
}

/// Restores from a directory. Returns the seconds until the new member leads, and the peak memory of the restore in MiB.
async fn restore(options: &Options, archive: &Path, last: u64) -> anyhow::Result<(f64, f64)> {
    let dir = temp_dir(options.setup.dir())?;
    let mut command = Command::new(options.setup.program());
    command
        .args(["restore", "--name=dev-0", "--from"])
        .arg(archive)
        .arg("--to")
        .arg(dir.path().join("dev-0"));
    let (began, mut process, mut peak) = (Instant::now(), command.stdout(Stdio::null()).spawn()?, 0);
    while process.try_wait()?.is_none() {
        peak = peak.max(usage(&process.id().to_string()).resident);
        sleep(Duration::from_millis(2)).await;
    }
    let cluster = Cluster::start_in(&options.setup, dir).await?;
    cluster.leader().await?;
    anyhow::ensure!(cluster.members[0].status().await?.last_index == last, "the restore has failed");
    Ok((began.elapsed().as_secs_f64(), peak as f64 / MIB))
}

/// A small and a large restore, and PostgreSQL's replay of as many rows as the large one.
pub(super) async fn measure_restores(options: &Options) -> anyhow::Result<Value> {
    println!("Restore from a directory, until the server takes writes:");
    let mut results = Vec::new();
    for entries in [options.entries / 100, options.entries] {
        let (source, archive) =
            (Cluster::start_formed(&options.setup, 1).await?, temp_dir(options.setup.dir())?);
        let last = fill(enable_backup(&source, json!({"url": archive.path()})).await?, entries).await?;
        drop(source);
        let (seconds, mib) = restore(options, archive.path(), last).await?;
        println!("  Synod       {last:>9} entries {seconds:>6.1} s, peak memory {mib:.0} MiB");
        results.push(json!({"system": "synod", "entries": last, "seconds": seconds, "mib": mib}));
    }
    let seconds = postgres::measure_replay(options).await?;
    println!("  PostgreSQL  {:>9} rows    {seconds:>6.1} s", options.entries);
    results.push(json!({"system": "postgres", "entries": options.entries, "seconds": seconds}));
    Ok(results.into())
}

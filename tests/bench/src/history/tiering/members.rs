//! A restart and a new voter. Neither may download the history.

use super::log::TieredLog;
use crate::cluster::{member_id, poll_until};
use crate::figure::Bound;
use crate::history::{MIB, Rows};
use anyhow::Context;
use futures::TryStreamExt;
use std::time::Instant;
use synod_client::{Consistency, ReadOptions};

async fn restart(log: &mut TieredLog, rows: &mut Rows) -> anyhow::Result<()> {
    log.peak_memory();
    log.store.relay.take_traffic();
    let began = log.subject.cluster.restart(0..1)?;
    // The SDK's backoff would add to the time.
    poll_until("the member listens", || async {
        tokio::net::UnixStream::connect(&log.subject.leader().socket).await.ok()
    })
    .await?;
    log.subject.cluster.leader().await?;
    let mut newest = std::pin::pin!(log.subject.client.read(log.entries(), ReadOptions::default()));
    log.check(&newest.try_next().await?.context("the last entry is lost")?)?;
    rows.add("from a kill to a linearizable read, s", None, began.elapsed().as_secs_f64());
    rows.add(
        "restart, MiB fetched from the store",
        None,
        log.store.relay.take_traffic().fetched as f64 / MIB,
    );
    Ok(())
}

async fn add_and_remove_voter(log: &mut TieredLog, rows: &mut Rows) -> anyhow::Result<()> {
    let new = log.subject.cluster.add().await?;
    let (began, cluster) = (Instant::now(), &log.subject.cluster);
    let id = member_id(cluster.members[new].id);
    cluster.add_learner(new).await?;
    cluster.admin(0, &["add-voter", "--member", &id, "--timeout=5m"])?;
    rows.add("from an empty member to a voter, s", None, began.elapsed().as_secs_f64());
    let history = cluster.members[new].status().await?.history.context("the new member has no log")?;
    let tiering = history.tiering.unwrap_or_default();
    rows.add("new voter, MiB of tables", None, tiering.table_bytes as f64 / MIB);
    rows.add("new voter, whole files", Some(Bound::AtMost(0.0)), tiering.local_files as f64);
    rows.add(
        "new voter, MiB fetched from the store",
        None,
        log.store.relay.take_traffic().fetched as f64 / MIB,
    );
    log.peak_memory();
    cluster.admin(0, &["remove", "--member", &id, "--timeout=5m"])?;
    let dir = log.subject.cluster.members.remove(new).dir.clone();
    log.subject.client.tail(Consistency::Linearizable).await?;
    Ok(std::fs::remove_dir_all(dir)?)
}

pub(super) async fn run(log: &mut TieredLog) -> anyhow::Result<Rows> {
    let mut rows =
        Rows::new(format!("{} entries, {} MiB of history", log.entries(), log.status().await?.0.bytes >> 20));
    restart(log, &mut rows).await.context("the restart")?;
    add_and_remove_voter(log, &mut rows).await.context("the new voter")?;
    Ok(rows)
}

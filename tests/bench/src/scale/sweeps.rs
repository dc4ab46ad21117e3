//! One sweep for each dimension.

use super::restart::{self, Batch, fill};
use super::{Costs, Dimension, Options, Point, measure_appends, measurement_name};
use crate::cluster::Cluster;
use crate::disturbance::undisturbed;
use crate::fan_out;
use futures::{StreamExt, TryStreamExt};
use synod_client::{AppendOptions, Client, Deduplication, IdempotencyKey};

/// Number of clients, unless it is the swept dimension.
const CLIENTS: u32 = 64;
/// Bytes of an entry, unless it is the swept dimension.
const SIZE: u32 = 100;
/// Maximum number of concurrent appends with a key.
const IN_FLIGHT: usize = 1_024;

fn record(points: &mut Vec<Point>, dimension: Dimension, point: Point) {
    point.print(dimension);
    points.push(point);
}

pub(super) async fn sweep_clients(options: &Options) -> anyhow::Result<Vec<Point>> {
    let (cluster, mut points) = (Cluster::start(&options.setup).await?, Vec::new());
    for clients in [1, 4, 16, 64, 256, 1_000, 4_000] {
        let point =
            measure_appends(&cluster, options, Dimension::Clients, f64::from(clients), clients, SIZE).await?;
        record(&mut points, Dimension::Clients, point);
    }
    Ok(points)
}

pub(super) async fn sweep_sizes(options: &Options) -> anyhow::Result<Vec<Point>> {
    let mut points = Vec::new();
    for size in [16, 100, 1_000, 10_000, 100_000, 1 << 20] {
        // Each point has its own log, so that it does not pay for pending writes of another one.
        let cluster = Cluster::start(&options.setup).await?;
        record(
            &mut points,
            Dimension::Sizes,
            measure_appends(&cluster, options, Dimension::Sizes, f64::from(size), CLIENTS, size).await?,
        );
    }
    Ok(points)
}

pub(super) async fn sweep_members(options: &Options) -> anyhow::Result<Vec<Point>> {
    let mut points = Vec::new();
    for members in [1, 3, 5, 7] {
        let cluster = Cluster::start_formed(&options.setup, members).await?;
        record(
            &mut points,
            Dimension::Members,
            measure_appends(&cluster, options, Dimension::Members, members as f64, CLIENTS, SIZE).await?,
        );
    }
    Ok(points)
}

pub(super) async fn sweep_entries(options: &Options) -> anyhow::Result<Vec<Point>> {
    let mut points = Vec::new();
    for entries in [10_000_u64, 100_000, 1_000_000, 10_000_000]
        .into_iter()
        .filter(|entries| *entries <= options.max_entries)
    {
        // Each point has its own log, since the measurement appends more than the smallest logs hold.
        let mut cluster = Cluster::start(&options.setup).await?;
        let client = cluster.members[cluster.leader().await?].client()?;
        fill(&client, entries / 100, 16, Batch { entry_bytes: SIZE as usize, entries: 100 }).await?;
        cluster.wait_replicated().await?;
        let start = restart::measure(&mut cluster, entries).await?;
        let (start_s, cluster_start_s) = (Some(start.follower_seconds), Some(start.cluster_seconds));
        let point =
            measure_appends(&cluster, options, Dimension::Entries, entries as f64, CLIENTS, SIZE).await?;
        record(&mut points, Dimension::Entries, Point { start_s, cluster_start_s, ..point });
    }
    Ok(points)
}

pub(super) async fn sweep_subscribers(options: &Options) -> anyhow::Result<Vec<Point>> {
    let mut points = Vec::new();
    for readers in [1, 10, 100, 1_000] {
        let point = undisturbed(&measurement_name(Dimension::Subscribers), async || {
            let cluster = Cluster::start(&options.setup).await?;
            let costs = Costs::begin(&cluster).await?;
            let fan =
                fan_out::measure(&cluster, readers, std::time::Duration::from_secs(options.seconds)).await?;
            let mut point = Point {
                at: readers as f64,
                per_second: fan.appended_per_second,
                given_per_second: Some(fan.given_per_second),
                ..Point::default()
            };
            costs.end(&cluster, fan.appended as f64, &mut point);
            Ok(point)
        })
        .await?;
        record(&mut points, Dimension::Subscribers, point);
    }
    Ok(points)
}

pub(super) async fn sweep_keys(options: &Options) -> anyhow::Result<Vec<Point>> {
    let (cluster, mut points, mut has) = (Cluster::start(&options.setup).await?, Vec::new(), 0_u64);
    let leader = cluster.leader().await?;
    cluster.admin(leader, &["settings", "--session-rows", "1000000"])?;
    let client = cluster.members[leader].client()?;
    // 990,000 keys leave space for the measurement's own session.
    for keys in [0, 1_000, 10_000, 100_000, 990_000].into_iter().filter(|keys| *keys <= options.max_keys) {
        append_with_keys(&client, has..keys).await?;
        has = keys;
        cluster.wait_replicated().await?;
        record(
            &mut points,
            Dimension::Keys,
            measure_appends(&cluster, options, Dimension::Keys, keys as f64, CLIENTS, SIZE).await?,
        );
    }
    Ok(points)
}

/// Appends an entry with each of these numbers as its key.
async fn append_with_keys(client: &Client, keys: std::ops::Range<u64>) -> anyhow::Result<()> {
    let append = |key: u64| async move {
        let deduplication = Deduplication::Key(IdempotencyKey::new(key.to_be_bytes().to_vec()));
        let how = AppendOptions { deduplication, ..AppendOptions::default() };
        client.append_with(vec!["x".into()], how).await.map(drop)
    };
    futures::stream::iter(keys).map(append).buffer_unordered(IN_FLIGHT).try_collect::<()>().await?;
    Ok(())
}

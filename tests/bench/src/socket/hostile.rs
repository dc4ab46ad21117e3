//! Measures a client beside hostile connections: silent ones, and requests whose responses are not read.

use super::{Options, cluster, print_results, unary};
use bytes::Bytes;
use std::time::Duration;
use synod_proto::v1::SubscribeRequest;
use synod_proto::v1::log_client::LogClient;
use synod_proto::v1::subscribe_request::Start;
use tokio::net::UnixStream;
use tokio::time::Instant;

/// Number of connections without any request.
const SILENT_CONNECTIONS: usize = 1_000;
/// Number of subscriptions that are not read.
const UNREAD_SUBSCRIPTIONS: usize = 256;

pub(super) async fn run(options: &Options) -> anyhow::Result<()> {
    let mut cluster = cluster(options).await?;
    let leader = cluster.leader().await?;
    let socket = cluster.members[leader].socket.clone();
    let client = cluster.members[leader].client()?;
    for _ in 0..32 {
        client.append_many(vec![Bytes::from(vec![b'x'; 1 << 10]); 500]).await?;
    }
    let alone = unary::measure_appends(&socket, options.span()).await?;
    let before = cluster.members[leader].usage().resident_now;
    let mut silent = Vec::new();
    for _ in 0..SILENT_CONNECTIONS {
        // A rejected connection has no effect, which is part of the defence.
        silent.extend(UnixStream::connect(&socket).await);
    }
    let mut unread = Vec::new();
    for _ in 0..UNREAD_SUBSCRIPTIONS.div_ceil(64) {
        let log = LogClient::new(synod_client::wire::channel(&socket)?);
        for _ in 0..64 {
            let start = Some(Start::From(1));
            unread.extend(log.clone().subscribe(SubscribeRequest { start, end: None }).await);
        }
    }
    let beside = unary::measure_appends(&socket, options.span()).await?;
    let after = cluster.members[leader].usage().resident_now;
    let began = Instant::now();
    let ended = cluster.members[leader].terminate(Duration::from_secs(30));
    let stop = began.elapsed().as_secs_f64();
    let results = serde_json::json!({
        "silent": silent.len(), "unread": unread.len(), "alone": alone, "beside": beside,
        "p99_ratio": beside.p99_ms / alone.p99_ms, "memory_more_mib": after.saturating_sub(before) >> 20,
        "stop_seconds": stop, "stopped": ended,
    });
    print_results("hostile", &results)
}

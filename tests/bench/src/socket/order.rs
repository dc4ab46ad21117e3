//! Checks that the appends of one client keep the order of their requests.

use super::{Options, cluster, print_results};
use anyhow::ensure;
use bytes::Bytes;
use futures::stream::FuturesOrdered;
use futures::{StreamExt, TryStreamExt};
use std::time::Duration;
use synod_client::AppendOptions;

/// Number of parallel appends.
const IN_FLIGHT: usize = 10_000;

pub(super) async fn run(options: &Options) -> anyhow::Result<()> {
    let cluster = cluster(options).await?;
    let client = cluster.members[cluster.leader().await?].client()?;
    let (mut in_flight, mut indexes) = (FuturesOrdered::new(), Vec::new());
    for n in 0..10 * IN_FLIGHT {
        let client = client.clone();
        let long_timeout =
            AppendOptions { timeout: Some(Duration::from_secs(60)), ..AppendOptions::default() };
        let mut append = Box::pin(tokio::task::unconstrained(async move {
            client.append_with(vec![Bytes::from(n.to_string())], long_timeout).await
        }));
        // The first poll determines the order of the requests.
        ensure!(futures::poll!(&mut append).is_pending(), "an append was acknowledged at once");
        in_flight.push_back(append);
        if in_flight.len() == IN_FLIGHT {
            indexes.extend(in_flight.next().await.transpose()?.map(|appended| appended.first_index));
        }
    }
    while let Some(appended) = in_flight.try_next().await? {
        indexes.push(appended.first_index);
    }
    let inversions = indexes.windows(2).filter(|pair| pair[0] > pair[1]).count();
    print_results(
        "order",
        &serde_json::json!({ "under_way": IN_FLIGHT, "appended": indexes.len(), "inversions": inversions }),
    )
}

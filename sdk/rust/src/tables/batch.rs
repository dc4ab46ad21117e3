//! Sends concurrent linearizable gets of a table in one request.
//!
//! A get joins only a request that is sent after it began. It is sent alone only if the member declines to serve it in a batch.

use crate::error::RequestError;
use crate::read::MAX_MESSAGE_BYTES;
use crate::retry::{BatchWaiter, batch_timeout, finish_batch, join_batches};
use crate::transport::Transport;
use futures::future::join_all;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use synod_proto::v1::tables_client::TablesClient;
use synod_proto::v1::{GetRowsRequest, GetRowsResponse};
use tokio::sync::mpsc;

const MAX_KEYS: usize = 256;

pub(super) fn service(channel: &Transport) -> TablesClient<Transport> {
    TablesClient::new(channel.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES)
}

struct WaitingGet {
    table: String,
    key: String,
    response: BatchWaiter<GetRowsResponse>,
}

/// Its task starts with the first get, and ends with the client.
#[derive(Clone, Debug, Default)]
pub(crate) struct GetBatcher(Arc<OnceLock<mpsc::UnboundedSender<WaitingGet>>>);

impl GetBatcher {
    /// The response for one key; `None` if the caller must send its own request.
    pub(super) async fn get(
        &self,
        channel: &Transport,
        table: &str,
        key: &str,
        timeout: Duration,
    ) -> Result<Option<GetRowsResponse>, RequestError> {
        let queue = self.0.get_or_init(|| {
            // Bounded by the callers.
            let (queue, gets) = mpsc::unbounded_channel();
            tokio::spawn(send_batches(channel.clone(), gets));
            queue
        });
        let join = |response| {
            drop(queue.send(WaitingGet { table: table.to_owned(), key: key.to_owned(), response }))
        };
        join_batches(timeout, join).await
    }
}

async fn send_batches(channel: Transport, mut queue: mpsc::UnboundedReceiver<WaitingGet>) {
    let mut gets = Vec::new();
    while queue.recv_many(&mut gets, MAX_KEYS).await > 0 {
        let mut tables = BTreeMap::<String, Vec<WaitingGet>>::new();
        for mut get in gets.drain(..).filter(|get| !get.response.is_gone()) {
            tables.entry(std::mem::take(&mut get.table)).or_default().push(get);
        }
        join_all(tables.into_iter().map(|(table, gets)| send_batch(&channel, table, gets))).await;
    }
}

async fn send_batch(channel: &Transport, table: String, gets: Vec<WaitingGet>) {
    let (keys, responses): (_, Vec<_>) = gets.into_iter().map(|get| (get.key, get.response)).unzip();
    let mut request = tonic::Request::new(GetRowsRequest { table, keys, consistency: None });
    request.set_timeout(batch_timeout(&responses));
    let parts = service(channel).get_rows(request).await.map(|found| {
        let GetRowsResponse { rows, through } = found.into_inner();
        rows.into_iter().map(|row| GetRowsResponse { rows: vec![row], through }).collect()
    });
    finish_batch(responses, parts);
}

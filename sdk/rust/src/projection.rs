//! Projections: batches of entries, each with the position to store (docs: decisions/0176).

use crate::{
    Client, Entry, Query, Reason, RegisterOptions, RequestError, SubscribeOptions, Subscription, Until,
};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

const BATCH_ENTRIES: usize = 500;
/// How long a batch waits for more entries after its first.
const LINGER: Duration = Duration::from_millis(10);
/// How often a projection without matches checks whether its position has moved.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// How far a projection has come. Store it in the same transaction as the projection's data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Position {
    /// The log that the index belongs to.
    pub log_id: String,
    /// Every match up to this index is in the projection.
    pub index: u64,
}

/// Options of [`Client::project`].
#[derive(Clone, Debug, Default)]
pub struct ProjectOptions {
    /// The stored position; `None` begins with the first entry.
    pub position: Option<Position>,
    /// A consumer to register and advance, so that the log keeps entries and tombstones until the projection has them.
    pub consumer: Option<String>,
    /// See [`SubscribeOptions::retained_only`].
    pub retained_only: bool,
    /// Where it ends.
    pub until: Until,
}

impl Client {
    /// Calls `apply` with the matches of `query` in batches of at most 500, and with the position after each batch. A batch
    /// is empty if only the position has moved. Once it has started, outages are waited out; drop the future to stop.
    ///
    /// # Errors
    /// Returns the error of `apply`, or that of the subscription. After `Reason::OtherLog` or `Reason::Compacted`, rebuild
    /// the projection: empty it, and pass no position, which also moves the consumer back.
    pub async fn project<E: From<RequestError>, F: Future<Output = Result<(), E>>>(
        &self,
        query: Query,
        options: ProjectOptions,
        mut apply: impl FnMut(Vec<Entry>, Position) -> F,
    ) -> Result<(), E> {
        let ProjectOptions { position, consumer, retained_only, until } = options;
        let log_id = self.log_id().await?;
        if let Some(position) = &position
            && position.log_id != log_id
            && !self.continues(&position.log_id).await?
        {
            let message = "the position belongs to another log: rebuild the projection";
            return Err(RequestError::local(Reason::OtherLog, message).into());
        }
        let mut index = position.map_or(0, |position| position.index);
        let options =
            SubscribeOptions { query: Some(query), retained_only, until, ..SubscribeOptions::default() };
        let mut subscription = self.subscribe_with(index.saturating_add(1), options).await?;
        let mut recorded = match &consumer {
            Some(name) => self.register_projection(name, index == 0).await?,
            None => 0,
        };
        loop {
            let (entries, has_ended) = next_batch(&mut subscription).await?;
            if subscription.through() > index {
                index = subscription.through();
                apply(entries, Position { log_id: log_id.clone(), index }).await?;
            }
            if let Some(name) = consumer.as_ref().filter(|_| recorded < index) {
                match self.consumers().advance(name, index).await {
                    Ok(advanced) => recorded = advanced,
                    Err(error) if error.is_final() => return Err(error.into()),
                    Err(error) => tracing::warn!(%error, "the consumer will be advanced later"),
                }
            }
            if has_ended {
                return Ok(());
            }
        }
    }

    /// Returns the consumer's index. A rebuild moves it back to the log's start, so that what it had missed no longer counts.
    async fn register_projection(&self, name: &str, is_rebuild: bool) -> Result<u64, RequestError> {
        let consumers = self.consumers();
        let registered = consumers.register_with(name, RegisterOptions::default()).await?;
        if registered.created || !is_rebuild {
            return Ok(registered.index);
        }
        match consumers.seek(name, 0).await {
            Err(RequestError { reason: Reason::Compacted, first_index: Some(first), .. }) => {
                consumers.seek(name, first.saturating_sub(1)).await
            }
            result => result,
        }
    }
}

/// Returns the next entries, and whether the subscription has ended.
async fn next_batch(subscription: &mut Subscription) -> Result<(Vec<Entry>, bool), RequestError> {
    let (mut entries, mut deadline) = (Vec::new(), Instant::now() + IDLE_INTERVAL);
    while entries.len() < BATCH_ENTRIES {
        let Ok(next) = timeout_at(deadline, subscription.recv()).await else { break };
        let Some(entry) = next? else { return Ok((entries, true)) };
        if entries.is_empty() {
            deadline = Instant::now() + LINGER;
        }
        entries.push(entry);
    }
    Ok((entries, false))
}

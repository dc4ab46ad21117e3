//! Projections: batches of entries, each with the position to store (docs: decisions/0176).

use crate::{
    Client, Consistency, Entry, Query, Reason, RegisterOptions, RequestError, SubscribeOptions, Subscription,
    Until,
};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

const BATCH_ENTRIES: usize = 500;
/// How long a batch waits for more entries after its first.
const LINGER: Duration = Duration::from_millis(10);
/// How often a projection without matches checks whether its position has moved.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// Pause before a projection is rebuilt, and between the attempts during an outage.
const REBUILD_DELAY: Duration = Duration::from_millis(200);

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
    /// Set it if `apply` handles [redaction markers](Entry::redaction_marker). Otherwise a marker makes the projection out of date.
    pub redaction_markers: bool,
}

/// Why a projection has stopped following its subscription.
enum Interruption<E> {
    Log(RequestError),
    Application(E),
}

impl<E> From<RequestError> for Interruption<E> {
    fn from(error: RequestError) -> Self {
        Interruption::Log(error)
    }
}

impl Client {
    /// Calls `apply` with the matches of `query` in batches of at most 500, and with the position after each batch. A batch
    /// is empty if only the position has moved. Once it has started, outages are waited out; drop the future to stop.
    ///
    /// # Errors
    /// Returns the error of `apply`, or that of the subscription. After `Reason::OtherLog` or `Reason::Compacted`, rebuild
    /// the projection: empty it, and pass no position, which also moves the consumer back. [`Client::project_with_reset`] does
    /// that after `Reason::Compacted`, which means that the projection has missed a removal or a redaction.
    pub async fn project<E: From<RequestError>, F: Future<Output = Result<(), E>>>(
        &self,
        query: Query,
        options: ProjectOptions,
        mut apply: impl FnMut(Vec<Entry>, Position) -> F,
    ) -> Result<(), E> {
        let (subscription, position) = self.open_projection(&query, &options).await?;
        match self.follow_projection(subscription, position, &options, &mut apply).await {
            Ok(()) => Ok(()),
            Err(Interruption::Log(error)) => Err(error.into()),
            Err(Interruption::Application(error)) => Err(error),
        }
    }

    /// Like [`Client::project`], but rebuilds a projection that is out of date. `reset` must delete its data and its position.
    ///
    /// # Errors
    /// As [`Client::project`]. `Reason::Compacted` means that the log cannot rebuild the projection, which was then not reset.
    pub async fn project_with_reset<E, F, R>(
        &self,
        query: Query,
        mut options: ProjectOptions,
        mut apply: impl FnMut(Vec<Entry>, Position) -> F,
        mut reset: impl FnMut() -> R,
    ) -> Result<(), E>
    where
        E: From<RequestError>,
        F: Future<Output = Result<(), E>>,
        R: Future<Output = Result<(), E>>,
    {
        let mut opened = self.open_projection(&query, &options).await;
        options.position = None;
        loop {
            let error = match opened {
                Ok((subscription, position)) => {
                    match self.follow_projection(subscription, position, &options, &mut apply).await {
                        Ok(()) => return Ok(()),
                        Err(Interruption::Application(error)) => return Err(error),
                        Err(Interruption::Log(error)) => error,
                    }
                }
                Err(error) => error,
            };
            if error.reason != Reason::Compacted {
                return Err(error.into());
            }
            tracing::warn!(%error, "the projection is out of date");
            // The subscription comes first: data that the log cannot rebuild must not be deleted.
            opened = Ok(self.reopen_projection(&query, &options).await?);
            reset().await?;
        }
    }

    /// Fails with `Reason::OtherLog` if a stored position is of another log, or beyond the end of this one.
    pub(crate) async fn check_position(&self, position: &Position) -> Result<(), RequestError> {
        if position.log_id != self.log_id().await? && !self.continues(&position.log_id).await? {
            let message = "the position belongs to another log: rebuild your copy, without a position";
            return Err(RequestError::local(Reason::OtherLog, message));
        }
        // The first read needs no leader. The second tells a member that lags from a log that has lost entries.
        if position.index > 0
            && self.tail(Consistency::Sequential).await? < position.index
            && self.tail(Consistency::Linearizable).await? < position.index
        {
            let message = "the position is beyond the end of the log, which was rolled back: rebuild your copy, without a position";
            return Err(RequestError::local(Reason::OtherLog, message));
        }
        Ok(())
    }

    async fn open_projection(
        &self,
        query: &Query,
        options: &ProjectOptions,
    ) -> Result<(Subscription, Position), RequestError> {
        let log_id = self.log_id().await?;
        if let Some(position) = &options.position {
            self.check_position(position).await?;
        }
        let index = options.position.as_ref().map_or(0, |position| position.index);
        let ProjectOptions { retained_only, until, .. } = *options;
        let options = SubscribeOptions {
            query: Some(query.clone()),
            retained_only,
            until,
            notices: true,
            ..SubscribeOptions::default()
        };
        Ok((self.subscribe_with(index.saturating_add(1), options).await?, Position { log_id, index }))
    }

    async fn reopen_projection(
        &self,
        query: &Query,
        options: &ProjectOptions,
    ) -> Result<(Subscription, Position), RequestError> {
        loop {
            tokio::time::sleep(REBUILD_DELAY).await;
            match self.open_projection(query, options).await {
                Err(error) if !error.is_final() => tracing::warn!(%error, "the projection waits for the log"),
                result => return result,
            }
        }
    }

    async fn follow_projection<E, F: Future<Output = Result<(), E>>>(
        &self,
        mut subscription: Subscription,
        Position { log_id, mut index }: Position,
        options: &ProjectOptions,
        apply: &mut impl FnMut(Vec<Entry>, Position) -> F,
    ) -> Result<(), Interruption<E>> {
        let consumer = &options.consumer;
        let mut recorded = match consumer {
            Some(name) => self.register_projection(name, index == 0).await?,
            None => 0,
        };
        loop {
            let (entries, has_ended) = next_batch(&mut subscription).await?;
            if !options.redaction_markers && entries.iter().any(|entry| entry.redaction_marker) {
                let message = "an erasure has redacted entries that the projection may have: rebuild it, or handle redaction markers";
                return Err(RequestError::local(Reason::Compacted, message).into());
            }
            if subscription.through() > index {
                index = subscription.through();
                apply(entries, Position { log_id: log_id.clone(), index })
                    .await
                    .map_err(Interruption::Application)?;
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

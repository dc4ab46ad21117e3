//! Projections: one writer copies whole appends into a read model (docs: design/clients.md, "Projections").

use crate::error::status_to_error;
use crate::retry::{ATTEMPT_TIMEOUT, IDLE_TIMEOUT};
use crate::{
    Client, Entry, LockGuard, LockOptions, Query, Reason, RegisterOptions, RequestError, Until, query, read,
};
use std::pin::pin;
use std::time::Duration;
use synod_proto::v1::subscribe_request::{End, Start};
use synod_proto::v1::{AtTail, ReadMode, SubscribeRequest, SubscribeResponse};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::{Request, Streaming};

/// A batch with this many entries takes no further message.
const BATCH_ENTRIES: usize = 500;
/// How long a batch waits for more messages after its first.
const LINGER: Duration = Duration::from_millis(10);
/// The pause between two attempts.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// How long an attempt waits for the release of its lock.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// The default of [`ProjectOptions::handler_timeout`].
const HANDLER_TIMEOUT: Duration = Duration::from_secs(60);

/// What a read model stores in one transaction.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Batch {
    /// The matches and tombstones of whole appends. There are none if only the position has moved.
    pub entries: Vec<Entry>,
    /// The position that the read model must have; empty at the beginning.
    pub previous: String,
    /// The position to store in its place.
    pub position: String,
    /// The read model then has every match up to this index.
    pub through: u64,
}

/// The data that [`Client::project`] keeps up to date. Implement the methods as `async fn`.
pub trait ReadModel {
    /// The error of the model, which ends the projection.
    type Error: From<RequestError>;

    /// Returns the stored position; empty if there is none.
    fn position(&mut self) -> impl Future<Output = Result<String, Self::Error>> + Send;

    /// In one transaction: if the stored position is `batch.previous`, stores the entries and `batch.position`. Returns whether
    /// it was.
    fn apply(&mut self, batch: Batch) -> impl Future<Output = Result<bool, Self::Error>> + Send;

    /// Removes what the model has copied from entries that an erasure has redacted since. It may get an entry twice, or one that
    /// the model never had. By default the projection stops with `Reason::Compacted`.
    fn redact(&mut self, _entries: Vec<Entry>) -> impl Future<Output = Result<(), Self::Error>> + Send {
        let message =
            "an erasure has redacted entries that the read model may have: implement ReadModel::redact";
        async move { Err(RequestError::local(Reason::Compacted, message).into()) }
    }

    /// Deletes the data and the position in one transaction if the position is `previous`, and returns whether it was. It is
    /// called only if the model has missed a removal or entries of a wider query, and the log can rebuild it. By default the
    /// projection stops with `Reason::Compacted`.
    fn reset(&mut self, _previous: String) -> impl Future<Output = Result<bool, Self::Error>> + Send {
        let message = "the read model has missed a removal, or entries that its query now selects: delete its data and its position, \
                       or implement ReadModel::reset";
        async move {
            Err(RequestError { can_reload: Some(true), ..RequestError::local(Reason::Compacted, message) }
                .into())
        }
    }
}

/// Options of [`Client::project`].
#[derive(Clone, Debug, Default)]
pub struct ProjectOptions {
    /// A consumer to register and advance, so that the log keeps entries until the model has them. The projection first waits for
    /// the lock of this name, so any number of processes can run it, and one writes. A remote client needs `consume` and `lock`.
    pub consumer: Option<String>,
    /// See [`crate::SubscribeOptions::retained_only`].
    pub retained_only: bool,
    /// Where it ends.
    pub until: Until,
    /// How long a call of the model may keep the lock; a minute by default. After that the lock is released, so that another process
    /// can take over. The call is not cancelled, and the projection continues when it has returned.
    pub handler_timeout: Option<Duration>,
}

/// Why an attempt has not reached the end of the projection.
enum Interruption<E> {
    /// The lock was lost, or the stored position has changed.
    Restart,
    Log(RequestError),
    /// It causes neither a retry nor a reset.
    Model(E),
}

impl<E> From<RequestError> for Interruption<E> {
    fn from(error: RequestError) -> Self {
        Interruption::Log(error)
    }
}

impl Client {
    /// Keeps a read model up to date with the matches of `query`, in batches of whole appends. Once it has started, outages are
    /// waited out; drop the future to stop.
    ///
    /// # Errors
    /// Those of the model, `Reason::OtherLog` after a restore, and `Reason::Compacted` if the model cannot be brought up to date.
    pub async fn project<M: ReadModel>(
        &self,
        query: Query,
        model: &mut M,
        options: ProjectOptions,
    ) -> Result<(), M::Error> {
        let ProjectOptions { consumer, retained_only, until, handler_timeout } = options;
        let request = SubscribeRequest {
            start: Some(Start::From(1)),
            query: query::filter(Some(query))?,
            mode: ReadMode::Changes.into(),
            consumer: consumer.clone().unwrap_or_default(),
            retained_only,
            end: match until {
                Until::Never => None,
                Until::Index(index) => Some(End::Until(index)),
                // Only the member knows whether the redactions of an erasure are still to come.
                Until::Tail => Some(End::Tail(AtTail {})),
            },
            ..SubscribeRequest::default()
        };
        // A wrong address fails here.
        self.log_id().await?;
        let hold = Hold { lock: None, handler_timeout: handler_timeout.unwrap_or(HANDLER_TIMEOUT) };
        let mut projection = Projection { client: self, model, request, consumer, recorded: 0, hold };
        loop {
            match Box::pin(projection.attempt()).await {
                Ok(()) => return Ok(()),
                Err(Interruption::Model(error)) => return Err(error),
                Err(Interruption::Log(error)) if error.is_final() => return Err(error.into()),
                Err(Interruption::Log(error)) => tracing::warn!(%error, "the projection waits for the log"),
                Err(Interruption::Restart) => {}
            }
            sleep(RETRY_DELAY).await;
        }
    }
}

/// The lock of a projection, which it keeps only while its model makes progress.
struct Hold {
    lock: Option<LockGuard>,
    handler_timeout: Duration,
}

impl Hold {
    /// Waits for a call of the model, and releases the lock if that takes too long.
    async fn watch<T>(&mut self, call: impl Future<Output = T>) -> T {
        let mut call = pin!(call);
        if let Ok(result) = timeout(self.handler_timeout, &mut call).await {
            return result;
        }
        tracing::error!(timeout = ?self.handler_timeout, "the read model has not returned, so another process may take over");
        futures::join!(call, self.release()).0
    }

    async fn release(&mut self) {
        if let Some(lock) = self.lock.take() {
            // If this fails, the lock expires.
            let _ = timeout(RELEASE_TIMEOUT, lock.release()).await;
        }
    }
}

/// One call of `project`. Whatever interrupts it, it takes the lock again and continues at the stored position.
struct Projection<'a, M> {
    client: &'a Client,
    model: &'a mut M,
    /// Its position is that of the read model.
    request: SubscribeRequest,
    consumer: Option<String>,
    /// The index of the consumer.
    recorded: u64,
    hold: Hold,
}

impl<M: ReadModel> Projection<'_, M> {
    /// Holds the lock once.
    async fn attempt(&mut self) -> Result<(), Interruption<M::Error>> {
        self.hold.lock = match &self.consumer {
            Some(name) => Some(self.client.lock(name).acquire(LockOptions::default()).await?),
            None => None,
        };
        let result = match self.follow().await {
            Err(Interruption::Log(error)) if error.can_reload == Some(true) => self.reset(error).await,
            result => result,
        };
        self.hold.release().await;
        result
    }

    fn check_lock(&self) -> Result<(), Interruption<M::Error>> {
        let is_held = self.hold.lock.as_ref().is_some_and(LockGuard::is_held);
        if is_held || self.consumer.is_none() { Ok(()) } else { Err(Interruption::Restart) }
    }

    async fn follow(&mut self) -> Result<(), Interruption<M::Error>> {
        // Only now: the previous holder of the lock has moved the position.
        self.request.position = self.hold.watch(self.model.position()).await.map_err(Interruption::Model)?;
        self.check_lock()?;
        self.register(self.request.position.is_empty()).await?;
        let mut messages = Messages::open(self.client, self.request.clone()).await?;
        // A heartbeat ends each wait, so an idle projection notices the loss of its lock too.
        while let Some(message) = messages.next_merged().await? {
            self.check_lock()?;
            let through = message.through;
            if !self.store(message).await.map_err(Interruption::Model)? {
                tracing::warn!("another writer has moved the position of the read model");
                return Err(Interruption::Restart);
            }
            // The next holder may have begun a rebuild, and moved the consumer back.
            self.check_lock()?;
            self.advance(through).await?;
        }
        if self.request.end.is_some() { Ok(()) } else { Err(Interruption::Restart) }
    }

    /// Returns false if another writer came first.
    async fn store(&mut self, message: SubscribeResponse) -> Result<bool, M::Error> {
        let SubscribeResponse { entries, redacted, position, through, .. } = message;
        self.client.not_before(through);
        if !redacted.is_empty() {
            self.hold.watch(self.model.redact(redacted.into_iter().map(Entry::from).collect())).await?;
        }
        if position == self.request.position {
            return Ok(true);
        }
        let previous = std::mem::replace(&mut self.request.position, position.clone());
        let entries = entries.into_iter().map(Entry::from).collect();
        self.hold.watch(self.model.apply(Batch { entries, previous, position, through })).await
    }

    async fn reset(&mut self, error: RequestError) -> Result<(), Interruption<M::Error>> {
        tracing::warn!(%error, "the read model is out of date");
        // From now on the log keeps what the rebuild needs.
        self.register(true).await?;
        self.hold
            .watch(self.model.reset(self.request.position.clone()))
            .await
            .map_err(Interruption::Model)?;
        Err(Interruption::Restart)
    }

    async fn register(&mut self, from_start: bool) -> Result<(), RequestError> {
        let Some(name) = &self.consumer else { return Ok(()) };
        let registered = self.client.consumers().register_with(name, RegisterOptions::default()).await?;
        self.recorded = registered.index;
        if from_start && !registered.created {
            self.recorded = seek(self.client, name, 0).await?;
        }
        Ok(())
    }

    async fn advance(&mut self, index: u64) -> Result<(), RequestError> {
        let Some(name) = self.consumer.as_ref().filter(|_| index > self.recorded) else { return Ok(()) };
        self.recorded = match self.client.consumers().advance(name, index).await {
            // A removal has passed the consumer. The subscription would have failed if that concerned its query.
            Err(RequestError { reason: Reason::Compacted, .. }) => seek(self.client, name, index).await?,
            result => result?,
        };
        Ok(())
    }
}

/// Moves a consumer to an index, or as close to it as the log allows.
async fn seek(client: &Client, name: &str, mut index: u64) -> Result<u64, RequestError> {
    loop {
        match client.consumers().seek(name, index).await {
            Err(RequestError { reason: Reason::Compacted, first_index: Some(first), .. })
                if first > index + 1 =>
            {
                index = first - 1
            }
            result => return result,
        }
    }
}

/// The messages of one subscription. Each ends where an append ends, so they are merged but never split.
struct Messages {
    stream: Streaming<SubscribeResponse>,
    /// What has ended the last batch.
    pending: Option<Result<Option<SubscribeResponse>, RequestError>>,
}

impl Messages {
    async fn open(client: &Client, request: SubscribeRequest) -> Result<Messages, RequestError> {
        let mut request = Request::new(request);
        // The timeout is for the beginning of the response.
        request.set_timeout(ATTEMPT_TIMEOUT);
        let response = read::log(client.channels.requests.clone()).subscribe(request).await;
        Ok(Messages { stream: response.map_err(status_to_error)?.into_inner(), pending: None })
    }

    async fn next(&mut self) -> Result<Option<SubscribeResponse>, RequestError> {
        if let Some(pending) = self.pending.take() {
            return pending;
        }
        match timeout(IDLE_TIMEOUT, self.stream.message()).await {
            Ok(message) => message.map_err(status_to_error),
            Err(_) => Err(RequestError::local(Reason::Transport, "the member sends nothing on the stream")),
        }
    }

    /// Returns the messages that have arrived, as one; `None` after the last.
    async fn next_merged(&mut self) -> Result<Option<SubscribeResponse>, RequestError> {
        let Some(mut merged) = self.next().await? else { return Ok(None) };
        let deadline = Instant::now() + LINGER;
        while merged.entries.len() < BATCH_ENTRIES && self.pending.is_none() {
            let Ok(next) = timeout_at(deadline, self.next()).await else { break };
            match next {
                // Otherwise it may redact entries of this batch, which must be stored first.
                Ok(Some(message)) if message.redacted.is_empty() => {
                    merged.entries.extend(message.entries);
                    (merged.position, merged.through) = (message.position, message.through);
                }
                other => self.pending = Some(other),
            }
        }
        Ok(Some(merged))
    }
}

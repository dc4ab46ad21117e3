//! Consumers: durable named positions in the log.

use crate::error::RequestError;
use crate::transport::Transport;
use crate::{Client, Consistency, retry};
use std::time::Duration;
use synod_proto::v1::consumers_client::ConsumersClient;
use synod_proto::v1::{
    self, AdvanceConsumerRequest, DeleteConsumerRequest, GetConsumerRequest, ListConsumersRequest, Reason,
    RegisterConsumerRequest, SeekConsumerRequest,
};

/// A registered consumer.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Consumer {
    /// Its name.
    pub name: String,
    /// The last index that it has processed; 0 if none.
    pub index: u64,
    /// Number of entries after its position.
    pub lag: u64,
    /// How long it may be inactive before it is removed; `None` if it does not expire.
    pub expiry: Option<Duration>,
}

impl From<v1::Consumer> for Consumer {
    fn from(consumer: v1::Consumer) -> Consumer {
        let v1::Consumer { name, index, lag, expiry, .. } = consumer;
        Consumer { name, index, lag, expiry: expiry.and_then(|expiry| synod_proto::span(&expiry)) }
    }
}

/// Options for registering a consumer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RegisterOptions {
    /// The last index that it has processed. With `None`, a new consumer begins at the start of the log, and
    /// a registered one keeps its position.
    pub index: Option<u64>,
    /// How long it may be inactive, in log time, before it is removed: 10 s or more; zero means never.
    /// Registering, advancing and seeking count as activity. With `None`, a registered consumer keeps its
    /// expiry, and a new one has none.
    pub expiry: Option<Duration>,
}

/// The result of registering a consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Registered {
    /// The last index that it has processed; the next entry to read is the one after it.
    pub index: u64,
    /// Whether this request registered it. Otherwise it was registered before, perhaps by an earlier attempt.
    pub created: bool,
}

/// All consumers, and the range of the log that they read.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConsumerList {
    /// The consumers, ordered by name.
    pub consumers: Vec<Consumer>,
    /// The first index that this member still has.
    pub first_index: u64,
    /// The last index; `first_index - 1` if no entry can be read.
    pub last_index: u64,
}

/// Consumers: durable named positions in the log, which all members know. The log is not trimmed past the
/// slowest one. So an application that reads from its consumer's position finds every later entry, also after
/// a restart and however long it was stopped.
///
/// ```no_run
/// # async fn example(log: synod_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// let consumers = log.consumers();
/// let done = consumers.register("billing").await?;
/// let mut entries = log.subscribe(done + 1).await?;
/// while let Some(entry) = entries.recv().await? {
///     // ... process it, then, now and then:
///     consumers.advance("billing", entry.index).await?;
/// }
/// # Ok(())
/// # }
/// ```
///
/// Only [`Consumers::seek`] moves a position back, so every request is idempotent, and is retried until
/// [`Consumers::timeout`]. Remove consumers that are no longer needed, or the log grows without bound.
#[derive(Clone, Debug)]
pub struct Consumers {
    client: Client,
    timeout: Duration,
}

impl Client {
    /// Returns access to consumers: durable named positions past which the log is not trimmed.
    pub fn consumers(&self) -> Consumers {
        Consumers { client: self.clone(), timeout: self.timeout }
    }
}

impl Consumers {
    /// Sets how long a request is tried. Default: the client's timeout.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Consumers {
        self.timeout = timeout;
        self
    }

    fn service(&self) -> ConsumersClient<Transport> {
        ConsumersClient::new(self.client.channels.requests.clone())
    }

    /// Registers a consumer at the beginning of the log. A registered one keeps its position. Returns the
    /// last index that it has processed; the next entry to read is the one after it. A name has 1 to 253
    /// bytes.
    ///
    /// # Errors
    /// See [`RequestError`]; `Reason::TooMany` if the cluster already has 1,024.
    pub async fn register(&self, name: impl Into<String>) -> Result<u64, RequestError> {
        Ok(self.register_with(name, RegisterOptions::default()).await?.index)
    }

    /// Registers a consumer that has processed every entry up to `index`; 0 for a new one that reads the
    /// whole log. A registered one moves forward to `index` if it is behind. Returns the last index that it
    /// has processed.
    ///
    /// # Errors
    /// See [`RequestError`]; `Reason::Compacted` if the next entry to read is already trimmed,
    /// `Reason::BeyondTail` if `index` is after the end of the log.
    pub async fn register_at(&self, name: impl Into<String>, index: u64) -> Result<u64, RequestError> {
        let options = RegisterOptions { index: Some(index), ..RegisterOptions::default() };
        Ok(self.register_with(name, options).await?.index)
    }

    /// Registers a consumer with options, or changes the expiry of a registered one.
    ///
    /// # Errors
    /// As [`Consumers::register_at`]; `Reason::Conflict` if the log's level does not support an expiry.
    pub async fn register_with(
        &self,
        name: impl Into<String>,
        options: RegisterOptions,
    ) -> Result<Registered, RequestError> {
        let RegisterOptions { index, expiry } = options;
        let expiry = expiry.map(synod_proto::duration);
        let request = RegisterConsumerRequest { name: name.into(), index, expiry };
        let service = self.service();
        let send = |request| {
            let mut service = service.clone();
            async move { service.register_consumer(request).await }
        };
        let response = retry::with_retries(self.timeout, request, send).await?;
        Ok(Registered { index: response.index, created: response.created })
    }

    /// Moves a registered consumer to any index, also back. The next entry to read is the one after `index`.
    /// Returns the index.
    ///
    /// # Errors
    /// See [`RequestError`]; `Reason::NotFound` if it is not registered, `Reason::Compacted` or
    /// `Reason::BeyondTail` if the log does not have the index.
    pub async fn seek(&self, name: impl Into<String>, index: u64) -> Result<u64, RequestError> {
        let service = self.service();
        let send = |request| {
            let mut service = service.clone();
            async move { service.seek_consumer(request).await }
        };
        let request = SeekConsumerRequest { name: name.into(), index: Some(index) };
        Ok(retry::with_retries(self.timeout, request, send).await?.index)
    }

    /// Records that the consumer has processed every entry up to `index`. Returns its position, which is
    /// higher if another request has moved it further.
    ///
    /// # Errors
    /// See [`RequestError`]; `Reason::NotFound` if it is not registered, `Reason::BeyondTail` if `index`
    /// is after the end of the log.
    pub async fn advance(&self, name: impl Into<String>, index: u64) -> Result<u64, RequestError> {
        let service = self.service();
        let send = |request| {
            let mut service = service.clone();
            async move { service.advance_consumer(request).await }
        };
        let request = AdvanceConsumerRequest { name: name.into(), index };
        Ok(retry::with_retries(self.timeout, request, send).await?.index)
    }

    /// Deletes a consumer, so that the log may be trimmed past its position. Removing one that is not
    /// registered succeeds.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn delete(&self, name: impl Into<String>) -> Result<(), RequestError> {
        let service = self.service();
        let send = |request| {
            let mut service = service.clone();
            async move { service.delete_consumer(request).await }
        };
        retry::with_retries(self.timeout, DeleteConsumerRequest { name: name.into() }, send).await?;
        Ok(())
    }

    /// Returns a consumer.
    ///
    /// # Errors
    /// See [`RequestError`]; `Reason::NotFound` if none has this name.
    pub async fn get(
        &self,
        name: impl Into<String>,
        consistency: Consistency,
    ) -> Result<Consumer, RequestError> {
        let service = self.service();
        let send = |request| {
            let mut service = service.clone();
            async move { service.get_consumer(request).await }
        };
        let consistency = consistency.to_wire(&self.client.seen);
        let request = GetConsumerRequest { name: name.into(), consistency };
        let response = retry::with_retries(self.timeout, request, send).await?;
        let found = response.consumer.map(Consumer::from);
        found.ok_or_else(|| RequestError::local(Reason::Internal, "the member named no consumer"))
    }

    /// Returns all consumers, ordered by name.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn list(&self, consistency: Consistency) -> Result<ConsumerList, RequestError> {
        let service = self.service();
        let send = |request| {
            let mut service = service.clone();
            async move { service.list_consumers(request).await }
        };
        let request = ListConsumersRequest { consistency: consistency.to_wire(&self.client.seen) };
        let list = retry::with_retries(self.timeout, request, send).await?;
        Ok(ConsumerList {
            consumers: list.consumers.into_iter().map(Consumer::from).collect(),
            first_index: list.first_index,
            last_index: list.last_index,
        })
    }
}

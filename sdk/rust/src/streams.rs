//! Streams: the entries with one tag.

use crate::append::Content;
use crate::read::state;
use crate::{
    AppendError, AppendOptions, Appended, Client, Condition, Entries, Entry, LoadOptions, NewEntry, Query,
    ReadOptions, RequestError, Start, SubscribeOptions, Subscription, Tombstone,
};

/// The entries with one tag. A stream needs no creation, and its version is the index of its last entry.
///
/// ```no_run
/// # async fn example(log: synod_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// let account = log.stream("account:17");
/// let (events, version) = account.load().await?;
/// // ... decide, then append unless the stream has changed meanwhile:
/// account.append("withdrawn 10", version).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct EventStream {
    pub(crate) client: Client,
    pub(crate) tag: String,
}

impl Client {
    /// Returns the stream of the entries with this tag: 1 to 255 bytes without control characters. The id `*`, as in
    /// `order:*`, is reserved: every request of such a stream fails with an invalid argument.
    pub fn stream(&self, tag: impl Into<String>) -> EventStream {
        EventStream { client: self.clone(), tag: tag.into() }
    }
}

impl EventStream {
    /// Returns the query for its entries.
    pub fn query(&self) -> Query {
        // An empty name becomes an invalid query, which every request rejects.
        Query::tags(Some(&self.tag).filter(|tag| !tag.is_empty()))
    }

    /// Returns all its entries, and its version; 0 if it has no entries.
    ///
    /// # Errors
    /// See [`RequestError`]; `Reason::Compacted` if the default retention may have removed some of them.
    pub async fn load(&self) -> Result<(Vec<Entry>, u64), RequestError> {
        self.load_with(LoadOptions::default()).await
    }

    /// Returns its entries from [`LoadOptions::start`] on, and its version: the index of its last entry, also if that is
    /// before the start, or the last trimmed index if the log retains none of its entries.
    ///
    /// # Errors
    /// See [`Client::load_with`]; `Reason::BeyondTail` if the log ends before `start - 1`.
    pub async fn load_with(&self, options: LoadOptions) -> Result<(Vec<Entry>, u64), RequestError> {
        let loaded = state::load(&self.client, self.query(), options).await?;
        let version = match loaded.entries.last() {
            Some(head) => head.index,
            None => state::version_before(&self.client, self.query(), options.start, &loaded).await?,
        };
        Ok((loaded.entries, version))
    }

    /// Appends an entry with this stream's tag, if `expected` is the stream's version, as `load` returns it; 0 for a new
    /// stream, and `None` for no condition. The index of the entry is the new version.
    ///
    /// # Errors
    /// See [`AppendError`]; [`AppendError::ConditionFailed`] if the stream has changed, or never had this version.
    pub async fn append(
        &self,
        entry: impl Into<NewEntry>,
        expected: impl Into<Option<u64>>,
    ) -> Result<Appended, AppendError> {
        self.append_with(vec![entry.into()], expected, AppendOptions::default()).await
    }

    /// Like [`EventStream::append`], for several entries and with options.
    ///
    /// # Errors
    /// As [`EventStream::append`]; an invalid argument if both `expected` and [`AppendOptions::condition`] are set.
    pub async fn append_with(
        &self,
        entries: Vec<NewEntry>,
        expected: impl Into<Option<u64>>,
        options: AppendOptions,
    ) -> Result<Appended, AppendError> {
        self.append_at(entries, expected.into(), String::new(), options).await
    }

    /// With the `position` of a cached state, the append also requires that this state is current.
    pub(crate) async fn append_at(
        &self,
        entries: Vec<NewEntry>,
        expected: Option<u64>,
        position: String,
        mut options: AppendOptions,
    ) -> Result<Appended, AppendError> {
        if self.tag.is_empty() {
            return Err(AppendError::invalid_argument("the name of a stream must not be empty"));
        }
        crate::query::check_tag(&self.tag).map_err(|message| AppendError::invalid_argument(&message))?;
        if let Some(version) = expected
            && options
                .condition
                .replace(Condition { exact: true, ..Condition::new(self.query(), version) })
                .is_some()
        {
            return Err(AppendError::invalid_argument("give either an expected version or a condition"));
        }
        let entries: Vec<_> = entries.into_iter().map(|entry| entry.tag(&self.tag)).collect();
        let mut content = Content::from(entries);
        content.position = position;
        self.client.appender.append(content, options, self.client.timeout).await
    }

    /// Deletes the stream by appending a tombstone; `expected` is as in [`EventStream::append`]. Its entries are hidden at once,
    /// except from their other streams, and the stream is new again. A remote client needs the permission `delete`.
    ///
    /// # Errors
    /// As [`EventStream::append`].
    pub async fn delete(&self, expected: impl Into<Option<u64>>) -> Result<Appended, AppendError> {
        self.append(NewEntry::tombstone(&self.tag, Tombstone::Delete), expected).await
    }

    /// Like [`EventStream::delete`], but entries that are also in other streams lose their payload and headers, and the bytes are
    /// purged from the volumes by the log's deadline.
    ///
    /// # Errors
    /// As [`EventStream::append`].
    pub async fn erase(&self, expected: impl Into<Option<u64>>) -> Result<Appended, AppendError> {
        self.append(NewEntry::tombstone(&self.tag, Tombstone::Erase), expected).await
    }

    /// Like [`Client::read`], with this stream in place of [`ReadOptions::query`].
    pub fn read(&self, from: impl Into<Option<u64>>, options: ReadOptions) -> Entries {
        self.client.read(from, ReadOptions { query: Some(self.query()), ..options })
    }

    /// Like [`Client::subscribe`], for this stream's entries.
    ///
    /// # Errors
    /// See [`Client::subscribe`].
    pub async fn subscribe(&self, start: impl Into<Start>) -> Result<Subscription, RequestError> {
        self.subscribe_with(start, SubscribeOptions::default()).await
    }

    /// Like [`Client::subscribe_with`], with this stream in place of [`SubscribeOptions::query`].
    ///
    /// # Errors
    /// See [`Client::subscribe`].
    pub async fn subscribe_with(
        &self,
        start: impl Into<Start>,
        options: SubscribeOptions,
    ) -> Result<Subscription, RequestError> {
        self.client.subscribe_with(start, SubscribeOptions { query: Some(self.query()), ..options }).await
    }
}

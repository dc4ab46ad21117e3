//! Key-value tables: the last entries of a category's streams.

mod batch;

pub(crate) use batch::GetBatcher;

use crate::read::system_time;
use crate::retry::with_retries;
use crate::watch::Reconnecting;
use crate::{AppendError, Client, Consistency, EventStream, NewEntry, RequestError};
use batch::service;
use bytes::Bytes;
use futures::TryStreamExt;
use futures::stream::BoxStream;
use std::collections::BTreeMap;
use std::time::SystemTime;
use synod_proto::v1::{self, GetRowsRequest, ListRowsRequest, Reason, WatchTableRequest, WatchTableResponse};

const PAGE_ROWS: u32 = 1_000;

/// A key and its value.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Row {
    /// The key.
    pub key: String,
    /// The value.
    pub value: Bytes,
    /// The index of the entry that has put it, for a compare-and-swap.
    pub version: u64,
    /// The time of that entry.
    pub time: Option<SystemTime>,
}

impl Row {
    fn from_wire(v1::Row { key, value, version, time, .. }: v1::Row) -> Row {
        Row { key, value, version, time: time.and_then(system_time) }
    }
}

/// A change of one row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RowChange {
    /// A row was put.
    Put(Row),
    /// A row was deleted. The copy may not have it.
    Delete {
        /// Its key.
        key: String,
        /// The index of its tombstone.
        version: u64,
    },
}

impl RowChange {
    fn from_wire(row: v1::Row) -> RowChange {
        if row.deleted {
            RowChange::Delete { key: row.key, version: row.version }
        } else {
            RowChange::Put(Row::from_wire(row))
        }
    }
}

/// What keeps a copy of a table up to date.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TableEvent {
    /// All rows, ordered by key, which replace the copy. It comes first, and again if deletions were purged unseen.
    Snapshot(Vec<Row>),
    /// The changes of one or more whole appends, in order. Apply them together.
    Changes(Vec<RowChange>),
    /// The member is unreachable or cut off from the leader, so the copy may be out of date. The watch keeps trying.
    Stale,
    /// The watch works again after [`TableEvent::Stale`]. What it has missed follows.
    Resumed,
}

/// An event of [`Table::watch_from`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TableUpdate {
    /// What to apply to the copy.
    pub event: TableEvent,
    /// The copy is then the table at this index.
    pub through: u64,
    /// Store it with the copy, and pass it to [`Table::watch_from`] to resume.
    pub position: String,
}

/// A table. The row with the key `K` in the table `T` is the last entry of the stream `T:K`.
///
/// Give the category a retention rule with `keepLast: 1`, so that old values are removed.
#[derive(Clone, Debug)]
pub struct Table {
    client: Client,
    name: String,
}

impl Client {
    /// Returns the table with this name, which has no colon. It sends no request.
    pub fn table(&self, name: impl Into<String>) -> Table {
        Table { client: self.clone(), name: name.into() }
    }
}

impl Table {
    fn check(&self, key: Option<&str>) -> Result<(), &'static str> {
        if self.name.is_empty() || self.name.contains(':') {
            return Err("the name of a table must not be empty, or have a colon");
        }
        if matches!(key, Some("" | "*")) { Err("a `key` must not be empty or \"*\"") } else { Ok(()) }
    }

    fn stream(&self, key: &str) -> Result<EventStream, AppendError> {
        self.check(Some(key)).map_err(AppendError::invalid_argument)?;
        Ok(self.client.stream(format!("{}:{key}", self.name)))
    }

    /// Returns the entry that puts a row, to append it together with others, or under a lock. If the key or the table's
    /// name is invalid, that append is rejected.
    pub fn entry(&self, key: &str, value: impl Into<Bytes>) -> NewEntry {
        // No member accepts an empty tag. With a colon in the name, the row would be put into another table.
        let tag = if self.check(Some(key)).is_ok() { format!("{}:{key}", self.name) } else { String::new() };
        NewEntry { table: Some(self.name.clone()), ..NewEntry::new(value).tag(tag) }
    }

    /// Puts a row, and returns its version. A key has at most 254 bytes together with the table's name.
    ///
    /// # Errors
    /// [`AppendError::ConditionFailed`] unless `expected` is `None`, the row's version, or 0 while there is no such row.
    pub async fn put(
        &self,
        key: &str,
        value: impl Into<Bytes>,
        expected: impl Into<Option<u64>>,
    ) -> Result<u64, AppendError> {
        Ok(self.stream(key)?.append(self.entry(key, value), expected).await?.last_index)
    }

    /// Deletes a row, and returns the index of its tombstone.
    ///
    /// # Errors
    /// As [`Table::put`].
    pub async fn delete(&self, key: &str, expected: impl Into<Option<u64>>) -> Result<u64, AppendError> {
        Ok(self.stream(key)?.delete(expected).await?.last_index)
    }

    /// Returns a row, if there is one. The read is linearizable, and concurrent ones share a request.
    ///
    /// # Errors
    /// If the key is invalid, or no member responds within the timeout.
    pub async fn get(&self, key: &str) -> Result<Option<Row>, RequestError> {
        self.get_with(key, Consistency::Linearizable).await
    }

    /// As [`Table::get`], with this consistency.
    ///
    /// # Errors
    /// As [`Table::get`].
    pub async fn get_with(&self, key: &str, consistency: Consistency) -> Result<Option<Row>, RequestError> {
        self.check(Some(key)).map_err(RequestError::invalid_argument)?;
        let (client, began) = (&self.client, tokio::time::Instant::now());
        let (channel, consistency) = (&client.channels.requests, consistency.to_wire(&client.seen));
        let mut found = if consistency.is_none()
            && let Some(found) = client.gets.get(channel, &self.name, key, client.timeout).await?
        {
            found
        } else {
            let request =
                GetRowsRequest { table: self.name.clone(), keys: vec![key.to_owned()], consistency };
            let send = |request| async { service(channel).get_rows(request).await };
            with_retries(client.timeout.saturating_sub(began.elapsed()), request, send).await?
        };
        client.not_before(found.through);
        Ok(found.rows.pop().filter(|row| row.version > 0).map(Row::from_wire))
    }

    /// Returns the rows whose keys begin with `prefix`, in byte order. All its pages show the table at one index.
    ///
    /// # Errors
    /// As [`Table::get`].
    pub async fn list(&self, prefix: &str) -> Result<Vec<Row>, RequestError> {
        self.check(None).map_err(RequestError::invalid_argument)?;
        match self.list_pages(prefix).await {
            // The log has removed a part of the state that the first page showed.
            Err(RequestError { reason: Reason::Compacted, .. }) => self.list_pages(prefix).await,
            result => result,
        }
    }

    async fn list_pages(&self, prefix: &str) -> Result<Vec<Row>, RequestError> {
        let send = |request| async { service(&self.client.channels.requests).list_rows(request).await };
        let (mut rows, mut after, mut position) = (Vec::new(), String::new(), String::new());
        loop {
            let (table, prefix) = (self.name.clone(), prefix.to_owned());
            let request =
                ListRowsRequest { table, prefix, after, position, limit: PAGE_ROWS, consistency: None };
            let page = with_retries(self.client.timeout, request, send).await?;
            self.client.not_before(page.through);
            rows.extend(page.rows.into_iter().map(Row::from_wire));
            if page.next.is_empty() {
                return Ok(rows);
            }
            (after, position) = (page.next, page.position);
        }
    }

    /// Streams the rows whose keys begin with `prefix`, then their changes. The stream reconnects by itself, and ends after
    /// a final error.
    pub fn watch(&self, prefix: &str) -> BoxStream<'static, Result<TableEvent, RequestError>> {
        Box::pin(self.watch_from(prefix, "").map_ok(|update| update.event))
    }

    /// As [`Table::watch`], for a copy that outlives the watch. It begins with the changes after the position of an earlier update,
    /// or with all rows if the position is empty or the log no longer has those changes. It fails with `Reason::OtherLog` if the log
    /// was restored since.
    pub fn watch_from(
        &self,
        prefix: &str,
        position: &str,
    ) -> BoxStream<'static, Result<TableUpdate, RequestError>> {
        // A request without `after` stands for a caller without a copy. The member prefers the position.
        self.updates(prefix, (!position.is_empty()).then_some(0), position)
    }

    /// As [`Table::watch_from`], for a copy that is the table at the version `after`. It cannot detect a restore.
    pub fn watch_after(
        &self,
        prefix: &str,
        after: impl Into<Option<u64>>,
    ) -> BoxStream<'static, Result<TableUpdate, RequestError>> {
        self.updates(prefix, after.into(), "")
    }

    fn updates(
        &self,
        prefix: &str,
        after: Option<u64>,
        position: &str,
    ) -> BoxStream<'static, Result<TableUpdate, RequestError>> {
        let (table, prefix) = (self.name.clone(), prefix.to_owned());
        let request = WatchTableRequest { table, prefix, after, position: position.to_owned() };
        let watcher = Watcher {
            table: self.clone(),
            request,
            messages: Reconnecting::new(),
            incomplete: Vec::new(),
            complete: None,
            is_stale: after.map(|_| false),
            through: after.unwrap_or_default(),
            position: position.to_owned(),
        };
        Box::pin(futures::stream::try_unfold(watcher, |mut watcher| async move {
            let event = watcher.next().await?;
            let update = TableUpdate { event, through: watcher.through, position: watcher.position.clone() };
            Ok(Some((update, watcher)))
        }))
    }
}

struct Watcher {
    table: Table,
    /// Its `after` is set once the snapshot is complete.
    request: WatchTableRequest,
    messages: Reconnecting<WatchTableResponse>,
    /// The rows of the messages since the last one with `through`.
    incomplete: Vec<v1::Row>,
    /// The next event, which follows a change of the staleness.
    complete: Option<TableEvent>,
    /// What the caller was last told; `None` before the first snapshot.
    is_stale: Option<bool>,
    /// The index and the position of the last event with rows that the caller has got.
    through: u64,
    position: String,
}

impl Watcher {
    async fn next(&mut self) -> Result<TableEvent, RequestError> {
        self.table.check(None).map_err(RequestError::invalid_argument)?;
        loop {
            let is_stale = self.messages.is_stale();
            if self.is_stale == Some(!is_stale) {
                self.is_stale = Some(is_stale);
                return Ok(if is_stale { TableEvent::Stale } else { TableEvent::Resumed });
            }
            if let Some(event) = self.complete.take() {
                self.is_stale.get_or_insert(false);
                self.through = self.request.after.unwrap_or_default();
                self.position.clone_from(&self.request.position);
                return Ok(event);
            }
            let channel = &self.table.client.channels.requests;
            let open = |request| async { service(channel).watch_table(request).await };
            let has_begun = !self.incomplete.is_empty() || self.request.after.is_some();
            match self.messages.message(self.request.clone(), open).await {
                Ok(Some(message)) => self.complete = self.accept(message),
                Ok(None) => self.incomplete.clear(),
                Err(error) if error.reason == Reason::Compacted && has_begun => {
                    self.incomplete.clear();
                    (self.request.after, self.request.position) = (None, String::new());
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns the event that a message completes.
    fn accept(
        &mut self,
        WatchTableResponse { rows, through, position }: WatchTableResponse,
    ) -> Option<TableEvent> {
        self.incomplete.extend(rows);
        let through = through?;
        self.table.client.not_before(through);
        self.request.position = position;
        let rows = std::mem::take(&mut self.incomplete);
        let has_snapshot = self.request.after.replace(through).is_some();
        if has_snapshot {
            return (!rows.is_empty())
                .then(|| TableEvent::Changes(rows.into_iter().map(RowChange::from_wire).collect()));
        }
        let by_key: BTreeMap<_, _> = rows.into_iter().map(|row| (row.key.clone(), row)).collect();
        Some(TableEvent::Snapshot(
            by_key.into_values().filter(|row| !row.deleted).map(Row::from_wire).collect(),
        ))
    }
}

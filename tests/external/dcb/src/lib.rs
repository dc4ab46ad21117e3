//! Synod as an event store of happenstance, a library for the Dynamic Consistency Boundary specification. The adapter only
//! translates: the log decides every query, condition and limit.

use futures::future::ready;
use futures::{Stream, StreamExt, TryStreamExt, stream};
use happenstance_core::{
    AppendCondition, AppendError, ConditionViolated, Event, EventId, Query, QueryItem, ReadOptions,
    RecordedAt, SendEventStore, SequencePosition, SequencedEvent, StoreId, StoreLimit, Tag,
};
use std::io::Error;
use std::sync::LazyLock;
use std::time::UNIX_EPOCH;
use synod_client::{AppendOptions, Client, Condition, Consistency, Entry, NewEntry, Reason, Resource};
use tokio::runtime::Runtime;

/// Metadata is stored as a header in hexadecimal, and a header has at most 1 KiB.
pub const METADATA_BYTES: usize = 512;
/// Maximum number of tags of an entry.
pub const ENTRY_TAGS: usize = 64;
/// Maximum number of tags of an append.
pub const APPEND_TAGS: usize = 8_192;
/// Maximum number of entries of an append.
pub const APPEND_ENTRIES: usize = 4_096;

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().expect("a runtime starts"));

/// Runs `work` on the SDK's runtime: the rules poll their futures without one.
pub async fn on_runtime<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> T {
    RUNTIME.spawn(work).await.expect("the task does not panic")
}

/// As [`on_runtime`], but completes in its first poll. The rules demand that a read's snapshot is fixed by then, and a request
/// that has only been sent can be overtaken by a later append.
async fn in_first_poll<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> T {
    let (sender, receiver) = std::sync::mpsc::channel();
    RUNTIME.spawn(async move { sender.send(work.await) });
    receiver.recv().expect("the task does not panic")
}

/// A connection to one member.
pub struct Store {
    client: Client,
    id: StoreId,
}

impl Store {
    /// Asks the member for the log's id.
    pub async fn new(client: Client) -> Result<Store, Error> {
        let mut id = [0; 16];
        let uuid = client.log_id().await.map_err(Error::other)?;
        hex::decode_to_slice(uuid.replace('-', ""), &mut id).map_err(Error::other)?;
        Ok(Store { client, id: StoreId::from_bytes(id) })
    }
}

fn to_query(query: &Query) -> synod_client::Query {
    let item = |item: &QueryItem| {
        synod_client::Query::item(
            item.types().iter().map(|name| name.as_str()),
            item.tags().iter().map(Tag::as_str),
        )
    };
    let items = query.items().unwrap_or_default().iter().map(item);
    items.reduce(synod_client::Query::or).unwrap_or_else(synod_client::Query::all)
}

fn to_condition(condition: &AppendCondition) -> Result<Condition, Error> {
    let after = condition.guards().first().and_then(|guard| guard.after);
    if condition.guards().iter().any(|guard| guard.after != after) {
        return Err(Error::other("a condition has one position"));
    }
    let query = condition.guards().iter().map(|guard| to_query(&guard.query)).reduce(synod_client::Query::or);
    Ok(Condition::new(query.ok_or_else(|| Error::other("no guard"))?, after.map_or(0, SequencePosition::get)))
}

fn to_entry(event: &Event) -> NewEntry {
    NewEntry {
        tombstone: None,
        due: None,
        payload: event.data().clone(),
        headers: event
            .metadata()
            .map(|bytes| ("metadata".to_owned(), hex::encode(bytes)))
            .into_iter()
            .collect(),
        event_type: Some(event.event_type().as_str().to_owned()),
        tags: event.tags().iter().map(|tag| tag.as_str().to_owned()).collect(),
        ..NewEntry::default()
    }
}

fn position(index: u64) -> Result<SequencePosition, Error> {
    SequencePosition::new(index).ok_or_else(|| Error::other("index 0"))
}

fn from_entry(store: StoreId, entry: Entry) -> Result<SequencedEvent, Error> {
    let tags = entry.tags.into_iter().map(Tag::new).collect::<Result<_, _>>().map_err(Error::other)?;
    let mut event = Event::new(entry.event_type.unwrap_or_default(), entry.payload)
        .map_err(Error::other)?
        .with_tags(tags);
    if let Some(metadata) = entry.headers.get("metadata") {
        event = event.with_metadata(hex::decode(metadata).map_err(Error::other)?);
    }
    let time = entry.time.and_then(|time| time.duration_since(UNIX_EPOCH).ok()).unwrap_or_default();
    let time = RecordedAt::from_millis(i64::try_from(time.as_millis()).map_err(Error::other)?);
    let position = position(entry.index)?;
    Ok(SequencedEvent::new(position, EventId::new(store, position), time, event))
}

/// Names the limit that a rejected append exceeds.
fn exceeded_limit(events: &[Event]) -> Option<AppendError<Error>> {
    let tags = || events.iter().map(|event| event.tags().len());
    let metadata = events.iter().filter_map(|event| Some(event.metadata()?.len())).max();
    let sizes = [
        (StoreLimit::EventsPerBatch, events.len(), APPEND_ENTRIES),
        (StoreLimit::TagsPerEvent, tags().max()?, ENTRY_TAGS),
        (StoreLimit::TagsPerBatch, tags().sum(), APPEND_TAGS),
        (StoreLimit::MetadataLen, metadata.unwrap_or(0), METADATA_BYTES),
    ];
    let (limit, len, _) = sizes.into_iter().find(|(_, size, max)| size > max)?;
    Some(AppendError::ExceedsStoreLimit { limit, len })
}

impl SendEventStore for Store {
    type Error = Error;

    fn read(
        &self,
        query: &Query,
        options: ReadOptions,
    ) -> impl Stream<Item = Result<SequencedEvent, Error>> + Send {
        let (client, id, reverse) = (self.client.clone(), self.id, options.backwards);
        let (from, to) = (options.from.map(SequencePosition::get), options.to.map(SequencePosition::get));
        let limit = options.limit.map(|limit| limit as u64);
        let how =
            synod_client::ReadOptions { limit, reverse, query: Some(to_query(query)), ..Default::default() };
        let is_within = move |index| to.is_none_or(|to| if reverse { index >= to } else { index <= to });
        let entries = in_first_poll(async move {
            let entries = client.read(from, how).try_take_while(|entry| ready(Ok(is_within(entry.index))));
            entries.collect::<Vec<_>>().await
        });
        stream::once(entries)
            .flat_map(stream::iter)
            .map(move |entry| from_entry(id, entry.map_err(Error::other)?))
    }

    async fn append(
        &self,
        events: &[Event],
        condition: Option<&AppendCondition>,
    ) -> Result<SequencePosition, AppendError<Error>> {
        let condition = condition.map(to_condition).transpose().map_err(AppendError::Store)?;
        let (client, entries) = (self.client.clone(), events.iter().map(to_entry).collect());
        let options = AppendOptions { condition, ..AppendOptions::default() };
        match on_runtime(async move { client.append_entries(entries, options).await }).await {
            Ok(appended) => position(appended.last_index).map_err(AppendError::Store),
            Err(synod_client::AppendError::ConditionFailed { conflict }) => {
                Err(ConditionViolated::at(position(conflict).map_err(AppendError::Store)?).into())
            }
            Err(synod_client::AppendError::NotAppended(error))
                if error.kind() == Reason::Invalid.of(Resource::Entry) =>
            {
                Err(AppendError::NoEvents)
            }
            Err(synod_client::AppendError::NotAppended(error)) => {
                Err(exceeded_limit(events).unwrap_or(AppendError::Store(Error::other(error))))
            }
            Err(error) => Err(AppendError::Store(Error::other(error))),
        }
    }

    async fn head(&self) -> Result<Option<SequencePosition>, Error> {
        let client = self.client.clone();
        let tail = on_runtime(async move { client.tail(Consistency::Linearizable).await }).await;
        Ok(SequencePosition::new(tail.map_err(Error::other)?))
    }

    async fn contains_event_id(&self, id: EventId) -> Result<bool, Error> {
        Ok(id.store() == self.id && self.head().await? >= Some(id.position()))
    }
}

//! The tag index of real members, through filtered reads, subscriptions and conditions (docs: design/storage.md, "The tag
//! index"). Every expectation is a full scan of what was appended.

mod damage;
mod reads;
mod subscriptions;

use crate::common::{Cluster, Member, stderr, until};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;
use synod_proto::v1::log_client::LogClient;
use synod_proto::v1::{
    AppendRequest, Condition, Entry, Failure, NewEntry, Query, QueryItem, ReadRequest, ReadResponse, Reason,
    TailRequest,
};
use tonic::transport::Channel;
use tonic::{Request, Status};

/// Terms of each entry: its type and its tags.
const TERMS: u64 = 64;
/// Entries that fill a memtable.
const MEMTABLE: u64 = 65_536 / TERMS;
/// Entries of one request.
const BATCH: usize = 64;

/// The entry at an index. It has so many tags that few entries fill a run.
fn event(index: u64) -> NewEntry {
    let mut tags = vec![format!("a{}", index % 7), format!("b{}", index % 11), format!("only{index}")];
    tags.extend((4..TERMS).map(|filler| format!("f{filler}-{}", index % filler)));
    tags.sort();
    NewEntry {
        payload: index.to_string().into(),
        r#type: format!("t{}", index % 3),
        tags,
        ..NewEntry::default()
    }
}

fn item(types: &[&str], tags: &[&str]) -> QueryItem {
    let owned = |names: &[&str]| names.iter().map(ToString::to_string).collect();
    QueryItem { types: owned(types), tags: owned(tags), categories: Vec::new() }
}

fn all_of(tags: &[&str]) -> Query {
    Query { items: vec![item(&[], tags)] }
}

/// A query of each shape.
fn queries() -> Vec<Query> {
    vec![
        all_of(&["a3"]),
        all_of(&["only70"]),
        all_of(&["nowhere"]),
        all_of(&["a1", "b2"]),
        // A type is not a tag.
        all_of(&["t1"]),
        Query { items: vec![item(&["t0", "t2"], &["b5"])] },
        Query { items: vec![item(&["t1"], &["a0", "b0"]), item(&[], &["f63-5"]), item(&["nothing"], &[])] },
    ]
}

/// The matches among these entries of [`event`].
fn scan(query: &Query, indexes: RangeInclusive<u64>) -> Vec<u64> {
    let matches = |index: &u64| {
        let NewEntry { r#type, tags, .. } = event(*index);
        query.items.iter().any(|item| {
            (item.types.is_empty() || item.types.contains(&r#type))
                && item.tags.iter().all(|tag| tags.contains(tag))
        })
    };
    indexes.filter(matches).collect()
}

/// The indexes of entries, which must be what [`event`] appended there.
fn indexes(entries: &[Entry]) -> Vec<u64> {
    for entry in entries {
        let NewEntry { payload, r#type, tags, .. } = event(entry.index);
        assert_eq!((&entry.payload, &entry.r#type, &entry.tags), (&payload, &r#type, &tags));
    }
    entries.iter().map(|entry| entry.index).collect()
}

fn reason(status: &Status) -> Reason {
    Failure::from_status(status).unwrap_or_else(|| panic!("{status:?}")).reason()
}

/// A member's log service.
#[derive(Clone)]
struct Log(LogClient<Channel>);

impl Log {
    fn of(member: &Member) -> Log {
        Log(LogClient::new(synod_client::wire::channel(&member.socket).unwrap()))
    }

    async fn append_entries(
        &self,
        entries: Vec<NewEntry>,
        condition: Option<Condition>,
    ) -> Result<u64, Status> {
        let request =
            AppendRequest { entries, conditions: Vec::from_iter(condition), ..AppendRequest::default() };
        Ok(self.0.clone().append(request).await?.into_inner().last_index)
    }

    /// Appends the entries that belong at these indexes.
    async fn append(&self, indexes: RangeInclusive<u64>) {
        for batch in indexes.collect::<Vec<_>>().chunks(BATCH) {
            let entries = batch.iter().copied().map(event).collect();
            assert_eq!(Some(&self.append_entries(entries, None).await.unwrap()), batch.last());
        }
    }

    /// Appends an entry without tags unless an entry after `after` matches.
    async fn append_unless(&self, query: &Query, after: u64) -> Result<u64, Status> {
        let condition = Condition { fail_if: Some(query.clone()), after, ..Condition::default() };
        self.append_entries(vec![NewEntry::default()], Some(condition)).await
    }

    async fn first_index(&self) -> u64 {
        self.0.clone().tail(TailRequest::default()).await.unwrap().into_inner().first_index
    }

    async fn page_within(
        &self,
        query: &Query,
        read: ReadRequest,
        timeout: Duration,
    ) -> Result<ReadResponse, Status> {
        let mut request = Request::new(ReadRequest {
            query: Some(query.clone()),
            mode: synod_proto::v1::ReadMode::Events.into(),
            ..read
        });
        request.set_timeout(timeout);
        Ok(self.0.clone().read(request).await?.into_inner())
    }

    async fn page(&self, query: &Query, read: ReadRequest) -> Result<ReadResponse, Status> {
        self.page_within(query, read, crate::common::TIMEOUT).await
    }

    /// The matches of all pages from `read` on, in the order of the pages.
    async fn pages(&self, query: &Query, mut read: ReadRequest) -> Vec<u64> {
        let mut found = Vec::new();
        loop {
            let page = self.page(query, read.clone()).await.unwrap();
            assert!(read.limit == 0 || page.entries.len() as u64 <= read.limit);
            found.extend(indexes(&page.entries));
            if page.next == 0 || page.next > page.last_index {
                return found;
            }
            assert_ne!(page.next, read.from, "a page made no progress");
            read.from = page.next;
        }
    }

    /// Checks that every query finds exactly its matches among these entries, which are all that have tags.
    async fn check_queries(&self, indexes: RangeInclusive<u64>) {
        for query in queries() {
            let found = self.pages(&query, from(*indexes.start())).await;
            assert_eq!(found, scan(&query, indexes.clone()), "{query:?}");
        }
    }
}

fn from(from: u64) -> ReadRequest {
    ReadRequest { from, ..ReadRequest::default() }
}

/// The runs of a member's index, oldest first.
fn runs(member: &Member) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(member.data_dir.join("index")).into_iter().flatten();
    let paths = entries.map(|entry| entry.unwrap().path());
    let mut runs: Vec<_> = paths.filter(|path| path.extension().is_some_and(|end| end == "run")).collect();
    runs.sort();
    runs
}

async fn wait_for_runs(member: &Member, count: usize) -> Vec<PathBuf> {
    until("the index has its runs", || async {
        let runs = runs(member);
        if runs.len() == count && member.metric("synod_index_runs") == count as u64 {
            Ok(runs)
        } else {
            Err(runs)
        }
    })
    .await
}

/// The entries of [`member_with_two_runs`]. The last ones are in a memtable.
const TWO_RUNS: RangeInclusive<u64> = 1..=2 * MEMTABLE + MEMTABLE / 2;

async fn member_with_two_runs(arguments: &[&str]) -> (Cluster, Log) {
    let cluster =
        Cluster::start_with(1, |member| member.extra = arguments.iter().map(ToString::to_string).collect())
            .await;
    cluster.form().await;
    let log = Log::of(&cluster.members[0]);
    // A run ends with the page that fills its memtable. If the index catches up at each of these points, the runs have the same
    // ranges as they have after a rebuild.
    for first in TWO_RUNS.step_by(MEMTABLE as usize) {
        log.append(first..=(first + MEMTABLE - 1).min(*TWO_RUNS.end())).await;
        let lag = || cluster.members[0].metric("synod_index_lag_entries");
        until("the index catches up", || async { (lag() == 0).then_some(()).ok_or(()) }).await;
    }
    wait_for_runs(&cluster.members[0], 2).await;
    (cluster, log)
}

/// Starts a member that was stopped, and returns a new connection to it.
async fn start(member: &mut Member) -> Log {
    member.start();
    member.ready().await;
    Log::of(member)
}

fn retain_entries(member: &Member, entries: u64) {
    crate::history::truncate_streams(member);
    let output = member.admin(&["settings", "--retain-entries", &entries.to_string()]);
    assert!(output.status.success(), "{}", stderr(&output));
}

/// Appends entries without tags until the log is trimmed past `index`.
async fn trim_past(member: &Member, index: u64) {
    until("the log is trimmed", || async {
        crate::common::append_numbers(&member.client(), 10).await;
        let first = Log::of(member).first_index().await;
        if first > index { Ok(()) } else { Err(first) }
    })
    .await;
}

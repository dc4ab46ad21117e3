//! The reads with which a claim finds the jobs that its worker has declared (docs: design/queues.md, "Workers of several
//! releases"). The resolver's [`JobChooser`] decides.

use super::jobs::JobReader;
use super::status::QueueState;
use crate::convert;
use crate::failure::{self, Result};
use crate::service::RequestContext;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use synod_log::query::Query;
use synod_log::queues::{Choice, JobChooser, Scan};
use synod_log::{Index, Settings};
use synod_proto::v1;

/// The queries that a claim's worker has declared, by the name of the queue.
pub(super) fn from_proto(
    context: &RequestContext,
    names: &[String],
    queries: Vec<v1::Query>,
) -> Result<HashMap<String, Query>> {
    if !queries.is_empty() && queries.len() != names.len() {
        return Err(failure::invalid("`queries` is empty, or has a query for each queue"));
    }
    let mut declared = HashMap::new();
    for (name, query) in names.iter().zip(queries).filter(|(_, query)| !query.items.is_empty()) {
        // Otherwise a client could find out which tags a job has in the categories that it may not read.
        let config = v1::QueueConfig { query: Some(merge_items(query)), ..v1::QueueConfig::default() };
        declared.insert(name.clone(), convert::query(context.check_config(name, Some(config))?.query)?);
    }
    Ok(declared)
}

/// Makes one item of those that differ only in their types, as the queue does. A client that has created the queue once for each of
/// many types sends an item for each, which could be more than a query may have.
fn merge_items(query: v1::Query) -> v1::Query {
    let mut merged = BTreeMap::<_, Vec<String>>::new();
    for v1::QueryItem { types, tags, categories } in query.items {
        // An item without types matches any type, so it must not get those of another.
        merged.entry((tags, categories, types.is_empty())).or_default().extend(types);
    }
    let items = merged.into_iter().map(|((tags, categories, _), mut types)| {
        types.sort_unstable();
        types.dedup();
        v1::QueryItem { types, tags, categories }
    });
    v1::Query { items: items.collect() }
}

/// Which of a queue's jobs a worker gets.
#[derive(Clone, Copy)]
pub(super) enum Scope<'a> {
    /// It takes any job, also of a type that is added later.
    Undeclared,
    /// Its declaration matches all jobs of the queue's present revision.
    Whole,
    /// It gets the jobs that match this declaration.
    Part(&'a Query),
}

impl<'a> Scope<'a> {
    pub(super) fn new(declaration: Option<&'a Query>, state: &QueueState) -> Scope<'a> {
        match declaration.filter(|_| state.format_level >= Settings::DECLARATIONS_LEVEL) {
            None => Scope::Undeclared,
            Some(query) if state.declared.is_within(query) => Scope::Whole,
            Some(query) if state.config.has_replaced(query) => Scope::Undeclared,
            Some(query) => Scope::Part(query),
        }
    }
}

/// A [`JobChooser`] that the driver's thread can use too.
pub(super) struct SharedChooser(Arc<Mutex<JobChooser>>);

impl SharedChooser {
    pub(super) fn new(declaration: Query) -> SharedChooser {
        SharedChooser(Arc::new(Mutex::new(JobChooser::new(declaration))))
    }

    /// The next tracked jobs that a claim can lease or must pass over.
    pub(super) async fn tracked_jobs(
        &self,
        reader: JobReader<'_>,
        name: &str,
        wanted: usize,
    ) -> Result<Vec<Index>> {
        let mut previous = None;
        loop {
            let (chooser, name) = (self.0.clone(), name.to_owned());
            let find = reader.handle.inspect(move |system| {
                Some(chooser.lock().tracked_jobs(system.queues().all().get(&name)?, wanted))
            });
            let jobs = find.await?.flatten().unwrap_or_default();
            self.read(reader, &jobs).await?;
            // If none matches, claims with other declarations may have passed over these already. The next round leaves such jobs out.
            let has_match = jobs.iter().any(|job| self.0.lock().knows(*job));
            if has_match || jobs.is_empty() || previous == Some(jobs[0]) {
                return Ok(jobs);
            }
            previous = Some(jobs[0]);
        }
    }

    /// The choice among the `tracked` jobs and the first ones of the scan.
    pub(super) async fn choose(
        &self,
        reader: JobReader<'_>,
        mut tracked: Vec<Index>,
        scan: &Scan,
        wanted: usize,
    ) -> Result<Choice> {
        tracked.extend(JobChooser::scanned_jobs(scan, wanted));
        self.read(reader, &tracked).await?;
        Ok(self.0.lock().choose(&tracked))
    }

    async fn read(&self, reader: JobReader<'_>, jobs: &[Index]) -> Result<()> {
        let unread = self.0.lock().unread(jobs);
        reader.visit(&unread, |job, entry| self.0.lock().record(job, entry)).await
    }
}

//! What a simulated process holds for the real resolver, and its searches for jobs.

use crate::files::LogView;
use std::collections::BTreeMap;
use synod_log::appends::{Resolver, Search};
use synod_log::history::Range;
use synod_log::queues::{
    JobPage, JobPosition, JobSearch, Lookahead, Match, Postings, QueueAction, QueueOperation, QueueProgress,
    skip_timers,
};
use synod_log::value::{Entry, Operation};
use synod_log::{Index, RequestId, Time};

/// The distance between the ids of a request's attempts; the ids that clients use are far below it.
pub(crate) const ATTEMPT_STEP: u64 = 1 << 40;
/// The requests of workloads have the ids after this one.
pub(crate) const FIRST_WORKLOAD_REQUEST: u64 = 1_000_000_000;

/// Every entry that any member has applied, with its time.
pub(crate) type Log = BTreeMap<Index, (Entry, Option<Time>)>;

/// The resolver of one process, and the searches in flight.
#[derive(Debug, Default)]
pub(crate) struct ResolverState {
    pub(crate) appends: Resolver,
    /// By the id of their queue.
    pub(crate) lookaheads: BTreeMap<u64, Lookahead>,
    /// The claims that have read their queue, and wait for the next batch to end.
    pub(crate) claims: Vec<PendingClaim>,
    pub(crate) batch: Option<Batch>,
    /// The requests of workloads and of maintenance that have no response yet.
    pub(crate) in_flight: BTreeMap<RequestId, InFlight>,
    /// A workload's claim that has read the queue with this name, and has not searched yet.
    pub(crate) slow_claim: Option<(String, QueueProgress)>,
}

impl ResolverState {
    pub(crate) fn is_waiting(&self, sender: Sender) -> bool {
        self.in_flight.values().any(|request| request.sender == sender)
    }
}

/// Who waits for a response: a client, or one of the member's own loops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sender {
    Client,
    HistoryWorker,
    Expiry,
    Deletions,
    Ticker,
    QueueMonitor,
    Uploader,
}

/// A request without a response. Times are simulated nanoseconds.
#[derive(Debug)]
pub(crate) struct InFlight {
    pub(crate) sender: Sender,
    /// The name of the queue that it works on.
    pub(crate) queue: Option<String>,
    /// Its first attempt is `held` between the resolver and the core until this time.
    pub(crate) propose_at: u64,
    pub(crate) held: Option<Operation>,
    pub(crate) deadline: u64,
}

/// A claim that is not proposed yet.
#[derive(Debug)]
pub(crate) struct PendingClaim {
    pub(crate) request: RequestId,
    pub(crate) queue: u64,
    pub(crate) max: u32,
    pub(crate) gap: u64,
    /// `None` if the member knows no such queue.
    pub(crate) progress: Option<QueueProgress>,
}

/// Searches in flight. They see the log as it was when they began.
#[derive(Debug)]
pub(crate) struct Batch {
    pub(crate) searches: Vec<Search>,
    pub(crate) through: Index,
}

/// The entries after `after` up to `through`.
pub(crate) fn entries(log: &Log, after: Index, through: Index) -> impl Iterator<Item = (Index, &Entry)> {
    let later = log.range(after.next()..).map(|(index, (entry, _))| (*index, entry));
    later.take_while(move |(index, _)| *index <= through)
}

/// The id under which the request of this attempt was submitted.
pub(crate) fn original_request(attempt: RequestId) -> RequestId {
    RequestId(attempt.0 % ATTEMPT_STEP)
}

pub(crate) fn on_queue(name: &str, action: QueueAction) -> Operation {
    Operation::Queue(Box::new(QueueOperation { name: name.into(), action }))
}

/// The entry as a job of the queue, unless it is none, or is deleted or withdrawn.
pub(crate) fn find_job(log: &LogView<'_>, queue: &QueueProgress, index: Index) -> Option<Match> {
    let job = queue
        .job(index, &log.tombstones().view_at(index, log.stored(index)?.clone(), queue.deletions_through)?)?;
    let Ok(is_withdrawn) = queue.markers.is_withdrawn(log, index);
    (!is_withdrawn).then_some(job)
}

/// Examines up to `limit` candidates for a claim.
pub(crate) fn job_page(log: &LogView<'_>, queue: &QueueProgress, search: JobSearch, limit: usize) -> JobPage {
    let (candidates, through): (Vec<Index>, _) = if let Some(timers) = search.timers(queue) {
        let Ok(page) = timers.page(log, limit);
        (page.timers.iter().map(|timer| timer.index).collect(), page.through)
    } else {
        let (range, terms) = (search.range(), search.terms(queue, search.range()));
        let Ok(after) = skip_timers(log, &terms, range);
        let Ok((found, index)) = log.find(&terms, Range { after, ..range }, limit);
        (found, JobPosition { jiffy: 0, index })
    };
    let job = |index| Some((find_job(log, queue, index)?, log.time_of(index).unwrap_or_default()));
    JobPage { jobs: candidates.into_iter().filter_map(job).collect(), through }
}

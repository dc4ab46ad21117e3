//! What a workload knows when it makes a request.

use crate::clocks::Clocks;
use crate::files::LogView;
use crate::mix::Mix;
use crate::models::{Intent, Models};
use crate::random::Random;
use crate::resolver::ResolverState;
use crate::terms::HASHER;
use bytes::Bytes;
use synod_log::query::{Query, QueryItem};
use synod_log::queues::{ClaimId, Receipt};
use synod_log::value::{Append, Condition, Entry, Operation};
use synod_log::{Index, MemberId, SystemState};

/// All workloads share few names, so that a job is also in a stream, expires by a rule, and conflicts with a condition.
pub(super) const CATEGORIES: [&str; 3] = ["a", "b", "c"];
pub(super) const TYPES: [&str; 3] = ["job", "x", "y"];
/// The category of the ordered groups of jobs, and their number.
pub(super) const GROUP: &str = "group";
const GROUPS: u64 = 3;

/// A request of a workload, or of a member's own maintenance.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub(crate) operation: Operation,
    pub(crate) intent: Intent,
}

impl From<Operation> for Request {
    fn from(operation: Operation) -> Request {
        Request { operation, intent: Intent::default() }
    }
}

impl Request {
    /// The append of an entry, unless an entry after `after` matches the item.
    pub(super) fn conditional(
        entry: Entry,
        item: QueryItem,
        after: Index,
        exact: bool,
        retained_only: bool,
    ) -> Request {
        let query = Query::new(vec![item.clone()]).expect("a query within its bounds");
        let condition = Condition { exact, retained_only, ..Condition::new(&query, after, HASHER) };
        Request {
            operation: Operation::Append(
                append_of(entry).with_condition(Some(condition.clone())).with_names(query),
            ),
            intent: Intent { conditions: vec![(item, condition)], ..Intent::default() },
        }
    }

    /// This append with the conditions of `other` too.
    pub(super) fn and(mut self, other: Request) -> Request {
        let Operation::Append(mut append) = self.operation else { return self };
        for (item, condition) in other.intent.conditions {
            let query = Query::new(vec![item.clone()]).expect("a query within its bounds");
            append = append.and_condition(condition.clone(), query);
            self.intent.conditions.push((item, condition));
        }
        Request { operation: Operation::Append(append), intent: self.intent }
    }

    /// The append of an entry, if a stream has this version.
    pub(super) fn at_version(entry: Entry, tag: String, version: Index) -> Request {
        Request::conditional(entry, QueryItem { types: Vec::new(), tags: vec![tag] }, version, true, false)
    }
}

pub(super) fn append_of(entry: Entry) -> Append {
    Append::of([entry])
}

/// Makes one kind of request; `None` if that is not possible now.
pub(super) type Generator = fn(&mut Client<'_>) -> Option<Request>;

/// The kinds of requests of a workload, each with its usual weight.
pub(super) type Requests = &'static [(u64, Generator)];

/// What the clients remember between their requests.
#[derive(Debug, Default)]
pub(crate) struct Memory {
    /// The jobs that workers have claimed, each with the name of its queue.
    pub(crate) receipts: Vec<(String, Receipt)>,
    /// The id of every claim so far.
    pub(super) claims: Vec<ClaimId>,
    /// The requests that may be retried.
    pub(super) keyed: Vec<Request>,
    pub(super) last_withdrawal: Option<Request>,
}

/// A client at one member, whose state may be far behind.
#[derive(Debug)]
pub(crate) struct Client<'a> {
    pub(crate) random: &'a mut Random,
    pub(crate) mix: &'a Mix,
    pub(crate) clocks: Clocks,
    pub(crate) member: MemberId,
    pub(crate) state: &'a SystemState,
    /// `None` while the member lacks a history file.
    pub(crate) log: Option<&'a LogView<'a>>,
    pub(crate) resolver: &'a mut ResolverState,
    pub(crate) memory: &'a mut Memory,
    /// Stands for what the client has learnt from other members.
    pub(crate) models: &'a Models,
}

impl Client<'_> {
    pub(super) fn name(&mut self, names: &[&str]) -> String {
        self.random.one_of(names).into()
    }

    /// The names in use change every few seconds, and come back later. Otherwise no stream would live to expire.
    pub(super) fn stream(&mut self) -> String {
        let first = self.clocks.elapsed.as_secs() / 3 % 4 * self.mix.streams.div_ceil(2);
        format!("{}:{}", self.name(&CATEGORIES), first + self.random.below(self.mix.streams))
    }

    pub(super) fn group(&mut self) -> String {
        format!("{GROUP}:{}", self.random.below(GROUPS))
    }

    /// Any index of the log, and more often a recent one.
    pub(super) fn index(&mut self) -> Index {
        let last = self.state.last_index().0;
        let range = if self.random.chance(500) { last } else { last.min(30) };
        Index(last - self.random.below(range + 1))
    }

    /// An entry with a unique payload.
    pub(super) fn entry(&mut self, event_type: &str, tags: &[String]) -> Entry {
        let payload = Bytes::from(format!("{:x}", self.random.bits()));
        Entry::from(payload).with_tags(event_type, tags).expect("tags within their bounds")
    }
}

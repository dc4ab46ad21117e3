//! Random requests, and the checks of their responses.

use super::world::{GRACE, WINDOW, World};
use std::time::Duration;
use synod_log::history::{Lifetime, Policy, Rule, Selector};
use synod_log::query::{Query, QueryItem, TermHasher};
use synod_log::resolver::{ClaimDemand, ClaimStep, JobPage, Lookahead, QueueProgress};
use synod_log::state_machine::queues::{
    Acknowledgement, JobPosition, QueueAction, QueueConfig, QueueOperation,
};
use synod_log::state_machine::sessions::IdentityRejected;
use synod_log::value::{
    Append, Condition, ConsumerOperation, Entry, HistoryOperation, Identity, Operation, SystemEntryKind,
};
use synod_log::{ApplyError, Index, Reply};

const CATEGORIES: [&str; 3] = ["a", "b", "c"];
const TYPES: [&str; 3] = ["job", "x", "y"];

/// An append in flight.
#[derive(Clone, Debug)]
pub(super) struct Request {
    pub(super) append: Append,
    /// The query of its condition.
    pub(super) item: Option<QueryItem>,
    /// Whether the condition was false at any slot since the request began.
    pub(super) may_fail: bool,
    /// The version of the rules when it began.
    pub(super) rules: u64,
}

impl Request {
    /// The first append of a stream.
    pub(super) fn create(tag: String, hasher: TermHasher) -> Request {
        let item = QueryItem { types: Vec::new(), tags: vec![tag] };
        let condition = Condition {
            exact: true,
            ..Condition::new(&Query::new(vec![item.clone()]).unwrap(), Index(0), hasher)
        };
        let entries = vec![Entry::from(bytes::Bytes::from("first")).with_tags("y", &item.tags).unwrap()];
        let append = Append { entries, ..Append::plain(Vec::new()) }.with_condition(Some(condition));
        Request { append, item: Some(item), may_fail: false, rules: u64::MAX }
    }
}

pub(super) fn on_queue(action: QueueAction) -> Operation {
    Operation::Queue(Box::new(QueueOperation { name: "queue".into(), action }))
}

impl World {
    fn name(&mut self, names: &[&str]) -> String {
        (*self.random.pick(names).unwrap()).into()
    }

    fn tag(&mut self) -> String {
        format!("{}:{}", self.name(&CATEGORIES), self.random.below(self.streams))
    }

    fn index(&mut self) -> Index {
        Index(self.random.below(self.head.state.last_index().0 + 1))
    }

    pub(super) fn policy(&mut self) -> Operation {
        let types = TYPES[..2].iter().map(|name| (Selector::Types(vec![(*name).into()]), 2));
        let density = [0, 400, 600, 900][self.random.below(4) as usize];
        let mut rules = Vec::new();
        for (selector, kinds) in types.chain(CATEGORIES.map(|name| (Selector::Category(name.into()), 4))) {
            let (age, count) = (Duration::from_secs(4 + self.random.below(40)), 1 + self.random.below(3));
            let lifetimes =
                [Lifetime::Forever, Lifetime::MaxAge(age), Lifetime::MaxIdle(age), Lifetime::KeepLast(count)];
            let rule = Rule { selector, lifetime: lifetimes[self.random.below(kinds) as usize] };
            rules.extend(self.random.chance(density).then_some(rule));
        }
        HistoryOperation::SetPolicy(Policy {
            rules,
            grace_period: GRACE,
            purge_within: Duration::from_secs(100),
        })
        .into()
    }

    /// An operation that is no append.
    pub(super) fn other_operation(&mut self) -> Option<Operation> {
        let name = "reader".to_owned();
        Some(match self.random.below(20) {
            0 | 1 => self.policy(),
            2 => HistoryOperation::Purge.into(),
            3 | 4 => Operation::Consumer(ConsumerOperation::Set { name, index: self.index() }),
            5 => Operation::Consumer(ConsumerOperation::Seek { name, index: self.index() }),
            6..10 => Operation::Consumer(ConsumerOperation::Remove { name }),
            10 => on_queue(QueueAction::Delete),
            11..14 => {
                let query =
                    Query::new(vec![QueryItem { types: vec!["job".into()], tags: Vec::new() }]).unwrap();
                on_queue(QueueAction::Create { config: QueueConfig::new(query), after: None })
            }
            _ => self.claim()?,
        })
    }

    fn claim(&self) -> Option<Operation> {
        let state = &self.head.state;
        let (queue, mut lookahead) = (state.queues().all().get("queue")?, Lookahead::default());
        let progress = QueueProgress::new(queue, state);
        loop {
            match lookahead.resolve(&progress, false, ClaimDemand { max: 5, reserved: 0 }) {
                ClaimStep::Search(search) => {
                    let rows =
                        self.model.rows[search.range().after.0 as usize..].iter().filter(|row| row.is_job());
                    let jobs = rows.filter_map(|row| {
                        Some((
                            queue.filter.job(row.index, row.stored.as_ref()?, self.head.state.hasher())?,
                            synod_log::Time(0),
                        ))
                    });
                    let through = JobPosition { tick: 0, index: state.last_index() };
                    lookahead.record(&progress, search, JobPage { jobs: jobs.collect(), through });
                }
                ClaimStep::Propose(scan) => {
                    return Some(on_queue(QueueAction::Claim { max: 5, scan, worker: String::new() }));
                }
                ClaimStep::NoJob => return None,
            }
        }
    }

    pub(super) fn request(&mut self) -> Request {
        let rules = self.head.state.history().rules.version;
        if self.random.chance(100) && !self.keyed.is_empty() {
            return Request { rules, ..self.random.pick(&self.keyed).unwrap().clone() };
        }
        let (tag, payload) = (self.tag(), self.random.bits().to_string());
        let entry = match self.random.chance(self.deletion_rate) {
            true => Entry::tombstone(
                &tag,
                *self.random.pick(&[SystemEntryKind::Delete, SystemEntryKind::Erase]).unwrap(),
            ),
            false => {
                let (tags, count) =
                    ([tag.clone(), self.tag()], [0, 1, 1, 1, 2, 2][self.random.below(6) as usize]);
                Entry::from(bytes::Bytes::from(payload.clone())).with_tags(&self.name(&TYPES), &tags[..count])
            }
        };
        let (item, condition) = self.random.chance(500).then(|| self.condition(tag)).unzip();
        let append =
            Append { entries: vec![entry.unwrap()], ..Append::plain(Vec::new()) }.with_condition(condition);
        let mut request = Request { append, item, may_fail: false, rules };
        if self.random.chance(200) {
            request.append.identity =
                Identity::Key { key: payload.into(), minted_at: Some(self.head.state.last_index()) };
            self.keyed.push(request.clone());
        } else if let Some(receipt) = self.receipts.pop_if(|_| self.random.chance(400)) {
            let ack = Acknowledgement { queue: "queue".into(), receipts: vec![receipt] };
            request.append.preconditions.get_or_insert_default().ack = Some(ack);
        }
        request
    }

    fn condition(&mut self, tag: String) -> (QueryItem, Condition) {
        let (exact, types) = (self.random.chance(500), vec![self.name(&TYPES)]);
        let item = match self.random.below(5) {
            _ if exact => QueryItem { types: Vec::new(), tags: vec![tag] },
            0 => QueryItem { types, tags: Vec::new() },
            1 => QueryItem { types, tags: vec![format!("{}:*", self.name(&CATEGORIES))] },
            2 => QueryItem { types: Vec::new(), tags: vec![tag, self.tag()] },
            _ => QueryItem { types, tags: vec![tag] },
        };
        let last =
            self.model.rows.iter().rfind(|row| row.matches(&item, false) && !row.original.is_tombstone());
        let after = last.filter(|_| self.random.chance(600)).map_or(Index(0), |row| row.index);
        let condition =
            Condition::new(&Query::new(vec![item.clone()]).unwrap(), after, self.head.state.hasher());
        (item, Condition { exact, retained_only: self.random.chance(300), ..condition })
    }

    pub(super) fn condition_holds(&self, request: &Request) -> bool {
        let compacted = self.head.state.history().manifest.last_expired_by_default;
        let condition = request.item.as_ref().zip(request.append.condition());
        condition.is_none_or(|(item, condition)| self.model.holds(item, condition, compacted))
    }

    /// Checks a response against the model, which does not have the request's entries yet.
    pub(super) fn check_response(&mut self, request: &Request, outcome: &Result<Reply, ApplyError>) {
        let job =
            request.append.ack().map(|ack| &self.model.rows[ack.receipts[0].index.previous().0 as usize]);
        let is_right = match (outcome, request.item.as_ref().zip(request.append.condition())) {
            (Ok(Reply::Appended { duplicate: false, .. }), _) => {
                self.model.finished.iter_mut().for_each(|finished| finished.extend(job.map(|job| job.index)));
                self.condition_holds(request) && job.is_none_or(|job| job.is_job())
            }
            (Err(ApplyError::ConditionFailed { conflict }), Some((item, condition))) => {
                let row = |index: Index| &self.model.rows[index.previous().0 as usize];
                match (condition.after, *conflict) {
                    (Index(0), _) => request.may_fail,
                    (version, Condition::UNKNOWN_VERSION) => !row(version).matches(item, true),
                    (after, conflict) => conflict > after && row(conflict).matches(item, false),
                }
            }
            (Err(ApplyError::Compacted { .. }), Some(_)) => request.may_fail,
            (Err(ApplyError::Identity(IdentityRejected::KeyExpired)), _) => {
                let Identity::Key { key, .. } = &request.append.identity else { unreachable!() };
                self.model.keys.get(key).is_none_or(|used| self.model.now - *used >= WINDOW)
            }
            (Err(ApplyError::LeaseLost { .. }), _) => {
                self.coverage.extend(job.filter(|job| !job.is_job()).map(|_| "deleted job"));
                job.is_some()
            }
            _ => true,
        };
        assert!(is_right, "{outcome:?} is wrong for {request:?}");
    }
}

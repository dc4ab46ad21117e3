//! A queue and its workers, for the scenarios of jobs.

mod cancellations;
mod dead_letters;
mod declarations;
mod leases;
mod timers;
mod turns;

use super::*;
use synod_log::limits;
use synod_log::queues::{
    Choice, ClaimId, JobOutcome, JobStatus, Lease, Lookahead, QueueUpdate, Scan, Seek, Settlement,
};
use synod_sim::maintenance::{choose_jobs, claim_scan, death_reports};

const DAY: Duration = Duration::from_secs(86_400);

/// A log with one queue, and the member through which its workers claim.
struct Workers {
    log: Log,
    lookahead: Lookahead,
}

impl Workers {
    fn new(change: impl FnOnce(&mut QueueConfig)) -> Workers {
        let query = Query { items: vec![QueryItem { types: vec!["job".into()], tags: Vec::new() }] };
        let mut config = QueueConfig { order_by: "a:".into(), ..QueueConfig::new(query) };
        change(&mut config);
        let mut log = Log::new();
        log.on_queue(QueueAction::Create { config, after: None }).unwrap();
        Workers { log, lookahead: Lookahead::default() }
    }

    fn enqueue(&mut self, tag: &str, count: usize) {
        let entries = vec![event("job", tag); count];
        self.log.apply(Operation::Append(Append::of(entries))).unwrap();
    }

    fn claim(&mut self, max: u32) -> Vec<Lease> {
        let progress = QueueProgress::new(queue(&self.log), &self.log.state);
        let Some(scan) = claim_scan(&self.log.view(), &progress, &mut self.lookahead, max as usize) else {
            return Vec::new();
        };
        match self.log.on_queue(QueueAction::Claim { max, scan, worker: String::new(), id: None }) {
            Ok(Reply::Queue(QueueReply::Claimed(leases, _))) => leases,
            other => panic!("{other:?}"),
        }
    }

    /// A claim of a worker that has declared only the type `job`. Returns the indexes of its jobs.
    fn claim_declared(&mut self, max: u32) -> Vec<u64> {
        let (view, queue) = (self.log.view(), queue(&self.log));
        let progress = QueueProgress::new(queue, &self.log.state);
        let Some(scan) = claim_scan(&view, &progress, &mut self.lookahead, max as usize) else {
            return Vec::new();
        };
        let choice = choose_jobs(&view, queue, &of_types(&["job"]), &scan, max as usize);
        drop(view);
        self.propose(max, Scan { choice: Some(choice), ..scan })
    }

    fn propose(&mut self, max: u32, scan: Scan) -> Vec<u64> {
        match self.log.on_queue(QueueAction::Claim { max, scan, worker: String::new(), id: None }) {
            Ok(Reply::Queue(QueueReply::Claimed(leases, _))) => {
                leases.iter().map(|lease| lease.receipt.index.0).collect()
            }
            other => panic!("{other:?}"),
        }
    }

    /// One arrival of the claim with this id.
    fn claim_as(&mut self, id: u64) -> Vec<Lease> {
        self.claim(0);
        let scan = Scan::new(0, Index(0), Index(0), Vec::new());
        match self.log.on_queue(QueueAction::Claim {
            max: 1,
            scan,
            worker: String::new(),
            id: Some(ClaimId(id)),
        }) {
            Ok(Reply::Queue(QueueReply::Claimed(leases, _))) => leases,
            other => panic!("{other:?}"),
        }
    }

    fn wait(&mut self, seconds: u64) {
        self.log.choose(&Value::Batch {
            ballot: BALLOT,
            advance: Duration::from_secs(seconds),
            time: None,
            commands: Vec::new(),
        });
    }

    fn settle(&mut self, leases: &[Lease], settlement: Settlement) {
        let receipts = leases.iter().map(|lease| lease.receipt).collect();
        self.log.on_queue(QueueAction::Settle(receipts, settlement)).unwrap();
    }

    /// Claims and settles jobs one by one, until there is none. Returns their indexes.
    fn drain(&mut self, settlement: &Settlement) -> Vec<u64> {
        let mut indexes = Vec::new();
        while let [lease] = self.claim(1)[..] {
            indexes.push(lease.receipt.index.0);
            self.settle(&[lease], settlement.clone());
        }
        indexes
    }

    fn update(&mut self, change: impl FnOnce(&mut QueueUpdate)) -> Result<Reply, ApplyError> {
        let Queue { revision, config, is_paused, .. } = queue(&self.log).clone();
        let mut update = QueueUpdate { revision, config, is_paused, may_drop_query: false, seek: None };
        change(&mut update);
        self.log.on_queue(QueueAction::Update(update))
    }

    fn seek(&mut self, after: u64) {
        let seek = |update: &mut QueueUpdate| update.seek = Some(Seek::After(Index(after)));
        assert!(self.update(seek).is_err(), "the queue is not paused");
        self.update(|update| update.is_paused = true).unwrap();
        self.update(seek).unwrap();
        self.update(|update| update.is_paused = false).unwrap();
    }

    /// The operation on untracked jobs.
    fn withdrawal(&self, action: JobAction, indexes: impl IntoIterator<Item = u64>) -> Operation {
        let (view, queue, state) = (self.log.view(), queue(&self.log), &self.log.state);
        let request = Withdrawal::new("jobs".into(), action, indexes.into_iter().map(Index).collect());
        let job =
            |index: &Index| queue.filter.job(*index, view.stored(*index).unwrap(), state.hasher()).unwrap();
        let pending = request.indexes.iter().map(job).collect();
        Withdrawal {
            id: queue.id,
            last_seek: queue.last_seek,
            pending,
            checked: state.last_index(),
            ..request
        }
        .into()
    }

    fn outcome(&self, index: u64) -> Option<JobOutcome> {
        queue(&self.log).outcome(Index(index), true)
    }

    fn next_report(&self) -> Operation {
        death_reports(&self.log.view(), &self.log.state).remove(0)
    }
}

fn of_types(types: &[&str]) -> Query {
    Query {
        items: vec![QueryItem { types: types.iter().map(|name| (*name).into()).collect(), tags: Vec::new() }],
    }
}

fn dead() -> Settlement {
    Settlement::DeadLetter("rejected".into())
}

//! Backfills between appends, stale claims and acknowledgements, in a queue with ordered groups.

use super::conditions::{query, run, tagged};
use super::queues::act;
use super::*;
use proptest::prelude::*;
use synod_log::Time;
use synod_log::history::Range;
use synod_log::query::Query;
use synod_log::queues::{
    Backfill, ClaimDemand, ClaimStep, JobFilter, JobPage, JobPosition, Lookahead, Match, QueryVersion, Queue,
    QueueAction, QueueConfig, QueueProgress, QueueReply, Receipt, Settlement,
};

/// The queue takes `old` from its start, and is to take `new` and `newer` from other indexes.
const KINDS: [&[&str]; 5] = [&["old"], &["new"], &["newer"], &["old", "new"], &["other"]];
/// The number of entries before the queue is created.
const FIRST_ENTRIES: u64 = 12;

struct Log {
    state: SystemState,
    entries: Vec<Entry>,
    wanted: Vec<QueryVersion>,
    /// Claims and backfills that a member has resolved, and that are not applied yet.
    in_flight: Vec<QueueAction>,
    leased: Vec<Receipt>,
    delivered: Vec<Index>,
}

impl Log {
    fn new([start, new, newer]: [u64; 3]) -> Log {
        let state = state(Limits::default());
        let wanted = [(start, "old"), (new, "new"), (newer, "newer")];
        let wanted =
            wanted.map(|(after, tag)| QueryVersion { after: Index(after), query: query(&[tag]) }).into();
        let mut log = Log {
            state,
            entries: Vec::new(),
            wanted,
            in_flight: Vec::new(),
            leased: Vec::new(),
            delivered: Vec::new(),
        };
        (0..FIRST_ENTRIES as usize).for_each(|number| log.append(number));
        let config =
            QueueConfig { order_by: "group:".into(), max_in_flight: 4, ..QueueConfig::new(query(&["old"])) };
        act(&mut log.state, "jobs", QueueAction::Create { config, after: Some(Index(start)) }).unwrap();
        log
    }

    fn queue(&self) -> &Queue {
        &self.state.queues().all()["jobs"]
    }

    fn append(&mut self, number: usize) {
        let group = ["group:1", "group:2", "ungrouped"][number % 3];
        let append = tagged(&[KINDS[number % KINDS.len()], &[group]].concat());
        self.entries.extend(append.entries.clone());
        run(&mut self.state, append).unwrap();
    }

    fn jobs(&self, filter: &JobFilter, range: Range) -> Vec<Match> {
        let entries = (1..).map(Index).zip(&self.entries).filter(|(index, _)| range.contains(*index));
        entries.filter_map(|(index, entry)| filter.job(index, entry, self.state.hasher())).collect()
    }

    fn resolve_claim(&mut self) {
        let (progress, mut lookahead) = (QueueProgress::new(self.queue(), &self.state), Lookahead::default());
        loop {
            match lookahead.resolve(&progress, false, ClaimDemand { max: 2, reserved: 0 }) {
                ClaimStep::Search(search) => {
                    let jobs =
                        self.jobs(&progress.filter, search.range()).into_iter().map(|job| (job, Time(0)));
                    let through = JobPosition { jiffy: 0, index: search.range().through };
                    lookahead.record(&progress, search, JobPage { jobs: jobs.collect(), through });
                }
                ClaimStep::Propose(scan) => {
                    return self.in_flight.push(QueueAction::Claim {
                        max: 2,
                        scan,
                        worker: String::new(),
                        id: None,
                    });
                }
                ClaimStep::NoJob => return,
            }
        }
    }

    fn first_gap(&self) -> Option<(Range, Query)> {
        self.queue()
            .filter
            .first_gap(&self.wanted, Range { after: Index(0), through: self.state.last_index() })
    }

    fn resolve_backfill(&mut self, entries: u64) {
        let Some((gap, missing)) = self.first_gap() else { return };
        let (queue, page) =
            (self.queue(), Range { through: gap.through.min(gap.after.plus(entries)), ..gap });
        let widened = queue.filter.widened(page, &missing);
        let (mut jobs, known) = (self.jobs(&widened, page), self.jobs(&queue.filter, page));
        jobs.retain(|job| !known.contains(job));
        self.in_flight.push(QueueAction::Backfill(Backfill {
            revision: queue.revision,
            versions: widened.versions,
            jobs,
        }));
    }

    fn apply_in_flight(&mut self) {
        while let Some(action) = self.in_flight.pop() {
            if let QueueReply::Claimed(leases, _) = act(&mut self.state, "jobs", action).unwrap() {
                self.leased.extend(leases.iter().map(|lease| lease.receipt));
                self.delivered.extend(leases.iter().map(|lease| lease.receipt.index));
            }
        }
    }

    fn acknowledge(&mut self) {
        if let Some(receipt) = self.leased.pop() {
            act(&mut self.state, "jobs", QueueAction::Settle(vec![receipt], Settlement::Ack)).unwrap();
        }
    }
}

proptest! {
    #[test]
    fn each_wanted_entry_is_delivered_once(
        starts in prop::array::uniform3(0..=FIRST_ENTRIES),
        steps in prop::collection::vec((0..8, 0..15_usize), 0..80),
    ) {
        let mut log = Log::new(starts);
        for (step, number) in steps {
            match step {
                0 | 1 => log.append(number),
                2 | 3 => log.resolve_claim(),
                4 => log.resolve_backfill(1 + number as u64),
                5 | 6 => log.apply_in_flight(),
                _ => log.acknowledge(),
            }
        }
        for _ in 0..2 * log.entries.len() {
            log.resolve_claim();
            log.resolve_backfill(100);
            log.apply_in_flight();
            log.acknowledge();
        }
        let is_wanted = |(index, entry): &(Index, &Entry)| {
            log.wanted.iter().any(|wanted| wanted.after < *index && wanted.query.matches(entry))
        };
        let expected = Vec::from_iter((1..).map(Index).zip(&log.entries).filter(is_wanted).map(|(index, _)| index));
        log.delivered.sort_unstable();
        prop_assert_eq!(&log.delivered, &expected);
        prop_assert_eq!((log.first_gap(), log.queue().used_records()), (None, 0));
    }
}

//! The queues and schedules of a simulated log, their jobs, and the operator's record.

use std::collections::{BTreeMap, BTreeSet};

use synod_proto::admin::v1::{
    Backfill, DeclarationResult, ExistingQueue, JobDeclarationResults, JobDeclarations, PLACEHOLDER_PREFIX,
    QueryVersion, QueuePreview, QueueStart, SpecRecord,
};
use synod_proto::v1::{CreateQueueRequest, Query, QueueConfig, ScheduleConfig};

/// The most jobs that one request backfills, as if the queue then had no free rows.
const BACKFILL_LIMIT: usize = 16;

/// The part of a log's state that concerns declarations.
#[derive(Clone, Debug, Default)]
pub struct Jobs {
    /// The queues, by name.
    pub queues: BTreeMap<String, Queue>,
    /// The schedules, by name.
    pub schedules: BTreeMap<String, ScheduleConfig>,
    /// Whether it has as many queues as it may have.
    pub is_at_queue_limit: bool,
    /// The type of each entry that may be a job.
    entries: Vec<&'static str>,
    /// When each entry was appended, in milliseconds.
    times: Vec<i64>,
    /// The positions of the entries that retention has removed.
    expired: BTreeSet<usize>,
    /// The operator's record.
    pub record: SpecRecord,
}

/// A queue.
#[derive(Clone, Debug)]
pub struct Queue {
    /// Its configuration.
    pub config: QueueConfig,
    /// Whether it gives out no jobs.
    pub is_paused: bool,
    /// The positions of its unfinished jobs.
    pub unfinished: BTreeSet<usize>,
    /// The positions of all jobs that it ever had.
    pub taken: BTreeSet<usize>,
    versions: Vec<QueryVersion>,
}

impl Queue {
    /// Whether a new entry of this type becomes its job.
    pub fn takes(&self, kind: &str) -> bool {
        matches(self.config.query.as_ref(), kind)
    }

    fn add(&mut self, position: usize) {
        self.taken.insert(position);
        self.unfinished.insert(position);
    }
}

fn matches(query: Option<&Query>, kind: &str) -> bool {
    let item = query.and_then(|query| query.items.first());
    item.is_none_or(|item| item.types.iter().any(|name| name == kind))
}

fn result<T: PartialEq>(name: &str, live: Option<&T>, wanted: Option<&T>) -> Option<DeclarationResult> {
    live.or(wanted).map(|_| DeclarationResult {
        name: name.to_owned(),
        is_current: live == wanted,
        error: String::new(),
    })
}

impl Jobs {
    /// Appends an entry of this type.
    pub fn append(&mut self, kind: &'static str) {
        self.append_at(kind, 0);
    }

    /// Appends an entry at this time, in milliseconds. Returns its position.
    pub fn append_at(&mut self, kind: &'static str, now: i64) -> usize {
        let position = self.entries.len();
        self.queues.values_mut().filter(|queue| queue.takes(kind)).for_each(|queue| queue.add(position));
        self.entries.push(kind);
        self.times.push(now);
        position
    }

    /// Removes every entry that is no unfinished job, as the strictest retention would.
    pub fn expire(&mut self) {
        let is_held =
            |position: &usize| self.queues.values().any(|queue| queue.unfinished.contains(position));
        self.expired = (0..self.entries.len()).filter(|position| !is_held(position)).collect();
    }

    /// The queues that users know: all but the operator's placeholders.
    pub fn named_queues(&self) -> impl Iterator<Item = (&String, &Queue)> {
        self.queues.iter().filter(|(name, _)| !name.starts_with(PLACEHOLDER_PREFIX))
    }

    fn matching(&self, query: Option<&Query>, first: usize) -> BTreeSet<usize> {
        let stored = (first..self.entries.len()).filter(|position| !self.expired.contains(position));
        stored.filter(|position| matches(query, self.entries[*position])).collect()
    }

    fn position_of(&self, start: &QueueStart) -> usize {
        let oldest = self.queues.get(&start.source).and_then(|source| source.unfinished.first());
        oldest.copied().unwrap_or(self.entries.len())
    }

    /// The jobs of a new queue.
    fn jobs_from(&self, config: &QueueConfig, start: Option<&QueueStart>) -> BTreeSet<usize> {
        self.matching(config.query.as_ref(), start.map_or(0, |start| self.position_of(start)))
    }

    fn preview(&self, config: &QueueConfig, start: Option<&QueueStart>) -> QueuePreview {
        let (jobs, source) =
            (self.jobs_from(config, start), start.and_then(|start| self.queues.get(&start.source)));
        QueuePreview {
            matching: self.jobs_from(config, None).len() as u64,
            jobs: jobs.len() as u64,
            is_exact: source.is_some_and(|source| source.unfinished == jobs),
        }
    }

    pub(super) fn check(&self, jobs: &JobDeclarations) -> JobDeclarationResults {
        let is_earlier = |time: &i64| jobs.declared_at == 0 || time.unsigned_abs() * 1_000 < jobs.declared_at;
        let mut results = JobDeclarationResults {
            declared_after: self.times.partition_point(is_earlier) as u64,
            last_index: Some(self.entries.len() as u64),
            record: Some(self.record.clone()),
            existing_schedules: self.schedules.keys().cloned().collect(),
            ..JobDeclarationResults::default()
        };
        for (name, queue) in &self.queues {
            results.existing_queues.insert(
                name.clone(),
                ExistingQueue {
                    query: queue.config.query.clone(),
                    paused: queue.is_paused,
                    run_redacted: queue.config.run_redacted(),
                    versions: queue.versions.clone(),
                },
            );
        }
        for queue in &jobs.queues {
            let live = self.queues.get(&queue.name).map(|live| &live.config);
            results.queues.extend(result(&queue.name, live, queue.config.as_ref()));
            if let (None, Some(config)) = (live, &queue.config) {
                results
                    .previews
                    .insert(queue.name.clone(), self.preview(config, jobs.starts.get(&queue.name)));
            }
        }
        for schedule in &jobs.schedules {
            results.schedules.extend(result(
                &schedule.name,
                self.schedules.get(&schedule.name),
                schedule.config.as_ref(),
            ));
        }
        results
    }

    fn declare(&mut self, request: &CreateQueueRequest, start: Option<&QueueStart>) {
        let Some(config) = request.config.clone() else { return };
        let query = config.query.clone();
        if let Some(queue) = self.queues.get_mut(&request.name) {
            queue.versions.push(QueryVersion { after: self.entries.len() as u64, query });
            queue.config = config;
            return;
        }
        if let Some(start) = start.filter(|start| start.replaces_source) {
            self.queues.entry(start.source.clone()).and_modify(|source| source.is_paused = true);
        }
        let first = start.map_or(request.after() as usize, |start| self.position_of(start));
        let taken = self.matching(query.as_ref(), first);
        let versions = vec![QueryVersion { after: first as u64, query }];
        self.queues.insert(
            request.name.clone(),
            Queue { config, is_paused: false, unfinished: taken.clone(), taken, versions },
        );
    }

    /// Returns whether the queue, if it exists, has all the jobs now.
    fn backfill(&mut self, name: &str, backfill: &Backfill) -> bool {
        let matching = |version: &QueryVersion| self.matching(version.query.as_ref(), version.after as usize);
        let wanted: BTreeSet<usize> = backfill.queries.iter().flat_map(matching).collect();
        let Some(queue) = self.queues.get_mut(name) else { return true };
        let missed = &wanted - &queue.taken;
        missed.iter().take(BACKFILL_LIMIT).for_each(|position| queue.add(*position));
        missed.len() <= BACKFILL_LIMIT
    }

    pub(super) fn apply(&mut self, jobs: &JobDeclarations) -> JobDeclarationResults {
        self.queues.retain(|name, _| !jobs.obsolete_placeholders.contains(name));
        let mut incomplete = BTreeSet::new();
        for queue in &jobs.queues {
            if self.is_at_queue_limit && !self.queues.contains_key(&queue.name) {
                continue;
            }
            let backfill = jobs.backfills.get(&queue.name).cloned().unwrap_or_default();
            if self.backfill(&queue.name, &backfill) {
                self.declare(queue, jobs.starts.get(&queue.name));
                if self.backfill(&queue.name, &backfill) {
                    self.queues.retain(|name, _| !backfill.placeholders.contains(name));
                    continue;
                }
            }
            incomplete.insert(&queue.name);
        }
        for schedule in jobs.schedules.iter().cloned() {
            match schedule.config {
                Some(config) => self.schedules.insert(schedule.name, config),
                None => self.schedules.remove(&schedule.name),
            };
        }
        let mut results = self.check(jobs);
        for result in &mut results.queues {
            result.is_current &= !incomplete.contains(&result.name);
            if self.is_at_queue_limit && !self.queues.contains_key(&result.name) {
                result.error = "the log has too many queues".into();
            }
        }
        results
    }
}

//! The queues and schedules of a simulated log, their jobs, and the operator's record.

use std::collections::{BTreeMap, BTreeSet};

use synod_proto::admin::v1::{
    DeclarationResult, ExistingQueue, JobDeclarationResults, JobDeclarations, QueuePreview, QueueStart,
    SpecRecord,
};
use synod_proto::v1::{QueueConfig, ScheduleConfig};

/// The part of a log's state that concerns declarations.
#[derive(Clone, Debug, Default)]
pub struct Jobs {
    /// The queues, by name.
    pub queues: BTreeMap<String, Queue>,
    /// The schedules, by name.
    pub schedules: BTreeMap<String, ScheduleConfig>,
    /// The type of each entry that may be a job.
    entries: Vec<&'static str>,
    pub(super) record: SpecRecord,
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
}

fn matches(config: &QueueConfig, kind: &str) -> bool {
    let item = config.query.as_ref().and_then(|query| query.items.first());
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
        for queue in self.queues.values_mut().filter(|queue| matches(&queue.config, kind)) {
            queue.unfinished.insert(self.entries.len());
        }
        self.entries.push(kind);
    }

    /// The jobs of a new queue.
    fn jobs_from(&self, config: &QueueConfig, start: Option<&QueueStart>) -> BTreeSet<usize> {
        let end = self.entries.len();
        let oldest = |start: &QueueStart| self.queues.get(&start.source)?.unfinished.first().copied();
        let first = start.map_or(0, |start| oldest(start).unwrap_or(end));
        (first..end).filter(|position| matches(config, self.entries[*position])).collect()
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
        let mut results = JobDeclarationResults {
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

    pub(super) fn apply(&mut self, jobs: &JobDeclarations) -> JobDeclarationResults {
        for (name, config) in
            jobs.queues.iter().cloned().filter_map(|queue| Some((queue.name, queue.config?)))
        {
            if let Some(queue) = self.queues.get_mut(&name) {
                queue.config = config;
                continue;
            }
            let start = jobs.starts.get(&name);
            if let Some(start) = start.filter(|start| start.replaces_source) {
                self.queues.entry(start.source.clone()).and_modify(|source| source.is_paused = true);
            }
            self.queues
                .insert(name, Queue { unfinished: self.jobs_from(&config, start), config, is_paused: false });
        }
        for schedule in jobs.schedules.iter().cloned() {
            match schedule.config {
                Some(config) => self.schedules.insert(schedule.name, config),
                None => self.schedules.remove(&schedule.name),
            };
        }
        self.check(jobs)
    }
}

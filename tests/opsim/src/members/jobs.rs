//! The queues and schedules of a simulated log.

use std::collections::BTreeMap;

use synod_proto::admin::v1::{DeclarationResult, JobDeclarationResults, JobDeclarations};
use synod_proto::v1::{QueueConfig, ScheduleConfig};

/// Configurations by name.
#[derive(Clone, Debug, Default)]
pub struct Jobs {
    /// The queues.
    pub queues: BTreeMap<String, QueueConfig>,
    /// The schedules.
    pub schedules: BTreeMap<String, ScheduleConfig>,
}

fn result<T: PartialEq>(name: &str, live: Option<&T>, wanted: Option<&T>) -> Option<DeclarationResult> {
    live.or(wanted).map(|_| DeclarationResult {
        name: name.to_owned(),
        is_current: live == wanted,
        error: String::new(),
    })
}

impl Jobs {
    pub(super) fn check(&self, jobs: &JobDeclarations) -> JobDeclarationResults {
        let queues = jobs.queues.iter().filter_map(|queue| {
            let live = self.queues.get(&queue.name);
            result(&queue.name, live, queue.config.as_ref().or(live))
        });
        let schedules = jobs
            .schedules
            .iter()
            .filter_map(|one| result(&one.name, self.schedules.get(&one.name), one.config.as_ref()));
        JobDeclarationResults { queues: queues.collect(), schedules: schedules.collect() }
    }

    pub(super) fn apply(&mut self, jobs: &JobDeclarations) -> JobDeclarationResults {
        self.queues.extend(jobs.queues.iter().cloned().filter_map(|queue| Some((queue.name, queue.config?))));
        for schedule in jobs.schedules.iter().cloned() {
            match schedule.config {
                Some(config) => self.schedules.insert(schedule.name, config),
                None => self.schedules.remove(&schedule.name),
            };
        }
        self.check(jobs)
    }
}

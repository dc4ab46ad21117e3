//! The models of the features: plain lists and maps that say what the documentation promises.
//!
//! Every model sees every [`Transition`] of the chosen log, whichever workload has caused it.
//!
//! | model | what it checks |
//! |---|---|
//! | `removal` | nothing expires early, and files drop only what no state has |
//! | `reads` | state reads equal the model, and copies learn of every end, redaction and gap of their own data, and of no other |
//! | `caches` | cached and remembered states equal the model too |
//! | `appends` | the responses to conditions, idempotency keys and fences |
//! | `tables` | a row has the last value that was put |
//! | `jobs` | no job is lost, early, out of order, run twice at once, or finished twice |
//! | `turns` | no job and no group starves |
//! | `claims` | a retried claim gets the same jobs, and a cancelled one uses no attempt |
//! | `deaths` | each death of a job has one report, which revives no stream |
//! | `dead_letters` | a dead letter expires at its age and not before, and each expiry is counted |
//! | `timers` | due times and the due clock against the true time |
//! | `schedules` | no tick is early, repeated or missing |
//! | `locks` | mutual exclusion, the order of waiters, TTLs and fencing tokens |
//! | `holds` | consumers and checkpoints keep their entries, within the limits of their grants |
//! | `archive` | nothing leaves the members before the archive has it |
//! | `demotion` | a demoted log does not change |

mod appends;
mod archive;
mod caches;
mod claims;
mod dead_letters;
mod deaths;
mod demotion;
mod groups;
mod holds;
mod jobs;
mod locks;
mod purges;
mod reads;
mod removal;
pub(crate) mod schedules;
pub(crate) mod tables;
mod timers;
mod transition;
mod turns;

pub(crate) use transition::{AppliedCommand, Intent, Transition};

use crate::coverage::{Case, Coverage};
use crate::violation::{Violation, ensure};
use std::collections::BTreeMap;
use synod_log::value::Operation;
use synod_log::{ApplyError, Reply, RequestId, SystemState};

#[derive(Debug, Default)]
pub(crate) struct Models {
    pub(crate) removal: removal::RemovalModel,
    pub(crate) tables: tables::TableModel,
    pub(crate) jobs: jobs::JobModel,
    pub(crate) timers: timers::TimerModel,
    pub(crate) schedules: schedules::ScheduleModel,
    pub(crate) locks: locks::LockModel,
    pub(crate) archive: archive::ArchiveModel,
    pub(crate) groups: groups::Groups,
    appends: appends::AppendModel,
    claims: claims::ClaimModel,
    deaths: deaths::DeathModel,
    dead_letters: dead_letters::DeadLetterModel,
    turns: turns::TurnModel,
    reads: reads::ReadModel,
    caches: caches::CacheModel,
    holds: holds::HoldModel,
    purges: purges::PurgeModel,
    demotion: demotion::DemotionModel,
    /// Every request of a workload. One may be chosen long after its client has given up.
    requests: BTreeMap<RequestId, (Operation, Intent)>,
    /// The replies to those that have taken effect.
    replies: BTreeMap<RequestId, Reply>,
}

impl Models {
    /// Records a request before a member gets it. `state` is the reference state.
    pub(crate) fn begin(
        &mut self,
        request: RequestId,
        operation: &Operation,
        intent: Intent,
        state: &SystemState,
    ) {
        self.appends.begin(request, &intent, state);
        self.requests.insert(request, (operation.clone(), intent));
    }

    pub(crate) fn check(&mut self, step: &Transition<'_>, coverage: &mut Coverage) -> Result<(), Violation> {
        let unknown = Intent::default();
        let request = step.command.and_then(|command| self.requests.get(&command.request));
        let intent = request.map_or(&unknown, |(_, intent)| intent);
        if let Some(AppliedCommand { request: id, result: Ok(reply), .. }) = step.command
            && request.is_some()
        {
            let earlier = self.replies.insert(id, reply.clone());
            ensure!(earlier.is_none(), "a request takes effect once", "{request:?}");
        }
        check_dry_run(step)?;
        count_tasks(step, coverage);
        // A condition is decided on the log without the entries of its own append.
        self.appends.check(step, &self.removal, coverage)?;
        let changed = self.removal.check(step, coverage)?;
        self.reads.check(step, &self.removal, coverage)?;
        self.caches.check(step, &self.removal, coverage)?;
        self.holds.check(step, &changed, coverage)?;
        self.purges.check(step, &self.removal)?;
        self.timers.check(step, intent, &changed)?;
        self.dead_letters.check(step, &mut self.jobs, coverage)?;
        self.jobs.check(step, intent, &self.removal, coverage)?;
        self.jobs.check_removals(step, &changed, &self.holds, coverage)?;
        self.jobs.compare(step, coverage)?;
        self.deaths.check(step, &self.removal, coverage)?;
        self.turns.check(step)?;
        self.claims.check(step, coverage)?;
        self.tables.check(step, intent, coverage)?;
        self.schedules.check(step, intent, coverage)?;
        self.locks.check(step, intent, coverage)?;
        self.archive.check(step, coverage)?;
        self.demotion.check(step)
    }

    /// Checks a reply that a client has got from the core.
    pub(crate) fn check_reply(&self, request: RequestId, reply: &Reply) -> Result<(), Violation> {
        let chosen = self.replies.get(&request);
        ensure!(chosen == Some(reply), "a reply is that of the chosen command", "{reply:?}, but {chosen:?}");
        Ok(())
    }

    /// Checks a response that a member's resolver has given without a proposal.
    pub(crate) fn check_local_response(
        &mut self,
        request: RequestId,
        result: &Result<Reply, ApplyError>,
        state: &SystemState,
    ) -> Result<(), Violation> {
        let Some((operation, _)) = self.requests.get(&request) else { return Ok(()) };
        self.appends.check_response(AppliedCommand { request, operation, result }, &self.removal, state)
    }
}

/// A member responds without a proposal if it predicts that a request has no effect.
fn check_dry_run(step: &Transition<'_>) -> Result<(), Violation> {
    let Some(command) = step.command else { return Ok(()) };
    let Some(predicted) = step.before.no_op_outcome(command.operation) else { return Ok(()) };
    // A checkpoint may be over the quota and outside the log at once, and either error is true.
    let has_two_errors = matches!(
        (&predicted, command.result),
        (
            Err(ApplyError::TooManyCheckpoints),
            Err(ApplyError::Compacted { .. } | ApplyError::BeyondTail { .. })
        )
    );
    let is_unchanged = step.before.locks() == step.after.locks()
        && step.before.schedules() == step.after.schedules()
        && step.before.consumers() == step.after.consumers();
    ensure!(
        (predicted == *command.result || has_two_errors) && is_unchanged,
        "a dry run is right",
        "{predicted:?} for {command:?}"
    );
    Ok(())
}

fn count_tasks(step: &Transition<'_>, coverage: &mut Coverage) {
    let (before, after) = (step.before.history(), step.after.history());
    coverage.count_case_if(after.deletions.trimmed > before.deletions.trimmed, Case::Purge);
    let Some(task) = before.task.as_ref().filter(|_| after.task.is_none() && step.command.is_some()) else {
        return;
    };
    coverage.count_case(match before.manifest.files_in(task.range).len() {
        _ if after.failed.is_some() => Case::AbandonedTask,
        _ if !step.changes_manifest() => return,
        0 => Case::Seal,
        1 => Case::Rewrite,
        _ => Case::Merge,
    });
}

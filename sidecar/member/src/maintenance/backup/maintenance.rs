//! Merging and expiry at the leader, and verification at a follower (docs: backup.md, "Maintenance").

use super::source::MemberSource;
use super::state::{Job, State, record_outcome};
use crate::runtime::clock;
use std::sync::Arc;
use std::time::Duration;
use synod_archive::{Archive, Error, OBJECT_BYTES, Report, Result, Uploader, Verification};
use synod_paxos::{Slot, Time};
use tokio::time::{Instant, sleep};

/// Number of checks for due work in one maintenance interval.
const CHECKS_PER_INTERVAL: u32 = 12;

/// Runs until the member shuts down.
pub(super) async fn run(state: Arc<State>) {
    let work = |job: Job| async move {
        tokio::select! {
            () = maintain(&job) => {}
            () = job.finishing() => {}
        }
    };
    state.for_each_job(work).await;
}

async fn maintain(job: &Job) {
    let (started, mut compacted) = (Instant::now(), None);
    loop {
        sleep(job.config.maintenance_interval / CHECKS_PER_INTERVAL).await;
        let outcome = check(job, started, &mut compacted).await;
        job.with_progress(|progress| {
            record_outcome(&mut progress.maintenance_failure, "archive maintenance", &outcome)
        });
    }
}

/// The wall clock's time, `span` ago.
fn ago(span: Duration) -> Time {
    Time(clock::wall_time().0.saturating_sub(u64::try_from(span.as_micros()).unwrap_or(u64::MAX)))
}

/// Does the work that is due. `compacted` is when this member last merged and expired.
async fn check(job: &Job, started: Instant, compacted: &mut Option<Instant>) -> Result<()> {
    let (config, shared) = (&job.config, job.state.shared());
    let has_archive =
        job.with_progress(|progress| progress.summary.as_ref().is_some_and(|s| s.last_slot > Slot(0)));
    let Some(view) = shared.handle().log_view().await.filter(|_| has_archive == Some(true)) else {
        return Ok(());
    };
    let (archive, core, me) =
        (job.open()?, shared.handle().summary().clone(), shared.identity().borrow().member);
    let last = archive.verification().await?;
    job.with_progress(|progress| progress.verification.clone_from(&last));
    // Followers take turns in the order of their ids, and the leader comes last, so one member verifies as a rule.
    let before =
        view.members.iter().filter(|member| Some(**member) != core.leader && (core.leads || **member < me));
    let delay = config.maintenance_interval * u32::try_from(before.count()).unwrap_or(0);
    let is_due = match &last {
        None => started.elapsed() >= delay,
        Some(last) if last.error.is_empty() => last.time < ago(config.verify_interval + delay),
        Some(last) => last.time < ago(config.maintenance_interval + delay),
    };
    if is_due {
        let verification = verify(job, &archive, last.map_or(Slot(0), |last| last.slot)).await?;
        job.with_progress(|progress| progress.verification = Some(verification.clone()));
        archive.put_verification(&verification).await?;
    }
    if core.leads && compacted.is_none_or(|at| at.elapsed() >= config.maintenance_interval) {
        let merged = synod_archive::merge(&archive, OBJECT_BYTES).await?;
        let mut deleted = synod_archive::delete_merged(&archive, ago(config.verify_interval)).await?;
        if let Some(keep) = config.keep {
            let expired = synod_archive::expired_objects(&archive, keep).await?;
            deleted += expired.len();
            archive.delete(expired).await?;
        }
        tracing::debug!(merged, deleted, "the archive was compacted");
        *compacted = Some(Instant::now());
    }
    Ok(())
}

/// Verifies what is new since a slot, and repairs what this member still has.
async fn verify(job: &Job, archive: &Archive, since: Slot) -> Result<Verification> {
    let mut report = synod_archive::verify(archive, since, &mut drop).await?;
    if report.errors().next().is_some() {
        report
            .errors()
            .for_each(|error| tracing::warn!(%error, "verification failed; uploading what this member has"));
        repair(job, archive, &report).await?;
        report = synod_archive::verify(archive, since, &mut drop).await?;
    }
    let error = report.errors().map(Error::to_string).collect::<Vec<_>>().join("; ");
    // An error stays in the scope of the next verification.
    let slot = if error.is_empty() { report.slot } else { since };
    Ok(Verification { time: clock::wall_time(), slot, index: report.index, error })
}

async fn repair(job: &Job, archive: &Archive, report: &Report) -> Result<()> {
    let source = MemberSource::new(&job.state.checkpoints);
    let (view, mut uploader) = (source.view().await?, Uploader::open(archive.clone(), OBJECT_BYTES).await?);
    // An object whose key is missing here may be intact, and is left alone.
    for (name, _) in report.failures.iter().filter(|(_, error)| matches!(error, Error::Damaged { .. })) {
        match uploader.upload(*name, &view, &source).await {
            Ok(()) => tracing::info!(object = %name, "a damaged object was uploaded again"),
            Err(Error::Local(_) | Error::Conflict(_)) => {}
            Err(error) => return Err(error),
        }
    }
    while uploader.step(&view, &source).await? {}
    Ok(())
}

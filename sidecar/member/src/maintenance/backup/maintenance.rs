//! Merging and expiry at the leader, and verification at a follower (docs: reference/backup.md, "Maintenance").

use super::control::PROPOSAL_TIMEOUT;
use super::fingerprint::own_volume;
use super::source::MemberSource;
use super::state::{Job, State, record_outcome};
use std::sync::Arc;
use std::time::Duration;
use synod_archive::{
    Archive, BranchId, Error, OBJECT_BYTES, Report, Result, RetryPolicy, Uploader, Verification,
};
use synod_log::deletion::KnownCopy;
use synod_log::value::HistoryOperation;
use synod_net::runtime::clock;
use synod_paxos::{Index, Slot, Time};
use tokio::time::{Instant, sleep};

/// Number of checks for due work in one maintenance interval.
const CHECKS_PER_INTERVAL: u32 = 12;
/// A verification that lies further in the future is repeated.
const MAX_CLOCK_SKEW_MICROS: u64 = 86_400_000_000;

/// The rate at which older objects are read again, in bytes per second.
const VERIFY_RATE: u32 = 32 << 20;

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
    let summary = job.with_progress(|progress| progress.summary.clone()).flatten();
    let summary = summary.filter(|summary| summary.last_slot > Slot(0));
    let Some((view, summary)) = shared.handle().log_view().await.zip(summary) else { return Ok(()) };
    let archive = job
        .open_with(RetryPolicy::Task)?
        .with_branch((!summary.branches.is_empty()).then_some(BranchId(summary.digest)));
    let (core, me) = (shared.handle().summary().clone(), shared.identity().borrow().member);
    let last = archive.verification().await?;
    job.with_progress(|progress| progress.verification.clone_from(&last));
    // Followers take turns in the order of their ids, and the leader comes last, so one member verifies as a rule.
    let before =
        view.members.iter().filter(|member| Some(**member) != core.leader && (core.leads || **member < me));
    let delay = config.maintenance_interval * u32::try_from(before.count()).unwrap_or(0);
    let is_due = match &last {
        // Its writer's clock was ahead.
        Some(last) if last.time > Time(clock::wall_time().0 + MAX_CLOCK_SKEW_MICROS) => true,
        None => started.elapsed() >= delay,
        Some(last) if last.error.is_empty() => last.time < ago(config.verify_interval + delay),
        Some(last) => last.time < ago(config.maintenance_interval + delay),
    };
    if is_due {
        let last = last.unwrap_or_default();
        // Another branch may have verified slots that this one does not have.
        let since = if last.slot <= view.end.slot { last.slot } else { Slot(0) };
        let verification = verify(job, &archive, since, last.round).await?;
        job.with_progress(|progress| progress.verification = Some(verification.clone()));
        archive.put_verification(&verification).await?;
    }
    if core.leads {
        report_copies(job, &archive).await?;
    }
    if core.leads && compacted.is_none_or(|at| at.elapsed() >= config.maintenance_interval) {
        let merged = synod_archive::merge(&archive, OBJECT_BYTES).await?;
        let mut deleted = synod_archive::delete_merged(&archive, ago(config.verify_interval)).await?;
        // Merging keeps every slot. What follows deletes what only another copy of this log may need.
        let (member, fingerprint) = own_volume(job).await?;
        archive.check_ownership(member, fingerprint).await?;
        synod_archive::compact_ledger(&archive).await?;
        // Before a purge is reported, because these files may have erased entries.
        archive.delete_abandoned_uploads().await?;
        if let Some(keep) = config.keep {
            let expired = synod_archive::expired_objects(&archive, keep).await?;
            deleted += expired.len();
            archive.delete(expired).await?;
            report_purge(job, &archive).await?;
            // A former log goes only if this one's archive is known to be good.
            let verification = job.with_progress(|progress| progress.verification.clone()).flatten();
            if verification.is_some_and(|last| last.error.is_empty()) {
                for (former, objects) in synod_archive::expired_predecessors(&archive, keep).await? {
                    former.delete_abandoned_uploads().await?;
                    former.delete(objects).await?;
                    tracing::info!(cluster = %former.cluster(), "the archive of a former log has expired");
                }
            }
        }
        tracing::debug!(merged, deleted, "the archive was compacted");
        *compacted = Some(Instant::now());
    }
    Ok(())
}

/// Tells the log about the other archives and the standbys, once it has a deletion that they may not reflect.
async fn report_copies(job: &Job, archive: &Archive) -> Result<()> {
    let handle = job.state.shared().handle();
    let read = handle.inspect(|state| (state.history().deletions, state.copies().clone())).await;
    let Some((deletions, known)) = read.map_err(Error::local)? else { return Ok(()) };
    let is_forked =
        job.with_progress(|progress| matches!(progress.conflict, Some(Error::Forked(_)))) == Some(true);
    if deletions.last == Index(0) && !is_forked {
        return Ok(());
    }
    let mut inventory =
        synod_archive::take_inventory(archive, deletions.last, &known.destroyed_standbys, job.config.keep)
            .await?;
    if is_forked {
        // They are in no directory, so the log remembers them after their branch is pruned.
        inventory.copies.insert(KnownCopy::CLONED_VOLUMES.to_owned(), KnownCopy::archive("unknown"));
    }
    let has_changed =
        known.inventory.as_ref() != Some(&inventory) || known.purged_through < deletions.trimmed;
    if has_changed || !known.destroyed_standbys.is_empty() {
        let operation = HistoryOperation::Inventory(inventory).into();
        handle
            .propose_and_wait(operation, Some(Instant::now() + handle.extend(PROPOSAL_TIMEOUT)))
            .await
            .map_err(Error::local)?;
    }
    Ok(())
}

/// Whether the archive of a former log only waits for `keep` to pass.
async fn has_expiring_predecessor(archive: &Archive) -> Result<bool> {
    Ok(!synod_archive::expired_predecessors(archive, Duration::ZERO).await?.is_empty())
}

/// Tells the log how far deletions have left the archive, until they have left it and the archives of former logs. In an idle log,
/// these requests also advance the log time by which the objects expire.
async fn report_purge(job: &Job, archive: &Archive) -> Result<()> {
    let handle = job.state.shared().handle();
    let deletions = handle.watch_history().borrow().deletions;
    let is_pending = deletions.archive_purged < deletions.trimmed;
    let is_demoted = handle.summary().demotion.is_some();
    if is_pending || deletions.last > Index(0) && !is_demoted && has_expiring_predecessor(archive).await? {
        let through = synod_archive::purged_through(archive).await?;
        let operation = HistoryOperation::ArchivePurged {
            destination: job.config.location.destination(job.cluster),
            through,
        };
        handle
            .propose_and_wait(operation.into(), Some(Instant::now() + handle.extend(PROPOSAL_TIMEOUT)))
            .await
            .map_err(Error::local)?;
    }
    Ok(())
}

/// Verifies what is new since a slot and this round's share of the older objects, and repairs what this member still has.
async fn verify(job: &Job, archive: &Archive, since: Slot, round: u64) -> Result<Verification> {
    let (paced, history) =
        (archive.clone().with_read_rate(VERIFY_RATE), job.state.shared().handle().watch_history());
    let inspect = async || {
        let manifest = history.borrow().manifest.clone();
        let mut report = synod_archive::verify(archive, since, &mut drop).await?;
        let mut older = if since > Slot(0) {
            synod_archive::scrub(&paced, round, job.config.verify_bytes, &manifest).await?
        } else {
            Vec::new()
        };
        older.retain(|failure| !report.failures.contains(failure));
        report.failures.append(&mut older);
        Ok::<_, Error>(report)
    };
    let mut report = inspect().await?;
    if report.errors().next().is_some() {
        report
            .errors()
            .for_each(|error| tracing::warn!(%error, "verification failed; uploading what this member has"));
        repair(job, archive, &report).await?;
        report = inspect().await?;
    }
    let error = report.errors().map(Error::to_string).collect::<Vec<_>>().join("; ");
    // An error stays in the scope of the next verification.
    let (slot, round) = if error.is_empty() { (report.slot, round + 1) } else { (since, round) };
    Ok(Verification { time: clock::wall_time(), slot, index: report.index, round, error })
}

async fn repair(job: &Job, archive: &Archive, report: &Report) -> Result<()> {
    let source = MemberSource::for_upload(&job.state.checkpoints);
    let (view, mut uploader) = (source.view().await?, Uploader::open(archive.clone(), OBJECT_BYTES).await?);
    uploader.is_tier = job.has_hold();
    report
        .failures
        .iter()
        .filter_map(|(name, _)| name.file_in(&view.manifest))
        .for_each(|file| job.state.suspect(file));
    // An object whose key is missing here may be intact, and is left alone.
    for (name, _) in report
        .failures
        .iter()
        .filter(|(_, error)| matches!(error, Error::Damaged { .. } | Error::Unencrypted(_)))
    {
        match uploader.upload(*name, &view, &source).await {
            Ok(()) => tracing::info!(object = %name, "a damaged object was uploaded again"),
            Err(Error::Local(_) | Error::Conflict(_)) => {}
            Err(error) => return Err(error),
        }
    }
    while uploader.step(&view, &source).await? {}
    Ok(())
}

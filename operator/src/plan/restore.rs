//! Phase 3, while no volume has a log: decides whether the log is restored, created empty, or neither.
//! docs: operator-rules.md, "Backup and restore".

use super::{Blocker, BlockerKind, Decision, Step, View, standby};
use crate::build::backup_version;
use crate::crd::{IfEmpty, OperationType, RestoreMode, RestorePhase, RestoreStatus};
use crate::model::backup::{ArchiveLocation, ArchiveSummary, BackupProblem, RestoreRequest, RestoreState};
use crate::model::names::{ANNOTATION_CONFIRM_RESTORE, ANNOTATION_FORCE_TAKEOVER, ClusterId, MemberId};
use crate::validate::{Part, RestoreSource};

/// The ordinal of the pod that lists archives and restores.
pub const RESTORE_ORDINAL: u32 = 0;

impl<'a> View<'a> {
    /// The directories that must be listed before a log is created: the cluster's own, and the source's.
    pub(crate) fn directories_to_list(&self) -> [Option<&'a ArchiveLocation>; 2] {
        let (desired, o) = (self.desired, self.observed);
        let is_due = self.cluster.is_none()
            && self.current_restore().is_none()
            && !desired.spec.paused
            && !o.deleting
            && self.empty_members().is_ok();
        let source = desired.restore.as_ref().map(|source| &source.location);
        [self.competing_directory(), source].map(|directory| directory.filter(|_| is_due))
    }

    /// The recorded restore, unless its volume was lost. That may have held the new log already, and two histories must not
    /// share an id, and an archive with it.
    fn current_restore(&self) -> Option<&'a RestoreStatus> {
        let member = self.observed.reports.get(&RESTORE_ORDINAL)?.member.to_string();
        self.observed
            .status
            .restore
            .as_ref()
            .filter(|order| order.member_id == member || mutant!(RestoreIdReused))
    }

    /// What the restoring member reports; `None` if it is unreachable, or its process was not asked to restore.
    pub(crate) fn restore_state(&self) -> Option<&'a RestoreState> {
        self.observed.backups.get(&RESTORE_ORDINAL)?.restore.as_ref()
    }

    /// The phase of the restore. A standby that has caught up stays `Following` while it reads each new object.
    pub(crate) fn restore_phase(&self) -> RestorePhase {
        let was_following = self.observed.status.restore.as_ref().is_some_and(|order| {
            order.phase == RestorePhase::Following && order.mode == Some(RestoreMode::Standby)
        });
        match self.restore_state().map_or(RestorePhase::Pending, |state| state.phase) {
            RestorePhase::Restoring if was_following => RestorePhase::Following,
            // The log exists for the operator once the member reports it.
            RestorePhase::Done => RestorePhase::Restoring,
            phase => phase,
        }
    }
}

/// The next step towards a restored log; idle if an empty one may be bootstrapped.
pub(super) fn decide(view: &View<'_>) -> Decision {
    let (desired, order) = (view.desired, view.observed.status.restore.as_ref());
    let request = order.and_then(|order| view.restore_request(order));
    let is_running = view.restore_state().is_some_and(|state| state.phase != RestorePhase::Done);
    if request.is_none() && is_running && !mutant!(AbandonedRestoreContinues) {
        return act(view, Step::CancelRestore);
    }
    if let Some(error) = desired.errors.iter().find(|error| error.part == Part::Restore) {
        return Decision::Wait(Blocker::new(BlockerKind::InvalidSpec, error.why.to_string()), None);
    }
    match order {
        None if desired.restore.is_none() && desired.backup.is_none() => return Decision::Idle,
        Some(_) if request.is_none() && mutant!(AbandonedRestoreStartsEmpty) => return Decision::Idle,
        Some(order) if request.is_none() => {
            let field = if desired.restore.is_none() { "spec.restoreFrom" } else { "spec.backup" };
            let why = format!(
                "the restore is cancelled, because {field} no longer names {}: put it back; to start with an empty log, \
                 delete the PaxosCluster and create it again",
                order.source
            );
            return wait(view, BlockerKind::RestoreBlocked, why);
        }
        _ => {}
    }
    // An unreachable pod may have a volume with a log.
    let member = match view.empty_members().map(|members| members.first().copied()) {
        Ok(Some((_, member))) => member,
        Ok(None) => return Decision::Idle,
        Err(missing) => return wait(view, BlockerKind::PodsStarting, missing),
    };
    if let Some(decision) = restart_if_outdated(view, request.as_ref()) {
        return decision;
    }
    if let Some((order, request)) = view.current_restore().zip(request) {
        return proceed(view, order, request);
    }
    await_own_listing(view).unwrap_or_else(|| match &desired.restore {
        Some(source) => begin(view, source, member),
        None => guard_own_archive(view).unwrap_or(Decision::Idle),
    })
}

/// Restarts the member into the newest revision, which may mount other Secrets, unless clients wait for its log.
fn restart_if_outdated(view: &View<'_>, request: Option<&RestoreRequest>) -> Option<Decision> {
    let pod = view.observed.pods.get(&RESTORE_ORDINAL)?;
    if pod.deleting {
        let why = format!("{} is stopping", view.desired.name.pod(RESTORE_ORDINAL));
        return Some(wait(view, BlockerKind::PodsStarting, why));
    }
    let is_completing = match view.restore_phase() {
        // The new revision may be the remedy.
        RestorePhase::Blocked => false,
        _ if is_switching_over(view) && !mutant!(RestartDuringSwitchover) => true,
        RestorePhase::Pending => false,
        _ => request.is_some_and(|request| request.mode != RestoreMode::Standby),
    };
    let step = Step::DeletePod { ordinal: RESTORE_ORDINAL, uid: pod.uid.clone(), force: false };
    (view.is_outdated(RESTORE_ORDINAL) == Some(true) && !is_completing).then(|| act(view, step))
}

/// Whether the source has stopped its writes for this standby, as far as the member has last said.
fn is_switching_over(view: &View<'_>) -> bool {
    view.current_restore().is_some_and(|order| {
        let demotion = view.restore_state().map_or(&order.source_demotion, |state| &state.source_demotion);
        demotion.as_ref().is_some_and(|demotion| demotion.successor == order.new_cluster_id)
    })
}

/// Waits until it is known whether an earlier log of this name has an archive.
fn await_own_listing(view: &View<'_>) -> Option<Decision> {
    let own = view.competing_directory()?;
    match &view.observed.archives.own {
        None => Some(wait(view, BlockerKind::PodsStarting, format!("{own} is not listed yet"))),
        Some(Err(problem)) if !mutant!(ListErrorMeansNoArchive) => {
            let why = format!(
                "cannot check whether {own} has the archive of an earlier log: {}; to continue without the check, run {}",
                problem.describe("spec.backup"),
                view.ignore_archive_command()
            );
            Some(blocked(view, problem, why))
        }
        Some(_) => None,
    }
}

/// The archives of earlier logs of this name that compete with what the spec asks for.
fn competing_archives<'a>(view: &View<'a>) -> &'a [ArchiveSummary] {
    match (view.competing_directory(), &view.observed.archives.own) {
        (Some(_), Some(Ok(archives))) => archives,
        _ => &[],
    }
}

/// Waits for a user before an empty log is created, if an earlier log of this name has an archive.
fn guard_own_archive(view: &View<'_>) -> Option<Decision> {
    let newest = competing_archives(view).iter().max_by_key(|archive| !archive.is_superseded);
    let newest = newest.filter(|_| !mutant!(OwnArchiveIgnored))?;
    let restore = match newest.is_superseded {
        true => "Another log has taken over from it: name that one in spec.restoreFrom",
        false => "To restore it, set spec.restoreFrom to {}",
    };
    let why = format!(
        "{} has the archive of an earlier log of this name ({}, up to index {}). {restore}. To start with an empty log \
         instead, run {}; the archive is kept",
        view.competing_directory()?,
        newest.cluster,
        newest.last_index,
        view.ignore_archive_command()
    );
    Some(wait(view, BlockerKind::ArchiveExists, why))
}

/// Whether this cluster has had a log since the spec named its source, and no other has taken over from it.
fn has_newer_own_archive(view: &View<'_>, source: &RestoreSource) -> bool {
    let Some(own) = view.competing_directory() else { return false };
    // A standby with its source's name may see the source's archive in its own directory, by another endpoint or in a
    // replica of the bucket.
    let is_namesake = source.standby && source.location.name == own.name;
    let is_of_source = |archive: &ArchiveSummary| match &view.observed.archives.source {
        Some(Ok(archives)) => archives.iter().any(|other| other.cluster == archive.cluster),
        _ => true,
    };
    competing_archives(view)
        .iter()
        .filter(|archive| !archive.is_superseded || mutant!(SupersededArchiveRestored))
        .any(|archive| !(is_namesake && is_of_source(archive)))
}

/// Waits for a user before a standby restores a log of its own, if its source has continued as well.
fn guard_standby(view: &View<'_>, source: &RestoreSource) -> Option<Decision> {
    let archives = view.observed.archives.source.as_ref().filter(|_| source.standby)?.as_ref().ok()?;
    let why = format!(
        "{} has the archive of an earlier log of this name, but that has not taken over from all of the log {} in {}. To \
         restore the earlier log, set spec.restoreFrom to {{}}. To follow the source as a standby, run {}",
        view.competing_directory()?,
        archives.iter().rfind(|archive| !archive.is_superseded)?.cluster,
        source.location,
        view.ignore_archive_command()
    );
    Some(wait(view, BlockerKind::ArchiveExists, why))
}

/// Records the restore once its source is known to exist. From then on, `ifEmpty` has no effect.
fn begin(view: &View<'_>, source: &RestoreSource, member: MemberId) -> Decision {
    let cluster = ClusterId(view.observed.fresh_id.into_bytes());
    let record = |own_archive| act(view, Step::RecordRestore { cluster, member, own_archive });
    if has_newer_own_archive(view, source) && !mutant!(StaleSourceRestored) {
        return guard_standby(view, source).unwrap_or_else(|| record(true));
    }
    let (at, earlier) = (&source.location, view.observed.status.restore.as_ref());
    match (&view.observed.archives.source, source.if_empty) {
        (None, _) => wait(view, BlockerKind::PodsStarting, format!("{at} is not listed yet")),
        (Some(Err(problem)), _) => {
            blocked(view, problem, format!("cannot list {at}: {}", describe(view, problem)))
        }
        (Some(Ok(archives)), _) if !archives.is_empty() || earlier.is_some() => {
            let is_standby = source.standby || earlier.is_some_and(|order| order.was_standby);
            record(view.is_own_directory(source) && !is_standby && archives.iter().any(|a| !a.is_superseded))
        }
        (Some(Ok(_)), IfEmpty::Fail) => {
            let why = format!(
                "there is no archive in {at}: correct the url, namespace or name in spec.restoreFrom, or set its ifEmpty \
                 to Create to start with an empty log"
            );
            wait(view, BlockerKind::RestoreBlocked, why)
        }
        (Some(Ok(_)), IfEmpty::Create) => {
            guard_own_archive(view).unwrap_or_else(|| match (view.size(), view.desired.voters()) {
                (from, to) if from < to => {
                    Decision::step(Step::Scale { from, to }, OperationType::Bootstrap, None)
                }
                _ => Decision::Idle,
            })
        }
    }
}

/// Sends the request until the member has the current one, and then reports its progress.
fn proceed(view: &View<'_>, order: &RestoreStatus, request: RestoreRequest) -> Decision {
    let phase = view.restore_phase();
    // A former operator may have sent its request late.
    let is_plausible = match phase {
        RestorePhase::Pending => false,
        RestorePhase::Following => request.mode == RestoreMode::Standby,
        RestorePhase::WaitingForSource => request.mode == RestoreMode::Takeover,
        _ => true,
    };
    let was_sent = order.requested_generation == Some(view.observed.generation)
        && (order.request_hash == Some(request.digest()) || mutant!(AnnotationNotSent));
    let Some(state) = view.restore_state().filter(|_| was_sent && is_plausible) else {
        return match tiered_restore_obstacle(view)
            .filter(|_| request.tiered && !mutant!(TieredRestoreBeforePin))
        {
            Some(why) => wait(view, BlockerKind::PodsStarting, why),
            None => act(view, Step::Restore(Box::new(request))),
        };
    };
    let at = &request.location;
    match (phase, &state.problem) {
        (RestorePhase::Blocked, Some(problem)) => {
            blocked(view, problem, format!("cannot restore from {at}: {}", advise(view, order, problem)))
        }
        _ if request.mode != RestoreMode::Force && view.forced_source(order).is_some() => {
            let why = format!(
                "the takeover is not forced yet, because spec.restoreFrom.until would discard later entries: remove it, or \
                 confirm it with {}",
                confirm_command(view, order)
            );
            wait(view, BlockerKind::RestoreBlocked, why)
        }
        (RestorePhase::WaitingForSource, _) => {
            let source = state.source.map_or_else(|| "SOURCE-ID".to_owned(), |id| id.to_string());
            let why = format!(
                "the source of {at} may still run: the log is created when it has been silent for three minutes. To take \
                 over at once, and lose what it has not archived, run {}. Never do that in a drill: it can stop the source",
                view.annotate_command(ANNOTATION_FORCE_TAKEOVER, &format!("{}/{source}", request.cluster))
            );
            wait(view, BlockerKind::SourceRunning, why)
        }
        // These have no operation, and so no deadline: they last as long as the source runs, or as the log is large.
        (RestorePhase::Following, _) => Decision::Wait(standby::blocker(view, order, at, state), None),
        _ => {
            let why = format!("{} restores from {at}", view.desired.name.pod(RESTORE_ORDINAL));
            Decision::Wait(Blocker::new(BlockerKind::Restoring, why), None)
        }
    }
}

/// Why the member must not copy into its archive yet: that might not be the one that the new log keeps.
fn tiered_restore_obstacle(view: &View<'_>) -> Option<String> {
    if !view.is_backup_pinned() {
        return Some("spec.backup is being pinned in the status".into());
    }
    let state = view.observed.backups.get(&RESTORE_ORDINAL).and_then(|report| report.backup.as_ref());
    let version = backup_version(view.desired.backup.as_ref()?);
    state.is_none_or(|state| state.version != version).then(|| {
        let problem =
            state.and_then(|state| Some(format!(": {}", state.problem.as_ref()?.describe("spec.backup"))));
        format!(
            "{} has not loaded spec.backup yet{}",
            view.desired.name.pod(RESTORE_ORDINAL),
            problem.unwrap_or_default()
        )
    })
}

fn confirm_command(view: &View<'_>, order: &RestoreStatus) -> String {
    view.annotate_command(ANNOTATION_CONFIRM_RESTORE, &view.restore_confirmation(order).unwrap_or_default())
}

/// Describes what blocks a recorded restore, and how to continue.
fn advise(view: &View<'_>, order: &RestoreStatus, problem: &BackupProblem) -> String {
    match view.overriding_directory(order) {
        _ if problem.reason == BackupProblem::CONFIRMATION_REQUIRED => {
            format!("{}. To confirm it, run {}", problem.message, confirm_command(view, order))
        }
        Some(_) if is_about_choice(problem) => format!(
            "{}. To choose, replace all of spec.restoreFrom by {{{}: ...}}; to use the source that it names now, run {}",
            problem.message,
            problem.field,
            view.ignore_archive_command()
        ),
        Some(_) => problem.describe("spec.backup"),
        None => describe(view, problem),
    }
}

fn is_about_choice(problem: &BackupProblem) -> bool {
    ["clusterId", "branch", "until"].contains(&problem.field.as_str())
}

/// Describes a problem of the spec's source, with the place where the spec has its field.
fn describe(view: &View<'_>, problem: &BackupProblem) -> String {
    let inherits = view.desired.spec.restore_from.as_ref().is_some_and(|from| from.url.is_none());
    problem.describe(if inherits && !is_about_choice(problem) { "spec.backup" } else { "spec.restoreFrom" })
}

fn blocked(view: &View<'_>, problem: &BackupProblem, message: String) -> Decision {
    let may_end = problem.reason == BackupProblem::STORE_UNAVAILABLE;
    wait(view, if may_end { BlockerKind::StoreUnavailable } else { BlockerKind::RestoreBlocked }, message)
}

fn operation(view: &View<'_>) -> OperationType {
    if view.observed.status.restore.is_some() { OperationType::Restore } else { OperationType::Bootstrap }
}

fn act(view: &View<'_>, step: Step) -> Decision {
    Decision::step(step, operation(view), None)
}

fn wait(view: &View<'_>, kind: BlockerKind, message: impl Into<String>) -> Decision {
    Decision::wait(kind, message, operation(view), None)
}

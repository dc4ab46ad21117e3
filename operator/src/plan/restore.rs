//! Phase 3, while no volume has a log: decides whether the log is restored, created empty, or neither.
//! docs: design/operator-rules.md, "Backup and restore".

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
        let (desired, observed) = (self.desired, self.observed);
        let is_due = self.cluster.is_none()
            && self.current_restore().is_none()
            && !desired.spec.paused
            && !observed.deleting
            && self.empty_members().is_ok();
        if !is_due {
            return [None, None];
        }
        let source = desired.restore.as_ref().map(|source| &source.location);
        [self.competing_directory(), source]
    }

    /// The recorded restore, unless its volume was lost. That may have held the new log already, and two logs must not
    /// share an id, and an archive with it.
    fn current_restore(&self) -> Option<&'a RestoreStatus> {
        let member = self.observed.reports.get(&RESTORE_ORDINAL)?.member.to_string();
        let order = self.observed.status.restore.as_ref()?;
        inject!(RestoreIdReused, return Some(order));
        (order.member_id == member).then_some(order)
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
    inject!(AbandonedRestoreContinues, is_running = false);
    // The member would otherwise create a log from a source that the spec no longer names.
    if request.is_none() && is_running {
        return act(view, Step::CancelRestore);
    }
    if let Some(error) = desired.errors.iter().find(|error| error.part == Part::Restore) {
        return Decision::Wait(Blocker::new(BlockerKind::InvalidSpec, error.why.to_string()), None);
    }
    match order {
        None if desired.restore.is_none() && desired.backup.is_none() => return Decision::Idle,
        Some(order) if request.is_none() => {
            // The user has asked for data once. A reverted edit must not turn that into an empty log.
            inject!(AbandonedRestoreStartsEmpty, return Decision::Idle);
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
    let members = match view.empty_members() {
        Ok(members) => members,
        Err(missing) => return wait(view, BlockerKind::PodsStarting, missing),
    };
    let Some(&(ordinal, member)) = members.first() else { return Decision::Idle };
    debug_assert_eq!(ordinal, RESTORE_ORDINAL);
    if let Some(decision) = restart_if_outdated(view, request.as_ref()) {
        return decision;
    }
    if let Some((order, request)) = view.current_restore().zip(request) {
        return proceed(view, order, request);
    }
    if let Some(waiting) = await_own_listing(view) {
        return waiting;
    }
    match &desired.restore {
        Some(source) => begin(view, source, member),
        None => guard_own_archive(view).unwrap_or(Decision::Idle),
    }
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
        _ if is_switching_over(view) => true,
        RestorePhase::Pending => false,
        _ => request.is_some_and(|request| request.mode != RestoreMode::Standby),
    };
    if is_completing || view.is_outdated(RESTORE_ORDINAL) != Some(true) {
        return None;
    }
    Some(act(view, Step::DeletePod { ordinal: RESTORE_ORDINAL, uid: pod.uid.clone(), force: false }))
}

/// Whether the source has stopped its writes for this standby, as far as the member has last said.
fn is_switching_over(view: &View<'_>) -> bool {
    inject!(RestartDuringSwitchover, return false);
    let Some(order) = view.current_restore() else { return false };
    let demotion = match view.restore_state() {
        Some(state) => &state.source_demotion,
        None => &order.source_demotion,
    };
    demotion.as_ref().is_some_and(|demotion| demotion.successor == order.new_cluster_id)
}

/// Waits for the listing of a large archive. That has no operation, and so no deadline.
fn await_listing(at: &ArchiveLocation, progress: &BackupProblem) -> Decision {
    Decision::Wait(Blocker::new(BlockerKind::Restoring, format!("{at}: {}", progress.message)), None)
}

/// Waits until it is known whether an earlier log of this name has an archive.
fn await_own_listing(view: &View<'_>) -> Option<Decision> {
    let own = view.competing_directory()?;
    match &view.observed.archives.own {
        None => Some(wait(view, BlockerKind::PodsStarting, format!("{own} is not listed yet"))),
        Some(Err(problem)) if problem.reason == BackupProblem::LISTING => Some(await_listing(own, problem)),
        Some(Err(problem)) => {
            inject!(ListErrorMeansNoArchive, return None);
            let why = format!(
                "cannot check whether {own} has the archive of an earlier log: {}; to continue without the check, run {}",
                problem.describe("spec.backup"),
                view.ignore_archive_command()
            );
            Some(blocked(view, problem, why))
        }
        Some(Ok(_)) => None,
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
    inject!(OwnArchiveIgnored, return None);
    // The message names the last archive that is not superseded, or else the last of all.
    let newest = competing_archives(view).iter().max_by_key(|archive| !archive.is_superseded)?;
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
    inject!(StaleSourceRestored, return false);
    let Some(own) = view.competing_directory() else { return false };
    // A standby with its source's name may see the source's archive in its own directory, by another endpoint or in a
    // replica of the bucket.
    let is_namesake = source.standby && source.location.name == own.name;
    let is_of_source = |archive: &ArchiveSummary| match &view.observed.archives.source {
        Some(Ok(archives)) => archives.iter().any(|other| other.cluster == archive.cluster),
        _ => true,
    };
    competing_archives(view).iter().any(|archive| {
        let is_superseded = archive.is_superseded;
        inject!(SupersededArchiveRestored, is_superseded = false);
        let is_sources_archive = is_namesake && is_of_source(archive);
        !is_superseded && !is_sources_archive
    })
}

/// Waits for a user before a standby restores a log of its own, if its source has continued as well.
fn guard_standby(view: &View<'_>, source: &RestoreSource) -> Option<Decision> {
    if !source.standby {
        return None;
    }
    let Some(Ok(archives)) = &view.observed.archives.source else { return None };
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
    // The spec may still name the source of an earlier restore, which lacks everything that was appended since.
    if has_newer_own_archive(view, source) {
        return guard_standby(view, source).unwrap_or_else(|| record(true));
    }
    let (at, earlier) = (&source.location, view.observed.status.restore.as_ref());
    let archives = match &view.observed.archives.source {
        Some(Ok(archives)) => archives,
        Some(Err(problem)) if problem.reason == BackupProblem::LISTING => return await_listing(at, problem),
        Some(Err(problem)) => {
            return blocked(view, problem, format!("cannot list {at}: {}", describe(view, problem)));
        }
        None => return wait(view, BlockerKind::PodsStarting, format!("{at} is not listed yet")),
    };
    if !archives.is_empty() || earlier.is_some() {
        let is_standby = source.standby || earlier.is_some_and(|order| order.was_standby);
        let has_current_archive = archives.iter().any(|archive| !archive.is_superseded);
        return record(view.is_own_directory(source) && !is_standby && has_current_archive);
    }
    match source.if_empty {
        IfEmpty::Fail => {
            let why = format!(
                "there is no archive in {at}: correct the url, namespace or name in spec.restoreFrom, or set its ifEmpty \
                 to Create to start with an empty log"
            );
            wait(view, BlockerKind::RestoreBlocked, why)
        }
        IfEmpty::Create => prepare_empty_log(view),
    }
}

/// Falls back to a bootstrap, because the source has no archive.
fn prepare_empty_log(view: &View<'_>) -> Decision {
    if let Some(waiting) = guard_own_archive(view) {
        return waiting;
    }
    // A restore has started one pod, and a bootstrap needs one for each voter.
    let (from, to) = (view.size(), view.desired.voters());
    if from < to {
        return Decision::step(Step::Scale { from, to }, OperationType::Bootstrap, None);
    }
    Decision::Idle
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
    // An annotation changes the request, but not the generation.
    let is_same_request = order.request_hash == Some(request.digest());
    inject!(AnnotationNotSent, is_same_request = true);
    let was_sent = is_same_request && order.requested_generation == Some(view.observed.generation);
    let state = match view.restore_state() {
        Some(state) if was_sent && is_plausible => state,
        _ => return send_request(view, request),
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

fn send_request(view: &View<'_>, request: RestoreRequest) -> Decision {
    if request.tiered
        && let Some(why) = tiered_restore_obstacle(view)
    {
        return wait(view, BlockerKind::PodsStarting, why);
    }
    act(view, Step::Restore(Box::new(request)))
}

/// Why the member must not copy into its archive yet: that might not be the one that the new log keeps.
fn tiered_restore_obstacle(view: &View<'_>) -> Option<String> {
    inject!(TieredRestoreBeforePin, return None);
    if !view.is_backup_pinned() {
        return Some("spec.backup is being pinned in the status".into());
    }
    let state = view.observed.backups.get(&RESTORE_ORDINAL).and_then(|report| report.backup.as_ref());
    let version = backup_version(view.desired.backup.as_ref()?);
    if state.is_some_and(|state| state.version == version) {
        return None;
    }
    let mut why = format!("{} has not loaded spec.backup yet", view.desired.name.pod(RESTORE_ORDINAL));
    if let Some(state) = state
        && let Some(problem) = &state.problem
    {
        why += &format!(": {}", problem.describe("spec.backup"));
    }
    Some(why)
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

//! Decides which log a restore reads, when it may create the new one, and which markers it leaves
//! (docs: reference/backup.md, "Takeover"). The caller supplies the clock, so that the simulation runs these decisions.

mod markers;

use crate::error::{Error, Result};
use crate::limits::{MAX_NAMED_LOGS, SOURCE_TIMEOUT};
use crate::objects::marker::Choice;
use crate::objects::names::{BranchId, Name};
use crate::objects::records::Prefix;
use crate::replay::target::Target;
use crate::restore::erasures::ErasurePolicy;
use crate::restore::history::HistoryOptions;
use crate::restore::sink::Sink;
use crate::restore::{Completion, OpenDestination, Progress, Restore};
use crate::store::archive::{Archive, Repository};
use crate::survey::inventory::{location_of, report_standby};
use crate::survey::lineage::Directory;
use crate::survey::listing::Listing;
use crate::survey::summary::{Liveness, Summary};
use std::cell::Cell;
use std::time::Duration;
use synod_log::backup::{Demotion, DemotionPhase};
use synod_log::deletion::RestoreRecord;
use synod_log::history::HistoryOperation;
use synod_log::{ClusterId, Index, Time};
use xxhash_rust::xxh3::xxh3_64;

/// Time between two listings of the whole directory, and between two syncs of a standby's log.
const DIRECTORY_INTERVAL: Duration = Duration::from_secs(5);
/// A longer time between two responses of the store is not observed: the store may have been down for both sides.
const MAX_OBSERVATION_GAP: Duration = Duration::from_secs(15);
/// Pause after a standby has failed to write its report.
const REPORT_RETRY_DELAY: Duration = Duration::from_mins(1);
const STALE_CHOICE: &str = "an earlier restore has used this choice of cluster id, branch and target, so it is ignored, and \
                            the end of the newest log is restored: remove it, or confirm it again";

/// How a restored log relates to its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// A copy beside the source. It does not wait, and leaves no marker.
    Copy,
    /// Follows the archive until the source has committed its demotion in favour of the new log.
    Standby,
    /// Replaces a lost source after [`SOURCE_TIMEOUT`].
    Takeover,
    /// Replaces the source, which must be named, at once.
    Force,
}

/// What to restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Order {
    /// How the new log relates to its source.
    pub mode: Mode,
    /// `None`: the newest log.
    pub source: Option<ClusterId>,
    /// Needed if the archive has forked.
    pub branch: Option<BranchId>,
    /// Ignored by a standby.
    pub target: Target,
    /// Whether the user has chosen these three for this very restore, and they are not left over from an earlier one.
    pub is_confirmed: bool,
    /// The id of the new log.
    pub new_cluster: ClusterId,
}

impl Order {
    /// An order for the end of the newest log.
    pub fn new(mode: Mode, new_cluster: ClusterId) -> Order {
        Order { mode, source: None, branch: None, target: Target::End, is_confirmed: false, new_cluster }
    }

    fn choice(&self) -> Choice {
        let [kind, value] = match self.target {
            Target::End => [0, 0],
            Target::Index(index) => [1, index.0],
            Target::Time(time) => [2, time.0],
        };
        let fields = [kind, value, self.branch.map_or(0, |branch| branch.0)];
        let point = (fields != [0; 3]).then(|| xxh3_64(fields.map(u64::to_le_bytes).as_flattened()));
        Choice { source: self.source, point }
    }
}

/// The state of a restore that has all that the archive has, up to its target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readiness {
    /// It is a standby whose source has not handed over.
    Following,
    /// The source may still run.
    WaitingForSource,
    /// The markers are written: call [`Takeover::complete`].
    Ready,
}

/// What a restore reports.
#[derive(Clone, Debug, Default)]
pub struct TakeoverStatus {
    /// The archive that it reads; `None` until one is chosen.
    pub source: Option<Summary>,
    /// How far it is.
    pub progress: Progress,
    /// The source's demotion, as far as it was replayed.
    pub demotion: Option<Demotion>,
    /// For how long listings have shown no sign of the source.
    pub silence: Duration,
    /// What the user should know.
    pub warnings: Vec<String>,
}

/// What a running log changes in its archive at least once a minute.
#[derive(Debug, PartialEq, Eq)]
struct Activity {
    cluster: ClusterId,
    ends: Vec<Prefix>,
    liveness: Liveness,
}

/// Measures for how long the store has responded without showing a sign of the source.
#[derive(Debug, Default)]
struct SilenceTimer {
    /// As of the last listing.
    silence: Duration,
    /// The observed time since then.
    unconfirmed: Duration,
    last_response: Option<Duration>,
    activity: Vec<Activity>,
}

impl SilenceTimer {
    fn note_response(&mut self, now: Duration) {
        let Some(previous) = self.last_response.replace(now) else { return };
        let gap = now.saturating_sub(previous);
        let is_observed = gap <= MAX_OBSERVATION_GAP;
        inject!(OutageIsSilence, is_observed = true);
        if is_observed {
            self.unconfirmed += gap;
        }
    }

    fn note_listing(&mut self, activity: Vec<Activity>, now: Duration) {
        self.note_response(now);
        let observed = std::mem::take(&mut self.unconfirmed);
        self.silence = if activity == self.activity { self.silence + observed } else { Duration::ZERO };
        self.activity = activity;
    }
}

/// A restore from a directory of archives, in any [`Mode`].
#[derive(Debug)]
pub struct Takeover<S> {
    repository: Repository,
    restore: Restore<S>,
    directory: Directory,
    /// When the directory was last listed; `None` after a failure.
    listed_at: Option<Duration>,
    timer: SilenceTimer,
    persisted: Option<(Prefix, Index)>,
    warnings: Vec<String>,
    /// The recovery count to exceed; `None` until the restore is ready.
    recoveries: Option<u32>,
    /// What to do about later erasures, from the next poll on.
    pub erasures: ErasurePolicy,
    /// The time, from which the new log takes its fencing epochs. Set it before [`Takeover::complete`].
    pub wall_time: Time,
    /// What a standby has last told which log about its purge, and when it may try again after a failure.
    reported: Option<(ClusterId, Index)>,
    report_after: Duration,
    /// The new log's directory, as it was last opened.
    own_backup: Option<Repository>,
}

impl<S: Sink> Takeover<S> {
    /// Prepares a restore into `sink`. Sends no request.
    pub fn new(repository: Repository, sink: S) -> Takeover<S> {
        // The first poll replaces the archive.
        let restore = Restore::new(repository.archive(ClusterId([0; 16])), sink);
        let (directory, listed_at, timer, persisted, warnings, recoveries) = Default::default();
        let (erasures, wall_time, reported, report_after, own_backup) = Default::default();
        Takeover {
            repository,
            restore,
            directory,
            listed_at,
            timer,
            persisted,
            warnings,
            recoveries,
            erasures,
            wall_time,
            reported,
            report_after,
            own_backup,
        }
    }

    /// The options for history files, which apply from the next poll on.
    pub fn history(&mut self) -> &mut HistoryOptions {
        &mut self.restore.history
    }

    /// The directory that is read.
    pub fn repository(&self) -> &Repository {
        &self.repository
    }

    /// Continues with new credentials or keys for the same directory.
    ///
    /// # Errors
    /// That of `opened`, which counts as an outage: the source may have lost its credentials, too.
    pub fn reconnect(&mut self, opened: Result<Repository>) -> Result<()> {
        self.listed_at = None;
        self.repository = opened.inspect_err(|_| self.timer = SilenceTimer::default())?;
        self.restore.switch_to(self.repository.archive(self.restore.archive().cluster()), Listing::default());
        Ok(())
    }

    /// See [`Restore::can_continue`].
    pub fn can_continue(&self) -> bool {
        self.restore.can_continue()
    }

    /// The status after the last poll.
    pub fn status(&self) -> TakeoverStatus {
        let cluster = self.restore.archive().cluster();
        let restored = self.restore.summary();
        // Until the restore has listed its source, the listing of the directory stands in.
        let source = if restored.objects > 0 {
            Some(restored)
        } else {
            self.directory.archives.get(&cluster).map(|listing| listing.summary(cluster, None))
        };
        TakeoverStatus {
            source,
            progress: self.restore.progress(),
            demotion: self.demotion(),
            silence: self.timer.silence,
            warnings: self.warnings.clone(),
        }
    }

    fn demotion(&self) -> Option<Demotion> {
        self.restore.state()?.demotions().current()
    }

    /// Whether the source has archived slots or markers since the last poll. A standby asks this between its polls, because it
    /// takes one request instead of about ten. It does not show a new heartbeat or another log in the directory.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn has_news(&mut self, clock: &dyn Fn() -> Duration) -> Result<bool> {
        let grown = self.restore.archive().has_grown(&self.restore.listing().catalog).await;
        match &grown {
            Ok(_) => self.timer.note_response(clock()),
            Err(error) => self.note_failure(error),
        }
        grown
    }

    /// Reads what is new, and decides whether the new log may be created. Call it about once a second.
    ///
    /// `open_backup` opens the directory to which the new log will archive, and is called only when that log is about to be
    /// created, or has remote files. `clock` is monotonic, and `report` is called after each object.
    /// The order may change between two calls, except for its `new_cluster`.
    ///
    /// # Errors
    /// If the store fails, the user must choose, or the target cannot be restored. It may be called again.
    pub async fn poll(
        &mut self,
        order: &Order,
        open_backup: &dyn Fn() -> Result<Option<Repository>>,
        clock: &dyn Fn() -> Duration,
        report: &mut dyn FnMut(Progress),
    ) -> Result<Readiness> {
        (self.recoveries, self.restore.is_copy) = (None, order.mode == Mode::Copy);
        self.restore.new_cluster = Some(order.new_cluster);
        self.restore.is_resumable |= order.mode == Mode::Standby;
        self.restore.is_standby = order.mode == Mode::Standby;
        let (keeps_tiering, last_opened) =
            (self.restore.history.keeps_tiering, Cell::new(self.own_backup.clone()));
        let open = &|| {
            let backup =
                if keeps_tiering { or_last_opened(open_backup(), &last_opened, order.mode)? } else { None };
            Ok(backup.map(|backup| backup.archive(order.new_cluster)))
        };
        let polled = self.advance(order, open_backup, open, clock, report).await;
        self.own_backup = last_opened.take();
        if let Err(error) = &polled {
            self.note_failure(error);
        }
        polled
    }

    fn note_failure(&mut self, error: &Error) {
        self.listed_at = None;
        inject!(OutageIsSilence, return);
        if error.is_outage() {
            // The source may have been cut off from the store, too, and needs time to show itself.
            self.timer = SilenceTimer::default();
        }
    }

    /// The steps of a poll: catch up, check again by a full listing, plan the erasures, and leave the markers. Each step may find
    /// that the restore is not ready after all.
    async fn advance(
        &mut self,
        order: &Order,
        open_backup: &dyn Fn() -> Result<Option<Repository>>,
        open: OpenDestination<'_>,
        clock: &dyn Fn() -> Duration,
        report: &mut dyn FnMut(Progress),
    ) -> Result<Readiness> {
        let mut readiness = self.catch_up(order, false, open, clock, report).await?;
        if readiness == Readiness::Following {
            self.report_purge(order.new_cluster, clock()).await;
        }
        if readiness == Readiness::Ready && order.mode != Mode::Copy {
            // The download may have taken long, and a partial listing misses a branch below the last slot.
            readiness = self.catch_up(order, true, open, clock, report).await?;
        }
        if readiness == Readiness::Ready {
            // As late as possible, so that it sees every erasure that is archived before the new log exists.
            let planned_at = clock();
            let warnings = self.restore.plan_erasures(self.erasures, order.new_cluster).await?;
            if order.mode == Mode::Takeover && clock().saturating_sub(planned_at) >= DIRECTORY_INTERVAL {
                // The source may have come back meanwhile. If it has archived anything, the takeover waits again.
                readiness = self.catch_up(order, true, open, clock, report).await?;
            }
            self.warnings.extend(warnings);
        }
        if readiness == Readiness::Ready {
            self.restore.last_operations =
                vec![HistoryOperation::Restored(self.restore_record(order)).into()];
            self.recoveries = Some(self.leave_markers(order, open_backup()).await?);
        }
        // A switchover can still be aborted now, and must not hand over to a log whose backup fails.
        let is_prepared = self.demotion().is_some_and(|demotion| demotion.successor == order.new_cluster);
        if readiness == Readiness::Following
            && is_prepared
            && let Some(backup) = open_backup().map_err(own_backup_error)?
        {
            backup.clusters().await.map_err(own_backup_error)?;
        }
        Ok(readiness)
    }

    fn restore_record(&self, order: &Order) -> RestoreRecord {
        RestoreRecord {
            source: self.restore.archive().cluster(),
            cluster: order.new_cluster,
            location: location_of(&self.repository),
            is_copy: order.mode == Mode::Copy,
        }
    }

    /// Tells the source that this standby exists, before it has any entry. Otherwise the source would call an erasure complete
    /// while an unknown copy has the data.
    async fn register_standby(&mut self, standby: ClusterId) -> Result<()> {
        let has_report = |listing: &Listing| listing.catalog.contains(Name::Standby(standby));
        if self.reported.is_some() || self.directory.archives.values().any(has_report) {
            return Ok(());
        }
        let source = self.restore.archive();
        report_standby(source, standby, Index(0)).await.map_err(|error| match error {
            Error::Denied(why) => Error::Denied(format!(
                "a standby must be allowed to write standbys/ in its source's archive, so that erasures wait for it: {why}"
            )),
            other => other,
        })?;
        self.reported = Some((source.cluster(), Index(0)));
        Ok(())
    }

    /// Tells the source how far this standby has purged. A failure is only a warning, since the source then reports it as pending.
    async fn report_purge(&mut self, standby: ClusterId, now: Duration) {
        let (source, purged_through) = (self.restore.archive(), self.restore.purged_through());
        let current = Some((source.cluster(), purged_through));
        if self.reported != current && now >= self.report_after {
            match report_standby(source, standby, purged_through).await {
                Ok(()) => self.reported = current,
                Err(_) => self.report_after = now + REPORT_RETRY_DELAY,
            }
        }
        if self.reported != current {
            let warning = "this standby cannot write to standbys/ in its source's archive, so the source's erasure status \
                           keeps waiting for it";
            self.warnings.push(warning.to_owned());
        }
    }

    async fn catch_up(
        &mut self,
        order: &Order,
        is_final: bool,
        open: OpenDestination<'_>,
        clock: &dyn Fn() -> Duration,
        report: &mut dyn FnMut(Progress),
    ) -> Result<Readiness> {
        let lists = is_final
            || order.mode == Mode::Copy
            || self.listed_at.is_none_or(|at| clock().saturating_sub(at) >= DIRECTORY_INTERVAL);
        if lists {
            if is_final {
                self.directory = Directory::default();
            }
            self.directory.refresh(&self.repository).await?;
            self.directory.forget(order.new_cluster);
            self.observe(order, clock());
        }
        let (archive, resolved) = self.resolve(order)?;
        let current = self.restore.archive();
        if is_final || (current.cluster(), current.branch) != (archive.cluster(), archive.branch) {
            // A listing of a large archive takes minutes, so the directory's is not made again.
            let listing = self.directory.archives.get(&archive.cluster()).filter(|_| lists).cloned();
            self.restore.switch_to(archive, listing.unwrap_or_default());
        }
        if order.mode == Mode::Standby {
            self.register_standby(order.new_cluster).await?;
        }
        let mut report = |progress| {
            self.timer.note_response(clock());
            report(progress);
        };
        self.restore.advance_tiered(resolved.target, open, &mut report).await?;
        self.check_termination(&resolved).await?;
        let readiness = self.decide(&resolved)?;
        // A purge starts the sink over, and ends where it was.
        let end = self.restore.state().map(|state| (Prefix::of(state), self.restore.purged_through()));
        if readiness == Readiness::Following && lists && self.persisted != end {
            self.restore.persist()?;
            self.persisted = end;
        }
        Ok(readiness)
    }

    /// An archive that its log has left is as silent as that of a lost log, but lacks all later entries.
    async fn check_termination(&mut self, order: &Order) -> Result<()> {
        let catalog = &self.restore.listing().catalog;
        let Some(why) = self.restore.archive().explain_termination(catalog).await? else { return Ok(()) };
        if order.mode == Mode::Copy || order.is_confirmed {
            self.warnings.push(why);
            return Ok(());
        }
        Err(Error::ConfirmationRequired(format!(
            "{why}: correct the URL, or confirm that this restore leaves out the later entries"
        )))
    }

    /// Counts the time since the previous listing as silence, if no log that may be in use has written since.
    fn observe(&mut self, order: &Order, now: Duration) {
        let mut activity = Vec::new();
        for (&cluster, listing) in &self.directory.archives {
            let is_watched = match (order.mode, order.source) {
                (Mode::Standby, Some(source)) => cluster == source,
                // A drill that keeps running must not hold up the recovery of production.
                _ if self.directory.is_copy(cluster) => order.source == Some(cluster),
                _ => self.directory.successor_of(listing).is_none(),
            };
            if is_watched {
                activity.push(Activity { cluster, ends: listing.ends(), liveness: listing.liveness.clone() });
            }
        }
        self.listed_at = Some(now);
        self.timer.note_listing(activity, now);
    }

    /// Returns the archive to read, and the order without what does not apply to this restore.
    fn resolve(&mut self, order: &Order) -> Result<(Archive, Order)> {
        self.warnings.clear();
        let order = self.effective_order(*order)?;
        let source = self.directory.select(&self.repository.label, order.source)?;
        if order.source.is_none() && order.mode != Mode::Standby {
            self.warnings.extend(self.directory.check_copies(source)?);
        }
        if let Some(listing) = self.directory.archives.get(&source) {
            for (successor, _) in listing.undismissed_markers().take(MAX_NAMED_LOGS) {
                self.warnings.push(format!(
                    "the log {successor} has taken over from {source} before; its entries are not restored"
                ));
            }
        }
        Ok((self.repository.archive(source).with_branch(order.branch), order))
    }

    /// Drops a choice of cluster id, branch and target that is left over from an earlier restore. Such a choice stays in a
    /// manifest, and would discard everything that was appended since.
    fn effective_order(&mut self, order: Order) -> Result<Order> {
        if order.mode == Mode::Standby {
            return Ok(Order { target: Target::End, ..order });
        }
        if order.mode == Mode::Force && order.source.is_none() {
            return Err(Error::config("clusterId", "a forced takeover must name the log that it replaces"));
        }
        inject!(ChoiceReused, return Ok(order));
        let choice = order.choice();
        // A copy replaces nothing, so any choice is harmless.
        if order.mode == Mode::Copy || order.is_confirmed || choice == Choice::default() {
            return Ok(order);
        }
        let used = self.used_choices();
        if order.mode == Mode::Force {
            if choice.point.is_some() && used.iter().any(|earlier| earlier.point == choice.point) {
                self.warnings.push(STALE_CHOICE.to_owned());
                return Ok(Order { branch: None, target: Target::End, ..order });
            }
            return Ok(order);
        }
        debug_assert_eq!(order.mode, Mode::Takeover);
        // A forced takeover names its source even if the user's settings do not.
        let is_same = |earlier: &Choice| {
            earlier.point == choice.point && (choice.source.is_none() || earlier.source == choice.source)
        };
        if used.iter().any(is_same) {
            self.warnings.push(STALE_CHOICE.to_owned());
            return Ok(Order::new(order.mode, order.new_cluster));
        }
        // A new choice needs no confirmation only if it is the end of the newest log anyway.
        let label = &self.repository.label;
        let source = self.directory.select(label, order.source)?;
        if choice.point.is_some() || self.directory.select(label, None) != Ok(source) {
            return Err(Error::ConfirmationRequired(format!(
                "restoring the log {source} up to {} may leave out archived entries: confirm that for this \
                 restore, or remove the choice of cluster id, branch and target",
                order.target
            )));
        }
        Ok(Order { source: None, ..order })
    }

    /// The choices with which the logs in this directory were restored.
    fn used_choices(&self) -> Vec<Choice> {
        let mut used = Vec::new();
        for listing in self.directory.archives.values() {
            for (_, marker) in self.directory.successors(listing) {
                if marker.is_local {
                    used.push(marker.choice);
                }
            }
        }
        used
    }

    /// Decides for a restore that has reached its target.
    fn decide(&self, order: &Order) -> Result<Readiness> {
        let (source, listing) = (self.restore.archive().cluster(), self.restore.listing());
        let is_final = |demotion: &Demotion| {
            // A prepared demotion can still be aborted, and then both logs would accept appends.
            inject!(PreparedDemotionPromotes, return true);
            demotion.phase != DemotionPhase::Prepared
        };
        match self.demotion().filter(is_final) {
            Some(demotion) if demotion.successor == order.new_cluster => return Ok(Readiness::Ready),
            // The successor may have no right to leave a marker.
            Some(Demotion { successor, index, .. })
                if (order.source.is_none() || order.mode == Mode::Standby)
                    && listing.undismissed_markers().all(|(id, _)| *id != successor) =>
            {
                return Err(Error::Superseded(format!(
                    "the log was demoted at index {index} in favour of {successor}: use that one. To restore the demoted \
                     log anyway, name its cluster id, {source}"
                )));
            }
            _ => {}
        }
        match order.mode {
            Mode::Copy | Mode::Force => Ok(Readiness::Ready),
            Mode::Standby => match self.directory.superseded(source) {
                Some(error) => Err(error),
                None => Ok(Readiness::Following),
            },
            Mode::Takeover if self.has_source_ended()? => Ok(Readiness::Ready),
            Mode::Takeover => Ok(Readiness::WaitingForSource),
        }
    }

    /// Whether the source has been silent for so long that it counts as lost.
    fn has_source_ended(&self) -> Result<bool> {
        for log in &self.timer.activity {
            // A heartbeat that cannot be read may be changing.
            if let Some(error) = &log.liveness.unreadable {
                return Err(error.clone());
            }
        }
        // Stop markers do not shorten the wait: members also leave them when they only restart.
        inject!(
            RestartIsEnd,
            if self.restore.summary().is_stopped {
                return Ok(true);
            }
        );
        // The restore has listed its source more recently than the timer has.
        let (source, ends) = (self.restore.archive().cluster(), self.restore.listing().ends());
        let has_grown = self.timer.activity.iter().any(|log| log.cluster == source && log.ends != ends);
        Ok(self.timer.silence >= SOURCE_TIMEOUT && !has_grown)
    }

    /// Ends the log in the sink, as [`Restore::complete`] does.
    ///
    /// # Errors
    /// If the last poll did not return [`Readiness::Ready`], or the sink fails.
    pub fn complete(mut self) -> Result<(Completion, S)> {
        self.restore.last_operations.push(HistoryOperation::SetEpochTime(self.wall_time).into());
        self.restore.complete(self.recoveries.ok_or_else(|| Error::local("the restore is not ready"))?)
    }
}

/// The directory to which remote files are copied. Credentials that cannot be read any more leave the previous ones in use.
/// A forced takeover that never had any downloads the files instead, since it must not wait for its own backup.
fn or_last_opened(
    opened: Result<Option<Repository>>,
    last: &Cell<Option<Repository>>,
    mode: Mode,
) -> Result<Option<Repository>> {
    let backup = match (opened, last.take()) {
        (Ok(backup), _) => backup,
        (Err(error), None) if mode != Mode::Force => return Err(own_backup_error(error)),
        (Err(_), previous) => previous,
    };
    last.set(backup.clone());
    Ok(backup)
}

fn own_backup_error(error: Error) -> Error {
    Error::OwnBackup(error.to_string())
}

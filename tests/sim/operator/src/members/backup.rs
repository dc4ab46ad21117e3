//! The object store, and the members' side of backup and restore. Only scenarios use it; seeds do not.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use synod_operator::crd::{
    Demotion, DemotionPhase, RestorableRange, RestoreMode, RestorePhase, RestoreProgress, Verification,
};
use synod_operator::members::MemberError;
use synod_operator::model::backup::{
    ArchiveListing, ArchiveLocation, ArchiveSummary, BackupProblem, BackupReport, BackupState,
    ForcedTakeover, RestoreRequest, RestoreState, RestoreTarget, TrimHold,
};
use synod_operator::model::names::{ClusterId, site_of_pod};
use synod_operator::model::report::MemberState;
use synod_operator::model::settings::Settings;

use super::Members;
use super::tiering::Tier;

/// Entries that a member restores in a second.
const RESTORE_RATE: u64 = 10;
/// Silence of the source after which a takeover completes.
const TAKEOVER_SECONDS: i64 = 180;

/// The archives, and what members do with them.
#[derive(Debug, Default)]
pub struct Backups {
    /// The last index of each archive, by directory and log.
    pub archives: BTreeMap<String, BTreeMap<ClusterId, u64>>,
    /// The archived logs that still run somewhere.
    pub running: BTreeSet<ClusterId>,
    /// The logs that are or were tiered, and those that are being restored so.
    pub tiers: BTreeMap<ClusterId, Tier>,
    /// The demoted logs.
    pub demotions: BTreeMap<ClusterId, Demotion>,
    /// The conflict that members report about their archive.
    pub conflict: Option<BackupProblem>,
    /// The request that has taken over from each superseded log.
    markers: BTreeMap<ClusterId, RestoreRequest>,
    /// Why every request to the store fails, and since when.
    pub outage: Option<(BackupProblem, i64)>,
    /// The sites that cannot reach the store.
    pub cut_sites: BTreeSet<String>,
    /// The last verification.
    pub verification: Option<Verification>,
    /// The backup file in the members' ConfigMap; null if there is none.
    pub file: Value,
    /// The request and the progress of each restoring process, by the UID of its pod.
    pub(super) restores: BTreeMap<String, (RestoreRequest, RestoreState)>,
}

impl Backups {
    pub(super) fn demote(&mut self, takeover: &ForcedTakeover) {
        let (successor, index) = (takeover.successor.to_string(), takeover.index.cast_signed());
        self.demotions.entry(takeover.source).or_insert(Demotion {
            phase: DemotionPhase::Forced,
            successor,
            index,
        });
    }

    fn own_directory(&self) -> Option<String> {
        let location = &self.file["backup"]["location"];
        Some(format!("{}/{}", location["url"].as_str()?, location["name"].as_str()?))
    }

    fn summaries(&self, directory: &str) -> Vec<ArchiveSummary> {
        let summary = |(cluster, end): (&ClusterId, &u64)| {
            let last_index = end.cast_signed();
            let ranges = vec![RestorableRange { last_index, ..RestorableRange::default() }];
            ArchiveSummary {
                cluster: *cluster,
                ranges,
                last_index,
                last_slot: *end,
                objects: 1,
                bytes: last_index,
                is_superseded: self.markers.contains_key(cluster),
            }
        };
        self.archives.get(directory).into_iter().flatten().map(summary).collect()
    }

    pub(super) fn list(&self, location: &ArchiveLocation) -> ArchiveListing {
        match &self.outage {
            Some((problem, _)) => Err(problem.clone()),
            None => Ok(self.summaries(&location.to_string())),
        }
    }

    /// The state of a restore one second later.
    fn advance(
        &self,
        request: &RestoreRequest,
        before: &RestoreState,
    ) -> Result<RestoreState, BackupProblem> {
        let problem = |field: &str, reason: &str| BackupProblem {
            field: field.into(),
            reason: reason.into(),
            message: format!("the member says {reason}"),
        };
        let choice = (request.source, request.until);
        let is_unconfirmed =
            request.mode == RestoreMode::Takeover && !request.confirmed && choice != (None, None);
        let is_used =
            is_unconfirmed && self.markers.values().any(|earlier| (earlier.source, earlier.until) == choice);
        let (wanted, until) = if is_used { (None, None) } else { choice };
        let mut archives = self.list(&request.location)?;
        archives.retain(|archive| wanted.map_or(!archive.is_superseded, |wanted| archive.cluster == wanted));
        let source = match &archives[..] {
            [] => return Err(problem("url", "NoArchive")),
            [one] => one,
            _ => return Err(problem("clusterId", "SeveralArchives")),
        };
        let target = match until.filter(|_| request.mode != RestoreMode::Standby) {
            Some(RestoreTarget::Index(at)) if at <= source.last_slot => at,
            Some(_) => return Err(problem("until", "TargetOutOfRange")),
            None => source.last_slot,
        };
        if is_unconfirmed && (source.is_superseded || target < source.last_slot) {
            return Err(problem("until", BackupProblem::CONFIRMATION_REQUIRED));
        }
        let index = (before.progress.index.cast_unsigned() + RESTORE_RATE).min(target);
        let silence =
            if self.running.contains(&source.cluster) { 0 } else { before.source_silence_seconds + 1 };
        let demotion = self.demotions.get(&source.cluster).filter(|_| index == target);
        let is_promoted = demotion.is_some_and(|d| {
            d.phase == DemotionPhase::Committed && d.successor == request.cluster.to_string()
        });
        let phase = match request.mode {
            _ if index < target => RestorePhase::Restoring,
            RestoreMode::Standby if !is_promoted => RestorePhase::Following,
            RestoreMode::Takeover if silence < TAKEOVER_SECONDS => RestorePhase::WaitingForSource,
            _ => RestorePhase::Done,
        };
        Ok(RestoreState {
            phase,
            source: Some(source.cluster),
            progress: RestoreProgress { index: index.cast_signed(), ..RestoreProgress::default() },
            lag_seconds: if index < target { before.lag_seconds + 1 } else { 0 },
            source_silence_seconds: silence,
            source_demotion: demotion.cloned(),
            warnings: is_used.then(|| "the choice was used before".to_owned()).into_iter().collect(),
            ..RestoreState::default()
        })
    }
}

impl Members {
    pub(super) fn demotion(&self, uid: &str) -> Option<&Demotion> {
        self.backups.demotions.get(&self.disks.get(&self.processes.get(uid)?.volume)?.log()?)
    }

    pub(super) fn backup_report(&self, now: i64, uid: &str) -> BackupReport {
        let backups = &self.backups;
        let log = self.processes.get(uid).and_then(|process| self.disks.get(&process.volume)?.log());
        let failing_ms = backups.outage.as_ref().map_or(0, |(_, since)| (now - since).cast_unsigned());
        let tier = log.and_then(|log| backups.tiers.get(&log));
        let rejection = tier.filter(|tier| tier.is_cut_off_by(&backups.file)).map(|_| BackupProblem {
            field: "url".into(),
            reason: "InvalidConfig".into(),
            message: "the log depends on another archive".into(),
        });
        let is_cut = self
            .processes
            .get(uid)
            .is_some_and(|process| backups.cut_sites.contains(site_of_pod(&process.pod)));
        let unreachable = is_cut.then(|| BackupProblem {
            field: String::new(),
            reason: BackupProblem::STORE_UNAVAILABLE.into(),
            message: "the store does not respond".into(),
        });
        let backup = backups.own_directory().map(|directory| BackupState {
            version: backups.file["version"].as_str().unwrap_or_default().to_owned(),
            archive: backups.summaries(&directory).into_iter().find(|archive| Some(archive.cluster) == log),
            lag_ms: failing_ms,
            problem: backups
                .outage
                .as_ref()
                .map(|(problem, _)| BackupProblem {
                    message: format!("{} (request {now})", problem.message),
                    ..problem.clone()
                })
                .or(rejection)
                .or(unreachable),
            failing_ms,
            hold: if failing_ms > 0 { TrimHold::Behind } else { TrimHold::Clear },
            verification: backups.verification.clone(),
            conflict: backups.conflict.clone(),
        });
        BackupReport {
            backup,
            restore: backups.restores.get(uid).map(|(_, state)| state.clone()),
            demotion: self.demotion(uid).cloned(),
        }
    }

    pub(super) fn restore(&mut self, uid: &str, request: &RestoreRequest) -> Result<(), MemberError> {
        match self.processes.get(uid).and_then(|process| self.disks.get(&process.volume)?.log()) {
            Some(log) if log == request.cluster => {}
            Some(_) => {
                let (code, message) = (tonic::Code::FailedPrecondition, "it has another log".into());
                return Err(MemberError::Rejected { rpc: "Restore", code, reason: None, message });
            }
            None => {
                let begun = RestoreState { phase: RestorePhase::Restoring, ..RestoreState::default() };
                let state = self.backups.restores.remove(uid).map_or(begun, |(_, state)| state);
                self.backups.restores.insert(uid.to_owned(), (request.clone(), state));
            }
        }
        Ok(())
    }

    /// Uploads and restores for one second.
    pub(super) fn run_backups(&mut self, now: i64) {
        if let Some(directory) = self.backups.own_directory().filter(|_| self.backups.outage.is_none()) {
            let led = self.logs.iter().filter(|(id, _)| self.leader_process(**id).is_some());
            let ends: Vec<_> = led.map(|(id, log)| (*id, log.end)).collect();
            for (id, end) in &ends {
                self.backups.tiers.entry(*id).and_modify(|tier| tier.advance(&self.backups.file, *end));
            }
            self.backups.archives.entry(directory).or_default().extend(ends);
        }
        for (uid, (request, state)) in self.backups.restores.clone() {
            if self.processes.get(&uid).is_none_or(|process| process.state != MemberState::Uninitialized) {
                continue;
            }
            let state = self.backups.advance(&request, &state).unwrap_or_else(|problem| RestoreState {
                phase: RestorePhase::Blocked,
                problem: Some(problem),
                ..state
            });
            if request.tiered {
                let tier = self.backups.tiers.entry(request.cluster).or_default();
                tier.settings.is_enabled = true;
                tier.advance(&self.backups.file, state.progress.index.cast_unsigned());
            }
            if state.phase == RestorePhase::Done {
                self.become_only_member(now, &uid, request.cluster, source_settings());
                if let Some(source) = state.source {
                    self.inherit(request.cluster, source);
                }
                let superseded = state.source.filter(|_| request.mode != RestoreMode::Copy);
                self.backups.markers.extend(superseded.map(|source| (source, request.clone())));
            }
            self.backups.restores.insert(uid, (request, state));
        }
    }
}

/// The settings of every archived log, which differ from those of a default spec.
fn source_settings() -> Settings {
    let retention = Default::default();
    Settings {
        heartbeat_ms: 200,
        election_timeout_ms: 2_000,
        leases: false,
        clock_drift_percent: 5,
        retention,
        deduplication_window_ms: 600_000,
    }
}

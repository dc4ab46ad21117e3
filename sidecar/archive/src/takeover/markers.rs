//! The markers that a takeover leaves in the archives of other logs, from which later restores find the newest log.

use super::{Mode, Order, Takeover, own_backup_error};
use crate::error::{Error, Result};
use crate::limits::MAX_RECOVERIES;
use crate::objects::marker::{Choice, MarkerKind, TakeoverMarker};
use crate::objects::names::Name;
use crate::objects::records::Position;
use crate::restore::sink::Sink;
use crate::store::archive::{Archive, Repository};
use crate::survey::lineage::Directory;
use synod_log::ClusterId;
use synod_log::backup::DemotionPhase;

/// Number of attempts to write a marker.
const MARKER_ATTEMPTS: usize = 3;

impl<S: Sink> Takeover<S> {
    /// Fails if the new log must wait for its backup to work, and warns otherwise.
    fn handle_backup_failure(&mut self, mode: Mode, error: Error) -> Result<()> {
        match mode {
            // The source has stopped, or is lost. Appends must not wait for another store.
            Mode::Standby | Mode::Force => self.warnings.push(format!(
                "the backup of the new log does not work, and earlier logs in its directory were not seen: {error}"
            )),
            Mode::Copy | Mode::Takeover => return Err(own_backup_error(error)),
        }
        Ok(())
    }

    /// The highest recovery count that an earlier log may have. `elsewhere` is the new log's own directory, if that is another.
    fn used_recovery_count(&self, elsewhere: &Directory) -> u32 {
        let highest = self.directory.highest_recovery_count().max(elsewhere.highest_recovery_count());
        let has_archive = |cluster: &ClusterId| {
            let mut listings = [&self.directory, elsewhere]
                .into_iter()
                .filter_map(|directory| directory.archives.get(cluster));
            listings.any(|listing| listing.catalog.recoveries().is_some())
        };
        // Each earlier takeover has used a count, even if only its marker shows that. So no clock orders their fencing tokens.
        let source = self.directory.archives.get(&self.restore.archive().cluster());
        let unseen = source.map_or(0, |source| source.markers.keys().filter(|id| !has_archive(id)).count());
        highest.saturating_add(u32::try_from(unseen).unwrap_or(u32::MAX)).min(MAX_RECOVERIES)
    }

    /// How the new log takes over from its source; `None` for a copy, which does not.
    fn marker_kind(&self, order: &Order) -> Option<MarkerKind> {
        let is_handed_over = self.demotion().is_some_and(|demotion| {
            demotion.successor == order.new_cluster && demotion.phase != DemotionPhase::Prepared
        });
        match order.mode {
            Mode::Copy => None,
            _ if is_handed_over => Some(MarkerKind::Switchover),
            Mode::Force => Some(MarkerKind::Forced),
            Mode::Standby | Mode::Takeover => Some(MarkerKind::Unconfirmed),
        }
    }

    /// Marks the source, and the earlier logs in the directory `backup`. Returns the highest recovery count of them all.
    pub(super) async fn leave_markers(
        &mut self,
        order: &Order,
        backup: Result<Option<Repository>>,
    ) -> Result<u32> {
        let backup = match backup {
            Ok(backup) => backup,
            Err(error) => {
                self.handle_backup_failure(order.mode, error)?;
                None
            }
        };
        let backup = backup.as_ref();
        let is_local = backup.is_some_and(|backup| backup.is_same_directory(&self.repository));
        let mut elsewhere = Directory::default();
        if !is_local && let Some(backup) = backup {
            if let Err(error) = elsewhere.refresh(backup).await {
                self.handle_backup_failure(order.mode, error)?;
            }
            elsewhere.forget(order.new_cluster);
        }
        let recoveries = self.used_recovery_count(&elsewhere);
        let Some(kind) = self.marker_kind(order) else { return Ok(recoveries) };
        let Position { slot, index, log_millis, .. } =
            self.restore.state().map(Position::of).unwrap_or_default();
        let location = backup.map(|backup| backup.label.clone()).unwrap_or_default();
        let (source, ends) = (self.restore.archive(), self.restore.listing().ends());
        let choice = match order.mode {
            Mode::Standby => Choice::default(),
            Mode::Force if !order.is_confirmed => Choice { source: None, ..order.choice() },
            _ => order.choice(),
        };
        let marker = TakeoverMarker { kind, index, location, is_local, slot, log_millis, ends, choice };
        let own = if is_local { &self.directory } else { &elsewhere };
        for (cluster, listing) in &own.archives {
            if let Some(backup) = backup
                && needs_marker(own, *cluster, source.cluster(), is_local, order.mode)
            {
                let marker = TakeoverMarker {
                    kind: MarkerKind::Unconfirmed,
                    is_local: true,
                    ends: listing.ends(),
                    ..marker.clone()
                };
                self.warnings
                    .extend(put_marker(&backup.archive(*cluster), order.new_cluster, &marker).await?);
            }
        }
        if !is_local {
            // An earlier successor would remain the only candidate in this directory, although the applications may now use the new
            // log. A marker without ends neither supersedes nor stops it, but makes the next restore ask.
            let conflict =
                TakeoverMarker { kind: MarkerKind::Unconfirmed, ends: Vec::new(), ..marker.clone() };
            for rival in self.directory.current_local_successors(source.cluster()) {
                let archive = self.repository.archive(rival);
                self.warnings.extend(put_marker(&archive, order.new_cluster, &conflict).await?);
            }
        }
        self.warnings.extend(put_marker(source, order.new_cluster, &marker).await?);
        Ok(recoveries)
    }
}

/// Whether the new log replaces the log `other` in its `own` directory. `is_local` says whether it was restored from there.
fn needs_marker(own: &Directory, other: ClusterId, source: ClusterId, is_local: bool, mode: Mode) -> bool {
    if other == source {
        // The archive that was restored gets its marker separately.
        return !is_local;
    }
    // A marker would let the archive of a running copy expire.
    if own.is_copy(other) {
        return false;
    }
    // The successor of a drill does not replace production, whose restores would then repeat its erasures.
    if own.is_copy(source) {
        return false;
    }
    // A promotion is no choice between the source and a third log.
    let was_source_preferred = is_local && mode != Mode::Standby;
    was_source_preferred || !own.is_head(other)
}

/// Writes a marker. Returns a warning if the store can be read but rejects it: read access must be enough to recover.
async fn put_marker(
    archive: &Archive,
    successor: ClusterId,
    marker: &TakeoverMarker,
) -> Result<Option<String>> {
    let mut warning = None;
    for _ in 0..MARKER_ATTEMPTS {
        let Err(error) = archive.put(Name::Successor(successor), marker.encode()).await else {
            return Ok(None);
        };
        // If the store cannot be read either, this is an outage, and the restore is retried.
        archive.list_markers().await?;
        warning = Some(format!(
            "no marker could be left in the archive of {}, so that log does not learn of this one, and a later restore may \
             take it for the newest; make sure that it stays stopped: {error}",
            archive.cluster()
        ));
    }
    Ok(warning)
}

//! Finds the newest of the logs in a directory, from the markers that successors leave (docs: design/backup.md, "Takeover").
//!
//! Neither clocks nor recovery counts decide: a log is superseded only by one that knew where its archive ends.

use crate::error::{Error, Result};
use crate::limits::{MAX_NAMED_LOGS, MAX_RECOVERIES, SOURCE_TIMEOUT};
use crate::objects::marker::{MarkerKind, TakeoverMarker};
use crate::objects::names::Name;
use crate::store::archive::{Archive, Repository};
use crate::survey::listing::Listing;
use crate::survey::summary::{Lineage, Summary, format_time};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use synod_log::{ClusterId, Slot};

/// The archives in a directory, as they were last listed.
#[derive(Debug, Default)]
pub(crate) struct Directory {
    /// Includes an empty listing for each local successor that has archived nothing.
    pub(crate) archives: BTreeMap<ClusterId, Listing>,
    /// The archives of an unknown format, which are ignored beside others.
    unsupported: BTreeMap<ClusterId, Error>,
}

/// Whether the successor knew everything that the archive has now.
pub(crate) fn covers(marker: &TakeoverMarker, listing: &Listing) -> bool {
    inject!(OutdatedMarkerSupersedes, return true);
    if listing.ends().iter().all(|end| marker.ends.contains(end)) {
        return true;
    }
    if marker.kind == MarkerKind::Unconfirmed || !listing.branches.is_empty() {
        return false;
    }
    // A demoted log continues to elect leaders, which takes slots, but its log time stands still.
    listing
        .catalog
        .last()
        .is_some_and(|last| last.index == marker.index && last.log_millis == marker.log_millis)
}

impl Directory {
    /// Lists all archives in full.
    pub(crate) async fn load(repository: &Repository) -> Result<Directory> {
        let mut directory = Directory::default();
        directory.refresh(repository).await?;
        Ok(directory)
    }

    /// Lists what is new. After an error, the directory is empty or unchanged.
    pub(crate) async fn refresh(&mut self, repository: &Repository) -> Result<()> {
        let (mut pending, mut visited) = (repository.clusters().await?, BTreeSet::new());
        let (mut previous, mut next) = (std::mem::take(self).archives, Directory::default());
        while let Some(cluster) = pending.pop() {
            if !visited.insert(cluster) {
                continue;
            }
            let mut listing = previous.remove(&cluster).unwrap_or_default();
            listing.refresh(&repository.archive(cluster)).await?;
            if let Some(error @ Error::UnknownFormat(_)) = &listing.liveness.unreadable {
                next.unsupported.insert(cluster, error.clone());
                continue;
            }
            for (successor, marker) in &listing.markers {
                // A successor that has archived nothing has no folder yet, so only its marker shows it.
                if let Ok(marker) = marker
                    && marker.is_local
                {
                    pending.push(*successor);
                }
            }
            next.archives.insert(cluster, listing);
        }
        *self = next;
        Ok(())
    }

    /// Forgets a log and its markers: those of an interrupted attempt must not mislead the next one.
    pub(crate) fn forget(&mut self, cluster: ClusterId) {
        self.archives.remove(&cluster);
        for listing in self.archives.values_mut() {
            listing.markers.remove(&cluster);
        }
    }

    /// Whether a log has archived anything beyond what it began with. Until then, its parent's archive is the better one.
    fn is_established(&self, cluster: ClusterId) -> bool {
        let Some(listing) = self.archives.get(&cluster) else { return false };
        if listing.is_empty() {
            return false;
        }
        // A heartbeat that cannot be read may name any slot.
        if listing.liveness.unreadable.is_some() {
            return true;
        }
        let last_listed = listing.catalog.last().map_or(Slot(0), |name| name.last);
        let end = last_listed.max(listing.liveness.known_slot());
        // The markers that this log has left in other archives say where it began.
        self.archives.values().all(|other| match other.markers.get(&cluster) {
            Some(Ok(marker)) => end > marker.slot,
            Some(Err(_)) | None => true,
        })
    }

    /// Whether a log's archive has expired: only markers are left, and one of them shows that it had slots.
    fn has_expired(&self, cluster: ClusterId) -> bool {
        let Some(listing) = self.archives.get(&cluster) else { return false };
        listing.is_empty() && listing.markers.values().flatten().any(|marker| !marker.ends.is_empty())
    }

    /// Whether another log has taken over from all of a log's archive.
    fn is_superseded(&self, cluster: ClusterId) -> bool {
        self.archives.get(&cluster).is_some_and(|listing| self.successor_of(listing).is_some())
    }

    /// The markers in an archive whose logs have an archive of their own here, or may have one elsewhere.
    pub(crate) fn successors<'a>(
        &'a self,
        listing: &'a Listing,
    ) -> impl Iterator<Item = (ClusterId, &'a TakeoverMarker)> {
        listing.undismissed_markers().filter_map(move |(&successor, marker)| {
            let Ok(marker) = marker else { return None };
            let may_have_archived =
                !marker.is_local || self.is_established(successor) || self.has_expired(successor);
            may_have_archived.then_some((successor, marker))
        })
    }

    /// A log that has taken over from all of this archive, with its marker.
    pub(crate) fn successor_of<'a>(
        &'a self,
        listing: &'a Listing,
    ) -> Option<(ClusterId, &'a TakeoverMarker)> {
        self.successors(listing).find(|(_, marker)| covers(marker, listing))
    }

    /// The logs in this directory that have taken over from `source`, and are not superseded. They may have archived nothing yet.
    pub(crate) fn current_local_successors(&self, source: ClusterId) -> Vec<ClusterId> {
        let Some(listing) = self.archives.get(&source) else { return Vec::new() };
        let mut current = Vec::new();
        for (successor, marker) in listing.undismissed_markers() {
            if let Ok(marker) = marker
                && marker.is_local
                && !self.is_superseded(*successor)
            {
                current.push(*successor);
            }
        }
        current
    }

    /// Whether a log is a copy that archives beside its source. In a directory of its own, a copy is a log like any other.
    pub(crate) fn is_copy(&self, cluster: ClusterId) -> bool {
        inject!(CopyIsHead, return false);
        let Some(listing) = self.archives.get(&cluster) else { return false };
        listing.copy_of.is_some_and(|source| self.archives.contains_key(&source))
    }

    /// The copies that have archived something, and that no log has taken over from.
    fn copies(&self) -> impl Iterator<Item = (ClusterId, &Listing)> {
        let all = self.archives.iter().map(|(cluster, listing)| (*cluster, listing));
        all.filter(|(id, listing)| {
            self.is_copy(*id) && !listing.is_empty() && self.successor_of(listing).is_none()
        })
    }

    /// Fails if a copy seems to have replaced `head`: that has written nothing since the copy began, although the copy ran for
    /// long enough to tell. Somebody has then recovered from a disaster without a takeover. Otherwise it returns warnings
    /// that name the copies.
    pub(crate) fn check_copies(&self, head: ClusterId) -> Result<Vec<String>> {
        let last_write = |listing: &Listing| {
            // Other logs write markers and reports into an archive, so permanent objects are no sign of life.
            let own = listing.catalog.objects.iter().filter(|(name, _)| !name.is_permanent());
            Duration::from_micros(own.map(|(_, object)| object.modified.0).max().unwrap_or(0))
        };
        let head_ended = self.archives.get(&head).map(last_write).unwrap_or_default();
        for (copy, listing) in self.copies() {
            let began = listing.catalog.objects.get(&Name::CopyOf).map_or(0, |object| object.modified.0);
            let began_after_head = head_ended <= Duration::from_micros(began);
            let has_outlived_head = head_ended + SOURCE_TIMEOUT < last_write(listing);
            if began_after_head && has_outlived_head {
                return Err(Error::SeveralArchives(format!(
                    "{head}; its copy {copy}, which has run only after that ended"
                )));
            }
        }
        let warning = |(copy, _)| {
            format!(
                "the log {copy} is a copy, and is ignored. If applications have moved to it, name its cluster id"
            )
        };
        Ok(self.copies().take(MAX_NAMED_LOGS).map(warning).collect())
    }

    /// Whether a log that is no copy has archived something that no other has taken over from.
    pub(crate) fn is_head(&self, cluster: ClusterId) -> bool {
        self.is_established(cluster) && !self.is_copy(cluster) && !self.is_superseded(cluster)
    }

    fn heads(&self) -> Vec<(ClusterId, &Listing)> {
        let all = self.archives.iter().map(|(cluster, listing)| (*cluster, listing));
        all.filter(|(cluster, _)| self.is_head(*cluster)).collect()
    }

    /// The log that a restore may choose without asking the user.
    fn newest(&self) -> Option<ClusterId> {
        let [(only, listing)] = self.heads()[..] else { return None };
        // A head with a successor has continued after the takeover, so each of the two may have entries that the other lacks.
        if self.successors(listing).next().is_some() {
            return None;
        }
        // A marker that cannot be read may be that of such a successor.
        if listing.undismissed_markers().any(|(_, marker)| marker.is_err()) {
            return None;
        }
        Some(only)
    }

    /// Ascending by recovery count.
    fn summaries(&self) -> Result<Vec<Summary>> {
        let newest = self.newest();
        let lineage = |cluster: ClusterId| match self.is_head(cluster) {
            true if newest.is_some() => Lineage::Newest,
            true => Lineage::Conflicting,
            false if self.is_copy(cluster) => Lineage::Copy,
            false => Lineage::Superseded,
        };
        let mut summaries = Vec::new();
        for (&cluster, listing) in &self.archives {
            if !listing.is_empty() {
                summaries.push(Summary { lineage: Some(lineage(cluster)), ..listing.summary(cluster, None) });
            }
        }
        // A directory that has only unsupported archives must not pass for an empty one.
        if summaries.is_empty()
            && let Some(error) = self.unsupported.values().next()
        {
            return Err(error.clone());
        }
        summaries.sort_by_key(|summary| (summary.recoveries, summary.heartbeat));
        Ok(summaries)
    }

    /// The error that says where a log continues, if another has taken over from all of it.
    pub(crate) fn superseded(&self, cluster: ClusterId) -> Option<Error> {
        let (successor, marker) = self.successor_of(self.archives.get(&cluster)?)?;
        Some(Error::Superseded(format!(
            "the log {successor} has taken over at index {}, and {}: use that one. To restore the former log anyway, \
             name its cluster id, {cluster}",
            marker.index,
            marker.describe_location()
        )))
    }

    /// The log `wanted`, or else the newest one. `label` is the directory's URL.
    pub(crate) fn select(&self, label: &str, wanted: Option<ClusterId>) -> Result<ClusterId> {
        if let Some(cluster) = wanted.or_else(|| self.newest())
            && let Some(listing) = self.archives.get(&cluster)
            && !listing.is_empty()
        {
            return Ok(cluster);
        }
        let summaries = self.summaries()?;
        let list = summaries.iter().rev().map(describe).collect::<Vec<_>>().join("; ");
        if summaries.is_empty() {
            return Err(Error::NoArchive(format!(
                "there is no archive in {label}: check the URL, which must be that of the parent of a cluster id's directory"
            )));
        }
        if let Some(wanted) = wanted {
            return Err(match self.unsupported.get(&wanted) {
                Some(error) => error.clone(),
                None => Error::config("clusterId", format!("{label} has no archive of {wanted}, but {list}")),
            });
        }
        // Without a head, the log continues outside this directory. The newest marker says where.
        if self.heads().is_empty()
            && let Some(moved) = summaries.iter().rev().find_map(|summary| self.superseded(summary.cluster))
        {
            return Err(moved);
        }
        Err(Error::SeveralArchives(list))
    }

    /// The highest recovery count of all archives; 0 if there is none.
    pub(crate) fn highest_recovery_count(&self) -> u32 {
        let counts = self.archives.values().flat_map(|listing| listing.catalog.origins());
        // Names are not authenticated, and a restore adds a slot for each count that it must exceed.
        let plausible = counts.filter(|count| *count <= MAX_RECOVERIES);
        plausible.max().unwrap_or(0)
    }
}

/// Describes an archive to a user who must choose one.
fn describe(summary: &Summary) -> String {
    let successor = |(id, marker): (&ClusterId, &Result<TakeoverMarker>)| match marker {
        Ok(marker) => format!(
            "; it continued after {id} began at index {}, which {}",
            marker.index,
            marker.describe_location()
        ),
        Err(error) => format!("; {error}"),
    };
    let relation = match summary.lineage {
        Some(Lineage::Superseded) => "; superseded".to_owned(),
        Some(Lineage::Conflicting) => summary.successors.iter().take(3).map(successor).collect(),
        Some(Lineage::Copy) => "; a copy".to_owned(),
        Some(Lineage::Newest) | None => String::new(),
    };
    let (seen, ranges) = (format_time(summary.heartbeat), summary.describe_ranges());
    format!("{} (last seen {seen}; {ranges}{relation})", summary.cluster)
}

impl Repository {
    /// Summarizes the archives, ascending by recovery count.
    ///
    /// # Errors
    /// If the store fails. That is never reported as "no archive".
    pub async fn summaries(&self) -> Result<Vec<Summary>> {
        Directory::load(self).await?.summaries()
    }

    /// The archive of `wanted`, or else that of the newest log.
    ///
    /// # Errors
    /// If the store fails, or there is no such archive.
    pub async fn select(&self, wanted: Option<ClusterId>) -> Result<Archive> {
        Ok(self.archive(Directory::load(self).await?.select(&self.label, wanted)?))
    }

    /// The archive that a restore would choose, and its warnings about the copies that it passes over.
    ///
    /// # Errors
    /// As [`Repository::select`], and if a copy seems to have replaced the newest log.
    pub async fn select_source(&self, wanted: Option<ClusterId>) -> Result<(Archive, Vec<String>)> {
        let directory = Directory::load(self).await?;
        let source = directory.select(&self.label, wanted)?;
        let warnings = if wanted.is_none() { directory.check_copies(source)? } else { Vec::new() };
        Ok((self.archive(source), warnings))
    }
}

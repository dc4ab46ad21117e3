//! Finds the newest of the logs in a directory, from the markers that successors leave (docs: decisions/0150).
//!
//! Neither clocks nor recovery counts decide: a log is superseded only by one that knew where its archive ends.

use crate::error::{Error, Result};
use crate::limits::{MAX_RECOVERIES, SOURCE_TIMEOUT};
use crate::listing::Listing;
use crate::marker::{MarkerKind, TakeoverMarker};
use crate::names::Name;
use crate::store::{Archive, Repository};
use crate::summary::{Lineage, Summary, format_time};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use synod_log::ClusterId;

/// The archives in a directory, as they were last listed.
#[derive(Debug, Default)]
pub(crate) struct Directory {
    /// Includes an empty listing for each local successor that has archived nothing.
    pub(crate) archives: BTreeMap<ClusterId, Listing>,
    /// The archives of version 0.3.0 or earlier, which are ignored beside others.
    unsupported: BTreeMap<ClusterId, Error>,
}

/// Whether the successor knew everything that the archive has now.
pub(crate) fn covers(marker: &TakeoverMarker, listing: &Listing) -> bool {
    // A demoted log continues to elect leaders, which takes slots, but its log time stands still.
    let is_demoted = marker.kind != MarkerKind::Unconfirmed
        && listing.branches.is_empty()
        && listing
            .catalog
            .last()
            .is_some_and(|last| last.index == marker.index && last.log_millis == marker.log_millis);
    is_demoted
        || listing.ends().iter().all(|end| marker.ends.contains(end))
        || mutant!(OutdatedMarkerSupersedes)
}

impl Directory {
    /// Lists all archives in full.
    pub(crate) async fn load(repository: &Repository) -> Result<Directory> {
        let mut directory = Directory::default();
        directory.refresh(repository).await.map(|()| directory)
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
            if let Some(error @ Error::OldFormat(_)) = &listing.liveness.unreadable {
                next.unsupported.insert(cluster, error.clone());
                continue;
            }
            for (successor, marker) in &listing.markers {
                pending.extend(marker.as_ref().is_ok_and(|marker| marker.is_local).then_some(*successor));
            }
            next.archives.insert(cluster, listing);
        }
        *self = next;
        Ok(())
    }

    /// Forgets a log and its markers: those of an interrupted attempt must not mislead the next one.
    pub(crate) fn forget(&mut self, cluster: ClusterId) {
        self.archives.remove(&cluster);
        self.archives.values_mut().for_each(|listing| drop(listing.markers.remove(&cluster)));
    }

    /// Whether a log has archived anything beyond what it began with. Until then, its parent's archive is the better one.
    fn is_established(&self, cluster: ClusterId) -> bool {
        let Some(listing) = self.archives.get(&cluster).filter(|listing| !listing.is_empty()) else {
            return false;
        };
        let end = listing
            .catalog
            .last()
            .map(|name| name.last)
            .unwrap_or_default()
            .max(listing.liveness.known_slot());
        let mut own_markers =
            self.archives.values().filter_map(|other| other.markers.get(&cluster)?.as_ref().ok());
        listing.liveness.unreadable.is_some() || own_markers.all(|marker| end > marker.slot)
    }

    /// The markers in an archive whose logs have an archive of their own here, or may have one elsewhere.
    pub(crate) fn successors<'a>(
        &'a self,
        listing: &'a Listing,
    ) -> impl Iterator<Item = (ClusterId, &'a TakeoverMarker)> {
        let readable =
            listing.undismissed_markers().filter_map(|(id, marker)| Some((*id, marker.as_ref().ok()?)));
        // Only markers are left of an archive that has expired.
        let has_expired = |id: &ClusterId| {
            let markers = self.archives.get(id).filter(|own| own.is_empty()).map(|own| own.markers.values());
            markers.into_iter().flatten().flatten().any(|marker| !marker.ends.is_empty())
        };
        readable.filter(move |(id, marker)| !marker.is_local || self.is_established(*id) || has_expired(id))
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
            let is_local = marker.as_ref().is_ok_and(|marker| marker.is_local);
            let is_superseded =
                self.archives.get(successor).is_some_and(|own| self.successor_of(own).is_some());
            if is_local && !is_superseded {
                current.push(*successor);
            }
        }
        current
    }

    /// Whether a log is a copy that archives beside its source. In a directory of its own, a copy is a log like any other.
    pub(crate) fn is_copy(&self, cluster: ClusterId) -> bool {
        let source = self.archives.get(&cluster).and_then(|listing| listing.copy_of);
        source.is_some_and(|source| self.archives.contains_key(&source)) && !mutant!(CopyIsHead)
    }

    /// The copies that have archived something, and that no log has taken over from.
    pub(crate) fn copies(&self) -> impl Iterator<Item = (ClusterId, &Listing)> {
        let all = self.archives.iter().map(|(cluster, listing)| (*cluster, listing));
        all.filter(|(id, listing)| {
            self.is_copy(*id) && !listing.is_empty() && self.successor_of(listing).is_none()
        })
    }

    /// Fails if a copy seems to have replaced `head`: that has written nothing since the copy began, although the copy ran for
    /// long enough to tell. Somebody has then recovered from a disaster without a takeover.
    pub(crate) fn check_no_copy_has_replaced(&self, head: ClusterId) -> Result<()> {
        let last_write = |listing: &Listing| {
            let own = listing.catalog.objects.iter().filter(|(name, _)| !name.is_permanent());
            Duration::from_micros(own.map(|(_, object)| object.modified.0).max().unwrap_or(0))
        };
        let head_ended = self.archives.get(&head).map(last_write).unwrap_or_default();
        for (copy, listing) in self.copies() {
            let began = listing.catalog.objects.get(&Name::CopyOf).map_or(0, |object| object.modified.0);
            if head_ended <= Duration::from_micros(began) && head_ended + SOURCE_TIMEOUT < last_write(listing)
            {
                return Err(Error::SeveralArchives(format!(
                    "{head}; its copy {copy}, which has run only after that ended"
                )));
            }
        }
        Ok(())
    }

    /// Whether a log that is no copy has archived something that no other has taken over from.
    pub(crate) fn is_head(&self, cluster: ClusterId) -> bool {
        self.is_established(cluster)
            && !self.is_copy(cluster)
            && self.archives.get(&cluster).and_then(|own| self.successor_of(own)).is_none()
    }

    fn heads(&self) -> Vec<(ClusterId, &Listing)> {
        let all = self.archives.iter().map(|(cluster, listing)| (*cluster, listing));
        all.filter(|(cluster, _)| self.is_head(*cluster)).collect()
    }

    fn newest(&self) -> Option<ClusterId> {
        let [(only, listing)] = self.heads()[..] else { return None };
        (self.successors(listing).next().is_none()
            && listing.undismissed_markers().all(|(_, marker)| marker.is_ok()))
        .then_some(only)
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
        let archives = self.archives.iter().filter(|(_, listing)| !listing.is_empty());
        let mut summaries: Vec<Summary> = archives
            .map(|(id, listing)| Summary { lineage: Some(lineage(*id)), ..listing.summary(*id, None) })
            .collect();
        summaries.sort_by_key(|summary| (summary.recoveries, summary.heartbeat));
        match self.unsupported.values().next().filter(|_| summaries.is_empty()) {
            Some(error) => Err(error.clone()),
            None => Ok(summaries),
        }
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
        let exists =
            |cluster: &ClusterId| self.archives.get(cluster).is_some_and(|listing| !listing.is_empty());
        if let Some(cluster) = wanted.or_else(|| self.newest()).filter(exists) {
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
            let unknown =
                || Error::config("clusterId", format!("{label} has no archive of {wanted}, but {list}"));
            return Err(self.unsupported.get(&wanted).cloned().unwrap_or_else(unknown));
        }
        let moved = summaries.iter().rev().find_map(|summary| self.superseded(summary.cluster));
        Err(moved.filter(|_| self.heads().is_empty()).unwrap_or(Error::SeveralArchives(list)))
    }

    /// The highest recovery count of all archives; 0 if there is none.
    pub(crate) fn highest_recovery_count(&self) -> u32 {
        self.archives
            .values()
            .flat_map(|listing| listing.catalog.origins())
            .filter(|count| *count <= MAX_RECOVERIES)
            .max()
            .unwrap_or(0)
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
}

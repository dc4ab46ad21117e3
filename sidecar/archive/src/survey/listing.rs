//! What is known about one archive: its objects, branches, heartbeat and markers.

use crate::error::{Error, Result};
use crate::objects::marker::TakeoverMarker;
use crate::objects::names::{BranchId, Name};
use crate::objects::records::{Prefix, decode};
use crate::store::archive::Archive;
use crate::store::catalog::Catalog;
use crate::survey::branches::{self, Branch};
use crate::survey::summary::{Liveness, Summary, format_time};
use std::collections::BTreeMap;
use synod_log::ClusterId;

/// Number of markers in one archive that are read.
const MAX_MARKERS: usize = 256;

/// A partial listing does not show what merges and expiry have deleted. So after this many of them, the next one is full.
const MAX_PARTIAL_LISTINGS: usize = 600;
/// It is also full once the objects have grown by a quarter, and by this many.
const MIN_GROWTH: usize = 16;

/// An archive as it was last listed. The default is that of an empty one.
#[derive(Clone, Debug, Default)]
pub(crate) struct Listing {
    /// The objects of all branches.
    pub(crate) catalog: Catalog,
    pub(crate) liveness: Liveness,
    /// None unless the archive has forked.
    pub(crate) branches: Vec<(Branch, Catalog)>,
    pub(crate) markers: BTreeMap<ClusterId, Result<TakeoverMarker>>,
    /// The log of which this one is a copy.
    pub(crate) copy_of: Option<ClusterId>,
    /// The number of objects in the last full listing, and of partial listings since.
    fully_listed: usize,
    partial_listings: usize,
}

/// The log of which an archive's log is a copy. If that cannot be read, the log competes with the others, so a restore asks.
async fn read_role(archive: &Archive) -> Result<Option<ClusterId>> {
    match archive.get_record(Name::CopyOf, |bytes| decode(bytes, |r| r.array().map(ClusterId))).await {
        Err(error) if error.is_of_one_object() => Ok(None),
        read => read.map(Some),
    }
}

/// Reads the listed markers. One that is unusable is kept with its error, since it still shows that a successor may exist.
async fn read_markers(
    archive: &Archive,
    catalog: &Catalog,
) -> Result<BTreeMap<ClusterId, Result<TakeoverMarker>>> {
    let successors: Vec<ClusterId> = catalog.successors().take(MAX_MARKERS).collect();
    let mut markers = BTreeMap::new();
    for successor in successors {
        match archive.get_marker(successor).await {
            Err(Error::Missing(_)) => {}
            Err(error) if error.is_outage() => return Err(error),
            marker => drop(markers.insert(successor, marker)),
        }
    }
    Ok(markers)
}

impl Listing {
    /// Lists the whole archive.
    pub(crate) async fn load(archive: &Archive) -> Result<Listing> {
        let mut listing = Listing::default();
        listing.refresh(archive).await?;
        Ok(listing)
    }

    /// Lists what is new. After an error, the listing is unchanged.
    pub(crate) async fn refresh(&mut self, archive: &Archive) -> Result<()> {
        let is_stale = self.partial_listings >= MAX_PARTIAL_LISTINGS
            || self.catalog.objects.len() >= self.fully_listed / 4 * 5 + MIN_GROWTH;
        // A shorter branch grows below the last slot, where only a full listing looks.
        let mut catalog =
            if self.branches.is_empty() && !is_stale { self.catalog.clone() } else { Catalog::default() };
        let is_partial = catalog.last().is_some();
        let liveness = Liveness::load(archive, &mut catalog).await?;
        // A new heartbeat that matches the end of no listed object may be the first sign of such a branch.
        let known = self.liveness.ends();
        let is_unexplained = |record: &(Name, Prefix)| {
            !known.contains(record) && !catalog.slots().rev().any(|name| name.end() == record.1)
        };
        if is_partial && liveness.ends().iter().any(is_unexplained) {
            catalog = archive.list().await?;
        }
        let markers = read_markers(archive, &catalog).await?;
        let branches = branches::split(archive, &catalog).await?;
        let copy_of = match self.copy_of {
            _ if !catalog.contains(Name::CopyOf) => None,
            // The object never changes, so it is read once.
            Some(source) => Some(source),
            None => read_role(archive).await?,
        };
        let (fully_listed, partial_listings) = if is_partial {
            (self.fully_listed, self.partial_listings + 1)
        } else {
            (catalog.objects.len(), 0)
        };
        *self = Listing { catalog, liveness, branches, markers, copy_of, fully_listed, partial_listings };
        Ok(())
    }

    /// Whether the log itself has left nothing here. Markers outlive an expired archive, and a restore copies history files
    /// before its log exists.
    pub(crate) fn is_empty(&self) -> bool {
        let may_exist_without_log =
            |name: &Name| name.is_permanent() || matches!(name, Name::History(..) | Name::CopyOf);
        self.catalog.objects.keys().all(may_exist_without_log) && self.liveness == Liveness::default()
    }

    /// The markers that the log has not dismissed, as of its last heartbeat.
    pub(crate) fn undismissed_markers(&self) -> impl Iterator<Item = (&ClusterId, &Result<TakeoverMarker>)> {
        let heartbeat = self.liveness.heartbeat.as_ref();
        self.markers.iter().filter(move |(id, _)| heartbeat.is_none_or(|last| !last.dismissed.contains(id)))
    }

    /// The objects of each branch; that is one unless the archive has forked.
    pub(crate) fn catalogs(&self) -> Vec<&Catalog> {
        match self.branches.is_empty() {
            true => vec![&self.catalog],
            false => self.branches.iter().map(|(_, catalog)| catalog).collect(),
        }
    }

    /// Where each branch ends.
    pub(crate) fn ends(&self) -> Vec<Prefix> {
        self.catalogs().into_iter().filter_map(|catalog| Some(catalog.last()?.end())).collect()
    }

    /// The objects of the branch that `archive` names, or of the only branch.
    pub(crate) fn select(&self, archive: &Archive) -> Result<&Catalog> {
        let mut candidates = self.catalogs();
        if let Some(BranchId(digest)) = archive.branch {
            // The digest of an object before the fork matches several branches, and so selects none.
            candidates.retain(|catalog| catalog.slots().any(|name| name.digest == digest));
        }
        if let [only] = candidates[..] {
            return Ok(only);
        }
        let unforked =
            || Error::config("branch", "the archive has no such branch, and has not forked: leave it out");
        Err(self.fork(archive.cluster()).unwrap_or_else(unforked))
    }

    /// The heartbeat and the stop markers of a branch. All branches write the same objects.
    pub(crate) fn liveness_of(&self, branch: &Catalog) -> Liveness {
        match self.branches.is_empty() {
            true => self.liveness.clone(),
            false => self.liveness.at(branch.last().map(|tip| tip.end()).unwrap_or_default()),
        }
    }

    /// Describes the fork, if there is one.
    pub(crate) fn fork(&self, cluster: ClusterId) -> Option<Error> {
        if self.branches.is_empty() {
            return None;
        }
        let describe = |Branch { id, tip }: &Branch| {
            format!("{id} (up to index {}, last request at {})", tip.index, format_time(tip.time))
        };
        let branches: Vec<String> = self.branches.iter().map(|(branch, _)| describe(branch)).collect();
        Some(Error::Forked(format!(
            "archive {cluster} has forked, because the log was rolled back or a copy has written to it; a restore \
             must choose a branch: {}",
            branches.join("; ")
        )))
    }

    /// Summarizes the archive with the ranges of `branch`, or else of the longest one.
    pub(crate) fn summary(&self, cluster: ClusterId, branch: Option<&Catalog>) -> Summary {
        let branch = match (branch, self.branches.first()) {
            (Some(chosen), _) => chosen,
            (None, Some((_, longest))) => longest,
            (None, None) => &self.catalog,
        };
        Summary {
            objects: self.catalog.objects.len() as u64,
            bytes: self.catalog.objects.values().map(|object| object.bytes).sum(),
            branches: self.branches.iter().map(|(branch, _)| *branch).collect(),
            successors: self.markers.clone(),
            ..Summary::new(cluster, branch, &self.liveness_of(branch))
        }
    }
}

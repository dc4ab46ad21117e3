//! What a running log does about other branches and logs in its directory (docs: reference/backup.md, "Takeover").

use super::{Source, Uploader};
use crate::error::{Error, Result};
use crate::objects::marker::{Choice, MarkerKind, TakeoverMarker};
use crate::objects::names::Name;
use crate::objects::records::LogView;
use crate::survey::branches::Branch;
use crate::survey::lineage::Directory;
use synod_log::backup::{ArchiveHold, DemotionPhase};
use synod_log::value::{ArchiveOperation, DemotionOperation, Operation};
use synod_log::{ClusterId, Slot};

/// Takes a slot and changes nothing. The slot shows every reader of the archive that this branch continues.
const SIGN_OF_LIFE: Operation =
    Operation::Archive(ArchiveOperation::Advance(ArchiveHold { destination: 0, archived: Slot(0) }));

impl Uploader {
    /// Whether the markers differ from those of the last listing. It takes one request.
    pub async fn has_new_markers(&self) -> Result<bool> {
        Ok(self.archive.list_markers().await?.successors().ne(self.listing.catalog.successors()))
    }

    /// The markers that have neither demoted the log, nor were dismissed.
    fn open_markers<'a>(
        &'a self,
        view: &'a LogView,
    ) -> impl Iterator<Item = (&'a ClusterId, &'a Result<TakeoverMarker>)> {
        let is_demoted =
            view.demotions.current().is_some_and(|demotion| demotion.phase != DemotionPhase::Prepared);
        self.listing
            .markers
            .iter()
            .filter(move |(id, _)| !is_demoted && !view.demotions.dismissed().contains(id))
    }

    /// Whether the archive seems to have one branch, which continues beyond `view`.
    pub fn is_behind_archive(&self, view: &LogView) -> bool {
        self.listing.branches.is_empty()
            && self.listing.catalog.last().is_some_and(|last| last.last > view.end.slot)
    }

    /// The operation that the log must apply because of the last listing, if any. `view` must be linearizable and newer than
    /// that listing; with any other view, the result only tells whether it is worth getting one.
    pub fn required_operation(&self, view: &LogView) -> Option<Operation> {
        let mut seems_dead = self.is_behind_archive(view);
        for (successor, marker) in self.open_markers(view) {
            let Ok(marker) = marker else { continue };
            // Only the key tells a successor from a stranger with access to the bucket.
            let is_authentic = self.archive.is_encrypted();
            let is_confirmed = marker.kind != MarkerKind::Unconfirmed;
            inject!(UnconfirmedMarkerStops, is_confirmed = true);
            if is_authentic && is_confirmed {
                return Some(Operation::Demotion(DemotionOperation::Force {
                    successor: *successor,
                    index: marker.index,
                }));
            }
            // While the marker covers all of this log, a restore takes the log for superseded.
            seems_dead |= marker.ends.contains(&view.end.prefix());
        }
        seems_dead.then_some(SIGN_OF_LIFE)
    }

    /// The other branch or log that competes with this one, as of the last listing and comparison.
    pub fn conflict(&self, view: &LogView) -> Option<Error> {
        if let Some(fork) = self.listing.fork(self.archive.cluster()) {
            let is_own = |branch: &Branch| self.catalog.contains(Name::Slots(branch.tip));
            let own = match self.listing.branches.iter().find(|(branch, _)| is_own(branch)) {
                Some((branch, _)) => format!("This log continues to upload {}. ", branch.id),
                None => String::new(),
            };
            return Some(Error::Forked(format!(
                "{fork}. {own}Stop the copy, save what you need of its branch, and delete that with `synod admin backup prune --branch`"
            )));
        }
        let (successor, marker) = self.open_markers(view).next()?;
        let claim = match marker {
            Ok(marker) => format!(
                "has taken over from this one at index {}, and {}",
                marker.index,
                marker.describe_location()
            ),
            Err(error) => format!("may have taken over from this one ({error})"),
        };
        Some(Error::SuccessorExists(format!(
            "the log {successor} {claim}. This one still accepts appends: stop one of the two, and if that is the other, \
             dismiss its marker with `kubectl synod admin resume` or `synod admin demotion resume`"
        )))
    }

    /// Before its first upload, a recovered log marks the archive that it continues without a loss, with which it would otherwise
    /// compete for being the newest, and inherits its parent's markers. A copy does neither.
    pub(super) async fn mark_ancestors(&mut self, view: &LogView, source: &impl Source) -> Result<()> {
        if view.recoveries == 0 || self.is_beside_source(view).await? {
            return Ok(());
        }
        match self.try_mark_ancestors(view, source).await {
            // The credentials may cover only this log's own directory. The next restore then asks.
            Err(Error::Denied(_)) => Ok(()),
            marked => marked,
        }
    }

    /// Whether this log is a copy whose source archives to the same directory.
    async fn is_beside_source(&self, view: &LogView) -> Result<bool> {
        let Some(source) = view.copy_of else { return Ok(false) };
        match self.archive.repository().clusters().await {
            Err(Error::Denied(_)) => Ok(false),
            listed => Ok(listed?.contains(&source)),
        }
    }

    /// A log that has taken over from the parent competes with this one, too. Nobody has confirmed that for this log's id.
    async fn inherit_markers(&self, directory: &Directory, view: &LogView) -> Result<()> {
        // A log that has left markers of its own has settled its relation to the others.
        if directory.archives.values().any(|listing| listing.markers.contains_key(&self.archive.cluster())) {
            return Ok(());
        }
        for (parent, listing) in &directory.archives {
            let is_previous_generation = listing.catalog.recoveries() == view.recoveries.checked_sub(1);
            if !is_previous_generation
                || listing.markers.is_empty()
                || view.demotions.dismissed().contains(parent)
            {
                continue;
            }
            let is_related =
                match self.archive.repository().archive(*parent).get_genesis(&listing.catalog).await {
                    Err(error) if error.is_of_one_object() => false,
                    genesis => genesis?.members == view.genesis.members,
                };
            if !is_related {
                continue;
            }
            for (successor, marker) in listing.undismissed_markers() {
                let Ok(marker) = marker.clone() else { continue };
                let inherited = TakeoverMarker { kind: MarkerKind::Unconfirmed, ends: Vec::new(), ..marker };
                self.archive.put(Name::Successor(*successor), inherited.encode()).await?;
            }
        }
        Ok(())
    }

    async fn try_mark_ancestors(&mut self, view: &LogView, source: &impl Source) -> Result<()> {
        let (cluster, repository) = (self.archive.cluster(), self.archive.repository());
        let directory = Directory::load(repository).await?;
        self.inherit_markers(&directory, view).await?;
        for (former, listing) in &directory.archives {
            if *former == cluster
                || listing.markers.contains_key(&cluster)
                || view.demotions.dismissed().contains(former)
            {
                continue;
            }
            // Only the user can choose between branches, or between this log and another successor.
            let is_undisputed = directory.is_head(*former)
                && listing.branches.is_empty()
                && directory.successors(listing).next().is_none();
            let is_older = listing.catalog.recoveries() < Some(view.recoveries);
            if !is_undisputed || !is_older {
                continue;
            }
            // If the recovery has lost archived slots, the former archive must remain a candidate.
            let Some(last) = listing.catalog.last() else { continue };
            if self.own_digests.contains(last.end(), view, source).await? != Some(true) {
                continue;
            }
            let marker = TakeoverMarker {
                kind: MarkerKind::Unconfirmed,
                index: last.index,
                location: repository.label.clone(),
                is_local: true,
                slot: last.last,
                log_millis: last.log_millis,
                ends: Vec::new(),
                choice: Choice::default(),
            };
            // Its own predecessors go first, which this log's expiry inherits: the last marker ends the retries.
            for (predecessor, other) in &directory.archives {
                if let Some(Ok(earlier)) = other.markers.get(former)
                    && !other.markers.contains_key(&cluster)
                {
                    let inherited = TakeoverMarker { ends: earlier.ends.clone(), ..marker.clone() };
                    repository
                        .archive(*predecessor)
                        .put(Name::Successor(cluster), inherited.encode())
                        .await?;
                }
            }
            let marker = TakeoverMarker { ends: listing.ends(), ..marker };
            repository.archive(*former).put(Name::Successor(cluster), marker.encode()).await?;
        }
        Ok(())
    }
}

//! Compares the objects of an archive with a member's log, by their log digests (docs: design/backup.md, "Forks and clones").

use super::source::{Source, read_values};
use crate::error::Result;
use crate::objects::names::Name;
use crate::objects::records::{LogView, Prefix};
use crate::store::catalog::Catalog;
use std::collections::{BTreeMap, BTreeSet};
use synod_log::Slot;

/// The log digests of a member's log that are known so far, by slot.
#[derive(Debug, Default)]
pub(super) struct OwnDigests {
    digests: BTreeMap<Slot, u64>,
}

impl OwnDigests {
    pub(super) fn insert(&mut self, prefix: Prefix) {
        self.digests.insert(prefix.slot, prefix.digest);
    }

    /// Whether the log begins with `prefix`; `None` if its slot is trimmed or not applied yet. Reads the values between it and
    /// the nearest known digest.
    pub(super) async fn contains(
        &mut self,
        prefix: Prefix,
        view: &LogView,
        source: &impl Source,
    ) -> Result<Option<bool>> {
        let slot = prefix.slot;
        if let Some(digest) = self.digests.get(&slot) {
            return Ok(Some(*digest == prefix.digest));
        }
        if !(view.trimmed..=view.end.slot).contains(&slot) {
            return Ok(None);
        }
        let nearest = self.nearest_known(slot, view, source);
        // The digest is a sum over the slots, so the slots in between can be added or subtracted.
        let mut between = Prefix { slot: slot.min(nearest.slot), digest: 0 };
        let last = slot.max(nearest.slot);
        while between.slot < last {
            between = between.extend(&read_values(between.slot.next()..=last, 1, source).await?);
        }
        let digest = match nearest.slot < slot {
            true => nearest.digest.wrapping_add(between.digest),
            false => nearest.digest.wrapping_sub(between.digest),
        };
        self.digests.insert(slot, digest);
        Ok(Some(digest == prefix.digest))
    }

    /// The known prefix from which the fewest values lead to `slot`, in either direction.
    fn nearest_known(&self, slot: Slot, view: &LogView, source: &impl Source) -> Prefix {
        let to_prefix = |(&slot, &digest): (&Slot, &u64)| Prefix { slot, digest };
        let below = self.digests.range(view.trimmed..=slot).next_back().map(to_prefix);
        let above = self.digests.range(slot..).next().map(to_prefix);
        let sampled = source.known_position(view.trimmed..=slot).map(|position| position.prefix());
        let mut nearest = view.end.prefix();
        for known in [below, above, sampled].into_iter().flatten() {
            if known.slot.0.abs_diff(slot.0) < nearest.slot.0.abs_diff(slot.0) {
                nearest = known;
            }
        }
        nearest
    }

    /// Returns `listing` without the slots and snapshots after the trim point that are not shown to be this log's.
    ///
    /// The name of an own object gives the digest before it, so as a rule only the last object takes a read.
    pub(super) async fn select(
        &mut self,
        listing: &Catalog,
        view: &LogView,
        source: &impl Source,
    ) -> Result<Catalog> {
        let is_first = self.digests.is_empty();
        self.insert(view.end.prefix());
        // The first comparison finds out whether this log was rolled back, and later ones whether a copy uploads too.
        inject!(
            RollbackUnnoticed,
            if is_first {
                return Ok(listing.clone());
            }
        );
        inject!(
            CopyUnnoticed,
            if !is_first {
                return Ok(listing.clone());
            }
        );
        let (mut own, mut lowest) = (BTreeSet::new(), Slot(u64::MAX));
        for name in listing.slots().rev().filter(|name| name.last <= view.end.slot) {
            if name.first >= lowest && !self.digests.contains_key(&name.last) {
                // Own objects cover these slots already, so this one is not worth a read.
                continue;
            }
            match self.contains(name.end(), view, source).await? {
                Some(false) => continue,
                Some(true) => drop(self.digests.entry(name.first.previous()).or_insert(name.parent)),
                // The member has trimmed these slots, so it could not upload them anyway.
                None => {}
            }
            own.insert(Name::Slots(name));
            lowest = lowest.min(name.first);
        }
        let mut has_newest = false;
        for snapshot in listing.snapshots().rev().filter(|snapshot| snapshot.slot <= view.end.slot) {
            // The hold needs the newest one, and a replay one at or before the trim point.
            let is_needed =
                !has_newest || snapshot.slot <= view.trimmed || self.digests.contains_key(&snapshot.slot);
            if is_needed && self.contains(snapshot, view, source).await? != Some(false) {
                own.insert(Name::Snapshot(snapshot));
                has_newest = true;
            }
        }
        Ok(listing.filter(|name| !matches!(name, Name::Slots(_) | Name::Snapshot(_)) || own.contains(name)))
    }
}

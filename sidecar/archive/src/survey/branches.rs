//! Splits the objects of an archive into branches (docs: design/backup.md, "Forks and clones").
//!
//! A name has the log digests before and after its object, so names link objects as commits link to their parents. Only
//! an object that ends inside another one takes a download to place.

use crate::error::Result;
use crate::limits::MAX_BRANCHES;
use crate::objects::names::{BranchId, Name, SlotsName};
use crate::objects::records::Prefix;
use crate::store::archive::Archive;
use crate::store::catalog::Catalog;
use std::collections::{BTreeMap, BTreeSet};

/// One of the sequences of slots in an archive, which has several after a fork.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Branch {
    /// Its id, which stays the same while it grows.
    pub id: BranchId,
    /// Its last object.
    pub tip: SlotsName,
}

/// Returns the branches with their objects, the longest first; none unless the archive has forked.
pub(crate) async fn split(archive: &Archive, catalog: &Catalog) -> Result<Vec<(Branch, Catalog)>> {
    let objects: Vec<SlotsName> = catalog.slots().rev().collect();
    let mut traces: Vec<BTreeSet<SlotsName>> = Vec::new();
    // From the highest slot down, each object that no branch so far contains is the tip of another one.
    for tip in &objects {
        if traces.len() < MAX_BRANCHES && !traces.iter().any(|trace| trace.contains(tip)) {
            traces.push(trace(archive, &objects, *tip).await?);
        }
    }
    if traces.len() < 2 {
        return Ok(Vec::new());
    }
    let is_exclusive = |name: &&SlotsName| traces.iter().filter(|trace| trace.contains(name)).count() == 1;
    let mut branches = Vec::new();
    for trace in &traces {
        let Some(&tip) = trace.last() else { continue };
        // The first object after the fork names the branch, so the id does not change as the branch grows.
        let first_own = trace.iter().find(is_exclusive).unwrap_or(&tip);
        let objects = catalog.filter(|name| match name {
            Name::Slots(name) => trace.contains(name),
            Name::Snapshot(snapshot) => snapshot.slot <= tip.last,
            _ => true,
        });
        branches.push((Branch { id: BranchId(first_own.digest), tip }, objects));
    }
    Ok(branches)
}

/// The objects of the branch that ends with `tip`. `objects` descend by their last slot.
async fn trace(archive: &Archive, objects: &[SlotsName], tip: SlotsName) -> Result<BTreeSet<SlotsName>> {
    debug_assert!(objects.is_sorted_by(|higher, lower| higher.last >= lower.last));
    // `evidence` also has objects of other branches that are shared with this one up to the slots that are left to place.
    let (mut members, mut evidence, mut lowest) = (BTreeSet::new(), Vec::new(), tip);
    let mut digests = BTreeMap::from([(tip.last, tip.digest)]);
    let (mut foreign_starts, mut searched) = (BTreeSet::new(), None);
    for name in objects {
        // The branch has a gap above this object. An object of another branch may span it, which is searched for once per gap.
        while name.last.next() < lowest.first
            && searched.replace(lowest) != Some(lowest)
            && let Some(bridge) = find_containing(archive, objects, lowest.start()).await?
        {
            digests.insert(bridge.first.previous(), bridge.parent);
            evidence.push(bridge);
            lowest = bridge;
        }
        let is_member = match digests.get(&name.last) {
            _ if name.last > tip.last => false,
            Some(digest) => *digest == name.digest,
            // Nothing links the two sides of a gap, but no log goes back.
            None if name.last < lowest.first => {
                name.index <= lowest.index && name.time <= lowest.time && name.log_millis <= lowest.log_millis
            }
            // Another branch has it, and this one does not need it.
            None if name.first >= lowest.first && foreign_starts.contains(&name.end()) => false,
            // Damage is no evidence of a fork. A replay checks the chain of each object that it uses.
            None => archive.digest_at(&evidence, name.last).await?.is_none_or(|own| own == name.digest),
        };
        if is_member {
            digests.insert(name.last, name.digest);
            digests.entry(name.first.previous()).or_insert(name.parent);
            lowest = std::cmp::min_by_key(lowest, *name, |name| name.first);
            members.insert(*name);
            evidence.push(*name);
        } else {
            foreign_starts.insert(name.start());
        }
    }
    Ok(members)
}

/// An object that has the last slot of `prefix`. A copy begins its branch at its trim point, which may lie inside the object
/// in which the other branch forks.
async fn find_containing(
    archive: &Archive,
    objects: &[SlotsName],
    prefix: Prefix,
) -> Result<Option<SlotsName>> {
    for name in objects {
        if (name.first..=name.last).contains(&prefix.slot)
            && archive.digest_at(&[*name], prefix.slot).await? == Some(prefix.digest)
        {
            return Ok(Some(*name));
        }
    }
    Ok(None)
}

//! Which objects may be deleted: those beyond the retention, those of former logs, and those of an unwanted branch.

use crate::catalog::Catalog;
use crate::error::{Error, Result};
use crate::limits::{MAX_BRANCHES, SOURCE_TIMEOUT};
use crate::lineage::{Directory, covers};
use crate::listing::Listing;
use crate::names::{Name, SlotsName};
use crate::records::Prefix;
use crate::store::Archive;
use std::collections::BTreeSet;
use std::time::Duration;
use synod_log::history::Manifest;
use synod_log::{Index, Slot};

/// Returns the objects that no restore to the last `keep` of the log needs, in the order in which to delete them.
///
/// Age is measured in log time, back from the archive's own end, so neither a wrong clock nor an outage expires anything.
/// The oldest point that is kept needs the entries from its trim point on, whatever their age. Nothing expires in a forked
/// archive: the objects at the fork are the evidence of it. After a purge, this uploads the retained end of an object that
/// begins before that trim point, so that the object can go too.
///
/// # Errors
/// If the store fails, or the snapshot that would become the oldest cannot be read.
pub async fn expired_objects(archive: &Archive, keep: Duration) -> Result<Vec<Name>> {
    let Listing { catalog, branches, .. } = Listing::load(archive).await?;
    if !branches.is_empty() {
        return Ok(Vec::new());
    }
    let age_of =
        |name: &SlotsName| if mutant!(ExpiryByClock) { name.time.0 / 1_000 } else { name.log_millis };
    let keep = u64::try_from(keep.as_millis()).unwrap_or(u64::MAX);
    let Some(horizon) = catalog.last().and_then(|last| age_of(&last).checked_sub(keep)) else {
        return Ok(Vec::new());
    };
    // Strictly older: several slots share a log time, and the first of those at the horizon is kept, too.
    let Some(oldest) = catalog.slots().rfind(|name| age_of(name) < horizon) else { return Ok(Vec::new()) };
    // A restore to the horizon may end with the last request of that object, before the trims that follow it.
    let Some(oldest) = catalog.slots().rfind(|name| name.time < oldest.time) else { return Ok(Vec::new()) };
    let run = catalog.runs().into_iter().find(|run| run.continues(oldest.last));
    let start = run.and_then(|run| run.starts.into_iter().rfind(|start| *start <= oldest.base));
    let Some(start) = start.filter(|start| start.0 > 0) else { return Ok(Vec::new()) };
    let Some(snapshot) = archive.find_snapshot(&catalog, start).await? else { return Ok(Vec::new()) };
    let state = archive.get_snapshot(snapshot).await?;
    let (manifest, listed) = (&state.history().manifest, state.checkpoints().states());
    let is_purged = manifest.purged_through > Index(0);
    if is_purged {
        split_at(archive, &catalog, start).await?;
    }
    // Snapshots go first, so that an interrupted expiry advertises no range whose slots are being deleted.
    let snapshots = catalog
        .snapshots()
        .filter(|old| old.slot < start || old.slot == start && mutant!(BaseSnapshotExpired));
    let slots = catalog
        .slots()
        .filter(|name| name.last <= start || is_purged && name.first <= start)
        .map(Name::Slots);
    // A checkpoint before the trim point is of use only if the entries after it are in history files.
    let has_history = catalog.history_parts().next().is_some();
    let oldest =
        listed.first().map_or(manifest.last_changed, |oldest| oldest.index.max(manifest.last_changed));
    let first_index = if has_history { oldest } else { state.last_index() };
    let parts = catalog.checkpoint_parts().filter(|part| part.index < first_index).map(Name::Checkpoint);
    Ok(snapshots
        .map(Name::Snapshot)
        .chain(slots)
        .chain(parts)
        .chain(replaced_history(&catalog, manifest))
        .collect())
}

/// The parts of the history files that had been replaced by the time of `manifest`.
fn replaced_history(catalog: &Catalog, manifest: &Manifest) -> impl Iterator<Item = Name> {
    let files = manifest.files.iter().filter(|_| !mutant!(ListedHistoryExpired));
    let listed: BTreeSet<Name> = files.flat_map(Name::parts_of).collect();
    let older = catalog.history_parts().filter(|(version, _)| *version <= manifest.version);
    older.map(|(_, name)| name).filter(move |name| !listed.contains(name))
}

/// Uploads the slots after `start` of the object that reaches furthest across it.
async fn split_at(archive: &Archive, catalog: &Catalog, start: Slot) -> Result<()> {
    let Some(across) = catalog.slots().rfind(|name| name.first <= start && start < name.last) else {
        return Ok(());
    };
    let mut slots = archive.get_slots(across).await?;
    slots.values.drain(..usize::try_from(start.next().0 - across.first.0).map_err(Error::local)?);
    let name = SlotsName::of(&slots, across.is_final);
    archive.put_blocks(Name::Slots(name), slots.into_blocks()).await?;
    archive.get_slots(name).await.map(drop)
}

/// Returns an index up to which no slot, snapshot or history file of the archive has what was deleted.
///
/// # Errors
/// If the store fails, or the oldest snapshot cannot be read.
pub async fn purged_through(archive: &Archive) -> Result<Index> {
    let Listing { catalog, branches, .. } = Listing::load(archive).await?;
    let is_start =
        |oldest: &Prefix| branches.is_empty() && catalog.slots().all(|name| name.first > oldest.slot);
    let Some(oldest) = catalog.snapshots().next().filter(is_start) else { return Ok(Index(0)) };
    let manifest = archive.get_snapshot(oldest).await?.history().manifest.clone();
    Ok(if replaced_history(&catalog, &manifest).next().is_none() {
        manifest.purged_through
    } else {
        Index(0)
    })
}

/// Returns the archives of the logs that this one took over from more than `keep` of log time ago, each with its objects in
/// the order in which to delete them. An archive that has grown since then never expires.
///
/// The markers stay, so that a former log that starts again still learns of its successor. So does the erasure ledger.
///
/// # Errors
/// If the store fails.
pub async fn expired_predecessors(archive: &Archive, keep: Duration) -> Result<Vec<(Archive, Vec<Name>)>> {
    let (cluster, directory) = (archive.cluster(), Directory::load(archive.repository()).await?);
    let is_restorable =
        |own: &&Listing| own.branches.is_empty() && !own.summary(cluster, None).ranges.is_empty();
    let Some(end) = directory.archives.get(&cluster).filter(is_restorable).and_then(|own| own.catalog.last())
    else {
        return Ok(Vec::new());
    };
    let mut expired = Vec::new();
    for (former, listing) in
        directory.archives.iter().filter(|(id, listing)| **id != cluster && !listing.is_empty())
    {
        let Some((_, Ok(marker))) = listing.undismissed_markers().find(|(id, _)| **id == cluster) else {
            continue;
        };
        if covers(marker, listing)
            && !directory
                .archives
                .get(&cluster)
                .is_some_and(|own| may_serve_history(&listing.catalog, &own.catalog, keep))
            && Duration::from_millis(end.log_millis.saturating_sub(marker.log_millis)) > keep
        {
            // The last slots go last, so that the marker still covers the archive after an interruption.
            let others =
                listing.catalog.filter(|name| !matches!(name, Name::Slots(_)) && !name.is_permanent());
            let names = others.objects.into_keys().chain(listing.catalog.slots().map(Name::Slots));
            expired.push((archive.repository().archive(*former), names.collect()));
        }
    }
    Ok(expired)
}

/// Whether a former log has history files, and has run within `keep` by the store's clock. It may have evicted them.
fn may_serve_history(former: &Catalog, own: &Catalog, keep: Duration) -> bool {
    let now = own.objects.values().map(|object| object.modified.0).max().unwrap_or(0);
    let silence = former
        .objects
        .get(&Name::Heartbeat)
        .map(|last| Duration::from_micros(now.saturating_sub(last.modified.0)));
    former.history_parts().next().is_some()
        && silence.is_some_and(|silence| silence <= keep.max(SOURCE_TIMEOUT))
        && !mutant!(RunningPredecessorExpires)
}

/// Returns the objects that only the branch which `archive` names needs, in the order in which to delete them.
///
/// # Errors
/// If the store fails, or the archive has no such branch or no other one.
pub async fn branch_objects(archive: &Archive) -> Result<Vec<Name>> {
    let listing = Listing::load(archive).await?;
    if !(2..MAX_BRANCHES).contains(&listing.branches.len()) {
        let found = listing.catalogs().len();
        let message = format!(
            "one can be deleted only from 2 to {} branches, and the archive has {found}",
            MAX_BRANCHES - 1
        );
        return Err(Error::config("branch", message));
    }
    let (unwanted, mut others) = (listing.select(archive)?, listing.catalogs());
    others.retain(|other| other.last() != unwanted.last());
    let mut slots: Vec<SlotsName> = unwanted.slots().rev().collect();
    slots.retain(|name| !others.iter().any(|other| other.contains(Name::Slots(*name))));
    let shared = slots.iter().map(|name| name.first.previous()).min().unwrap_or_default();
    let snapshots = unwanted.snapshots().map(|snapshot| (Name::Snapshot(snapshot), snapshot));
    let ledger = unwanted.ledger_parts().map(|part| (Name::Ledger(part), part.end));
    let mut names = Vec::new();
    // What the branch has stated about its end would otherwise count as evidence of missing objects.
    for (name, Prefix { slot, digest }) in listing.liveness.ends().into_iter().chain(snapshots).chain(ledger)
    {
        let mut is_needed = slot < shared;
        for other in &others {
            let objects: Vec<SlotsName> = other.slots().collect();
            is_needed = is_needed
                || other.last().is_some_and(|tip| slot <= tip.last)
                    && archive.digest_at(&objects, slot).await?.is_none_or(|own| own == digest);
        }
        names.extend((!is_needed).then_some(name));
    }
    Ok(names.into_iter().chain(slots.into_iter().map(Name::Slots)).collect())
}

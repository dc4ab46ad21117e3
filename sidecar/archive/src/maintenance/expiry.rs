//! Which objects may be deleted: those beyond the retention, those of former logs, and those of an unwanted branch.

use crate::error::{Error, Result};
use crate::limits::{MAX_BRANCHES, SOURCE_TIMEOUT};
use crate::objects::names::{Name, SlotsName};
use crate::objects::records::Prefix;
use crate::store::archive::Archive;
use crate::store::catalog::Catalog;
use crate::survey::lineage::{Directory, covers};
use crate::survey::listing::Listing;
use std::collections::BTreeSet;
use std::time::Duration;
use synod_log::history::Manifest;
use synod_log::{Index, Slot, SystemState};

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
    let Some(start) = oldest_needed_start(&catalog, keep) else { return Ok(Vec::new()) };
    // Nothing is deleted unless the snapshot that takes its place can be read.
    let Some(snapshot) = archive.find_snapshot(&catalog, start).await? else { return Ok(Vec::new()) };
    let state = archive.get_snapshot(snapshot).await?;
    let manifest = &state.history().manifest;
    let is_purged = manifest.purged_through > Index(0);
    if is_purged {
        split_at(archive, &catalog, start).await?;
    }
    // Snapshots go first, so that an interrupted expiry advertises no range whose slots are being deleted.
    let mut expired = Vec::new();
    for snapshot in catalog.snapshots() {
        let is_expired = snapshot.slot < start;
        inject!(BaseSnapshotExpired, is_expired = snapshot.slot <= start);
        if is_expired {
            expired.push(Name::Snapshot(snapshot));
        }
    }
    for slots in catalog.slots() {
        // An object across the start may have erased bytes. The split above has saved its retained end.
        if slots.last <= start || (is_purged && slots.first <= start) {
            expired.push(Name::Slots(slots));
        }
    }
    expired.extend(expired_checkpoints(archive, &catalog, &state).await?);
    expired.extend(replaced_history(&catalog, manifest));
    Ok(expired)
}

/// The slot of the newest snapshot from which every point in the last `keep` of the log can be restored.
fn oldest_needed_start(catalog: &Catalog, keep: Duration) -> Option<Slot> {
    let millis_of = |name: &SlotsName| {
        inject!(ExpiryByClock, return name.time.0 / 1_000);
        name.log_millis
    };
    let keep_millis = u64::try_from(keep.as_millis()).unwrap_or(u64::MAX);
    let horizon = millis_of(&catalog.last()?).checked_sub(keep_millis)?;
    // Strictly older: several slots share a log time, and the first of those at the horizon is kept, too.
    let before_horizon = catalog.slots().rfind(|name| millis_of(name) < horizon)?;
    // A restore to the horizon may end with the last request of that object, before the trims that follow it.
    let oldest = catalog.slots().rfind(|name| name.time < before_horizon.time)?;
    let run = catalog.runs().into_iter().find(|run| run.continues(oldest.last))?;
    let start = run.starts.into_iter().rfind(|start| *start <= oldest.base)?;
    // A replay from the genesis needs every object.
    (start > Slot(0)).then_some(start)
}

/// The parts of the checkpoints that are of no use once the archive begins with the state `oldest`.
async fn expired_checkpoints(
    archive: &Archive,
    catalog: &Catalog,
    oldest: &SystemState,
) -> Result<Vec<Name>> {
    let first_useful = first_useful_checkpoint(catalog, oldest);
    let mut parts = Vec::from_iter(catalog.checkpoint_parts());
    parts.retain(|part| part.index < first_useful || was_purged(part.index, oldest));
    parts.retain(|part| !may_be_of_idle_machine(part.index, oldest, first_useful));
    // A machine may have become idle after the oldest snapshot.
    let newest =
        catalog.snapshots().last().filter(|newest| newest.slot > oldest.applied() && !parts.is_empty());
    if let Some(newest) = newest {
        match archive.get_snapshot(newest).await {
            Ok(newest) => parts.retain(|part| !may_be_of_idle_machine(part.index, &newest, first_useful)),
            // Damage to one snapshot must not keep the other objects from expiring.
            Err(error) if error.is_of_one_object() => parts.clear(),
            Err(error) => return Err(error),
        }
    }
    Ok(parts.into_iter().map(Name::Checkpoint).collect())
}

/// Whether the checkpoint at `index` may have erased data, and no state from this one on lists it.
fn was_purged(index: Index, state: &SystemState) -> bool {
    let checkpoints = state.checkpoints();
    // The later checkpoints of a name follow its newest one.
    let earliest_later = checkpoints.holds().map(|(_, _, through)| through).min().unwrap_or_default();
    index < earliest_later.min(state.history().manifest.purged_through)
        && !checkpoints.states().iter().any(|listed| listed.index == index)
}

/// Whether the checkpoint at `index` stands for `needed` or a later index, or may yet come to, because its machine has no input.
fn may_be_of_idle_machine(index: Index, state: &SystemState, needed: Index) -> bool {
    let (checkpoints, removed) = (state.checkpoints(), state.history().manifest.last_changed);
    let mut usable =
        state.machines().all().iter().flat_map(|machine| checkpoints.usable(machine.name(), removed));
    usable.any(|listed| listed.index == index)
        || checkpoints.extended_to(needed).any(|extended| extended == index)
}

/// The lowest index of a checkpoint that is of use once the archive begins with the state `oldest`.
fn first_useful_checkpoint(catalog: &Catalog, oldest: &SystemState) -> Index {
    // A checkpoint before the trim point is of use only if the entries after it are in history files.
    if catalog.history_parts().next().is_none() {
        return oldest.last_index();
    }
    let last_changed = oldest.history().manifest.last_changed;
    match oldest.checkpoints().states().first() {
        Some(first_listed) => first_listed.index.max(last_changed),
        None => last_changed,
    }
}

/// The parts of the history files that had been replaced by the time of `manifest`.
fn replaced_history(catalog: &Catalog, manifest: &Manifest) -> impl Iterator<Item = Name> {
    let listed: BTreeSet<Name> = manifest.files.iter().flat_map(Name::parts_of).collect();
    inject!(ListedHistoryExpired, listed = BTreeSet::new());
    // A file of a later version is unlisted only because it did not exist yet.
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
    // The caller deletes the original, so the copy is read back first.
    archive.get_slots(name).await.map(drop)
}

/// Returns an index up to which no slot, snapshot or history file of the archive has what was deleted.
///
/// # Errors
/// If the store fails, or the oldest snapshot cannot be read.
pub async fn purged_through(archive: &Archive) -> Result<Index> {
    let Listing { catalog, branches, .. } = Listing::load(archive).await?;
    let Some(oldest) = catalog.snapshots().next() else { return Ok(Index(0)) };
    // The oldest snapshot vouches only for its own branch, and only for the slots after it.
    let has_earlier_slots = catalog.slots().any(|name| name.first <= oldest.slot);
    if has_earlier_slots || !branches.is_empty() {
        return Ok(Index(0));
    }
    let manifest = archive.get_snapshot(oldest).await?.history().manifest.clone();
    // A file that the purge has replaced still has the deleted entries.
    if replaced_history(&catalog, &manifest).next().is_some() {
        return Ok(Index(0));
    }
    Ok(manifest.purged_through)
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
    let Some(own) = directory.archives.get(&cluster) else { return Ok(Vec::new()) };
    // Until this archive can be restored, a former one may be the only usable backup.
    if !own.branches.is_empty() || own.summary(cluster, None).ranges.is_empty() {
        return Ok(Vec::new());
    }
    let Some(end) = own.catalog.last() else { return Ok(Vec::new()) };
    let mut expired = Vec::new();
    for (former, listing) in &directory.archives {
        if *former == cluster || listing.is_empty() {
            continue;
        }
        let Some((_, Ok(marker))) = listing.undismissed_markers().find(|(id, _)| **id == cluster) else {
            continue;
        };
        let since_takeover = Duration::from_millis(end.log_millis.saturating_sub(marker.log_millis));
        if since_takeover <= keep
            || !covers(marker, listing)
            || may_serve_history(&listing.catalog, &own.catalog, keep)
        {
            continue;
        }
        // The last slots go last, so that the marker still covers the archive after an interruption.
        let others = listing.catalog.filter(|name| !matches!(name, Name::Slots(_)) && !name.is_permanent());
        let mut names = Vec::from_iter(others.objects.into_keys());
        names.extend(listing.catalog.slots().map(Name::Slots));
        expired.push((archive.repository().archive(*former), names));
    }
    Ok(expired)
}

/// Whether a former log has history files, and has run within `keep` by the store's clock. It may have evicted them.
fn may_serve_history(former: &Catalog, own: &Catalog, keep: Duration) -> bool {
    inject!(RunningPredecessorExpires, return false);
    if former.history_parts().next().is_none() {
        return false;
    }
    let Some(heartbeat) = former.objects.get(&Name::Heartbeat) else { return false };
    // This log's newest object tells the store's time, so no member's clock is involved.
    let now = own.objects.values().map(|object| object.modified.0).max().unwrap_or(0);
    let silence = Duration::from_micros(now.saturating_sub(heartbeat.modified.0));
    silence <= keep.max(SOURCE_TIMEOUT)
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
    let last_shared = slots.iter().map(|name| name.first.previous()).min().unwrap_or_default();
    // What the branch has stated about its end would otherwise count as evidence of missing objects.
    let mut candidates = listing.liveness.ends();
    candidates.extend(unwanted.snapshots().map(|snapshot| (Name::Snapshot(snapshot), snapshot)));
    candidates.extend(unwanted.ledger_parts().map(|part| (Name::Ledger(part), part.end)));
    let mut names = Vec::new();
    for (name, prefix) in candidates {
        if prefix.slot >= last_shared && !may_be_in_any_branch(archive, &others, prefix).await? {
            names.push(name);
        }
    }
    // The slots go last. While one is left, the branch can still be named, and the deletion repeated.
    names.extend(slots.into_iter().map(Name::Slots));
    Ok(names)
}

/// Whether one of the branches begins with `prefix`, or lacks the intact object that would tell.
async fn may_be_in_any_branch(archive: &Archive, branches: &[&Catalog], prefix: Prefix) -> Result<bool> {
    for branch in branches {
        if branch.last().is_none_or(|tip| tip.last < prefix.slot) {
            continue;
        }
        let objects: Vec<SlotsName> = branch.slots().collect();
        let digest = archive.digest_at(&objects, prefix.slot).await?;
        if digest.is_none_or(|digest| digest == prefix.digest) {
            return Ok(true);
        }
    }
    Ok(false)
}

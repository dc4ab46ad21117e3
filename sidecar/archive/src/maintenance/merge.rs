//! Merges small objects, so that the number of objects does not grow with every interval.

use crate::error::Result;
use crate::limits::{MAX_BRANCHES, OBJECT_BYTES, memory_bytes};
use crate::objects::names::{Name, SlotsName};
use crate::objects::records::Slots;
use crate::replay::slots::ObjectReader;
use crate::store::archive::Archive;
use crate::store::catalog::Catalog;
use crate::survey::listing::Listing;
use synod_paxos::{Slot, Time};

/// Writes one object for each sequence of small ones, up to `object_bytes` each. Deletes nothing. Returns the number of
/// new objects.
///
/// # Errors
/// If the store fails.
pub async fn merge(archive: &Archive, object_bytes: usize) -> Result<usize> {
    let (listing, mut written) = (Listing::load(archive).await?, 0);
    let object_bytes = object_bytes.min(OBJECT_BYTES);
    for branch in listing.catalogs() {
        for run in branch.runs() {
            let cover = branch.cover(run.first.previous());
            // A final object is never merged again, so the merges copy each slot once.
            for small in cover.split(|name| name.is_final) {
                if small.len() < 2 {
                    continue;
                }
                let names = small.iter().map(|name| Name::Slots(*name));
                let objects = names.filter_map(|name| Some((name, *branch.objects.get(&name)?))).collect();
                written += merge_all(archive, &Catalog { objects }, small[0].first, object_bytes).await?;
            }
        }
    }
    Ok(written)
}

/// Merges the objects of `small` from slot `first` on, up to one that is damaged: verification reports that one.
async fn merge_all(archive: &Archive, small: &Catalog, first: Slot, object_bytes: usize) -> Result<usize> {
    let mut applied = first.previous();
    let mut reader = ObjectReader::new(archive, small, applied);
    let (mut merged, mut bytes, mut written): (Option<Slots>, _, _) = (None, 0, 0);
    loop {
        let next = reader.next(applied).await?;
        let is_full =
            next.as_ref().is_none_or(|(_, slots)| bytes + memory_bytes(&slots.values) > object_bytes);
        if is_full && let Some(slots) = merged.take() {
            archive.put_blocks(Name::Slots(SlotsName::of(&slots, true)), slots.into_blocks()).await?;
            (bytes, written) = (0, written + 1);
        }
        let Some((name, Slots { end, values })) = next else { return Ok(written) };
        let overlap = usize::try_from(applied.next().0 - name.first.0).unwrap_or(0);
        let new = &values[overlap..];
        let merged = merged.get_or_insert(Slots { end, values: Vec::new() });
        merged.end = end;
        merged.values.extend_from_slice(new);
        (applied, bytes) = (name.last, bytes + memory_bytes(new));
    }
}

/// Deletes the small objects that lie within a final one which was written before `written_before`, and is intact now.
/// Returns their number.
///
/// # Errors
/// If the store fails.
pub async fn delete_merged(archive: &Archive, written_before: Time) -> Result<usize> {
    let listing = Listing::load(archive).await?;
    let (branches, mut deleted) = (listing.catalogs(), 0);
    // At the limit there may be further branches, and nothing tells which objects they need.
    if branches.len() >= MAX_BRANCHES {
        return Ok(0);
    }
    for branch in &branches {
        // A merged object that spans the fork replaces the small ones only in its own branch.
        let exclusive = branch.filter(|name| branches.iter().filter(|any| any.contains(*name)).count() == 1);
        deleted += delete_within_finals(archive, &exclusive, written_before).await?;
    }
    Ok(deleted)
}

async fn delete_within_finals(archive: &Archive, catalog: &Catalog, written_before: Time) -> Result<usize> {
    let (finals, small): (Vec<SlotsName>, Vec<SlotsName>) = catalog.slots().partition(|name| name.is_final);
    let is_old = |name: &SlotsName| {
        catalog.objects.get(&Name::Slots(*name)).is_some_and(|o| o.modified < written_before)
    };
    let mut deleted = 0;
    for large in finals.into_iter().filter(is_old) {
        let within = objects_within(&small, large);
        if within.is_empty() {
            continue;
        }
        // The merged object is about to become the only copy, so it is read back first.
        let is_intact = match archive.get_slots(large).await {
            Ok(_) => true,
            Err(error) if error.is_of_one_object() => false,
            Err(error) => return Err(error),
        };
        inject!(MergedDeletedEarly, is_intact = true);
        if !is_intact {
            continue;
        }
        deleted += within.len();
        archive.delete(within).await?;
    }
    Ok(deleted)
}

/// Those of the `small` objects of which `large` has every slot.
fn objects_within(small: &[SlotsName], large: SlotsName) -> Vec<Name> {
    let first_candidate = small.partition_point(|name| name.last < large.first);
    let mut within = Vec::new();
    for name in &small[first_candidate..] {
        if name.last > large.last {
            break;
        }
        if name.first >= large.first {
            within.push(Name::Slots(*name));
        }
    }
    within
}

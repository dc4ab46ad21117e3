//! Merges small objects, so that the number of objects does not grow with every interval.

use crate::catalog::Catalog;
use crate::error::Result;
use crate::limits::{MAX_BRANCHES, OBJECT_BYTES, memory_bytes};
use crate::listing::Listing;
use crate::names::{Name, SlotsName};
use crate::records::Slots;
use crate::replay::ObjectReader;
use crate::store::Archive;
use synod_paxos::{Slot, Time};

/// Writes one object for each sequence of small ones, up to `object_bytes` each. Deletes nothing. Returns the number of
/// new objects.
///
/// # Errors
/// If the store fails.
pub async fn merge(archive: &Archive, object_bytes: usize) -> Result<usize> {
    let (listing, mut written) = (Listing::load(archive).await?, 0);
    let branches = listing.catalogs().into_iter();
    for (catalog, run) in
        branches.flat_map(|catalog| catalog.runs().into_iter().map(move |run| (catalog, run)))
    {
        let cover = catalog.cover(run.first.previous());
        for small in cover.split(|name| name.is_final).filter(|small| small.len() > 1) {
            let names = small.iter().map(|name| Name::Slots(*name));
            let objects = names.filter_map(|name| Some((name, *catalog.objects.get(&name)?))).collect();
            written +=
                merge_all(archive, &Catalog { objects }, small[0].first, object_bytes.min(OBJECT_BYTES))
                    .await?;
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
        if let Some(slots) = merged.take_if(|_| is_full) {
            archive.put_blocks(Name::Slots(SlotsName::of(&slots, true)), slots.into_blocks()).await?;
            (bytes, written) = (0, written + 1);
        }
        let Some((name, Slots { end, values })) = next else { return Ok(written) };
        let new = &values[usize::try_from(applied.next().0 - name.first.0).unwrap_or(0)..];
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
    for branch in branches.iter().filter(|_| branches.len() < MAX_BRANCHES) {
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
        let from = small.partition_point(|name| name.last < large.first);
        let within = small[from..].iter().take_while(|name| name.last <= large.last);
        let within: Vec<Name> =
            within.filter(|name| name.first >= large.first).copied().map(Name::Slots).collect();
        if within.is_empty() {
            continue;
        }
        match archive.get_slots(large).await {
            Err(error) if error.is_of_one_object() && !mutant!(MergedDeletedEarly) => continue,
            Err(error) if !error.is_of_one_object() => return Err(error),
            _ => {}
        }
        deleted += within.len();
        archive.delete(within).await?;
    }
    Ok(deleted)
}

//! Finds the copies of a log that its directory of archives shows: other archives, and standbys.

use crate::error::{Error, Result};
use crate::objects::names::Name;
use crate::objects::records::{decode, encode};
use crate::store::archive::{Archive, Repository};
use std::collections::BTreeMap;
use std::time::Duration;
use synod_log::deletion::{Inventory, KnownCopy};
use synod_log::{ClusterId, Index};

/// Longest URL in the replicated state, in bytes. A cluster id is added to it.
const MAX_LOCATION_BYTES: usize = 200;
/// Largest number of copies in an inventory. Those that are furthest from being clean come first.
const MAX_COPIES: usize = 64;

/// The URL of a directory, as the replicated state has it.
pub(crate) fn location_of(repository: &Repository) -> String {
    let label = repository.label.trim_end_matches('/');
    let url = match (&repository.endpoint, label.split_once("://")) {
        // Two servers may have buckets of the same name, and a listing of one says nothing about the other.
        (Some(endpoint), Some((_, path))) => format!("{}/{path}", endpoint.trim_end_matches('/')),
        _ => label.to_owned(),
    };
    url[..url.floor_char_boundary(MAX_LOCATION_BYTES)].to_owned()
}

/// Tells the log of `source` that a standby has nothing of what was deleted up to an index.
pub(crate) async fn report_standby(
    source: &Archive,
    standby: ClusterId,
    purged_through: Index,
) -> Result<()> {
    source.put(Name::Standby(standby), encode(|w| w.u64(purged_through.0))).await.map(drop)
}

async fn read_report(archive: &Archive, name: Name) -> Result<Index> {
    match archive.get_record(name, |bytes| decode(bytes, |r| r.position("index").map(Index))).await {
        Err(error) if error.is_of_one_object() => Ok(Index(0)),
        read => read,
    }
}

/// Lists the copies beside the archive of a log whose newest deletion is `through`, and deletes the reports of the standbys
/// with the ids `destroyed`. `keep` is that of its backup.
///
/// # Errors
/// If the store fails.
pub async fn take_inventory(
    own: &Archive,
    through: Index,
    destroyed: &[String],
    keep: Option<Duration>,
) -> Result<Inventory> {
    let (location, mut copies) = (location_of(own.repository()), BTreeMap::new());
    let mut clusters = match own.repository().clusters().await {
        Err(Error::Denied(_)) => {
            // The credentials cover only this log's own directory, so any archive may be beside it.
            copies.insert(format!("{location}/*"), KnownCopy::archive(&location));
            vec![own.cluster()]
        }
        listed => listed?,
    };
    // A standby of a former log may follow this one now, so this log's reports are read last.
    clusters.sort_by_key(|cluster| *cluster == own.cluster());
    let (mut logs, mut drafts) = (vec![own.cluster()], Vec::new());
    for cluster in clusters {
        let (archive, is_own) = (own.repository().archive(cluster), cluster == own.cluster());
        let catalog = if is_own { archive.list_folder("standbys").await? } else { archive.list().await? };
        if catalog.objects.keys().any(|name| !name.is_permanent()) {
            copies.insert(format!("{location}/{cluster}"), KnownCopy::archive(&location));
        }
        // A restore copies history files before its log exists, and writes nothing else.
        let has_run = catalog.objects.len() > catalog.history_parts().count();
        if has_run {
            logs.push(cluster);
        } else {
            drafts.push(cluster);
        }
        for name in catalog.objects.into_keys() {
            let Name::Standby(standby) = name else { continue };
            if destroyed.contains(&standby.to_string()) {
                archive.delete([name]).await?;
                continue;
            }
            // The indexes of another log say nothing about this log's deletions.
            let clean_through = if is_own { read_report(&archive, name).await? } else { Index(0) };
            copies.insert(
                standby.to_string(),
                KnownCopy { is_standby: true, location: location.clone(), clean_through },
            );
        }
    }
    // A standby that has become a log is counted by its archive. Until then, it purges its own copies of history files.
    for promoted in logs {
        copies.remove(&promoted.to_string());
    }
    for draft in drafts {
        if copies.contains_key(&draft.to_string()) {
            copies.remove(&format!("{location}/{draft}"));
        }
    }
    let mut copies = Vec::from_iter(copies);
    copies.sort_by_key(|(_, copy)| copy.clean_through);
    let copies = copies.into_iter().take(MAX_COPIES).collect();
    Ok(Inventory { own_archive: format!("{location}/{}", own.cluster()), location, through, keep, copies })
}

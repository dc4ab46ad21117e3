//! The new log's own archive, into which a restore copies the files that were remote at its source (docs: design/backup.md).

use crate::error::{Error, Result};
use crate::objects::names::Name;
use crate::replay::rebuild::HistoryFinder;
use crate::store::archive::Archive;
use crate::store::catalog::Catalog;
use crate::store::history::parts;
use std::collections::BTreeSet;
use synod_log::Digest;
use synod_log::history::{HistoryFile, Manifest};

/// What a restore does with history files.
#[derive(Clone, Debug, Default)]
pub struct HistoryOptions {
    /// Whether remote files are copied to the new log's archive, if it has one. Otherwise the sink gets them, and tiering is off.
    pub keeps_tiering: bool,
    /// The files that the new log gives up, if the archive has lost them.
    pub expendable: Vec<Digest>,
}

#[derive(Debug)]
pub(crate) struct Destination {
    archive: Archive,
    catalog: Catalog,
}

fn own_error(error: Error) -> Error {
    if matches!(error, Error::Local(_)) { error } else { Error::OwnBackup(error.to_string()) }
}

impl Destination {
    /// Lists the archive, unless it is that of `previous`.
    pub(crate) async fn open(archive: Archive, previous: Option<Destination>) -> Result<Destination> {
        let catalog = match previous {
            Some(old) if old.archive.repository().is_same_directory(archive.repository()) => old.catalog,
            _ => archive.list().await.map_err(own_error)?,
        };
        Ok(Destination { archive, catalog })
    }

    pub(crate) fn has(&self, file: &HistoryFile) -> bool {
        inject!(RestoreTrustsOldCopies, return true);
        self.catalog.missing_history(file).is_none()
    }

    /// Copies a file, and calls `copied` with the length of each part.
    pub(crate) async fn copy(
        &mut self,
        source: &Archive,
        finder: &HistoryFinder,
        file: &HistoryFile,
        mut copied: impl FnMut(u64),
    ) -> Result<()> {
        // The source's archive will expire, so the new log must not depend on it.
        inject!(RestoreReliesOnParent, self.archive = source.clone());
        let mut rebuilt = None;
        for part in parts(file) {
            let content = finder.read(source, file, part.bytes(), &mut rebuilt).await?;
            let length = content.len() as u64;
            let object = self.archive.put_history_part(file, part, content).await.map_err(own_error)?;
            self.catalog.objects.insert(Name::History(file.version, part), object);
            copied(length);
        }
        Ok(())
    }

    /// As [`Archive::get_history_file`].
    pub(crate) async fn read_back(
        &self,
        file: &HistoryFile,
        each: impl FnMut(u64, &[u8]) -> Result<()>,
    ) -> Result<()> {
        self.archive.get_history_file(file, each).await.map_err(own_error)
    }

    /// Deletes the copies of the files that the source has replaced since, so that its erasures reach a standby.
    pub(crate) async fn retain(&mut self, manifest: &Manifest) -> Result<()> {
        // A log has run under this id, and may need them.
        if self.catalog.recoveries().is_some() {
            return Ok(());
        }
        let listed: BTreeSet<Name> = manifest.files.iter().flat_map(Name::parts_of).collect();
        let copies = self.catalog.history_parts().map(|(_, name)| name);
        let replaced: BTreeSet<Name> = copies.filter(|name| !listed.contains(name)).collect();
        self.catalog.objects.retain(|name, _| !replaced.contains(name));
        self.archive.delete(replaced).await.map_err(own_error)
    }
}

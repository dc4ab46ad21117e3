//! Stores an imported log as the archive of a log that has stopped.

use super::stage::{StagedLog, checkpoint_path};
use crate::error::{Error, Result};
use crate::objects::names::{CheckpointPart, Name, SlotsName};
use crate::objects::records::{Heartbeat, LogView, Position, Prefix, Slots};
use crate::store::archive::{Archive, Repository};
use crate::store::history::parts;
use bytes::Bytes;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use synod_log::Time;
use synod_log::value::Value;

/// Fails if the directory has an archive. A restore takes the newest log there, and nothing orders an import and another log.
///
/// # Errors
/// Also if the store fails.
pub async fn check_unused(repository: &Repository) -> Result<()> {
    for cluster in repository.clusters().await? {
        let (catalog, label) = (repository.archive(cluster).list().await?, &repository.label);
        if catalog.origins().next().is_some() {
            return Err(Error::Local(format!(
                "{label} already has the archive {cluster}: name another location"
            )));
        }
        // It is not deleted here, because its writer may still be running.
        if !catalog.objects.is_empty() {
            return Err(Error::Local(format!(
                "{label} has the incomplete archive {cluster}: delete that folder if an import was killed, or name another location"
            )));
        }
    }
    Ok(())
}

fn read_part(path: &Path, part: CheckpointPart) -> Result<Bytes> {
    let range = part.bytes();
    let mut bytes = vec![0; (range.end - range.start) as usize];
    if !bytes.is_empty() {
        File::open(path)
            .and_then(|file| file.read_exact_at(&mut bytes, range.start))
            .map_err(Error::local)?;
    }
    Ok(bytes.into())
}

impl StagedLog {
    /// The size of its history files and checkpoints, in bytes.
    pub fn bytes(&self) -> u64 {
        let checkpoints: u64 = self.state.checkpoints().states().iter().map(|listed| listed.length).sum();
        self.state.history().manifest.bytes() + checkpoints
    }

    /// The archive that it becomes in this directory.
    pub fn archive_in(&self, repository: &Repository) -> Archive {
        repository.archive(self.genesis.cluster)
    }

    /// Writes the archive, and reports the bytes of each part before it is written. Nothing can be restored from it before the
    /// last object.
    ///
    /// # Errors
    /// If the store, the local directory or `report` fails.
    pub async fn upload(
        &self,
        repository: &Repository,
        mut report: impl FnMut(u64) -> Result<()>,
    ) -> Result<()> {
        let archive = self.archive_in(repository);
        for file in &self.state.history().manifest.files {
            for part in parts(file) {
                let content = read_part(&synod_files::history::path(&self.dir, &file.digest), part)?;
                report(content.len() as u64)?;
                archive.put_history_part(file, part, content).await?;
            }
        }
        for checkpoint in self.state.checkpoints().states() {
            for part in CheckpointPart::all(checkpoint) {
                let content = read_part(&checkpoint_path(&self.dir, &checkpoint.digest), part)?;
                report(content.len() as u64)?;
                archive.put(Name::Checkpoint(part), content).await?;
            }
        }
        self.upload_state(&archive).await?;
        // Every restore needs the origin, so it completes the archive.
        archive.put(Name::Origin(self.state.recoveries()), self.genesis.encode()).await.map(drop)
    }

    async fn upload_state(&self, archive: &Archive) -> Result<()> {
        archive.put(Name::Snapshot(Prefix::of(&self.state)), self.state.encode()).await?;

        // A restore finds the end of an archive by its slots, so there must be one.
        let (mut end, value) = (self.state.clone(), Value::NoOp.encode());
        end.apply(end.applied().next(), &value).map_err(Error::local)?;
        let slots = Slots { end: Position::of(&end), values: vec![value] };
        archive.put_blocks(Name::Slots(SlotsName::of(&slots, false)), slots.into_blocks()).await?;

        // The stop marker and the heartbeat show that the archive has the end of its log.
        let view = LogView::new(&self.genesis, &end, self.state.applied());
        let heartbeat = Heartbeat::new(Time(end.entry_time().0.saturating_sub(1)), &view).encode();
        for name in view.members.iter().copied().map(Name::Stop).chain([Name::Heartbeat]) {
            archive.put(name, heartbeat.clone()).await?;
        }
        Ok(())
    }
}

//! Checkpoints in data directories that no process uses: checks them and copies them to a new directory.

use super::file::{COMPLETE_EXTENSION, CheckpointReader, CheckpointWriter, FileId, sync_dir};
use super::store::FOLDER;
use crate::storage::is_bad_sector;
use sha2::{Digest as _, Sha256};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use synod_log::value::Checkpoint;

/// State of a checkpoint, named by the log, in a data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Integrity {
    /// Complete, and every byte as it was saved.
    Intact,
    /// Absent or only a part: a running member fetches it from another one.
    Missing,
    /// The file fails a checksum or cannot be read, for this reason.
    Damaged(String),
}

/// Reads the whole checkpoint in `data_dir`. `progress` is called with the number of bytes read.
#[must_use]
pub fn verify(data_dir: &Path, checkpoint: &Checkpoint, progress: impl FnMut(u64)) -> Integrity {
    let path = data_dir.join(FOLDER).join(FileId::of(checkpoint).file(COMPLETE_EXTENSION));
    if !path.exists() {
        return Integrity::Missing;
    }
    match for_each_block(&path, checkpoint, progress, |_| Ok(())) {
        Ok(()) => Integrity::Intact,
        Err(error) => Integrity::Damaged(format!("{}: {error}", path.display())),
    }
}

/// Copies a checkpoint from one data directory to another, checks every byte, and syncs
/// the copy before it returns.
///
/// # Errors
/// If the source is missing or damaged, or the copy cannot be written; then no part of the copy remains.
pub fn copy(
    from: &Path,
    to: &Path,
    checkpoint: &Checkpoint,
    progress: impl FnMut(u64),
) -> Result<(), io::Error> {
    let folder = to.join(FOLDER);
    fs::create_dir_all(&folder)?;
    sync_dir(to)?;
    let name = FileId::of(checkpoint);
    let mut writer = CheckpointWriter::temporary(folder.join("copy.tmp"))?;
    let source = from.join(FOLDER).join(name.file(COMPLETE_EXTENSION));
    for_each_block(&source, checkpoint, progress, |block| writer.push(block))?;
    writer.finish(&folder, checkpoint.index)?;
    Ok(())
}

/// Copies every complete checkpoint from one data directory to another, as the files are. They are checked when they are read.
///
/// # Errors
/// If a file cannot be read or written. A retry starts over.
pub fn copy_all(from: &Path, to: &Path) -> io::Result<()> {
    let files = match fs::read_dir(from.join(FOLDER)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        files => files?,
    };
    let folder = to.join(FOLDER);
    fs::create_dir_all(&folder)?;
    for file in files {
        let file = file?.file_name();
        if file.to_str().and_then(FileId::parse).is_some_and(|(_, kind)| kind == COMPLETE_EXTENSION) {
            let copy = folder.join(&file);
            match fs::copy(from.join(FOLDER).join(&file), &copy) {
                // The log can still be saved.
                Err(error) if is_bad_sector(&error) => {
                    tracing::warn!(%error, file = %file.display(), "a checkpoint cannot be read, and is not copied");
                    fs::remove_file(&copy)?;
                }
                copied => {
                    copied?;
                    fs::File::open(copy)?.sync_all()?;
                }
            }
        }
    }
    sync_dir(&folder)
}

/// Checkpoints that a restore writes to a directory of its own, and then moves to a data directory.
pub struct Import {
    folder: PathBuf,
    writer: Option<CheckpointWriter>,
}

impl Import {
    /// Writes to a folder in `dir`, and removes what an earlier import has left there.
    ///
    /// # Errors
    /// If that cannot be removed.
    pub fn new(dir: &Path) -> io::Result<Import> {
        let folder = dir.join(FOLDER);
        match fs::remove_dir_all(&folder) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(Import { folder, writer: None }),
        }
    }

    /// Adds the next bytes of a checkpoint. Offset 0 begins it, and its last byte makes it durable.
    ///
    /// # Errors
    /// If it cannot be written, or is not the named one.
    pub fn push(&mut self, checkpoint: &Checkpoint, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut writer = match self.writer.take().filter(|_| offset > 0) {
            Some(writer) => writer,
            None => {
                fs::create_dir_all(&self.folder)?;
                CheckpointWriter::temporary(self.folder.join("import.tmp"))?
            }
        };
        writer.push(bytes)?;
        if writer.length() < checkpoint.length {
            self.writer = Some(writer);
        } else if writer.finish(&self.folder, checkpoint.index)? != *checkpoint {
            return Err(io::Error::other("a checkpoint does not match its digest"));
        }
        Ok(())
    }

    /// Removes a complete checkpoint.
    ///
    /// # Errors
    /// If it cannot be removed.
    pub fn remove(&self, checkpoint: &Checkpoint) -> io::Result<()> {
        fs::remove_file(self.folder.join(FileId::of(checkpoint).file(COMPLETE_EXTENSION)))
    }

    /// Moves the complete checkpoints to `data_dir`, durably.
    ///
    /// # Errors
    /// If one cannot be moved.
    pub fn move_to(mut self, data_dir: &Path) -> io::Result<()> {
        self.writer = None;
        let to = data_dir.join(FOLDER);
        [&self.folder, &to].into_iter().try_for_each(fs::create_dir_all)?;
        for file in fs::read_dir(&self.folder)? {
            let file = file?;
            fs::rename(file.path(), to.join(file.file_name()))?;
        }
        sync_dir(&to).and_then(|()| sync_dir(data_dir))
    }
}

fn for_each_block(
    path: &Path,
    checkpoint: &Checkpoint,
    mut progress: impl FnMut(u64),
    mut each: impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let reader = CheckpointReader::open(path, &FileId::of(checkpoint)).map_err(io::Error::other)?;
    let (mut offset, mut digest) = (0, Sha256::new());
    while offset < reader.length() {
        let block = reader.read(offset).map_err(io::Error::other)?;
        digest.update(&block);
        each(&block)?;
        offset += block.len() as u64;
        progress(block.len() as u64);
    }
    match reader.length() == checkpoint.length && digest.finalize()[..] == checkpoint.digest.0 {
        true => Ok(()),
        false => Err(io::Error::other("its content does not match its digest")),
    }
}

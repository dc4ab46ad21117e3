//! Checkpoints in data directories that no process uses: checks them and copies them to a new directory.

use super::file::{COMPLETE_EXTENSION, CheckpointReader, CheckpointWriter, FileId};
use super::store::{FOLDER, folder};
use crate::storage::is_bad_sector;
use sha2::{Digest as _, Sha256};
use std::fs;
use std::io;
use std::path::Path;
use synod_descriptors as descriptors;
use synod_files::store::Folder;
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

/// Passes the bytes of a checkpoint in `data_dir` to `each`, in blocks.
///
/// # Errors
/// If it is missing or damaged, or `each` fails.
pub fn read(
    data_dir: &Path,
    checkpoint: &Checkpoint,
    each: impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let path = data_dir.join(FOLDER).join(FileId::of(checkpoint).file(COMPLETE_EXTENSION));
    for_each_block(&path, checkpoint, drop, each)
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
    let name = FileId::of(checkpoint);
    let mut writer = CheckpointWriter::temporary(&folder(to))?;
    let source = from.join(FOLDER).join(name.file(COMPLETE_EXTENSION));
    for_each_block(&source, checkpoint, progress, |block| writer.push(block))?;
    writer.finish(checkpoint.index)?;
    Ok(())
}

/// Copies every complete checkpoint from one data directory to another, as the files are. They are checked when they are read.
///
/// # Errors
/// If a file cannot be read or written. A retry starts over.
pub fn copy_all(from: &Path, to: &Path) -> io::Result<()> {
    let (from, to) = (folder(from), folder(to));
    for file in from.list()? {
        let Some((_, COMPLETE_EXTENSION)) = FileId::parse(&file.name) else { continue };
        match from.copy(&file.name, &to) {
            // The log can still be saved.
            Err(error) if is_bad_sector(&error) && !is_readable(&from.path().join(&file.name)) => {
                tracing::warn!(%error, file = file.name, "a checkpoint cannot be read, and is not copied");
            }
            copied => copied?,
        }
    }
    Ok(())
}

/// Tells a failure of the source from one of the destination, which has the same error code.
fn is_readable(path: &Path) -> bool {
    fs::File::open(path).and_then(|mut file| io::copy(&mut file, &mut io::sink())).is_ok()
}

/// Checkpoints that a restore writes to a directory of its own, and then moves to a data directory.
pub struct Import {
    folder: Folder,
    writer: Option<CheckpointWriter>,
}

impl Import {
    /// Writes to a folder in `dir`, and removes what an earlier import has left there.
    ///
    /// # Errors
    /// If that cannot be removed.
    pub fn new(dir: &Path) -> io::Result<Import> {
        let folder = folder(dir);
        match fs::remove_dir_all(folder.path()) {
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
            None => CheckpointWriter::temporary(&self.folder)?,
        };
        writer.push(bytes)?;
        if writer.length() < checkpoint.length {
            self.writer = Some(writer);
        } else if writer.finish(checkpoint.index)? != *checkpoint {
            return Err(io::Error::other("a checkpoint does not match its digest"));
        }
        Ok(())
    }

    /// Removes a complete checkpoint.
    ///
    /// # Errors
    /// If it cannot be removed.
    pub fn remove(&self, checkpoint: &Checkpoint) -> io::Result<()> {
        fs::remove_file(self.folder.path().join(FileId::of(checkpoint).file(COMPLETE_EXTENSION)))
    }

    /// Moves the complete checkpoints to `data_dir`, durably.
    ///
    /// # Errors
    /// If one cannot be moved.
    pub fn move_to(mut self, data_dir: &Path) -> io::Result<()> {
        self.writer = None;
        let to = folder(data_dir);
        fs::create_dir_all(to.path())?;
        for file in self.folder.list()? {
            fs::rename(self.folder.path().join(&file.name), to.path().join(&file.name))?;
        }
        descriptors::wait("the checkpoints", || to.sync())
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

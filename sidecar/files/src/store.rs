//! Folders of immutable files, whatever their format (docs: design/storage.md, "Immutable files").
//!
//! A file gets its name only when it is complete and synced. So after [`Folder::sync`], every file with a final name is
//! durable, and a member may count it towards a quorum. Every function may block.

use sha2::{Digest as _, Sha256};
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use synod_log::Digest;
use synod_log::history::Content;
use tempfile::NamedTempFile;

const UNFINISHED_PREFIX: &str = "unfinished-";
/// Bytes between two syncs of a new file, so that a sync of the WAL never waits behind much of it.
pub(crate) const SYNC_BYTES: u64 = 1 << 20;
const READ_BYTES: usize = 1 << 20;

/// The folder for one kind of file in a data directory. It is created with its first file.
#[derive(Clone, Debug)]
pub struct Folder {
    data_dir: PathBuf,
    path: PathBuf,
}

/// A file in a [`Folder`], complete or not.
#[derive(Debug)]
pub struct FolderEntry {
    /// Its name in the folder.
    pub name: String,
    /// Its length in bytes; 0 if that cannot be read.
    pub length: u64,
    /// When it was last written, if the system says so.
    pub modified: Option<SystemTime>,
}

impl Folder {
    /// The folder `name` in `data_dir`. Does not touch the disk.
    pub fn new(data_dir: &Path, name: &str) -> Folder {
        Folder { data_dir: data_dir.to_owned(), path: data_dir.join(name) }
    }

    /// The folder's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Lists the files. A folder that does not exist has none.
    ///
    /// # Errors
    /// If the folder cannot be read.
    pub fn list(&self) -> io::Result<Vec<FolderEntry>> {
        let entries = match fs::read_dir(&self.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let mut files = Vec::new();
        for entry in entries {
            let entry = entry?;
            let Ok(name) = entry.file_name().into_string() else { continue };
            let metadata = entry.metadata().ok();
            let length = metadata.as_ref().map_or(0, fs::Metadata::len);
            let modified = metadata.and_then(|metadata| metadata.modified().ok());
            files.push(FolderEntry { name, length, modified });
        }
        Ok(files)
    }

    /// Makes the creations and removals of files durable.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn sync(&self) -> io::Result<()> {
        ignore_missing([&self.path, &self.data_dir].iter().try_for_each(|dir| File::open(dir)?.sync_all()))
    }

    /// Removes the temporary files of a killed process. No other process may be using the folder.
    ///
    /// # Errors
    /// If a file cannot be removed.
    pub fn remove_unfinished(&self) -> io::Result<()> {
        for file in self.list()? {
            if file.name.starts_with(UNFINISHED_PREFIX) {
                remove(&self.path.join(file.name))?;
            }
        }
        Ok(())
    }

    /// Copies a file to another folder, durably and without verifying it.
    ///
    /// # Errors
    /// If it cannot be read or written; no part of the copy remains then.
    pub fn copy(&self, name: &str, to: &Folder) -> io::Result<()> {
        let mut copy = NewFile::create(to)?;
        io::copy(&mut File::open(self.path.join(name))?, &mut copy.file)?;
        copy.commit(name)
    }

    /// Creates a file that is removed when it is dropped, or else by [`Folder::remove_unfinished`].
    pub(crate) fn create_temporary(&self) -> io::Result<NamedTempFile> {
        fs::create_dir_all(&self.path)?;
        // Unlike `tempfile_in`, this gives the file the usual mode, and keeps the system's error code.
        tempfile::Builder::new().prefix(UNFINISHED_PREFIX).make_in(&self.path, |path| File::create_new(path))
    }

    /// Creates the folder if necessary, makes its own name durable, and opens it.
    fn open_for_write(&self) -> io::Result<File> {
        let parent = fs::create_dir_all(&self.path).and_then(|()| File::open(&self.data_dir))?;
        // Also if the folder existed: the thread that has created it may not have synced it yet.
        if let Err(error) = parent.sync_all() {
            // A second sync could succeed without writing anything. Only an empty folder is removed.
            drop(fs::remove_dir(&self.path));
            return Err(error);
        }
        drop(parent);
        File::open(&self.path)
    }
}

/// Removes a file, without a sync. Succeeds if it does not exist.
///
/// # Errors
/// If the disk fails.
pub fn remove(path: &Path) -> io::Result<()> {
    ignore_missing(fs::remove_file(path))
}

/// Whether `path` still names the open file, which may have been replaced by another copy.
pub fn is_same_file(file: &File, path: &Path) -> bool {
    let (Ok(open), Ok(named)) = (file.metadata(), path.metadata()) else { return false };
    (open.dev(), open.ino()) == (named.dev(), named.ino())
}

fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// Computes the length and the SHA-256 by which the log identifies a file.
#[derive(Clone, Debug, Default)]
pub struct ContentHasher {
    length: u64,
    sha256: Sha256,
}

impl ContentHasher {
    /// Adds the next bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        self.length += bytes.len() as u64;
        self.sha256.update(bytes);
    }

    /// The number of bytes so far.
    pub fn length(&self) -> u64 {
        self.length
    }

    /// The length and the digest of the bytes so far.
    pub fn content(&self) -> Content {
        Content { length: self.length, digest: Digest(self.sha256.clone().finalize().into()) }
    }
}

/// A file that is being written, and hashed on the way.
#[derive(Debug)]
pub struct NewFile {
    file: File,
    path: PathBuf,
    /// Opened in advance, so that a complete file is never lost for lack of a descriptor.
    folder: File,
    hasher: ContentHasher,
    is_removed_on_drop: bool,
}

impl NewFile {
    /// Begins a temporary file. Dropping it leaves nothing on the disk.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn create(folder: &Folder) -> io::Result<NewFile> {
        let opened = folder.open_for_write()?;
        let (file, path) = folder.create_temporary()?.keep()?;
        Ok(NewFile { file, path, folder: opened, hasher: ContentHasher::default(), is_removed_on_drop: true })
    }

    /// Begins or continues the partial file `name`, which outlives its writer and the process. The bytes that it has are cut
    /// to `max_length`, and passed to `replay`. A crash may have damaged them, which only the final digest shows.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn resume(
        folder: &Folder,
        name: &str,
        max_length: u64,
        mut replay: impl FnMut(&[u8]),
    ) -> io::Result<NewFile> {
        let path = folder.path.join(name);
        let folder = folder.open_for_write()?;
        let mut file = File::options().read(true).write(true).create(true).truncate(false).open(&path)?;
        if file.metadata()?.len() > max_length {
            file.set_len(max_length)?;
        }
        let mut hasher = ContentHasher::default();
        let mut buffer = vec![0; READ_BYTES];
        loop {
            let count = file.read(&mut buffer)?;
            if count == 0 {
                return Ok(NewFile { file, path, folder, hasher, is_removed_on_drop: false });
            }
            hasher.update(&buffer[..count]);
            replay(&buffer[..count]);
        }
    }

    /// Where the file is until it is committed.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The hash of the bytes so far.
    pub fn hasher(&self) -> &ContentHasher {
        &self.hasher
    }

    /// Appends bytes.
    ///
    /// # Errors
    /// If the disk fails. The file must be dropped then, and cannot be resumed: after a failed sync, the kernel treats its
    /// pages as written, so the file would later seem durable.
    pub fn push(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.write(bytes).inspect_err(|_| self.is_removed_on_drop = true)
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        let syncs = self.hasher.length / SYNC_BYTES;
        self.file.write_all(bytes)?;
        self.hasher.update(bytes);
        if self.hasher.length / SYNC_BYTES > syncs {
            self.file.sync_data()?;
        }
        Ok(())
    }

    /// Makes the file durable as `name`, in the place of any other copy: syncs it, renames it, and syncs the folder.
    ///
    /// # Errors
    /// If the disk fails. The folder has no new name then.
    pub fn commit(mut self, name: &str) -> io::Result<()> {
        self.is_removed_on_drop = true;
        self.file.sync_all()?;
        let target = self.path.with_file_name(name);
        let is_replacement = target.exists();
        fs::rename(&self.path, &target)?;
        self.is_removed_on_drop = false;
        self.folder.sync_all().inspect_err(|_| {
            // A name that a crash could still remove must not be taken for durable. A replacement stays: a crash would
            // only bring back the previous copy.
            if !is_replacement && is_same_file(&self.file, &target) {
                drop(fs::remove_file(&target));
            }
        })
    }

    /// Removes the file, even if it could be resumed.
    pub fn discard(mut self) {
        self.is_removed_on_drop = true;
    }
}

impl Drop for NewFile {
    fn drop(&mut self) {
        if self.is_removed_on_drop {
            // If this fails, the next start or garbage collection removes the file.
            drop(fs::remove_file(&self.path));
        }
    }
}

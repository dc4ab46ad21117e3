//! History files in the [store](crate::store) of a data directory.
//!
//! An evicted file keeps its name, and has only its tables. So one rename evicts or recalls it, and its length says which it is.

use crate::history::error::Error;
use crate::store::{ContentHasher, Folder, FolderEntry, NewFile};
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use synod_log::Digest;
use synod_log::history::{Content, FileKey, HistoryFile, Layout, LocalCopy};
use tempfile::NamedTempFile;

/// The folder of the files in a data directory.
pub const FOLDER: &str = "history";
const READ_BYTES: u64 = 1 << 20;

/// The path of the file with this digest.
pub fn path(data_dir: &Path, digest: &Digest) -> PathBuf {
    data_dir.join(FOLDER).join(hex::encode(digest.0))
}

fn tables_of(file: &HistoryFile) -> Content {
    Content { length: file.length.saturating_sub(file.layout.data_bytes), digest: file.layout.tables }
}

/// What a copy of this length has of the file, if it is intact.
pub fn copy_of(file: &HistoryFile, length: u64) -> LocalCopy {
    match length {
        _ if length == file.length => LocalCopy::Whole,
        _ if length == tables_of(file).length => LocalCopy::Tables,
        _ => LocalCopy::Missing,
    }
}

/// The folder of the history files in a data directory.
pub fn folder(data_dir: &Path) -> Folder {
    Folder::new(data_dir, FOLDER)
}

/// Whether a copy with this content is the intact file or its intact tables.
pub fn is_intact(file: &HistoryFile, content: Content) -> bool {
    content == file.content() || content == tables_of(file)
}

/// The files of a data directory, by their names and lengths.
///
/// # Errors
/// If the folder cannot be read.
pub fn list(data_dir: &Path) -> io::Result<Vec<Content>> {
    let content = |entry: FolderEntry| {
        let digest = Digest(hex::decode(entry.name).ok()?.try_into().ok()?);
        Some(Content { length: entry.length, digest })
    };
    Ok(folder(data_dir).list()?.into_iter().filter_map(content).collect())
}

/// Creates a scratch file that is removed when it is dropped.
pub(crate) fn create_unfinished(data_dir: &Path) -> Result<NamedTempFile, Error> {
    let folder = folder(data_dir);
    folder.create_temporary().map_err(|error| Error::io(folder.path(), error))
}

fn check(hasher: &ContentHasher, expected: &HistoryFile, path: &Path) -> Result<(), Error> {
    match is_intact(expected, hasher.content()) {
        true => Ok(()),
        false => Err(Error::damaged(path, "its length or SHA-256 differs from the manifest")),
    }
}

/// A new file. Dropping it leaves nothing on the disk.
#[derive(Debug)]
pub struct Import {
    data_dir: PathBuf,
    file: NewFile,
    /// Of the tables alone, once a writer has reached them.
    tables: Option<ContentHasher>,
}

impl Import {
    /// Begins a file, and creates the folder if necessary.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn create(data_dir: &Path) -> Result<Import, Error> {
        let folder = folder(data_dir);
        let file = NewFile::create(&folder).map_err(|error| Error::io(folder.path(), error))?;
        Ok(Import { data_dir: data_dir.to_owned(), file, tables: None })
    }

    /// The number of bytes so far.
    pub fn length(&self) -> u64 {
        self.file.hasher().length()
    }

    /// Appends bytes.
    ///
    /// # Errors
    /// If the disk fails; the import must be dropped then.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.write_all(bytes).map_err(|error| Error::io(self.file.path(), error))
    }

    /// Makes the file durable under its name, in the place of any other copy.
    ///
    /// # Errors
    /// [`Error::Damaged`] if the bytes are neither `expected` nor its tables; or if the disk fails.
    pub fn finish(self, expected: &HistoryFile) -> Result<(), Error> {
        check(self.file.hasher(), expected, &path(&self.data_dir, &expected.digest))?;
        self.persist(&expected.digest)
    }

    pub(crate) fn begin_tables(&mut self) {
        self.tables = Some(ContentHasher::default());
    }

    /// As [`Import::finish`], for a file that no manifest lists yet.
    pub(crate) fn finish_new(mut self) -> Result<(Content, Layout), Error> {
        let (content, tables) =
            (self.file.hasher().content(), self.tables.take().unwrap_or_default().content());
        let mut key = self.file.hasher().clone();
        key.update(b"synod history key");
        let key = FileKey(key.content().digest.0);
        self.persist(&content.digest)?;
        Ok((content, Layout { data_bytes: content.length - tables.length, tables: tables.digest, key }))
    }

    fn persist(self, digest: &Digest) -> Result<(), Error> {
        let path = path(&self.data_dir, digest);
        self.file.commit(&hex::encode(digest.0)).map_err(|error| Error::io(&path, error))
    }
}

impl Write for Import {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.push(bytes)?;
        self.tables.iter_mut().for_each(|tables| tables.update(bytes));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Reads a file, whole or evicted, in chunks, and compares it with its digest at the end.
#[derive(Debug)]
struct Verifier {
    path: PathBuf,
    file: File,
    expected: HistoryFile,
    hasher: ContentHasher,
}

impl Verifier {
    fn open(data_dir: &Path, expected: &HistoryFile) -> Result<Verifier, Error> {
        let path = path(data_dir, &expected.digest);
        let file = File::open(&path).map_err(|error| Error::of_read(&path, error))?;
        Ok(Verifier { path, file, expected: expected.clone(), hasher: ContentHasher::default() })
    }

    fn copy_to(mut self, data_dir: &Path) -> Result<(), Error> {
        let mut import = Import::create(data_dir)?;
        while let Some(chunk) = self.next_chunk()? {
            import.push(&chunk)?;
        }
        import.finish(&self.expected)
    }

    /// The next MiB; `None` at the end of an intact file.
    fn next_chunk(&mut self) -> Result<Option<Vec<u8>>, Error> {
        let mut chunk = Vec::with_capacity(READ_BYTES.min(self.expected.length) as usize);
        (&self.file)
            .take(READ_BYTES)
            .read_to_end(&mut chunk)
            .map_err(|error| Error::of_read(&self.path, error))?;
        self.hasher.update(&chunk);
        if chunk.is_empty() {
            check(&self.hasher, &self.expected, &self.path).map(|()| None)
        } else {
            Ok(Some(chunk))
        }
    }
}

/// Compares a whole file with its digest.
///
/// # Errors
/// If it is missing, unreadable, damaged or evicted.
pub fn verify(data_dir: &Path, file: &HistoryFile) -> Result<(), Error> {
    match verify_any(data_dir, file)? {
        LocalCopy::Whole => Ok(()),
        _ => Err(Error::Evicted { file: path(data_dir, &file.digest) }),
    }
}

/// Compares a whole or evicted file with its digest, and returns which it is.
///
/// # Errors
/// If it is missing, unreadable or damaged.
pub fn verify_any(data_dir: &Path, file: &HistoryFile) -> Result<LocalCopy, Error> {
    let mut verifier = Verifier::open(data_dir, file)?;
    while verifier.next_chunk()?.is_some() {}
    Ok(copy_of(file, verifier.hasher.length()))
}

/// Copies a whole or evicted file from one data directory to another.
///
/// # Errors
/// If it is missing, unreadable or damaged, or cannot be written.
pub fn copy(from: &Path, to: &Path, file: &HistoryFile) -> Result<(), Error> {
    Verifier::open(from, file)?.copy_to(to)
}

/// Replaces a file by its tables, atomically. Until then they take their space twice.
///
/// # Errors
/// If they are missing, unreadable or damaged, or cannot be written.
pub fn evict(data_dir: &Path, file: &HistoryFile) -> Result<(), Error> {
    let mut verifier = Verifier::open(data_dir, file)?;
    let start = SeekFrom::End(0_i64.saturating_sub_unsigned(tables_of(file).length));
    verifier.file.seek(start).map_err(|error| Error::of_read(&verifier.path, error))?;
    verifier.copy_to(data_dir)
}

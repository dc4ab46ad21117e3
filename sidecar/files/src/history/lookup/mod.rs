//! The file index, which says which history files may have a term (docs: design/storage.md, "The file index").
//!
//! It is derived, and may be incomplete at any time. A reader searches the files that it lacks.

mod file_compactor;
mod file_index;
mod file_run;

pub use file_compactor::FileCompactor;
pub use file_index::{FileIndex, FileSource, RunCheck};
pub(crate) use file_run::{FileTerm, Header};

use crate::history::block::{BlockWriter, WriteCheck};
use crate::history::error::Error;
use std::fs::{self, File};
use std::io::{self, BufWriter};
use std::path::Path;
use tempfile::TempPath;

/// The folder of the file index in a data directory.
pub const LOOKUP_FOLDER: &str = "lookup";
const BUFFER_BYTES: usize = 64 << 10;

/// Creates a file with a new name in `folder`. It is removed when the path is dropped.
pub(crate) fn create_run(
    folder: &Path,
    prefix: &str,
    check: WriteCheck,
) -> Result<(BlockWriter<BufWriter<File>>, TempPath), Error> {
    let create = || {
        // Not its parents: the data directory may have been removed.
        match fs::create_dir(folder) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
        tempfile::Builder::new().prefix(prefix).rand_bytes(16).make_in(folder, |path| File::create_new(path))
    };
    let (file, path) = create().map_err(|error| Error::io(folder, error))?.into_parts();
    Ok((BlockWriter::new(BufWriter::with_capacity(BUFFER_BYTES, file), folder, check)?, path))
}

fn remove_run(path: &Path) -> Result<(), Error> {
    crate::store::remove(path).map_err(|error| Error::io(path, error))
}

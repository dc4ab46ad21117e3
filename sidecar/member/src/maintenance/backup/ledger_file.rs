//! The erasure ledger that a restored log has inherited. The restored member keeps it in a file, because the new log may get
//! its backup only later.

use bytes::Bytes;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use synod_archive::Ledger;
use synod_log::ClusterId;

const FOLDER: &str = "erasures";

fn path(data_dir: &Path, cluster: ClusterId) -> PathBuf {
    data_dir.join(FOLDER).join(cluster.to_string())
}

/// Stores the ledger durably. The log of `cluster` must not exist yet, so that nobody reads a partial file.
pub(super) fn write(data_dir: &Path, cluster: ClusterId, ledger: &Ledger) -> io::Result<()> {
    fs::create_dir_all(data_dir.join(FOLDER))?;
    let mut file = File::create(path(data_dir, cluster))?;
    file.write_all(&ledger.encode())?;
    file.sync_all()?;
    File::open(data_dir.join(FOLDER))?.sync_all()?;
    File::open(data_dir)?.sync_all()
}

/// Reads and checks the encoded ledger; `None` if this member has not restored that log.
pub(super) fn read(data_dir: &Path, cluster: ClusterId) -> io::Result<Option<Bytes>> {
    let encoded = match fs::read(path(data_dir, cluster)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => Bytes::from(read?),
    };
    Ledger::decode(encoded.clone()).map_err(io::Error::other)?;
    Ok(Some(encoded))
}

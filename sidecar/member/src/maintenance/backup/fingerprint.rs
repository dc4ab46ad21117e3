//! Tells a volume from its copies (docs: reference/backup.md, "Cloned volumes"). Nothing that is stored on the volume can do that.

use super::state::Job;
use sha2::{Digest, Sha256};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::UNIX_EPOCH;
use std::{fs, io};
use synod_archive::{Error, Result};
use synod_log::MemberId;
use synod_net::runtime::blocking::run_blocking;

/// This member, and the fingerprint of its volume.
pub(super) async fn own_volume(job: &Job) -> Result<(MemberId, u64)> {
    let description = match job.config.owner.clone() {
        Some(owner) => owner,
        None => {
            let dir = job.state.data_dir();
            run_blocking(move || describe_place(&dir)).await.map_err(Error::local)?
        }
    };
    let fingerprint = Sha256::digest(description).first_chunk().copied().map_or(0, u64::from_be_bytes);
    let member = job.state.shared().identity().borrow().member;
    Ok((member, fingerprint))
}

/// A copy of the files has another inode and time of creation. A snapshot of the device keeps those, but is mounted at another path or
/// on another machine. The host name and the device number are left out, because they can change at a restart.
fn describe_place(data_dir: &Path) -> io::Result<String> {
    let (path, metadata) = (data_dir.canonicalize()?, data_dir.metadata()?);
    let created =
        metadata.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok()).unwrap_or_default();
    let machine = fs::read_to_string("/etc/machine-id").unwrap_or_default();
    Ok(format!("{} {} {} {}", machine.trim(), metadata.ino(), created.as_nanos(), path.display()))
}

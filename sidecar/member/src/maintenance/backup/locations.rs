//! The locations of a log's backup, as its volume remembers them: the current one, and the former ones that were not yet told
//! of the move. The settings may change while no member runs. A location has the paths of credentials, but not their content.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use synod_archive::Location;
use synod_log::ClusterId;

const FOLDER: &str = "backups";

fn path(data_dir: &Path, cluster: ClusterId, location: &Location) -> PathBuf {
    data_dir.join(FOLDER).join(format!("{:016x}", location.destination(cluster)))
}

/// Stores a location durably. Does blocking I/O, as do the other functions.
pub(super) fn remember(data_dir: &Path, cluster: ClusterId, location: &Location) -> io::Result<()> {
    let folder = data_dir.join(FOLDER);
    fs::create_dir_all(&folder)?;
    let partial = folder.join("partial");
    let mut file = File::create(&partial)?;
    file.write_all(&serde_json::to_vec(location)?)?;
    file.sync_all()?;
    fs::rename(partial, path(data_dir, cluster, location))?;
    File::open(folder)?.sync_all()?;
    File::open(data_dir)?.sync_all()
}

/// Removes a location. If that fails, its archive is told again, which is harmless.
pub(super) fn forget(data_dir: &Path, cluster: ClusterId, location: &Location) {
    drop(fs::remove_file(path(data_dir, cluster, location)));
}

/// The locations of the backup of `cluster` that can be read from a data directory.
pub fn remembered_locations(data_dir: &Path, cluster: ClusterId) -> Vec<Location> {
    let read = |file: PathBuf| {
        let location = serde_json::from_slice(&fs::read(&file).ok()?).ok()?;
        // The name is a hash of the location and the log, so it tells damage and the files of a former log.
        (file == path(data_dir, cluster, &location)).then_some(location)
    };
    let Ok(files) = fs::read_dir(data_dir.join(FOLDER)) else { return Vec::new() };
    files.flatten().filter_map(|file| read(file.path())).collect()
}

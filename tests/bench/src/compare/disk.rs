//! Speed of the disk that all systems use.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Instant;

/// Number of measured writes.
const WRITES: usize = 200;
const BLOCK: usize = 4_096;

/// The median duration of one small durable write into a preallocated file, in milliseconds.
pub(crate) fn durable_write(within: Option<&Path>) -> anyhow::Result<f64> {
    let folder = crate::cluster::temp_dir(within)?;
    let file = File::create(folder.path().join("file"))?;
    let block = [1; BLOCK];
    for at in 0..WRITES {
        file.write_all_at(&[0; BLOCK], (at * BLOCK) as u64)?;
    }
    file.sync_all()?;
    let mut times = Vec::new();
    for at in 0..WRITES {
        let began = Instant::now();
        file.write_all_at(&block, (at * BLOCK) as u64)?;
        file.sync_data()?;
        times.push(began.elapsed());
    }
    times.sort_unstable();
    Ok(times[WRITES / 2].as_secs_f64() * 1_000.0)
}

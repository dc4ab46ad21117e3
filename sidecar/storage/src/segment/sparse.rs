//! Omits the padding of large pages from writes.
//!
//! redb rounds the page of a large value up to a power of two, and writes all of it: 2 MiB for an entry of 1 MiB. Where the file
//! has grown and was never written, it reads as zeros already, so the zeros at the end of such a page are not written.

use crate::files::RandomAccessFile;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;

/// Granularity of the omitted part, in bytes.
const BLOCK_BYTES: usize = 4 << 10;
/// The least that is omitted, in bytes: smaller holes would only fragment the file.
const MIN_PADDING_BYTES: usize = 64 << 10;

/// A file with the same contents as if every write had been complete.
#[derive(Debug)]
pub(super) struct SparseFile {
    inner: Box<dyn RandomAccessFile>,
    holes: Mutex<Holes>,
}

/// Disjoint ranges that were added to the file since it was opened and never written: their ends by their starts.
#[derive(Debug, Default)]
struct Holes(BTreeMap<u64, u64>);

impl Holes {
    fn contains(&self, start: u64, end: u64) -> bool {
        self.0.range(..=start).next_back().is_some_and(|(_, hole_end)| end <= *hole_end)
    }

    fn remove(&mut self, start: u64, end: u64) {
        while let Some((&from, &to)) = self.0.range(..end).next_back().filter(|(_, to)| **to > start) {
            self.0.remove(&from);
            let rests = [(from, start), (end, to)];
            self.0.extend(rests.into_iter().filter(|(from, to)| from + MIN_PADDING_BYTES as u64 <= *to));
        }
    }
}

impl SparseFile {
    pub(super) fn wrap(inner: Box<dyn RandomAccessFile>) -> Box<dyn RandomAccessFile> {
        Box::new(SparseFile { inner, holes: Mutex::default() })
    }
}

/// Number of bytes in the whole blocks of zeros at the end of `data`.
fn padding(data: &[u8]) -> usize {
    data.rchunks_exact(BLOCK_BYTES).take_while(|block| **block == [0; BLOCK_BYTES]).count() * BLOCK_BYTES
}

impl RandomAccessFile for SparseFile {
    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.inner.read(offset, out)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let mut holes = self.holes.lock();
        let before = self.inner.len()?;
        holes.remove(len, i64::MAX as u64);
        self.inner.set_len(len)?;
        if len > before {
            holes.0.insert(before, len);
        }
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        self.inner.sync_data()
    }

    fn write(&self, offset: u64, mut data: &[u8]) -> io::Result<()> {
        let mut holes = self.holes.lock();
        let end = offset + data.len() as u64;
        let zeros = if data.len() > MIN_PADDING_BYTES { padding(data) } else { 0 };
        if zeros >= MIN_PADDING_BYTES && holes.contains(end - zeros as u64, end) {
            data = &data[..data.len() - zeros];
        }
        // Before the write, since one that fails may have changed a part.
        holes.remove(offset, offset + data.len() as u64);
        self.inner.write(offset, data)
    }

    fn close(&self) -> io::Result<()> {
        self.inner.close()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::files::FileBackend;
    use xxhash_rust::xxh3::xxh3_64;

    fn contents(file: &dyn RandomAccessFile) -> Vec<u8> {
        let mut bytes = vec![0; file.len().unwrap() as usize];
        file.read(0, &mut bytes).unwrap();
        bytes
    }

    #[test]
    fn contents_equal_those_of_complete_writes() {
        const UNIT: u64 = 32 << 10;
        let mut omitted = 0;
        for seed in 0..40 {
            let mut draws = (seed << 32..).map(|number: u64| xxh3_64(&number.to_le_bytes()));
            let mut below = |bound: u64| draws.next().unwrap() % bound;
            let file = SparseFile {
                inner: Box::new(FileBackend(tempfile::tempfile().unwrap())),
                holes: Mutex::default(),
            };
            let model = FileBackend(tempfile::tempfile().unwrap());
            let mut units = 0;
            for step in 1..=30 {
                if units == 0 || below(4) == 0 {
                    units = 1 + below(24);
                    file.set_len(units * UNIT).and(model.set_len(units * UNIT)).unwrap();
                }
                let at = below(units);
                let mut data = vec![0; ((1 + below((units - at).min(8))) * UNIT) as usize];
                let used = below(data.len() as u64) as usize;
                data[..used].fill(step);
                file.write(at * UNIT, &data).and(model.write(at * UNIT, &data)).unwrap();
                assert!(contents(&file) == contents(&model), "seed {seed}, step {step}");
                let end = at * UNIT + data.len() as u64;
                omitted += u32::from(file.holes.lock().contains(end - 1, end));
            }
        }
        assert!(omitted > 20, "only {omitted} writes were shortened");
    }
}

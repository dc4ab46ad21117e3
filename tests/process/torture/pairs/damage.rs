//! The files of a data directory, and the damage that is done to one of them.

use std::fs;
use std::path::{Path, PathBuf};

const BLOCK: usize = 4_096;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Damage {
    Truncate,
    Zero,
    FlipHead,
    FlipMiddle,
    FlipLast,
    Delete,
    /// The file as it was before the last acknowledged appends.
    RecentCopy,
    /// The file as it was before the member's last start.
    OldCopy,
}

/// The contents of one file at three times. A file that did not exist yet is `None`.
pub(super) struct Versions {
    pub(super) old: Option<Vec<u8>>,
    pub(super) recent: Option<Vec<u8>>,
    pub(super) current: Vec<u8>,
}

impl Damage {
    pub(super) const ALL: [Damage; 8] = [
        Damage::Truncate,
        Damage::Zero,
        Damage::FlipHead,
        Damage::FlipMiddle,
        Damage::FlipLast,
        Damage::Delete,
        Damage::RecentCopy,
        Damage::OldCopy,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Damage::Truncate => "truncate",
            Damage::Zero => "zero",
            Damage::FlipHead => "flip-head",
            Damage::FlipMiddle => "flip-middle",
            Damage::FlipLast => "flip-last",
            Damage::Delete => "delete",
            Damage::RecentCopy => "recent-copy",
            Damage::OldCopy => "old-copy",
        }
    }

    /// Returns the contents of the damaged file; `None` if it is deleted.
    pub(super) fn apply(self, file: &Versions) -> Option<Vec<u8>> {
        let flip = |at: usize| {
            let mut bytes = file.current.clone();
            if let Some(byte) = bytes.get_mut(at) {
                *byte ^= 1;
            }
            Some(bytes)
        };
        match self {
            Damage::Truncate => Some(Vec::new()),
            Damage::Zero => Some(vec![0; file.current.len()]),
            Damage::FlipHead => flip(9),
            Damage::FlipMiddle => flip(file.middle_and_last().0),
            Damage::FlipLast => flip(file.middle_and_last().1),
            Damage::Delete => None,
            Damage::RecentCopy => file.recent.clone(),
            Damage::OldCopy => file.old.clone(),
        }
    }
}

impl Versions {
    /// The offsets of the WAL records that were written since the last start, oldest first.
    pub(super) fn records(&self) -> Vec<usize> {
        let old = self.old.as_deref().unwrap_or_default();
        let is_new = |&(_, at): &(u64, usize)| self.current.get(at..at + BLOCK) != old.get(at..at + BLOCK);
        let mut records: Vec<_> = synod_sim::wal::find_records(&self.current).filter(is_new).collect();
        records.sort_unstable();
        records.into_iter().map(|(_, at)| at).collect()
    }

    /// Two offsets that hold data, since most of a preallocated file is unused: in the middle and the last WAL
    /// record, or else the middle and the last byte that is not zero in the middle and the last used block.
    fn middle_and_last(&self) -> (usize, usize) {
        let records = self.records();
        if let Some(last) = records.last() {
            return (records[records.len() / 2] + 100, last + 100);
        }
        let blocks = self.current.chunks(BLOCK).enumerate();
        let used: Vec<_> = blocks.filter(|(_, block)| **block != [0; BLOCK][..block.len()]).collect();
        let data = |(number, block): (usize, &[u8])| -> Vec<usize> {
            (0..block.len()).filter(|at| block[*at] != 0).map(|at| number * BLOCK + at).collect()
        };
        let Some(last) = used.last() else {
            return (self.current.len() / 2, self.current.len().saturating_sub(1));
        };
        let (middle, last) = (data(used[used.len() / 2]), data(*last));
        (middle[middle.len() / 2], last[last.len() - 1])
    }
}

/// Returns the regular files below `dir`, relative to it and sorted.
pub(super) fn files(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
        let (kind, name) = (entry.file_type().unwrap(), PathBuf::from(entry.file_name()));
        if kind.is_dir() {
            found.extend(files(&entry.path()).into_iter().map(|file| name.join(file)));
        } else if kind.is_file() {
            found.push(name);
        }
    }
    found.sort();
    found
}

pub(super) fn copy_dir(from: &Path, to: &Path) {
    for file in files(from) {
        fs::create_dir_all(to.join(&file).parent().unwrap()).unwrap();
        fs::copy(from.join(&file), to.join(&file)).unwrap();
    }
}

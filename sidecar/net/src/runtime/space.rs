//! Measures the free space on the disk (docs: reference/reliability.md, fault 11). The core decides what follows from it: see
//! [`synod_paxos::space`].
//!
//! A part of the reserve is a file, the ballast. If something else has filled the volume to the last byte,
//! the member removes it, so that a start, reads and a trim still work. If that is used up too, the member waits for
//! space before it starts.

use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use rustix::io::Errno;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::OpenOptions;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use synod_paxos::MemberId;
pub use synod_paxos::space::{DiskFull, SpaceLevel};
use synod_paxos::space::{LOW, Volume};
use synod_storage::inodes;

/// The default reserve in bytes, on all but small disks: 64 MiB.
const DISK_RESERVE: u64 = 64 << 20;
/// On a small disk the default reserve is its size divided by this.
const RESERVE_DIVISOR: u64 = 4;
/// The smallest default reserve in bytes: it holds what peers send between two checks.
const MIN_RESERVE: u64 = 16 << 20;
/// The size of the ballast file is the reserve divided by this.
const BALLAST_DIVISOR: u64 = 4;
/// Free bytes that a member needs to start.
const MIN_FREE_TO_START: u64 = 1 << 20;
/// Free inodes below which a warning is logged.
const LOW_INODE_THRESHOLD: u64 = 16;
/// Workers get free space of one part in this many of the backlog that holds back retention.
const BACKLOG_DIVISOR: u64 = 8;
/// A seal or a rewrite leaves one part in this many of the reserve.
const TASK_FLOOR_DIVISOR: u64 = 4;
/// Shortest interval between warnings about low space. Each seal takes space and frees it, so the bound is crossed often.
const WARNING_INTERVAL: Duration = Duration::from_secs(600);
/// Name of the ballast file in the data directory.
const BALLAST_FILE: &str = "reserve";

#[derive(Debug)]
struct Inner {
    dir: PathBuf,
    reserve: u64,
    free: AtomicU64,
    total: AtomicU64,
    space_level: AtomicU8,
    /// Which disks besides this one block appends: 0 none, 1 the leader's, 2 those of too many voters.
    others: AtomicU8,
    /// Bytes above the reserve that are kept for working off a backlog.
    for_workers: AtomicU64,
    /// Bytes above the reserve that are kept for a seal or a rewrite.
    for_history: AtomicU64,
    /// The limit of appends while seals are behind, in bytes per second; 0 if there is none.
    append_rate: AtomicU64,
    times_with_room: AtomicU64,
    /// When the warning about low space was last logged.
    warned_at: Mutex<Option<Instant>>,
    /// Whether the shortage of inodes was already logged.
    few_inodes: AtomicBool,
    /// Whether the disk is full at each peer that ever reported so.
    peers: Mutex<BTreeMap<MemberId, bool>>,
}

/// The free space on this disk and on the peers', as far as it is known. Clones share the state.
#[derive(Clone, Debug)]
pub struct Space(Arc<Inner>);

impl Space {
    /// For the disk of `dir`, with `reserve` bytes kept free for operations that must continue when it is full.
    pub fn new(dir: &Path, reserve: u64) -> Space {
        Space(Arc::new(Inner {
            dir: dir.to_owned(),
            reserve,
            free: AtomicU64::new(u64::MAX),
            total: AtomicU64::new(0),
            space_level: AtomicU8::new(SpaceLevel::Plenty as u8),
            others: AtomicU8::new(0),
            for_workers: AtomicU64::new(0),
            for_history: AtomicU64::new(0),
            append_rate: AtomicU64::new(0),
            times_with_room: AtomicU64::new(0),
            warned_at: Mutex::default(),
            few_inodes: AtomicBool::new(false),
            peers: Mutex::default(),
        }))
    }

    /// The data directory.
    pub fn dir(&self) -> &Path {
        &self.0.dir
    }

    /// The level at the last check.
    pub fn level(&self) -> SpaceLevel {
        SpaceLevel::ALL
            [usize::from(self.0.space_level.load(Ordering::Relaxed)).min(SpaceLevel::ALL.len() - 1)]
    }

    /// Free bytes at the last check.
    pub fn free(&self) -> u64 {
        self.0.free.load(Ordering::Relaxed)
    }

    /// Free bytes and the size of the file system at the last check; 0 if there was none.
    pub fn bytes(&self) -> (u64, u64) {
        (self.free(), self.0.total.load(Ordering::Relaxed))
    }

    /// Free bytes below which appends are rejected.
    pub fn reserve(&self) -> u64 {
        self.0.reserve
    }

    /// Free bytes above the reserve and the space for history.
    pub fn headroom(&self) -> u64 {
        self.free().saturating_sub(self.0.reserve).saturating_sub(self.0.for_history.load(Ordering::Relaxed))
    }

    /// Records the bytes that a seal or a rewrite may need, and the rate of appends with which seals keep up. These tasks
    /// free a full disk, so appends must leave them what does not fit into the first half of the reserve.
    pub fn note_history(&self, task_bytes: u64, append_rate: Option<u64>) {
        self.0.for_history.store(task_bytes.saturating_sub(self.0.reserve / 2), Ordering::Relaxed);
        self.0.append_rate.store(append_rate.unwrap_or(0), Ordering::Relaxed);
    }

    /// The limit of appends while seals are behind, in bytes per second.
    pub fn append_rate(&self) -> Option<u64> {
        Some(self.0.append_rate.load(Ordering::Relaxed)).filter(|rate| *rate > 0)
    }

    /// The reserve, unless that is more than the default: one may be configured that is larger than the disk.
    pub fn bounded_reserve(&self) -> u64 {
        self.0.reserve.min(reserve_for_size(self.bytes().1))
    }

    /// Whether a seal or a rewrite may write more. Blocks.
    pub fn has_room_for_task(&self) -> bool {
        let floor = (self.bounded_reserve() / TASK_FLOOR_DIVISOR).max(MIN_FREE_TO_START);
        free_bytes(self.dir()).is_none_or(|free| free >= floor)
    }

    /// Whether half of the reserve is left after a file of this length. Blocks.
    pub fn has_room_to_fetch(&self, length: u64) -> bool {
        let floor = (self.bounded_reserve() / 2).max(MIN_FREE_TO_START);
        free_bytes(self.dir()).is_none_or(|free| free.saturating_sub(length) >= floor)
    }

    /// Records how many bytes only unfinished jobs keep from being trimmed. Finishing them writes to the log before it
    /// frees anything, and on a large volume far more than the reserve.
    pub fn note_backlog(&self, bytes: u64) {
        self.0.for_workers.store(bytes / BACKLOG_DIVISOR, Ordering::Relaxed);
    }

    /// Why appends are rejected now; `None` if they are accepted.
    pub fn rejection_reason(&self) -> Option<DiskFull> {
        if self.level() >= SpaceLevel::Full {
            return Some(DiskFull::Own);
        }
        match self.0.others.load(Ordering::Relaxed) {
            0 => (self.headroom() < self.0.for_workers.load(Ordering::Relaxed)).then_some(DiskFull::Backlog),
            1 => Some(DiskFull::Leader),
            _ => Some(DiskFull::Quorum),
        }
    }

    /// Checks the disk, and logs a change of level once.
    pub fn refresh(&self) {
        let Some((free, total)) = bytes(&self.0.dir) else { return };
        self.0.free.store(free, Ordering::Relaxed);
        self.0.total.store(total, Ordering::Relaxed);
        let before = self.level();
        let level = |free| SpaceLevel::of(free, self.0.reserve, before);
        let for_appends = free.saturating_sub(self.0.for_history.load(Ordering::Relaxed));
        let now = level(free).max(level(for_appends).min(SpaceLevel::Full));
        self.0.space_level.store(now as u8, Ordering::Relaxed);
        if now != before {
            log_level_change(before, now, free, &self.0);
        }
        let few = inodes::free_count(&self.0.dir).is_some_and(|left| left < LOW_INODE_THRESHOLD);
        if few != self.0.few_inodes.swap(few, Ordering::Relaxed) && few {
            let dir = self.0.dir.display();
            tracing::warn!(%dir, "few inodes are left on the disk: the log needs two for each of its segments");
        }
    }

    /// Whether the free space is so far from every bound that rare checks are enough.
    pub fn is_far_from_limits(&self) -> bool {
        self.headroom() > self.0.reserve.saturating_mul(4 * LOW - 1)
    }

    /// Records whether a peer reports its disk as full.
    pub fn note_peer_disk(&self, peer: MemberId, full: bool) {
        let mut peers = self.0.peers.lock();
        if full || peers.contains_key(&peer) {
            peers.insert(peer, full);
        }
    }

    /// The peers whose disks are full.
    pub fn full_peers(&self) -> BTreeSet<MemberId> {
        let peers = self.0.peers.lock();
        peers.iter().filter(|(_, full)| **full).map(|(peer, _)| *peer).collect()
    }

    /// The last measurement, for the core.
    pub fn volume(&self) -> Volume {
        let (free, size) = self.bytes();
        Volume { level: self.level(), free, size }
    }

    /// Records the core's decision on whether appends are rejected.
    pub fn note_decision(&self, why: Option<DiskFull>) {
        let others = match why {
            // This disk's own level is newer than the core's copy of it.
            None | Some(DiskFull::Own | DiskFull::Backlog) => 0,
            Some(DiskFull::Leader) => 1,
            Some(DiskFull::Quorum) => 2,
        };
        self.0.others.store(others, Ordering::Relaxed);
        self.0.times_with_room.fetch_add(why.is_none().into(), Ordering::Relaxed);
    }

    /// Counts the checks at which no disk was full, so it is constant during each time at which one is.
    pub fn times_with_room(&self) -> u64 {
        self.0.times_with_room.load(Ordering::Relaxed)
    }

    fn ballast_path_and_size(&self) -> (PathBuf, u64) {
        (self.0.dir.join(BALLAST_FILE), self.0.reserve / BALLAST_DIVISOR)
    }

    /// Whether there is enough free space for a member's first writes. Without a reserve it may always try.
    pub fn is_enough_to_start(&self) -> bool {
        free_bytes(&self.0.dir)
            .is_none_or(|free| free >= (self.ballast_path_and_size().1 / 2).min(MIN_FREE_TO_START))
    }

    /// Removes the ballast file if the disk has less free space than the file takes, or no inode for another
    /// file. Returns whether a file was removed.
    ///
    /// # Errors
    /// If the file cannot be removed.
    pub fn release_ballast(&self) -> io::Result<bool> {
        let (path, size) = self.ballast_path_and_size();
        let has_space = free_bytes(&self.0.dir).is_none_or(|free| free >= size);
        if has_space && inodes::free_count(&self.0.dir) != Some(0) {
            return Ok(false);
        }
        match std::fs::remove_file(&path) {
            Ok(()) => {
                tracing::warn!(bytes = size, "the disk is full: released the ballast file");
                Ok(true)
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Removes the oldest log of a former member of this directory if appends are rejected for lack of space: such
    /// logs are kept only as long as nothing else needs the space. Returns whether one was removed. Blocks.
    ///
    /// # Errors
    /// If the log cannot be removed.
    pub fn remove_former_log(&self) -> io::Result<bool> {
        if self.level() < SpaceLevel::Full {
            return Ok(false);
        }
        let Some(oldest) = synod_storage::former_logs(&self.0.dir)?.into_iter().next() else {
            return Ok(false);
        };
        std::fs::remove_dir_all(&oldest)?;
        tracing::warn!(log = %oldest.display(), "the disk is full: the log of a former member was removed");
        Ok(true)
    }

    /// Creates the ballast file again once there is space for it beside the rest of the reserve. Returns
    /// `false` if the file is missing and could be created later.
    pub fn ensure_ballast(&self) -> bool {
        let (path, size) = self.ballast_path_and_size();
        if size == 0 || path.metadata().is_ok_and(|found| found.len() == size) {
            return true;
        }
        if self.free() < self.0.reserve.saturating_mul(2) {
            return false;
        }
        let made = allocate(&path, size);
        if made.is_err() {
            // A file without allocated space reserves nothing.
            drop(std::fs::remove_file(&path));
        }
        // On a file system that cannot allocate space for a file, free space is the only reserve.
        made.map_or_else(|error| error.kind() == io::ErrorKind::Unsupported, |()| true)
    }
}

/// The reserve for the disk of `dir` if none is given, in bytes: a quarter of the disk, from 16 to 64 MiB. With more, a
/// small disk would accept no append, or have no space for the ballast. The directory need not exist yet.
pub fn default_reserve(dir: &Path) -> u64 {
    let dir = std::path::absolute(dir).unwrap_or_default();
    dir.ancestors().find_map(bytes).map_or(DISK_RESERVE, |(_, size)| reserve_for_size(size))
}

/// The default reserve of a disk of `size` bytes.
pub(crate) fn reserve_for_size(size: u64) -> u64 {
    (size / RESERVE_DIVISOR).clamp(MIN_RESERVE, DISK_RESERVE)
}

/// Free bytes on the disk of `dir`; `None` if the system does not say.
pub fn free_bytes(dir: &Path) -> Option<u64> {
    bytes(dir).map(|(free, _)| free)
}

/// Free bytes on the disk of `dir`, and its size.
fn bytes(dir: &Path) -> Option<(u64, u64)> {
    let space = statvfs(dir).ok()?;
    let bytes = |blocks: u64| blocks.saturating_mul(space.f_frsize);
    Some((bytes(space.f_bavail), bytes(space.f_blocks)))
}

fn allocate(path: &Path, size: u64) -> io::Result<()> {
    let file = OpenOptions::new().write(true).create(true).truncate(true).open(path)?;
    match fallocate(&file, FallocateFlags::empty(), 0, size) {
        Ok(()) => Ok(()),
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => Err(io::ErrorKind::Unsupported.into()),
        Err(error) => Err(error.into()),
    }
}

fn log_level_change(before: SpaceLevel, now: SpaceLevel, free: u64, inner: &Inner) {
    let Inner { dir, reserve, .. } = inner;
    let dir = dir.display();
    match now {
        SpaceLevel::Plenty => tracing::info!(%dir, free, "the disk has space again"),
        SpaceLevel::Low if before < SpaceLevel::Low => {
            let mut warned_at = inner.warned_at.lock();
            if warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
                *warned_at = Some(Instant::now());
                tracing::warn!(%dir, free, reserve, "the disk is getting full: make the volume larger or lower the retention");
            }
        }
        SpaceLevel::Low => tracing::info!(%dir, free, "the disk has space again: appends are accepted"),
        SpaceLevel::Full if before < SpaceLevel::Full => {
            tracing::error!(%dir, free, reserve, "the disk is almost full: appends are rejected");
        }
        SpaceLevel::Full => {
            tracing::info!(%dir, free, "the disk has some space again: entries from peers are accepted")
        }
        SpaceLevel::Spent => tracing::error!(
            %dir, free, reserve, "half of the reserve is used up: entries from peers are stored only if the quorum needs \
                        this member"
        ),
    }
}

/// Number of former members' logs that a volume retains. Two, so that the log from before a recovery survives a renewal
/// of the member that succeeds it.
const MAX_FORMER_LOGS: usize = 2;

/// Removes all logs of former members from a data directory except the newest [`MAX_FORMER_LOGS`]. Blocks.
pub fn prune_former_logs(dir: &Path) -> io::Result<()> {
    for log in synod_storage::former_logs(dir)?.iter().rev().skip(MAX_FORMER_LOGS) {
        std::fs::remove_dir_all(log)?;
        tracing::info!(log = %log.display(), "removed the log of a former member");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_have_hysteresis() {
        let mut space_level = SpaceLevel::Plenty;
        let mut seen = Vec::new();
        for free in [900, 399, 400, 449, 99, 110, 49, 56, 57, 100, 112, 113, 440, 450, 451] {
            let now = SpaceLevel::of(free, 100, space_level);
            if now != space_level {
                seen.push((free, now));
            }
            space_level = now;
        }
        let expected = [
            (399, SpaceLevel::Low),
            (99, SpaceLevel::Full),
            (49, SpaceLevel::Spent),
            (56, SpaceLevel::Full),
            (112, SpaceLevel::Low),
            (450, SpaceLevel::Plenty),
        ];
        assert_eq!(seen, expected);
        assert_eq!(SpaceLevel::of(0, 0, SpaceLevel::Plenty), SpaceLevel::Plenty);
    }

    /// Every volume that a PaxosCluster may ask for takes appends and has a ballast, also if its file system keeps a
    /// fifth for itself.
    #[test]
    fn default_reserve_fits_every_volume() {
        for size in (64..=1_024).map(|mebibytes: u64| (mebibytes << 20) / 5 * 4) {
            let reserve = reserve_for_size(size);
            assert!(size >= 2 * reserve, "no ballast on {size} bytes");
            assert!(
                SpaceLevel::of(size - reserve / BALLAST_DIVISOR, reserve, SpaceLevel::Plenty)
                    < SpaceLevel::Full,
                "{size}"
            );
        }
        assert_eq!(reserve_for_size(10 << 30), DISK_RESERVE);
    }

    #[test]
    fn former_logs_are_removed_when_the_disk_is_full() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["log", "log.00000000000000a1", "log.next.00000000000000a1", "log.txt"] {
            std::fs::create_dir(dir.path().join(name)).unwrap();
        }
        let spacious = Space::new(dir.path(), 0);
        spacious.refresh();
        assert!(!spacious.remove_former_log().unwrap());
        let full = Space::new(dir.path(), u64::MAX);
        full.refresh();
        assert!(full.remove_former_log().unwrap() && !full.remove_former_log().unwrap());
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 3);
    }

    #[test]
    fn only_the_newest_former_logs_are_retained() {
        let dir = tempfile::tempdir().unwrap();
        let names = ["log.00000000000000a1", "log.00000000000000a2", "log.00000000000000a3", "log"];
        names.iter().for_each(|name| std::fs::create_dir(dir.path().join(name)).unwrap());
        prune_former_logs(dir.path()).unwrap();
        assert_eq!(names.map(|name| dir.path().join(name).exists()), [false, true, true, true]);
    }

    #[test]
    fn ballast_exists_only_while_there_is_space() {
        let dir = tempfile::tempdir().unwrap();
        let space = Space::new(dir.path(), 4 << 20);
        let path = dir.path().join(BALLAST_FILE);
        space.refresh();
        assert!(space.ensure_ballast());
        assert_eq!(path.metadata().unwrap().len(), 1 << 20);
        assert!(!space.release_ballast().unwrap() && path.exists());
        let huge = Space::new(dir.path(), u64::MAX);
        huge.refresh();
        assert_eq!((huge.level(), huge.rejection_reason()), (SpaceLevel::Spent, Some(DiskFull::Own)));
        assert!(huge.release_ballast().unwrap() && !path.exists());
        assert!(!huge.ensure_ballast() && !path.exists() && !huge.release_ballast().unwrap());
    }
}

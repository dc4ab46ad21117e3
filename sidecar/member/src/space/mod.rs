//! The space on a member's disk (docs: reference/reliability.md, fault 11).
//!
//! [`Space`] measures what is free, and keeps what the peers have reported about their disks. The core decides from both
//! whether appends are accepted: see [`synod_paxos::space`]. The loop between the two is in `maintenance::space`.
//!
//! | file | content |
//! |---|---|
//! | `ballast` | the file that a member gives up when the volume is full |
//! | `former_logs` | the logs of former members, which are kept only while there is space |
//! | `estimate` | the writes that the last measurement lacks |
//! | `usage` | what the data directory takes, by category |

mod ballast;
mod estimate;
mod former_logs;
mod usage;

pub(crate) use estimate::SpaceEstimate;
pub use former_logs::prune_former_logs;
pub use usage::DiskUsage;

use parking_lot::Mutex;
use rustix::fs::statvfs;
use std::collections::{BTreeMap, BTreeSet};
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
}

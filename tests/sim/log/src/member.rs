//! A simulated member: a disk, and the core while its process runs.

use crate::disk::SimDisk;
use crate::files::Files;
use crate::maintenance::HistoryWorker;
use crate::resolver::ResolverState;
use std::collections::{BTreeSet, VecDeque};
use synod_paxos::messages::ViewId;
use synod_paxos::{Index, Instant, MemberId, Node, Slot, Time};

/// A member's own clock: it counts suspended time, starts at any value, and runs a little fast or slow.
#[derive(Clone, Copy, Debug, Default)]
pub struct Clock {
    /// What it shows at simulated time 0, in nanoseconds.
    pub offset: u64,
    /// How much it runs fast, in parts per million.
    pub drift: i64,
}

impl Clock {
    /// What it shows at simulated time `at`.
    pub fn local_time(&self, at: u64) -> Instant {
        if self.drift == 0 {
            return Instant(self.offset + at);
        }
        let run = i128::from(at) * i128::from(1_000_000 + self.drift) / 1_000_000;
        Instant(self.offset + u64::try_from(run).unwrap_or(0))
    }

    /// What the machine's wall clock shows at simulated time `at`. It differs from the others' by seconds,
    /// and is changed now and then, also backwards.
    pub fn wall_time(&self, at: u64) -> Time {
        let set = (at / 3_000_000_000).wrapping_add(self.offset).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let ahead = (set >> 32) % 4_000_000;
        Time(1_700_000_000_000_000 + at / 1_000 + ahead)
    }

    /// The simulated time at which it shows `local`, or a moment later.
    pub fn simulated_time_at(&self, local: Instant) -> u64 {
        if self.drift == 0 {
            return local.0.saturating_sub(self.offset);
        }
        let run = i128::from(local.0.saturating_sub(self.offset)) * 1_000_000;
        let rate = i128::from(1_000_000 + self.drift);
        u64::try_from((run + rate - 1) / rate).unwrap_or(u64::MAX)
    }
}

/// Records that the core has requested and not received.
#[derive(Clone, Copy, Debug)]
pub struct PendingRead {
    /// The view.
    pub view: ViewId,
    /// The first slot.
    pub from: Slot,
    /// Maximum size of the values, in bytes.
    pub bytes: usize,
}

/// A disk and the process on it, if there is one.
#[derive(Debug)]
pub struct Member {
    /// Its id; a new disk is a new member.
    pub id: MemberId,
    /// The disk, which outlives processes.
    pub disk: SimDisk,
    /// The core, while the process runs.
    pub node: Option<Node>,
    /// The resolver of the process.
    pub(crate) resolver: ResolverState,
    /// The history worker of the process.
    pub(crate) history: HistoryWorker,
    /// The history files on its volume.
    pub(crate) files: Files,
    /// Number of the process; events that were scheduled for an earlier one are dropped.
    pub boot: u64,
    /// The clock of this process.
    pub clock: Clock,
    /// When the next wake-up is scheduled.
    pub wake_at: Option<u64>,
    /// Requested reads of views, oldest first.
    pub reads: VecDeque<PendingRead>,
    /// Whether its volume is destroyed, so that it never returns.
    pub destroyed: bool,
    /// The last index that a subscriber at this member has received, also across restarts.
    pub streamed: Index,
    /// Whether the process has been active since it started.
    pub was_active: bool,
    /// Records above the applied slot that were damaged when the process started.
    pub damaged_at_start: BTreeSet<Slot>,
    /// Whether the disk said at the start that a chosen entry had removed the member.
    pub removed_at_start: bool,
    /// Number of bytes of a snapshot that were fetched before the start.
    pub fetched_at_start: Option<u64>,
}

impl Member {
    /// Returns a member with an empty volume and without a process.
    pub fn new(id: MemberId, disk: SimDisk) -> Member {
        Member {
            id,
            disk,
            node: None,
            resolver: ResolverState::default(),
            history: HistoryWorker::default(),
            files: Files::new(),
            boot: 0,
            clock: Clock::default(),
            wake_at: None,
            reads: VecDeque::new(),
            destroyed: false,
            streamed: Index(0),
            was_active: false,
            damaged_at_start: BTreeSet::new(),
            removed_at_start: false,
            fetched_at_start: None,
        }
    }
}

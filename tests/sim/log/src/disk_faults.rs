//! The faults of a disk: one list for the simulator's disk model and for the tests of the real storage
//! engine, so that a fault added to one must be handled by the other. A sweep that never has one fails
//! (`tests/seeds.rs`). The real storage is tested with each fault by a `match` without a catch-all
//! (`sidecar/member/tests/disk_fault_list.rs`), which does not compile until a new fault has an arm.
//!
//! Numbers are those of the catalogue in docs: reference/reliability.md. Each fault says what a member must survive,
//! and within which bound the simulator keeps it: anything beyond the bound is not survivable by design.

use crate::kinds::kinds;

kinds! {
    /// A fault of a member's disk.
    DiskFault {
        /// 1: the process dies, and unsynced writes are lost. Any prefix of the unfinished writes survives,
        /// in the order in which they were issued, including none or all. No bound: it may happen to all
        /// members at once.
        LostUnsynced = "lost_unsynced",
        /// 1: the current transaction became durable, but the process died before it knew: messages that
        /// waited for it were never sent.
        UnreportedSync = "untold_sync",
        /// 3: a crash tears a write: the current transaction is on disk, but one of its records is damaged,
        /// which its checksum shows. No message that waited for that write was sent.
        TornWrite = "torn_write",
        /// 4: bytes of a stored record change; its checksum shows it. Bound: a slot's record on one member only,
        /// and such members fewer than half of the voters (7 is the case beyond).
        FlippedRecord = "flipped_record",
        /// 4: the bit of a stored record that says whether it is chosen flips; its checksum shows it. Bound: as
        /// FlippedRecord.
        FlippedFlag = "flipped_flag",
        /// 4: a record that the disk knows to be chosen disappears, because the page that refers to it is
        /// damaged. Bound: as FlippedRecord. (No member can survive the loss of a vote without a trace.)
        LostRecord = "lost_record",
        /// 4 to 6: one bit of a file flips, wherever it is: in a record, the data about the member, a page's
        /// header, or the checksums. Bound: files of one member only, which counts as impaired from then on.
        FlippedByte = "flipped_byte",
        /// 6: a record was also written over that of another slot; the checksum covers the slot. Bound: as 4. (A
        /// write that reached no place is LostSync.)
        MisdirectedWrite = "misdirected_write",
        /// 8: a write or sync fails: the process ends, and how much of it is durable is unknown.
        FailedWrite = "failed_write",
        /// 11: the disk is full: the member rejects appends, and writes votes to its reserve.
        Full = "full_disk",
        /// 11: the reserve is also used up: the process ends, and restarts when there is space.
        FullBeyondReserve = "full_disk_beyond_reserve",
        /// 12: every sync is slow.
        Slow = "slow_disk",
        /// 12: one sync hangs for seconds.
        Stalled = "stalled_sync",
        /// 9, 25: syncs are acknowledged but not durable, which a crash reveals. Bound: fewer than half of
        /// the voters, and only if every quorum that can readmit the member includes another one whose own
        /// disk remembers higher counters than the disk then shows: only that can be detected by quarantining.
        LostSync = "lost_sync",
        /// 26: the volume is replaced by an older copy of itself. Bound: as LostSync.
        RestoredCopy = "restored_old_copy",
        /// 3, 4: the last WAL record is flipped, zeroed or cut off while the member is stopped. Bound: fewer than
        /// half of the voters. A write that is torn within a sector has no bound.
        DamagedWal = "damaged_wal",
        /// 25: the volume is lost. Its member never returns; an empty one joins with a new id. Bound: fewer
        /// than half of the voters.
        Wiped = "wiped_volume",
    }
}

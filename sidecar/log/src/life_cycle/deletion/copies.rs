//! The copies of a log outside its members' volumes, and the log that it was restored from (docs: guides/delete.md).
//!
//! A purge cannot clear these copies. They are in the replicated state so that every member's status names them, also while
//! the object store is down.

use crate::life_cycle::holds::ArchiveHold;
use crate::model::limits;
use crate::state_machine::SystemState;
use crate::types::{ClusterId, Index, MemberId, Time};
use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::time::Duration;
use minicbor::{Decode, Encode};

/// The start of 2026, from which [`epoch_steps`] counts.
const FIRST_STEP: Time = Time(1_767_225_600_000_000);
const MICROS_PER_STEP: u64 = 250;
/// Half of the bits that an epoch has for slots, which is reached after 69 years.
const MAX_STEPS: u64 = 1 << 43;

/// An archive or a standby.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct KnownCopy {
    /// Whether it is the volume of a standby.
    #[n(0)]
    pub is_standby: bool,
    /// The URL of the directory of archives in which it was found.
    #[n(1)]
    pub location: String,
    /// It has nothing of what was deleted up to this index.
    #[n(2)]
    pub clean_through: Index,
}

impl KnownCopy {
    /// The name of the copy that stands for the cloned volumes which have forked the archive.
    pub const CLONED_VOLUMES: &str = "cloned-volumes";

    /// An archive that is not known to be clean.
    pub fn archive(location: &str) -> KnownCopy {
        KnownCopy { is_standby: false, location: location.into(), clean_through: Index(0) }
    }
}

/// What a listing of the log's directory of archives has found.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Inventory {
    /// The URL of that directory.
    #[n(0)]
    pub location: String,
    /// The URL of the log's own archive.
    #[n(1)]
    pub own_archive: String,
    /// The newest deletion when the listing began.
    #[n(2)]
    pub through: Index,
    /// How long the archives there keep what the log has removed; `None`: for ever.
    #[n(3)]
    pub keep: Option<Duration>,
    /// The other archives by their URLs, and the standbys by their ids.
    #[n(4)]
    pub copies: BTreeMap<String, KnownCopy>,
}

/// What a restore records at the end of the new log.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct RestoreRecord {
    /// The log that was restored.
    #[n(0)]
    pub source: ClusterId,
    /// The new log.
    #[n(1)]
    pub cluster: ClusterId,
    /// The URL of the directory with the source's archive.
    #[n(2)]
    pub location: String,
    /// Whether the new log runs beside its source, instead of replacing it.
    #[n(3)]
    pub is_copy: bool,
}

/// The copies that a log knows of.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Copies {
    /// The log of which this one is itself a copy. A recovery keeps that role, and a takeover ends it.
    #[n(0)]
    pub copy_of: Option<ClusterId>,
    /// The last inventory.
    #[n(1)]
    pub inventory: Option<Inventory>,
    /// Copies in other directories, which no inventory can check. They stay until an administrator confirms their end.
    #[n(2)]
    pub unreachable: BTreeMap<String, KnownCopy>,
    /// The standbys that were confirmed as destroyed since the last inventory, whose reports are to be deleted.
    #[n(3)]
    pub destroyed_standbys: Vec<String>,
    /// The log time of the first inventory after the last purge, from which the backup's `keep` counts.
    #[n(4)]
    pub purged_at: Duration,
    /// The last deletion of that purge.
    #[n(5)]
    pub purged_through: Index,
    /// The former members whose volumes no longer count.
    #[n(6)]
    destroyed_volumes: Vec<MemberId>,
    /// Whether this log has begun its archive since the last inventory.
    #[n(7)]
    is_archive_unlisted: bool,
    /// By recovery count, what a restore or a recovery has added to the slots in fencing epochs.
    #[n(8)]
    epoch_offsets: BTreeMap<u32, u64>,
}

/// A wall-clock time on the scale of fencing epochs.
fn epoch_steps(time: Time) -> u64 {
    (time.0.saturating_sub(FIRST_STEP.0) / MICROS_PER_STEP).min(MAX_STEPS)
}

impl Copies {
    pub(crate) fn epoch_offset(&self, recoveries: u32) -> u64 {
        self.epoch_offsets.get(&recoveries).copied().unwrap_or(0)
    }

    /// Keeps what the last inventory has found, for a log that may no longer see that directory.
    fn leave_directory(&mut self) {
        if let Some(last) = self.inventory.take() {
            self.unreachable.insert(last.own_archive, KnownCopy::archive(&last.location));
            self.unreachable.extend(last.copies);
        }
    }

    pub(crate) fn record_inventory(&mut self, inventory: Inventory, purged_through: Index, now: Duration) {
        if self.purged_through < purged_through {
            (self.purged_through, self.purged_at) = (purged_through, now);
        }
        self.leave_directory();
        self.unreachable
            .retain(|name, copy| copy.location != inventory.location && !inventory.copies.contains_key(name));
        self.destroyed_standbys.clear();
        self.is_archive_unlisted = false;
        self.inventory = Some(inventory);
    }
}

impl SystemState {
    /// The copies of this log that a purge does not clear.
    pub fn copies(&self) -> &Copies {
        &self.copies
    }

    /// The names of the members that have left, including those of former logs, unless their volumes are known to be destroyed.
    pub fn leftover_volumes(&self) -> BTreeMap<MemberId, String> {
        let current = &self.configurations.latest().members;
        let mut leftover = self.known_members();
        leftover.retain(|id, _| !current.contains_key(id) && !self.copies.destroyed_volumes.contains(id));
        leftover
    }

    fn known_members(&self) -> BTreeMap<MemberId, String> {
        let members = self.configurations.all().iter().flat_map(|configuration| &configuration.members);
        members.map(|(id, member)| (*id, member.name.clone())).collect()
    }

    /// Remembers an archive that the log has left before an inventory recorded its URL.
    pub(crate) fn note_archive_change(&mut self, former: Option<ArchiveHold>) {
        let name = |hold: ArchiveHold| alloc::format!("former-backup-{:016x}", hold.destination);
        if let Some(hold) = former.filter(|_| self.copies.is_archive_unlisted) {
            self.copies.unreachable.insert(name(hold), KnownCopy::archive("unknown"));
        }
        if let Some(hold) = self.archive {
            self.copies.unreachable.remove(&name(hold));
        }
        self.copies.is_archive_unlisted = self.archive.is_some();
    }

    /// Makes the epochs and tokens after the next recovery continue from `time`.
    pub(crate) fn set_epoch_time(&mut self, time: Time) {
        // Two restores of one backup have the same recovery count, so only the time can order their epochs.
        let offset = epoch_steps(time).saturating_sub(self.applied.0);
        inject!(RestoresShareEpochs, offset = 0);
        self.copies.epoch_offsets.insert(self.recoveries.saturating_add(1), offset);
        // The next log inherits the trim hold, and finds the former archive in its own inventory.
        self.copies.is_archive_unlisted = false;
    }

    pub(crate) fn record_restore(&mut self, record: &RestoreRecord) {
        self.copies.copy_of = record.is_copy.then_some(record.source);
        self.copies.leave_directory();
        if record.is_copy {
            // The source lives on, and nobody must be told to destroy its volumes for the sake of a drill.
            self.copies.unreachable.clear();
            self.copies.destroyed_volumes = self.known_members().into_keys().collect();
            return;
        }
        let source_archive = alloc::format!("{}/{}", record.location, record.source);
        if source_archive.len() <= limits::TAG_BYTES {
            self.copies.unreachable.insert(source_archive, KnownCopy::archive(&record.location));
        }
        // A promoted standby is a member now.
        self.copies.unreachable.remove(&record.cluster.to_string());
    }

    /// Forgets a copy. One that still exists in the log's directory comes back with an inventory.
    pub(crate) fn forget_copy(&mut self, name: &str) {
        if let Some(member) = self.leftover_volumes().into_keys().find(|id| id.to_string() == name) {
            let known = self.known_members();
            self.copies.destroyed_volumes.retain(|id| known.contains_key(id));
            self.copies.destroyed_volumes.push(member);
        }
        if self.archive.is_none() {
            self.copies.leave_directory();
        }
        self.copies.unreachable.remove(name);
        let listed = self.copies.inventory.as_mut().and_then(|inventory| inventory.copies.remove(name));
        if listed.is_some_and(|copy| copy.is_standby) {
            self.copies.destroyed_standbys.push(name.into());
        }
    }
}

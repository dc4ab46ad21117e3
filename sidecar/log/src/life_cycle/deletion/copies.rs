//! The copies of a log outside its members' volumes, and the log that it was restored from (docs: guides/delete.md).
//!
//! A purge cannot clear these copies. They are in the replicated state so that every member's status names them, also while
//! the object store is down.

use crate::model::configuration::Configuration;
use crate::model::limits;
use crate::types::{ClusterId, Index, MemberId, Slot, Time};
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

/// The names of the members of all these configurations.
fn known_members(configurations: &[Configuration]) -> BTreeMap<MemberId, String> {
    let members = configurations.iter().flat_map(|configuration| &configuration.members);
    members.map(|(id, member)| (*id, member.name.clone())).collect()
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

    /// The names of the members that have left, including those of former logs, unless their volumes are known to be destroyed.
    pub(crate) fn leftover_volumes(&self, configurations: &[Configuration]) -> BTreeMap<MemberId, String> {
        let is_member = |id| configurations.last().is_some_and(|latest| latest.members.contains_key(&id));
        let mut leftover = known_members(configurations);
        leftover.retain(|id, _| !is_member(*id) && !self.destroyed_volumes.contains(id));
        leftover
    }

    /// Remembers an archive that the log has left before an inventory recorded its URL. Archives are named by their destinations.
    pub(crate) fn note_archive_change(&mut self, former: Option<u64>, current: Option<u64>) {
        let name = |destination: u64| alloc::format!("former-backup-{destination:016x}");
        if let Some(destination) = former.filter(|_| self.is_archive_unlisted) {
            self.unreachable.insert(name(destination), KnownCopy::archive("unknown"));
        }
        if let Some(destination) = current {
            self.unreachable.remove(&name(destination));
        }
        self.is_archive_unlisted = current.is_some();
    }

    /// Makes the epochs and tokens after the next recovery continue from `time`.
    pub(crate) fn set_epoch_time(&mut self, time: Time, applied: Slot, recoveries: u32) {
        // Two restores of one backup have the same recovery count, so only the time can order their epochs.
        let offset = epoch_steps(time).saturating_sub(applied.0);
        inject!(RestoresShareEpochs, offset = 0);
        self.epoch_offsets.insert(recoveries.saturating_add(1), offset);
        // The next log inherits the trim hold, and finds the former archive in its own inventory.
        self.is_archive_unlisted = false;
    }

    pub(crate) fn record_restore(&mut self, record: &RestoreRecord, configurations: &[Configuration]) {
        self.copy_of = record.is_copy.then_some(record.source);
        self.leave_directory();
        if record.is_copy {
            // The source lives on, and nobody must be told to destroy its volumes for the sake of a drill.
            self.unreachable.clear();
            self.destroyed_volumes = known_members(configurations).into_keys().collect();
            return;
        }
        let source_archive = alloc::format!("{}/{}", record.location, record.source);
        if source_archive.len() <= limits::TAG_BYTES {
            self.unreachable.insert(source_archive, KnownCopy::archive(&record.location));
        }
        // A promoted standby is a member now.
        self.unreachable.remove(&record.cluster.to_string());
    }

    /// Forgets a copy. One that still exists in the log's directory comes back with an inventory.
    pub(crate) fn forget_copy(&mut self, name: &str, has_archive: bool, configurations: &[Configuration]) {
        if let Some(member) =
            self.leftover_volumes(configurations).into_keys().find(|id| id.to_string() == name)
        {
            let known = known_members(configurations);
            self.destroyed_volumes.retain(|id| known.contains_key(id));
            self.destroyed_volumes.push(member);
        }
        if !has_archive {
            self.leave_directory();
        }
        self.unreachable.remove(name);
        let listed = self.inventory.as_mut().and_then(|inventory| inventory.copies.remove(name));
        if listed.is_some_and(|copy| copy.is_standby) {
            self.destroyed_standbys.push(name.into());
        }
    }
}

//! Volumes of a limited size: the log and other programs fill them, and the cores are told as the sidecar tells them.
//!
//! Only slot records take space, and a write never fails for lack of it: that is [`crate::disk_faults::DiskFault::FullBeyondReserve`].

use super::World;
use crate::action::SpaceAction;
use crate::coverage::Rule;
use crate::violation::{Violation, violation};
use std::collections::{BTreeMap, BTreeSet};
use synod_log::retention::Policy;
use synod_log::value::HistoryOperation;
use synod_log::value::{ConsumerOperation, Operation};
use synod_paxos::space::{SpaceLevel, Volume};
use synod_paxos::{Index, Input, MemberId, RequestId, Slot};

/// Space of a record beside its value, in bytes.
const RECORD_OVERHEAD_BYTES: u64 = 64;
/// The reserve is one part in this many of a volume.
const RESERVE_DIVISOR: u64 = 8;

#[derive(Debug, Default)]
struct Disk {
    /// Bytes that another program takes.
    foreign: u64,
    grown: bool,
    level: SpaceLevel,
    /// The peers whose last message said that their disk is full.
    full_peers: BTreeSet<MemberId>,
    /// What the core was last told, with the number of its process.
    reported: Option<(u64, SpaceLevel, BTreeSet<MemberId>)>,
}

/// The volumes of all members.
#[derive(Debug, Default)]
pub(crate) struct Volumes {
    /// Size of each volume in bytes; `None` if they never fill.
    size: Option<u64>,
    disks: BTreeMap<MemberId, Disk>,
    /// The last slot that added entries.
    last_entry: Slot,
    /// The highest trim point that a member has applied from the log.
    trimmed: Slot,
}

impl Volumes {
    pub(crate) fn new(size: Option<u64>) -> Volumes {
        Volumes { size, ..Volumes::default() }
    }

    /// Free bytes below which appends are rejected.
    pub(crate) fn reserve(&self) -> u64 {
        self.size.unwrap_or(0) / RESERVE_DIVISOR
    }

    pub(crate) fn level(&self, id: MemberId) -> SpaceLevel {
        self.disks.get(&id).map_or(SpaceLevel::Plenty, |disk| disk.level)
    }

    /// Records a delivered message, whose envelope says whether the sender's disk is full.
    pub(crate) fn on_delivered(&mut self, from: MemberId, to: MemberId) {
        if self.size.is_some() {
            let full = self.level(from) >= SpaceLevel::Full;
            let peers = &mut self.disks.entry(to).or_default().full_peers;
            if full {
                peers.insert(from)
            } else {
                peers.remove(&from)
            };
        }
    }

    pub(crate) fn note_entries(&mut self, slot: Slot) {
        self.last_entry = self.last_entry.max(slot);
    }
}

impl World {
    /// Bytes of a member's records up to `through`.
    fn record_bytes(&self, id: MemberId, through: Slot) -> u64 {
        let records = self.members.get(&id).into_iter().flat_map(|m| m.disk.records().range(..=through));
        records.map(|(_, record)| record.value.len() as u64 + RECORD_OVERHEAD_BYTES).sum()
    }

    /// Bytes of a member's log.
    pub(crate) fn log_bytes(&self, id: MemberId) -> u64 {
        self.record_bytes(id, Slot(u64::MAX))
    }

    /// Bytes of a member's log before the last entry: all that a retention of one entry allows to delete.
    pub(crate) fn trimmable_bytes(&self, id: MemberId) -> u64 {
        self.record_bytes(id, self.volumes.last_entry.previous())
    }

    /// Performs an event. Returns whether it was possible.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn apply_space_action(&mut self, id: MemberId, action: &SpaceAction) -> Result<bool, Violation> {
        let system = self.node(id).and_then(|node| node.system());
        let (index, settings) = (system.map_or(Index(0), |s| s.last_index()), system.map(|s| *s.settings()));
        let (request, operation) = match action.clone() {
            SpaceAction::Measure => return self.report_free_space(id),
            SpaceAction::Fill(bytes) => {
                self.trace.line(self.now, || format!("{id:?} disk: another program takes {bytes} bytes"));
                self.volumes.disks.entry(id).or_default().foreign = bytes;
                return Ok(true);
            }
            SpaceAction::Grow => {
                self.volumes.disks.entry(id).or_default().grown = true;
                return Ok(true);
            }
            SpaceAction::AddConsumer { request, name } => {
                (request, Operation::Consumer(ConsumerOperation::Set { name, index }))
            }
            SpaceAction::RemoveConsumer { request, name } => {
                self.clients.iter_mut().for_each(|client| client.consumer = None);
                (request, Operation::Consumer(ConsumerOperation::Remove { name }))
            }
            SpaceAction::TruncateStreams { request } => {
                let policy = Policy {
                    rules: vec![synod_log::retention::Rule::TRUNCATE_OTHERS],
                    grace_period: Default::default(),
                    ..Policy::default()
                };
                (request, HistoryOperation::SetPolicy(policy).into())
            }
            SpaceAction::RetainOne { request } => {
                let Some(mut settings) = settings else { return Ok(false) };
                settings.retention.entries = Some(1);
                (request, Operation::ChangeSettings { expected_version: settings.version, settings })
            }
        };
        self.trace.line(self.now, || format!("{id:?} gets {action:?}"));
        self.input(id, Input::Command { request: RequestId(request), operation })?;
        Ok(self.is_running(id))
    }

    /// Tells a core its level of free space and its peers' reports, if they have changed.
    fn report_free_space(&mut self, id: MemberId) -> Result<bool, Violation> {
        let boot = self.members.get(&id).filter(|m| m.node.is_some()).map(|m| m.boot);
        let (Some(size), Some(boot)) = (self.volumes.size, boot) else { return Ok(false) };
        let (used, reserve) = (self.log_bytes(id), self.volumes.reserve());
        let disk = self.volumes.disks.entry(id).or_default();
        let free = if disk.grown { size } else { size.saturating_sub(used + disk.foreign) };
        let level = SpaceLevel::of(free, reserve, disk.level);
        disk.level = level;
        let full_peers = disk.full_peers.clone();
        let current = Some((boot, level, full_peers.clone()));
        if disk.reported == current {
            return Ok(false);
        }
        disk.reported = current;
        self.trace.step(self.now, 40, id.0, level as u64);
        self.trace.line(self.now, || {
            format!("{id:?} disk: {level:?}, {free} bytes free; full peers {full_peers:?}")
        });
        self.input(id, Input::Volume(Volume { level, free, size }))?;
        self.input(id, Input::FullDisks(full_peers))?;
        Ok(true)
    }

    /// Checks a member's trim to `slot`. Returns whether it has applied the trim from its log; a member without space
    /// also takes one from a peer.
    ///
    /// # Errors
    /// Returns a violation if no member has applied that trim.
    pub(crate) fn check_trim_source(&mut self, id: MemberId, slot: Slot) -> Result<bool, Violation> {
        if self
            .node(id)
            .and_then(|node| node.system())
            .is_some_and(|system| system.trimming().base.slot >= slot)
        {
            self.volumes.trimmed = self.volumes.trimmed.max(slot);
            return Ok(true);
        }
        if slot > self.volumes.trimmed {
            return violation("a member trims only what the log has trimmed", format!("{id:?} to {slot:?}"));
        }
        self.coverage.count_rule(Rule::TrimFromPeer);
        Ok(false)
    }
}

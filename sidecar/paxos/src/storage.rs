//! The gate between disk and network: a message that must wait for a write is part of that write.
//!
//! ```text
//!  Node --Output::Persist(WriteBatch)--> commit(batches, storage) --Ok--> Completed --Input::Persisted--> Node
//!            (gated messages inside)          one transaction                                |
//!                                                                              Output::Send(Outgoing)
//! ```
//!
//! [`WriteBatch`] does not expose its messages. Only [`commit`] makes a [`Completed`], and only after
//! [`Storage::commit`] returned `Ok`.

use crate::admin::AdminOutcome;
use crate::log::Genesis;
use crate::messages::{Counters, Message, SnapshotChunk};
use crate::slot_record::SlotRecord;
use crate::types::{Ballot, ClusterId, Digest, Incarnation, MemberId, RequestId, Slot, WriteCounter};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;
use core::convert::Infallible;
use core::time::Duration;

/// One durable change. [`DurableState::apply`] defines what each does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Write {
    /// The member answers no ballot below this one any more, in any slot.
    Promised(Ballot),
    /// A slot's record, which replaces an earlier one.
    Record(SlotRecord),
    /// Every slot up to this one is chosen, and its record is stored.
    ChosenThrough(Slot),
    /// The encoded [`synod_log::state_machine::SystemState`].
    System {
        /// The last slot that is applied in `state`.
        applied: Slot,
        /// The encoded state.
        state: Bytes,
    },
    /// The system state at a snapshot point, kept until the log is trimmed past it.
    Snapshot {
        /// The slot of the snapshot point.
        slot: Slot,
        /// The encoded system state at that slot.
        state: Bytes,
    },
    /// Records up to this slot and snapshots below it are no longer needed, and the storage may delete them at
    /// any time. The slot only rises, and no record at or below it is written afterwards.
    Trim {
        /// The slot of a snapshot point whose snapshot is on this disk.
        through: Slot,
    },
    /// A part of an incomplete snapshot, stored so that a restart resumes the transfer. The first part
    /// replaces everything that was fetched before; each later one follows the last.
    SnapshotPart(SnapshotChunk),
    /// Replaces the log up to a slot by a snapshot, in one step. The snapshot becomes the system state, and
    /// every record up to its slot and all fetched parts are deleted. The promised ballot, records above the slot
    /// and the identity do not change (docs: design/protocol.md, "Snapshots", install).
    Install {
        /// The snapshot's slot.
        slot: Slot,
        /// The encoded system state at that slot.
        state: Bytes,
    },
    /// The longest lease that this member ever granted. After a start it waits that long before it promises
    /// anything.
    Lease(Duration),
    /// The full genesis of the cluster that this disk belongs to.
    Genesis(Genesis),
    /// The cluster that this disk will belong to once its genesis arrives.
    Joined {
        /// The cluster's id.
        cluster: ClusterId,
        /// The digest of its genesis.
        digest: Digest,
    },
    /// Every member that the genesis lists holds this genesis.
    GenesisConfirmed,
    /// The highest counters that this member saw of a peer.
    Peer {
        /// The peer.
        member: MemberId,
        /// Its counters.
        counters: Counters,
    },
    /// A chosen entry removed this member, and its vote is no longer needed.
    Tombstone {
        /// The version of the configuration without it.
        version: u64,
        /// The slot of that configuration's entry.
        slot: Slot,
    },
    /// This disk is behind the counters that its peers remember, so the member is no longer active. The text
    /// is the reason.
    Quarantined(String),
    /// Whether the disk may have forgotten its last votes. The storage sets this when the end of its
    /// WAL is unreadable, and the core clears it (docs: design/recovery.md, "An undecided WAL record").
    Undecided(bool),
}

impl Write {
    /// Whether an undecided member can do without this write, because it gets the data from its peers again.
    pub(crate) fn may_be_lost_with_tail(&self) -> bool {
        inject!(
            PromiseStoredOnce,
            if let Write::Promised(_) = self {
                return true;
            }
        );
        matches!(self, Write::Record(_) | Write::ChosenThrough(_) | Write::System { .. } | Write::Peer { .. })
    }
}

/// Returns the write counter for a disk whose WAL is unreadable after the commit with the counter `readable`. Peers may
/// remember the counters of the lost commits, and that must not quarantine a disk that can heal.
pub fn counter_after_lost_tail(readable: WriteCounter) -> WriteCounter {
    inject!(CounterLostWithTail, return readable);
    readable.ceiling()
}

/// The contents of a disk, as the core sees them. Storage engines are tested against it: it is the reference
/// for the meaning of each [`Write`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DurableState {
    /// The member that owns the disk.
    pub member: MemberId,
    /// The current incarnation, raised durably before the core starts.
    pub incarnation: Incarnation,
    /// Raised by each write of an active member. Starts and the writes of a handshake do not count: they
    /// could make up for writes that a restored copy lacks.
    pub written: WriteCounter,
    /// See [`Write::Promised`].
    pub promised: Ballot,
    /// See [`Write::Genesis`].
    pub genesis: Option<Genesis>,
    /// See [`Write::Joined`].
    pub joined: Option<(ClusterId, Digest)>,
    /// See [`Write::GenesisConfirmed`].
    pub genesis_confirmed: bool,
    /// See [`Write::ChosenThrough`].
    pub chosen_through: Slot,
    /// See [`Write::Trim`] and [`Write::Install`].
    pub trim_through: Slot,
    /// See [`Write::System`].
    pub applied: Slot,
    /// See [`Write::System`]; empty before the first.
    pub system: Bytes,
    /// See [`Write::Snapshot`].
    pub snapshots: BTreeMap<Slot, Bytes>,
    /// See [`Write::SnapshotPart`]. All parts belong to one snapshot and follow each other from its first
    /// byte on.
    pub fetched: Vec<SnapshotChunk>,
    /// See [`Write::Lease`].
    pub lease: Duration,
    /// See [`Write::Record`]. [`crate::Node::new`] needs only the records above `applied`.
    pub records: BTreeMap<Slot, SlotRecord>,
    /// See [`Write::Peer`].
    pub peers: BTreeMap<MemberId, Counters>,
    /// See [`Write::Tombstone`].
    pub tombstone: Option<(u64, Slot)>,
    /// See [`Write::Quarantined`].
    pub quarantined: Option<String>,
    /// See [`Write::Undecided`].
    pub undecided: bool,
}

impl DurableState {
    /// Returns the state of an empty disk with a new member id, at its first start.
    pub fn empty(member: MemberId) -> DurableState {
        DurableState {
            member,
            incarnation: Incarnation(1),
            written: WriteCounter(0),
            promised: Ballot::ZERO,
            genesis: None,
            joined: None,
            genesis_confirmed: false,
            chosen_through: Slot(0),
            trim_through: Slot(0),
            applied: Slot(0),
            system: Bytes::new(),
            snapshots: BTreeMap::new(),
            fetched: Vec::new(),
            lease: Duration::ZERO,
            records: BTreeMap::new(),
            peers: BTreeMap::new(),
            tombstone: None,
            quarantined: None,
            undecided: false,
        }
    }

    /// Raises the incarnation; every start does this before the core reads the disk.
    pub fn boot(&mut self) {
        self.incarnation = self.incarnation.next();
    }

    /// Makes one change.
    pub fn apply(&mut self, write: &Write) {
        match write {
            Write::Promised(ballot) => self.promised = *ballot,
            Write::Record(record) => {
                self.records.insert(record.slot, record.clone());
            }
            Write::ChosenThrough(slot) => self.chosen_through = *slot,
            Write::System { applied, state } => {
                self.applied = *applied;
                self.system = state.clone();
            }
            Write::Snapshot { slot, state } => {
                self.snapshots.insert(*slot, state.clone());
            }
            Write::Trim { through } => {
                self.trim_through = *through;
                self.records.retain(|slot, _| slot > through);
                self.snapshots.retain(|slot, _| slot >= through);
                self.fetched.retain(|part| part.slot > *through);
            }
            Write::SnapshotPart(part) => {
                if part.offset == 0 {
                    self.fetched.clear();
                }
                self.fetched.push(part.clone());
            }
            Write::Install { slot, state } => {
                (self.applied, self.chosen_through, self.trim_through) = (*slot, *slot, *slot);
                self.system = state.clone();
                self.snapshots = BTreeMap::from([(*slot, state.clone())]);
                self.records.retain(|record, _| record > slot);
                self.fetched.clear();
            }
            Write::Lease(longest) => self.lease = *longest,
            Write::Genesis(genesis) => self.genesis = Some(genesis.clone()),
            Write::Joined { cluster, digest } => self.joined = Some((*cluster, *digest)),
            Write::GenesisConfirmed => self.genesis_confirmed = true,
            Write::Peer { member, counters } => {
                self.peers.insert(*member, *counters);
            }
            Write::Tombstone { version, slot } => self.tombstone = Some((*version, *slot)),
            Write::Quarantined(why) => self.quarantined = Some(why.clone()),
            Write::Undecided(undecided) => self.undecided = *undecided,
        }
    }
}

/// An action that waits until a write is durable.
#[derive(Debug)]
pub(crate) enum Gated {
    /// Send a message.
    Send(MemberId, Message),
    /// Send a promise, whose records are read from a view that is opened only then.
    Promise {
        /// The candidate.
        to: MemberId,
        /// The promised ballot.
        ballot: Ballot,
        /// The first slot to report.
        from: Slot,
        /// The end of the chosen prefix when the promise was made. All its records are on disk before the
        /// promise is.
        chosen: Slot,
    },
    /// Count the candidate's own promise.
    OwnPromise(Ballot),
    /// Count the leader's own vote.
    OwnVote(Ballot, Slot),
    /// Record that the snapshot of this snapshot point is on disk.
    Snapshot(Slot),
    /// Grant leases up to this length.
    Lease(Duration),
    /// Count this member's promises in full again.
    Decided,
    /// Answer an administrator's command.
    Admin(RequestId, AdminOutcome),
}

/// Changes that become durable together, and the actions that wait for them.
#[must_use = "a write that is not committed holds back every message behind it"]
#[derive(Debug)]
pub struct WriteBatch {
    pub(crate) sequence: u64,
    pub(crate) written: WriteCounter,
    pub(crate) writes: Vec<Write>,
    pub(crate) gated: Vec<Gated>,
}

impl WriteBatch {
    /// The changes, in order.
    pub fn writes(&self) -> &[Write] {
        &self.writes
    }

    /// The write counter once this batch is durable.
    pub fn written(&self) -> WriteCounter {
        self.written
    }

    /// Approximate size of the values in the batch, in bytes.
    pub fn value_bytes(&self) -> usize {
        let values = self.writes.iter().map(|write| match write {
            Write::Record(record) => record.value.len(),
            Write::SnapshotPart(part) => part.bytes.len(),
            _ => 0,
        });
        values.sum()
    }
}

/// A storage engine.
pub trait Storage {
    /// Why a write failed. A failed write or sync ends the process; nothing is retried on the same handle
    /// (docs: design/recovery.md, "Integrity").
    type Error;

    /// Makes all of `writes` and the write counter durable in one transaction, synced before it returns. Does
    /// nothing without writes, since everything earlier is already durable.
    ///
    /// If `written` exceeds the [ceiling](WriteCounter::ceiling) of the previous counter, this commit and all earlier ones
    /// must also survive an unreadable end of the WAL.
    ///
    /// # Errors
    /// After an error, the contents of the disk are unknown.
    fn commit(
        &mut self,
        written: WriteCounter,
        writes: &mut dyn Iterator<Item = &Write>,
    ) -> Result<(), Self::Error>;
}

/// The reference disk, in memory: for tests whose disks never fail. The simulator's disk has faults, and that of
/// `tests/sim/search` records votes.
impl Storage for DurableState {
    type Error = Infallible;

    fn commit(
        &mut self,
        written: WriteCounter,
        writes: &mut dyn Iterator<Item = &Write>,
    ) -> Result<(), Infallible> {
        writes.for_each(|write| self.apply(write));
        self.written = written;
        Ok(())
    }
}

/// Proof that writes are durable. It releases the messages that wait for them when the core receives it.
#[must_use = "messages leave only when the core is told that their write is durable"]
#[derive(Debug)]
pub struct Completed {
    pub(crate) through: u64,
    pub(crate) written: WriteCounter,
    pub(crate) gated: Vec<Gated>,
}

/// Writes `batches` in one transaction (group commit). The batches must be in the order in which the core
/// returned them, without a gap.
///
/// # Errors
/// Returns the storage's error; the messages that waited for the writes are lost.
///
/// # Panics
/// Panics if batches are out of order: a bug of the driver that could otherwise lose a promise.
pub fn commit<S: Storage>(batches: Vec<WriteBatch>, storage: &mut S) -> Result<Option<Completed>, S::Error> {
    let Some(last) = batches.last() else { return Ok(None) };
    let (through, written) = (last.sequence, last.written);
    for pair in batches.windows(2) {
        assert!(pair[0].sequence + 1 == pair[1].sequence, "write batches out of order: {pair:?}");
    }
    storage.commit(written, &mut batches.iter().flat_map(|batch| batch.writes.iter()))?;
    let gated = batches.into_iter().flat_map(|batch| batch.gated).collect();
    Ok(Some(Completed { through, written, gated }))
}

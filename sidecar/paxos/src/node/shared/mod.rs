//! The state that all modules of a [`super::Node`] use. Each module has its own state besides; its methods get
//! this one.

pub(crate) mod chains;
pub(crate) mod disk;
pub(crate) mod latency;
pub(crate) mod random;
pub(crate) mod space;

use crate::bounds::Bounds;
use crate::io::{Notice, Output};
use crate::log::{Configuration, DecodeError, ElectionSettings, SystemState};
use crate::messages::{Counters, Message, Outgoing};
use crate::storage::DurableState;
use crate::types::{ClusterId, Incarnation, Index, MemberId, Slot};
use alloc::collections::{BTreeSet, VecDeque};
use chains::Chains;
use disk::Disk;
use latency::Latency;
use random::Random;
use space::Space;

/// This member's identity, the applied state, and the outputs: messages, replies, and writes to the disk.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) me: MemberId,
    pub(crate) incarnation: Incarnation,
    /// The cluster that this member belongs to, or joins.
    pub(crate) cluster: Option<ClusterId>,
    pub(crate) connected: BTreeSet<MemberId>,
    pub(crate) space: Space,

    /// The replicated state; `None` before a genesis is known.
    pub(crate) system: Option<SystemState>,
    pub(crate) chosen_through: Slot,
    pub(crate) trim_through: Slot,
    pub(crate) chains: Chains,

    pub(crate) latency: Latency,
    pub(crate) bounds: Bounds,
    pub(crate) random: Random,
    pub(crate) disk: Disk,
    outputs: VecDeque<Output>,
    /// Bytes of values in the messages since [`Shared::take_sent_bytes`].
    sent: u64,
}

impl Shared {
    /// Loads the contents of a disk.
    ///
    /// # Errors
    /// Returns an error if the stored system state cannot be decoded.
    pub(crate) fn new(disk: &DurableState, seed: u64) -> Result<Shared, DecodeError> {
        let system = match (&disk.genesis, disk.system.is_empty()) {
            (None, _) => None,
            (Some(genesis), true) => Some(SystemState::new(genesis)),
            (Some(_), false) => Some(SystemState::decode(disk.system.clone())?),
        };
        let from_genesis = disk.genesis.as_ref().map(|genesis| genesis.cluster);
        Ok(Shared {
            me: disk.member,
            incarnation: disk.incarnation,
            cluster: from_genesis.or(disk.joined.map(|(cluster, _)| cluster)),
            connected: BTreeSet::new(),
            space: Space::default(),
            chosen_through: system.as_ref().map_or(Slot(0), |system| system.applied()),
            trim_through: disk.trim_through,
            chains: Chains::default(),
            system,
            latency: Latency::default(),
            bounds: Bounds::default(),
            random: Random::new(seed),
            disk: Disk::new(disk),
            outputs: VecDeque::new(),
            sent: 0,
        })
    }

    pub(crate) fn settings(&self) -> ElectionSettings {
        match &self.system {
            Some(system) => system.settings().election,
            None => ElectionSettings::default(),
        }
    }

    /// The replicated state of a member that has a genesis; callers run only then.
    pub(crate) fn state(&self) -> &SystemState {
        self.system.as_ref().expect("a message passes the envelope check only with a genesis")
    }

    /// The index of the last applied entry; 0 before a genesis is known.
    pub(crate) fn last_index(&self) -> Index {
        self.system.as_ref().map_or(Index(0), SystemState::last_index)
    }

    /// The configuration in force: that of the first slot after the chosen prefix.
    pub(crate) fn current_configuration(&self) -> &Configuration {
        self.state().configurations().at(self.chosen_through.next())
    }

    /// Whether `members` are a quorum of the configuration in force, and of every pending one.
    pub(crate) fn has_all_quorums(&self, members: &BTreeSet<MemberId>) -> bool {
        let mut configurations = self.state().configurations().from(self.chosen_through.next());
        configurations.all(|configuration| configuration.has_quorum(members))
    }

    /// Whether `member` votes in the configuration in force, or in a pending one.
    pub(crate) fn is_current_or_future_voter(&self, member: MemberId) -> bool {
        let mut configurations = self.state().configurations().from(self.chosen_through.next());
        configurations.any(|configuration| configuration.is_voter(member))
    }

    /// Records the chain of the replicated state, after each change of its applied slot.
    pub(crate) fn record_chain(&mut self) {
        if let Some(system) = &self.system {
            self.chains.record(system);
        }
    }

    /// Number of slots above the chosen prefix for which a member takes Accepts of any size. It takes later ones
    /// while their bytes are within [`Bounds::pipeline`], and learns the others.
    pub(crate) fn accept_window(&self) -> u64 {
        2 * self.state().configurations().alpha() + 64
    }

    /// Whether this member and `peer` are a quorum for the next slot, while no other configuration is pending.
    pub(crate) fn is_quorum_with(&self, peer: MemberId) -> bool {
        inject!(AnyPairIsQuorum, return true);
        let latest = self.state().configurations().latest();
        let voters = usize::from(latest.is_voter(self.me)) + usize::from(latest.is_voter(peer));
        latest.effective_from <= self.chosen_through.next() && voters >= latest.quorum()
    }

    /// Whether so much waits for the disk that no more records may be fetched.
    pub(crate) fn has_learn_backlog(&self) -> bool {
        self.disk.memory_bytes(&self.bounds) > self.bounds.learn_backlog
    }

    /// The durable counters that every message carries.
    pub(crate) fn counters(&self) -> Counters {
        Counters { incarnation: self.incarnation, written: self.disk.durable_write_counter() }
    }

    /// Sends a message that waits for no write, or a promise, whose view was opened after its write.
    pub(crate) fn send(&mut self, to: MemberId, message: impl Into<Message>) {
        let message = message.into();
        debug_assert!(!message.is_gated() || matches!(message, Message::Promise(_)), "gated: {message:?}");
        self.emit(to, message);
    }

    pub(crate) fn emit(&mut self, to: MemberId, message: impl Into<Message>) {
        let message = message.into();
        let Some(cluster) = self.cluster else { return };
        let level = self
            .system
            .as_ref()
            .map_or(crate::log::Settings::MIN_FORMAT_LEVEL, |system| system.settings().format_level);
        debug_assert!(message.level() <= level, "level {level}: {message:?}");
        if !matches!(message, Message::Forward(_)) {
            self.sent += message.value_bytes() as u64;
        }
        self.output(Output::Send(Outgoing::new(cluster, self.me, self.counters(), to, message)));
    }

    pub(crate) fn emit_notice(&mut self, notice: Notice) {
        self.output(Output::Notice(notice));
    }

    pub(crate) fn output(&mut self, output: Output) {
        self.outputs.push_back(output);
    }

    pub(crate) fn has_output(&self) -> bool {
        !self.outputs.is_empty()
    }

    pub(crate) fn next_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// Bytes of values that were sent since the last call, without forwarded commands.
    pub(crate) fn take_sent_bytes(&mut self) -> u64 {
        core::mem::take(&mut self.sent)
    }
}

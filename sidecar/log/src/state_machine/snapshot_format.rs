//! The format in which a snapshot stores the state.
//!
//! The format is one flat list of numbered fields, which must never change. It is kept apart from [`SystemState`], so that the state can
//! be grouped by who owns it. Both conversions name every field of their result, so a field that is added to one side does not compile
//! until the other side has it too.

use super::SystemState;
use super::chain::Chain;
use crate::features::checkpoints::Checkpoints;
use crate::features::consumers::Consumers;
use crate::features::demotion::Demotions;
use crate::features::keys::IndexedKeys;
use crate::features::locks::Locks;
use crate::features::machines::Machines;
use crate::features::membership::{Configurations, Leaders};
use crate::features::provenance::Provenance;
use crate::features::queues::Queues;
use crate::features::schedules::Schedules;
use crate::features::sessions::Sessions;
use crate::features::timers::DueClock;
use crate::life_cycle::deletion::{Copies, DeletionShares};
use crate::life_cycle::history::History;
use crate::life_cycle::retention::{Ages, Overhead, Timeline};
use crate::life_cycle::{ArchiveHold, HoldLimits, LifeCycle, LifeCycleParts, Trimming};
use crate::model::conflicts::ConflictWindow;
use crate::model::encoding::{Decoded, Encoded, is_default};
use crate::model::terms::TermHasher;
use crate::model::timers::Timers;
use crate::types::settings::Settings;
use crate::types::{Index, Slot, Time};
use alloc::borrow::Cow;
use alloc::collections::BTreeMap;
use alloc::string::String;
use core::time::Duration;
use minicbor::encode::Write;
use minicbor::{Decode, Decoder, Encode, Encoder};

/// Borrows the parts of a state that is encoded, and owns those of one that is decoded.
#[derive(Encode, Decode)]
struct StoredState<'a> {
    #[n(0)]
    applied: Slot,
    #[n(1)]
    last_index: Index,
    #[n(2)]
    stored_bytes: u64,
    #[n(3)]
    log_time: Duration,
    #[n(4)]
    entry_time: Time,
    #[n(5)]
    due_clock: Time,
    #[n(6)]
    timers: Timers,
    #[n(7)]
    released_timers: Cow<'a, BTreeMap<String, Index>>,
    #[n(8)]
    settings: Cow<'a, Settings>,
    #[n(9)]
    configurations: Cow<'a, Configurations>,
    #[n(10)]
    leaders: Cow<'a, Leaders>,
    #[n(11)]
    recoveries: u32,
    #[n(12)]
    sessions: Cow<'a, Sessions>,
    #[n(13)]
    hasher: TermHasher,
    #[n(14)]
    conflicts: Cow<'a, ConflictWindow>,
    #[n(15)]
    keys: Cow<'a, IndexedKeys>,
    #[n(16)]
    queues: Cow<'a, Queues>,
    #[n(17)]
    locks: Cow<'a, Locks>,
    #[n(18)]
    schedules: Cow<'a, Schedules>,
    #[n(19)]
    consumers: Cow<'a, Consumers>,
    #[n(20)]
    checkpoints: Cow<'a, Checkpoints>,
    #[n(21)]
    trimming: Cow<'a, Trimming>,
    #[n(22)]
    timeline: Cow<'a, Timeline>,
    #[n(23)]
    ages: Cow<'a, Ages>,
    #[n(24)]
    history: Cow<'a, History>,
    #[n(25)]
    deletion_shares: Cow<'a, DeletionShares>,
    #[n(26)]
    overhead: Cow<'a, Overhead>,
    #[n(27)]
    archive: Option<ArchiveHold>,
    #[n(28)]
    demotions: Cow<'a, Demotions>,
    #[n(29)]
    copies: Cow<'a, Copies>,
    #[n(30)]
    hold_limits: Cow<'a, HoldLimits>,
    #[n(31)]
    provenance: Cow<'a, Provenance>,
    #[n(32)]
    chain: Cow<'a, Chain>,
    #[cbor(n(33), skip_if = "is_default")]
    machines: Cow<'a, Machines>,
}

impl<'a> From<&'a SystemState> for StoredState<'a> {
    fn from(state: &'a SystemState) -> StoredState<'a> {
        let (clock, life_cycle) = (&state.clock, &state.life_cycle);
        StoredState {
            applied: state.applied,
            last_index: state.last_index,
            stored_bytes: state.stored_bytes,
            log_time: state.log_time,
            entry_time: state.entry_time,
            due_clock: clock.reached(),
            timers: clock.timers(),
            released_timers: Cow::Borrowed(clock.released()),
            settings: Cow::Borrowed(&state.settings),
            configurations: Cow::Borrowed(&state.configurations),
            leaders: Cow::Borrowed(&state.leaders),
            recoveries: state.recoveries,
            sessions: Cow::Borrowed(&state.sessions),
            hasher: state.hasher,
            conflicts: Cow::Borrowed(&state.conflicts),
            keys: Cow::Borrowed(&state.keys),
            queues: Cow::Borrowed(&state.queues),
            locks: Cow::Borrowed(&state.locks),
            schedules: Cow::Borrowed(&state.schedules),
            consumers: Cow::Borrowed(&state.consumers),
            checkpoints: Cow::Borrowed(&state.checkpoints),
            trimming: Cow::Borrowed(life_cycle.trimming()),
            timeline: Cow::Borrowed(life_cycle.timeline()),
            ages: Cow::Borrowed(life_cycle.ages()),
            history: Cow::Borrowed(life_cycle.history()),
            deletion_shares: Cow::Borrowed(life_cycle.deletion_shares()),
            overhead: Cow::Borrowed(life_cycle.overhead()),
            archive: life_cycle.archive(),
            demotions: Cow::Borrowed(&state.demotions),
            copies: Cow::Borrowed(life_cycle.copies()),
            hold_limits: Cow::Borrowed(life_cycle.hold_limits()),
            provenance: Cow::Borrowed(&state.provenance),
            chain: Cow::Borrowed(&state.chain),
            machines: Cow::Borrowed(&state.machines),
        }
    }
}

impl From<StoredState<'_>> for SystemState {
    fn from(stored: StoredState<'_>) -> SystemState {
        SystemState {
            applied: stored.applied,
            last_index: stored.last_index,
            stored_bytes: stored.stored_bytes,
            log_time: stored.log_time,
            entry_time: stored.entry_time,
            settings: stored.settings.into_owned(),
            configurations: stored.configurations.into_owned(),
            leaders: stored.leaders.into_owned(),
            recoveries: stored.recoveries,
            sessions: stored.sessions.into_owned(),
            hasher: stored.hasher,
            conflicts: stored.conflicts.into_owned(),
            keys: stored.keys.into_owned(),
            queues: stored.queues.into_owned(),
            locks: stored.locks.into_owned(),
            schedules: stored.schedules.into_owned(),
            consumers: stored.consumers.into_owned(),
            checkpoints: stored.checkpoints.into_owned(),
            demotions: stored.demotions.into_owned(),
            provenance: stored.provenance.into_owned(),
            chain: stored.chain.into_owned(),
            machines: stored.machines.into_owned(),
            clock: DueClock::new(stored.due_clock, stored.timers, stored.released_timers.into_owned()),
            life_cycle: LifeCycle::from_parts(LifeCycleParts {
                history: stored.history.into_owned(),
                trimming: stored.trimming.into_owned(),
                timeline: stored.timeline.into_owned(),
                ages: stored.ages.into_owned(),
                overhead: stored.overhead.into_owned(),
                deletion_shares: stored.deletion_shares.into_owned(),
                hold_limits: stored.hold_limits.into_owned(),
                archive: stored.archive,
                copies: stored.copies.into_owned(),
            }),
        }
    }
}

impl<C> Encode<C> for SystemState {
    fn encode<W: Write>(&self, e: &mut Encoder<W>, _: &mut C) -> Encoded<W> {
        e.encode(StoredState::from(self))?.ok()
    }
}

impl<C> Decode<'_, C> for SystemState {
    fn decode(d: &mut Decoder<'_>, _: &mut C) -> Decoded<SystemState> {
        d.decode::<StoredState<'_>>().map(SystemState::from)
    }
}

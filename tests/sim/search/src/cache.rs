//! The results that a search has already computed: member states, messages, and the effects of events, each
//! computed once and numbered.
//!
//! There are at most some hundred thousand different member states, and hundreds of millions of states. So a
//! state is a few numbers, and a step is a lookup in these tables.

use crate::mail::Mail;
use crate::member::{EventChain, Facts};
use crate::verdict::Verdict;
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasherDefault, Hasher};
use std::sync::Arc;
use synod_paxos::Incoming;

/// The state of a member.
#[derive(Debug, Default)]
pub struct MemberState {
    /// Number that identifies everything on which its future may depend; 0 before the start of the search.
    pub(crate) number: u32,
    /// The same for a member that will not campaign again (see [`crate::fingerprint::Depth::Quiet`]).
    pub(crate) quiet: u32,
    /// The same, without what a late promise changes (see [`crate::fingerprint::Depth::Late`]).
    pub(crate) late: u32,
    /// Number that identifies the votes and the applied log.
    pub(crate) facts_number: u32,
    /// Fingerprint of the same within the bound; equal in all searches.
    pub(crate) bounded: u128,
    /// Whether it proposes, and has proposed in every slot within the bound.
    pub(crate) spent: bool,
    /// Whether it proposes and no longer adopts reported values: it is spent, or its LeaderStart is on its
    /// disk.
    pub(crate) settled: bool,
    pub(crate) event_chain: Option<Arc<EventChain>>,
    /// The inputs of the properties.
    pub facts: Facts,
}

/// The effect of an event: the member's new state, and its messages.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) seat: Arc<MemberState>,
    pub(crate) sent: Vec<Mail>,
    /// Intermediate states that must also be checked.
    pub(crate) between: Vec<Arc<MemberState>>,
}

/// Hashes numbers that are small or already well distributed.
#[derive(Default)]
pub(crate) struct FastHasher(u64);

impl Hasher for FastHasher {
    fn finish(&self) -> u64 {
        self.0 ^ (self.0 >> 32)
    }

    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64(u64::from(*byte)));
    }

    fn write_u32(&mut self, n: u32) {
        self.write_u64(u64::from(n));
    }

    fn write_u64(&mut self, n: u64) {
        self.0 = (self.0.rotate_left(23) ^ n).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    }

    fn write_u128(&mut self, n: u128) {
        self.write_u64(n as u64);
    }
}

type Table<K, V> = HashMap<K, V, BuildHasherDefault<FastHasher>>;

/// The tables, which one thread uses at a time.
#[derive(Debug, Default)]
pub(crate) struct Cache(Mutex<Tables>);

#[derive(Debug, Default)]
struct Tables {
    /// Numbers from 1, by fingerprint.
    numbers: Table<u128, u32>,
    mail: Table<u128, Mail>,
    outcomes: Table<(u32, u32), Arc<Outcome>>,
    settled: Table<(u32, u32), Arc<Outcome>>,
    verdicts: Table<(u32, u32, u32), Verdict>,
    checked: HashSet<u128, BuildHasherDefault<FastHasher>>,
}

impl Cache {
    fn with<R>(&self, f: impl FnOnce(&mut Tables) -> R) -> R {
        f(&mut self.0.lock())
    }

    /// Returns the number of a fingerprint.
    pub(crate) fn number(&self, print: u128) -> u32 {
        self.with(|tables| {
            let next =
                u32::try_from(tables.numbers.len() + 1).expect("memory runs out before the numbers do");
            *tables.numbers.entry(print).or_insert(next)
        })
    }

    /// Interns a message: the first one represents all that are equal.
    pub(crate) fn intern_message(&self, mut incoming: Incoming, has_counters: bool) -> Mail {
        let print = Mail::normalize(&mut incoming, has_counters);
        self.with(|tables| {
            let next = u32::try_from(tables.mail.len() + 1).expect("memory runs out before the numbers do");
            tables.mail.entry(print).or_insert_with(|| Mail::new(next, incoming)).clone()
        })
    }

    /// Returns the effect of an event on a member state, if known.
    pub(crate) fn outcome(&self, key: (u32, u32)) -> Option<Arc<Outcome>> {
        self.with(|tables| tables.outcomes.get(&key).cloned())
    }

    pub(crate) fn store_outcome(&self, key: (u32, u32), outcome: Arc<Outcome>) {
        self.with(|tables| tables.outcomes.insert(key, outcome));
    }

    /// Returns the cached effect of an event after all writes of the member are durable.
    pub(crate) fn settled_outcome(&self, key: (u32, u32)) -> Option<Arc<Outcome>> {
        self.with(|tables| tables.settled.get(&key).cloned())
    }

    pub(crate) fn store_settled_outcome(&self, key: (u32, u32), outcome: Arc<Outcome>) {
        self.with(|tables| tables.settled.insert(key, outcome));
    }

    pub(crate) fn verdict(&self, key: (u32, u32, u32)) -> Option<Verdict> {
        self.with(|tables| tables.verdicts.get(&key).copied())
    }

    pub(crate) fn store_verdict(&self, key: (u32, u32, u32), verdict: Verdict, bounded: u128) {
        self.with(|tables| {
            tables.verdicts.insert(key, verdict);
            tables.checked.insert(bounded);
        });
    }

    /// Number of different verdicts within the bound, and the sum of their fingerprints: two searches that
    /// checked the same have the same sum.
    pub(crate) fn checked_summary(&self) -> (usize, u128) {
        self.with(|tables| {
            (tables.checked.len(), tables.checked.iter().fold(0, |sum: u128, n| sum.wrapping_add(*n)))
        })
    }
}

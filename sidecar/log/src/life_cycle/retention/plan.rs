//! What a set of rules would remove now, without a grace period and if nothing held any entry.
//!
//! Ages are by the entries' own times here. The timeline may not know yet how old they are, and a plan must not understate. It
//! can overstate: it counts an entry that has expired by its type even if that stays as the head of a stream.

use crate::model::entry::{Entry, LogEntry, SystemEntryKind};
use crate::model::terms::{NameDigest, category_of, name_digest};
use crate::types::retention::{Lifetime, Policy, Selector};
use crate::types::{Index, Time};
use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;
use core::time::Duration;

/// Maximum number of streams with `keepLast` or `maxIdle` that a plan follows. It bounds the memory, to about 32 MiB.
const MAX_STREAMS: usize = 500_000;

/// An amount of entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Count {
    /// Their number.
    pub entries: u64,
    /// Their size without compression, in bytes.
    pub bytes: u64,
}

/// The stored entries, without tombstones, by what would happen to them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// What would remain.
    pub kept: Count,
    /// What each rule would remove, in the order of the rules.
    pub by_rule: Vec<Count>,
    /// What the default retention would remove.
    pub by_default: Count,
    /// Whether `keepLast` and `maxIdle` would remove more, because they have too many streams to follow.
    pub is_lower_bound: bool,
}

/// The retention that a plan is made for.
#[derive(Clone, Debug)]
pub struct Preview {
    pub(crate) policy: Policy,
    /// The default retention removes the entries up to this index, and those of this age.
    pub(crate) default_cutoff: Index,
    pub(crate) age: Option<Duration>,
    pub(crate) now: Time,
}

impl Preview {
    /// An entry from a leader whose clock was ahead has the age zero.
    fn age_of(&self, time: Option<Time>) -> Duration {
        Duration::from_micros(self.now.0.saturating_sub(time.unwrap_or_default().0))
    }

    /// The rule of a stream, if it depends on the stream's later entries.
    fn stream_lifetime(&self, tag: &str) -> Option<Lifetime> {
        let lifetime = self.policy.rules[self.stream_rule(tag)?].lifetime;
        depends_on_stream(lifetime).then_some(lifetime)
    }

    /// The position of the rule for a stream.
    fn stream_rule(&self, tag: &str) -> Option<usize> {
        let (rules, category) = (&self.policy.rules, category_of(tag));
        let own = rules.iter().position(
            |rule| matches!(&rule.selector, Selector::Category(name) if Some(name.as_str()) == category),
        );
        own.or_else(|| rules.iter().position(|rule| rule.selector == Selector::OtherStreams))
    }

    /// The position of the rule for a type.
    fn type_rule(&self, event_type: &str) -> Option<usize> {
        self.policy.rules.iter().position(|rule| match &rule.selector {
            Selector::Types(types) => types.iter().any(|name| name == event_type),
            Selector::Category(_) | Selector::OtherStreams => false,
        })
    }
}

/// What would happen to an entry. One in several streams gets the greatest of their verdicts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Verdict {
    /// Removed by the rule at this position.
    RemovedByRule(usize),
    RemovedByDefault,
    Kept,
}

/// What the first pass has found of one stream.
#[derive(Default)]
struct Stream {
    /// The number of entries that the second pass has not reached.
    remaining: u64,
    last_time: Time,
    last_tombstone: Index,
}

fn depends_on_stream(lifetime: Lifetime) -> bool {
    matches!(lifetime, Lifetime::KeepLast(_) | Lifetime::MaxIdle(_))
}

struct Planner<'a> {
    preview: &'a Preview,
    default_cutoff: Index,
    /// The streams with `keepLast` or `maxIdle`.
    streams: BTreeMap<NameDigest, Stream>,
    plan: Plan,
}

impl Planner<'_> {
    /// The first pass: finds the length and the end of each stream.
    fn measure_streams(&mut self, index: Index, LogEntry { time, entry }: &LogEntry) {
        for tag in entry.tags() {
            if self.preview.stream_lifetime(tag).is_none() {
                continue;
            }
            let digest = name_digest(tag.as_bytes());
            if self.streams.len() >= MAX_STREAMS && !self.streams.contains_key(&digest) {
                self.plan.is_lower_bound = true;
                continue;
            }
            let stream = self.streams.entry(digest).or_default();
            if entry.is_tombstone() {
                stream.last_tombstone = index;
            } else {
                stream.remaining += 1;
                stream.last_time = time.unwrap_or_default();
            }
        }
    }

    /// The second pass: counts the entry under what would happen to it.
    fn count(&mut self, index: Index, LogEntry { time, entry }: &LogEntry) {
        if !matches!(entry.system_kind(), None | Some(SystemEntryKind::Redacted)) {
            return;
        }
        for tag in entry.tags() {
            if self.preview.stream_lifetime(tag).is_some()
                && let Some(stream) = self.streams.get_mut(&name_digest(tag.as_bytes()))
            {
                // Saturates if the log has changed between the passes.
                stream.remaining = stream.remaining.saturating_sub(1);
            }
        }
        let age = self.preview.age_of(*time);
        if self.preview.age.is_some_and(|max_age| age >= max_age) {
            self.default_cutoff = self.default_cutoff.max(index);
        }
        let is_waiting_timer = entry.due_time() > Some(self.preview.now);
        let verdict = if is_waiting_timer { Verdict::Kept } else { self.decide(index, entry, age) };
        let count = match verdict {
            Verdict::RemovedByRule(position) => &mut self.plan.by_rule[position],
            Verdict::RemovedByDefault => &mut self.plan.by_default,
            Verdict::Kept => &mut self.plan.kept,
        };
        count.entries += 1;
        count.bytes += entry.size() as u64;
    }

    fn decide(&self, index: Index, entry: &Entry, age: Duration) -> Verdict {
        let by_default = if index > self.default_cutoff { Verdict::Kept } else { Verdict::RemovedByDefault };
        let by_stream = |tag| {
            self.preview.stream_rule(tag).map_or(Verdict::Kept, |rule| self.apply_rule(rule, tag, index, age))
        };
        let Some(rule) = entry.event_type().and_then(|name| self.preview.type_rule(name)) else {
            return entry.tags().map(by_stream).max().unwrap_or(by_default);
        };
        // A type's rule does not shorten a stream with `keepLast`.
        let keeps_last =
            |tag: &&str| matches!(self.preview.stream_lifetime(tag), Some(Lifetime::KeepLast(_)));
        entry
            .tags()
            .filter(keeps_last)
            .map(by_stream)
            .fold(self.apply_rule(rule, "", index, age), Verdict::max)
    }

    fn apply_rule(&self, rule: usize, tag: &str, index: Index, age: Duration) -> Verdict {
        let stream = || self.streams.get(&name_digest(tag.as_bytes()));
        let is_removed = match self.preview.policy.rules[rule].lifetime {
            Lifetime::Forever => false,
            Lifetime::Truncate => index <= self.default_cutoff,
            Lifetime::MaxAge(max_age) => age >= max_age,
            // The rule may not be in force yet, so an idle stream may have no marker.
            Lifetime::MaxIdle(idle) => stream().is_some_and(|stream| {
                stream.last_tombstone > index || self.preview.age_of(Some(stream.last_time)) >= idle
            }),
            Lifetime::KeepLast(count) => stream().is_some_and(|stream| stream.remaining >= count),
        };
        if is_removed { Verdict::RemovedByRule(rule) } else { Verdict::Kept }
    }
}

/// Counts what the previewed retention would remove.
///
/// `scan` visits all entries in ascending order. It runs twice if a rule depends on streams.
///
/// # Errors
/// That of `scan`.
pub fn plan<E>(
    preview: &Preview,
    mut scan: impl FnMut(&mut dyn FnMut(Index, &LogEntry)) -> Result<(), E>,
) -> Result<Plan, E> {
    let rules = &preview.policy.rules;
    let plan = Plan { by_rule: vec![Count::default(); rules.len()], ..Plan::default() };
    let mut planner =
        Planner { preview, default_cutoff: preview.default_cutoff, streams: BTreeMap::new(), plan };
    if rules.iter().any(|rule| depends_on_stream(rule.lifetime)) {
        scan(&mut |index, logged| planner.measure_streams(index, logged))?;
    }
    scan(&mut |index, logged| planner.count(index, logged))?;
    Ok(planner.plan)
}

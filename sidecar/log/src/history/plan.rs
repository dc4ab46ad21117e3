//! What a set of rules would remove now, without a grace period and if nothing held any entry.
//!
//! Ages are by the entries' own times here. The timeline may not know yet how old they are, and a plan must not understate.

use super::liveness::{Decision, Liveness, StreamTail, stream_rule};
use super::rules::Rules;
use super::timeline::{SnapshotPoint, Timeline};
use crate::entry::{LogEntry, SystemEntryKind};
use crate::terms::{NameDigest, name_digest};
use crate::types::retention::{Lifetime, Policy};
use crate::types::{Index, Time};
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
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
    pub(crate) floor: Index,
    pub(crate) age: Option<Duration>,
    pub(crate) now: Time,
}

impl Preview {
    fn age_of(&self, time: Option<Time>) -> Duration {
        Duration::from_micros(self.now.0.saturating_sub(time.unwrap_or_default().0))
    }

    /// A state in which every entry is from log time 0, so that `now` is an entry's age.
    fn liveness(&self) -> Liveness {
        let mut timeline = Timeline::default();
        timeline.add(SnapshotPoint { index: Index(u64::MAX), ..SnapshotPoint::default() });
        let rules = Arc::new(Rules { policy: self.policy.clone(), ..Rules::default() });
        Liveness { now: Duration::ZERO, timeline, rules, default_floor: self.floor }
    }
}

#[derive(Default)]
struct Stream {
    remaining: u64,
    last: Time,
    tombstone: Index,
}

/// `scan` visits all entries in ascending order. It runs twice if a rule depends on streams.
///
/// # Errors
/// That of `scan`.
pub fn plan<E>(
    preview: &Preview,
    mut scan: impl FnMut(&mut dyn FnMut(Index, &LogEntry)) -> Result<(), E>,
) -> Result<Plan, E> {
    let (rules, mut liveness) = (&preview.policy.rules, preview.liveness());
    let lifetime = |tag: &str| stream_rule(rules, tag).map(|position| rules[position].lifetime);
    let is_by_stream = |lifetime| matches!(lifetime, Lifetime::KeepLast(_) | Lifetime::MaxIdle(_));
    let followed = |tag: &str| lifetime(tag).is_some_and(is_by_stream).then(|| name_digest(tag.as_bytes()));

    let mut plan = Plan { by_rule: vec![Count::default(); rules.len()], ..Plan::default() };
    let mut streams = BTreeMap::<NameDigest, Stream>::new();
    if rules.iter().any(|rule| is_by_stream(rule.lifetime)) {
        scan(&mut |index, LogEntry { time, entry }| {
            for digest in entry.tags().filter_map(followed) {
                if streams.len() >= MAX_STREAMS && !streams.contains_key(&digest) {
                    plan.is_lower_bound = true;
                    continue;
                }
                let stream = streams.entry(digest).or_default();
                match entry.is_tombstone() {
                    true => stream.tombstone = index,
                    false => {
                        (stream.remaining, stream.last) = (stream.remaining + 1, time.unwrap_or_default())
                    }
                }
            }
        })?;
    }
    scan(&mut |index, LogEntry { time, entry }| {
        if entry.system_kind().is_some_and(|marker| marker != SystemEntryKind::Redacted) {
            return;
        }
        for digest in entry.tags().filter_map(followed) {
            streams.entry(digest).and_modify(|stream| stream.remaining = stream.remaining.saturating_sub(1));
        }
        let tail = |tag: &str| {
            let Some(stream) = streams.get(&name_digest(tag.as_bytes())) else {
                return StreamTail::default();
            };
            let is_idle = matches!(lifetime(tag), Some(Lifetime::MaxIdle(idle)) if preview.age_of(Some(stream.last)) >= idle);
            StreamTail { later: stream.remaining, has_ended: is_idle || stream.tombstone > index }
        };
        liveness.now = preview.age_of(*time);
        if preview.age.is_some_and(|age| liveness.now >= age) {
            liveness.default_floor = liveness.default_floor.max(index);
        }
        let count = match liveness.decide(index, entry, &tail) {
            _ if entry.due_time() > Some(preview.now) => &mut plan.kept,
            Decision::ExpiredByRule(position) => &mut plan.by_rule[position],
            Decision::ExpiredByDefault => &mut plan.by_default,
            _ => &mut plan.kept,
        };
        count.entries += 1;
        count.bytes += entry.size() as u64;
    })?;
    Ok(plan)
}

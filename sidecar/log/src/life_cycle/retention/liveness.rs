//! Whether a file must keep an entry (docs: design/retention.md, "Expiry").
//!
//! An entry stays while a state read can return it. Ages do not decide that, only the floors and the markers in the log do.

use super::floors::Floors;
use super::rules::Rules;
use super::timeline::Timeline;
use crate::model::entry::{Entry, JobPosition};
use crate::types::Index;
use crate::types::retention::Lifetime;
use alloc::sync::Arc;
use core::time::Duration;
use minicbor::{Decode, Encode};

/// The part of the replicated state at one slot by which retention decides.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Liveness {
    /// Log time.
    #[n(0)]
    pub(crate) now: Duration,
    #[n(1)]
    pub(crate) timeline: Timeline,
    #[cbor(n(2), with = "crate::model::encoding::shared")]
    pub(crate) rules: Arc<Rules>,
    /// The default retention keeps the entries after this index.
    #[n(3)]
    pub(crate) default_cutoff: Index,
    /// See [`Rules::removal_delay`].
    #[n(4)]
    pub(crate) removal_delay: Duration,
}

/// What retention does with an entry. The order of the variants matters: an entry in several streams gets the greatest of their
/// decisions, so it expires only if it has expired in all of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Decision {
    /// Later entries have replaced it under `keepLast`.
    Superseded,
    /// It has expired by its type, and its stream continues.
    ExpiredByType,
    /// It is below its category's floor, or its stream has ended.
    ExpiredWithStream,
    ExpiredByDefault,
    /// Kept until its stream has more entries, or a tombstone.
    KeptByStream,
    /// As `KeptByStream`, but its stream is likely to end soon: it has expired by its type, but is the head of a stream without
    /// a rule.
    KeptAsHead,
    /// Kept until the log time `expiry`, at which it reaches this age.
    KeptUntil {
        expiry: Duration,
        age: Duration,
    },
    KeptByDefault,
    /// Kept only because it is in a stream that has no rule.
    KeptWithoutRule,
    /// Kept until the rules change.
    Kept,
}

impl Decision {
    pub(crate) fn is_expired(self) -> bool {
        self <= Decision::ExpiredByDefault
    }
}

/// What is known of a stream after one of its entries.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct StreamTail {
    /// The number of later entries, at least.
    pub(crate) later: u64,
    /// The number of those that no type's floor hides, at least.
    pub(crate) later_visible: u64,
    /// Whether the stream has expired since.
    pub(crate) has_ended: bool,
}

impl Liveness {
    /// The decision that keeps the entry, if it is younger than `age`.
    pub(crate) fn keep_for(&self, index: Index, age: Duration) -> Option<Decision> {
        // An entry after the newest point of the timeline counts as new, so that it never expires early.
        let appended_at = self.timeline.time_of(index).unwrap_or(self.now);
        let expiry = appended_at.saturating_add(age);
        (expiry > self.now).then_some(Decision::KeptUntil { expiry, age })
    }

    /// Keeps an entry that is above its floor. If the floor is late, the file is due again as soon as the floor has risen.
    fn keep_until_floor(&self, index: Index, age: Duration) -> Decision {
        inject!(FileDropsByAge, return self.keep_for(index, age).unwrap_or(Decision::ExpiredWithStream));
        self.keep_for(index, age.saturating_add(self.removal_delay))
            .unwrap_or(Decision::KeptUntil { expiry: self.now, age: Duration::ZERO })
    }

    fn by_default(&self, index: Index) -> Decision {
        if index > self.default_cutoff { Decision::KeptByDefault } else { Decision::ExpiredByDefault }
    }

    /// Decides on an entry. `tail` tells what follows it in the stream with a given tag.
    ///
    /// It stays as long as the rule for its type says, and as long as any of its streams has it. So one with the tags `cart:7`
    /// (`maxAge: 1d`) and `order:9` (`forever`) leaves the cart after a day, but never the log.
    pub(crate) fn decide(
        &self,
        floors: &Floors,
        index: Index,
        entry: &Entry,
        tail: &impl Fn(&str) -> StreamTail,
    ) -> Decision {
        let of_type = entry.event_type().and_then(|name| floors.types.get(name));
        inject!(TypeRuleIgnored, of_type = of_type.filter(|_| false));
        let is_type_expired = of_type.is_some_and(|floor| index <= floor.index);
        match of_type.and_then(|floor| floor.rule).filter(|_| !is_type_expired) {
            Some(Lifetime::MaxAge(age)) => return self.keep_until_floor(index, age),
            Some(_) => return Decision::Kept,
            None => {}
        }
        let without_streams = if is_type_expired { Decision::ExpiredByType } else { self.by_default(index) };
        let by_stream = entry.tags().map(|tag| self.decide_in_stream(floors, index, entry, tag, tail(tag)));
        inject!(ShortestStreamDecides, return by_stream.min().unwrap_or(without_streams));
        by_stream.max().unwrap_or(without_streams)
    }

    /// Decides for one of the entry's streams.
    pub(crate) fn decide_in_stream(
        &self,
        floors: &Floors,
        index: Index,
        entry: &Entry,
        tag: &str,
        tail: StreamTail,
    ) -> Decision {
        let rule = floors.stream_rule(tag);
        if matches!(rule, Some(Lifetime::KeepLast(count)) if tail.later_visible >= count) {
            return Decision::Superseded;
        }
        let is_type_expired = entry.event_type().is_some_and(|name| index <= floors.type_floor_in(tag, name));
        if tail.has_ended || index <= floors.stream_floor(tag) {
            return if is_type_expired { Decision::ExpiredByType } else { Decision::ExpiredWithStream };
        }
        // Without its head, the stream's version would return to an earlier entry.
        let may_be_head = tail.later == 0;
        inject!(FileDropsExpiredHead, may_be_head = false);
        if is_type_expired && !may_be_head && !delays_idle_stream(floors, index, entry, tag) {
            return Decision::ExpiredByType;
        }
        match rule {
            Some(Lifetime::MaxAge(age)) => self.keep_until_floor(index, age),
            Some(Lifetime::Forever) if !is_type_expired => Decision::Kept,
            Some(_) => Decision::KeptByStream,
            None if floors.is_truncated(tag) && index <= self.default_cutoff => Decision::ExpiredByDefault,
            None if is_type_expired => Decision::KeptAsHead,
            None if floors.is_truncated(tag) => Decision::KeptByDefault,
            None => Decision::KeptWithoutRule,
        }
    }
}

/// Whether the entry is a timer whose release has yet to bring the leader back to its stream.
fn delays_idle_stream(floors: &Floors, index: Index, entry: &Entry, tag: &str) -> bool {
    let Some(floor) = floors.of_stream(tag) else { return false };
    let jiffy = entry.due_jiffy();
    jiffy > 0
        && matches!(floor.rule, Some(Lifetime::MaxIdle(_)))
        && JobPosition { jiffy, index } > floor.timers.scanned
}

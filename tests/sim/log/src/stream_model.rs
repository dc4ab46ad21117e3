//! What streams are, from a user's side (docs: guides/retention.md): one list of entries for each name.
//!
//! It knows no files, floors or postings, and calls none of the product's retention code. The simulator tells it of each expiry in
//! the log, and it checks that. A test of real processes cannot see those, and calls [`StreamModel::expire_all_due`].

use crate::violation::{Violation, ensure};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use synod_log::Index;
use synod_log::retention::{Lifetime, Rule, Selector};

/// An entry, as one of its streams has it.
#[derive(Clone, Debug)]
struct Event {
    index: Index,
    time: Duration,
    event_type: String,
    is_type_expired: bool,
}

/// The streams of one log.
#[derive(Debug, Default)]
pub struct StreamModel {
    /// The entries of each stream since it last ended, without those that its category's `maxAge` has removed.
    streams: BTreeMap<String, Vec<Event>>,
    /// The streams of which the default retention or a loss has taken entries.
    truncated: BTreeSet<String>,
    /// How far each type has expired.
    expired_types: BTreeMap<String, Index>,
    now: Duration,
    rules: Vec<Rule>,
    /// Every rule that was ever set.
    all_rules: Vec<Rule>,
    /// Former rules, each with the end of its grace period.
    former: Vec<(Vec<Rule>, Duration)>,
}

impl StreamModel {
    /// Sets the log time, which ends grace periods.
    pub fn set_time(&mut self, now: Duration) {
        self.now = now;
        if self.former.extract_if(.., |(_, until)| *until <= now).count() > 0 {
            self.mark_expired_types();
        }
    }

    /// Replaces the rules. The former ones still protect their entries for the grace period, unless the new ones only add
    /// `keep: forever`.
    pub fn set_rules(&mut self, rules: &[Rule], grace_period: Duration) {
        self.all_rules.extend_from_slice(rules);
        let former = std::mem::replace(&mut self.rules, rules.to_vec());
        let only_keeps_more = former.iter().all(|rule| rules.contains(rule))
            && rules.iter().all(|rule| rule.lifetime == Lifetime::Forever || former.contains(rule));
        if !only_keeps_more && !grace_period.is_zero() {
            self.former.push((former, self.now + grace_period));
        }
        self.mark_expired_types();
    }

    /// What each set of rules in force says, the current one first.
    fn lifetimes(&self, selects: impl Fn(&Selector) -> bool) -> Vec<Option<Lifetime>> {
        let sets = [&self.rules].into_iter().chain(self.former.iter().map(|(rules, _)| rules));
        sets.map(|rules| Some(rules.iter().find(|rule| selects(&rule.selector))?.lifetime)).collect()
    }

    /// The rules in force for a stream, the current one first. `truncate` counts as none.
    pub fn stream_rules(&self, tag: &str) -> Vec<Option<Lifetime>> {
        let category = tag.split_once(':').unwrap_or_default().0;
        let rules =
            self.lifetimes(|selector| matches!(selector, Selector::Category(name) if name == category));
        rules.into_iter().map(|rule| rule.filter(|lifetime| *lifetime != Lifetime::Truncate)).collect()
    }

    /// Whether all rules in force let the default retention remove entries of this stream.
    pub fn may_be_truncated(&self, tag: &str) -> bool {
        let category = tag.split_once(':').unwrap_or_default().0;
        let own = self.lifetimes(|selector| matches!(selector, Selector::Category(name) if name == category));
        let others = self.lifetimes(|selector| *selector == Selector::OtherStreams);
        own.into_iter().zip(others).all(|(own, others)| own.or(others) == Some(Lifetime::Truncate))
    }

    /// The rules in force for a type, the current one first.
    pub fn type_rules(&self, event_type: &str) -> Vec<Option<Lifetime>> {
        self.lifetimes(
            |selector| matches!(selector, Selector::Types(all) if all.iter().any(|name| name == event_type)),
        )
    }

    /// Whether any rule in force is for this stream.
    pub fn has_rule(&self, tag: &str) -> bool {
        self.stream_rules(tag).iter().any(Option::is_some)
    }

    /// Whether any rule in force gives this stream a `keepLast`.
    pub fn has_keep_last(&self, tag: &str) -> bool {
        self.stream_rules(tag).iter().any(|rule| matches!(rule, Some(Lifetime::KeepLast(_))))
    }

    /// Whether this stream has a `keepLast`, or has ever had one.
    pub fn has_had_keep_last(&self, tag: &str) -> bool {
        let own = Selector::Category(tag.split_once(':').unwrap_or_default().0.into());
        self.all_rules
            .iter()
            .any(|rule| rule.selector == own && matches!(rule.lifetime, Lifetime::KeepLast(_)))
    }

    /// Whether an entry from this log time has reached the `maxAge` of all these rules.
    pub fn is_past_max_age(&self, rules: &[Option<Lifetime>], time: Duration) -> bool {
        rules.iter().all(|rule| matches!(rule, Some(Lifetime::MaxAge(age)) if self.now - time >= *age))
    }

    /// Whether the stream's last entry has reached the `maxIdle` of all rules.
    pub fn is_idle(&self, tag: &str) -> bool {
        let Some(head) = self.events(tag).last() else { return false };
        self.stream_rules(tag)
            .iter()
            .all(|rule| matches!(rule, Some(Lifetime::MaxIdle(idle)) if self.now - head.time >= *idle))
    }

    /// How far a type has expired.
    pub fn type_expired_through(&self, event_type: &str) -> Index {
        self.expired_types.get(event_type).copied().unwrap_or_default()
    }

    fn events(&self, tag: &str) -> &[Event] {
        self.streams.get(tag).map_or(&[], Vec::as_slice)
    }

    /// Every name that a stream has had.
    pub fn names(&self) -> Vec<String> {
        self.streams.keys().cloned().collect()
    }

    /// Appends an entry now.
    pub fn append(&mut self, index: Index, event_type: &str, tags: &[String]) {
        let event = Event { index, time: self.now, event_type: event_type.into(), is_type_expired: false };
        for tag in tags {
            self.streams.entry(tag.clone()).or_default().push(event.clone());
        }
    }

    /// Ends a stream by a tombstone of any kind.
    pub fn end(&mut self, tag: &str) {
        self.streams.insert(tag.into(), Vec::new());
    }

    /// Takes an entry from a stream: one that was truncated or lost, or one that a raised `keepLast` can no longer show.
    pub fn forget(&mut self, tag: &str, index: Index) {
        if self.state(tag).contains(&index) {
            self.truncated.insert(tag.into());
        }
        self.streams.entry(tag.into()).or_default().retain(|event| event.index != index);
    }

    /// Whether the default retention or a loss has ever taken an entry from the state of a stream with this name.
    pub fn is_truncated(&self, tag: &str) -> bool {
        self.truncated.contains(tag)
    }

    /// Whether the stream may end by expiry now.
    pub fn may_expire(&self, tag: &str) -> bool {
        let Some(head) = self.events(tag).last() else { return self.truncated.contains(tag) };
        let has_only_expired =
            !self.has_rule(tag) && self.events(tag).iter().all(|event| event.is_type_expired);
        has_only_expired || self.is_idle(tag) || self.is_past_max_age(&self.stream_rules(tag), head.time)
    }

    /// Lets the entries of a type expire up to an index. Returns the streams that must end with that.
    pub fn expire_type(&mut self, event_type: &str, through: Index) -> Vec<String> {
        let mut living = self.names();
        living.retain(|tag| !self.has_rule(tag) && !self.truncated.contains(tag) && !self.may_expire(tag));
        self.expired_types.insert(event_type.into(), through.max(self.type_expired_through(event_type)));
        self.mark_expired_types();
        living.retain(|tag| self.may_expire(tag));
        living
    }

    /// A type's rule does not shorten a stream with `keepLast`.
    fn mark_expired_types(&mut self) {
        for tag in self.names() {
            if self.has_keep_last(&tag) {
                continue;
            }
            for event in self.streams.entry(tag).or_default() {
                event.is_type_expired = Some(&event.index) <= self.expired_types.get(&event.event_type);
            }
        }
    }

    /// Removes the beginning of a category's streams.
    ///
    /// # Errors
    /// If that is early, or takes the head of a stream that has not ended.
    pub fn expire_category(&mut self, category: &str, through: Index) -> Result<(), Violation> {
        for tag in self.names().into_iter().filter(|tag| tag.starts_with(&format!("{category}:"))) {
            let events = self.events(&tag);
            let count = events.partition_point(|event| event.index <= through);
            let Some(newest) = events[..count].last() else { continue };
            let is_due = self.is_past_max_age(&self.stream_rules(&tag), newest.time);
            ensure!(is_due, "a TTL is never early", "{newest:?} of {tag} at {:?}", self.now);
            ensure!(count < events.len(), "a stream ends only by a tombstone", "{tag} loses {newest:?}");
            self.streams.entry(tag).or_default().drain(..count);
        }
        Ok(())
    }

    /// Lets everything expire that is due, as the log does within moments. Streams with timers are not modelled.
    pub fn expire_all_due(&mut self) {
        for event in Vec::from_iter(self.streams.values().flatten().cloned()) {
            let is_new = event.index > self.type_expired_through(&event.event_type);
            if is_new && self.is_past_max_age(&self.type_rules(&event.event_type), event.time) {
                self.expire_type(&event.event_type, event.index).iter().for_each(|tag| self.end(tag));
            }
        }
        for tag in self.names() {
            let (rules, is_idle) = (self.stream_rules(&tag), self.is_idle(&tag));
            let count = self
                .events(&tag)
                .partition_point(|event| is_idle || self.is_past_max_age(&rules, event.time));
            self.streams.entry(tag).or_default().drain(..count);
        }
    }

    fn visible(&self, tag: &str) -> Vec<&Event> {
        let version = self.version(tag);
        let mut events = Vec::from_iter(
            self.events(tag).iter().filter(|event| !event.is_type_expired || event.index == version),
        );
        let limit =
            |rule| if let Some(Lifetime::KeepLast(count)) = rule { count as usize } else { usize::MAX };
        let most_lenient = self.stream_rules(tag).into_iter().map(limit).max().unwrap_or(usize::MAX);
        events.split_off(events.len().saturating_sub(most_lenient))
    }

    /// The index of the stream's last entry; 0 if it has none.
    pub fn version(&self, tag: &str) -> Index {
        self.events(tag).last().map_or(Index(0), |head| head.index)
    }

    /// What a load of the stream returns.
    pub fn state(&self, tag: &str) -> Vec<Index> {
        self.visible(tag).iter().map(|event| event.index).collect()
    }

    /// What a load returns of the entries that are in all these streams or categories, at least one, and have one of these types, if
    /// any are given. The state of a category, such as `order:*`, is the union of the states of its streams.
    pub fn matches(&self, tags: &[String], types: &[String]) -> Vec<Index> {
        let has_heads = tags.iter().all(|tag| *tag == tags[0]) && types.is_empty();
        let is_match = |event: &&Event| {
            (has_heads || !event.is_type_expired) && (types.is_empty() || types.contains(&event.event_type))
        };
        let in_streams = |wanted: &String| {
            let is_wanted = |tag: &&String| {
                wanted.strip_suffix('*').map_or(*tag == wanted, |prefix| tag.starts_with(prefix))
            };
            let events = self.streams.keys().filter(is_wanted).flat_map(|tag| self.visible(tag));
            BTreeSet::from_iter(events.filter(is_match).map(|event| event.index))
        };
        Vec::from_iter(tags.iter().map(in_streams).reduce(|all, next| &all & &next).unwrap_or_default())
    }
}

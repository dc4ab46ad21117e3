//! The model: a list of all entries with their exact times, and the documented meaning of rules, deletions and conditions.

use super::member::View;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use synod_log::history::{Lifetime, Rule, Selector};
use synod_log::query::QueryItem;
use synod_log::value::{Condition, Entry, SystemEntryKind};
use synod_log::{Index, SystemState};

#[derive(Debug)]
pub(super) struct Row {
    pub(super) index: Index,
    pub(super) original: Entry,
    pub(super) time: Duration,
    /// The streams that it is still in.
    tags: Vec<String>,
    is_redacted: bool,
    /// What the log has of it.
    pub(super) stored: Option<Entry>,
}

impl Row {
    fn is_deleted(&self) -> bool {
        self.tags.is_empty() && self.original.tags().next().is_some()
    }

    pub(super) fn is_job(&self) -> bool {
        self.original.event_type() == Some("job") && !self.is_deleted() && !self.is_redacted
    }

    fn has_tag(&self, tag: &str) -> bool {
        self.original.tags().any(|own| own == tag)
    }

    /// Whether it matches with the tags that it was appended with, or with those that it has `now`.
    pub(super) fn matches(&self, item: &QueryItem, now: bool) -> bool {
        let has = |wanted: &String| {
            let mut tags = self.original.tags().filter(|tag| !now || self.tags.iter().any(|own| own == tag));
            tags.any(|tag| wanted.strip_suffix('*').map_or(tag == wanted, |prefix| tag.starts_with(prefix)))
        };
        let has_type =
            item.types.is_empty() || item.types.iter().any(|name| self.original.event_type() == Some(name));
        let is_visible = !now || self.stored.is_some() && !self.is_deleted();
        is_visible
            && if self.original.is_tombstone() {
                item.tags.iter().any(has)
            } else {
                has_type && item.tags.iter().all(has)
            }
    }
}

#[derive(Debug, Default)]
pub(super) struct Model {
    pub(super) rows: Vec<Row>,
    pub(super) now: Duration,
    pub(super) rules: Vec<Rule>,
    /// Former rules, and the end of their grace.
    pub(super) former: Vec<(Vec<Rule>, Duration)>,
    pub(super) default_age: Option<Duration>,
    /// The entries that the queue has finished or skipped, if it exists.
    pub(super) finished: Option<BTreeSet<Index>>,
    pub(super) keys: BTreeMap<Bytes, Duration>,
}

fn type_rule(rules: &[Rule], name: &str) -> Option<Lifetime> {
    rules.iter().find(|rule| rule.selector == Selector::Types(vec![name.into()])).map(|rule| rule.lifetime)
}

fn stream_rule(rules: &[Rule], tag: &str) -> Option<Lifetime> {
    let selector = Selector::Category(tag.split_once(':')?.0.into());
    rules.iter().find(|rule| rule.selector == selector).map(|rule| rule.lifetime)
}

/// The rules that govern an entry with these tags, each with its stream; `None` is the default.
fn lifetimes<'a>(
    rules: &[Rule],
    row: &Row,
    tags: impl Iterator<Item = &'a str>,
) -> Vec<(Option<Lifetime>, &'a str)> {
    let by_stream: Vec<_> = tags.map(|tag| (stream_rule(rules, tag), tag)).collect();
    let by_type = row.original.event_type().and_then(|name| type_rule(rules, name));
    if by_type.is_some() || by_stream.is_empty() { vec![(by_type, "")] } else { by_stream }
}

impl Model {
    fn rules_in_force(&self) -> impl Iterator<Item = &[Rule]> {
        let former = self.former.iter().filter(|(_, until)| self.now < *until);
        former.map(|(rules, _)| &rules[..]).chain([&self.rules[..]])
    }

    pub(super) fn append(&mut self, entry: Entry) {
        let tags: Vec<String> = entry.tags().map(String::from).collect();
        if entry.system_kind() == Some(SystemEntryKind::Idle) {
            let last = self.rows.iter().rfind(|row| row.stored.is_some() && row.tags.contains(&tags[0]));
            let idle = last.map_or(Duration::MAX, |last| self.now - last.time);
            let allows = |rules| matches!(stream_rule(rules, &tags[0]), Some(Lifetime::MaxIdle(limit)) if idle >= limit);
            assert!(self.rules_in_force().all(allows), "a stream that is not idle ends: {last:?}");
        } else if entry.is_tombstone() {
            for row in self
                .rows
                .iter_mut()
                .filter(|row| !row.original.system_kind().is_some_and(SystemEntryKind::is_deletion))
            {
                row.is_redacted |=
                    row.has_tag(&tags[0]) && entry.system_kind() == Some(SystemEntryKind::Erase);
                row.tags.retain(|tag| *tag != tags[0]);
            }
        }
        if let Some(record) = entry.key_record() {
            assert_eq!(
                self.keys.insert(record.key.to_vec().into(), self.now),
                None,
                "a retry is appended again"
            );
        }
        let (index, stored) = (Index(self.rows.len() as u64 + 1), Some(entry.clone()));
        self.rows.push(Row { index, original: entry, time: self.now, tags, is_redacted: false, stored });
    }

    /// Whether the rules let the entry go. With `must`: whether they demand it of a log that has long been quiet.
    fn is_expired(&self, rules: &[Rule], row: &Row, must: bool) -> bool {
        lifetimes(rules, row, row.tags.iter().map(String::as_str)).into_iter().all(|(lifetime, tag)| {
            let later =
                self.rows[row.index.0 as usize..].iter().filter(|later| !must || later.stored.is_some());
            let mut later =
                later.filter(|later| later.has_tag(tag)).map(|later| later.original.is_tombstone());
            match lifetime.or(self.default_age.map(Lifetime::MaxAge)) {
                None | Some(Lifetime::Forever) => false,
                Some(Lifetime::MaxAge(age)) => self.now - row.time >= age,
                Some(Lifetime::MaxIdle(_)) => must || later.any(|is_tombstone| is_tombstone),
                Some(Lifetime::KeepLast(count)) => {
                    later.filter(|is_tombstone| !is_tombstone).count() as u64 >= count
                }
            }
        })
    }

    /// Checks what the log has now against what it had, and takes it over.
    pub(super) fn compare(&mut self, view: &View, state: &SystemState) {
        let stored: BTreeMap<_, _> = view.after(Index(0)).collect();
        for position in 0..self.rows.len() {
            let row = &self.rows[position];
            let now = stored
                .get(&row.index)
                .copied()
                .filter(|entry| entry.system_kind() != Some(SystemEntryKind::KeyOnly));
            if now != row.stored.as_ref() {
                assert!(row.stored.is_some(), "a removed entry returns: {row:?}");
                assert!(
                    state.consumers().positions.values().all(|done| *done >= row.index),
                    "a held entry goes: {row:?}"
                );
                assert!(state.history().manifest.last_changed >= row.index, "a replica would skip {row:?}");
                if now.is_none() && !row.is_deleted() {
                    self.check_removal(row, state);
                }
            }
            if let Some(entry) = now {
                let seen = view.tombstones.view(row.index, entry.clone());
                let seen = seen.map(|seen| (seen.tags().map(String::from).collect(), seen.payload));
                let payload = if row.is_redacted { Bytes::new() } else { row.original.payload.clone() };
                assert_eq!(
                    seen,
                    (!row.is_deleted()).then(|| (row.tags.clone(), payload)),
                    "readers see {row:?} wrongly"
                );
            }
            self.rows[position].stored = now.cloned();
        }
    }

    fn check_removal(&self, row: &Row, state: &SystemState) {
        if row.original.is_tombstone() {
            let mut earlier = self.rows[..row.index.previous().0 as usize].iter().flat_map(|row| &row.stored);
            return assert!(
                earlier.all(|entry| entry.tags().all(|tag| !row.has_tag(tag))),
                "dropped too early: {row:?}"
            );
        }
        assert!(
            self.rules_in_force().all(|rules| self.is_expired(rules, row, false)),
            "a live entry is missing: {row:?}"
        );
        let is_unfinished =
            row.is_job() && self.finished.as_ref().is_some_and(|finished| !finished.contains(&row.index));
        assert!(!is_unfinished, "an unfinished job is missing: {row:?}");
        let by_default = lifetimes(&self.rules, row, row.tags.iter().map(String::as_str))
            .iter()
            .any(|(rule, _)| rule.is_none());
        assert!(
            !by_default || state.history().manifest.last_expired_by_default >= row.index,
            "no reader would miss {row:?}"
        );
    }

    /// Checks a log that has long been quiet, and that nothing holds.
    pub(super) fn check_space_is_freed(&self) {
        for row in self.rows.iter().filter(|row| row.original.system_kind() != Some(SystemEntryKind::Idle)) {
            let Some(stored) = &row.stored else { continue };
            let is_purged = stored.tags().eq(&row.tags) && stored.payload.is_empty() == row.is_redacted;
            assert!(
                is_purged && !self.is_expired(&self.rules, row, true),
                "{row:?} stays under {:?}",
                self.rules
            );
        }
    }

    /// Whether an append with this condition may succeed now.
    pub(super) fn holds(&self, item: &QueryItem, condition: &Condition, compacted: Index) -> bool {
        let covers = |rules| {
            item.tags.iter().any(|tag| stream_rule(rules, tag).is_some())
                || item.types.first().is_some_and(|name| type_rule(rules, name).is_some())
        };
        let after = condition.after;
        if after < compacted && !condition.retained_only && !self.rules_in_force().any(covers) {
            return false;
        }
        let mut matches = self.rows[after.0 as usize..].iter().filter(|row| row.matches(item, true));
        match (after, condition.exact) {
            (Index(0), true) => matches.next_back().is_none_or(|last| last.original.is_tombstone()),
            (Index(0), false) => matches.all(|row| row.original.is_tombstone()),
            // A writer that loaded a stream before its deletion is rejected, also after the purge.
            (_, true) if after > compacted => {
                matches.next().is_none()
                    && self.rows[after.previous().0 as usize].tags.contains(&item.tags[0])
            }
            _ => matches.next().is_none(),
        }
    }
}

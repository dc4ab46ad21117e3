//! Slow feeds with notices, as projections and watches use them, and the copies that they build.

use super::checks::{check_kept, may_be_alarmed, missing_through};
use crate::files::LogView;
use crate::models::removal::{Record, RemovalModel};
use crate::terms::HASHER;
use crate::violation::{Violation, ensure};
use std::collections::BTreeMap;
use synod_log::Index;
use synod_log::query::Query;
use synod_log::reads::{Feed, ResumeToken, Source, whole_appends};
use synod_log::retention::Footprint;
use synod_log::value::{Entry, LogEntry};

#[derive(Debug)]
pub(super) struct Projection {
    query: Query,
    feed: Feed,
    cursor: Index,
    /// The entries of each stream, each with whether the copy has its payload.
    streams: BTreeMap<String, Vec<(Index, bool)>>,
}

impl Projection {
    pub(super) fn new(log: &LogView<'_>, query: Query, is_consumer: bool) -> Projection {
        let token =
            ResumeToken { deletions: log.through(), ..ResumeToken::of_feed(log.history(), log.through()) };
        Projection {
            query,
            feed: Feed { token, has_notices: true, is_consumer },
            cursor: Index(0),
            streams: BTreeMap::new(),
        }
    }

    fn keeps(&self, tag: &str) -> bool {
        let Some(own) = self.query.items[0].tags.first() else { return true };
        own.strip_suffix('*').map_or(tag == own, |prefix| tag.starts_with(prefix))
    }

    /// The entry, if the feed delivers it.
    fn select(&self, log: &LogView<'_>, index: Index) -> Option<Entry> {
        let deletions = if self.feed.is_consumer { self.feed.token.deletions } else { log.through() };
        let entry =
            log.tombstones().view_with(index, log.stored(index)?.clone(), deletions, log.through())?;
        (self.query.matches(&entry) || self.query.matches_notice(&entry)).then_some(entry)
    }

    /// Returns false if it gets an error.
    pub(super) fn advance(
        &mut self,
        log: &LogView<'_>,
        model: &RemovalModel,
        limit: usize,
    ) -> Result<bool, Violation> {
        let (history, item) = (log.history(), &self.query.items[0]);
        if missing_through(log, &self.query) > self.cursor {
            return Ok(false);
        }
        if self.feed.possible_gap(history, &Footprint::of(&self.query, HASHER), self.cursor).is_some()
            && let Ok(Some(gap)) = self.feed.find_gap(log, &self.query, self.cursor)
        {
            let has_reason = [self.cursor, self.feed.token.erasures]
                .iter()
                .any(|seen| may_be_alarmed(log, model, item, *seen));
            ensure!(has_reason, "only its own data stops a feed", "{gap:?} for {self:?}");
            return Ok(false);
        }
        let (batch, through) = self.next_batch(log, model, limit)?;
        for record in model.after(self.cursor).iter().take_while(|record| record.index <= through) {
            let is_delivered = batch.iter().any(|(index, _)| *index == record.index);
            ensure!(
                is_delivered || !self.is_owed(record),
                "a feed skips no entry in silence",
                "{self:?} misses {record:?}"
            );
        }
        for (index, logged) in batch {
            self.apply(log, index, &logged.entry);
        }
        self.cursor = through;
        self.feed.advance(history, through);
        // The redactions come with the follow-up of their erasure.
        if through == log.through() && history.removals.followed.through >= history.removals.last_erasure {
            self.streams.iter().try_for_each(|(tag, kept)| check_kept(model, tag, kept))?;
            self.check_rows(model)?;
        }
        Ok(true)
    }

    /// About `limit` entries, and the index up to which these are all.
    fn next_batch(
        &self,
        log: &LogView<'_>,
        model: &RemovalModel,
        limit: usize,
    ) -> Result<(Vec<(Index, LogEntry)>, Index), Violation> {
        let found = log.all_matches(&self.query.terms(HASHER).with_notices(), self.cursor);
        let mut all = Vec::from_iter(
            found
                .into_iter()
                .filter_map(|index| Some((index, LogEntry { time: None, entry: self.select(log, index)? }))),
        );
        let whole = |length: usize| whole_appends(&all[..length], all[length].0.previous());
        let Some(length) = (limit..all.len()).map(whole).find(|length| *length > 0) else {
            return Ok((all, log.through()));
        };
        let (last, next) = (model.record(all[length - 1].0), model.record(all[length].0));
        ensure!(
            last.append != next.append || last.original.system_kind().is_some(),
            "an append is seen whole",
            "{last:?} without {next:?}"
        );
        all.truncate(length);
        Ok((all, next.index.previous()))
    }

    /// Whether the feed must get this entry, or an error.
    fn is_owed(&self, record: &Record) -> bool {
        let (item, token) = (&self.query.items[0], self.feed.token);
        let has_expired = !record.expired_in.is_empty()
            && record.matches_with(item, &|tag| record.expired_in.iter().any(|own| own == tag));
        // A real consumer also holds what expires. This one is not registered, so entries under a rule may leave before their purge.
        let is_deleted_later = |tag: &str| record.deleted_from(tag) > Some(token.deletions);
        let is_deleted = record.was_purged
            && record.redacted_by.is_none()
            && record.original.system_kind().is_none()
            && record.matches_with(item, &is_deleted_later);
        record.index > token.seen && (has_expired || self.feed.is_consumer && is_deleted)
    }

    fn apply(&mut self, log: &LogView<'_>, index: Index, entry: &Entry) {
        for (listed, _) in entry.redacted_entries() {
            if self
                .select(log, listed)
                .is_some_and(|redacted| redacted.redacted_by() > self.feed.token.erasures)
            {
                self.streams
                    .values_mut()
                    .flatten()
                    .filter(|(own, _)| *own == listed)
                    .for_each(|(_, has_payload)| *has_payload = false);
            }
        }
        for tag in Vec::from_iter(entry.tags().filter(|tag| self.keeps(tag))) {
            let kept = self.streams.entry(tag.into()).or_default();
            if entry.is_tombstone() {
                kept.clear()
            } else {
                kept.push((index, entry.system_kind().is_none()))
            }
        }
    }

    /// The watch of a stream or a category has every stream's version, once it has caught up.
    fn check_rows(&self, model: &RemovalModel) -> Result<(), Violation> {
        if self.query.items[0].tags.is_empty() {
            return Ok(());
        }
        for tag in model.streams.names().iter().filter(|tag| self.keeps(tag)) {
            let found =
                self.streams.get(tag).and_then(|kept| kept.last()).map_or(Index(0), |(index, _)| *index);
            let is_right = found == model.streams.version(tag) || model.streams.is_truncated(tag);
            ensure!(
                is_right,
                "a watch converges",
                "{tag} is at {found:?}, not {:?}",
                model.streams.version(tag)
            );
        }
        Ok(())
    }
}

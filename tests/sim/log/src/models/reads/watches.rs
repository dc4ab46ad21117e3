//! Slow watches of a category. Whenever the member would call their copy consistent, it must be the table at that index.

use super::checks::{missing_through, query_of};
use crate::files::LogView;
use crate::models::removal::RemovalModel;
use crate::terms::HASHER;
use crate::violation::{Violation, ensure};
use std::collections::BTreeMap;
use synod_log::Index;
use synod_log::query::Query;
use synod_log::reads::{Feed, ResumeToken, Source};
use synod_log::retention::Footprint;
use synod_log::value::Entry;

/// The version of each row.
type Table = BTreeMap<String, Index>;

#[derive(Debug)]
pub(super) struct Watch {
    /// The category's name, with its colon.
    prefix: String,
    query: Query,
    feed: Feed,
    cursor: Index,
    /// The end of the log when its connection began.
    began_at: Index,
    consistent_from: Index,
    copy: Table,
    /// What the appended entries up to the cursor give.
    expected: Table,
}

fn apply(table: &mut Table, prefix: &str, index: Index, entry: &Entry) {
    for tag in entry.tags().filter(|tag| tag.starts_with(prefix)) {
        if entry.is_tombstone() {
            table.remove(tag)
        } else {
            table.insert(tag.into(), index)
        };
    }
}

impl Watch {
    /// A watch that has just listed the rows of this stream's category.
    pub(super) fn new(log: &LogView<'_>, model: &RemovalModel, tag: &str) -> Watch {
        let prefix = format!("{}:", tag.split_once(':').unwrap_or_default().0);
        let (last, mut rows) = (log.through(), Table::new());
        for record in model.after(Index(0)) {
            apply(&mut rows, &prefix, record.index, &record.original);
        }
        Watch {
            query: query_of(vec![format!("{prefix}*")], Vec::new()),
            prefix,
            feed: Feed {
                token: ResumeToken::of_feed(log.history(), last),
                has_notices: true,
                is_consumer: false,
            },
            cursor: last,
            began_at: last,
            consistent_from: Index(0),
            copy: rows.clone(),
            expected: rows,
        }
    }

    /// Reads about `limit` indexes, perhaps on a new connection. Returns false if it must list the rows again.
    pub(super) fn advance(
        &mut self,
        log: &LogView<'_>,
        model: &RemovalModel,
        limit: usize,
        reconnects: bool,
    ) -> Result<bool, Violation> {
        let (history, names, last) = (log.history(), Footprint::of(&self.query, HASHER), log.through());
        if missing_through(log, &self.query) > self.cursor
            || self.feed.possible_gap(history, &names, self.cursor).is_some()
        {
            return Ok(false);
        }
        // A client resumes only where its copy is consistent.
        if reconnects && self.cursor >= self.consistent_from {
            self.began_at = last;
        }
        let unread = model.after(self.cursor);
        let Some(through) = unread.iter().take(limit).next_back().map(|record| record.append) else {
            return Ok(true);
        };
        let deletions = self.feed.deletions_through(self.began_at);
        for record in unread.iter().take_while(|record| record.index <= through) {
            apply(&mut self.expected, &self.prefix, record.index, &record.original);
            let stored = log.stored(record.index).cloned();
            if let Some(entry) =
                stored.and_then(|entry| log.tombstones().view_with(record.index, entry, deletions, last))
            {
                apply(&mut self.copy, &self.prefix, record.index, &entry);
            }
        }
        let consistent_from = self.feed.consistent_from(history, &names, self.cursor, self.began_at, last);
        (self.cursor, self.consistent_from) = (through, self.consistent_from.max(consistent_from));
        ensure!(self.consistent_from <= last, "a watch at the end of the log has an update", "{self:?}");
        ensure!(
            self.cursor < self.consistent_from || self.copy == self.expected,
            "each update of a watch is a state that existed",
            "{self:?}"
        );
        Ok(true)
    }
}

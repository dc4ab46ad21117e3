//! Slow readers of a state: loads of many pages, and snapshots that are brought up to date now and then.

use super::checks::{check_kept, load, may_be_alarmed, missing_through, query_of, select};
use crate::files::LogView;
use crate::models::removal::{Record, RemovalModel};
use crate::terms::HASHER;
use crate::violation::{Violation, ensure};
use synod_log::Index;
use synod_log::history::Range;
use synod_log::query::Query;
use synod_log::reads::{self, Moment, Source, StateFilter};

/// A load of a stream or a category that reads a few entries with each request.
#[derive(Debug)]
pub(super) struct PagedLoad {
    query: Query,
    moment: Moment,
    cursor: Index,
    /// The end of the log at its last request.
    last: Index,
    /// What the model had at the first page, and the load has not read.
    unread: Vec<Index>,
    /// The log's count of removals and changes of rules then.
    changes: (u64, u64),
}

fn changes(log: &LogView<'_>) -> (u64, u64) {
    (log.history().manifest.change_count, log.history().rules.version)
}

impl PagedLoad {
    pub(super) fn new(log: &LogView<'_>, model: &RemovalModel, tag: String) -> PagedLoad {
        let (query, last) = (query_of(vec![tag], Vec::new()), log.through());
        let Ok(moment) = Moment::new(log.history(), &query, last, HASHER).narrow(log, &query);
        PagedLoad {
            unread: model.streams.matches(&query.items[0].tags, &[]),
            query,
            moment,
            cursor: Index(0),
            last,
            changes: changes(log),
        }
    }

    /// Returns false if it has ended, or must start again.
    pub(super) fn advance(
        &mut self,
        log: &LogView<'_>,
        model: &RemovalModel,
        limit: usize,
    ) -> Result<bool, Violation> {
        let (query, at) = (&self.query, self.moment.index);
        if missing_through(log, query) > self.cursor {
            return Ok(false);
        }
        let (read, unread) =
            (Range { after: Index(0), through: self.cursor }, Range { after: self.cursor, through: at });
        if self.moment.can_continue(log, query, read, unread, self.last) != Ok(true) {
            let is_erased = |record: &Record| {
                record.matched(&query.items[0]) && (record.redacted_by.is_some() || record.is_deletion())
            };
            let has_reason = changes(log) != self.changes
                || log.history().removals.last_erasure > self.last
                    && model.after(self.cursor).iter().any(is_erased);
            ensure!(has_reason, "appends, deletions and expiry do not disturb a load", "{self:?}");
            return Ok(false);
        }
        let floors = self.moment.restore_floors(log.history(), HASHER);
        let Ok(filter) = StateFilter::with_floors(&log.through_index(at), &floors, &query.items);
        let found = select(log, query, &filter, self.cursor);
        // An erasure takes effect at once.
        self.unread.retain(|index| found.contains(index) || model.record(*index).redacted_by.is_none());
        ensure!(found == self.unread, "all pages show the state at the first", "{self:?} finds {found:?}");
        self.cursor = self.unread.drain(..limit.min(found.len())).next_back().unwrap_or(at);
        self.last = log.through();
        Ok(!self.unread.is_empty())
    }
}

/// What an application has folded of one stream: the entries, each with whether it had the payload.
#[derive(Debug, Default)]
pub(super) struct Snapshot {
    tag: String,
    entries: Vec<(Index, bool)>,
    /// The end of the log at its last request.
    seen: Index,
}

impl Snapshot {
    pub(super) fn new(tag: String) -> Snapshot {
        Snapshot { tag, ..Snapshot::default() }
    }

    /// Returns false if it gets a reset or an error.
    pub(super) fn advance(&mut self, log: &LogView<'_>, model: &RemovalModel) -> Result<bool, Violation> {
        let query = query_of(vec![self.tag.clone()], Vec::new());
        if missing_through(log, &query) > self.seen {
            return Ok(false);
        }
        let (mut state, filter) = load(log, &query);
        if !self.entries.is_empty() {
            if let Ok(Some(reset)) = filter.check_snapshot(log, &query, reads::Snapshot::at(self.seen)) {
                ensure!(
                    may_be_alarmed(log, model, &query.items[0], self.seen),
                    "only its own data resets a snapshot",
                    "{reset:?} for {self:?}"
                );
                return Ok(false);
            }
            check_kept(model, &self.tag, &self.entries)?;
            let mut appended = model.after(self.seen).iter().filter(|record| record.was_in_stream(&self.tag));
            let missed =
                appended.find(|record| !state.contains(&record.index) && !model.is_type_expired(record));
            ensure!(missed.is_none(), "a load leaves out no entry in silence", "{self:?} misses {missed:?}");
        }
        state.retain(|index| *index > self.seen);
        self.entries.extend(state.iter().map(|index| (*index, model.record(*index).has_payload())));
        self.seen = log.through();
        Ok(true)
    }
}

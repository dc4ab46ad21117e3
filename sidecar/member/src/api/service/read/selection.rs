//! Which entries a reader gets: an index proposes candidates, and the entries themselves decide.

use super::pages::{PAGE, PagePermit, acquire_permit};
use crate::api::convert;
use crate::api::failure::{self, Result};
use crate::api::service::scope::Remote;
use crate::net::access::{Grant, Permission};
use crate::replica::driver::Handle;
use crate::replica::log_view::{Page, ReadError, ReadView, Scan};
use std::sync::{Arc, OnceLock};
use synod_index::Direction;
use synod_log::Index;
use synod_log::query::{Query, TermQuery};
use synod_log::state_machine::history::History;
use synod_log::value::LogEntry;
use synod_proto::v1;
use tokio::time::Instant;

/// What a reader accepts of removals (docs: socket.md, "Reading after retention").
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::api) enum Mode {
    /// Accepts the gaps that rules and deletions leave, because somebody has asked for those, but not those of the default retention.
    Default,
    /// Accepts every gap.
    RetainedOnly,
    /// Accepts no gap, and also gets deleted entries and system entries: a replica must see exactly what was appended.
    Raw,
}

impl Mode {
    pub(in crate::api) fn new(retained_only: bool, raw: bool) -> Result<Mode> {
        match (retained_only, raw) {
            (false, false) => Ok(Mode::Default),
            (true, false) => Ok(Mode::RetainedOnly),
            (false, true) => Ok(Mode::Raw),
            (true, true) => {
                Err(failure::invalid("a raw read never skips entries: set either `raw` or `retained_only`"))
            }
        }
    }
}

/// What one reader asks for, within its grant.
pub(in crate::api) struct Selection {
    query: Query,
    terms: OnceLock<TermQuery>,
    mode: Mode,
    /// Set if it limits the categories that the reader may see.
    grant: Option<Arc<Grant>>,
}

impl Selection {
    /// For a query that is known to be within the client's grant.
    pub(in crate::api) fn new(remote: Option<&Remote>, query: Query, mode: Mode) -> Selection {
        let grant =
            remote.filter(|remote| remote.readable().is_some()).map(|remote| remote.principal.grant.clone());
        Selection { terms: OnceLock::new(), query, mode, grant }
    }

    /// Validates and authorizes a request.
    pub(in crate::api) fn requested(
        remote: Option<&Remote>,
        query: Option<v1::Query>,
        mode: Mode,
    ) -> Result<Selection> {
        let mut query = query.unwrap_or_default();
        if let Some(remote) = remote {
            if mode == Mode::Raw {
                remote.principal.require("raw read", Some(Permission::Raw))?;
            }
            remote.scope_query("read", &mut query)?;
        }
        Ok(Selection::new(remote, convert::query(Some(query))?, mode))
    }

    /// The query's hashes, with those of its tombstones. A subscription may begin before the log has its hash function; until
    /// then, every entry is a candidate.
    pub(super) fn terms(&self, handle: &Handle) -> &TermQuery {
        static ALL: TermQuery = Query { items: Vec::new() };
        match handle.final_hasher() {
            Some(hasher) => self.terms.get_or_init(|| self.query.terms(hasher).with_tombstones()),
            None => &ALL,
        }
    }

    pub(in crate::api) fn is_filtered(&self) -> bool {
        !self.query.matches_all()
    }

    /// The lowest index at which this reader can start now.
    pub(in crate::api) fn first_index(&self, handle: &Handle) -> Index {
        let history = handle.applied_history().read().history.clone();
        self.first_in(&history)
    }

    /// Where a reader starts that asks for all retained entries.
    pub(in crate::api) fn first_retained(&self, handle: &Handle) -> Index {
        let history = handle.applied_history().read().history.clone();
        if self.would_skip_kept(&history) {
            // `check_start` rejects this index. An error is better than silently leaving out entries that rules have kept.
            return history.manifest.min_reader_position().next();
        }
        self.first_in(&history)
    }

    /// Whether rules may have kept entries before the first index at which this reader can start.
    fn would_skip_kept(&self, history: &History) -> bool {
        if self.mode != Mode::Default || history.rules.is_empty() {
            return false;
        }
        history.manifest.min_reader_position().next() < self.first_in(history)
    }

    /// The lowest index from which the log has no gap that this reader does not accept.
    ///
    /// Suppose that a rule keeps the category `order` forever, and the default retention has removed other entries up to index 50.
    /// A read of `order:9` can start at 1. A read of `cart:7` can start only at 51, because it may have lost entries.
    pub(in crate::api) fn first_in(&self, History { manifest, rules, .. }: &History) -> Index {
        match self.mode {
            Mode::Raw => return manifest.last_changed.next(),
            Mode::RetainedOnly => return Index(1),
            Mode::Default => {}
        }
        // A log with rules has gaps by design, so a reader of the whole log gets all that remains.
        if !self.is_filtered() && !rules.is_empty() {
            return manifest.min_reader_position().next();
        }
        let may_have_lost_matches = manifest.last_expired_by_default > Index(0) && !rules.covers(&self.query);
        if may_have_lost_matches { manifest.last_expired_by_default.next() } else { Index(1) }
    }

    /// Fails if this reader would meet a gap that it does not accept, from this index on.
    pub(in crate::api) fn check_start(&self, view: &ReadView, from: Index) -> Result<(), ReadError> {
        // The common case of a reader near the tail needs no look at the rules.
        if from > view.history.manifest.last_changed {
            return Ok(());
        }
        let first = self.first_in(&view.history);
        if from >= first {
            return Ok(());
        }
        if self.would_skip_kept(&view.history) {
            return Err(ReadError::Incomplete { first });
        }
        Err(ReadError::Compacted { first })
    }

    /// Returns the first page of a scan, and the permit for its memory. Backwards, it ends at [`Selection::first_in`].
    pub(in crate::api) async fn page(
        &self,
        view: &ReadView,
        mut scan: Scan,
        deadline: Instant,
    ) -> Result<(Page, Option<PagePermit>), ReadError> {
        match scan.direction {
            Direction::Forward => self.check_start(view, scan.range.after.next())?,
            Direction::Backward => {
                scan.range.after = scan.range.after.max(self.first_in(&view.history).previous())
            }
        }
        let limit = scan.bounds.entries;
        loop {
            // The search may wait for the tag index, so it runs before the page takes one of the few permits.
            let candidates = scan.candidates(view, self.terms(&view.handle), deadline).await?;
            let permit = acquire_permit().await;
            let page = scan.read(view, candidates).await?;
            let Page { entries: stored, mut through } =
                page.within_match_budget(self.query.term_count()).await;
            let is_full = stored.len() >= limit;
            let mut entries = self.select(view, stored)?;
            // If all of a small page was hidden, read it again, once, at the default size. Otherwise a read with a limit of 1
            // would take a request for each entry of a deleted stream.
            if entries.is_empty() && is_full && scan.bounds.entries < PAGE.entries {
                scan.bounds.entries = PAGE.entries;
                continue;
            }
            // The larger page may have more than the reader has asked for.
            if entries.len() > limit {
                entries.truncate(limit);
                through = entries.last().map_or(through, |(index, _)| *index);
            }
            return Ok((Page { entries, through }, permit));
        }
    }

    /// What this reader gets of these stored entries. Deletions are applied first, because they can take the tag that matched.
    pub(in crate::api) fn select(
        &self,
        view: &ReadView,
        stored: Vec<(Index, LogEntry)>,
    ) -> Result<Vec<(Index, LogEntry)>, ReadError> {
        let mut entries = if self.mode == Mode::Raw { stored } else { view.hide_deleted(stored)? };
        if self.is_filtered() {
            entries.retain(|(_, logged)| self.query.matches(&logged.entry));
        } else if self.mode != Mode::Raw {
            // System entries are only for readers that ask for them, by a query that names their type.
            entries.retain(|(_, logged)| !logged.entry.is_system());
        }
        Ok(entries)
    }

    /// Selected entries as messages, without the tags that the grant may not read.
    pub(in crate::api) fn messages(&self, entries: Vec<(Index, LogEntry)>) -> Vec<v1::Entry> {
        let mut messages: Vec<_> =
            entries.into_iter().map(|(index, logged)| convert::entry(index.0, logged)).collect();
        if let Some(readable) = self.grant.as_ref().and_then(|grant| grant.categories.read.as_ref()) {
            messages.iter_mut().for_each(|entry| entry.tags.retain(|tag| readable.contain(tag)));
        }
        messages
    }
}

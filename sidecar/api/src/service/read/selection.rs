//! Which entries a reader gets: an index proposes candidates, and the entries themselves decide.

use super::encoding::encode_page;
use super::pages::{PAGE, PagePermit, acquire_permit};
use crate::convert;
use crate::failure::{self, Result};
use crate::position::{Position, QueryHash};
use crate::service::scope::Remote;
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use synod_files::index::Direction;
use synod_log::Index;
use synod_log::query::{Query, TermQuery};
use synod_log::reads::{Feed, Moment, ResumeToken, StateFilter, last_tombstone_after};
use synod_log::retention::Footprint;
use synod_log::value::{LogEntry, SystemEntryKind};
use synod_member::replica::driver::Handle;
use synod_member::replica::log_view::{Page, ReadError, ReadView, Scan};
use synod_net::access::{Grant, Permission};
use synod_proto::codec;
use synod_proto::v1;
use tokio::time::Instant;

/// With this many candidates, a lookup of the stream's last tombstone costs less than reading entries that it may have deleted.
const MANY_CANDIDATES: usize = 64;

/// What a reader accepts of removals (docs: reference/api.md, "Reading after retention").
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Accepts what rules and deletions removed before it began, but no loss, and no gap of the default retention.
    Default,
    /// Accepts every gap.
    RetainedOnly,
    /// Accepts no gap, and also gets deleted entries and system entries: a replica must see exactly what was appended.
    Raw,
}

impl Mode {
    pub(crate) fn new(mode: v1::ReadMode, retained_only: bool) -> Result<Mode> {
        match (retained_only, mode == v1::ReadMode::Raw) {
            (false, false) => Ok(Mode::Default),
            (true, false) => Ok(Mode::RetainedOnly),
            (false, true) => Ok(Mode::Raw),
            (true, true) => Err(failure::invalid(
                "a raw read never skips entries, so it cannot have `retained_only`: to skip the missing ones, choose another `mode`, \
                 or start the raw read after them",
            )),
        }
    }
}

/// What one reader asks for, within its grant.
pub(crate) struct Selection {
    pub(crate) query: Query,
    /// Of the query as it was requested, before a grant narrowed it.
    pub(super) query_hash: QueryHash,
    /// Whether that query names a stream or a category.
    pub(super) names_streams: bool,
    terms: OnceLock<TermQuery>,
    footprint: OnceLock<Footprint>,
    pub(super) mode: Mode,
    /// Whether it also gets the entries of [`Query::matches_notice`], or if it is raw, those of [`Query::may_be_changed_by`].
    pub(super) has_notices: bool,
    /// Whether it is a consumer that cannot be sent redactions, and so gets an error instead.
    pub(super) stops_at_redactions: bool,
    /// What a feed has seen, if it must learn of later removals.
    pub(super) feed: Option<Feed>,
    /// Set if it limits the categories that the reader may see.
    grant: Option<Arc<Grant>>,
}

impl Selection {
    /// For a query that is known to be within the client's grant.
    pub(crate) fn new(remote: Option<&Remote>, query: Query, mode: Mode) -> Selection {
        let grant =
            remote.filter(|remote| remote.readable().is_some()).map(|remote| remote.principal.grant.clone());
        Selection {
            terms: OnceLock::new(),
            footprint: OnceLock::new(),
            query,
            mode,
            has_notices: false,
            stops_at_redactions: false,
            feed: None,
            query_hash: QueryHash::default(),
            names_streams: true,
            grant,
        }
    }

    pub(crate) fn with_notices(self, has_notices: bool) -> Selection {
        Selection { has_notices: has_notices && (self.mode != Mode::Raw || self.is_filtered()), ..self }
    }

    pub(crate) fn with_hash(self, query_hash: QueryHash) -> Selection {
        Selection { query_hash, ..self }
    }

    /// Whether it is a projection or a watch, which keeps a copy of its entries.
    pub(super) fn keeps_copy(&self) -> bool {
        self.has_notices && self.mode != Mode::Raw
    }

    /// Validates and authorizes a request.
    pub(crate) fn requested(remote: Option<&Remote>, mut query: v1::Query, mode: Mode) -> Result<Selection> {
        let query_hash = QueryHash::of(&query);
        let names_streams =
            query.items.iter().any(|item| !item.tags.is_empty() || !item.categories.is_empty());
        if let Some(remote) = remote {
            if mode == Mode::Raw {
                remote.principal.require("raw read", Some(Permission::Raw))?;
            }
            remote.scope_query("read", &mut query)?;
        }
        Ok(Selection {
            query_hash,
            names_streams,
            ..Selection::new(remote, convert::query(Some(query))?, mode)
        })
    }

    /// The query's hashes, with those of its tombstones. A subscription may begin before the log has its hash function; until
    /// then, every entry is a candidate.
    pub(super) fn terms(&self, handle: &Handle) -> &TermQuery {
        static ALL: TermQuery = Query { items: Vec::new() };
        match handle.final_hasher() {
            Some(hasher) if self.has_notices && self.mode == Mode::Raw => {
                self.terms.get_or_init(|| self.query.terms(hasher).with_all_tombstones())
            }
            Some(hasher) if self.has_notices || self.stops_at_redactions => {
                self.terms.get_or_init(|| self.query.terms(hasher).with_notices())
            }
            Some(hasher) => self.terms.get_or_init(|| self.query.terms(hasher).with_tombstones()),
            None => &ALL,
        }
    }

    pub(crate) fn is_filtered(&self) -> bool {
        !self.query.matches_all()
    }

    /// The tag, if it selects all of one stream and accepts no gap in it.
    pub(super) fn whole_stream(&self) -> Option<&str> {
        let [item] = &self.query.items[..] else { return None };
        item.whole_stream().filter(|_| self.mode == Mode::Default)
    }

    /// The names in the query. Only for a log that has had entries, and so has its hash function.
    pub(super) fn footprint(&self, view: &ReadView) -> &Footprint {
        self.footprint.get_or_init(|| Footprint::of(&self.query, view.handle.hasher()))
    }

    /// Where a feed starts that asks for all retained entries.
    pub(super) fn start_with_retained(&mut self, view: &ReadView) -> Index {
        let first = self.first_in(view);
        let has_loss = self.mode == Mode::Default && view.history.removals.gaps.unaccepted_loss > Index(0);
        if !has_loss && !self.would_skip_kept(view) {
            return first;
        }
        // For streams, `check_start` rejects this index. That is better than the rest of a stream without its beginning.
        if let Some(feed) = self.feed.as_mut().filter(|_| !self.names_streams) {
            feed.token.accepted = first.previous();
        }
        Index(1)
    }

    /// Whether rules or streams may have kept entries before the first index at which this reader can start.
    fn would_skip_kept(&self, view: &ReadView) -> bool {
        let may_have_earlier = view.history.manifest.empty_through().next() < self.first_in(view);
        self.mode == Mode::Default && view.history.removals.gaps.has_kept_by_rule && may_have_earlier
    }

    /// The lowest index from which the log has no gap that this reader does not accept.
    pub(crate) fn first_in(&self, view: &ReadView) -> Index {
        let history = &view.history;
        let missing = match self.mode {
            Mode::Raw if history.manifest.last_changed > Index(0) && self.has_notices => {
                history.changed_match_or_deletion(self.footprint(view))
            }
            Mode::Raw if history.manifest.last_changed > Index(0) => {
                history.changed_match(self.footprint(view))
            }
            Mode::Default if history.manifest.last_expired_by_default > Index(0) => {
                history.missing_match(self.footprint(view))
            }
            _ => Index(0),
        };
        missing.next()
    }

    /// Makes this a feed that must learn of later removals.
    pub(super) fn set_feed(&mut self, token: ResumeToken, is_consumer: bool) {
        self.feed = Some(Feed { token, has_notices: self.has_notices, is_consumer });
    }

    /// The highest index that the feed may miss if it continues at `from`, as far as the watermarks tell.
    pub(super) fn possible_gap(&self, view: &ReadView, from: Index) -> Option<Index> {
        let may_miss = self.mode == Mode::Default && from <= view.history.manifest.last_changed;
        self.feed.filter(|_| may_miss)?.possible_gap(&view.history, self.footprint(view), from.previous())
    }

    /// As [`Selection::check_start`], and also fails if a feed has missed an entry, a tombstone or a redaction.
    pub(super) async fn check_resume(
        &self,
        view: &ReadView,
        from: Index,
        deadline: Instant,
    ) -> Result<(), ReadError> {
        self.check_start(view, from)?;
        let Some(feed) = self.possible_gap(view, from).and(self.feed) else { return Ok(()) };
        let (query, last) = (self.query.clone(), view.state_index(Index(0))?);
        let gap = view.search(last, deadline, move |source| feed.find_gap(source, &query, from.previous()));
        Box::pin(gap).await?.map_or(Ok(()), |gap| Err(ReadError::Missed(gap)))
    }

    /// Fails if this reader would meet a loss or a truncation that it does not accept, from this index on.
    pub(crate) fn check_start(&self, view: &ReadView, from: Index) -> Result<(), ReadError> {
        // The common case of a reader near the tail needs no look at the names.
        if from > view.history.manifest.last_changed {
            return Ok(());
        }
        let lost = view.history.removals.gaps.unaccepted_loss;
        if self.mode == Mode::Default && from <= lost {
            return Err(ReadError::Lost { through: lost });
        }
        let first = self.first_in(view);
        if from.max(self.feed.unwrap_or_default().token.accepted.next()) < first {
            return Err(if self.would_skip_kept(view) {
                ReadError::Incomplete { first }
            } else {
                ReadError::Compacted { first }
            });
        }
        Ok(())
    }

    /// The position after a page of a feed that ends at `through`, in a log that ends at `last`.
    pub(super) fn feed_position(&self, view: &ReadView, through: Index, last: Index) -> Position {
        let token = self.feed.map_or_else(|| new_feed(view, last), |feed| feed.token);
        Position::of_feed(through, token).with_query(self.query_hash).with_end(last)
    }

    /// The moment of a read of a state at `last`, which has more than one page.
    pub(super) async fn moment(
        &self,
        view: &ReadView,
        last: Index,
        deadline: Instant,
    ) -> Result<Moment, ReadError> {
        let hasher = view.handle.hasher();
        let moment = Moment::new(&view.history, &self.query, last, hasher);
        if !Moment::has_rising_floor(&view.history, &self.query, hasher) {
            return Ok(moment);
        }
        let query = self.query.clone();
        view.search(last, deadline, move |source| moment.narrow(source, &query)).await
    }

    /// The position after a page of a state. `moment` is that of the first page, unless there is only one.
    pub(super) fn state_position(
        &self,
        view: &ReadView,
        through: Index,
        has_more: bool,
        moment: Option<&Moment>,
        last: Index,
    ) -> Position {
        let position = match moment {
            Some(moment) if has_more => Position::of_page(through, moment, last, view.handle.hasher()),
            _ => Position::new(through, moment.map_or(last, |moment| moment.index)),
        };
        position.with_query(self.query_hash).with_end(last)
    }

    /// Returns the first page of a scan, and the permit for its memory. Backwards, it ends at [`Selection::first_in`].
    pub(crate) async fn page(
        &self,
        view: &ReadView,
        mut scan: Scan,
        state: Option<&StateFilter>,
        deadline: Instant,
    ) -> Result<(Page, Option<PagePermit>), ReadError> {
        match scan.direction {
            Direction::Forward => self.check_resume(view, scan.range.after.next(), deadline).await?,
            Direction::Backward => scan.range.after = scan.range.after.max(self.first_in(view).previous()),
        }
        if let Some(filter) = state {
            scan.range.after = scan.range.after.max(filter.start(&self.query.items));
        }
        let limit = scan.bounds.entries;
        loop {
            // The search may wait for the tag index, so it runs before the page takes one of the few permits.
            let candidates = scan.candidates(view, self.terms(&view.handle), deadline).await?;
            if let Some(filter) = state
                && candidates.as_ref().is_some_and(|found| found.count() >= MANY_CANDIDATES)
                && let Some(tombstone) = Box::pin(self.deleted_through(view, scan, filter, deadline)).await?
            {
                scan.range.after = tombstone;
                continue;
            }
            let permit = acquire_permit().await;
            let page = scan.read(view, candidates).await?;
            let Page { entries: stored, mut through } =
                page.within_match_budget(self.query.term_count()).await;
            let is_full = stored.len() >= limit;
            let mut entries = match state {
                Some(filter) if filter.has_undecided_category(&self.query.items, scan.range.after) => {
                    let filter = Box::pin(self.with_streams(view, filter, &stored, deadline)).await?;
                    self.select(view, stored, Some(&filter))?
                }
                _ => self.select(view, stored, state)?,
            };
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

    /// The tombstone after which a forward load of a whole stream can continue. Until a purge, the index still lists the entries
    /// of a stream that was deleted and created again.
    async fn deleted_through(
        &self,
        view: &ReadView,
        scan: Scan,
        filter: &StateFilter,
        deadline: Instant,
    ) -> Result<Option<Index>, ReadError> {
        let after = scan.range.after;
        let may_skip = scan.direction == Direction::Forward && view.history.deletions.last_tombstone > after;
        let Some(tag) = self.whole_stream().filter(|_| may_skip).map(str::to_owned) else { return Ok(None) };
        view.search(filter.through, deadline, move |source| last_tombstone_after(source, &tag, after)).await
    }

    /// The filter with the bounds of the streams of these entries.
    async fn with_streams(
        &self,
        view: &ReadView,
        filter: &StateFilter,
        stored: &[(Index, LogEntry)],
        deadline: Instant,
    ) -> Result<StateFilter, ReadError> {
        let mut tags = BTreeSet::new();
        for (index, logged) in stored {
            tags.extend(
                filter.undecided_streams(&self.query.items, *index, &logged.entry).map(str::to_owned),
            );
        }
        let filter = filter.clone();
        view.search(filter.through, deadline, move |source| {
            filter.with_streams(source, tags.iter().map(String::as_str))
        })
        .await
    }

    /// What this reader gets of these stored entries. Deletions are applied first, because they can take the tag that matched.
    pub(crate) fn select(
        &self,
        view: &ReadView,
        stored: Vec<(Index, LogEntry)>,
        state: Option<&StateFilter>,
    ) -> Result<Vec<(Index, LogEntry)>, ReadError> {
        let mut entries = if self.mode == Mode::Raw { stored } else { view.hide_deleted(stored)? };
        if let Some(filter) = state {
            entries.retain(|(index, logged)| filter.matches(&self.query.items, *index, &logged.entry));
        } else if self.has_notices && self.mode == Mode::Raw {
            entries.retain(|(_, LogEntry { entry, .. })| {
                self.query.matches(entry) || self.query.may_be_changed_by(entry)
            });
        } else if self.has_notices || self.stops_at_redactions {
            // A reader that began after a redaction has never had the payload.
            let erasures = self.feed.unwrap_or_default().token.erasures;
            entries.retain(|(_, LogEntry { entry, .. })| match entry.redacted_stream() {
                Some(_) => entry.redacted_by() > erasures && self.query.matches_notice(entry),
                None if self.is_filtered() => {
                    let is_erasure = entry.system_kind() == Some(SystemEntryKind::Erase);
                    self.query.matches(entry)
                        || (self.has_notices || is_erasure) && self.query.matches_notice(entry)
                }
                None => !entry.is_system(),
            });
        } else if self.is_filtered() {
            entries.retain(|(_, logged)| self.query.matches(&logged.entry));
        } else if self.mode != Mode::Raw {
            // System entries are only for readers that ask for them, by a query that names their type.
            entries.retain(|(_, logged)| !logged.entry.is_system());
        }
        Ok(entries)
    }

    /// As [`Selection::messages`], but usually as one [placeholder](codec::encoded_page), which saves the allocations of each entry.
    pub(super) fn encoded(&self, entries: Vec<(Index, LogEntry)>) -> Vec<v1::Entry> {
        // A copy of large payloads costs more than their messages, and doubles the memory of the page.
        const LARGE_PAYLOAD_BYTES: usize = 16 << 10;
        let payload_bytes: usize = entries.iter().map(|(_, logged)| logged.entry.payload.len()).sum();
        if self.grant.is_some() || entries.is_empty() || payload_bytes >= entries.len() * LARGE_PAYLOAD_BYTES
        {
            return self.messages(entries);
        }
        vec![codec::encoded_page(encode_page(entries))]
    }

    /// Selected entries as messages, without the tags that the grant may not read.
    pub(crate) fn messages(&self, entries: Vec<(Index, LogEntry)>) -> Vec<v1::Entry> {
        let mut messages: Vec<_> =
            entries.into_iter().map(|(index, logged)| convert::entry(index.0, logged)).collect();
        if let Some(readable) = self.grant.as_ref().and_then(|grant| grant.categories.read.as_ref()) {
            messages.iter_mut().for_each(|entry| entry.tags.retain(|tag| readable.contain(tag)));
        }
        messages
    }
}

/// The token of a feed that begins with nothing, when the log ends at `last`. The view may be newer than that.
pub(super) fn new_feed(view: &ReadView, last: Index) -> ResumeToken {
    ResumeToken {
        erasures: last,
        ..ResumeToken::of_feed(&view.history, last.max(view.history.manifest.last_changed))
    }
}

/// The mode in a request. An unknown one is not taken for the default.
pub(super) fn parse_mode(mode: i32) -> Result<v1::ReadMode> {
    v1::ReadMode::try_from(mode).map_err(|_| failure::invalid("`mode` must be STATE, EVENTS, CHANGES or RAW"))
}

//! The position that every read returns, and that reads, subscriptions and conditions accept (docs: reference/api.md, "Positions").
//!
//! Clients store it, so it is a protobuf message, which can gain a field. A forged one harms only its own reader. The
//! exception is the index of a read of several pages, which shows entries that were deleted since: that is signed.

use crate::failure::{self, Result};
use crate::log_id;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use prost::Message;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use synod_log::history::History;
use synod_log::query::{Query as LogQuery, TermHash, TermHasher};
use synod_log::reads::{Coverage, Moment, ResumeToken, Snapshot};
use synod_log::{ClusterId, Index, Time};
use synod_member::replica::driver::Handle;
use synod_member::replica::shared::Shared;
use synod_proto::v1::Query;

/// The longest text that is decoded, in bytes. It has room for the floors of all types and categories.
const MAX_BYTES: usize = 128 << 10;

const DAMAGED: &str = "`position` must be that of an earlier response, unchanged";

/// A hash of what a reader selects, whatever the order of its names; 0 for the whole log. It detects mistakes, not forgeries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct QueryHash(u32);

impl QueryHash {
    pub(crate) fn of(query: &Query) -> QueryHash {
        let mut all = 0_u32;
        for item in &query.items {
            let mut sum = 0_u32;
            for (kind, names) in [(b't', &item.types), (b's', &item.tags), (b'c', &item.categories)] {
                sum = names.iter().fold(sum, |sum, name| sum.wrapping_add(hash_name(kind, name)));
            }
            // Not linear, so that "a and b" differs from "a or b".
            all = all.wrapping_add(sum.reverse_bits());
        }
        QueryHash(all)
    }

    /// As [`QueryHash::of`], for [`Query::of_stream`].
    pub(crate) fn of_stream(stream: &str) -> QueryHash {
        QueryHash(hash_name(b's', stream).reverse_bits())
    }
}

fn hash_name(kind: u8, name: &str) -> u32 {
    let digest = Sha256::new().chain_update([kind]).chain_update(name).finalize();
    u32::from_le_bytes([digest[0], digest[1], digest[2], digest[3]])
}

/// A [`Moment`] without its index.
#[derive(Clone, PartialEq, Message)]
struct EncodedMoment {
    #[prost(fixed64, tag = "1")]
    signature: u64,
    #[prost(btree_map = "fixed64, uint64", tag = "2")]
    floors: BTreeMap<u64, u64>,
    #[prost(fixed64, tag = "3")]
    rules: u64,
    #[prost(bool, tag = "4")]
    has_live_heads: bool,
}

/// What a reader has got so far.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Position {
    /// A forward reader continues after this index.
    #[prost(uint64, tag = "1")]
    through: u64,
    /// Set by a backward read: the index of its next page, or 0 after its last.
    #[prost(uint64, optional, tag = "2")]
    backward_next: Option<u64>,
    /// How far the log went beyond `through` when the reader was last up to date; negative once a feed has passed that index.
    #[prost(sint64, tag = "3")]
    seen_offset: i64,
    /// The stamp of a feed: see [`ResumeToken`].
    #[prost(uint64, optional, tag = "4")]
    feed_stamp: Option<u64>,
    /// Set in a read of a state that has more pages. Its index is [`Position::seen`].
    #[prost(message, optional, tag = "5")]
    moment: Option<EncodedMoment>,
    #[prost(uint64, tag = "6")]
    accepted: u64,
    /// See [`History::state_token`]; 0 if the reader must not cache its entries.
    #[prost(uint64, tag = "7")]
    pub(crate) state_token: u64,
    /// The start time of a subscription that no entry has reached yet, in microseconds.
    #[prost(uint64, optional, tag = "8")]
    start_time: Option<u64>,
    /// See [`QueryHash`].
    #[prost(fixed32, tag = "9")]
    query: u32,
    /// Whether it is the end of the log, and the reader has no entries.
    #[prost(bool, tag = "10")]
    is_tail: bool,
    /// See [`ResumeToken::erasures`], if that is not [`Position::seen`]. Between pages, the erasures that the last one has applied.
    #[prost(uint64, optional, tag = "11")]
    erasures: Option<u64>,
    /// See [`ResumeToken::deletions`].
    #[prost(uint64, tag = "12")]
    deletions: u64,
    /// Whether the reader has asked to begin beyond the end of the log.
    #[prost(bool, tag = "13")]
    is_ahead: bool,
    /// The halves of the log id. They are encoded last, so that a truncated position is invalid.
    #[prost(fixed64, optional, tag = "14")]
    log_high: Option<u64>,
    #[prost(fixed64, optional, tag = "15")]
    log_low: Option<u64>,
    /// No entry up to [`Position::reached`] had a later time, in microseconds.
    #[prost(uint64, optional, tag = "16")]
    time: Option<u64>,
    /// The [`Coverage`] of a projection.
    #[prost(fixed32, repeated, tag = "17")]
    clauses: Vec<u32>,
    #[prost(btree_map = "fixed32, uint64", tag = "18")]
    former_clauses: BTreeMap<u32, u64>,
}

impl Position {
    /// Of a reader that has all matches up to `through`, as they were at `seen`.
    pub(crate) fn new(through: Index, seen: Index) -> Position {
        Position {
            through: through.0,
            seen_offset: seen.0.wrapping_sub(through.0).cast_signed(),
            ..Position::default()
        }
    }

    pub(crate) fn of_feed(through: Index, token: ResumeToken) -> Position {
        Position {
            feed_stamp: Some(token.stamp),
            accepted: token.accepted.0,
            erasures: (token.erasures != token.seen).then_some(token.erasures.0),
            deletions: token.deletions.0,
            ..Position::new(through, token.seen)
        }
    }

    /// Of a feed that knows only its index. It may have passed an erasure, but not yet the markers that report its redactions.
    pub(crate) fn of_index(through: Index) -> Position {
        Position { erasures: Some(0), is_ahead: true, ..Position::new(through, through) }
    }

    /// Between two pages of a state, of which the last was read when the log ended at `last`.
    pub(crate) fn of_page(through: Index, moment: &Moment, last: Index, hasher: TermHasher) -> Position {
        let floors = moment.floors.iter().map(|(name, index)| (name.0, index.0)).collect();
        let encoded = EncodedMoment {
            signature: hasher.signature(moment.index),
            floors,
            rules: moment.rules,
            has_live_heads: moment.has_live_heads,
        };
        Position { moment: Some(encoded), erasures: Some(last.0), ..Position::new(through, moment.index) }
    }

    /// The position, as given out by a member whose log ends at `last`.
    pub(crate) fn with_end(self, last: Index) -> Position {
        Position { is_ahead: self.through() > last, ..self }
    }

    /// An index that the log had when this position was made.
    pub(crate) fn reached(&self) -> Index {
        if self.is_ahead { Index(0) } else { self.through().max(self.seen()).max(self.page_erasures()) }
    }

    /// The latest time of the reader's entries, if the log may have been rolled back since. That restarts every member, so a
    /// position with an entry from after this member's start needs no check.
    pub(crate) fn time_before_restart(&self, handle: &Handle) -> Option<Time> {
        self.time.map(Time).filter(|time| *time < handle.opened_at())
    }

    /// The erasures up to this index were applied to the reader's last page.
    pub(crate) fn page_erasures(&self) -> Index {
        self.erasures.map_or(self.seen(), Index)
    }

    /// The same for all that it has read.
    fn applied_erasures(&self) -> Index {
        if self.moment.is_some() { self.seen() } else { self.page_erasures() }
    }

    /// The moment of the first page, if a read in this direction has more.
    pub(crate) fn moment(&self, is_backward: bool, hasher: TermHasher) -> Result<Option<Moment>> {
        let Some(encoded) = self.moment.as_ref().filter(|_| is_backward == self.is_backward()) else {
            return Ok(None);
        };
        if encoded.signature != hasher.signature(self.seen()) {
            return Err(failure::invalid(DAMAGED));
        }
        let floors = encoded.floors.iter().map(|(name, index)| (TermHash(*name), Index(*index))).collect();
        Ok(Some(Moment {
            index: self.seen(),
            floors,
            rules: encoded.rules,
            has_live_heads: encoded.has_live_heads,
        }))
    }

    pub(crate) fn of_tail(last: Index, token: ResumeToken) -> Position {
        Position { is_tail: true, ..Position::of_feed(last, token) }
    }

    pub(crate) fn with_query(self, QueryHash(query): QueryHash) -> Position {
        Position { query, ..self }
    }

    pub(crate) fn with_coverage(self, coverage: &Coverage) -> Position {
        Position {
            clauses: coverage.current.iter().copied().collect(),
            former_clauses: coverage.former.iter().map(|(clause, through)| (*clause, through.0)).collect(),
            ..self
        }
    }

    /// What the reader has asked for so far. It now sends `query`, which has this hash.
    pub(crate) fn coverage(&self, query: &LogQuery, hash: QueryHash) -> Coverage {
        // The position of a read has only the hash.
        if self.clauses.is_empty() && (self.query == 0 || QueryHash(self.query) == hash) {
            return Coverage::of(query);
        }
        Coverage {
            current: self.clauses.iter().copied().collect(),
            former: self.former_clauses.iter().map(|(clause, through)| (*clause, Index(*through))).collect(),
        }
    }

    pub(crate) fn with_state_token(self, state_token: u64) -> Position {
        Position { state_token, ..self }
    }

    pub(crate) fn with_backward_next(self, next: Index) -> Position {
        Position { backward_next: Some(next.0), ..self }
    }

    pub(crate) fn with_start_time(self, time: Option<Time>) -> Position {
        Position { start_time: time.map(|time| time.0), ..self }
    }

    pub(crate) fn pending_start_time(&self) -> Option<Time> {
        self.start_time.map(Time)
    }

    pub(crate) fn through(&self) -> Index {
        Index(self.through)
    }

    pub(crate) fn is_backward(&self) -> bool {
        self.backward_next.is_some()
    }

    pub(crate) fn seen(&self) -> Index {
        Index(self.through.wrapping_add_signed(self.seen_offset))
    }

    /// The index at which a read in this direction continues. The request's `from`, unless it is 0, can skip ahead but not go back,
    /// so that a client may repeat its first request with each new position.
    pub(crate) fn start(&self, from: u64, is_backward: bool) -> Result<Index> {
        if self.is_tail && from > 0 {
            return Ok(Index(from));
        }
        if !is_backward {
            return Ok(self.through().next().max(Index(from)));
        }
        match self.backward_next.unwrap_or(self.through) {
            0 => Err(failure::invalid("no entry precedes this `position`: stop at the page without `more`")),
            next if from == 0 => Ok(Index(next)),
            next => Ok(Index(next.min(from))),
        }
    }

    /// The position after one entry of the subscription's message whose position is `text`; `None` if that is invalid.
    pub(crate) fn within_message(text: &str, entry: Index) -> Option<String> {
        let (end, log) = Position::from_text(text)?;
        let Position { through, seen_offset, .. } = Position::new(entry, end.seen());
        Some(Position { through, seen_offset, ..end }.encode_text(log))
    }

    /// For a feed that continues here.
    pub(crate) fn feed(&self, history: &History) -> ResumeToken {
        ResumeToken {
            seen: self.seen(),
            stamp: self.feed_stamp.unwrap_or(history.manifest.change_count),
            accepted: Index(self.accepted),
            erasures: self.applied_erasures(),
            deletions: Index(self.deletions),
        }
    }

    /// For a read of a state that continues here. The caller has added its own appends up to `through`.
    pub(crate) fn snapshot(&self, through: Index) -> Snapshot {
        Snapshot { through, seen: self.seen().max(through), erasures: self.applied_erasures() }
    }

    /// The text that clients get, of a read at this member.
    pub(crate) fn into_text(self, log: ClusterId, handle: &Handle) -> String {
        let applied = handle.position();
        let time = applied.time.filter(|_| (Index(1)..=applied.index).contains(&self.reached()));
        Position { time: time.map(|time| time.0), ..self }.encode_text(log)
    }

    fn encode_text(self, log: ClusterId) -> String {
        let log = u128::from_be_bytes(log.0);
        let id =
            Position { log_high: Some((log >> 64) as u64), log_low: Some(log as u64), ..Position::default() };
        let rest = Position { log_high: None, log_low: None, ..self };
        let mut bytes = Vec::with_capacity(rest.encoded_len() + id.encoded_len());
        rest.encode_raw(&mut bytes);
        id.encode_raw(&mut bytes);
        URL_SAFE_NO_PAD.encode(bytes)
    }

    fn from_text(text: &str) -> Option<(Position, ClusterId)> {
        if text.len() > MAX_BYTES {
            return None;
        }
        let position = Position::decode(&URL_SAFE_NO_PAD.decode(text).ok()?[..]).ok()?;
        let log = u128::from(position.log_high?) << 64 | u128::from(position.log_low?);
        let has_successors = position.through().max(position.seen()).0.max(position.accepted) < u64::MAX;
        has_successors.then_some((position, ClusterId(log.to_be_bytes())))
    }

    /// The position in a request; `None` if it is empty. Fails if it is damaged, or of another log, or of another query
    /// than the given one.
    pub(crate) fn parse(
        shared: &Shared,
        text: &str,
        query: impl FnOnce() -> Option<QueryHash>,
    ) -> Result<Option<Position>> {
        if text.is_empty() {
            return Ok(None);
        }
        let Some((position, log)) = Position::from_text(text) else {
            return Err(failure::invalid(DAMAGED));
        };
        log_id::check_id(shared, log)?;
        // A reader of the whole log has seen the matches of any query.
        if position.query != 0 && query().is_some_and(|query| query != QueryHash(position.query)) {
            return Err(failure::invalid(
                "`position` is of a read of other entries: send it with the same stream or query",
            ));
        }
        Ok(Some(position))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_keeps_its_log_and_is_invalid_if_truncated() {
        let log = ClusterId(*b"0123456789abcdef");
        for seen in [0, 9, 1 << 40].map(Index) {
            let position = Position { time: Some(7), clauses: vec![1], ..Position::new(Index(9), seen) };
            let text = position.with_state_token(4).encode_text(log);
            let (position, its_log) = Position::from_text(&text).unwrap();
            assert_eq!(
                (position.through(), position.seen(), position.state_token, its_log),
                (Index(9), seen, 4, log)
            );
            assert!((0..text.len()).all(|length| Position::from_text(&text[..length]).is_none()));
        }
    }
}

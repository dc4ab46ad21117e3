//! Where a subscription begins, and what its reader has seen by then.

use super::selection::{Mode, Selection, new_feed};
use super::{consistency, time_search};
use crate::failure::{self, Result};
use crate::position::Position;
use synod_log::reads::{Coverage, ResumeToken};
use synod_log::{Index, Time};
use synod_member::replica::driver::Handle;
use synod_member::replica::log_view::{ReadView, with_view};
use synod_member::replica::shared::Shared;
use synod_proto::Timestamp;
use synod_proto::v1::subscribe_request::{End, Start};
use synod_proto::v1::{Failure, Reason, Resource, SubscribeRequest};
use tokio::time::Instant;

/// The result of [`resolve`].
pub(super) struct Beginning {
    /// The first index to search.
    pub(super) next: Index,
    /// The last index of the log, as fresh as the request needs it.
    pub(super) last: Index,
    /// Entries before this time are skipped.
    pub(super) not_before: Option<Time>,
    /// Empty unless the reader keeps a copy.
    pub(super) coverage: Coverage,
}

#[derive(Clone, Copy)]
struct Consumer {
    position: Index,
    registered_at: Index,
}

/// Whether the request begins at the position of its consumer.
pub(super) fn starts_at_consumer(request: &SubscribeRequest) -> bool {
    request.start.is_none() && request.position.is_empty() && !request.consumer.is_empty()
}

/// Finds the first index, and records in the selection what the reader has seen.
pub(super) async fn resolve(
    shared: &Shared,
    mut request: SubscribeRequest,
    selection: &mut Selection,
    deadline: Instant,
) -> Result<Beginning> {
    let handle = shared.handle();
    let position = resolve_position(shared, selection, &mut request)?;
    let ends_at_tail = matches!(request.end, Some(End::Tail(_)));
    // These refer to the log's present state, which a lagging member does not know.
    if matches!(request.start, Some(Start::Now(_))) || !request.consumer.is_empty() || ends_at_tail {
        consistency::read_point(shared, None, deadline).await?;
    }
    if let Some(position) = &position {
        consistency::catch_up(&handle, position, deadline).await?;
    }
    if (selection.has_notices || selection.stops_at_redactions) && ends_at_tail {
        wait_for_markers(&handle, deadline).await?;
    }
    let coverage = resolve_coverage(&handle, selection, position.as_ref(), deadline).await?;
    let consumer = find_consumer(&handle, &request).await?;
    // The state may be ahead of what readers see.
    let last = handle.position().index.max(consumer.map_or(Index(0), |consumer| consumer.position));
    let view = ReadView::new(&handle);
    let token =
        position.as_ref().map_or_else(|| new_feed(&view, last), |position| position.feed(&view.history));
    selection.set_feed(token, false);

    let mut not_before = position.as_ref().and_then(Position::pending_start_time);
    let next = match (&request.start, consumer) {
        (None, Some(consumer)) => start_at_consumer(&view, selection, consumer.position),
        (Some(Start::From(0)) | None, _) => {
            let message = "a subscription needs a `position` or a start, and indexes begin at 1: set `from` to 1, or `now`";
            return Err(failure::rejected(Reason::Invalid.of(Resource::Index), message).into());
        }
        (Some(Start::From(index)), _) => Index(*index),
        (Some(Start::FirstRetained(_)), _) => selection.start_with_retained(&view),
        (Some(Start::Now(_)), _) => last.next(),
        (Some(Start::Time(time)), _) => {
            let index =
                time_search::index_at(&handle, *not_before.insert(parse_time(time)?), deadline).await?;
            index.max(selection.start_with_retained(&ReadView::new(&handle)))
        }
    };
    if let Some((consumer, feed)) = consumer.zip(selection.feed.as_mut()) {
        // A reader that starts over behind its consumer builds a new copy, which needs nothing that is deleted by now.
        let starts_over = position.is_none() && next <= consumer.position;
        feed.token.deletions =
            feed.token.deletions.max(if starts_over { last } else { consumer.registered_at });
        feed.is_consumer = true;
    }
    Ok(Beginning { next, last, not_before, coverage })
}

/// What a projection has asked for, once it continues with this query. Fails if its position has passed matches of the query
/// without getting them.
async fn resolve_coverage(
    handle: &Handle,
    selection: &Selection,
    position: Option<&Position>,
    deadline: Instant,
) -> Result<Coverage> {
    let query = &selection.query;
    if !selection.keeps_copy() {
        return Ok(Coverage::default());
    }
    let Some(position) = position else { return Ok(Coverage::of(query)) };
    let (coverage, cursor) = (position.coverage(query, selection.query_hash), position.through());
    let continued = coverage.continued_with(query, cursor);
    if cursor == Index(0) || coverage.includes(query) {
        return Ok(continued);
    }
    let search = |view: ReadView| {
        let (coverage, query) = (coverage.clone(), query.clone());
        async move {
            let last = view.state_index(view.handle.position().index)?;
            view.search(last, deadline, move |source| coverage.find_gap(source, &query, cursor)).await
        }
    };
    let Some(gap) = with_view(handle, deadline, search).await? else { return Ok(continued) };
    let advice = match (gap.can_rebuild, selection.mode) {
        (true, _) => {
            "discard what it has built, and begin again from index 1. A read model with `reset` does so by itself"
        }
        (false, Mode::RetainedOnly) => return Ok(continued),
        (false, _) => {
            "the log cannot rebuild what it has built. To continue without those entries, set `retained_only`"
        }
    };
    let message =
        format!("the query now selects entries that this reader has passed with another query: {advice}");
    Err(Failure { can_reload: Some(gap.can_rebuild), ..failure::rejected(Reason::Compacted, message) }.into())
}

/// What the subscriber has got before, if anything. With a position, the request's start becomes an index.
fn resolve_position(
    shared: &Shared,
    selection: &Selection,
    request: &mut SubscribeRequest,
) -> Result<Option<Position>> {
    // A release may change the query of a projection: see `resolve_coverage`.
    let required_hash = || (!selection.keeps_copy()).then_some(selection.query_hash);
    let position = Position::parse(shared, &request.position, required_hash)?;
    let from = if let Some(Start::From(from)) = request.start { from } else { 0 };
    let Some(position) = position else {
        // A client that continues at an index has the earlier entries, and must learn if later ones are gone.
        return Ok((from > 1).then(|| Position::of_index(Index(from - 1))));
    };
    request.start = Some(Start::From(position.start(from, false)?.0));
    Ok(Some(position))
}

/// A consumer holds what expires. So such a gap after its position is from before it was put there, and is accepted.
fn start_at_consumer(view: &ReadView, selection: &mut Selection, done: Index) -> Index {
    if done > Index(0) {
        let token = Position::of_index(done).feed(&view.history);
        selection.set_feed(token, false);
        let seen = selection.possible_gap(view, done.next()).unwrap_or(done);
        selection.set_feed(ResumeToken { seen, ..token }, false);
    }
    // A new consumer begins among the entries that streams and rules have kept. If the default retention had overtaken it since, it
    // would not be intact.
    let accepted = selection.first_in(view).previous();
    let may_accept = selection.mode == Mode::Default && !view.history.has_only_default_retention();
    if let Some(feed) =
        selection.feed.as_mut().filter(|_| may_accept && done >= view.history.manifest.min_reader_position())
    {
        feed.token.accepted = accepted;
    }
    done.next()
}

async fn find_consumer(handle: &Handle, request: &SubscribeRequest) -> Result<Option<Consumer>> {
    let name = &request.consumer;
    if name.is_empty() {
        return Ok(None);
    }
    let own = name.clone();
    let read = handle.inspect(move |state| {
        let all = state.consumers();
        let consumer = Consumer {
            position: *all.positions().get(&own)?,
            registered_at: *all.registered_at().get(&own)?,
        };
        Some((consumer, all.check_intact(&own).map_err(synod_log::ApplyError::from)))
    });
    let (consumer, intact) = read.await?.flatten().ok_or_else(|| failure::unknown_consumer(name))?;
    if starts_at_consumer(request) {
        intact.map_err(|error| failure::of_consumer(name, failure::rejection(&error.into())))?;
    }
    Ok(Some(consumer))
}

/// An applied index up to which the log has the redaction markers of all erasures so far.
async fn wait_for_markers(handle: &Handle, deadline: Instant) -> Result<Index> {
    let removals = || handle.applied_history().read().history.removals.clone();
    let erasure = removals().last_erasure;
    consistency::wait_for_follow_up(handle, erasure, deadline).await;
    let now = removals();
    if now.followed.through < erasure {
        return Err(failure::rejected(
            Reason::Behind,
            "the leader has yet to append the markers of an erasure: retry",
        )
        .into());
    }
    Ok(handle.applied(now.last_redaction_marker, deadline).await?)
}

/// Parses the time in a request.
fn parse_time(wire: &Timestamp) -> Result<Time> {
    synod_proto::micros(wire).map(Time).ok_or_else(|| {
        let message = "the time is invalid or before 1970";
        failure::rejected(Reason::Invalid, message).into()
    })
}

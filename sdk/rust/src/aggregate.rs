//! Aggregates: load a stream, decide, and append unless it has changed
//! (docs: design/clients.md, "Deciding on a stream").

use crate::read::state;
use crate::retry::{Backoff, deadline_after, with_retries};
use crate::stream_cache::{Revision, StreamCopy};
use crate::{
    AppendError, AppendOptions, Appended, Change, Consistency, Deduplication, Entry, EventStream,
    LoadOptions, Reason, RequestError, Resource, read,
};
use std::hash::{BuildHasher, RandomState};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;
use synod_proto::v1::LookupKeyRequest;
use tokio::time::Instant;

const MIN_BACKOFF: Duration = Duration::from_millis(2);
const MAX_BACKOFF: Duration = Duration::from_millis(200);
/// The attempts on the state of the client's own member. If that member lags, the first one conflicts, and the second has the
/// entry that it lacked.
const LOCAL_ATTEMPTS: usize = 2;

/// A state that is derived from the entries of a stream. The default is that of a stream without entries.
pub trait Aggregate: Default {
    /// Applies the next entry.
    fn evolve(&mut self, entry: &Entry);
}

/// The state of a stream at a version. Store it anywhere, and pass it back to read only the later entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Snapshot<S> {
    /// The state.
    pub state: S,
    /// The index of its last entry; 0 if there is none.
    pub version: u64,
    /// Where the stream was read: an opaque text, by which the log tells whether the state is still valid.
    pub position: String,
}

impl<S: Aggregate> Snapshot<S> {
    fn advance(mut self, entries: &[Entry], position: &str) -> Snapshot<S> {
        for entry in entries {
            self.state.evolve(entry);
            self.version = entry.index;
        }
        Snapshot { position: position.to_owned(), ..self }
    }
}

/// The result of [`EventStream::decide`].
#[derive(Debug)]
#[non_exhaustive]
pub struct Decision<S> {
    /// The state on which the decision was made, without the new entries. For a duplicate, it may be any later state.
    pub snapshot: Snapshot<S>,
    /// `None` if the decision had no entries.
    pub appended: Option<Appended>,
}

/// Why [`EventStream::decide`] failed.
#[derive(Debug, thiserror::Error)]
pub enum DecideError<E> {
    /// The application's function returned this error. Nothing was appended.
    #[error("{0}")]
    Rejected(E),
    /// The stream could not be loaded, or the key could not be looked up. This call appended nothing.
    #[error(transparent)]
    Load(RequestError),
    /// The append failed; with [`AppendError::ConditionFailed`] if other writers came first until the timeout.
    #[error(transparent)]
    Append(AppendError),
}

impl EventStream {
    /// Returns the stream's current state. With a snapshot it reads only the entries from that on; one of another log or
    /// of a stream that was deleted or redacted since is ignored. A snapshot keeps the effect of entries that have expired.
    ///
    /// # Errors
    /// See [`EventStream::load`]; also `Reason::Compacted` if the stream, or entries that the snapshot lacks, may have expired.
    pub async fn fold<S: Aggregate>(
        &self,
        snapshot: Option<Snapshot<S>>,
    ) -> Result<Snapshot<S>, RequestError> {
        if let Some(old) = snapshot.filter(|old| !old.position.is_empty() && old.version > 0) {
            let options = LoadOptions { start: old.version.saturating_add(1), ..LoadOptions::default() };
            match state::read_pages(&self.client, self.query(), options, old.position.clone()).await {
                Ok(loaded) => {
                    state::check_start(options.start, loaded.through)?;
                    return Ok(old.advance(&loaded.entries, &loaded.position));
                }
                Err(
                    RequestError { can_reload: Some(true), .. }
                    | RequestError { reason: Reason::OtherLog, .. },
                ) => {}
                // After an expiry, the application's snapshot may be the only record of the entries.
                Err(error) => return Err(error),
            }
        }
        let loaded = state::load(&self.client, self.query(), LoadOptions::default()).await?;
        Ok(Snapshot::default().advance(&loaded.entries, &loaded.position))
    }

    /// Appends the entries or the [`Change`] that `decide` returns for the stream's current state. If another writer comes first, it decides
    /// again, until the client's timeout; so `decide` must have no side effects.
    ///
    /// A client's calls for one stream take turns. `decide` first gets the state that the client's own member has, which may be
    /// out of date; its result counts only if that state proves to be current. See [`crate::Client::decide_cache_bytes`].
    ///
    /// # Errors
    /// See [`DecideError`].
    #[expect(
        clippy::result_large_err,
        reason = "applications match on the public error, so it cannot be boxed"
    )]
    pub async fn decide<S: Aggregate, C: Into<Change>, E>(
        &self,
        decide: impl FnMut(&S) -> Result<C, E>,
    ) -> Result<Decision<S>, DecideError<E>> {
        self.decide_with(None, AppendOptions::default(), decide).await
    }

    /// Like [`EventStream::decide`], with a snapshot as in [`EventStream::fold`], and options other than a condition.
    ///
    /// A [`Deduplication::Key`] names the command. If an append has used it, `decide` is not called, and the result has that
    /// append's indexes as a duplicate.
    ///
    /// # Errors
    /// See [`DecideError`].
    #[expect(
        clippy::result_large_err,
        reason = "applications match on the public error, so it cannot be boxed"
    )]
    pub async fn decide_with<S: Aggregate, C: Into<Change>, E>(
        &self,
        mut snapshot: Option<Snapshot<S>>,
        options: AppendOptions,
        mut decide: impl FnMut(&S) -> Result<C, E>,
    ) -> Result<Decision<S>, DecideError<E>> {
        if options.condition.is_some() {
            return Err(DecideError::Append(AppendError::invalid_argument(
                "decide sets the condition itself",
            )));
        }
        let deadline = deadline_after(options.timeout.unwrap_or(self.client.timeout));
        let mut backoff = Backoff::new(MIN_BACKOFF, MAX_BACKOFF);
        let Ok(_turn) = tokio::time::timeout_at(deadline, self.client.turns.wait(&self.tag)).await else {
            let message = "the deadline passed while earlier decisions on the stream were in progress";
            return Err(DecideError::Load(RequestError::local(Reason::Deadline, message)));
        };
        let mut command = Command::new(self, snapshot.is_some());
        let mut unproven = match Box::pin(command.attempt_locally(&options, &mut decide)).await {
            LocalAttempt::Final(result) => return result,
            LocalAttempt::Unproven(basis, result) => Some((basis, result)),
            LocalAttempt::Undecided => None,
        };
        let mut is_first = true;
        loop {
            let current = Box::pin(command.reload(snapshot)).await.map_err(DecideError::Load)?;
            if let Some((basis, result)) = unproven.take()
                && basis == command.known.revision()
            {
                return result.map(|()| Decision { snapshot: current, appended: None });
            }
            let first_result = self.first_result(&options).await.map_err(DecideError::Load)?;
            if first_result.is_some() {
                return Ok(Decision { snapshot: current, appended: first_result });
            }
            let change: Change = decide(&current.state).map_err(DecideError::Rejected)?.into();
            let mut options = options.clone();
            let entries = change.merge_into(&mut options).map_err(DecideError::Append)?;
            if entries.is_empty() {
                return Ok(Decision { snapshot: current, appended: None });
            }
            // A state that was just read linearizably needs no position.
            match self.append_with(entries, current.version, options).await {
                Ok(appended) => return Ok(Decision { snapshot: current, appended: Some(appended) }),
                Err(error) if Command::is_conflict(&error) && Instant::now() < deadline => {}
                Err(error) => return Err(DecideError::Append(error)),
            }
            snapshot = Some(current);
            if std::mem::take(&mut is_first) {
                continue;
            }
            // Jitter, so that the writers that lost do not collide again.
            let percent = 100 + (RandomState::new().hash_one(0_u8) % 50) as u32;
            tokio::time::sleep(backoff.next_delay() * percent / 100).await;
        }
    }

    /// Returns the append that has used the command's key. The lookup includes all that the client has read, so the command
    /// is never decided on a state that has its own entries.
    async fn first_result(&self, options: &AppendOptions) -> Result<Option<Appended>, RequestError> {
        let Deduplication::Key(key) = &options.deduplication else { return Ok(None) };
        let (channel, timeout) =
            (&self.client.channels.requests, options.timeout.unwrap_or(self.client.timeout));
        let consistency = Consistency::Sequential.to_wire(&self.client.seen);
        let request = LookupKeyRequest { key: Some(key.to_wire()), stream: self.tag.clone(), consistency };
        let send = |request| async { read::log(channel.clone()).lookup_key(request).await };
        let appended = with_retries(timeout, request, send).await?.appended.map(Appended::from);
        if let Some(appended) = appended {
            self.client.not_before(appended.last_index);
        }
        Ok(appended)
    }
}

/// What one call of `decide` knows of its stream.
struct Command<'a> {
    stream: &'a EventStream,
    /// The state continues a snapshot of the application, so `known` stays empty.
    has_snapshot: bool,
    known: StreamCopy,
}

/// How the attempts on the state of the client's own member have ended.
enum LocalAttempt<S, E> {
    Final(Result<Decision<S>, DecideError<E>>),
    /// An error or a decision without entries. It counts if a linearizable read finds the same revision.
    Unproven(Revision, Result<(), DecideError<E>>),
    Undecided,
}

impl<'a> Command<'a> {
    fn new(stream: &'a EventStream, has_snapshot: bool) -> Command<'a> {
        // A call with a snapshot drops the copy, which may have erased entries.
        let known = stream.client.stream_cache().take(&stream.tag).filter(|_| !has_snapshot);
        Command { stream, has_snapshot, known: known.unwrap_or_default() }
    }

    /// Decides on the state that the client's own member has, which costs no round trip between members. That state may be out
    /// of date, and only an append proves that it was not. Without one, the command needs a linearizable read.
    async fn attempt_locally<S: Aggregate, C: Into<Change>, E>(
        &mut self,
        options: &AppendOptions,
        decide: &mut impl FnMut(&S) -> Result<C, E>,
    ) -> LocalAttempt<S, E> {
        // A command with a key must not be decided if the key was used, which only a linearizable read can tell.
        let has_key = matches!(options.deduplication, Deduplication::Key(_));
        let is_plain = !has_key && !self.has_snapshot && options.conditions.is_empty();
        if !is_plain || self.known.can_expire || !self.stream.client.stream_cache().is_enabled() {
            return LocalAttempt::Undecided;
        }
        for attempt in 0..LOCAL_ATTEMPTS {
            let before = self.known.version();
            match self.refresh(Consistency::Sequential).await {
                Ok(_) | Err(RequestError { reason: Reason::Compacted, .. }) => {}
                Err(error) => return LocalAttempt::Final(Err(DecideError::Load(error))),
            }
            // No condition notices that an entry has expired.
            if !self.known.is_cacheable {
                self.known = StreamCopy::default();
                break;
            }
            // The position has caused the conflict, and may do so again while other streams are being deleted.
            if attempt > 0 && self.known.version() == before {
                break;
            }
            let mut options = options.clone();
            let tentative = AssertUnwindSafe(|| -> Result<_, Box<DecideError<E>>> {
                let snapshot = Snapshot::default().advance(&self.known.entries, &self.known.position);
                let change: Change = decide(&snapshot.state).map_err(DecideError::Rejected)?.into();
                Ok((snapshot, change.merge_into(&mut options).map_err(DecideError::Append)?))
            });
            let (snapshot, entries) = match catch_unwind(tentative) {
                Ok(Ok(decided)) => decided,
                Ok(Err(error)) => return LocalAttempt::Unproven(self.known.revision(), Err(*error)),
                // A stale state may be the cause of a panic.
                Err(_) => break,
            };
            if entries.is_empty() {
                return LocalAttempt::Unproven(self.known.revision(), Ok(()));
            }
            // A position needs the stream's version as the only condition.
            if !options.conditions.is_empty() {
                break;
            }
            let position = snapshot.position.clone();
            match self.stream.append_at(entries, Some(snapshot.version), position, options).await {
                Ok(appended) => {
                    return LocalAttempt::Final(Ok(Decision { snapshot, appended: Some(appended) }));
                }
                Err(error) if Command::is_conflict(&error) => {}
                Err(AppendError::NotAppended(error)) if !error.is_retryable() => {
                    let error = DecideError::Append(AppendError::NotAppended(error));
                    return LocalAttempt::Unproven(self.known.revision(), Err(error));
                }
                Err(error) => return LocalAttempt::Final(Err(DecideError::Append(error))),
            }
        }
        LocalAttempt::Undecided
    }

    /// Reads the stream, and returns how many of the known entries it has kept.
    async fn refresh(&mut self, consistency: Consistency) -> Result<usize, RequestError> {
        let old = std::mem::take(&mut self.known);
        let (known, kept) = old.refresh(&self.stream.client, self.stream.query(), consistency).await?;
        self.known = known;
        Ok(kept)
    }

    /// Returns the current state. `previous` is the application's snapshot, or the result of the last call.
    async fn reload<S: Aggregate>(
        &mut self,
        previous: Option<Snapshot<S>>,
    ) -> Result<Snapshot<S>, RequestError> {
        if self.has_snapshot {
            return self.stream.fold(previous).await;
        }
        let kept = self.refresh(Consistency::Linearizable).await?;
        let StreamCopy { entries, position, .. } = &self.known;
        Ok(match previous {
            Some(previous) if kept > 0 => previous.advance(&entries[kept..], position),
            _ => Snapshot::default().advance(entries, position),
        })
    }

    /// Whether an append may succeed after another read.
    fn is_conflict(error: &AppendError) -> bool {
        let AppendError::NotAppended(error) = error else {
            return matches!(error, AppendError::ConditionFailed { .. });
        };
        // With `KeyReused`, a concurrent attempt of this command came first. The next lookup finds it.
        error.reason == Reason::Compacted || error.kind() == Reason::Conflict.of(Resource::Key)
    }
}

impl Drop for Command<'_> {
    fn drop(&mut self) {
        self.stream.client.stream_cache().put(&self.stream.tag, std::mem::take(&mut self.known));
    }
}

//! Aggregates: load a stream, decide, and append unless it has changed (docs: design/sdks.md, "Deciding on a stream").

use crate::read::state;
use crate::retry::{Backoff, deadline_after, with_retries};
use crate::stream_cache::StreamCopy;
use crate::{
    AppendError, AppendOptions, Appended, Change, Consistency, Deduplication, Entry, EventStream,
    LoadOptions, NewEntry, Reason, RequestError, Resource, read,
};
use std::hash::{BuildHasher, RandomState};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;
use synod_proto::v1::LookupKeyRequest;
use tokio::time::Instant;

const MIN_BACKOFF: Duration = Duration::from_millis(2);
const MAX_BACKOFF: Duration = Duration::from_millis(200);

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
    /// A client's calls for one stream take turns. The client remembers the stream's entries, so `decide` may first get an earlier
    /// state; its result counts only if that state proves to be current. See [`crate::Client::decide_cache_bytes`].
    ///
    /// # Errors
    /// See [`DecideError`].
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
        if let Some(result) = Box::pin(command.speculate(&options, &mut decide)).await {
            return result.map_err(DecideError::Append);
        }
        let mut is_first = true;
        loop {
            let current = Box::pin(command.reload(snapshot)).await.map_err(DecideError::Load)?;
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
            match command.append(entries, current.version, options).await {
                Ok(appended) => return Ok(Decision { snapshot: current, appended: Some(appended) }),
                Err(error) if Command::is_conflict(&error) && Instant::now() < deadline => {}
                Err(error) => return Err(DecideError::Append(error)),
            }
            snapshot = Some(current);
            // The position may have been the cause, and a state that was just read needs none.
            (command.should_keep, command.known.is_cacheable) = (false, false);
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
    /// `known` came from the cache, and no response has shown whether it is current.
    is_remembered: bool,
    /// `known` goes to the cache afterwards.
    should_keep: bool,
}

impl<'a> Command<'a> {
    fn new(stream: &'a EventStream, has_snapshot: bool) -> Command<'a> {
        let mut cache = stream.client.stream_cache();
        let known = cache.take(&stream.tag).filter(|_| !has_snapshot);
        let (is_remembered, should_keep) = (known.is_some(), !has_snapshot && cache.admit());
        Command { stream, has_snapshot, known: known.unwrap_or_default(), is_remembered, should_keep }
    }

    /// Makes an attempt on the remembered entries. The condition protects only a decision that is appended, so any other result
    /// is discarded, even a panic: a stale state may be its cause.
    async fn speculate<S: Aggregate, C: Into<Change>, E>(
        &mut self,
        options: &AppendOptions,
        decide: &mut impl FnMut(&S) -> Result<C, E>,
    ) -> Option<Result<Decision<S>, AppendError>> {
        // A command with a key must not be decided if the key was used, which only a read can tell.
        let has_key = matches!(options.deduplication, Deduplication::Key(_));
        if has_key
            || !self.is_remembered
            || !self.should_keep
            || !self.stream.client.stream_cache().is_trusted()
        {
            return None;
        }
        let mut options = options.clone();
        let attempt = AssertUnwindSafe(|| {
            let snapshot = Snapshot::default().advance(&self.known.entries, &self.known.position);
            let change: Change = decide(&snapshot.state).ok()?.into();
            Some((snapshot, change.merge_into(&mut options).ok()?))
        });
        let (snapshot, entries) = catch_unwind(attempt).ok()??;
        if entries.is_empty() || !options.conditions.is_empty() {
            return None;
        }
        match self.append(entries, snapshot.version, options).await {
            Ok(appended) => {
                self.stream.client.stream_cache().record(true);
                Some(Ok(Decision { snapshot, appended: Some(appended) }))
            }
            Err(AppendError::ConditionFailed { .. }) => {
                self.stream.client.stream_cache().record(false);
                self.is_remembered = false;
                None
            }
            Err(AppendError::NotAppended(error)) if !error.is_retryable() => None,
            Err(error) => Some(Err(error)),
        }
    }

    /// Returns the current state. `previous` is the application's snapshot, or the result of the last call.
    async fn reload<S: Aggregate>(
        &mut self,
        previous: Option<Snapshot<S>>,
    ) -> Result<Snapshot<S>, RequestError> {
        if self.has_snapshot {
            return self.stream.fold(previous).await;
        }
        let (client, before) = (&self.stream.client, self.known.version());
        let (known, kept) = std::mem::take(&mut self.known).refresh(client, self.stream.query()).await?;
        if std::mem::take(&mut self.is_remembered) {
            client.stream_cache().record(before == known.version() && known.is_cacheable);
        }
        let current = match previous {
            Some(previous) if kept > 0 => previous.advance(&known.entries[kept..], &known.position),
            _ => Snapshot::default().advance(&known.entries, &known.position),
        };
        self.known = known;
        Ok(current)
    }

    /// Appends if the stream is still as it is known, and updates the copy.
    async fn append(
        &mut self,
        entries: Vec<NewEntry>,
        version: u64,
        options: AppendOptions,
    ) -> Result<Appended, AppendError> {
        // A position needs the stream's version as the only condition.
        self.should_keep &= options.conditions.is_empty();
        // The copy is lost if the outcome is unknown, also because this future is dropped.
        let known = std::mem::take(&mut self.known);
        let position =
            if self.should_keep && known.is_cacheable { known.position.clone() } else { String::new() };
        match self.stream.append_at(entries, Some(version), position, options).await {
            Ok(accepted) => {
                let appended = accepted.appended;
                self.known = known.after_append(accepted);
                Ok(appended)
            }
            Err(error @ AppendError::OutcomeUnknown(_)) => Err(error),
            Err(error) => {
                self.known = known;
                Err(error)
            }
        }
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
        if self.should_keep {
            self.stream.client.stream_cache().put(&self.stream.tag, std::mem::take(&mut self.known));
        }
    }
}

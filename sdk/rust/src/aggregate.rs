//! Aggregates: load a stream, decide, and append unless it has changed (docs: decisions/0176).

use crate::read::state::{self, Loaded, Pass};
use crate::retry::{Backoff, deadline_after, with_retries};
use crate::{
    AppendError, AppendOptions, Appended, Change, Deduplication, Entry, EventStream, LoadOptions, Reason,
    RequestError, features, read,
};
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;
use synod_proto::v1::{LookupKeyRequest, Reset};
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
    /// The log that the version belongs to.
    pub log_id: String,
    /// The index of the log at which the state was current; 0 if that was not stored.
    pub through: u64,
}

impl<S: Aggregate> Snapshot<S> {
    fn advance(mut self, loaded: &Loaded) -> Snapshot<S> {
        for entry in &loaded.entries {
            self.state.evolve(entry);
            self.version = entry.index;
        }
        Snapshot { through: loaded.through, ..self }
    }
}

/// What a fold does if its stream has expired since the snapshot.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnExpiry {
    /// The application's snapshot may be the only record of the expired entries.
    Fail,
    Reload,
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
        self.fold_from(snapshot, OnExpiry::Fail).await
    }

    async fn fold_from<S: Aggregate>(
        &self,
        snapshot: Option<Snapshot<S>>,
        on_expiry: OnExpiry,
    ) -> Result<Snapshot<S>, RequestError> {
        let log_id = self.client.log_id().await?;
        if let Some(old) = snapshot.filter(|old| old.log_id == log_id && old.version > 0) {
            let options = LoadOptions { start: old.version.saturating_add(1), ..LoadOptions::default() };
            let seen = old.through.max(old.version);
            match state::read_pages(&self.client, self.query(), options, Some(seen)).await? {
                Pass::Complete(loaded) => {
                    state::check_start(options.start, loaded.through)?;
                    return Ok(old.advance(&loaded));
                }
                Pass::Reset(Reset::Expired) if on_expiry == OnExpiry::Fail => {
                    let message = "the stream, or entries that the snapshot lacks, may have expired: fold without the snapshot \
                                   for the state of what remains";
                    return Err(RequestError::local(Reason::Compacted, message));
                }
                Pass::Reset(_) => {}
            }
        }
        let loaded = state::load(&self.client, self.query(), LoadOptions::default()).await?;
        Ok(Snapshot { log_id, ..Snapshot::default() }.advance(&loaded))
    }

    /// Appends the entries or the [`Change`] that `decide` returns for the stream's current state. If another writer comes first, it decides
    /// again, until the client's timeout; so `decide` must have no side effects.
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
        let on_expiry = if snapshot.is_some() { OnExpiry::Fail } else { OnExpiry::Reload };
        loop {
            let current = self.fold_from(snapshot, on_expiry).await.map_err(DecideError::Load)?;
            let first_result =
                self.first_result(&options, current.through).await.map_err(DecideError::Load)?;
            if first_result.is_some() {
                return Ok(Decision { snapshot: current, appended: first_result });
            }
            let change: Change = decide(&current.state).map_err(DecideError::Rejected)?.into();
            let mut options = options.clone();
            let entries = change.merge_into(&mut options).map_err(DecideError::Append)?;
            if entries.is_empty() {
                return Ok(Decision { snapshot: current, appended: None });
            }
            match self.append_with(entries, current.version, options).await {
                Ok(appended) => return Ok(Decision { snapshot: current, appended: Some(appended) }),
                // With `KeyReused`, a concurrent attempt of this command came first. The next lookup finds it.
                Err(
                    AppendError::ConditionFailed { .. }
                    | AppendError::NotAppended(RequestError {
                        reason: Reason::Compacted | Reason::KeyReused,
                        ..
                    }),
                ) if Instant::now() < deadline => {}
                Err(error) => return Err(DecideError::Append(error)),
            }
            snapshot = Some(current);
            // Jitter, so that the writers that lost do not collide again.
            let percent = 100 + (RandomState::new().hash_one(0_u8) % 50) as u32;
            tokio::time::sleep(backoff.next_delay() * percent / 100).await;
        }
    }

    /// Returns the append that has used the command's key. The lookup includes the index `through` of the load, so the command
    /// is never decided on a state that has its own entries.
    async fn first_result(
        &self,
        options: &AppendOptions,
        through: u64,
    ) -> Result<Option<Appended>, RequestError> {
        let Deduplication::Key(key) = &options.deduplication else { return Ok(None) };
        let (channel, timeout) =
            (&self.client.channels.requests, options.timeout.unwrap_or(self.client.timeout));
        features::require(channel, timeout, "key-lookup").await?;
        let consistency = Some(read::sequential(through));
        let request = LookupKeyRequest { key: Some(key.to_wire()), stream: self.tag.clone(), consistency };
        let send = |request| async { read::log(channel.clone()).lookup_key(request).await };
        let appended = with_retries(timeout, request, send).await?.appended.map(Appended::from);
        if let Some(appended) = appended {
            self.client.not_before(appended.last_index);
        }
        Ok(appended)
    }
}

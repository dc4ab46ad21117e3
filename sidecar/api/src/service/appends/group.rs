//! A group of independent appends, from its validation to its outcomes (docs: design/appends.md, "Groups of appends").

use super::PreparedAppend;
use crate::convert;
use crate::service::read::pages::memory_size;
use crate::service::{RequestContext, Service};
use bytes::Bytes;
use std::time::Duration;
use synod_log::value::{Append, Operation};
use synod_log::{Index, limits};
use synod_member::failure;
use synod_member::failure::Result;
use synod_member::replica::driver::{CommandOutcome, Handle};
use synod_proto::AppendView;
use synod_proto::v1::{AppendOutcome, AppendResponse, Entry, Failure, Reason, Resource};
use tokio::time::Instant;

/// The most appends in a group.
const MAX_APPENDS: usize = 256;
/// A quota or a nearly full disk delays each append, and with it those that were admitted before. After this time the rest of
/// the group is rejected, so that those get their response.
const ADMISSION_TIMEOUT: Duration = Duration::from_millis(250);
/// The most memory of the entries that one response returns, in bytes.
const MAX_STORED_BYTES: usize = 256 << 10;

/// The state on which a client has decided an append.
struct RememberedState {
    stream: String,
    token: u64,
}

impl RememberedState {
    fn of(append: &Append) -> Option<RememberedState> {
        let token = append.condition().map(|condition| condition.state_token).filter(|token| *token != 0)?;
        Some(RememberedState { stream: append.expected_version()?.0.to_owned(), token })
    }
}

enum Admission {
    Proposed(Option<RememberedState>),
    Duplicate(AppendResponse),
    Rejected(Box<Failure>),
}

/// What admission control has decided for each append of a group.
pub(crate) struct AdmittedGroup {
    appends: Vec<Admission>,
    /// The bytes of the request that are not proposed, such as rejected appends. They share a buffer with the payloads.
    pub(crate) unproposed_bytes: usize,
}

/// Decodes the appends of a group. If one cannot be read, none is appended.
fn decode_group(encoded: &[Bytes]) -> Result<Vec<AppendView<'_>>> {
    let too_large = || {
        let message = format!(
            "a group has at most {MAX_APPENDS} appends, with {} entries together: split it",
            limits::BATCH_ENTRIES
        );
        Box::new(failure::rejected(Reason::TooLarge.of(Resource::Request), message))
    };
    if encoded.len() > MAX_APPENDS {
        return Err(too_large());
    }
    let (mut appends, mut entries) = (Vec::with_capacity(encoded.len()), 0);
    for append in encoded {
        let append = AppendView::decode(append)
            .map_err(|why| failure::rejected(Reason::Invalid.of(Resource::Request), why))?;
        entries += append.entries.len();
        if encoded.len() > 1 && entries > limits::BATCH_ENTRIES {
            return Err(too_large());
        }
        appends.push(append);
    }
    Ok(appends)
}

impl Service {
    /// Validates and admits each append on its own. Also returns the operations that must be proposed.
    pub(crate) async fn prepare_group(
        &self,
        context: &RequestContext,
        handle: &Handle,
        encoded: &[Bytes],
    ) -> Result<(AdmittedGroup, Vec<Operation>)> {
        let requests = decode_group(encoded)?;
        let mut group = AdmittedGroup { appends: Vec::with_capacity(requests.len()), unproposed_bytes: 0 };
        let mut operations = Vec::with_capacity(requests.len());
        let deadline = Instant::now() + ADMISSION_TIMEOUT;
        for (request, encoded) in requests.into_iter().zip(encoded) {
            let prepared = if group.appends.is_empty() || Instant::now() < deadline {
                self.prepare_append(context, handle, request).await
            } else {
                let message = "a quota or the disk has delayed the earlier appends of this group: retry";
                Err(failure::rejected(Reason::Backpressure, message).into())
            };
            group.unproposed_bytes += match &prepared {
                Ok(PreparedAppend::New(operation)) => encoded.len().saturating_sub(operation.size()),
                _ => encoded.len() + size_of::<Failure>(),
            };
            group.appends.push(match prepared {
                Ok(PreparedAppend::New(operation)) => {
                    let state = operation.as_append().and_then(RememberedState::of);
                    operations.push(operation);
                    Admission::Proposed(state)
                }
                Ok(PreparedAppend::Duplicate(response)) => Admission::Duplicate(response),
                Err(failure) => Admission::Rejected(failure),
            });
        }
        Ok((group, operations))
    }
}

impl AdmittedGroup {
    pub(crate) fn count(&self) -> usize {
        self.appends.len()
    }

    /// Whether the response returns entries, which this member must apply first.
    pub(crate) fn returns_entries(&self) -> bool {
        self.appends.iter().any(|admission| matches!(admission, Admission::Proposed(Some(_))))
    }

    /// The outcomes of all appends, given those of the proposed ones. An outcome is unknown if the core has ended without it.
    pub(crate) fn finish(
        self,
        context: &RequestContext,
        handle: &Handle,
        proposed: Vec<CommandOutcome>,
    ) -> Vec<AppendOutcome> {
        let succeeded = |response, stored| AppendOutcome { appended: Some(response), failure: None, stored };
        let failed = |failure: Failure| AppendOutcome {
            failure: Some(failure.of_append()),
            ..AppendOutcome::default()
        };
        let (mut proposed, mut bytes_left) = (proposed.into_iter(), MAX_STORED_BYTES);
        let outcome = |admission| match admission {
            Admission::Duplicate(response) => succeeded(response, Vec::new()),
            Admission::Rejected(failure) => failed(*failure),
            Admission::Proposed(state) => match proposed.next() {
                Some(Ok(reply)) => {
                    let response = convert::append_response(reply);
                    let stored = state
                        .and_then(|state| stored_entries(context, handle, &state, response, &mut bytes_left));
                    succeeded(response, stored.unwrap_or_default())
                }
                Some(Err(rejection)) => failed(failure::append_error(&handle.explain(rejection))),
                None => failed(failure::stopping()),
            },
        };
        self.appends.into_iter().map(outcome).collect()
    }
}

/// The appended entries as a load returns them; `None` if the client must load the stream instead.
fn stored_entries(
    context: &RequestContext,
    handle: &Handle,
    state: &RememberedState,
    appended: AppendResponse,
    bytes_left: &mut usize,
) -> Option<Vec<Entry>> {
    // The first attempt may have been decided on another state, and its entries may have been deleted since.
    if appended.duplicate {
        return None;
    }
    let entries =
        handle.cached_entries(Index(appended.first_index), Index(appended.last_index), *bytes_left)?;
    let history = handle.applied_history().read().history.clone();
    let readable = context.remote.as_ref().and_then(|remote| remote.readable());
    let mut stored = Vec::with_capacity(entries.len());
    for (index, logged) in (appended.first_index..).zip(entries) {
        if !history.keeps_token(state.token, &state.stream, Index(index), &logged.entry) {
            return None;
        }
        let mut entry = convert::entry(index, logged);
        entry.tags.retain(|tag| readable.is_none_or(|categories| categories.contain(tag)));
        *bytes_left = bytes_left.checked_sub(memory_size(&entry))?;
        // A response that waits for a slow client must not keep the entry's whole slot in memory.
        entry.payload = entry.payload.to_vec().into();
        stored.push(entry);
    }
    Some(stored)
}

//! Appends, and the sessions and idempotency keys that deduplicate them.

mod conditions;
pub(crate) mod group;
mod keys;

use super::read::truncation::{self, Purpose};
use super::{RequestContext, Service, tables, trace_headers};
use crate::convert;
use crate::failure::{self, Result, ensure_active};
use std::time::Duration;
use synod_log::state_machine::Reply;
use synod_log::value::{Identity, Operation, SessionOperation};
use synod_member::replica::driver::Handle;
use synod_member::replica::indexer;
use synod_net::access::RateClass;
use synod_net::runtime::clock;
use synod_paxos::{Consistency, SessionId};
use synod_proto::AppendView;
use synod_proto::v1::{
    AppendRequest, AppendResponse, CloseSessionRequest, CloseSessionResponse, OpenSessionRequest,
    OpenSessionResponse, Reason,
};
use tokio::time::Instant;

/// An append that has passed validation and admission control.
pub(crate) enum PreparedAppend {
    /// It must be proposed.
    New(Operation),
    /// It is a duplicate of one in the log, which had this response.
    Duplicate(AppendResponse),
}

impl Service {
    /// Validates and admits an append.
    pub(crate) async fn prepare_append(
        &self,
        context: &RequestContext,
        handle: &Handle,
        mut append: AppendView<'_>,
    ) -> Result<PreparedAppend> {
        // First, so that the rate also limits the work for appends that are rejected.
        context.charge_request(RateClass::General).await?;
        let cached_read =
            conditions::resolve(&self.shared, &mut append.request.conditions, context.deadline).await?;
        if let Some(remote) = &context.remote {
            remote.scope_append(&mut append)?;
        }
        let request = &mut append.request;
        ensure_active(&self.shared)?;
        let is_conditional = !request.conditions.is_empty();
        if is_conditional && handle.final_hasher().is_none() {
            Box::pin(wait_for_hasher(handle, context.deadline)).await?;
        }
        if !request.table.is_empty() {
            Box::pin(tables::check_protected(handle, &request.table)).await?;
        }
        let cancel = request.cancel.take();
        let mut operation =
            convert::append(append, handle.hasher(), || self.shared.cluster())?.with_grant(context.share());
        if let Some(append) = operation.as_append_mut().filter(|_| is_conditional) {
            cached_read.iter().try_for_each(|position| conditions::set_cached_state(append, position))?;
            for query in Vec::from_iter(append.queries_from_start()) {
                truncation::check_write(handle, query, Purpose::Condition).await?;
            }
        }
        if let Some((cancel, append)) = cancel.zip(operation.as_append_mut()) {
            append.set_withdrawal(Box::pin(self.resolve_cancellation(context, cancel)).await?);
        }
        match self.admit_append(context, handle, &operation).await {
            Ok(()) => {
                if let Some(append) = operation.as_append_mut().filter(|_| is_conditional) {
                    let mut cache = handle.stream_cache();
                    cache.check_version(append, &handle.applied_history().read().history);
                }
                Ok(PreparedAppend::New(operation))
            }
            Err(failure) if failure.reason() != Reason::DiskFull => Err(failure),
            // Recognizing a duplicate needs no space, so a retry gets its response even on a full disk.
            Err(full) => {
                self.duplicate_response(context, &operation).await.map(PreparedAppend::Duplicate).ok_or(full)
            }
        }
    }

    /// The original response, if the append is a duplicate of one in the log.
    async fn duplicate_response(
        &self,
        context: &RequestContext,
        operation: &Operation,
    ) -> Option<AppendResponse> {
        let mut append = operation.as_append().filter(|append| append.identity != Identity::None)?.clone();
        let handle = self.shared.handle();
        if let Some(reply) = handle.duplicate_reply(append.clone()).await {
            return Some(convert::append_response(reply));
        }
        // Under a key, the acknowledgement of a duplicate must still be written.
        if append.ack().is_some_and(|ack| !ack.keeps_leases) {
            return None;
        }
        append.index_key();
        let (first, entry) = indexer::find_key(&handle, append.indexed_key()?.key, context.deadline).await?;
        append.retry_of(first, &entry)?.ok().map(convert::append_response)
    }

    pub(crate) async fn append(
        &self,
        context: &RequestContext,
        mut request: AppendRequest,
    ) -> Result<AppendResponse> {
        let (handle, entries) = (self.shared.handle(), std::mem::take(&mut request.entries));
        let prepared = self.prepare_append(context, &handle, AppendView::new(request, &entries)).await;
        // The limit of appends in flight does not count this copy of their names.
        drop(entries);
        let operation = match prepared.map_err(|error| error.into_failure().before_append())? {
            PreparedAppend::New(operation) => operation,
            PreparedAppend::Duplicate(response) => return Ok(response),
        };
        let operation =
            trace_headers::inject(operation, context.trace.as_ref(), handle.summary().settings.as_ref());
        let outcome = match &context.remote {
            None => handle.propose_and_wait(operation, Some(context.deadline)).await,
            Some(remote) => {
                handle
                    .propose_or_cancel(operation, Some(context.deadline), remote.wait_for_leader_loss())
                    .await
            }
        };
        Ok(convert::append_response(outcome.map_err(|error| failure::append_error(&error))?))
    }

    pub(crate) async fn open_session(
        &self,
        context: &RequestContext,
        _: OpenSessionRequest,
    ) -> Result<OpenSessionResponse> {
        let operation = match &context.remote {
            None => {
                let settings = self.shared.handle().summary().settings;
                settings.iter().try_for_each(|settings| self.sessions.check_quota(context.uid, settings))?;
                SessionOperation::Open
            }
            Some(remote) => {
                let random =
                    clock::random_seed().map_err(|error| failure::rejected(Reason::Internal, error))?;
                SessionOperation::OpenAs { session: remote.session_id(random) }
            }
        };
        match self.execute(context, Operation::Session(operation)).await? {
            Reply::SessionOpened(session) => {
                if context.remote.is_none() {
                    self.sessions.record_open(context.uid, session);
                }
                Ok(OpenSessionResponse { session: session.0 })
            }
            other => unreachable!("the core opened a session with {other:?}"),
        }
    }

    pub(crate) async fn close_session(
        &self,
        context: &RequestContext,
        request: CloseSessionRequest,
    ) -> Result<CloseSessionResponse> {
        let session = SessionId(request.session);
        context.remote.as_ref().map_or(Ok(()), |remote| remote.check_session(session))?;
        self.execute(context, Operation::Session(SessionOperation::Close { session })).await?;
        self.sessions.closed(session);
        Ok(CloseSessionResponse {})
    }
}

/// Waits for the first leader of a new log. A condition that was hashed without the log's key would miss its conflicts.
async fn wait_for_hasher(handle: &Handle, deadline: Instant) -> Result<()> {
    // The deadline of an append's stream may have passed long ago.
    let deadline = deadline.max(Instant::now() + Duration::from_millis(100));
    let caught_up = handle.read_point(Consistency::Linearizable, deadline).await;
    if caught_up.is_ok() && handle.final_hasher().is_some() {
        return Ok(());
    }
    Err(failure::rejected(Reason::NoLeader, "this member has not caught up with a leader yet: retry").into())
}

//! A group of independent appends, from its validation to its outcomes (docs: design/appends.md, "Groups of appends").

use super::PreparedAppend;
use crate::convert;
use crate::failure;
use crate::failure::Result;
use crate::service::{RequestContext, Service};
use bytes::Bytes;
use std::time::Duration;
use synod_log::limits;
use synod_log::value::Operation;
use synod_member::replica::driver::{CommandOutcome, Handle};
use synod_proto::AppendView;
use synod_proto::v1::{AppendOutcome, AppendResponse, Failure, Reason, Resource};
use tokio::time::Instant;

/// The most appends in a group.
const MAX_APPENDS: usize = 256;
/// A quota or a nearly full disk delays each append, and with it those that were admitted before. After this time the rest of
/// the group is rejected, so that those get their response.
const ADMISSION_TIMEOUT: Duration = Duration::from_millis(250);

enum Admission {
    Proposed,
    Duplicate(AppendResponse),
    Rejected(failure::Error),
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
        failure::Error::new(failure::rejected(Reason::TooLarge.of(Resource::Request), message))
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
                    operations.push(operation);
                    Admission::Proposed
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

    /// The outcomes of all appends, given those of the proposed ones. An outcome is unknown if the core has ended without it.
    pub(crate) fn finish(self, handle: &Handle, proposed: Vec<CommandOutcome>) -> Vec<AppendOutcome> {
        let succeeded = |response| AppendOutcome { appended: Some(response), ..AppendOutcome::default() };
        let failed = |failure: Failure| AppendOutcome {
            failure: Some(failure.of_append()),
            ..AppendOutcome::default()
        };
        let mut proposed = proposed.into_iter();
        let outcome = |admission| match admission {
            Admission::Duplicate(response) => succeeded(response),
            Admission::Rejected(failure) => failed(failure.into_failure()),
            Admission::Proposed => match proposed.next() {
                Some(Ok(reply)) => succeeded(convert::append_response(reply)),
                Some(Err(rejection)) => failed(failure::append_error(&handle.explain(rejection))),
                None => failed(failure::stopping()),
            },
        };
        self.appends.into_iter().map(outcome).collect()
    }
}

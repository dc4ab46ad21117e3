//! The log id: every response names it, and a request can demand it (docs: socket.md, "Log id").
//!
//! After a restore or a recovery, or if a cluster was deleted and created again, the same socket leads to a different
//! history. Each of them creates a new cluster id, so that id identifies the log.

use super::failure::{self, Result};
use crate::replica::shared::Shared;
use std::sync::Arc;
use synod_paxos::ClusterId;
use synod_proto::v1::{Failure, Reason};
use tonic::codegen::http::{HeaderMap, HeaderValue};

/// Header of requests and responses.
const HEADER: &str = "synod-log";

/// The id of this member's log; `None` while it belongs to no cluster.
pub(crate) fn log_id(shared: &Shared) -> Option<String> {
    shared.cluster().map(|cluster| cluster.to_string())
}

/// The error for a request that needs a log, at a member that has none yet.
pub(super) fn no_log_failure(shared: &Shared) -> Box<Failure> {
    // The member may have joined a cluster just now.
    let joining = || failure::rejected(Reason::NotActive, "this member is joining its cluster").into();
    failure::ensure_active(shared).err().unwrap_or_else(joining)
}

/// Checks that this member has the log `wanted`. A member without a log may be about to join that one, so it does not report
/// `OTHER_LOG`, which is final for a client.
pub(super) fn check(shared: &Shared, wanted: &str) -> Result<()> {
    let actual = shared.cluster().ok_or_else(|| no_log_failure(shared))?;
    let invalid = |_| {
        failure::rejected(Reason::Invalid, format!("{wanted:?} is not a log id; this member's is {actual}"))
    };
    if wanted.parse::<ClusterId>().map_err(invalid)? == actual {
        return Ok(());
    }
    let message = format!(
        "the request is for log {wanted}, but this member has log {actual}: the log was restored or created again, so \
         indexes of the old one are invalid; discard them and create a new client"
    );
    Err(Box::new(failure::rejected(Reason::OtherLog, message)))
}

/// Adds the log id to every response of a service, and rejects requests for another log.
#[derive(Clone, Debug)]
pub(super) struct LogHeader(Option<Arc<Shared>>);

impl LogHeader {
    pub(super) fn new(shared: Arc<Shared>) -> LogHeader {
        LogHeader(Some(shared))
    }

    #[cfg(test)]
    pub(super) fn none() -> LogHeader {
        LogHeader(None)
    }

    /// The error for a request that demands another log.
    pub(super) fn rejection(&self, request: &HeaderMap) -> Option<Failure> {
        let wanted = String::from_utf8_lossy(request.get(HEADER)?.as_bytes());
        check(self.0.as_ref()?, &wanted).err().map(|failure| *failure)
    }

    pub(super) fn add_to_response(&self, response: &mut HeaderMap) {
        let id = self.0.as_deref().and_then(log_id);
        if let Some(value) = id.and_then(|id| HeaderValue::try_from(id).ok()) {
            response.insert(HEADER, value);
        }
    }
}

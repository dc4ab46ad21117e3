//! The log id: every response names it, and a request can demand it (docs: reference/api.md, "Log id").
//!
//! After a restore or a recovery, or if a cluster was deleted and created again, the same socket leads to a different
//! history. Each of them creates a new cluster id, so that id identifies the log.

use crate::failure::{self, Result};
use std::sync::Arc;
use synod_member::replica::shared::Shared;
use synod_paxos::ClusterId;
use synod_paxos::types::MemberState;
use synod_proto::v1::{Failure, Reason};
use tonic::codegen::http::{HeaderMap, HeaderValue};

/// Header of requests and responses.
const HEADER: &str = "synod-log";

/// The id of this member's log; `None` while it belongs to no cluster.
pub(crate) fn log_id(shared: &Shared) -> Option<String> {
    shared.cluster().map(|cluster| cluster.to_string())
}

/// The error for a request that needs a log, at a member that has none yet.
pub(crate) fn no_log_failure(shared: &Shared) -> failure::Error {
    // The member may have joined a cluster just now.
    let joining = || failure::rejected(Reason::NotActive, "this member is joining its cluster").into();
    failure::ensure_active(shared).err().unwrap_or_else(joining)
}

/// Checks that this member has the log `wanted`. A member without a log may be about to join that one, so it does not report
/// `OTHER_LOG`, which is final for a client.
pub(crate) fn check(shared: &Shared, wanted: &str) -> Result<()> {
    let actual = current(shared)?;
    let invalid = |_| {
        failure::rejected(Reason::Invalid, format!("{wanted:?} is not a log id; this member's is {actual}"))
    };
    check_id(shared, wanted.parse().map_err(invalid)?)
}

/// The id of this member's log, for a request that needs one.
pub(crate) fn current(shared: &Shared) -> Result<ClusterId> {
    shared.cluster().ok_or_else(|| no_log_failure(shared))
}

/// As [`check`], for an id that is parsed.
pub(crate) fn check_id(shared: &Shared, wanted: ClusterId) -> Result<()> {
    let actual = current(shared)?;
    if wanted == actual || continues(shared, wanted) {
        return Ok(());
    }
    // A new member learns of the switchovers only as it catches up.
    if shared.handle().summary().state == MemberState::Joining {
        return Err(no_log_failure(shared));
    }
    let message = format!(
        "the request is for log {wanted}, but this member has log {actual}: the log was restored or created again, so \
         indexes of the old one are invalid; discard them and create a new client"
    );
    Err(failure::Error::new(failure::rejected(Reason::OtherLog, message)))
}

/// Whether this member's log has taken over from `former` by switchovers, and so has each of its entries at the same index.
fn continues(shared: &Shared, former: ClusterId) -> bool {
    let Some(actual) = shared.cluster().filter(|actual| *actual != former) else { return false };
    shared.handle().summary().succession.continues(former, actual)
}

/// Adds the log id to every response of a service, and rejects requests for another log.
#[derive(Clone, Debug)]
pub(crate) struct LogHeader {
    shared: Option<Arc<Shared>>,
    /// The id in the request, if it is that of a predecessor.
    predecessor: Option<ClusterId>,
}

impl LogHeader {
    pub(crate) fn new(shared: Arc<Shared>) -> LogHeader {
        LogHeader { shared: Some(shared), predecessor: None }
    }

    /// A client that names a predecessor gets that id back. It would take any other for a sign that its request had failed.
    pub(crate) fn for_request(&self, request: &HeaderMap) -> LogHeader {
        let wanted = request.get(HEADER).and_then(|id| id.to_str().ok()?.parse().ok());
        let predecessor =
            wanted.filter(|id| self.shared.as_ref().is_some_and(|shared| continues(shared, *id)));
        LogHeader { shared: self.shared.clone(), predecessor }
    }

    #[cfg(test)]
    pub(crate) fn none() -> LogHeader {
        LogHeader { shared: None, predecessor: None }
    }

    /// The error for a request that demands another log.
    pub(crate) fn rejection(&self, request: &HeaderMap) -> Option<Failure> {
        let wanted = String::from_utf8_lossy(request.get(HEADER)?.as_bytes());
        check(self.shared.as_ref()?, &wanted).err().map(failure::Error::into_failure)
    }

    pub(crate) fn add_to_response(&self, response: &mut HeaderMap) {
        let id = self.predecessor.map(|id| id.to_string()).or_else(|| log_id(self.shared.as_ref()?));
        if let Some(value) = id.and_then(|id| HeaderValue::try_from(id).ok()) {
            response.insert(HEADER, value);
        }
    }
}

//! Errors of a reconcile. The controller logs each of them once, with its causes.

use thiserror::Error;

use crate::crd::Reason;
use crate::members::{MemberError, format_error_chain};
use crate::model::names::{ANNOTATION_NAMESPACE, ClusterName};
use crate::model::rejection::Rejection;
use crate::tls::TlsError;

/// Why a reconcile failed. The next one starts from fresh reads.
#[derive(Debug, Error)]
pub enum Error {
    /// The API server rejected a request, or did not respond.
    #[error("{operation}: {}", format_error_chain(source))]
    Api {
        /// The operation that failed.
        operation: String,
        /// Why it failed.
        source: kube::Error,
    },
    /// A member rejected a request, or did not respond.
    #[error("{pod}: {source}")]
    Member {
        /// The member's pod.
        pod: String,
        /// Why it failed.
        source: MemberError,
    },
    /// A certificate could not be created or read.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// A Secret that the spec names is missing or incomplete.
    #[error("the Secret {secret} {why}: {hint}")]
    Secret {
        /// The Secret.
        secret: String,
        /// What is wrong with it.
        why: String,
        /// What to do.
        hint: &'static str,
    },
    /// The name of an object that we need is taken by someone else's object.
    #[error(
        "{kind:?} {name} exists and does not belong to this PaxosCluster: delete it, or recreate it under another \
         name"
    )]
    NameConflict {
        /// Kind of the object.
        kind: crate::build::Kind,
        /// Its name.
        name: String,
    },
    /// An ownerless object records no namespace, so it may be a restored copy.
    #[error(
        "{kind:?} {name} has no owner and records no namespace: if it was created in this namespace, run `kubectl annotate \
         {kind:?} {name} {ANNOTATION_NAMESPACE}={namespace}` to have it adopted; if it was restored from another one, delete it"
    )]
    UnknownOrigin {
        /// Kind of the object.
        kind: crate::build::Kind,
        /// Its name.
        name: String,
        /// The namespace in which it is.
        namespace: String,
    },
    /// An object was restored from a backup of another namespace.
    #[error(
        "{object} was restored from namespace {origin}: when the restore is complete, run `kubectl synod admin fork {} \
         --namespace {}` to turn the copy into an independent log",
        cluster.name, cluster.namespace
    )]
    RestoredCopy {
        /// The object's name.
        object: String,
        /// The namespace for which it was built.
        origin: String,
        /// The PaxosCluster in this namespace.
        cluster: Box<ClusterName>,
    },
    /// An object of a deleted PaxosCluster with the same name still exists.
    #[error(
        "{kind:?} {name} still belongs to a deleted PaxosCluster of the same name: waiting for the garbage collector"
    )]
    Leftover {
        /// Kind of the object.
        kind: crate::build::Kind,
        /// Its name.
        name: String,
    },
    /// An object was created or deleted since it was read.
    #[error("{object} has changed since it was read")]
    Changed {
        /// The object.
        object: String,
    },
    /// The reconcile exceeded its time limit.
    #[error("the reconcile timed out after 60 s: the API server or a member does not respond")]
    Timeout,
    /// The reconcile panicked. Those of other clusters continue.
    #[error("the reconcile panicked; please report this bug: {0}")]
    Panicked(String),
    /// The API server rejects the StatefulSet.
    #[error("the API server rejects the pod template: {0}")]
    Template(String),
}

impl Error {
    /// Wraps an API error with the operation that failed.
    pub fn api(operation: impl Into<String>) -> impl FnOnce(kube::Error) -> Error {
        let operation = operation.into();
        move |source| Error::Api { operation, source }
    }

    /// Whether another client wrote in between. The reconcile is then retried at once, without a warning.
    pub fn is_conflict(&self) -> bool {
        matches!(self, Error::Api { source, .. } if http_status(source) == Some(409))
    }

    /// Whether a step failed because the state changed since it was planned, so that the next plan is due at once.
    pub fn is_stale_plan(&self) -> bool {
        match self {
            Error::Changed { .. } => true,
            Error::Member { source: MemberError::Rejected { code, .. }, .. } => {
                matches!(code, tonic::Code::FailedPrecondition | tonic::Code::Aborted)
            }
            _ => self.is_conflict(),
        }
    }

    /// What to report to the user if the API server or an object's owner rejects a write. An immediate retry is
    /// useless then, but everything else continues. docs: design/operator-rules.md, "Template".
    pub fn rejection(&self) -> Option<Rejection> {
        let (reason, message) = match self {
            Error::Template(_) => (Reason::InvalidTemplate, self.to_string()),
            Error::NameConflict { .. } | Error::UnknownOrigin { .. } => {
                (Reason::NameConflict, self.to_string())
            }
            Error::RestoredCopy { .. } => (Reason::RestoredCopy, self.to_string()),
            Error::Secret { .. } | Error::Tls(_) => (Reason::InvalidSpec, self.to_string()),
            // Excludes temporary errors: a conflict, a missing object, an overloaded server.
            Error::Api { operation, source: kube::Error::Api(status) }
                if matches!(status.code, 400 | 402 | 403 | 405 | 406 | 410 | 413 | 415 | 422 | 500) =>
            {
                (Reason::Rejected, format!("{operation}: the API server says: {}", status.message))
            }
            Error::Api { .. }
            | Error::Member { .. }
            | Error::Leftover { .. }
            | Error::Changed { .. }
            | Error::Timeout
            | Error::Panicked(_) => {
                return None;
            }
        };
        Some(Rejection { reason, message })
    }

    /// A short name for the metrics.
    pub fn kind(&self) -> &'static str {
        match self {
            Error::Api { .. } if self.is_conflict() => "conflict",
            Error::Api { .. } => "api",
            Error::Member { .. } => "member",
            Error::Tls(_) => "tls",
            Error::Secret { .. } => "secret",
            Error::NameConflict { .. } | Error::UnknownOrigin { .. } => "name_conflict",
            Error::RestoredCopy { .. } => "restored_copy",
            Error::Leftover { .. } => "leftover",
            Error::Changed { .. } => "conflict",
            Error::Timeout => "too_long",
            Error::Panicked(_) => "panic",
            Error::Template(_) => "template",
        }
    }
}

/// The HTTP status of an API error.
pub(crate) fn http_status(error: &kube::Error) -> Option<u16> {
    match error {
        kube::Error::Api(status) => Some(status.code),
        _ => None,
    }
}

/// Turns "not found" into `None`, for objects that are to be deleted anyway.
pub(crate) fn ignore_not_found<T>(result: Result<T, kube::Error>) -> Result<Option<T>, kube::Error> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(e) if http_status(&e) == Some(404) => Ok(None),
        Err(e) => Err(e),
    }
}

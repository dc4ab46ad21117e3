//! What goes with each reason: its code, whether it is final, and what an append that fails with it has come to.

use crate::v1::{Outcome, Reason, Resource};
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use tonic::Code;

/// What a client does after an error (docs: reference/sdk-contract.md, "Which errors are final").
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryClass {
    /// It usually passes by itself: a request is retried until its timeout, and a long-running client without a limit.
    Retry,
    /// It may last until someone acts: a request fails at once, but a long-running client waits.
    Wait,
    /// It fails a request, and ends a long-running client.
    Final,
}

/// The reason of a failure together with what it is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ErrorKind {
    /// What the caller can do.
    pub reason: Reason,
    /// What the failure is about; `Unspecified` if the reason says enough.
    pub resource: Resource,
}

impl From<Reason> for ErrorKind {
    fn from(reason: Reason) -> ErrorKind {
        reason.of(Resource::Unspecified)
    }
}

impl ErrorKind {
    /// Its name in messages, metrics and the audit log, such as `NO_LEADER` or `NOT_FOUND/QUEUE`.
    pub fn word(self) -> &'static str {
        // Labels of metrics are static strings. Each pair is allocated once, and the two enums bound their number.
        static WORDS: Mutex<BTreeMap<ErrorKind, &'static str>> = Mutex::new(BTreeMap::new());
        let Some(resource) = self.resource.word() else { return self.reason.word() };
        let mut words = WORDS.lock().unwrap_or_else(PoisonError::into_inner);
        words.entry(self).or_insert_with(|| format!("{}/{resource}", self.reason.word()).leak())
    }
}

impl Resource {
    /// Its name for programs and people, such as `QUEUE`; `None` if it is unspecified.
    pub fn word(self) -> Option<&'static str> {
        self.as_str_name().strip_prefix("RESOURCE_").filter(|_| self != Resource::Unspecified)
    }
}

impl Reason {
    /// This reason, about `resource`.
    pub const fn of(self, resource: Resource) -> ErrorKind {
        ErrorKind { reason: self, resource }
    }

    /// What a client does after it. The SDKs' tables and the one in the documentation are generated from this.
    pub fn retry_class(self) -> RetryClass {
        use Reason as R;
        match (self, self.code()) {
            (_, Code::Unavailable | Code::DeadlineExceeded) => RetryClass::Retry,
            // It is about one member: a remote client reaches another, and a pod's own member is replaced.
            (R::NotActive, _) => RetryClass::Retry,
            (R::Backpressure | R::QuotaExceeded | R::SequenceGap, _) => RetryClass::Retry,
            (R::DiskFull | R::NoCapacity, _) => RetryClass::Wait,
            // The token may be renewed late, or its file be half written.
            (R::Unauthenticated, _) => RetryClass::Wait,
            _ => RetryClass::Final,
        }
    }

    /// Its name for programs and people: `NO_LEADER`, for instance.
    pub fn word(self) -> &'static str {
        let name = self.as_str_name();
        name.strip_prefix("REASON_").unwrap_or(name)
    }

    /// The one gRPC code that it comes with.
    pub fn code(self) -> Code {
        use Reason as R;
        match self {
            R::Unspecified => Code::Unknown,
            R::NoLeader | R::OutcomeUnknown | R::Behind | R::Demoted => Code::Unavailable,
            R::Unavailable | R::Interrupted | R::Transport => Code::Unavailable,
            R::Deadline => Code::DeadlineExceeded,
            R::ConditionFailed | R::Conflict | R::Fenced | R::LeaseLost => Code::FailedPrecondition,
            R::SequenceGap | R::Forgotten | R::Diverged => Code::FailedPrecondition,
            R::NotActive | R::OtherLog | R::LogMoved => Code::FailedPrecondition,
            R::Backpressure | R::QuotaExceeded | R::DiskFull | R::NoCapacity => Code::ResourceExhausted,
            R::TooMany | R::TooLarge => Code::ResourceExhausted,
            R::Compacted | R::BeyondTail => Code::OutOfRange,
            R::NotFound => Code::NotFound,
            R::Invalid => Code::InvalidArgument,
            R::Unauthenticated => Code::Unauthenticated,
            R::PermissionDenied => Code::PermissionDenied,
            R::Damaged => Code::DataLoss,
            R::Internal => Code::Internal,
            R::Closed => Code::Cancelled,
        }
    }

    /// What an append that fails with it has come to: unknown unless it is certain that nothing was appended.
    pub fn append_outcome(self) -> Outcome {
        use Reason as R;
        match self {
            R::Unspecified | R::OutcomeUnknown | R::Deadline | R::Interrupted => Outcome::Unknown,
            R::Internal | R::Transport => Outcome::Unknown,
            // This try was not appended; whether an earlier one was is forgotten.
            R::Forgotten => Outcome::Unknown,
            _ => Outcome::NotAppended,
        }
    }
}

//! What goes with each reason: its code, whether it is final, and what an append that fails with it has come to.

use crate::v1::{Outcome, Reason};
use tonic::Code;

/// What a client does after an error (docs: sdk-contract.md, "Which errors are final").
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryClass {
    /// It usually passes by itself: a request is retried until its timeout, and a long-running client without a limit.
    Retry,
    /// It may last until someone acts: a request fails at once, but a long-running client waits.
    Wait,
    /// It fails a request, and ends a long-running client.
    Final,
}

impl Reason {
    /// What a client does after it. The SDKs' tables and the one in the documentation are generated from this.
    pub fn retry_class(self) -> RetryClass {
        use Reason as R;
        match (self, self.code()) {
            (_, Code::Unavailable | Code::Aborted | Code::DeadlineExceeded) => RetryClass::Retry,
            // It is about one member: a remote client reaches another, and a pod's own member is replaced.
            (R::NotActive, _) => RetryClass::Retry,
            (R::Backpressure | R::QuotaExceeded | R::SlowReader, _) => RetryClass::Retry,
            (R::SequenceGap | R::TooManySessions, _) => RetryClass::Retry,
            (R::DiskFull | R::Disk | R::Subscribers | R::Connections, _) => RetryClass::Wait,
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
            R::NoLeader | R::OutcomeUnknown | R::Stopping | R::Behind | R::NoSource => Code::Unavailable,
            R::DiskUnavailable | R::NotTransferred | R::Transport | R::Demoted => Code::Unavailable,
            R::Deadline | R::Stalled => Code::DeadlineExceeded,
            R::SessionExpired | R::SequenceGap | R::SequenceForgotten => Code::FailedPrecondition,
            R::KeyExpired | R::NotActive | R::Superseded | R::FormatLevel | R::Fenced => {
                Code::FailedPrecondition
            }
            R::NotEveryMember | R::VersionConflict | R::ChangePending => Code::FailedPrecondition,
            R::AlreadyVoter | R::LastVoter | R::TooManyMembers | R::NotCaughtUp => Code::FailedPrecondition,
            R::NotLeader | R::OtherCluster | R::OtherLog | R::OtherGenesis | R::NotRenewable => {
                Code::FailedPrecondition
            }
            R::ConditionFailed | R::LeaseLost | R::DemotionConflict => Code::FailedPrecondition,
            R::KeyReused | R::UsedMember | R::QueueExists => Code::AlreadyExists,
            R::TooManySessions | R::TooManyConsumers | R::TooManyQueues => Code::ResourceExhausted,
            R::QuotaExceeded | R::TooManyCheckpoints => Code::ResourceExhausted,
            R::ChunkTooLarge | R::Backpressure | R::DiskFull | R::EntryTooLarge => Code::ResourceExhausted,
            R::RequestTooLarge | R::Subscribers | R::Connections | R::SlowReader => Code::ResourceExhausted,
            R::Compacted | R::BeyondTail => Code::OutOfRange,
            R::UnknownConsumer | R::NoCheckpoint | R::UnknownMember | R::UnknownQueue => Code::NotFound,
            R::LockLost | R::LogMoved => Code::FailedPrecondition,
            R::TooManyLocks | R::TooManySchedules => Code::ResourceExhausted,
            R::UnknownSchedule => Code::NotFound,
            R::Closed => Code::Cancelled,
            R::Mismatch | R::Offset => Code::Aborted,
            R::Disk | R::Unreadable | R::Internal => Code::Internal,
            R::EmptyRequest | R::Invalid | R::Malformed | R::Index | R::Consistency => Code::InvalidArgument,
            R::RequestId | R::InvalidName | R::NotListed | R::InvalidGenesis => Code::InvalidArgument,
            R::InvalidSettings => Code::InvalidArgument,
            R::Uid | R::NotTheOperator | R::PermissionDenied => Code::PermissionDenied,
            R::Unauthenticated => Code::Unauthenticated,
            R::TokenExpired | R::KeysUnavailable | R::Unreachable => Code::Unavailable,
            R::Damaged | R::OutOfOrder => Code::DataLoss,
        }
    }

    /// What an append that fails with it has come to: unknown unless it is certain that nothing was appended.
    pub fn append_outcome(self) -> Outcome {
        use Reason as R;
        match self {
            R::Unspecified | R::OutcomeUnknown | R::Deadline | R::Stopping => Outcome::Unknown,
            R::Internal | R::Transport | R::Stalled | R::TokenExpired => Outcome::Unknown,
            // This try was not appended; whether an earlier one was is forgotten.
            R::SessionExpired | R::SequenceForgotten | R::KeyExpired => Outcome::Unknown,
            _ => Outcome::NotAppended,
        }
    }
}

//! Failures of requests: each has a reason for programs, which maps to the same gRPC code on every request, and a
//! human-readable message.

mod error;

pub use error::Error;

use std::time::Duration;
use synod_log::ApplyError;
use synod_log::machines::MachineError;
use synod_log::membership::ChangeRejected;
use synod_log::sessions::IdentityRejected;
use synod_log::settings::SettingsError;
use synod_log::value::CommandError;
use synod_member::maintenance::checkpoints::Error as CheckpointError;
use synod_member::replica::driver::{RequestError, StatusSummary};
use synod_member::replica::log_view::{ColdError, ReadError};
use synod_member::replica::shared::Shared;
use synod_member::replica::tag_index::Behind;
use synod_member::space::DiskFull;
use synod_member::storage::StorageError;
use synod_net::connections::SocketRejection;
use synod_paxos::status::MemberState;
use synod_paxos::{Index, Rejection};
use synod_proto::ErrorKind;
use synod_proto::v1::{self, Failure, Outcome, Reason, Resource};
use tonic::Status;

/// The result of a request.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Retry hint when there is no leader.
const NO_LEADER_RETRY_HINT: Duration = Duration::from_millis(50);
/// Retry hint while the log is demoted.
const DEMOTED_RETRY_HINT: Duration = Duration::from_millis(250);
/// Retry hint at a member that is behind.
const IMPAIRED_RETRY_HINT: Duration = Duration::from_millis(200);
/// Retry hint when too much is waiting.
pub const BACKPRESSURE_RETRY_HINT: Duration = Duration::from_millis(20);
/// Retry hint when too many transfers are in progress.
const BUSY_RETRY_HINT: Duration = Duration::from_millis(500);

const RULE_ADVICE: &str = "The default retention removes entries without tags, and streams under a `truncate` rule. To keep \
                           others, add a rule such as {types: [paid], keep: forever}. What was removed before the rule, or \
                           lost, needs `synod admin accept-loss`";

/// A failure with the given reason, and perhaps a resource.
pub fn rejected(kind: impl Into<ErrorKind>, message: impl ToString) -> Failure {
    Failure::new(kind, message.to_string())
}

/// An `INVALID` failure.
pub fn invalid(message: impl ToString) -> Error {
    Error::new(rejected(Reason::Invalid, message))
}

/// No consumer has this name.
pub fn unknown_consumer(name: &str) -> Failure {
    rejected(Reason::NotFound.of(Resource::Consumer), ApplyError::NoSuchConsumer { name: name.into() })
}

/// Fails if this member is not active in its cluster: its data may no longer be the log's, however fresh the response
/// would be.
pub fn ensure_active(shared: &Shared) -> Result<()> {
    let handle = shared.handle();
    let summary = handle.summary();
    summary.inactive_reason().map_or(Ok(()), |why| Err(not_active(&summary.state, why).into()))
}

/// Fails if the log is demoted. For requests that wait or transfer data before they propose anything.
pub fn ensure_writable(shared: &Shared) -> Result<()> {
    let demotion = shared.handle().summary().demotion;
    demotion.map_or(Ok(()), |demotion| Err(state_error(&ApplyError::Demoted(demotion)).into()))
}

/// Fails if another log has taken over. Readers would miss its erasures, and subscribers and workers would wait in vain.
pub fn ensure_not_moved(shared: &Shared) -> Result<()> {
    use synod_log::backup::DemotionPhase;
    let Some(demotion) = shared.handle().summary().demotion else { return Ok(()) };
    let advice = match demotion.phase {
        DemotionPhase::Prepared => return Ok(()),
        DemotionPhase::Committed => "It has every entry, so keep your positions",
        DemotionPhase::Forced => "It may lack the newest entries, so your positions are not valid there",
    };
    Err(rejected(Reason::LogMoved, format!("{demotion}: connect to that log. {advice}")).into())
}

/// The status for what a listener rejects before the service sees it, in the same form as the service's errors.
pub fn rejection_status(why: SocketRejection) -> Status {
    let busy = rejected(Reason::Backpressure, why).retry_after(BACKPRESSURE_RETRY_HINT);
    Status::from(match why {
        SocketRejection::Connection(_) => rejected(Reason::NoCapacity.of(Resource::Connection), why),
        SocketRejection::User(_) | SocketRejection::UnknownUser => {
            rejected(Reason::PermissionDenied.of(Resource::Connection), why)
        }
        SocketRejection::Requests | SocketRejection::Incoming => busy,
        // This ends a response that has begun, so the operation may have been executed.
        SocketRejection::Outgoing => Failure { outcome: Outcome::Unknown.into(), ..busy },
        SocketRejection::Late => rejected(Reason::Deadline.of(Resource::Transfer), why),
        SocketRejection::Entries | SocketRejection::Body => {
            rejected(Reason::TooLarge.of(Resource::Request), why)
        }
    })
}

/// The member is stopping.
pub fn stopping() -> Failure {
    rejected(Reason::Interrupted.of(Resource::Member), "this member is stopping: try again in a moment")
        .retry_after(NO_LEADER_RETRY_HINT)
}

/// Converts a member's state for failures and for its status.
pub fn state_to_proto(state: &MemberState) -> v1::MemberState {
    match state {
        MemberState::Uninitialized => v1::MemberState::Uninitialized,
        MemberState::Joining => v1::MemberState::Joining,
        MemberState::Recovering => v1::MemberState::Recovering,
        MemberState::Active => v1::MemberState::Active,
        MemberState::Quarantined(_) => v1::MemberState::Quarantined,
        MemberState::Halted(_) => v1::MemberState::Halted,
        MemberState::Removed => v1::MemberState::Removed,
    }
}

/// The member is not active in a cluster.
pub fn not_active(state: &MemberState, why: &str) -> Failure {
    let state = state_to_proto(state).into();
    Failure { state, ..rejected(Reason::NotActive, why) }
}

/// This member rejects a write that other members accept.
pub fn impaired() -> Failure {
    let message = "this member is behind the log, or its disk is full: retry, or use another member";
    rejected(Reason::Behind, message).retry_after(IMPAIRED_RETRY_HINT)
}

/// This member has no working link to the leader; `None` if it has one, or there is no leader.
pub fn leader_unreachable(summary: &StatusSummary) -> Option<Failure> {
    let link = summary.broken_link.clone()?;
    Some(request_error(&RequestError::LeaderUnreachable { link, is_unconfirmed_read: false }))
}

/// Too little disk space for appends.
pub fn disk_full(why: DiskFull) -> Failure {
    let cause = match why {
        DiskFull::Own => "the disk of this member is almost full:",
        DiskFull::Leader => "the disk of the leader is almost full:",
        // A log of one member reports this too, if its disk has filled after the append was admitted.
        DiskFull::Quorum => "too few members are up and have disk space: start those that are down,",
        DiskFull::Backlog => {
            let message = "a backlog of jobs has almost filled the disk, and the rest is kept for its workers: run more \
                           workers, or make the volume larger. Pausing the queue and `synod queue update --after` \
                           drops jobs without running them";
            return rejected(Reason::DiskFull, message);
        }
    };
    let message = format!(
        "{cause} make the volume larger, or shorten the retention, which removes entries once queues and consumers have \
         finished them"
    );
    rejected(Reason::DiskFull, message)
}

/// A request that exceeds its bounds.
fn invalid_command(error: &CommandError) -> Failure {
    match error {
        CommandError::Empty => rejected(Reason::Invalid.of(Resource::Entry), error),
        CommandError::Key { .. }
        | CommandError::Sequence
        | CommandError::Name(_)
        | CommandError::Header(_)
        | CommandError::Query(_)
        | CommandError::Queue(_)
        | CommandError::Field(_)
        | CommandError::ConditionTooExpensive
        | CommandError::Marker
        | CommandError::TooManyDeletions
        | CommandError::DeletionShareUsed
        | CommandError::Expiry => rejected(Reason::Invalid, error),
        CommandError::Settings(_) | CommandError::Policy(_) => {
            rejected(Reason::Invalid.of(Resource::Settings), error)
        }
        CommandError::EntryTooLarge { .. } => rejected(Reason::TooLarge.of(Resource::Entry), error),
        CommandError::TooLarge { .. } | CommandError::TooManyTags { .. } => {
            rejected(Reason::TooLarge.of(Resource::Request), error)
        }
    }
}

fn change_error(error: &ChangeRejected) -> Failure {
    let reason = match error {
        ChangeRejected::VersionConflict { .. } => Reason::Conflict.of(Resource::Configuration),
        ChangeRejected::Pending { .. } => Reason::Conflict.of(Resource::PendingChange),
        ChangeRejected::UnknownMember(_) => Reason::NotFound.of(Resource::Member),
        ChangeRejected::UsedMember(_)
        | ChangeRejected::AlreadyVoter(_)
        | ChangeRejected::AlreadyLearner(_)
        | ChangeRejected::LastVoter(_) => Reason::Conflict.of(Resource::Member),
        ChangeRejected::Name(_) => Reason::Invalid.of(Resource::Member),
        ChangeRejected::TooMany => Reason::TooMany.of(Resource::Member),
    };
    rejected(reason, error)
}

/// A request whose session or idempotency key was rejected.
pub fn identity_error(error: &IdentityRejected) -> Failure {
    let reason = match error {
        IdentityRejected::SessionExpired => Reason::Forgotten.of(Resource::Session),
        IdentityRejected::SequenceGap { .. } => Reason::SequenceGap.into(),
        IdentityRejected::SequenceForgotten => Reason::Forgotten.of(Resource::Sequence),
        IdentityRejected::Reused => Reason::Conflict.of(Resource::Key),
        IdentityRejected::KeyExpired => Reason::Forgotten.of(Resource::Key),
        IdentityRejected::TooManySessions => Reason::QuotaExceeded.of(Resource::Session),
    };
    let expected_sequence = match error {
        IdentityRejected::SequenceGap { expected } => Some(*expected),
        _ => None,
    };
    Failure { expected_sequence, ..rejected(reason, error) }
}

fn machine_error(error: &MachineError) -> Failure {
    let reason = match error {
        MachineError::NotFound(_) | MachineError::UnknownRelease(_) => Reason::NotFound.of(Resource::Machine),
        MachineError::NoTicket | MachineError::SaveObsolete => Reason::Conflict.of(Resource::Checkpoint),
        MachineError::QueryTooLarge | MachineError::TooManyChanges | MachineError::Registering => {
            Reason::Conflict.of(Resource::Machine)
        }
    };
    rejected(reason, error)
}

fn state_error(error: &ApplyError) -> Failure {
    match error {
        ApplyError::Compacted { first } => compacted(*first, None),
        ApplyError::BeyondTail { tail } => {
            Failure { tail: Some(tail.0), ..rejected(Reason::BeyondTail, error) }
        }
        ApplyError::NoSuchConsumer { .. } => rejected(Reason::NotFound.of(Resource::Consumer), error),
        ApplyError::TooManyConsumers => rejected(Reason::TooMany.of(Resource::Consumer), error),
        ApplyError::ConditionFailed { conflict } => {
            let conflict = Some(conflict.0).filter(|index| *index > 0);
            Failure { conflict, ..rejected(Reason::ConditionFailed, error) }
        }
        ApplyError::Recheck => {
            rejected(Reason::Behind, format!("{error}; if this lasts, see `synod status`"))
                .retry_after(NO_LEADER_RETRY_HINT)
        }
        ApplyError::TooManyCheckpoints => rejected(Reason::TooMany.of(Resource::Checkpoint), error),
        ApplyError::Machine(error) => machine_error(error),
        ApplyError::LeaseLost { .. } => rejected(Reason::LeaseLost.of(Resource::Job), error),
        ApplyError::NoSuchQueue { .. } => rejected(Reason::NotFound.of(Resource::Queue), error),
        ApplyError::QueueExists { .. } => rejected(Reason::Conflict.of(Resource::Queue), error),
        ApplyError::TooManyQueues => rejected(Reason::TooMany.of(Resource::Queue), error),
        ApplyError::LockLost => rejected(Reason::LeaseLost.of(Resource::Lock), error),
        ApplyError::TooManyLocks => rejected(Reason::TooMany.of(Resource::Lock), error),
        ApplyError::TooManySchedules => rejected(Reason::TooMany.of(Resource::Schedule), error),
        ApplyError::StaleTick => rejected(Reason::Conflict.of(Resource::Schedule), error),
        ApplyError::Demoted(_) => rejected(Reason::Demoted, error).retry_after(DEMOTED_RETRY_HINT),
        ApplyError::DemotionChange(_) => rejected(Reason::Conflict.of(Resource::Demotion), error),
        // These have rejections of their own.
        ApplyError::Fenced { .. }
        | ApplyError::Identity(_)
        | ApplyError::Invalid(_)
        | ApplyError::Settings(_) => rejection(&error.clone().into()),
    }
}

/// A request that the core rejected.
pub fn rejection(rejection: &Rejection) -> Failure {
    match rejection {
        Rejection::NoLeader => rejected(Reason::NoLeader, rejection).retry_after(NO_LEADER_RETRY_HINT),
        Rejection::NotConfirmed => rejected(Reason::Deadline, rejection).retry_after(NO_LEADER_RETRY_HINT),
        Rejection::OutcomeUnknown => rejected(Reason::OutcomeUnknown, rejection),
        Rejection::Fenced { epoch } => {
            Failure { fencing_epoch: Some(epoch.0), ..rejected(Reason::Fenced, rejection) }
        }
        Rejection::Backpressure => {
            rejected(Reason::Backpressure, rejection).retry_after(BACKPRESSURE_RETRY_HINT)
        }
        Rejection::QuorumFull => disk_full(DiskFull::Quorum),
        Rejection::Invalid(error) => invalid_command(error),
        Rejection::Identity(error) => identity_error(error),
        Rejection::Settings(SettingsError::VersionConflict { .. }) => {
            rejected(Reason::Conflict.of(Resource::Settings), rejection)
        }
        Rejection::Settings(_) => rejected(Reason::Invalid.of(Resource::Settings), rejection),
        Rejection::State(error) => state_error(error),
        Rejection::NotActive(state) => not_active(state, state.explanation()),
        Rejection::Change(error) => change_error(error),
        Rejection::NotCaughtUp { .. } => rejected(Reason::Conflict.of(Resource::Learner), rejection),
        Rejection::NotLeader { .. } => rejected(Reason::Conflict.of(Resource::Leadership), rejection),
        Rejection::OtherCluster { .. } => rejected(Reason::OtherLog.of(Resource::Member), rejection),
        Rejection::OtherGenesis => rejected(Reason::Conflict.of(Resource::Configuration), rejection),
        Rejection::NotListed(_) => rejected(Reason::Invalid.of(Resource::Member), rejection),
        Rejection::Genesis(_) => rejected(Reason::Invalid.of(Resource::Configuration), rejection),
        Rejection::FormatLevel { .. } | Rejection::NotEveryMember { .. } => {
            rejected(Reason::Conflict.of(Resource::FormatLevel), rejection)
        }
        Rejection::Unreadable => rejected(Reason::Damaged.of(Resource::Request), rejection),
        Rejection::NotTransferred => rejected(Reason::Unavailable.of(Resource::Leadership), rejection),
    }
}

/// Converts an error of the driver. A stopping core may have proposed a request without responding to it.
pub fn request_error(error: &RequestError) -> Failure {
    match error {
        RequestError::Rejected(inner) => rejection(inner),
        RequestError::LeaderUnreachable { is_unconfirmed_read, .. } => {
            let reason = if *is_unconfirmed_read { Reason::Deadline } else { Reason::NoLeader };
            rejected(reason, error).retry_after(NO_LEADER_RETRY_HINT)
        }
        RequestError::Deadline => {
            rejected(Reason::Deadline, "the deadline passed before this member could respond")
        }
        RequestError::Behind { applied } => {
            let failure = rejected(Reason::Behind, error).retry_after(NO_LEADER_RETRY_HINT);
            Failure { tail: Some(applied.0), ..failure }
        }
        RequestError::BehindWithFullDisk => rejected(Reason::Behind, error).retry_after(IMPAIRED_RETRY_HINT),
        RequestError::Stopping => stopping(),
    }
}

impl From<RequestError> for Error {
    fn from(error: RequestError) -> Error {
        Error::new(request_error(&error))
    }
}

impl From<Behind> for Error {
    fn from(behind: Behind) -> Error {
        let failure = rejected(Reason::Behind, behind).retry_after(NO_LEADER_RETRY_HINT);
        Error::new(Failure { tail: Some(behind.through.0), ..failure })
    }
}

impl From<ReadError> for Error {
    fn from(error: ReadError) -> Error {
        Error::new(match error {
            ReadError::Compacted { first } => compacted(first, None),
            ReadError::Incomplete { first } => rejected(
                Reason::Compacted,
                format!(
                    "{error}: if you have a checkpoint that covers them, read the entries after it. To skip only them, set \
                     `retained_only`; to skip all earlier entries, read from index {first}. {RULE_ADVICE}"
                ),
            ),
            ReadError::Missed(gap) => {
                let advice = if gap.can_rebuild {
                    "discard what it has built, and begin again from index 1, which repeats entries; or set `retained_only` \
                     to accept the gap, which keeps deleted data"
                } else {
                    "the log cannot rebuild what it has built. To accept the gap, set `retained_only`, or seek its consumer"
                };
                Failure {
                    can_reload: Some(gap.can_rebuild),
                    ..rejected(Reason::Compacted, format!("{error}: {advice}"))
                }
            }
            ReadError::Lost { .. } => rejected(Reason::Compacted, error),
            ReadError::Index(behind) => return behind.into(),
            ReadError::Cold(ColdError::Lost { .. }) => rejected(Reason::Damaged, error),
            ReadError::Pending | ReadError::File(_) | ReadError::Evicted(_) | ReadError::Cold(_) => {
                rejected(Reason::Behind, error).retry_after(IMPAIRED_RETRY_HINT)
            }
            ReadError::Storage(error) => {
                tracing::error!(%error, "the log cannot be read");
                storage_error(&error)
            }
        })
    }
}

/// An append that may have been proposed, and whose outcome this member has not learnt.
pub fn unknown_append() -> Failure {
    let message = "it may have been appended, even if a read does not show it yet, and a retry may append it twice unless \
                   both have the same idempotency key or sequence number";
    rejected(Reason::OutcomeUnknown, message).of_append()
}

/// An append that the core rejected.
pub fn append_rejection(inner: &Rejection) -> Failure {
    match inner {
        Rejection::OutcomeUnknown => unknown_append(),
        Rejection::State(ApplyError::Compacted { first }) => {
            let message = format!(
                "the condition cannot be checked, because entries before index {first} were removed: pass the index \
                 of a checkpoint or projection as `after`, or set `retained_only`, which misses conflicts with the removed \
                 entries. {RULE_ADVICE}"
            );
            Failure { message, ..compacted(*first, None) }
        }
        inner => rejection(inner),
    }
    .of_append()
}

/// Converts a driver error into the failure of an append, which also says whether it may have been appended.
pub fn append_error(error: &RequestError) -> Failure {
    match error {
        // The core received the append, and may have proposed it.
        RequestError::Deadline => unknown_append(),
        RequestError::Rejected(inner) => append_rejection(inner),
        error => request_error(error),
    }
    .of_append()
}

/// The requested entries were removed; `checkpoint` is the index of the newest checkpoint.
pub fn compacted(first: Index, checkpoint: Option<Index>) -> Failure {
    let begins = format!("the log begins at index {first} now; earlier entries were removed");
    let message = match checkpoint {
        Some(index) => {
            format!("{begins}: load the checkpoint at index {index} and read the entries after it")
        }
        None => {
            format!(
                "{begins}: to go on without them, read from there, or set `retained_only` in a read that is not raw. {RULE_ADVICE}"
            )
        }
    };
    let checkpoint = checkpoint.map(|index| index.0);
    Failure { first_index: Some(first.0), checkpoint, ..rejected(Reason::Compacted, message) }
}

/// The failure of a request that continues from a consumer's position. Reading on from the first index, as `COMPACTED`
/// otherwise advises, would keep what a missed tombstone has erased.
pub fn of_consumer(name: &str, failure: Failure) -> Failure {
    if failure.reason() != Reason::Compacted {
        return failure;
    }
    let message = format!(
        "the consumer {name:?} may have missed entries or deletions before index {}, as when its grant's retention hold has \
         ended: seek it to index {}, which skips them, and rebuild what it maintains",
        failure.first_index(),
        failure.first_index().saturating_sub(1)
    );
    Failure { message, ..failure }
}

/// The log cannot be read.
pub fn storage_error(error: &StorageError) -> Failure {
    match error {
        error if error.is_damage() => rejected(Reason::Damaged, error),
        // The error says nothing about the data on disk: a retry may succeed, here or at another member.
        error => rejected(Reason::Unavailable.of(Resource::Disk), error).retry_after(NO_LEADER_RETRY_HINT),
    }
}

impl From<CheckpointError> for Error {
    fn from(error: CheckpointError) -> Error {
        if matches!(error, CheckpointError::Disk { .. }) {
            tracing::error!(%error, "cannot store a checkpoint");
        }
        Error::new(checkpoint_error(&error))
    }
}

fn checkpoint_error(error: &CheckpointError) -> Failure {
    match error {
        CheckpointError::Full { .. } | CheckpointError::ShareFull { .. } => rejected(Reason::DiskFull, error),
        CheckpointError::Disk { .. } => rejected(Reason::NoCapacity.of(Resource::Disk), error),
        CheckpointError::Mismatch => rejected(Reason::Interrupted.of(Resource::Checkpoint), error),
        CheckpointError::Offset { .. } => rejected(Reason::Interrupted.of(Resource::Transfer), error),
        CheckpointError::BeyondTail { tail } => {
            Failure { tail: Some(tail.0), ..rejected(Reason::BeyondTail, error) }
        }
        CheckpointError::Compacted { first } => compacted(*first, None),
        CheckpointError::Superseded { newest } => Failure {
            checkpoint: Some(newest.0),
            ..rejected(Reason::Conflict.of(Resource::Checkpoint), error)
        },
        CheckpointError::Busy => rejected(Reason::Backpressure, error).retry_after(BUSY_RETRY_HINT),
        CheckpointError::TooSlow => rejected(Reason::Deadline.of(Resource::Transfer), error),
        CheckpointError::Unknown => rejected(Reason::NotFound.of(Resource::Checkpoint), error),
        CheckpointError::Behind => rejected(Reason::Behind, error).retry_after(BUSY_RETRY_HINT),
        CheckpointError::NoSource(_) => rejected(Reason::Unavailable.of(Resource::Checkpoint), error),
        CheckpointError::Request(error) => request_error(error),
        CheckpointError::NotActive => rejected(Reason::NotActive, error),
        CheckpointError::Stopping => stopping(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A client decides by the state whether to wait for this member or to use another one.
    #[test]
    fn inactive_member_reports_its_state() {
        let states = [MemberState::Uninitialized, MemberState::Recovering, MemberState::Removed];
        for state in states {
            let failure = rejection(&Rejection::NotActive(state.clone()));
            assert_eq!(failure.state(), super::state_to_proto(&state));
            assert!(!failure.message.is_empty());
        }
    }

    #[test]
    fn a_request_that_cannot_reach_the_leader_names_the_link() {
        let link = synod_member::replica::driver::BrokenLink { member: "n1".into(), leader: "n0".into() };
        let error = RequestError::LeaderUnreachable { link: link.into(), is_unconfirmed_read: false };
        let failure = append_error(&error);
        assert_eq!((failure.reason(), failure.outcome()), (Reason::NoLeader, Outcome::NotAppended));
        assert_eq!(failure.message, "n1 cannot reach the leader n0: retry, or use another member");
    }
}

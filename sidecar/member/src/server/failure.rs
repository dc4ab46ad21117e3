//! Failures of calls: each has a reason for programs, which maps to the same gRPC code on every call, and
//! a sentence for people.

use crate::driver::Unanswered;
use crate::space::NoRoom;
use crate::storage::StorageError;
use std::time::Duration;
use synod_paxos::configuration::ChangeRefused;
use synod_paxos::sessions::IdentityRefused;
use synod_paxos::settings::SettingsError;
use synod_paxos::status::MemberState;
use synod_paxos::value::CallError;
use synod_paxos::{CallRefused, Index, Refusal};
use synod_proto::v1::{self, Failure, Reason};
use tonic::Status;

/// Retry hint when there is no leader.
const RETRY_LEADER: Duration = Duration::from_millis(50);
/// Retry hint for an append that failed when the next leader took over: that leader accepts calls already.
const RETRY_NEXT_LEADER: Duration = Duration::from_millis(5);
/// Retry hint when too much is waiting.
pub(super) const RETRY_BACKPRESSURE: Duration = Duration::from_millis(20);

/// A failure with the given reason.
pub fn refused(reason: Reason, message: impl ToString) -> Failure {
    Failure::new(reason, message.to_string())
}

/// The status that carries a failure in its details.
pub fn status(failure: Failure) -> Status {
    failure.to_status()
}

/// The member is stopping.
pub fn stopping() -> Failure {
    refused(Reason::Stopping, "this member is stopping: try again in a moment").retry_after(RETRY_LEADER)
}

/// Converts a member's state for failures and for its status.
pub(super) fn state(state: &MemberState) -> v1::MemberState {
    match state {
        MemberState::Uninitialized => v1::MemberState::Uninitialized,
        MemberState::Joining => v1::MemberState::Joining,
        MemberState::Recovering => v1::MemberState::Recovering,
        MemberState::Active => v1::MemberState::Active,
        MemberState::Fenced(_) => v1::MemberState::Fenced,
        MemberState::Halted(_) => v1::MemberState::Halted,
        MemberState::Removed => v1::MemberState::Removed,
    }
}

/// The member does not take part in a cluster.
pub fn not_active(state: &MemberState, why: &str) -> Failure {
    let state = self::state(state).into();
    Failure { state, ..refused(Reason::NotActive, why) }
}

/// Too little disk space for appends.
pub fn disk_full(why: NoRoom) -> Failure {
    let whose = match why {
        NoRoom::Own => "this member",
        NoRoom::Leader => "the leader",
        NoRoom::Quorum => return refused(Reason::DiskFull, Refusal::QuorumFull),
    };
    let message = format!("the disk of {whose} is almost full: make the volume larger or trim the log");
    refused(Reason::DiskFull, message)
}

/// A call that exceeds its bounds.
fn call(error: &CallError) -> Failure {
    match error {
        CallError::Empty => refused(Reason::EmptyCall, error),
        CallError::Key { .. }
        | CallError::Sequence
        | CallError::Name(_)
        | CallError::Header(_)
        | CallError::Expiry => refused(Reason::Invalid, error),
        CallError::Settings(_) => refused(Reason::InvalidSettings, error),
        CallError::EntryTooLarge { .. } => refused(Reason::EntryTooLarge, error),
        CallError::CallTooLarge { .. } => refused(Reason::CallTooLarge, error),
    }
}

fn change(error: &ChangeRefused) -> Failure {
    let reason = match error {
        ChangeRefused::VersionMoved { .. } => Reason::VersionMoved,
        ChangeRefused::Pending { .. } => Reason::ChangePending,
        ChangeRefused::UnknownMember(_) => Reason::UnknownMember,
        ChangeRefused::UsedMember(_) => Reason::UsedMember,
        ChangeRefused::AlreadyVoter(_) => Reason::AlreadyVoter,
        ChangeRefused::LastVoter(_) => Reason::LastVoter,
        ChangeRefused::Name(_) => Reason::InvalidName,
        ChangeRefused::TooMany => Reason::TooManyMembers,
    };
    refused(reason, error)
}

fn identity(error: &IdentityRefused) -> Failure {
    let reason = match error {
        IdentityRefused::SessionExpired => Reason::SessionExpired,
        IdentityRefused::SequenceGap { .. } => Reason::SequenceGap,
        IdentityRefused::SequenceForgotten => Reason::SequenceForgotten,
        IdentityRefused::Reused => Reason::KeyReused,
        IdentityRefused::KeyExpired => Reason::KeyExpired,
        IdentityRefused::TooManyKeys => Reason::TooManyKeys,
        IdentityRefused::TooManySessions => Reason::TooManySessions,
    };
    let expected_sequence = match error {
        IdentityRefused::SequenceGap { expected } => Some(*expected),
        _ => None,
    };
    Failure { expected_sequence, ..refused(reason, error) }
}

/// A call that the core refused.
pub fn refusal(refusal: &Refusal) -> Failure {
    let plain = |reason| refused(reason, refusal);
    match refusal {
        Refusal::NoLeader => plain(Reason::NoLeader).retry_after(RETRY_LEADER),
        Refusal::NotConfirmed => plain(Reason::Deadline).retry_after(RETRY_LEADER),
        Refusal::OutcomeUnknown => plain(Reason::OutcomeUnknown),
        Refusal::UnexpectedIndex { tail } => Failure { tail: Some(tail.0), ..plain(Reason::ExpectedIndex) },
        Refusal::Fenced { epoch } => Failure { fencing_epoch: Some(epoch.0), ..plain(Reason::Fenced) },
        Refusal::Backpressure => plain(Reason::Backpressure).retry_after(RETRY_BACKPRESSURE),
        Refusal::QuorumFull => plain(Reason::DiskFull),
        Refusal::Call(error) => call(error),
        Refusal::Identity(error) => identity(error),
        Refusal::Settings(SettingsError::VersionMoved { .. }) => plain(Reason::VersionMoved),
        Refusal::Settings(_) => plain(Reason::InvalidSettings),
        Refusal::Consumer(CallRefused::Compacted { first }) => compacted(*first, None),
        Refusal::Consumer(CallRefused::BeyondTail { tail }) => {
            Failure { tail: Some(tail.0), ..plain(Reason::BeyondTail) }
        }
        Refusal::Consumer(CallRefused::NoSuchConsumer { .. }) => plain(Reason::UnknownConsumer),
        Refusal::Consumer(_) => plain(Reason::TooManyConsumers),
        Refusal::NotActive(state) => not_active(state, state.explanation()),
        Refusal::Change(error) => change(error),
        Refusal::NotCaughtUp { .. } => plain(Reason::NotCaughtUp),
        Refusal::NotLeader { .. } => plain(Reason::NotLeader),
        Refusal::OtherCluster { .. } => plain(Reason::OtherCluster),
        Refusal::OtherGenesis => plain(Reason::OtherGenesis),
        Refusal::NotListed(_) => plain(Reason::NotListed),
        Refusal::Genesis(_) => plain(Reason::InvalidGenesis),
        Refusal::FormatLevel { .. } => plain(Reason::FormatLevel),
        Refusal::NotEveryMember { .. } => plain(Reason::NotEveryMember),
        Refusal::Unreadable => plain(Reason::Unreadable),
        Refusal::NotTransferred => plain(Reason::NotTransferred),
    }
}

/// A request without a result from the core. A core that stops may have proposed a request that
/// it did not answer.
pub fn unanswered(error: &Unanswered) -> Failure {
    match error {
        Unanswered::Refused(inner) => refusal(inner),
        Unanswered::Deadline => {
            refused(Reason::Deadline, "the deadline passed before this member had an answer")
        }
        Unanswered::Behind { applied } => {
            let failure = refused(Reason::Behind, error).retry_after(RETRY_LEADER);
            Failure { tail: Some(applied.0), ..failure }
        }
        Unanswered::Stopping => stopping(),
    }
}

/// An append that the core refused.
pub fn refusal_of_append(inner: &Refusal) -> Failure {
    match inner {
        Refusal::OutcomeUnknown => {
            let message = "whether it was appended is not known: under a key or in a session try it again, otherwise read \
                           the log first";
            refused(Reason::OutcomeUnknown, message)
        }
        Refusal::NoLeader => refusal(inner).retry_after(RETRY_NEXT_LEADER),
        inner => refusal(inner),
    }
    .of_append()
}

/// An append without a result from the core.
pub fn unanswered_append(error: &Unanswered) -> Failure {
    match error {
        // The core received the append, and may have proposed it.
        Unanswered::Deadline => {
            let message = "the deadline passed, and whether it was appended is not known";
            refused(Reason::OutcomeUnknown, message)
        }
        Unanswered::Refused(inner) => refusal_of_append(inner),
        error => unanswered(error),
    }
    .of_append()
}

/// The requested entries were trimmed; `checkpoint` is the index of the newest checkpoint.
pub fn compacted(first: Index, checkpoint: Option<Index>) -> Failure {
    let begins = format!("the log begins at index {first} now, what was before is trimmed");
    let message = match checkpoint {
        Some(index) => format!("{begins}: begin with the checkpoint at index {index}, read on behind it"),
        None => format!("{begins}: read from there"),
    };
    let checkpoint = checkpoint.map(|index| index.0);
    Failure { first_index: Some(first.0), checkpoint, ..refused(Reason::Compacted, message) }
}

/// The log cannot be read.
pub fn storage(error: &StorageError) -> Failure {
    match error {
        error if error.is_damage() => refused(Reason::Damaged, error),
        // The error says nothing about the data on disk: another member may answer, or this one in a moment.
        error => refused(Reason::DiskUnavailable, error).retry_after(RETRY_LEADER),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A client decides by the state whether to wait for this member or to use another one.
    #[test]
    fn an_inactive_member_says_in_which_state_it_is() {
        let states = [MemberState::Uninitialized, MemberState::Recovering, MemberState::Removed];
        for state in states {
            let told = refusal(&Refusal::NotActive(state.clone()));
            assert_eq!(told.state(), super::state(&state));
            assert!(!told.message.is_empty());
        }
    }
}

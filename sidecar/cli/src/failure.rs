//! How a command failed: its exit code, and the failure as data.

use anyhow::Context;
use serde::Serialize;
use std::fmt::Display;
use std::io::Write;
use synod_client::{AppendError, CheckpointError, MemberState, Reason, RequestError};

/// How a command ended that did not succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failed {
    /// Refused, or failed: it was not done.
    Rejected,
    /// It may have been done.
    Unknown,
    /// No member answers.
    Silent,
    /// It was done, but the answer could not be printed.
    Unprinted,
}

/// It was done, but the answer could not be printed.
#[derive(Debug, thiserror::Error)]
#[error("{0}, but that cannot be printed")]
pub(super) struct Unprinted(pub(super) String);

/// It may have been done, or may still be in a moment.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Undecided(pub(super) String);

/// The command itself refuses an index that the log does not have yet.
#[derive(Debug, thiserror::Error)]
#[error("the log ends at {tail}: there is no entry {index} yet; `synod tail -f` waits for new ones")]
pub(super) struct BeyondTail {
    pub(super) index: u64,
    pub(super) tail: u64,
}

/// A failure for programs. The fields have the names that they have over HTTP.
#[derive(Debug, Default, Serialize)]
pub(super) struct Shown {
    /// `refused`, `unknown`, `unreachable` or `done`.
    outcome: &'static str,
    /// What happened and what to do, for people.
    message: String,
    /// The reason of a call that failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tail: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    first_index: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    checkpoint: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    fencing_epoch: Option<u64>,
    /// The state of a member that takes no part in a cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    state: Option<&'static str>,
}

/// The failed call that led to an error.
fn call(error: &anyhow::Error) -> Option<&RequestError> {
    error.chain().find_map(|cause| match cause.downcast_ref() {
        Some(AppendError::NotAppended(error) | AppendError::OutcomeUnknown(error)) => Some(error),
        Some(AppendError::UnexpectedIndex { .. }) => None,
        None => match cause.downcast_ref() {
            Some(CheckpointError::Request(error)) => Some(error),
            _ => cause.downcast_ref(),
        },
    })
}

impl Failed {
    /// What an error means.
    pub(super) fn of(error: &anyhow::Error) -> Failed {
        let is_unknown = |cause: &(dyn std::error::Error + 'static)| {
            matches!(cause.downcast_ref(), Some(AppendError::OutcomeUnknown(_)))
        };
        match call(error) {
            _ if error.is::<Unprinted>() => Failed::Unprinted,
            _ if error.is::<Undecided>() || error.chain().any(is_unknown) => Failed::Unknown,
            Some(call) if call.reason == Reason::OutcomeUnknown => Failed::Unknown,
            Some(call) if call.is_unanswered() => Failed::Silent,
            _ => Failed::Rejected,
        }
    }

    pub(super) fn code(self) -> u8 {
        match self {
            Failed::Rejected => 1,
            Failed::Unknown => 3,
            Failed::Silent => 4,
            Failed::Unprinted => 5,
        }
    }

    fn word(self) -> &'static str {
        match self {
            Failed::Rejected => "refused",
            Failed::Unknown => "unknown",
            Failed::Silent => "unreachable",
            Failed::Unprinted => "done",
        }
    }
}

impl Shown {
    pub(super) fn new(error: &anyhow::Error) -> Shown {
        let shown = Shown { outcome: Failed::of(error).word(), message: whole(error), ..Shown::default() };
        if let Some(call) = call(error) {
            let RequestError { tail, first_index, checkpoint, fencing_epoch, state, .. } = *call;
            let (reason, state) = (Some(call.reason.word()), state.map(MemberState::word));
            return Shown { reason, state, tail, first_index, checkpoint, fencing_epoch, ..shown };
        }
        let unexpected = error.chain().find_map(|cause| match cause.downcast_ref() {
            Some(AppendError::UnexpectedIndex { tail }) => Some((Reason::ExpectedIndex, *tail)),
            _ => cause.downcast_ref().map(|BeyondTail { tail, .. }| (Reason::BeyondTail, *tail)),
        });
        let (reason, tail) = unexpected.unzip();
        Shown { reason: reason.map(Reason::word), tail, ..shown }
    }
}

/// An error with what led to it; a cause that the error names itself is not repeated.
pub(super) fn whole(error: &anyhow::Error) -> String {
    error.chain().fold(String::new(), |said, cause| match cause.to_string() {
        cause if said.is_empty() => cause,
        cause if said.contains(&cause) => said,
        cause => format!("{said}: {cause}"),
    })
}

/// Prints a line to standard error. If that fails, the exit code has to tell: `eprintln!` would end the process with
/// another one.
pub(super) fn complain(line: impl Display) {
    drop(writeln!(std::io::stderr().lock(), "{line}"));
}

/// Prints a line.
pub(super) fn say(line: impl Display) -> anyhow::Result<()> {
    Ok(writeln!(std::io::stdout().lock(), "{line}")?)
}

/// Prints what was done. If that fails, the error says that it was done.
pub(super) fn say_done(line: impl Display) -> anyhow::Result<()> {
    say(&line).with_context(|| Unprinted(line.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_is_said_once() {
        let io = std::io::Error::other("the plug was pulled");
        let error = Err::<(), _>(io).context("the disk failed: the plug was pulled").context("no start");
        assert_eq!(whole(&error.unwrap_err()), "no start: the disk failed: the plug was pulled");
    }

    #[test]
    fn a_failure_is_found_behind_what_was_said_about_it() {
        let unexpected = anyhow::Error::new(AppendError::UnexpectedIndex { tail: 7 }).context("no line");
        let shown = Shown::new(&unexpected);
        assert_eq!((shown.outcome, shown.reason, shown.tail), ("refused", Some("EXPECTED_INDEX"), Some(7)));
        let full = std::io::Error::from(std::io::ErrorKind::StorageFull);
        let unprinted = anyhow::Error::new(full).context(Unprinted("it is there".to_owned())).context("x");
        assert_eq!((Failed::of(&unprinted).code(), Shown::new(&unprinted).outcome), (5, "done"));
    }
}

//! How a command failed: its exit code, and the failure as data.

use super::escape::escape_output;
use anyhow::Context;
use serde::Serialize;
use std::fmt::Display;
use std::io::Write;
use synod_client::{AppendError, CheckpointError, MemberState, Reason, RequestError};

/// The class of a failure, which determines the exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FailureKind {
    /// Rejected or failed: it was not done.
    Rejected,
    /// It may have been done.
    Unknown,
    /// No member responds.
    Unreachable,
    /// The operation succeeded, but its result could not be printed.
    OutputFailed,
}

/// The operation succeeded, but its result could not be printed.
#[derive(Debug, thiserror::Error)]
#[error("{0}, but that cannot be printed")]
pub(super) struct OutputFailed(pub(super) String);

/// The operation may have taken effect, or may still do so.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct UnknownOutcome(pub(super) String);

/// Why no member responds on a socket. It replaces the connection's own error, which says less.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct SocketDiagnosis(pub(super) String);

/// The command itself rejects an index that the log does not have yet.
#[derive(Debug, thiserror::Error)]
#[error("the log ends at {tail}: there is no entry {index} yet; `synod read -f` waits for new ones")]
pub(super) struct BeyondTail {
    pub(super) index: u64,
    pub(super) tail: u64,
}

/// A failure for programs. The fields have the names that they have over HTTP.
#[derive(Debug, Default, Serialize)]
pub(super) struct ErrorJson {
    /// `rejected`, `unknown`, `unreachable` or `done`.
    outcome: &'static str,
    /// What happened and what to do, for people.
    message: String,
    /// The reason of a failed request.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'static str>,
    /// What the failure is about, such as `QUEUE`.
    #[serde(skip_serializing_if = "Option::is_none")]
    resource: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tail: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    first_index: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    checkpoint: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    fencing_epoch: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    conflict: Option<u64>,
    /// The state of a member that is not active.
    #[serde(skip_serializing_if = "Option::is_none")]
    state: Option<&'static str>,
}

/// The failed request that led to an error.
fn find_request_error(error: &anyhow::Error) -> Option<&RequestError> {
    error.chain().find_map(|cause| match cause.downcast_ref() {
        Some(AppendError::NotAppended(error) | AppendError::OutcomeUnknown(error)) => Some(error),
        Some(AppendError::ConditionFailed { .. }) => None,
        None => match cause.downcast_ref() {
            Some(CheckpointError::Request(error)) => Some(error),
            _ => cause.downcast_ref(),
        },
    })
}

impl FailureKind {
    /// Classifies an error.
    pub(super) fn from_error(error: &anyhow::Error) -> FailureKind {
        let is_unknown = |cause: &(dyn std::error::Error + 'static)| {
            matches!(cause.downcast_ref(), Some(AppendError::OutcomeUnknown(_)))
        };
        match find_request_error(error) {
            _ if error.is::<OutputFailed>() => FailureKind::OutputFailed,
            _ if error.is::<UnknownOutcome>() || error.chain().any(is_unknown) => FailureKind::Unknown,
            Some(failure) if failure.reason == Reason::OutcomeUnknown => FailureKind::Unknown,
            Some(failure) if failure.is_no_response() => FailureKind::Unreachable,
            _ => FailureKind::Rejected,
        }
    }

    pub(super) fn code(self) -> u8 {
        match self {
            FailureKind::Rejected => 1,
            FailureKind::Unknown => 3,
            FailureKind::Unreachable => 4,
            FailureKind::OutputFailed => 5,
        }
    }

    fn word(self) -> &'static str {
        match self {
            FailureKind::Rejected => "rejected",
            FailureKind::Unknown => "unknown",
            FailureKind::Unreachable => "unreachable",
            FailureKind::OutputFailed => "done",
        }
    }
}

impl ErrorJson {
    pub(super) fn new(error: &anyhow::Error) -> ErrorJson {
        let json = ErrorJson {
            outcome: FailureKind::from_error(error).word(),
            message: error_chain(error),
            ..ErrorJson::default()
        };
        if let Some(failure) = find_request_error(error) {
            let RequestError { tail, first_index, checkpoint, fencing_epoch, state, .. } = *failure;
            let (reason, state) = (Some(failure.reason.word()), state.map(MemberState::word));
            let resource = failure.resource.word();
            return ErrorJson {
                reason,
                resource,
                state,
                tail,
                first_index,
                checkpoint,
                fencing_epoch,
                ..json
            };
        }
        let because = |reason: Reason| Some(reason.word());
        match (error.chain().find_map(|cause| cause.downcast_ref()), error.downcast_ref()) {
            (Some(AppendError::ConditionFailed { conflict }), _) => {
                let conflict = Some(*conflict).filter(|index| *index > 0);
                ErrorJson { reason: because(Reason::ConditionFailed), conflict, ..json }
            }
            (_, Some(BeyondTail { tail, .. })) => {
                ErrorJson { reason: because(Reason::BeyondTail), tail: Some(*tail), ..json }
            }
            _ => json,
        }
    }
}

/// Formats an error with its causes; a cause that the message already contains is not repeated.
pub(super) fn error_chain(error: &anyhow::Error) -> String {
    let replaced = find_request_error(error)
        .filter(|failure| failure.reason == Reason::Transport && error.is::<SocketDiagnosis>())
        .map(ToString::to_string);
    error.chain().fold(String::new(), |text, cause| match cause.to_string() {
        cause if text.is_empty() => cause,
        cause if replaced.as_ref().is_some_and(|replaced| cause.ends_with(replaced)) => text,
        cause if text.contains(&cause) => text,
        cause => format!("{text}: {cause}"),
    })
}

/// Prints a line to standard error. If that fails, only the exit code reports the error: `eprintln!` would end the process with
/// another one.
pub(super) fn print_stderr(line: impl Display) {
    drop(writeln!(std::io::stderr().lock(), "{}", escape_output(line)));
}

/// Prints a line.
pub(super) fn print_line(line: impl Display) -> anyhow::Result<()> {
    Ok(writeln!(std::io::stdout().lock(), "{}", escape_output(line))?)
}

/// Prints what was done. If that fails, the error says that it was done.
pub(super) fn print_done(line: impl Display) -> anyhow::Result<()> {
    print_line(&line).with_context(|| OutputFailed(line.to_string()))
}

/// Reports that a watch is cut off, or works again.
pub(super) fn print_staleness(is_stale: bool) {
    if is_stale {
        print_stderr(format_args!(
            "synod: the member is unreachable or has no leader, so this may be out of date; retrying"
        ));
    } else {
        print_stderr(format_args!("synod: the watch has resumed"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cause_is_printed_once() {
        let io = std::io::Error::other("the plug was pulled");
        let error = Err::<(), _>(io).context("the disk failed: the plug was pulled").context("no start");
        assert_eq!(error_chain(&error.unwrap_err()), "no start: the disk failed: the plug was pulled");
    }

    #[test]
    fn failure_is_found_under_added_context() {
        let unexpected = anyhow::Error::new(AppendError::ConditionFailed { conflict: 7 }).context("no line");
        let json = ErrorJson::new(&unexpected);
        assert_eq!(
            (json.outcome, json.reason, json.conflict),
            ("rejected", Some("CONDITION_FAILED"), Some(7))
        );
        let full = std::io::Error::from(std::io::ErrorKind::StorageFull);
        let unprinted = anyhow::Error::new(full).context(OutputFailed("it is there".to_owned())).context("x");
        assert_eq!(
            (FailureKind::from_error(&unprinted).code(), ErrorJson::new(&unprinted).outcome),
            (5, "done")
        );
    }
}

//! The SDK's errors, as the suite names them.

use serde_json::{Value, json};
use synod_client::machine::{ProposeError, ReplicaError};
use synod_client::{AppendError, CheckpointError, RequestError};

/// A failed call.
#[derive(Debug)]
pub(crate) enum Problem {
    Usage(String),
    Cancelled,
    /// A wait for entries reached its timeout.
    Timeout,
    /// The kind, and the error.
    Request(&'static str, Box<RequestError>),
    ConditionFailed(u64),
    /// The kind, the index, and the message.
    Machine(&'static str, u64, String),
    /// The member has stopped a replica, perhaps at an index.
    Incompatible(Option<u64>, Box<RequestError>),
    Other(String),
}

impl Problem {
    pub(crate) fn usage(message: impl ToString) -> Problem {
        Problem::Usage(message.to_string())
    }

    pub(crate) fn to_json(&self) -> Value {
        match self {
            Problem::Usage(message) => json!({"kind": "usage", "message": message}),
            Problem::Cancelled => json!({"kind": "cancelled"}),
            Problem::Timeout => json!({"kind": "request", "reason": "DEADLINE"}),
            Problem::Request(kind, error) => {
                let RequestError { tail, first_index, checkpoint, fencing_epoch, .. } = **error;
                let metadata = json!({"tail": tail, "first_index": first_index, "checkpoint": checkpoint, "fencing_epoch": fencing_epoch});
                json!({"kind": kind, "reason": error.reason.word(), "resource": error.resource.word(), "message": error.message, "metadata": metadata})
            }
            Problem::ConditionFailed(conflict) => {
                let conflict = Some(conflict).filter(|index| **index > 0);
                json!({"kind": "condition_failed", "reason": "CONDITION_FAILED", "metadata": {"conflict": conflict}})
            }
            Problem::Machine(kind, index, message) => {
                json!({"kind": kind, "message": message, "metadata": {"index": index}})
            }
            Problem::Incompatible(index, error) => {
                let mut formatted = Problem::Request("request", error.clone()).to_json();
                formatted["metadata"]["conflict"] = json!(index);
                formatted
            }
            Problem::Other(message) => json!({"kind": "request", "message": message}),
        }
    }
}

impl From<RequestError> for Problem {
    fn from(error: RequestError) -> Problem {
        if error.is_invalid_argument() {
            Problem::usage(error)
        } else {
            Problem::Request("request", Box::new(error))
        }
    }
}

impl From<AppendError> for Problem {
    fn from(error: AppendError) -> Problem {
        match error {
            AppendError::ConditionFailed { conflict } => Problem::ConditionFailed(conflict),
            AppendError::NotAppended(error) if error.is_invalid_argument() => Problem::usage(error),
            AppendError::NotAppended(error) => Problem::Request("not_appended", Box::new(error)),
            AppendError::OutcomeUnknown(error) => Problem::Request("outcome_unknown", Box::new(error)),
        }
    }
}

impl From<CheckpointError> for Problem {
    fn from(error: CheckpointError) -> Problem {
        match error {
            CheckpointError::Request(error) => error.into(),
            other => Problem::Other(other.to_string()),
        }
    }
}

impl From<ReplicaError> for Problem {
    fn from(error: ReplicaError) -> Problem {
        match error {
            ReplicaError::Request(error) => error.into(),
            ReplicaError::Incompatible { index, error } => Problem::Incompatible(index, error),
            ReplicaError::MachineFailed { index, .. } => {
                Problem::Machine("machine_failed", index, error.to_string())
            }
            other => Problem::Other(other.to_string()),
        }
    }
}

impl From<ProposeError> for Problem {
    fn from(error: ProposeError) -> Problem {
        match error {
            ProposeError::Append(error) => error.into(),
            ProposeError::Stopped { error, .. } => error.into(),
            ProposeError::InvalidEntry { index, message } => {
                Problem::Machine("invalid_entry", index, message)
            }
            ProposeError::AlreadyApplied { index } => {
                Problem::Machine("already_applied", index, error.to_string())
            }
            ProposeError::ResultUnknown { index } => {
                Problem::Machine("result_unknown", index, error.to_string())
            }
            other => Problem::Other(other.to_string()),
        }
    }
}

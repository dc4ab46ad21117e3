//! Why the log rejects an operation on a machine.

use alloc::string::String;

/// Why an operation on a machine changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MachineError {
    /// No replica has registered the name.
    #[error(
        "there is no machine {0:?}: its first replica registers it, and `synod machine list` shows the names"
    )]
    NotFound(String),
    /// No replica has had this release.
    #[error("the machine has no release {0:?}: `synod machine list` shows them")]
    UnknownRelease(String),
    /// A save has no ticket, and may lack input.
    #[error(
        "the replicas of this machine save its checkpoints, and another client's state may lack some of their commands: \
         upgrade the client's SDK, or run `synod machine unregister` first"
    )]
    NoTicket,
    /// The author of a save has diverged, or another replica has saved the first checkpoint.
    #[error("this checkpoint is no longer wanted: the replica needs to do nothing")]
    SaveObsolete,
    /// The queries of all releases together exceed the limits of one.
    #[error("the machine's query would be too large: remove unused types with `synod machine update`")]
    QueryTooLarge,
    /// The query was changed too often.
    #[error(
        "the machine's input was changed too often since its oldest checkpoint: retry after the next checkpoints"
    )]
    TooManyChanges,
    /// The members have not finished the registration.
    #[error("the machine is still being registered: start one of its replicas, and retry")]
    Registering,
}

/// Why apply rejects an operation on a machine: for a rule of machines, or for a reason that clients know from other operations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MachineRejection {
    Rule(MachineError),
    /// Each machine needs a name for its checkpoints, and the names, or the grant's share of them, are used up.
    TooMany,
    /// An entry that the wider query matches may have been appended since the member's search.
    Undecided,
}

impl From<MachineError> for MachineRejection {
    fn from(error: MachineError) -> MachineRejection {
        MachineRejection::Rule(error)
    }
}

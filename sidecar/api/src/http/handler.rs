//! The ways in which a route is served.

/// What serves a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Handler {
    /// The transcoder.
    Unary,
    /// The transcoder. The request always has the message with this name, whose parameters need no prefix.
    UnaryWith(&'static str),
    Append,
    DeleteStream,
    PutRow,
    DeleteRow,
    Subscribe,
    WatchRole,
    WatchLock,
    WatchLocks,
    WatchTable,
    FollowMachine,
    FetchCheckpoint,
    SaveCheckpoint,
    Openapi,
}

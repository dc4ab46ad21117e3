//! Why the log rejects the session or the idempotency key of a command.

/// Why a command with an identity was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IdentityRejected {
    /// The session expired, was closed, or never existed.
    #[error(
        "the session is unknown or has expired: its requests in flight may or may not have been appended"
    )]
    SessionExpired,
    /// An earlier command of the session is missing.
    #[error("the session's next request has sequence number {expected}: send that one first")]
    SequenceGap {
        /// The next expected number.
        expected: u64,
    },
    /// The outcome was forgotten: the client had confirmed that it has it, or the session had too many.
    #[error("the outcome of this request is no longer cached")]
    SequenceForgotten,
    /// The same key or number was used with other content.
    #[error(
        "this key or sequence number was used with other content, which is in the log: use a new one only if these \
         entries are needed too"
    )]
    Reused,
    /// The key may have been used, and its entry trimmed since.
    #[error(
        "this key may have been used already and forgotten: read the log before appending under a new one"
    )]
    KeyExpired,
    /// The table is full of sessions in use.
    #[error(
        "the session table is full, or this grant's share of it: close sessions, or raise the limit of session rows"
    )]
    TooManySessions,
}

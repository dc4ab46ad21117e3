//! How the replicated state reports a broken invariant.

use alloc::string::String;

/// An invariant that does not hold. It is a value and not a panic, so that `synod admin fsck` can report it and continue.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{prefix} {part} is violated: {rule}", prefix = Violation::PREFIX)]
pub struct Violation {
    /// The part of the state, such as `manifest` or `queues`.
    pub part: &'static str,
    /// What is wrong, with the values that were found.
    pub rule: String,
}

impl Violation {
    /// The beginning of each message.
    pub const PREFIX: &str = "an invariant of the";
}

/// Returns a [`Violation`] with a formatted message, unless the condition holds.
macro_rules! ensure {
    ($part:expr, $condition:expr, $($message:tt)+) => {
        if !$condition {
            return Err($crate::model::violation::Violation { part: $part, rule: alloc::format!($($message)+) });
        }
    };
}

/// Returns a [`Violation`] that shows both expressions and their values, unless the first is less than or equal to the second.
macro_rules! ensure_le {
    ($part:expr, $low:expr, $high:expr) => {
        let (low, high) = ($low, $high);
        $crate::model::violation::ensure!(
            $part,
            low <= high,
            "`{}` is {low:?}, which exceeds `{}`, {high:?}",
            stringify!($low),
            stringify!($high)
        );
    };
}

pub(crate) use {ensure, ensure_le};

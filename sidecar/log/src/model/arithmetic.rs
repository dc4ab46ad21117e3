//! Arithmetic for apply, which must neither panic in a release nor hide a bug in a test
//! (docs: design/state.md, "Invariants").

use crate::model::settings::nanos;
use core::time::Duration;

/// A subtraction that an invariant keeps from going below zero. Where a negative result is possible and means zero, use
/// `saturating_sub` instead.
pub(crate) trait Minus {
    /// A debug build panics if `other` is greater. A release returns zero: a panic in apply would stop all members at once.
    fn minus(self, other: Self) -> Self;
}

macro_rules! impl_minus {
    ($($type:ty),+) => {$(
        impl Minus for $type {
            #[inline]
            #[cfg_attr(debug_assertions, track_caller)]
            fn minus(self, other: Self) -> Self {
                debug_assert!(other <= self, "an invariant is violated: {other:?} is subtracted from {self:?}");
                self.saturating_sub(other)
            }
        }
    )+};
}
impl_minus!(u64, usize, Duration);

/// The log time `span` after `now`. It saturates at about 584 years, so that adding a validated duration cannot overflow.
pub(crate) fn log_time_after(now: Duration, span: Duration) -> Duration {
    Duration::from_nanos(nanos(now.saturating_add(span)))
}

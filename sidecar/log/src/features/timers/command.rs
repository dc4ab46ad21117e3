//! The operations on the due clock.

use crate::types::{Index, Time};
use minicbor::{Decode, Encode};

/// An operation on the due clock. No client can request one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum ClockOperation {
    /// A majority of the voters has reached this time. The leader fills it in.
    #[n(0)]
    Advance(#[n(0)] Time),
    /// A majority of the voters has not passed this time, although the due clock has: their clocks were wrong.
    #[n(1)]
    Rewind(#[n(0)] Time),
    /// Reports the result of a search for the next timer.
    #[n(2)]
    Sleep {
        /// The jiffy at which the search began. A rewind to an earlier one voids the report.
        #[n(0)]
        from: u64,
        /// See [`Timers::next_jiffy`](crate::timers::Timers::next_jiffy).
        #[n(1)]
        until: Option<u64>,
        /// The end of the search. A later timer voids the report.
        #[n(2)]
        checked: Index,
    },
}

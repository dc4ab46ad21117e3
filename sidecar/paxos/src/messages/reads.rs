//! Read points for followers.

use super::ChainPoint;
use crate::types::{Ballot, RequestId, Slot};

/// Asks the leader for a linearizable read point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadPointRequest {
    /// Echoed in the response.
    pub request: RequestId,
    /// The ballot of the leader that the request is meant for.
    pub ballot: Ballot,
}

/// The response to [`ReadPointRequest`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadPoint {
    /// The request that is answered.
    pub request: RequestId,
    /// The slot that must be applied before the read; `None` if the request is rejected.
    pub slot: Option<Slot>,
    /// The leader's chain at that slot, if the request is not rejected.
    pub chain: Option<ChainPoint>,
}

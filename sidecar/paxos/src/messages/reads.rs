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
    /// True if the sender is active, has promised no higher ballot, and will wait for [`ReadPoint::voted_through`].
    pub confirms: bool,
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
    /// The last vote that the leader has announced to any follower, if it is beyond `slot`. The read waits for this slot
    /// too. It has a field of its own, because the receiver takes `slot` as chosen.
    pub voted_through: Option<Slot>,
}

impl ReadPoint {
    /// The response that rejects `request`.
    pub fn rejection(request: RequestId) -> ReadPoint {
        ReadPoint { request, slot: None, chain: None, voted_through: None }
    }
}

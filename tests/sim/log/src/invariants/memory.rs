//! Property: the number of bytes that wait for a member's disk is bounded, however slow the disk is (docs:
//! reference/reliability.md, "Bounds").

use crate::violation::{Violation, violation};
use synod_paxos::bounds::Bounds;
use synod_paxos::{MemberId, Node};

/// Maximum size of a call without its entries, in bytes.
const REQUEST_OVERHEAD_BYTES: usize = 256;

/// Maximum size of a slot's batch, if each of `clients` has one call with three entries in progress.
fn max_batch_bytes(clients: usize, padding: usize) -> usize {
    clients * (3 * (padding + 32) + REQUEST_OVERHEAD_BYTES)
}

/// Checks a member after its step. `largest` is the size of the largest value so far: calls that clients gave up
/// can fill a batch, whose limit is not reduced with the other bounds.
///
/// # Errors
/// Returns a violation if it holds more than the bound.
pub fn check(
    id: MemberId,
    node: &Node,
    bounds: &Bounds,
    clients: usize,
    padding: usize,
    largest: usize,
) -> Result<(), Violation> {
    let batch = max_batch_bytes(clients, padding).max(largest);
    // The bound includes Accepts up to their limit, a part that was requested before them, a leader's own
    // proposals, and those of earlier leaders that it recovers.
    let accepted = bounds.accept_backlog + bounds.chunk + batch;
    let proposed = 2 * (bounds.proposed + batch);
    let held = node.unwritten_bytes();
    match held <= accepted + proposed {
        true => Ok(()),
        false => violation(
            "the write backlog is bounded",
            format!("{id:?} holds {held} bytes, {accepted} of others and {proposed} of its own are allowed"),
        ),
    }
}

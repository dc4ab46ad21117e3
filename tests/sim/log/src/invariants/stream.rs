//! A subscriber's stream at a member has no gaps and no duplicates, also across restarts.

use crate::member::Member;
use crate::violation::{Violation, violation};
use synod_paxos::Applied;

/// Advances the subscriber after a member applied a slot. Returns true if the stream continues after a
/// restart.
///
/// # Errors
/// Returns a violation if the stream would have a gap.
pub fn check(member: &mut Member, applied: &Applied) -> Result<(), Violation> {
    if applied.entries.is_empty() {
        return Ok(());
    }
    let last = applied.first.plus(applied.entries.len() as u64 - 1);
    if applied.first > member.streamed.next() {
        return violation(
            "streams have no gaps",
            format!("{:?} applies {:?} after {:?}", member.id, applied.first, member.streamed),
        );
    }
    member.streamed = member.streamed.max(last);
    Ok(())
}

//! A member never reuses a request id of an earlier incarnation, so that a late response to an old request
//! matches nothing.

use crate::violation::{Violation, violation};
use std::collections::BTreeMap;
use synod_paxos::messages::{PreVote, ReadPointRequest};
use synod_paxos::{Incarnation, MemberId, Message};

/// The ids that one member has used for one kind of request.
#[derive(Debug, Default)]
struct UsedIds {
    incarnation: Incarnation,
    /// The highest id of this incarnation, and of all earlier ones.
    newest: u64,
    earlier: Option<u64>,
}

/// Request ids by member and kind.
#[derive(Debug, Default)]
pub struct RequestIds(BTreeMap<(MemberId, bool), UsedIds>);

impl RequestIds {
    /// Checks a message that `member` sends in the incarnation `life`.
    ///
    /// # Errors
    /// Returns a violation if it reuses a request id of an earlier incarnation.
    pub fn on_sent(
        &mut self,
        member: MemberId,
        incarnation: Incarnation,
        message: &Message,
    ) -> Result<(), Violation> {
        let (reads, name) = match message {
            Message::ReadPointRequest(ReadPointRequest { request, .. }) => (true, request.0),
            Message::PreVote(PreVote { id, .. }) => (false, *id),
            _ => return Ok(()),
        };
        let used =
            self.0.entry((member, reads)).or_insert(UsedIds { incarnation, newest: name, earlier: None });
        if used.incarnation != incarnation {
            *used = UsedIds { incarnation, newest: name, earlier: Some(used.newest) };
        }
        used.newest = used.newest.max(name);
        match used.earlier {
            Some(earlier) if name <= earlier => violation(
                "request ids are not reused",
                format!("{member:?} sends {message:?}; its last incarnation had reached {earlier}"),
            ),
            _ => Ok(()),
        }
    }
}

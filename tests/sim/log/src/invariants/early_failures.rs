//! Property: a change of leader alone fails no command before its deadline (docs: design/protocol.md, "Leader", 7).
//!
//! The errors of a failover are `NoLeader`, `Backpressure` and `OutcomeUnknown`. A member may respond with one of them only in a
//! step that has another cause for it. The oracle checks the other half of the rule: that the member's retries add no duplicate.

use crate::violation::{Violation, ensure};
use synod_log::Reply;
use synod_log::value::Operation;
use synod_paxos::messages::{ForwardOutcome, ForwardReply};
use synod_paxos::status::MemberState;
use synod_paxos::{Incoming, Input, MemberId, Message, Rejection, RequestId};

/// What may fail a command in the current step of a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Cause {
    /// Nothing.
    #[default]
    None,
    /// A client's deadline has passed.
    Deadline,
    /// The leader has rejected a forwarded command for lack of space.
    Overload,
    /// A change of the settings has arrived, which may need the leader's knowledge of all members.
    ChangeOfSettings,
    /// A snapshot has replaced slots in which the command may be.
    Snapshot,
}

impl Cause {
    /// The cause that an input brings.
    pub fn of(input: &Input) -> Cause {
        match input {
            Input::Cancel(_) => Cause::Deadline,
            Input::Message(Incoming {
                message: Message::ForwardReply(ForwardReply { outcome: ForwardOutcome::Rejected(_), .. }),
                ..
            }) => Cause::Overload,
            Input::Group(commands)
                if commands
                    .iter()
                    .any(|(_, command)| matches!(command, Operation::ChangeSettings { .. })) =>
            {
                Cause::ChangeOfSettings
            }
            _ => Cause::None,
        }
    }

    /// Checks the response of a member to a command. `state` returns the member's state.
    ///
    /// # Errors
    /// Returns a violation if it is the error of a failover, and this cause does not explain it.
    pub fn check(
        self,
        (member, request): (MemberId, RequestId),
        outcome: &Result<Reply, Rejection>,
        state: impl FnOnce() -> Option<MemberState>,
    ) -> Result<(), Violation> {
        let is_explained = match outcome {
            Err(Rejection::NoLeader) => matches!(self, Cause::Deadline | Cause::ChangeOfSettings),
            Err(Rejection::Backpressure) => self == Cause::Overload,
            Err(Rejection::OutcomeUnknown) => {
                matches!(self, Cause::Deadline | Cause::Snapshot) || state() != Some(MemberState::Active)
            }
            _ => true,
        };
        ensure!(is_explained, "a failover fails no command", "{member:?} answers {request:?}: {outcome:?}");
        Ok(())
    }
}

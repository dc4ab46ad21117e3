//! Messages between members: a struct for each, in a file for each topic, and [`Message`], which is any of them.

mod catch_up;
mod election;
mod envelope;
mod forwarding;
mod handshake;
mod levels;
mod membership;
mod pings;
mod reads;
mod replication;
mod snapshots;

pub use catch_up::{LearnRequest, Learned, Lineage, Window};
pub use election::{Busy, Nack, PreVote, PreVoteReply, Prepare, Promise, PromiseMore, ViewId};
pub use envelope::{Incoming, Outgoing};
pub use forwarding::{Forward, ForwardOutcome, ForwardReply};
pub use handshake::{Counters, Hello, Welcome};
pub use membership::{LeaderTransfer, Retire};
pub use pings::{Ping, Pong};
pub use reads::{ReadPoint, ReadPointRequest};
pub use replication::{
    Accept, Accepted, AlreadyChosen, ChainPoint, Diverged, ForwardsTaken, Heartbeat, HeartbeatReply,
    Watermark,
};
pub use snapshots::{SnapshotChunk, SnapshotRequest};

use crate::slot_record::SlotRecord;
use crate::types::Slot;
use core::fmt;

/// Which of the three streams to a peer carries a message (docs: design/architecture.md, "The member").
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// Small, urgent messages.
    Control,
    /// Accepts, their responses and forwarded commands.
    Data,
    /// Promise chunks, learnt records and snapshots.
    Bulk,
}

/// Declares [`Message`] from the structs that each lane carries, with a conversion from each.
macro_rules! messages {
    ($($lane:ident: $($name:ident),+;)+) => {
        /// The content of a message. The struct in each variant says what the message is for.
        #[allow(missing_docs)]
        #[derive(Clone, PartialEq, Eq)]
        pub enum Message {
            $($($name($name),)+)+
        }

        impl Message {
            /// The stream that carries the message.
            pub fn lane(&self) -> Lane {
                match self {
                    $($(Message::$name(_))|+ => Lane::$lane,)+
                }
            }
        }

        /// Shows the struct alone, whose name is the variant's.
        impl fmt::Debug for Message {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                match self {
                    $($(Message::$name(message) => message.fmt(f),)+)+
                }
            }
        }

        $($(impl From<$name> for Message {
            fn from(message: $name) -> Message {
                Message::$name(message)
            }
        })+)+
    };
}

messages! {
    Control: Hello, Welcome, PreVote, PreVoteReply, Prepare, PromiseMore, Nack, Busy, AlreadyChosen, Heartbeat,
        HeartbeatReply, Diverged, LearnRequest, SnapshotRequest, ReadPointRequest, ReadPoint, LeaderTransfer, Retire,
        Ping, Pong;
    Data: Accept, Accepted, Watermark, Forward, ForwardReply;
    Bulk: Promise, Learned, SnapshotChunk;
}

impl Message {
    /// Bytes of values, commands and snapshots in the message; everything else in it is small.
    pub fn value_bytes(&self) -> usize {
        match self {
            Message::Accept(accept) => accept.value.len(),
            Message::Promise(Promise { records, .. }) | Message::Learned(Learned { records, .. }) => {
                records.iter().map(|record: &SlotRecord| record.value.len()).sum()
            }
            Message::SnapshotChunk(chunk) => chunk.bytes.len(),
            Message::Forward(forward) => forward.command.len(),
            _ => 0,
        }
    }

    /// The slot up to which the sender, a leader, announces that its own votes are durable.
    pub fn announced_vote(&self) -> Option<Slot> {
        match self {
            Message::Watermark(Watermark { voted_through, .. })
            | Message::ReadPoint(ReadPoint { voted_through, .. }) => *voted_through,
            _ => None,
        }
    }

    /// Whether the receiver relies on a write of the sender because of this message.
    pub fn vouches_for_write(&self) -> bool {
        inject!(LateAnnouncementCounted, return self.is_gated());
        self.is_gated() || self.announced_vote().is_some()
    }

    /// Whether only a member that has passed its handshake sends such a message.
    pub fn implies_completed_handshake(&self) -> bool {
        // A member that has just restarted rejects reads, so a read point alone proves nothing.
        let is_announcement = self.announced_vote().is_some();
        inject!(
            RejectionImpliesHandshake,
            is_announcement = is_announcement || matches!(self, Message::ReadPoint(_))
        );
        is_announcement
            || matches!(
                self,
                Message::PreVote(_)
                    | Message::PreVoteReply(_)
                    | Message::Prepare(_)
                    | Message::Promise(_)
                    | Message::Nack(_)
                    | Message::Accept(_)
                    | Message::Accepted(_)
                    | Message::Heartbeat(_)
                    | Message::HeartbeatReply(_)
                    | Message::Forward(_)
            )
    }

    /// Whether the message must wait until a write of its sender is durable: a promise, a vote, or the first
    /// message of a new ballot (docs: design/protocol.md, "Acceptor" and "Leader", rule 2).
    pub fn is_gated(&self) -> bool {
        matches!(self, Message::Promise(_) | Message::Accepted(_) | Message::Prepare(_))
    }
}

//! The format level that each kind of message needs (docs: design/compatibility.md, "Format levels"). There is no
//! catch-all arm: a new kind does not compile until it has a level.

use super::Message;
use crate::log::Settings;

impl Message {
    /// The level that the log must have before this is sent. A new field of a known message needs none:
    /// members that do not know it ignore it.
    pub fn level(&self) -> u32 {
        match self {
            Message::Hello(_)
            | Message::Welcome(_)
            | Message::PreVote(_)
            | Message::PreVoteReply(_)
            | Message::Prepare(_)
            | Message::Promise(_)
            | Message::PromiseMore(_)
            | Message::Nack(_)
            | Message::Busy(_)
            | Message::Accept(_)
            | Message::Accepted(_)
            | Message::Watermark(_)
            | Message::AlreadyChosen(_)
            | Message::Heartbeat(_)
            | Message::HeartbeatReply(_)
            | Message::LearnRequest(_)
            | Message::Learned(_)
            | Message::SnapshotRequest(_)
            | Message::SnapshotChunk(_)
            | Message::Diverged(_)
            | Message::Forward(_)
            | Message::ForwardReply(_)
            | Message::ReadPointRequest(_)
            | Message::ReadPoint(_)
            | Message::LeaderTransfer(_)
            | Message::Ping(_)
            | Message::Pong(_)
            | Message::Retire(_) => Settings::MIN_FORMAT_LEVEL,
        }
    }
}

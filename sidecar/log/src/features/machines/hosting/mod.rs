//! What a member decides for the replicas that it serves: what each restores, applies, compares and saves.
//!
//! A [`Host`] has the sessions of one machine at one member, and a session has one replica's stream. They do no I/O and have no clock.
//! The member calls them with a [`View`] of its applied state, and executes the [`Step`] or the action that they return.
//!
//! | file | content |
//! |---|---|
//! | `protocol` | a replica's reports, and the member's instructions |
//! | `host` | the sessions together, and what the member proposes for them |
//! | `session` | the decisions for one replica |

mod host;
mod protocol;
mod session;

pub use host::{Host, SilentMembers};
pub use protocol::{Answer, Failure, Instruction, Method, Report, Spec, State, Status, Step};

use super::needs::{CheckpointList, RemovalRecord};
use super::{Machine, Machines};
use crate::model::checkpoint::Checkpoint;
use crate::model::terms::TermHasher;
use crate::types::settings::Settings;
use crate::types::{Index, Instant, MemberId};

/// What a member has applied, and knows of itself. The machines and checkpoints must be at least as new as the other fields.
#[derive(Clone, Copy, Debug)]
pub struct View<'a> {
    /// The name of the machine.
    pub name: &'a str,
    /// All machines.
    pub machines: &'a Machines,
    /// All checkpoints.
    pub checkpoints: &'a dyn CheckpointList,
    /// What was removed from the log.
    pub history: &'a dyn RemovalRecord,
    /// The log's hash function.
    pub hasher: TermHasher,
    /// The last index that can be read.
    pub last_index: Index,
    /// The log's format level.
    pub format_level: u32,
    /// This member.
    pub member: MemberId,
    /// Whether it is the leader.
    pub leads: bool,
    /// Whether it has been without a leader for longer than an election takes.
    pub is_cut_off: bool,
    /// Its monotonic clock.
    pub now: Instant,
}

impl<'a> View<'a> {
    fn machine(&self) -> Option<&'a Machine> {
        self.machines.get(self.name)
    }

    /// Whether the format level allows the registration of machines.
    fn can_register(&self) -> bool {
        self.format_level >= Settings::MACHINES_LEVEL
    }

    fn listed(&self) -> &'a [Checkpoint] {
        self.checkpoints.listed(self.name)
    }

    fn newest(&self) -> Option<Checkpoint> {
        self.listed().last().copied()
    }

    fn valid_through(&self, index: Index) -> Index {
        self.checkpoints.valid_through(self.name, index)
    }

    /// The log accepts no checkpoint before this index.
    fn first_savable(&self) -> Index {
        self.history.last_changed().max(self.history.min_reader_position())
    }
}

//! Groups: commands that the core queues, forwards, proposes and cancels as one (docs: design/appends.md, "Groups of appends").
//!
//! The commands of a group have one origin, and are adjacent in one batch. So the log needs no other mark for a group, and
//! each command still has its own outcome. A lone command is a group of one.

use crate::bounds::{ITEM_BYTES, REQUEST_ITEMS};
use crate::log::{Command, CommandOutcome, DecodeError, Operation, Origin, Reply, limits};
use crate::types::Index;
use alloc::vec::Vec;
use bytes::Bytes;

/// What commands count against the bounds of a batch and of a queue.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Size {
    pub(crate) payload_bytes: usize,
    /// A command without entries counts as one.
    entries: usize,
    pub(crate) terms: usize,
    /// Approximate memory, in bytes. A command without a payload counts, too.
    pub(crate) memory_bytes: usize,
}

impl Size {
    fn of(command: &Command) -> Size {
        let (payload_bytes, entries) = (command.payload_bytes(), command.entry_count());
        Size {
            payload_bytes,
            entries: entries.max(1),
            terms: command.operation.as_append().map_or(0, |append| append.term_count()),
            memory_bytes: payload_bytes + (REQUEST_ITEMS + entries) * ITEM_BYTES,
        }
    }

    pub(crate) fn plus(self, other: Size) -> Size {
        Size {
            payload_bytes: self.payload_bytes + other.payload_bytes,
            entries: self.entries + other.entries,
            terms: self.terms + other.terms,
            memory_bytes: self.memory_bytes + other.memory_bytes,
        }
    }

    pub(crate) fn fits_batch(self, max_terms: usize) -> bool {
        self.payload_bytes <= limits::BATCH_BYTES
            && self.entries <= limits::BATCH_ENTRIES
            && self.terms <= max_terms
    }
}

/// One or more commands with the same origin.
#[derive(Clone, Debug)]
pub(crate) struct Group {
    commands: Vec<Command>,
    size: Size,
}

/// The leader rejects a group as a whole, so it must have no reason to reject only one of its operations.
fn may_share_a_group(one: &Operation, other: &Operation) -> bool {
    let (Some(first), Some(second)) = (one.as_append(), other.as_append()) else { return false };
    first.frees_space() == second.frees_space() && one.level() == other.level()
}

impl Group {
    /// Begins a group that has room for `capacity` commands.
    pub(crate) fn new(first: Command, capacity: usize) -> Group {
        let (size, mut commands) = (Size::of(&first), Vec::with_capacity(capacity));
        commands.push(first);
        Group { commands, size }
    }

    /// Moves the command out of `next` and gives it the group's origin, if it may join and the group still fits a batch.
    pub(crate) fn absorb(&mut self, next: &mut Option<Command>, max_terms: usize) {
        let Some(size) = next.as_ref().map(|command| self.size.plus(Size::of(command))) else { return };
        let may_join = |command: &mut Command| {
            size.fits_batch(max_terms) && may_share_a_group(&self.commands[0].operation, &command.operation)
        };
        if let Some(command) = next.take_if(may_join) {
            self.commands.push(Command { origin: self.origin(), ..command });
            self.size = size;
        }
    }

    /// The request id in it is that of the first command.
    pub(crate) fn origin(&self) -> Origin {
        self.commands[0].origin
    }

    pub(crate) fn size(&self) -> Size {
        self.size
    }

    pub(crate) fn operations_mut(&mut self) -> impl Iterator<Item = &mut Operation> {
        self.commands.iter_mut().map(|command| &mut command.operation)
    }

    pub(crate) fn into_commands(self) -> Vec<Command> {
        self.commands
    }

    /// Encodes the group as it is forwarded.
    pub(crate) fn encode(&self) -> Bytes {
        Command::encode_group(&self.commands)
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Group, DecodeError> {
        let commands = Command::decode_group(bytes)?;
        let size = commands.iter().map(Size::of).fold(Size::default(), Size::plus);
        Ok(Group { commands, size })
    }

    /// Divides the indexes of [`appended_range`] among the commands; `None` unless there is one for each entry.
    pub(crate) fn split_range(&self, first: Index, last: Index) -> Option<Vec<Reply>> {
        let mut replies = Vec::with_capacity(self.commands.len());
        let mut through = first.previous();
        for command in &self.commands {
            let first = through.next();
            through = through.plus(command.entry_count() as u64);
            replies.push(Reply::Appended { first, last: through, duplicate: false });
        }
        (through == last).then_some(replies)
    }
}

/// The first and the last index that a group has added, if each of its commands has added its entries.
pub(crate) fn appended_range(outcomes: &[CommandOutcome]) -> Option<(Index, Index)> {
    let mut range = None;
    for outcome in outcomes {
        let Ok(Reply::Appended { first, last, duplicate: false }) = outcome.result else { return None };
        range = Some((range.map_or(first, |(first, _)| first), last));
    }
    range
}

/// The groups of a batch.
pub(crate) fn groups_in(commands: &[Command]) -> impl Iterator<Item = &[Command]> {
    commands.chunk_by(|one, next| one.origin == next.origin)
}

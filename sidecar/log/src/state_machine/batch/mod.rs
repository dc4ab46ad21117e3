//! The encoding of the commands of a batch, and of a forwarded group (docs: design/performance.md, "Compact batches").
//!
//! ```text
//!   list of all entries | number of commands | command | command | ...
//! ```
//! Consecutive commands mostly come from one member and one session. Each command begins with a byte of flags that says what
//! it shares with those before it; numbers are then stored as differences. The flags follow from the commands, so a batch has
//! only one valid encoding.

mod entry_list;

pub use entry_list::EntryList;

use super::appends::{Append, Preconditions};
use super::command::{Command, Operation};
use super::outcome::Origin;
use crate::features::sessions::Identity;
use crate::model::encoding::{DecodeError, Reader, Writer};
use crate::model::limits;
use crate::model::settings::check_decoded;
use crate::types::{Incarnation, MemberId, RequestId, SessionId};
use alloc::boxed::Box;
use alloc::vec::Vec;
use bytes::Bytes;
use entry_list::AppendEntries;

/// The origin has the member and the incarnation of the previous command.
const SAME_MEMBER: u8 = 1;
/// The operation is [`Operation::Append`]. Any other is derived.
const APPEND: u8 = 2;
/// The command's append belongs to the session of the last append that had one.
const SAME_SESSION: u8 = 4;
/// The command's append has preconditions.
const WITH_PRECONDITIONS: u8 = 8;

/// The smallest encoded command, in bytes: flags, a request id and an identity.
const MIN_COMMAND_BYTES: usize = 3;

/// What the earlier commands of a batch have named.
#[derive(Default)]
struct DeltaState {
    origin: Option<Origin>,
    /// A session, its sequence number, and the acknowledged one.
    session: Option<(SessionId, u64, u64)>,
}

impl DeltaState {
    fn flags(&self, Command { origin, operation }: &Command) -> u8 {
        let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
        let is_same_member = self
            .origin
            .is_some_and(|last| (last.member, last.incarnation) == (origin.member, origin.incarnation));
        let Some(append) = operation.as_append() else { return flag(is_same_member, SAME_MEMBER) };
        let is_same_session = matches!(
            (&append.identity, self.session),
            (Identity::Session { session, .. }, Some((last, ..))) if *session == last
        );
        flag(is_same_member, SAME_MEMBER)
            | flag(matches!(operation, Operation::Append(_)), APPEND)
            | flag(is_same_session, SAME_SESSION)
            | flag(append.preconditions.is_some(), WITH_PRECONDITIONS)
    }

    fn record(&mut self, command: &Command) {
        self.origin = Some(command.origin);
        let Some(append) = command.operation.as_append() else { return };
        if let Identity::Session { session, sequence, acknowledged } = append.identity {
            self.session = Some((session, sequence, acknowledged));
        }
    }

    fn write(&self, command: &Command, w: &mut Writer) {
        let flags = self.flags(command);
        w.u8(flags);
        match self.origin.filter(|_| flags & SAME_MEMBER != 0) {
            Some(last) => write_difference(last.request.0, command.origin.request.0, w),
            None => command.origin.write(w),
        }
        if flags & APPEND == 0 {
            w.derived(&command.operation);
        }
        let Some(append) = command.operation.as_append() else { return };
        match (&append.identity, self.session) {
            (Identity::Session { sequence, acknowledged, .. }, Some(last)) if flags & SAME_SESSION != 0 => {
                write_difference(last.1, *sequence, w);
                write_difference(last.2, *acknowledged, w);
            }
            (identity, _) => identity.write(w),
        }
        if let Some(preconditions) = &append.preconditions {
            preconditions.write(w);
        }
    }

    fn read(&self, r: &mut Reader, entries: &mut AppendEntries) -> Result<Command, DecodeError> {
        let flags = r.u8()?;
        let origin = match self.origin.filter(|_| flags & SAME_MEMBER != 0) {
            Some(last) => Origin { request: RequestId(read_difference(last.request.0, r)?), ..last },
            None => Origin::read(r)?,
        };
        let mut operation =
            if flags & APPEND != 0 { Operation::Append(Append::default()) } else { read_derived(r)? };
        if let Some(append) = operation.as_append_mut() {
            append.identity = match self.session.filter(|_| flags & SAME_SESSION != 0) {
                Some((session, sequence, acknowledged)) => Identity::Session {
                    session,
                    sequence: read_difference(sequence, r)?,
                    acknowledged: read_difference(acknowledged, r)?,
                },
                None => Identity::read(r)?,
            };
            if flags & WITH_PRECONDITIONS != 0 {
                append.preconditions = Some(Box::new(Preconditions::read(r)?));
            }
            append.entries = entries.next_append()?;
        }
        operation.check_readable().map_err(DecodeError::malformed)?;
        let command = Command { origin, operation };
        match self.flags(&command) == flags {
            true => Ok(command),
            false => Err(DecodeError::Unknown { what: "command flags", found: u64::from(flags) }),
        }
    }
}

fn read_derived(r: &mut Reader) -> Result<Operation, DecodeError> {
    let operation = r.derived()?;
    match &operation {
        Operation::TestOnly if !cfg!(debug_assertions) => return Err(DecodeError::UnknownField),
        Operation::ChangeSettings { settings, .. } => check_decoded(settings)?,
        _ => {}
    }
    Ok(operation)
}

pub(crate) fn write(commands: &[Command], w: &mut Writer) {
    EntryList::write(commands.iter().filter_map(|command| command.operation.as_append()), w);
    w.varint(commands.len() as u64);
    write_each(commands, w);
}

fn write_each(commands: &[Command], w: &mut Writer) {
    let mut deltas = DeltaState::default();
    for command in commands {
        deltas.write(command, w);
        deltas.record(command);
    }
}

pub(crate) fn read(r: &mut Reader) -> Result<Vec<Command>, DecodeError> {
    let mut entries = AppendEntries::take(r)?;
    let count = r.short_length("commands", limits::BATCH_ENTRIES, MIN_COMMAND_BYTES)?;
    let (mut deltas, mut commands) = (DeltaState::default(), Vec::with_capacity(count));
    for _ in 0..count {
        let command = deltas.read(r, &mut entries)?;
        deltas.record(&command);
        commands.push(command);
    }
    entries.end()?;
    Ok(commands)
}

/// Writes `number - base` in ZigZag encoding, which keeps small differences of either sign short.
fn write_difference(base: u64, number: u64, w: &mut Writer) {
    let difference = number.wrapping_sub(base);
    w.varint((difference << 1) ^ (difference >> 63).wrapping_neg());
}

fn read_difference(base: u64, r: &mut Reader) -> Result<u64, DecodeError> {
    let zigzag = r.varint()?;
    Ok(base.wrapping_add((zigzag >> 1) ^ (zigzag & 1).wrapping_neg()))
}

impl Command {
    /// Whether every member can decode this command unchanged.
    pub fn is_readable(&self) -> bool {
        Command::decode(self.encode()).is_ok_and(|read| read == *self)
    }

    /// Encodes the command as a group of one.
    pub fn encode(&self) -> Bytes {
        Command::encode_group(core::slice::from_ref(self))
    }

    /// Decodes the output of [`Command::encode`].
    ///
    /// # Errors
    /// Returns an error if the bytes are not one command within its bounds.
    pub fn decode(bytes: Bytes) -> Result<Command, DecodeError> {
        let group = <[Command; 1]>::try_from(Command::decode_group(bytes)?);
        let [command] = group.map_err(|_| DecodeError::malformed("a group instead of one command"))?;
        Ok(command)
    }

    /// Encodes one or more commands with the same origin, as they are forwarded: like those of a batch, without their number.
    pub fn encode_group(commands: &[Command]) -> Bytes {
        let mut w = Writer::with_capacity(commands.iter().map(Command::encoded_bytes).sum());
        EntryList::write(commands.iter().filter_map(|command| command.operation.as_append()), &mut w);
        write_each(commands, &mut w);
        w.finish()
    }

    /// Decodes the output of [`Command::encode_group`], which has at least one command.
    ///
    /// # Errors
    /// Returns an error if a command is not within its bounds, if the origins differ, or if a batch could not have so many.
    pub fn decode_group(bytes: Bytes) -> Result<Vec<Command>, DecodeError> {
        let mut r = Reader::new(bytes);
        let mut entries = AppendEntries::take(&mut r)?;
        let (mut deltas, mut commands) = (DeltaState::default(), Vec::new());
        while commands.is_empty() || !r.remaining().is_empty() {
            let command = deltas.read(&mut r, &mut entries)?;
            let is_foreign = deltas.origin.is_some_and(|origin| origin != command.origin);
            if is_foreign || commands.len() == limits::BATCH_ENTRIES {
                return Err(DecodeError::malformed("a command does not belong to its group"));
            }
            deltas.record(&command);
            commands.push(command);
        }
        entries.end()?;
        Ok(commands)
    }
}

impl Origin {
    fn write(&self, w: &mut Writer) {
        w.u64(self.member.0);
        w.u64(self.incarnation.0);
        w.u64(self.request.0);
    }

    fn read(r: &mut Reader) -> Result<Origin, DecodeError> {
        Ok(Origin {
            member: MemberId(r.u64()?),
            incarnation: Incarnation(r.u64()?),
            request: RequestId(r.u64()?),
        })
    }
}

//! The compact encoding of a batch's commands (docs: decisions/0138).
//!
//! Consecutive commands mostly come from one member and one session, and append one entry. Each command begins with a
//! byte of flags that says what it shares with those before it; numbers are then stored as differences. The flags follow
//! from the commands, so a batch has only one valid encoding.

use super::appends::Append;
use super::command::{Command, Operation};
use super::outcome::Origin;
use super::sessions::Identity;
use crate::codec::{DecodeError, Reader, Writer};
use crate::entry::Entry;
use crate::limits;
use crate::owner::Owner;
use crate::types::{RequestId, SessionId};
use alloc::vec;
use alloc::vec::Vec;

/// The origin has the member and the incarnation of the previous command.
const SAME_MEMBER: u8 = 1;
/// The operation appends one payload and has nothing else, except the grant of the last append and perhaps
/// [`SAME_SESSION`].
const PAYLOAD_ONLY: u8 = 2;
/// That append belongs to the session of the last append that had one.
const SAME_SESSION: u8 = 4;

/// The smallest encoded command, in bytes: flags, a request id and an empty payload.
pub(super) const MIN_COMMAND_BYTES: usize = 3;

/// What the earlier commands of a batch have named.
#[derive(Default)]
struct DeltaState {
    origin: Option<Origin>,
    grant: Owner,
    /// A session, its sequence number, and the acknowledged one.
    session: Option<(SessionId, u64, u64)>,
}

impl DeltaState {
    fn flags(&self, Command { origin, operation }: &Command) -> u8 {
        let is_same_member = self
            .origin
            .is_some_and(|last| (last.member, last.incarnation) == (origin.member, origin.incarnation));
        let shape = match operation {
            Operation::Append(append @ Append { preconditions: None, .. })
                if append.entries.len() == 1
                    && !append.has_fields()
                    && append.grant() == self.grant.as_ref() =>
            {
                match append.identity {
                    Identity::None => PAYLOAD_ONLY,
                    Identity::Session { session, .. }
                        if self.session.is_some_and(|last| last.0 == session) =>
                    {
                        PAYLOAD_ONLY | SAME_SESSION
                    }
                    _ => 0,
                }
            }
            _ => 0,
        };
        shape | if is_same_member { SAME_MEMBER } else { 0 }
    }

    fn record(&mut self, command: &Command) {
        self.origin = Some(command.origin);
        let Some(append) = command.operation.as_append() else { return };
        if let Identity::Session { session, sequence, acknowledged } = append.identity {
            self.session = Some((session, sequence, acknowledged));
        }
        if append.grant() != self.grant.as_ref() {
            self.grant = append.grant().cloned();
        }
    }

    fn write(&self, command: &Command, w: &mut Writer) {
        let flags = self.flags(command);
        w.u8(flags);
        match self.origin.filter(|_| flags & SAME_MEMBER != 0) {
            Some(last) => write_difference(last.request.0, command.origin.request.0, w),
            None => command.origin.write(w),
        }
        let Some(append) = command.operation.as_append().filter(|_| flags & PAYLOAD_ONLY != 0) else {
            return command.operation.write(w);
        };
        if let (Identity::Session { sequence, acknowledged, .. }, Some(last)) =
            (&append.identity, self.session)
        {
            write_difference(last.1, *sequence, w);
            write_difference(last.2, *acknowledged, w);
        }
        w.short_bytes(&append.entries[0].payload);
    }

    fn read(&self, r: &mut Reader) -> Result<Command, DecodeError> {
        let flags = r.u8()?;
        let origin = match self.origin.filter(|_| flags & SAME_MEMBER != 0) {
            Some(last) => Origin { request: RequestId(read_difference(last.request.0, r)?), ..last },
            None => Origin::read(r)?,
        };
        let operation = if flags & PAYLOAD_ONLY == 0 {
            Operation::read(r)?
        } else {
            let identity = match self.session.filter(|_| flags & SAME_SESSION != 0) {
                Some((session, sequence, acknowledged)) => Identity::Session {
                    session,
                    sequence: read_difference(sequence, r)?,
                    acknowledged: read_difference(acknowledged, r)?,
                },
                None => Identity::None,
            };
            let mut entry = Entry::from(r.short_bytes("entry", limits::ENTRY_BYTES)?);
            entry.grant.clone_from(&self.grant);
            Operation::Append(Append { identity, entries: vec![entry], preconditions: None })
        };
        let command = Command { origin, operation }.within_bounds()?;
        match self.flags(&command) == flags {
            true => Ok(command),
            false => Err(DecodeError::Unknown { what: "command flags", found: u64::from(flags) }),
        }
    }
}

pub(super) fn write(commands: &[Command], w: &mut Writer) {
    let mut deltas = DeltaState::default();
    for command in commands {
        deltas.write(command, w);
        deltas.record(command);
    }
}

pub(super) fn read(r: &mut Reader, count: usize) -> Result<Vec<Command>, DecodeError> {
    let (mut deltas, mut commands) = (DeltaState::default(), Vec::with_capacity(count));
    for _ in 0..count {
        let command = deltas.read(r)?;
        deltas.record(&command);
        commands.push(command);
    }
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

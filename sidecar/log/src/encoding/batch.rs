//! The compact encoding of a batch's commands (docs: design/performance.md, "Compact batches").
//!
//! Consecutive commands mostly come from one member and one session, and append one entry. Each command begins with a
//! byte of flags that says what it shares with those before it; numbers are then stored as differences. The flags follow
//! from the commands, so a batch has only one valid encoding.

use super::primitives::{DecodeError, Reader, Writer};
use crate::appends::Append;
use crate::entry::Entry;
use crate::limits;
use crate::owner::Owner;
use crate::sessions::Identity;
use crate::state_machine::{Command, Operation, Origin};
use crate::types::{Incarnation, MemberId, RequestId, SessionId};
use alloc::vec;
use alloc::vec::Vec;
use bytes::Bytes;

/// The origin has the member and the incarnation of the previous command.
const SAME_MEMBER: u8 = 1;
/// The operation appends one payload and has nothing else, except the grant of the last append and perhaps
/// [`SAME_SESSION`].
const PAYLOAD_ONLY: u8 = 2;
/// That append belongs to the session of the last append that had one.
const SAME_SESSION: u8 = 4;

/// The smallest encoded command, in bytes: flags, a request id and an empty payload.
const MIN_COMMAND_BYTES: usize = 3;
/// The derived encoding of [`Operation::Append`], which the hot path recognizes without the decoder.
const APPEND: [u8; 2] = [0x81, 0];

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

pub(crate) fn write(commands: &[Command], w: &mut Writer) {
    w.varint(commands.len() as u64);
    let mut deltas = DeltaState::default();
    for command in commands {
        deltas.write(command, w);
        deltas.record(command);
    }
}

pub(crate) fn read(r: &mut Reader) -> Result<Vec<Command>, DecodeError> {
    let count = r.short_length("commands", limits::BATCH_ENTRIES, MIN_COMMAND_BYTES)?;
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

impl Command {
    /// Whether every member can decode this command unchanged.
    pub fn is_readable(&self) -> bool {
        Command::decode(self.encode()).is_ok_and(|read| read == *self)
    }

    /// Encodes the command alone, as it is forwarded.
    pub fn encode(&self) -> Bytes {
        let mut w = Writer::with_capacity(self.encoded_bytes());
        self.origin.write(&mut w);
        self.operation.write(&mut w);
        w.finish()
    }

    /// Decodes the output of [`Command::encode`].
    ///
    /// # Errors
    /// Returns an error if the bytes are not a command within its bounds.
    pub fn decode(bytes: Bytes) -> Result<Command, DecodeError> {
        let mut r = Reader::new(bytes);
        let command =
            Command { origin: Origin::read(&mut r)?, operation: Operation::read(&mut r)? }.within_bounds()?;
        r.end()?;
        Ok(command)
    }

    /// Returns a decoded command if it is within the bounds of the decoder.
    fn within_bounds(self) -> Result<Command, DecodeError> {
        self.operation.check_readable().map_err(DecodeError::malformed)?;
        Ok(self)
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

impl Operation {
    fn write(&self, w: &mut Writer) {
        match self {
            Operation::Append(_) => w.array(&APPEND),
            _ => w.derived(self),
        }
        if let Some(append) = self.as_append() {
            append.write(w);
        }
    }

    fn read(r: &mut Reader) -> Result<Operation, DecodeError> {
        if r.skip_prefix(&APPEND) {
            return Append::read(r).map(Operation::Append);
        }
        let mut operation: Operation = r.derived()?;
        if let Some(append) = operation.as_append_mut() {
            *append = Append::read(r)?;
        }
        match &operation {
            Operation::TestOnly if !cfg!(debug_assertions) => return Err(DecodeError::UnknownField),
            Operation::ChangeSettings { settings, .. } => crate::settings::check_decoded(settings)?,
            _ => {}
        }
        Ok(operation)
    }
}

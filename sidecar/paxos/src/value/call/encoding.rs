//! The encoding of a call, in a batch and alone.

use super::{Append, Checkpoint, Command, Identity, Operation, Origin};
use crate::codec::{DecodeError, Reader, Writer};
use crate::limits;
use crate::settings::{self, nanos};
use crate::types::{Digest, Incarnation, Index, MemberId, RequestId, SessionId, Slot};
use crate::value::entry::Entry;
use alloc::vec::Vec;
use bytes::Bytes;
use core::time::Duration;

const APPEND: u8 = 0;
const OPEN_SESSION: u8 = 1;
const CLOSE_SESSION: u8 = 2;
const SET_CONSUMER: u8 = 3;
const REMOVE_CONSUMER: u8 = 4;
const CHANGE_SETTINGS: u8 = 5;
const SAVE_CHECKPOINT: u8 = 6;
const ADVANCE_CONSUMER: u8 = 7;
const OPEN_SESSION_AS: u8 = 8;
const FENCED_APPEND: u8 = 9;
const SEEK_CONSUMER: u8 = 10;
const LEASE_CONSUMER: u8 = 11;

const EXPECTED_INDEX: u8 = 1;
const WITH_SESSION: u8 = 2;
const WITH_KEY: u8 = 4;
const MINTED_AT: u8 = 8;
const WITH_FIELDS: u8 = 16;

impl Append {
    fn write(&self, w: &mut Writer) {
        let identity = match &self.identity {
            Identity::None => 0,
            Identity::Session { .. } => WITH_SESSION,
            Identity::Key { minted_at, .. } => WITH_KEY | if minted_at.is_some() { MINTED_AT } else { 0 },
        };
        let expected = if self.expected_index.is_some() { EXPECTED_INDEX } else { 0 };
        let with_fields = self.has_fields();
        w.u8(identity | expected | if with_fields { WITH_FIELDS } else { 0 });
        if let Some(index) = self.expected_index {
            w.u64(index.0);
        }
        match &self.identity {
            Identity::None => {}
            Identity::Session { session, sequence, acknowledged } => {
                w.u64(session.0);
                w.u64(*sequence);
                w.u64(*acknowledged);
            }
            Identity::Key { key, minted_at } => {
                w.bytes(key);
                if let Some(index) = minted_at {
                    w.u64(index.0);
                }
            }
        }
        w.length(self.entries.len());
        for entry in &self.entries {
            w.bytes(&entry.payload);
            if with_fields {
                entry.fields().write(w);
            }
        }
    }

    fn read(r: &mut Reader) -> Result<Append, DecodeError> {
        let flags = r.u8()?;
        let unknown = || DecodeError::Unknown { what: "call option", found: u64::from(flags) };
        let expected_index = if flags & EXPECTED_INDEX != 0 { Some(Index(r.u64()?)) } else { None };
        let with_fields = flags & WITH_FIELDS != 0;
        let identity = match flags & !(EXPECTED_INDEX | WITH_FIELDS) {
            0 => Identity::None,
            WITH_SESSION => {
                Identity::Session { session: SessionId(r.u64()?), sequence: r.u64()?, acknowledged: r.u64()? }
            }
            WITH_KEY => Identity::Key { key: r.bytes("key", limits::KEY_BYTES)?, minted_at: None },
            other if other == WITH_KEY | MINTED_AT => {
                let key = r.bytes("key", limits::KEY_BYTES)?;
                Identity::Key { key, minted_at: Some(Index(r.u64()?)) }
            }
            _ => return Err(unknown()),
        };
        let count = r.length("entries", limits::BATCH_ENTRIES, 4)?;
        let mut entries = Vec::with_capacity(count);
        for _ in 0..count {
            entries.push(Entry::read(r, with_fields)?);
        }
        let append = Append { identity, expected_index, entries };
        // Each append has only one valid encoding.
        if append.has_fields() == with_fields { Ok(append) } else { Err(unknown()) }
    }
}

impl Checkpoint {
    pub(crate) fn write(&self, w: &mut Writer) {
        w.u64(self.index.0);
        w.u64(self.length);
        w.array(&self.digest.0);
    }

    pub(crate) fn read(r: &mut Reader) -> Result<Checkpoint, DecodeError> {
        Ok(Checkpoint { index: Index(r.u64()?), length: r.u64()?, digest: Digest(r.array()?) })
    }
}

impl Command {
    /// Encodes the call alone, as it is forwarded.
    pub fn encode(&self) -> Bytes {
        let mut w = Writer::with_capacity(self.encoded_bytes());
        self.write(&mut w);
        w.finish()
    }

    /// Decodes the output of [`Call::encode`].
    ///
    /// # Errors
    /// Returns an error if the bytes are not a call within its bounds.
    pub fn decode(bytes: Bytes) -> Result<Command, DecodeError> {
        let mut r = Reader::new(bytes);
        let command = Command::read(&mut r)?;
        r.end()?;
        Ok(command)
    }

    pub(in crate::value) fn write(&self, w: &mut Writer) {
        w.u64(self.origin.member.0);
        w.u64(self.origin.incarnation.0);
        w.u64(self.origin.request.0);
        match &self.operation {
            Operation::Append(append) => {
                w.u8(APPEND);
                append.write(w);
            }
            Operation::FencedAppend { fence, append } => {
                w.u8(FENCED_APPEND);
                w.u64(fence.0);
                append.write(w);
            }
            Operation::OpenSession => w.u8(OPEN_SESSION),
            Operation::OpenSessionAs { session } => {
                w.u8(OPEN_SESSION_AS);
                w.u64(session.0);
            }
            Operation::CloseSession { session } => {
                w.u8(CLOSE_SESSION);
                w.u64(session.0);
            }
            Operation::SetConsumer { name, index } => {
                w.u8(SET_CONSUMER);
                w.bytes(name.as_bytes());
                w.u64(index.0);
            }
            Operation::AdvanceConsumer { name, index } => {
                w.u8(ADVANCE_CONSUMER);
                w.bytes(name.as_bytes());
                w.u64(index.0);
            }
            Operation::SeekConsumer { name, index } => {
                w.u8(SEEK_CONSUMER);
                w.bytes(name.as_bytes());
                w.u64(index.0);
            }
            Operation::LeaseConsumer { name, index, expiry } => {
                w.u8(LEASE_CONSUMER);
                w.bytes(name.as_bytes());
                w.u64(index.0);
                w.u64(nanos(*expiry));
            }
            Operation::RemoveConsumer { name } => {
                w.u8(REMOVE_CONSUMER);
                w.bytes(name.as_bytes());
            }
            Operation::ChangeSettings { expected_version, settings } => {
                w.u8(CHANGE_SETTINGS);
                w.u64(*expected_version);
                settings::write(settings, w);
            }
            Operation::SaveCheckpoint(checkpoint) => {
                w.u8(SAVE_CHECKPOINT);
                checkpoint.write(w);
            }
        }
    }

    pub(in crate::value) fn read(r: &mut Reader) -> Result<Command, DecodeError> {
        let origin = Origin {
            member: MemberId(r.u64()?),
            incarnation: Incarnation(r.u64()?),
            request: RequestId(r.u64()?),
        };
        let operation = match r.u8()? {
            APPEND => Operation::Append(Append::read(r)?),
            FENCED_APPEND => Operation::FencedAppend { fence: Slot(r.u64()?), append: Append::read(r)? },
            OPEN_SESSION => Operation::OpenSession,
            OPEN_SESSION_AS => Operation::OpenSessionAs { session: SessionId(r.u64()?) },
            CLOSE_SESSION => Operation::CloseSession { session: SessionId(r.u64()?) },
            SET_CONSUMER => {
                let name = r.text("consumer", limits::NAME_BYTES)?;
                Operation::SetConsumer { name, index: Index(r.u64()?) }
            }
            ADVANCE_CONSUMER => {
                let name = r.text("consumer", limits::NAME_BYTES)?;
                Operation::AdvanceConsumer { name, index: Index(r.u64()?) }
            }
            SEEK_CONSUMER => {
                let name = r.text("consumer", limits::NAME_BYTES)?;
                Operation::SeekConsumer { name, index: Index(r.u64()?) }
            }
            LEASE_CONSUMER => {
                let name = r.text("consumer", limits::NAME_BYTES)?;
                let (index, expiry) = (Index(r.u64()?), Duration::from_nanos(r.u64()?));
                Operation::LeaseConsumer { name, index, expiry }
            }
            REMOVE_CONSUMER => Operation::RemoveConsumer { name: r.text("consumer", limits::NAME_BYTES)? },
            CHANGE_SETTINGS => {
                Operation::ChangeSettings { expected_version: r.u64()?, settings: settings::read(r)? }
            }
            SAVE_CHECKPOINT => Operation::SaveCheckpoint(Checkpoint::read(r)?),
            found => return Err(DecodeError::Unknown { what: "operation", found: u64::from(found) }),
        };
        let command = Command { origin, operation };
        match command.check_readable() {
            Ok(()) => Ok(command),
            Err(_) => Err(DecodeError::OutOfBounds { what: "call", found: command.payload_bytes() as u64 }),
        }
    }
}

//! The operations on locks, their bounds and their encoding.

use crate::codec::{DecodeError, Reader, Writer};
use crate::settings::nanos;
use crate::state_machine::outcome::CommandError;
use crate::{limits, names};
use alloc::string::String;
use bytes::Bytes;
use core::time::Duration;

const ACQUIRE: u8 = 160;
const RENEW: u8 = 161;
const RELEASE: u8 = 162;
const LEAVE: u8 = 163;
const ABANDON: u8 = 164;

/// One acquisition of a lock, which an append may require.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockToken {
    /// The lock's name.
    pub name: String,
    /// Its fencing token.
    pub token: u64,
}

/// What a client that wants a lock says of itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockRequest {
    /// The id by which retries are recognized.
    pub holder: String,
    /// What others see while it holds the lock.
    pub value: Bytes,
    /// How long it holds the lock, or waits for it, without a renewal.
    pub ttl: Duration,
    /// A random number for each RPC.
    pub nonce: u64,
}

/// An operation on one lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockOperation {
    /// The lock's name.
    pub name: String,
    /// What to do.
    pub action: LockAction,
}

/// What to do with a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LockAction {
    /// Takes the lock if it is free. A repetition restarts the TTL.
    Acquire {
        /// The client.
        request: LockRequest,
        /// Whether it is a waiter from now on, if another one holds the lock.
        waits: bool,
    },
    /// Restarts the TTL of the holder with this token.
    Renew(u64),
    /// Removes the holder with this token.
    Release(u64),
    /// Removes the holder or waiter with this id.
    Leave(String),
    /// Undoes the acquisition of the RPC with this nonce, whose client is not told that it holds the lock.
    Abandon(u64),
}

pub(super) fn read_name(r: &mut Reader) -> Result<String, DecodeError> {
    r.short_text("lock's name", limits::NAME_BYTES)
}

fn check_holder(holder: &str) -> Result<(), CommandError> {
    match holder.len() <= limits::LOCK_HOLDER_BYTES && names::check(holder).is_ok() {
        true => Ok(()),
        false => Err(CommandError::Field("`holder` has 1 to 64 bytes without control characters")),
    }
}

impl LockToken {
    pub(crate) fn write(&self, w: &mut Writer) {
        w.short_bytes(self.name.as_bytes());
        w.varint(self.token);
    }

    pub(crate) fn read(r: &mut Reader) -> Result<LockToken, DecodeError> {
        Ok(LockToken { name: read_name(r)?, token: r.varint()? })
    }
}

impl LockRequest {
    fn validate(&self) -> Result<(), CommandError> {
        if !limits::LOCK_TTL.contains(&self.ttl) {
            return Err(CommandError::Field("a lock's `ttl` must be between 1 s and 24 h"));
        }
        if self.value.len() > limits::LOCK_VALUE_BYTES {
            return Err(CommandError::Field(
                "a lock's `value` has at most 1 KiB: keep larger data in a table",
            ));
        }
        check_holder(&self.holder)
    }

    pub(super) fn write(&self, w: &mut Writer) {
        w.short_bytes(self.holder.as_bytes());
        w.short_bytes(&self.value);
        w.u64(nanos(self.ttl));
        w.u64(self.nonce);
    }

    pub(super) fn read(r: &mut Reader) -> Result<LockRequest, DecodeError> {
        Ok(LockRequest {
            holder: r.short_text("holder", limits::LOCK_HOLDER_BYTES)?,
            value: r.short_bytes("lock's value", limits::LOCK_VALUE_BYTES)?,
            ttl: Duration::from_nanos(r.u64()?),
            nonce: r.u64()?,
        })
    }
}

impl LockOperation {
    /// Size of the parts of variable size, in bytes.
    pub(crate) fn size(&self) -> usize {
        self.name.len()
            + match &self.action {
                LockAction::Acquire { request, .. } => request.holder.len() + request.value.len(),
                LockAction::Leave(holder) => holder.len(),
                LockAction::Renew(_) | LockAction::Release(_) | LockAction::Abandon(_) => 0,
            }
    }

    pub(crate) fn validate(&self) -> Result<(), CommandError> {
        names::check(&self.name)?;
        match &self.action {
            LockAction::Acquire { request, .. } => request.validate(),
            LockAction::Leave(holder) => check_holder(holder),
            LockAction::Renew(_) | LockAction::Release(_) | LockAction::Abandon(_) => Ok(()),
        }
    }

    pub(crate) fn write(&self, w: &mut Writer) {
        w.u8(match self.action {
            LockAction::Acquire { .. } => ACQUIRE,
            LockAction::Renew(_) => RENEW,
            LockAction::Release(_) => RELEASE,
            LockAction::Leave(_) => LEAVE,
            LockAction::Abandon(_) => ABANDON,
        });
        match &self.action {
            LockAction::Acquire { request, waits } => {
                request.write(w);
                w.bool(*waits);
            }
            LockAction::Leave(holder) => w.short_bytes(holder.as_bytes()),
            LockAction::Renew(number) | LockAction::Release(number) | LockAction::Abandon(number) => {
                w.u64(*number)
            }
        }
        w.short_bytes(self.name.as_bytes());
    }

    pub(crate) fn read(tag: u8, r: &mut Reader) -> Result<LockOperation, DecodeError> {
        let action = match tag {
            ACQUIRE => LockAction::Acquire { request: LockRequest::read(r)?, waits: r.bool()? },
            RENEW => LockAction::Renew(r.u64()?),
            RELEASE => LockAction::Release(r.u64()?),
            LEAVE => LockAction::Leave(r.short_text("holder", limits::LOCK_HOLDER_BYTES)?),
            ABANDON => LockAction::Abandon(r.u64()?),
            _ => return Err(DecodeError::Unknown { what: "operation", found: tag.into() }),
        };
        Ok(LockOperation { action, name: read_name(r)? })
    }
}

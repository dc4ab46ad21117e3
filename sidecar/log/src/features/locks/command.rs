//! The operations on locks, and their bounds.

use super::reply::LockStatus;
use crate::model::errors::CommandError;
use crate::model::{limits, names};
use crate::types::settings::Settings;
use alloc::string::String;
use bytes::Bytes;
use core::time::Duration;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// The format level from which a holder can change its value.
const VALUE_CHANGE_LEVEL: u32 = 13;

/// One acquisition of a lock, which an append may require.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct LockToken {
    /// The lock's name.
    #[n(0)]
    pub name: String,
    /// Its fencing token.
    #[n(1)]
    pub token: u64,
}

/// What a client that wants a lock says of itself.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LockRequest {
    /// The id by which retries are recognized.
    #[n(0)]
    pub holder: String,
    /// What others see while it holds the lock.
    #[cbor(n(1), with = "crate::model::encoding::byte_string")]
    #[serde(with = "crate::model::encoding::text::base64")]
    pub value: Bytes,
    /// How long it holds the lock, or waits for it, without a renewal; at most [`limits::LOCK_FIRST_TTL`].
    #[n(2)]
    pub ttl: Duration,
}

/// A holder's new value.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(transparent)]
pub struct LockValue(#[cbor(n(0), with = "crate::model::encoding::byte_string")] pub Bytes);

/// An operation on one lock.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct LockOperation {
    /// The lock's name.
    #[n(0)]
    pub name: String,
    /// What to do.
    #[n(1)]
    pub action: LockAction,
}

/// What to do with a lock.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum LockAction {
    /// Takes the lock if it is free. A repetition restarts the TTL.
    #[n(0)]
    Acquire {
        /// The client.
        #[n(0)]
        request: LockRequest,
        /// For how long it is a waiter from now on, if another one holds the lock.
        #[n(1)]
        wait: Duration,
    },
    /// Restarts the TTL of the holder.
    #[n(1)]
    Renew {
        /// Its token.
        #[n(0)]
        token: u64,
        /// Its TTL from now on, if that is longer.
        #[n(1)]
        ttl: Option<Duration>,
        /// Its value from now on.
        #[n(2)]
        value: Option<LockValue>,
    },
    /// Removes the holder with this token.
    #[n(2)]
    Release(#[n(0)] u64),
    /// Removes the holder or waiter with this id.
    #[n(3)]
    Leave(#[n(0)] String),
}

fn check_holder(holder: &str) -> Result<(), CommandError> {
    match holder.len() <= limits::LOCK_HOLDER_BYTES && names::check(holder).is_ok() {
        true => Ok(()),
        false => Err(CommandError::Field("`holder` has 1 to 64 bytes without control characters")),
    }
}

fn check_ttl(ttl: Duration) -> Result<(), CommandError> {
    match limits::LOCK_TTL.contains(&ttl) {
        true => Ok(()),
        false => Err(CommandError::Field("a lock's `ttl` must be between 1 s and 24 h")),
    }
}

fn check_value(value: &[u8]) -> Result<(), CommandError> {
    match value.len() <= limits::LOCK_VALUE_BYTES {
        true => Ok(()),
        false => Err(CommandError::Field("a lock's `value` has at most 1 KiB: keep larger data in a table")),
    }
}

impl LockRequest {
    /// Whether a lock in this state gives the client all that it has asked for.
    pub fn is_granted(&self, status: &LockStatus) -> bool {
        status.holder == self.holder && status.ttl >= self.ttl
    }

    fn validate(&self) -> Result<(), CommandError> {
        check_ttl(self.ttl)?;
        if self.ttl > limits::LOCK_FIRST_TTL {
            return Err(CommandError::Field(
                "the `ttl` of an acquisition is at most 15 s: acquire the lock without it, then renew it with the longer `ttl`",
            ));
        }
        check_value(&self.value)?;
        check_holder(&self.holder)
    }
}

impl LockOperation {
    pub(crate) fn level(&self) -> u32 {
        match self.action {
            LockAction::Renew { value: Some(_), .. } => VALUE_CHANGE_LEVEL,
            LockAction::Acquire { .. }
            | LockAction::Renew { value: None, .. }
            | LockAction::Release(_)
            | LockAction::Leave(_) => Settings::MIN_FORMAT_LEVEL,
        }
    }

    /// Size of the parts of variable size, in bytes.
    pub(crate) fn size(&self) -> usize {
        self.name.len()
            + match &self.action {
                LockAction::Acquire { request, .. } => request.holder.len() + request.value.len(),
                LockAction::Leave(holder) => holder.len(),
                LockAction::Renew { value, .. } => value.as_ref().map_or(0, |value| value.0.len()),
                LockAction::Release(_) => 0,
            }
    }

    pub(crate) fn validate(&self) -> Result<(), CommandError> {
        names::check(&self.name)?;
        match &self.action {
            LockAction::Acquire { request, .. } => request.validate(),
            LockAction::Leave(holder) => check_holder(holder),
            LockAction::Renew { ttl, value, .. } => {
                ttl.map_or(Ok(()), check_ttl)?;
                value.as_ref().map_or(Ok(()), |value| check_value(&value.0))
            }
            LockAction::Release(_) => Ok(()),
        }
    }
}

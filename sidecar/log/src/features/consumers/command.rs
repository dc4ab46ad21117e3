//! The operations on consumers, and their bounds.

use crate::model::errors::CommandError;
use crate::model::names::NameError;
use crate::model::{limits, names};
use crate::types::Index;
use crate::types::settings::Settings;
use alloc::string::String;
use core::time::Duration;
use minicbor::{Decode, Encode};

/// An operation on a consumer.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum ConsumerOperation {
    /// Registers a consumer or moves it forward; it never moves back. The log is not trimmed past it.
    #[n(0)]
    Set {
        /// Its name, 1 to [`limits::NAME_BYTES`] bytes.
        #[n(0)]
        name: String,
        /// The last index that its owner has processed.
        #[n(1)]
        index: Index,
    },
    /// Moves a registered consumer forward. A removed consumer stays removed.
    #[n(1)]
    Advance {
        /// Its name.
        #[n(0)]
        name: String,
        /// The last index that its owner has processed.
        #[n(1)]
        index: Index,
    },
    /// Moves a registered consumer to any index in the log, also back.
    #[n(2)]
    Seek {
        /// Its name.
        #[n(0)]
        name: String,
        /// The last index that its owner now counts as processed.
        #[n(1)]
        index: Index,
    },
    /// Like [`Self::Set`], and removes the consumer when its owner was inactive for `expiry` of log
    /// time.
    #[n(3)]
    Lease {
        /// Its name.
        #[n(0)]
        name: String,
        /// The last index that its owner has processed.
        #[n(1)]
        index: Index,
        /// A duration within [`limits::CONSUMER_EXPIRY`]; zero: the consumer no longer expires.
        #[n(2)]
        expiry: Duration,
    },
    /// Removes a consumer.
    #[n(4)]
    Remove {
        /// Its name.
        #[n(0)]
        name: String,
    },
}

impl ConsumerOperation {
    /// The consumer's name.
    pub fn name(&self) -> &str {
        let (Self::Set { name, .. }
        | Self::Advance { name, .. }
        | Self::Seek { name, .. }
        | Self::Lease { name, .. }
        | Self::Remove { name }) = self;
        name
    }

    pub(crate) fn level(&self) -> u32 {
        match self {
            Self::Set { .. }
            | Self::Advance { .. }
            | Self::Seek { .. }
            | Self::Lease { .. }
            | Self::Remove { .. } => Settings::MIN_FORMAT_LEVEL,
        }
    }

    /// Checks a requested operation. The rule for names applies only where a consumer may be created.
    pub(crate) fn validate(&self) -> Result<(), CommandError> {
        match self {
            Self::Set { name, .. } => Ok(names::check(name)?),
            Self::Lease { name, expiry, .. } => {
                names::check(name)?;
                let is_valid = expiry.is_zero() || limits::CONSUMER_EXPIRY.contains(expiry);
                if is_valid { Ok(()) } else { Err(CommandError::Expiry) }
            }
            Self::Advance { .. } | Self::Seek { .. } | Self::Remove { .. } => self.check_readable(),
        }
    }

    pub(crate) fn check_readable(&self) -> Result<(), CommandError> {
        match self.name().len() {
            0 => Err(NameError::Empty.into()),
            1..=limits::NAME_BYTES => Ok(()),
            bytes => Err(NameError::TooLong { bytes }.into()),
        }
    }
}

/// The result of an operation on a consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConsumerReply {
    /// A new consumer is registered at this index.
    Created(Index),
    /// A registered consumer is at this index.
    Set(Index),
    Removed,
}

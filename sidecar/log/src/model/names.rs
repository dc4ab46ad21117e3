//! Validation of user-chosen names of members and consumers.
//!
//! It applies to requests only. Decoders check only the length of a name.

use crate::model::limits;
use alloc::string::String;

/// Why a name is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// The name is empty.
    #[error("a name must not be empty: give one of 1 to {} bytes", limits::NAME_BYTES)]
    Empty,
    /// The name is longer than any version can read back.
    #[error("a name of {bytes} bytes is too long: give one of 1 to {} bytes", limits::NAME_BYTES)]
    TooLong {
        /// Its length in bytes.
        bytes: usize,
    },
    /// The name has a line break, a tab or another control character.
    #[error("the name {name:?} has a control character: give one without line breaks and tabs")]
    Control {
        /// The name.
        name: String,
    },
}

/// Checks a requested name: 1 to [`limits::NAME_BYTES`] bytes of text without control characters.
///
/// # Errors
/// Returns the part of the rule that the name breaks.
pub fn check(name: &str) -> Result<(), NameError> {
    if name.is_empty() {
        return Err(NameError::Empty);
    }
    if name.len() > limits::NAME_BYTES {
        return Err(NameError::TooLong { bytes: name.len() });
    }
    if name.chars().any(char::is_control) {
        return Err(NameError::Control { name: name.into() });
    }
    Ok(())
}

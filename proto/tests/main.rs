//! Tests of the wire formats: compatibility and documentation.
#![allow(clippy::unwrap_used)]

mod compatible;
mod documented;
#[cfg(feature = "json")]
mod json;

//! Tests of the wire formats: documentation and JSON.
#![allow(clippy::unwrap_used)]

mod documented;
#[cfg(feature = "json")]
mod json;

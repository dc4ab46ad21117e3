//! Reads what people hand to Synod's programs: text files and durations.
//!
//! The command line, the members, the operator and the kubectl plugin all use this crate, so that a value or a file means the
//! same to each of them. A file as people save it gives the same result as a clean one, or an error that names the cause
//! (docs: reference/input.md).
#![forbid(unsafe_code)]

mod duration;
pub mod text;

pub use duration::{DurationError, parse_duration, parse_millis};

//! Tests of the file formats, on real files.
#![allow(clippy::unwrap_used)]

mod history;
mod index;

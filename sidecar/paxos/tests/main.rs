//! The tests of the consensus core. None needs a clock, a file or a thread; `scale` runs some under callgrind.
#![allow(clippy::unwrap_used)]

mod common;
mod gate;
mod papers;
mod protocol;
mod records;
mod scale;
mod scripts;

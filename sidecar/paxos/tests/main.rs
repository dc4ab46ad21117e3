//! The tests of the consensus core. None needs a clock, a file or a thread; `scale` runs some under callgrind.
#![allow(clippy::unwrap_used)]

mod bounds;
mod codec;
mod common;
mod configurations;
mod gate;
mod papers;
mod protocol;
mod scale;
mod scripts;
mod state_machine;

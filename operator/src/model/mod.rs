//! Plain data that the stages pass to each other.

pub mod names;
pub mod observed;
pub mod rejection;
pub mod settings;

//! Plain data that the stages pass to each other.

pub mod backup;
pub mod names;
pub mod observation;
pub mod publication;
pub mod rejection;
pub mod report;
pub mod settings;
pub mod sites;

//! Work beside consensus: backup and restore, checkpoints, history files, disaster recovery and scrubbing.

pub mod backup;
pub mod checkpoints;
mod file_store;
pub mod peer_files;
pub mod recovery;
pub mod replacement;
pub mod scrub;
pub mod sealing;
pub mod space;

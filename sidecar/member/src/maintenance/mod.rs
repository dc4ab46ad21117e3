//! Work beside consensus: backup and restore, checkpoints, disaster recovery and scrubbing.

pub mod backup;
pub mod checkpoints;
pub mod recovery;
pub mod scrub;

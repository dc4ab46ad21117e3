//! What the replicated state knows of backups: how far the archive is, whether a standby takes over, and which logs this one continues.

mod demotion;
mod provenance;
mod trim_hold;

pub use demotion::{Demotion, DemotionOperation, DemotionPhase, DemotionRejected, Demotions};
pub use provenance::{Provenance, ProvenanceOperation, SpecRecord, Succession};
pub use trim_hold::{ArchiveHold, ArchiveOperation};

//! The public modules whose items come from several layers.
//!
//! Other crates think in topics: for them, the search for a queue's dead letters belongs to `queues`, although it joins two features and
//! so lives in the state machine. Code in this crate does not use these paths, because they would hide the layer of an import.

/// Appends: how entries get their indexes, exactly once and only if their conditions hold.
pub mod appends {
    pub use crate::features::keys::IndexedKeys;
    pub use crate::model::conditions::{Condition, IndexCheck, StateCheck};
    pub use crate::model::conflicts::ConflictWindow;
    pub use crate::state_machine::appends::*;
    pub use crate::state_machine::resolve::{
        Cancellation, Completion, KeyUse, Resolver, Search, SearchResult, Step,
    };
}

/// What the log knows of backups: how far the archive is, whether a standby takes over, and which logs it continues.
pub mod backup {
    pub use crate::features::demotion::*;
    pub use crate::features::provenance::{Provenance, ProvenanceOperation, SpecRecord, Succession};
    pub use crate::life_cycle::{ArchiveHold, ArchiveOperation};
}

/// The applications' saved states.
pub mod checkpoints {
    pub use crate::features::checkpoints::*;
    pub use crate::model::checkpoint::Checkpoint;
}

/// How a stream is deleted or erased, and how its bytes then leave every copy.
pub mod deletion {
    pub use crate::life_cycle::deletion::*;
    pub use crate::life_cycle::{PurgeDelay, PurgeStatus};
    pub use crate::state_machine::resolve::{DeletionPage, DeletionScan};
}

/// The encoding of commands and of the replicated state.
pub mod encoding {
    pub use crate::model::encoding::*;
    pub use crate::state_machine::batch::EntryList;
}

/// Each remote client's share of the state.
pub mod grants {
    pub use crate::life_cycle::HoldLimits;
    pub use crate::model::grants::*;
    pub use crate::state_machine::GrantOperation;
}

/// The sealed entries: which files exist, and the tasks that write them.
pub mod history {
    pub use crate::life_cycle::history::*;
    pub use crate::life_cycle::{
        AcceptedLoss, HistoryOperation, Local, RemoteCheck, Report, Step, Work, Worker,
    };
    pub use crate::model::range::Range;
}

/// The members of the cluster, and who has led.
pub mod membership {
    pub use crate::features::membership::*;
    pub use crate::model::configuration::{Configuration, ConfiguredMember, OperationId};
}

/// Work queues, and the searches for their jobs.
pub mod queues {
    pub use crate::features::queues::*;
    pub use crate::model::entry::JobPosition;
    pub use crate::model::jobs::{Backlog, Cursor, JobFilter, Match, QueryVersion};
    pub use crate::model::postings::Postings;
    pub use crate::state_machine::resolve::{DEAD_LETTER_HEADER, DeathScan};
}

/// Which entries expire, and who may hold them back.
pub mod retention {
    pub use crate::life_cycle::ExpiryScan;
    pub use crate::life_cycle::retention::*;
    pub use crate::model::footprint::Footprint;
    pub use crate::state_machine::Holdings;
}

/// Entries that the leader appends by a cron expression.
pub mod schedules {
    pub use crate::features::schedules::*;
    pub use crate::state_machine::resolve::{
        Calendar, is_previous_job_unfinished, next_tick, reset_schedule, tick_clock,
    };
}

/// Entries with a due time, and the clock by which they become due.
pub mod timers {
    pub use crate::features::timers::*;
    pub use crate::model::due;
    pub use crate::model::timers::{TIMER_STEP, Timers};
}

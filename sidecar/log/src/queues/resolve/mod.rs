//! The searches of the log that queues need, because apply cannot read entries.

mod choices;
mod claims;
mod deaths;
mod job_index;

pub use choices::JobChooser;
pub use claims::{ClaimDemand, ClaimStep, JobPage, JobSearch, Lookahead, QueueProgress};
pub use deaths::{DEAD_LETTER_HEADER, DeathScan};
pub use job_index::{Markers, Postings, TimerPage, TimerSearch, all_timers, root_bucket, skip_timers};

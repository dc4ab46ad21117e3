//! The searches of the log that queues need, because apply cannot read entries.

mod choices;
mod claims;
mod job_index;

pub use choices::JobChooser;
pub(crate) use claims::ClaimContext;
pub use claims::{ClaimDemand, ClaimStep, JobPage, JobSearch, Lookahead, QueueProgress};
pub use job_index::{Markers, TimerPage, TimerSearch, all_timers, root_bucket, skip_timers};

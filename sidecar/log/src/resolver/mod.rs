//! The resolver: what a member does with a request that needs the tag index, before it proposes it (docs: protocol.md,
//! "Conditions and keys").
//!
//! Apply sees only the replicated state, so conditions, idempotency keys and claims carry what their member has found in
//! the log. The resolver decides what to search for, and what a result means. It has no I/O: the member and the simulator
//! both run it, and do the searches.
//!
//! ```text
//!   submit --> Step::Propose --> apply --> complete --> the response
//!     |              ^                        |
//!     v              |                        | the check was out of date: recheck
//!   waiting --> next_searches --> finish_searches --> Step::Reply
//!     ^                                       |
//!     +---------------------------------------+
//! ```
//!
//! [`Resolver`] handles appends, and [`Lookahead`] claims. The other searches that decide something are here too:
//! [`StateFilter`] for state reads, [`ResumeToken`] for readers that are behind, and the leader's follow-up of expiry and deletions.

mod appends;
mod claims;
mod copies;
mod deaths;
mod deletions;
mod expiry;
mod job_index;
mod keys;
mod search;
mod source;
mod stream_state;
mod ticks;

pub use appends::{Cancellation, Completion, Resolver, Step};
pub use claims::{ClaimDemand, ClaimStep, JobPage, JobSearch, Lookahead, QueueProgress};
pub use copies::{ReaderCopy, Reset, ResumeToken};
pub use deaths::DeathScan;
pub use deletions::{DeletionPage, DeletionScan};
pub use job_index::{Markers, Postings, TimerPage, TimerSearch, all_timers, skip_timers};
pub use keys::KeyUse;
pub use search::{Search, SearchResult};
pub use source::{FirstMatch, RemoteStreams, Source};
pub use stream_state::{StateFilter, has_expired_since};
pub use ticks::{Calendar, is_previous_job_unfinished, next_tick, reset_schedule, tick_clock};

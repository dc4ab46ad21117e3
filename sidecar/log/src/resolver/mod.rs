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
//! [`Resolver`] handles appends, and [`Lookahead`] claims.

mod appends;
mod claims;
mod search;

pub use appends::{Cancellation, Completion, Resolver, Step};
pub use claims::{ClaimStep, Lookahead, QueueProgress};
pub use search::{FirstMatch, Search, SearchResult, Source};

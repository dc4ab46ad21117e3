//! What a read returns, once entries have expired or were deleted. The member does the I/O, as a [`Source`].
//!
//! | file | content |
//! |---|---|
//! | `state_filter` | the entries that make up the state of a stream |
//! | `state_check` | whether a client's cached state is still valid |
//! | `moment` | how all pages of a read show the same state |
//! | `snapshot`, `feed` | whether a reader that is behind can continue |
//! | `coverage` | whether a projection has passed entries that its new query selects |
//! | `evidence` | what the log still shows of the removals that concern one query |
//! | `stream_cache` | recently loaded streams |

mod coverage;
mod evidence;
mod feed;
mod moment;
mod snapshot;
mod source;
mod state_check;
mod state_filter;
pub mod stream_cache;

pub use coverage::Coverage;
pub use feed::{Feed, FeedGap, ResumeToken, whole_appends};
pub use moment::Moment;
pub use snapshot::{Reset, Snapshot};
pub use source::{FirstMatch, RemoteStreams, Source};
pub(crate) use source::{first_matches, page_of_matches};
pub(crate) use state_filter::StreamIndex;
pub use state_filter::{StateFilter, has_expired_since, last_tombstone_after};

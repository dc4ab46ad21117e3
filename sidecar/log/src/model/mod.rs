//! The model: the values that several layers must agree on, and that depend on none of them.
//!
//! A type belongs here if two features, or a feature and the life cycle, both need it, and if it decides nothing for either. For
//! example, queues and history files must agree on which entries are jobs, so `jobs` has the filter, while leases are in the feature
//! `queues`.
//!
//! | files | content |
//! |---|---|
//! | `entry`, `query`, `terms`, `footprint`, `range` | entries, the queries that select them, and the hashes by which both are indexed |
//! | `conditions`, `conflicts`, `postings` | what an append may require, and the two indexes in which that is looked up |
//! | `due`, `timers`, `jobs` | due times, and which entries are the jobs of a queue |
//! | `checkpoint`, `configuration`, `grants`, `settings` | a saved state, a set of members, a client's share, and the replicated settings |
//! | `context`, `errors`, `violation` | the context in which a feature applies an operation, its errors, and violations of invariants |
//! | `encoding`, `limits`, `names`, `arithmetic` | the bytes, and the bounds of all input |

pub(crate) mod arithmetic;
pub(crate) mod checkpoint;
pub(crate) mod conditions;
pub(crate) mod configuration;
pub(crate) mod conflicts;
pub(crate) mod context;
pub mod due;
pub(crate) mod encoding;
pub(crate) mod entry;
pub(crate) mod errors;
pub(crate) mod footprint;
pub(crate) mod grants;
pub(crate) mod jobs;
pub mod limits;
pub mod names;
pub(crate) mod postings;
pub mod query;
pub(crate) mod range;
pub mod settings;
pub(crate) mod terms;
pub(crate) mod timers;
pub(crate) mod violation;

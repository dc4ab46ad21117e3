//! The model: the words that all other layers share.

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

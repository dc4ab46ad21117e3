//! A whole log as lines of JSON, and the archive that an import builds from them (docs: reference/export-format.md).
//!
//! ```text
//!   state, entries, checkpoints --LogWriter--> lines --stage--> StagedLog, in a local directory --upload--> Archive
//! ```
//! An import reads and checks all lines before it sends the first object, so a bad record leaves nothing in the store. Both
//! directions keep only the replicated state and one line in memory.

mod lines;
mod records;
mod sealer;
mod stage;
mod upload;
mod writer;

pub use stage::{ImportError, ImportOptions, StagedLog, stage};
pub use upload::check_unused;
pub use writer::LogWriter;

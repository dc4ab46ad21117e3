//! The replicated state as an export has it, and the state that an import builds (docs: reference/export-format.md;
//! design/compatibility.md, "Exports").
//!
//! ```text
//!   SystemState --Export--> Parts ---------------------+
//!                                                      +--> assemble --> SystemState, with all entries sealed
//!   a file of only entries --EntriesOnly--> Parts -----+
//! ```
//!
//! The text of a [`Part`] is derived from the types that hold the state, so a new field cannot be forgotten. In return, **the names
//! of those fields and variants are a stored format**: one that is renamed needs `#[serde(rename)]`, and a new one needs a default.

mod assembly;
mod entries_only;
mod erased;
mod parts;

pub use crate::model::encoding::text::Base64;
pub use crate::model::entry::{EntryRecord, RecordError};
pub use assembly::{Assembly, AssemblyError, SealedEntries};
pub use entries_only::{EntriesOnly, EntryError};
pub use parts::{Export, ExportError, Part};

//! Appends: how entries get their indexes, exactly once and only if their conditions hold (docs: design/appends.md, "Conditions and keys").
//!
//! | file | content |
//! |---|---|
//! | `command` | an append and its limits |
//! | `preconditions` | what must hold for it to take effect |
//! | `resolve` | the search of older entries, before a member proposes it |
//! | `apply` | what every member does with it |
//! | `checks` | the decision on conditions and idempotency keys |
//! | `conflicts` | the terms of the newest entries |
//! | `keys` | how long idempotency keys are kept |

mod apply;
mod checks;
mod command;
mod conflicts;
mod keys;
mod preconditions;
mod resolve;

pub use command::{Append, Entries};
pub use conflicts::ConflictWindow;
pub(crate) use conflicts::Undecided;
pub use keys::IndexedKeys;
pub use preconditions::{
    Condition, Dependencies, FurtherCondition, IndexCheck, JobCheck, Preconditions, StateCheck, Stub,
};
pub use resolve::{Cancellation, Completion, KeyUse, Resolver, Search, SearchResult, Step};

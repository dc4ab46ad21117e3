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
mod codec;
mod command;
mod conditions;
mod preconditions;
mod withdrawals;

pub use command::{Append, Entries};
pub use preconditions::{Dependencies, FurtherCondition, JobCheck, Preconditions, Stub};

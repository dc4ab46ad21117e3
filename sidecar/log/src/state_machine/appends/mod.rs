//! Appends: how entries get their indexes, exactly once and only if their conditions hold (docs: design/appends.md, "Conditions and
//! keys").
//!
//! An append is no feature of its own, because it is where the features meet: it may belong to a session, need a lock, finish or cancel
//! jobs, advance a schedule and delete streams, all or nothing. So `apply` first asks each feature whether it objects, and changes them
//! only when none does.
//!
//! | file | content |
//! |---|---|
//! | `command`, `codec` | an append, its limits and its encoding |
//! | `preconditions`, `checks`, `withdrawals` | what must hold for it to take effect, and what its member has found of that |
//! | `apply` | what every member does with it |
//! | `conditions` | the decision on conditions and idempotency keys |

mod apply;
mod checks;
mod codec;
mod command;
mod conditions;
mod preconditions;
mod withdrawals;

pub use command::{Append, Entries};
pub use preconditions::{Dependencies, FurtherCondition, JobCheck, Preconditions, Stub};

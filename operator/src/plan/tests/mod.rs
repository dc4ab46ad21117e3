//! Tests of the planner: one observed state in, one plan out. docs: design/operator-rules.md.

mod bootstrap;
mod budgets;
mod deletion;
mod learners;
mod order;
mod progress;
mod replacement;
mod restore;
mod swapped_volumes;
mod unreachable_leader;
mod waits;

pub(crate) mod fixture;
mod rejections;
mod volumes;

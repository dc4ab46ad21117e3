//! Tests of the plan: data in, data out. Each one names the rule or the failure mode that
//! it checks (docs: operator-rules.md).

mod bootstrap;
mod budgets;
mod deletion;
mod learners;
mod order;
mod progress;
mod replacement;
mod swapped_volumes;
mod unreachable_leader;
mod waits;

pub(crate) mod fixture;
mod rejections;
mod volumes;

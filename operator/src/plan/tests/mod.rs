//! Tests of the plan: data in, data out. Each one names the rule or the failure mode that
//! it checks (docs: operator-rules.md).

mod bootstrap_members;
mod budgets;
mod courses;
mod deletion;
mod gates;
mod leading;
mod learners;
mod losses;

pub(crate) mod fixture;
mod rejections;
mod swapped;
mod unhindered;
mod volumes;

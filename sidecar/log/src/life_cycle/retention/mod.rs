//! The data of retention: the rules, the ages of entries, and what has expired or is missing (docs: design/retention.md, "Retention").
//!
//! An entry does not expire by each member's own reading of its age. The log raises a floor for its type or category, reads hide what
//! is below the floor, and a task may later drop what is hidden. So all members show the same entries at every index.
//! [`super::history`] defines the terms.
//!
//! | file | content |
//! |---|---|
//! | `rules` | the rules in force, and former ones in their grace period |
//! | `ages`, `timeline`, `overhead` | how old and how large the entries are |
//! | `floors`, `liveness` | what has expired |
//! | `removals`, `gaps` | what readers must know of missing entries |
//! | `plan` | the preview of a change |

mod ages;
mod floors;
mod gaps;
mod liveness;
mod overhead;
mod plan;
mod removals;
mod rules;
mod timeline;

pub use crate::types::retention::{Lifetime, Policy, PolicyError, Rule, Selector};
pub(crate) use ages::Ages;
pub use floors::{Floor, Floors};
pub(crate) use floors::{TimerRelease, TypeFloors};
pub use gaps::Gaps;
pub(crate) use gaps::{Gap, GapTable};
pub use liveness::Liveness;
pub(crate) use liveness::{Decision, StreamTail};
pub(crate) use overhead::Overhead;
pub use plan::{Count, Plan, Preview, plan};
pub use removals::Removals;
pub use rules::{FormerRules, Rules};
pub use timeline::{SnapshotPoint, Timeline};

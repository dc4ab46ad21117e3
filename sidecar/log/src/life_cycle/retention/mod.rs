//! Retention: which entries expire, and who may hold them back (docs: design/retention.md, "Retention"). [`crate::history`] defines the terms, and
//! removes the expired entries from its files.
//!
//! | file | content |
//! |---|---|
//! | `rules` | the rules in force, and former ones in their grace period |
//! | `ages`, `timeline`, `overhead` | how old and how large the entries are |
//! | `resolve` | the leader's search for expired streams |
//! | `apply` | when that search is due, and what a change of the rules does |
//! | `floors`, `liveness` | what has expired |
//! | `holds` | what consumers, checkpoints and queues still need |
//! | `removals`, `gaps`, `losses` | what readers must know of missing entries |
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

//! End-to-end tests on a real Kubernetes. The crate's documentation says how to start it.
#![allow(clippy::unwrap_used)]

mod adoption;
mod another;
mod cases;
mod causes;
mod certificates;
mod chart;
mod day_two;
mod edits;
mod elsewhere;
mod failure_modes;
mod guides;
mod install;
mod kubernetes;
mod logs;
mod losses;
mod objects;
mod placement;
mod plugin;
mod quorum;
mod recipes;
mod recovery;
mod restore;
mod upgrades;
mod waiting;

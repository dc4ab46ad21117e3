//! End-to-end tests on a real Kubernetes. The crate's documentation says how to start it.
#![allow(clippy::unwrap_used)]

mod adoption;
mod applications;
mod backup;
mod basics;
mod certificates;
mod chart;
mod data_safety;
mod day_two;
mod diagnosis;
mod examples;
mod failure_modes;
mod gitops;
mod guides;
mod install;
mod ipv6;
mod kubernetes;
mod kustomize;
mod last_release;
mod machines;
mod objects;
mod placement;
mod platforms;
mod plugin;
mod quorum;
mod recovery;
mod regressions;
mod release;
mod remote;
mod restore;
mod spec_changes;
mod stalls;
mod standby;
mod storage;
mod tiering;
mod upgrades;

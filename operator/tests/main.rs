//! Tests of the operator that need no Kubernetes.
#![allow(clippy::unwrap_used)]

mod compatibility;
mod election;
mod monitoring;

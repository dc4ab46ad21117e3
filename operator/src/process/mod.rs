//! The operator as a process: leader election, health and metrics endpoints, and the installation check.

pub mod check;
pub mod election;
pub mod http;

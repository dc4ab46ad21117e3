//! What a member serves: the client API, the admin service and the health port.
//!
//! `service::Service` implements the client API once; `grpc` and `http` adapt it to their protocols. `maintenance`
//! has the loops that act without a request. The crate `synod-server` assembles a running member from these.
#![forbid(unsafe_code)]

pub mod admin;
pub mod client_port;
mod convert;
mod copy_status;
pub mod dev_clock;
pub mod failure;
pub mod fuzzing;
pub mod grpc;
pub mod health;
pub mod http;
pub mod listen;
mod log_id;
pub mod loopback;
pub mod maintenance;
pub mod metric_labels;
mod new_entries;
mod position;
pub mod proxy;
mod receipts;
pub mod retention_status;
pub mod rfc3339;
pub mod service;
mod validation;

pub use admin::backup::archive_summary;

//! What a member serves: the client API, the admin service and the health port.
//!
//! `service::Service` implements the client API once; `grpc` and `http` adapt it to their protocols. [`member`]
//! assembles a running member from these and the parts in `synod-member`.
#![forbid(unsafe_code)]

pub mod admin;
mod client_port;
mod convert;
mod copy_status;
pub mod dev_clock;
pub mod failure;
pub mod fuzzing;
mod grpc;
pub mod health;
mod http;
pub mod listen;
mod log_id;
pub mod loopback;
pub mod maintenance;
pub mod member;
mod metric_labels;
mod new_entries;
mod position;
pub mod proxy;
mod receipts;
pub mod retention_status;
pub mod rfc3339;
mod service;
mod validation;

pub use admin::backup::archive_summary;

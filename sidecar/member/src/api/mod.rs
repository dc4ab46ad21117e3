//! What a member serves: the client API, the admin service and the health port.
//!
//! [`service::Service`] implements the client API once; [`grpc`] and [`http`] adapt it to their protocols.

pub mod admin;
mod audited;
pub(crate) mod backup;
pub(crate) mod client_port;
mod convert;
mod copy_status;
mod demotion;
pub mod dev_clock;
mod disk_usage;
pub mod entry_json;
pub mod failure;
pub(crate) mod grants;
pub(crate) mod grpc;
pub mod health;
pub(crate) mod http;
pub mod listen;
mod log_id;
mod lost_erasures;
pub(crate) mod metric_labels;
pub mod payload_json;
pub mod proxy;
mod receipts;
mod retention;
pub mod retention_status;
pub(crate) mod service;
mod validation;
pub mod views;

pub(crate) use validation::check_request;

//! The gRPC services on the application's socket.

pub(crate) mod append_stream;
pub(crate) mod checkpoints;
pub(crate) mod cluster;
pub(crate) mod consumers;
pub(crate) mod log;
pub(crate) mod standard_services;

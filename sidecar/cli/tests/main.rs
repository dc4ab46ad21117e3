//! Tests that start the programs `synod` and `synod-sidecar` as real processes.
#![allow(clippy::unwrap_used)]

mod bad_input;
mod catch_up;
mod checkpoints;
mod cli_misuse;
mod client;
mod cluster;
mod commands;
mod common;
mod connections;
mod consumers;
mod duplicate_identity;
mod exactly_once;
mod full_disk;
mod guides;
mod http;
mod lost_quorum;
mod memory;
mod messages;
mod metrics;
mod monitoring;
mod offline;
mod peer_port;
mod random_calls;
mod read_errors;
mod recovery;
mod scrub;
mod sdk;
mod slow_links;
mod socket_api;
mod stock;
mod sync_errors;
mod tls;
mod torture;
mod tracing;
mod upgrade;

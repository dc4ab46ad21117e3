//! Assembles a running member: it opens the disk, starts the core's driver and the transport of `synod-member`, and serves
//! the services of `synod-api` on its listeners.
//!
//! Begin with [`Member::start`]. `supervisor` restarts the core whenever the member gets another log.
#![forbid(unsafe_code)]

mod config;
mod consensus_thread;
mod disk_opener;
mod error;
mod grpc;
mod member;
mod origin;
mod supervisor;

pub use config::{ClientPort, Config};
pub use error::StartError;
pub use member::{ADMIN_SOCKET, Member};
pub use synod_member::replica::memory_budget::MemoryBudget;

//! A real local Kubernetes for Synod's tests and demo: a control plane and several nodes on one machine, each
//! node in separate namespaces, without Docker and without pulling an image.
//!
//! [`Cluster`] starts a cluster, finds it again and removes it; its fault methods disconnect, stop and heal
//! nodes and pods. The programs are built from source once ([`Programs`]), and images are written from static
//! programs ([`image`]). The crate only starts and watches other programs, so it is plain synchronous code.
//!
//! A cluster adds to the machine itself: one link with one address, a directory under `/run`, the cgroups,
//! and the state under `target/cluster/NAME`. [`Cluster::down`] removes all of it except the logs.

mod cgroup;
mod cluster;
mod components;
mod config;
mod error;
mod faults;
pub mod image;
pub mod image_args;
pub mod images;
mod layout;
mod lock;
pub mod machine;
mod network;
mod node;
pub mod operator;
mod pki;
mod policies;
mod process;
mod programs;
mod progress;
pub mod run;
mod sysctl;

pub use cluster::{Cluster, NodeStatus, Options, ProcessStatus, Status};
pub use config::BUSYBOX_IMAGE;
pub use error::{Error, Output, Result};
pub use faults::{Container, Exec};
pub use layout::{ClusterConfig, Kubernetes, Layout, Link, MAX_NODES, Node, find_root};
pub use programs::{Programs, cache_dir};
pub use progress::{Progress, Step};

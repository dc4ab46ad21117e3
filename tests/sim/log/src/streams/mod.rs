//! Tags, conditions, indexed keys and queues in the simulator.
//!
//! Clients make the `requests`; each member runs the real resolver for them (`world::resolver`).
//! [`StreamsOracle`] replays the chosen log and decides every condition, claim and trim again by a full scan.

mod oracle;
mod queue_model;
pub mod requests;

pub use oracle::StreamsOracle;

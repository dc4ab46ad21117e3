//! Membership says who votes in which slot, and who has led (docs: design/protocol.md, "Configurations").
//!
//! The genesis names the first members. Each later change is an entry in the log, and takes effect a fixed number of slots after it is
//! chosen, so that a leader knows the voters of every slot that it has in flight. The list of recent leaderships gives clients their
//! fencing epochs, and makes the late batches of a former leader void.
//!
//! | file | content |
//! |---|---|
//! | `genesis` | the cluster id, the first members and the first settings |
//! | `configuration` | the changes of the members, and which configuration governs a slot |
//! | `leaders` | the recent leaderships, and their fencing epochs |

mod configuration;
mod genesis;
mod leaders;

pub use configuration::{Change, ChangeRejected, ConfigurationEntry, Configurations};
pub use genesis::{Genesis, GenesisError};
pub use leaders::Leaders;
pub(crate) use leaders::{epoch_of, epoch_slot};

//! The members of the cluster: the first ones, each change since, and who has led.

mod configuration;
mod genesis;
mod leaders;

pub use configuration::{Change, ChangeRejected, ConfigurationEntry, Configurations};
pub use genesis::{Genesis, GenesisError};
pub use leaders::Leaders;
pub(crate) use leaders::{epoch_of, epoch_slot};

//! Publishes the checkpoints and the machines of the applied state.
//!
//! The driver does this before it publishes the entries. A replica's stream passes over all entries after its machine's last input,
//! so it must never see an entry of which the machine's record knows nothing yet.

use synod_log::SystemState;
use synod_log::checkpoints::Checkpoints;
use synod_log::machines::Machines;
use tokio::sync::watch;

#[derive(Debug, Default)]
pub(super) struct ApplicationWatches {
    pub(super) checkpoints: watch::Sender<Checkpoints>,
    pub(super) machines: watch::Sender<Machines>,
}

impl ApplicationWatches {
    pub(super) fn new(system: Option<&SystemState>) -> ApplicationWatches {
        let watches = ApplicationWatches::default();
        watches.publish(system);
        watches
    }

    pub(super) fn publish(&self, system: Option<&SystemState>) {
        let Some(system) = system else { return };
        publish_change(&self.machines, system.machines());
        publish_change(&self.checkpoints, system.checkpoints());
    }
}

/// The value is replaced even if it is equal, so that the next comparison finds the same shared parts and skips them.
fn publish_change<T: Clone + PartialEq>(sender: &watch::Sender<T>, value: &T) {
    sender.send_if_modified(|published| std::mem::replace(published, value.clone()) != *value);
}

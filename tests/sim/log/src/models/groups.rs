//! The log names a group by its first request. This finds the requests of its other commands.

use std::collections::BTreeMap;
use synod_log::RequestId;
use synod_log::value::Command;

/// For each request of a group, those that follow it. The core may divide a group anywhere.
#[derive(Debug, Default)]
pub(crate) struct Groups(BTreeMap<RequestId, Vec<RequestId>>);

impl Groups {
    pub(crate) fn record(&mut self, requests: &[RequestId]) {
        for following in 1..requests.len() {
            self.0.insert(requests[following - 1], requests[following..].to_vec());
        }
    }

    /// A request that the core has rejected on arrival is in no batch.
    pub(crate) fn leave_out(&mut self, request: RequestId) {
        self.0.values_mut().for_each(|following| following.retain(|other| *other != request));
    }

    /// The request of the command at this position of a batch.
    pub(crate) fn request_of(&self, commands: &[Command], position: usize) -> RequestId {
        let origin = commands[position].origin;
        let earlier = commands[..position].iter().rev().take_while(|other| other.origin == origin).count();
        let own = earlier.checked_sub(1).and_then(|at| self.0.get(&origin.request)?.get(at));
        own.copied().unwrap_or(origin.request)
    }
}

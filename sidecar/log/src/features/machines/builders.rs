//! Which release has built the state of each pod.
//!
//! Where replicas differ, the oldest release prevails. But a pod that stores its state keeps it through a rollback, and the older release
//! then runs on what the newer one has done. Such a replica must not outvote one whose state the older release has built alone.

use super::bounded_lists::{MAX_PODS, push_bounded};
use alloc::string::String;
use alloc::vec::Vec;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// Orders replicas by the numbers of their releases. The lower one is older, and prevails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Age {
    /// The newest release that may have changed the replica's state.
    pub(super) builder: u64,
    /// The release that it runs.
    pub(super) release: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Builder {
    #[n(0)]
    pod: String,
    #[n(1)]
    release: u64,
}

/// The newest release that has run in each pod since its state was last restored or verified. The pod that was added first is
/// forgotten first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[cbor(transparent)]
#[serde(transparent)]
pub(super) struct Builders(#[n(0)] Vec<Builder>);

impl Builders {
    pub(super) fn age(&self, pod: &str, release: u64) -> Age {
        let known = self.0.iter().find(|builder| builder.pod == pod);
        Age { builder: known.map_or(release, |builder| builder.release.max(release)), release }
    }

    pub(super) fn note_running(&mut self, pod: &str, release: u64) {
        match self.0.iter_mut().find(|builder| builder.pod == pod) {
            Some(known) => known.release = known.release.max(release),
            None => push_bounded(&mut self.0, Builder { pod: pod.into(), release }, MAX_PODS),
        }
    }

    /// The pod's state is equal to one that no release after this one has changed.
    pub(super) fn note_equal(&mut self, pod: &str, release: u64) {
        if let Some(known) = self.0.iter_mut().find(|builder| builder.pod == pod) {
            known.release = known.release.min(release);
        }
    }
}

//! The initial conditions of a run.

use crate::action::RequestedSettings;
use crate::mix::Mix;
use serde::{Deserialize, Serialize};
use synod_log::{ClusterId, Genesis, MemberId};

/// The initial conditions of a run, in the first line of an event file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Setup {
    /// The seed that the run came from.
    pub seed: u64,
    /// The bootstrap members.
    pub bootstrap_members: Vec<u64>,
    /// Number of slots between a configuration entry and its effect.
    pub alpha: u32,
    /// The initial settings.
    #[serde(flatten)]
    pub settings: RequestedSettings,
    /// Number of simulated applications.
    pub clients: usize,
    /// Number of bytes added to every entry.
    #[serde(default)]
    pub padding: usize,
    /// Size of each volume in bytes; `None` if they never fill.
    #[serde(default)]
    pub volume: Option<u64>,
    /// Divisor of the members' byte limits.
    #[serde(default = "one")]
    pub divisor: usize,
    /// Whether the members use the real storage engine, on in-memory files.
    #[serde(default)]
    pub files: bool,
    /// The workloads, if the run has any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mix: Option<Mix>,
}

fn one() -> usize {
    1
}

impl Setup {
    /// Returns the genesis that `Initialize` sends to the bootstrap members.
    pub fn genesis(&self) -> Genesis {
        let mut cluster = [0; 16];
        cluster[..8].copy_from_slice(&self.seed.to_le_bytes());
        let members = self.bootstrap_members.iter().map(|id| (MemberId(*id), format!("m{id}"))).collect();
        let mut genesis = Genesis::new(ClusterId(cluster), members);
        genesis.alpha = self.alpha;
        genesis.settings = self.settings.settings();
        genesis
    }
}

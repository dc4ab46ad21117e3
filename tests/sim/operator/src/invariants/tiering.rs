//! The invariant of a tiered log.

use serde_json::Value;

use super::Invariants;
use crate::api::{CONFIG_MAP, SET};
use crate::world::World;

impl Invariants {
    /// Checks that a member that starts now would find every evicted entry.
    pub(super) fn check_evicted_entries(&mut self, world: &World) {
        let Some(tier) = world.members.backups.tiers.values().find(|tier| tier.evicted > 0) else { return };
        let (Some(map), Some(set)) = (world.server.get(CONFIG_MAP), world.server.get(SET)) else { return };
        let text = map["data"]["backup.json"].as_str().unwrap_or_default();
        let file: Value = serde_json::from_str(text).unwrap_or_default();
        let mut variables =
            set["spec"]["template"]["spec"]["containers"][0]["env"].as_array().into_iter().flatten();
        if tier.is_cut_off_by(&file) || !variables.any(|variable| variable["name"] == "SYNOD_BACKUP_FILE") {
            self.fail(
                "members keep the archive of evicted entries",
                format!("{tier:?}, and the file is {file}"),
            );
        }
    }
}

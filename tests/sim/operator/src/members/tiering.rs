//! Eviction and recall. Only scenarios use it; seeds do not.

use serde_json::Value;
use synod_operator::crd::HistoryStatus;
use synod_operator::model::settings::Tiering;

/// Entries that the members download in a second. The log grows by one.
const RECALL_RATE: u64 = 3;

/// The tiering of one log.
#[derive(Clone, Debug, Default)]
pub struct Tier {
    /// The settings in force.
    pub settings: Tiering,
    /// Number of entries that no disk has.
    pub evicted: u64,
    /// The ranges whose objects are damaged.
    pub damaged_ranges: Vec<String>,
    /// The store that has the evicted entries.
    store: Option<String>,
}

/// The store that a backup file names.
fn store_of(file: &Value) -> Option<String> {
    let location = &file["backup"]["location"];
    Some(format!("{} at {}", location["url"].as_str()?, location["endpoint"]))
}

impl Tier {
    /// Whether members with this backup file cannot read the evicted entries. They reject such a file.
    pub fn is_cut_off_by(&self, file: &Value) -> bool {
        self.evicted > 0 && self.store != store_of(file)
    }

    /// Evicts the entries up to `end`, or recalls for one second.
    pub(super) fn advance(&mut self, file: &Value, end: u64) {
        let Some(store) = store_of(file).filter(|_| !self.is_cut_off_by(file)) else { return };
        self.store = Some(store);
        self.evicted = match self.settings.is_enabled {
            true => self.evicted.max(end),
            false => self.evicted.saturating_sub(RECALL_RATE),
        };
    }

    pub(super) fn status(&self) -> HistoryStatus {
        HistoryStatus {
            tiered: self.settings.is_enabled,
            depends_on_archive: self.evicted > 0,
            remote_bytes: self.evicted.cast_signed(),
            damaged_ranges: self.damaged_ranges.clone(),
            ..HistoryStatus::default()
        }
    }
}

//! For each known copy of the log, how far deleted entries have left it (docs: guides/delete.md, "The status").

use std::time::Duration;
use synod_log::deletion::KnownCopy;
use synod_log::{Index, SystemState};
use synod_proto::v1::CopyStatus;

/// The statuses of the copies, as they are collected.
struct Statuses {
    last_deletion: Index,
    statuses: Vec<CopyStatus>,
}

impl Statuses {
    fn add(
        &mut self,
        kind: &str,
        name: &str,
        clean_through: Index,
        waits_for: &str,
        due_in: Option<Duration>,
    ) {
        let mut status = CopyStatus {
            kind: kind.into(),
            name: name.into(),
            clean_through: clean_through.0,
            ..CopyStatus::default()
        };
        if clean_through < self.last_deletion {
            status.waits_for = waits_for.into();
            status.due_in_ms = due_in.and_then(|span| span.as_millis().try_into().ok());
        }
        self.statuses.push(status);
    }

    fn add_unknown(&mut self, kind: &str, name: &str, clean_through: Index, waits_for: &str) {
        self.add(kind, name, clean_through, waits_for, None);
        if let Some(status) = self.statuses.last_mut() {
            status.unknown = true;
        }
    }

    fn add_unreachable(&mut self, name: &str, copy: &KnownCopy) {
        let kind = match name {
            KnownCopy::CLONED_VOLUMES => "volume",
            _ if copy.is_standby => "standby",
            _ => "archive",
        };
        self.add_unknown(
            kind,
            name,
            copy.clean_through,
            "you to delete it, and run `synod admin erasure forget`",
        );
    }
}

/// The copies of a log. `purge_waits_for` describes what delays the purge of its members' volumes.
pub(crate) fn copies(state: &SystemState, purge_waits_for: &str) -> Vec<CopyStatus> {
    let history = state.history();
    let mut statuses = Statuses { last_deletion: history.deletions.last, statuses: Vec::new() };
    let purge_due = state.purge_status().age.map(|age| history.rules.policy.purge_within.saturating_sub(age));
    for id in state.configurations().latest().members.keys() {
        let cleared = history.progress_of(*id).cleared_through.min(history.deletions.trimmed);
        statuses.add("member", &id.to_string(), cleared, purge_waits_for, purge_due);
    }
    for (id, name) in state.leftover_volumes() {
        let advice = format!(
            "you to destroy the volume of the former member {name}, and run `synod admin erasure forget`"
        );
        statuses.add_unknown("volume", &id.to_string(), Index(0), &advice);
    }
    if state.archive().is_some() {
        add_directory(&mut statuses, state, purge_due.unwrap_or_default());
    } else if let Some(last) = &state.copies().inventory {
        // The backup was removed, so nothing keeps this up to date.
        statuses.add_unreachable(&last.own_archive, &KnownCopy::archive(&last.location));
        last.copies.iter().for_each(|(name, copy)| statuses.add_unreachable(name, copy));
    }
    state.copies().unreachable.iter().for_each(|(name, copy)| statuses.add_unreachable(name, copy));
    statuses.statuses
}

/// Adds the log's own archive, and the copies that its directory shows.
fn add_directory(statuses: &mut Statuses, state: &SystemState, purge_due: Duration) {
    let (copies, archive_purged) = (state.copies(), state.history().deletions.archive_purged);
    let listed_through = copies.inventory.as_ref().map_or(Index(0), |inventory| inventory.through);
    if listed_through < statuses.last_deletion {
        statuses.add_unknown(
            "unlisted",
            "archives and standbys",
            listed_through,
            "the next listing of the backup",
        );
    }
    let Some(inventory) = &copies.inventory else { return };
    let archive_due = inventory.keep.map(|keep| match archive_purged < copies.purged_through {
        true => copies.purged_at.saturating_add(keep).saturating_sub(state.log_time()),
        false => purge_due.saturating_add(keep),
    });
    let own_delay = match inventory.keep {
        Some(_) => "the backup's keep to pass after the purge",
        None => "you to give the backup a keep",
    };
    statuses.add("archive", &inventory.own_archive, archive_purged, own_delay, archive_due);
    for (name, copy) in &inventory.copies {
        if name == KnownCopy::CLONED_VOLUMES {
            statuses.add_unreachable(name, copy);
        } else if copy.is_standby {
            let delay = "it to follow the purge; if it is destroyed, run `synod admin erasure forget`";
            statuses.add("standby", name, copy.clean_through, delay, Some(purge_due));
        } else {
            let delay = "its expiry if it is a former log's; any other log needs an erasure of its own";
            statuses.add("archive", name, copy.clean_through, delay, None);
        }
    }
}

//! The commands for backups, restores and standbys. docs: operate/backup.md.

mod archives;
mod in_place;
mod member;
mod promote;
mod recreate;
mod restore;
mod resume;
mod show;
mod spec;
mod standby;
mod switchover;
mod watch;

pub(super) use archives::Archives;
pub(super) use promote::Promote;
pub(super) use restore::Restore;
pub(super) use resume::Resume;
pub(super) use show::Backup;
pub(super) use switchover::Switchover;

use serde_json::Value;

use super::PluginError;

fn reject<T>(why: String) -> Result<T, PluginError> {
    Err(PluginError::Rejected(why))
}

/// The text of a JSON string; empty for anything else.
fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The elements of a JSON array; none for anything else.
fn elements(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

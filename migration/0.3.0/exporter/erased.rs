//! Leaves out all from which an erased entry can be confirmed, by the rules of today's export (docs: operate/move.md, "Deleted and
//! erased data").

use super::entries::Erasures;
use super::number;
use crate::export_log::Warnings;
use crate::export_log::lines::{EntryLine, Lines};
use anyhow::ensure;
use serde_json::{Map, Value, json};
use std::collections::VecDeque;
use std::io;
use synod_log::value::Checkpoint;
use synod_log::{Index, SystemState};

/// Holds back the entries of an append with a key until it is known whether one of them is erased, because the key's digest
/// covers them all.
pub(super) struct Appends {
    last_erasure: u64,
    /// Each line, and whether it still has its content.
    held: VecDeque<(EntryLine, bool)>,
}

impl Appends {
    pub(super) fn new(state: &SystemState) -> Appends {
        Appends { last_erasure: state.history().removals.last_erasure.0, held: VecDeque::new() }
    }

    pub(super) fn push(&mut self, line: EntryLine, has_content: bool, lines: &mut Lines) -> io::Result<()> {
        let index = line.index.unwrap_or_default();
        self.held.push_back((line, has_content));
        self.write_through(index, lines)
    }

    /// Writes the appends that end at this index or before it.
    pub(super) fn write_through(&mut self, through: u64, lines: &mut Lines) -> io::Result<()> {
        while let Some((mut line, has_content)) = self.held.pop_front() {
            let first = line.index.unwrap_or_default();
            if let Some(key) = line.internal.get_mut("key").filter(|_| first < self.last_erasure) {
                let last = first + number(&key["entries"]) - 1;
                if last > through {
                    self.held.push_front((line, has_content));
                    break;
                }
                let whole =
                    self.held.iter().filter(|(other, is_whole)| *is_whole && other.index <= Some(last));
                if (whole.count() as u64) < last - first {
                    key["digest"] = json!(format!("{:032x}", 0));
                }
            }
            lines.entry(&line)?;
        }
        Ok(())
    }
}

/// The sessions, each with only the outcomes from its first append after the last erasure on.
pub(super) fn sessions(state: &SystemState) -> Value {
    let (mut sessions, last_erasure) = (json!(state.sessions()), state.history().removals.last_erasure.0);
    if last_erasure == 0 {
        return sessions;
    }
    for session in sessions["open"].as_object_mut().into_iter().flat_map(Map::values_mut) {
        let Some(commands) = session["commands"].as_array_mut() else { continue };
        let is_earlier = |command: &&Value| number(&command["outcome"]["appended"]["first"]) <= last_erasure;
        commands.drain(..commands.iter().take_while(is_earlier).count());
    }
    sessions
}

/// Those checkpoints of one name that cannot have erased data. Without the newest, an application could not continue.
pub(super) fn clean_checkpoints<'a>(
    state: &SystemState,
    erasures: &Erasures,
    name: &str,
    listed: &'a [Checkpoint],
    warnings: &mut Warnings,
) -> anyhow::Result<&'a [Checkpoint]> {
    // Version 0.2.0 has not recorded which deletions were erasures, but the tombstones tell that until they are purged.
    let purged = state.history().removals.last_erasure.min(state.history().manifest.purged_through);
    let erasure = erasures.iter().map(|(_, index)| *index).fold(purged, Index::max);
    let (earlier, clean) = listed.split_at(listed.partition_point(|checkpoint| checkpoint.index < erasure));
    ensure!(
        earlier.is_empty() || !clean.is_empty(),
        "the newest checkpoint of {name:?} may have data that was erased up to index {erasure}, and an export never has erased data: \
         start the old log, save a new checkpoint or delete this one, and migrate again"
    );
    for Checkpoint { index, .. } in earlier {
        warnings.push(format!(
            "the older checkpoint of {name:?} at index {index} may have erased data, and is not kept"
        ));
    }
    Ok(clean)
}

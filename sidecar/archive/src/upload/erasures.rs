//! Writes the erasure ledger as slots are uploaded.

use super::{Source, Uploader};
use crate::error::{Error, Result};
use crate::ledger::{Ledger, Salt, erasures_in};
use crate::objects::names::Name;
use crate::objects::records::{LogView, Slots};
use bytes::Bytes;
use synod_log::value::{SystemEntryKind, Value};
use synod_log::{Index, Slot};

/// Whether a value requests an erasure. Only a replay tells whether that was appended or rejected.
fn requests_erasure(value: &Bytes) -> bool {
    let Ok(Value::Batch { commands, .. }) = Value::decode(value.clone()) else { return false };
    let appends = commands.iter().filter_map(|command| command.operation.as_append());
    appends
        .flat_map(|append| &append.entries)
        .any(|entry| entry.system_kind() == Some(SystemEntryKind::Erase))
}

impl Uploader {
    /// Adds the erasures in `slots`, which begin with `first`, to the ledger. This precedes their upload, so that an archived
    /// tombstone always has its record.
    pub(super) async fn record_erasures(
        &mut self,
        first: Slot,
        slots: &Slots,
        view: &LogView,
        source: &impl Source,
    ) -> Result<()> {
        inject!(LedgerNotWritten, return Ok(()));
        // Most uploads have no erasure, and are spared the replay.
        let index_before =
            self.catalog.slots().rfind(|name| name.last < first).map_or(Index(0), |name| name.index);
        if view.last_deletion <= index_before || !slots.values.iter().any(requests_erasure) {
            return Ok(());
        }
        self.replay_to(first.previous(), view, source).await?;
        let mut state = self.replay.take().ok_or_else(|| Error::local("the replay has no state"))?;
        let mut ledger = Ledger::default();
        for value in &slots.values {
            let effect = state.apply(state.applied().next(), value).map_err(Error::local)?;
            for (index, tag) in erasures_in(&effect) {
                ledger.add(&Salt::new(&state), &state, index, tag);
            }
        }
        self.replay = Some(state);
        if !ledger.records.is_empty() {
            let (name, object) = ledger.put(&self.archive, slots.end.prefix(), false).await?;
            self.record(name, object);
        }
        Ok(())
    }

    /// Whether the last listing has shown the ledger with which a restored log began.
    pub fn has_inherited_ledger(&self) -> bool {
        self.listing.catalog.contains(Name::InheritedLedger)
    }

    /// Uploads [`Completion::ledger`](crate::Completion::ledger).
    pub async fn put_inherited_ledger(&mut self, encoded: Bytes) -> Result<()> {
        let object = self.archive.put(Name::InheritedLedger, encoded).await?;
        self.record(Name::InheritedLedger, object);
        Ok(())
    }
}

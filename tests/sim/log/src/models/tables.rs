//! A table as its user sees it: a map from keys to versioned values. In the log, a row is a stream with `keepLast: 1`.

use super::transition::{Intent, Transition};
use crate::coverage::{Case, Coverage};
use crate::files::LogView;
use crate::violation::{Violation, ensure};
use bytes::Bytes;
use std::collections::BTreeMap;
use synod_log::{ApplyError, Index};

/// The category of the table's streams.
pub(crate) const CATEGORY: &str = "row";

/// Reads the version and the value of a row.
pub(crate) fn get(log: &LogView<'_>, key: &str) -> Option<(Index, Bytes)> {
    let (version, entry) = log.last_of_stream(key)?;
    (!entry.is_tombstone()).then_some((version, entry.payload))
}

#[derive(Debug, Default)]
pub(crate) struct TableModel {
    /// Every write of each key, oldest first. A deletion has no value.
    writes: BTreeMap<String, Vec<(Index, Option<Bytes>)>>,
}

impl TableModel {
    /// The row when the log ended at `tail`.
    fn row(&self, key: &str, tail: Index) -> Option<(Index, Bytes)> {
        let (version, value) = self.writes.get(key)?.iter().rfind(|(version, _)| *version <= tail)?;
        Some((*version, value.clone()?))
    }

    pub(super) fn check(
        &mut self,
        step: &Transition<'_>,
        intent: &Intent,
        coverage: &mut Coverage,
    ) -> Result<(), Violation> {
        if let Some(((item, condition), (_, result))) = intent.conditions.first().zip(step.outcome())
            && let Some(key) = item.tags.iter().find(|tag| tag.starts_with(CATEGORY))
        {
            let version = self.row(key, step.before.last_index()).map_or(Index(0), |(version, _)| version);
            let is_right = match result {
                Ok(_) => condition.after == version,
                Err(ApplyError::ConditionFailed { .. }) => condition.after != version,
                Err(error) => matches!(error, ApplyError::Recheck | ApplyError::Demoted(_)),
            };
            ensure!(
                is_right,
                "a row changes only at its version",
                "{key} at {version:?}, {condition:?}: {result:?}"
            );
            coverage.count_case_if(result.is_ok(), Case::RowSwapped);
        }
        for (index, entry) in step.appended() {
            if let Some(key) = entry.tags().find(|tag| tag.starts_with(CATEGORY)) {
                let value = (!entry.is_tombstone()).then(|| entry.payload.clone());
                self.writes.entry(key.into()).or_default().push((index, value));
            }
        }
        if step.changes_manifest() { self.check_rows(step.log, step.after.last_index()) } else { Ok(()) }
    }

    /// Reads every row from a log that ends at `tail`.
    pub(crate) fn check_rows(&self, log: &LogView<'_>, tail: Index) -> Result<(), Violation> {
        for key in self.writes.keys() {
            let (found, expected) = (get(log, key), self.row(key, tail));
            ensure!(found == expected, "a row has its last value", "{key} is {found:?}, not {expected:?}");
        }
        Ok(())
    }
}

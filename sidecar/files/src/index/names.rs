//! The streams and types of the indexed entries, for listings.

use crate::history::{LastEntry, NameKind};
use crate::index::part::{Memtable, Part, Source};
use crate::index::tree::Index;
use crate::index::types::Error;
use crate::search::Span;
use synod_log::Time;

/// Names of a memtable that are visited under one lock, so that a listing does not hold up the indexer.
const NAMES_PER_LOCK: usize = 1_024;

/// The names of one part of the index. Its file is not deleted while it exists.
#[derive(Debug)]
pub struct NamePart {
    index: Index,
    part: Part,
}

impl Index {
    /// The first part with entries after `after`. It may begin later: a listing reads a hole from the log.
    pub fn names_after(&self, after: u64) -> Option<NamePart> {
        let version = self.version();
        let part = version.parts.iter().find(|part| part.span.last > after)?;
        Some(NamePart { index: self.clone(), part: part.clone() })
    }
}

impl NamePart {
    /// The entries that the part covers. A memtable may have grown beyond them by now.
    pub fn span(&self) -> Span {
        self.part.span
    }

    /// Passes each name from `from` on to `visit`, in any order, with its last entry but without that entry's
    /// [time](NamePart::time). `visit` returns false if it needs no greater name. Blocks.
    ///
    /// # Errors
    /// As for [`View::search`](crate::index::View::search).
    pub fn visit(
        &self,
        kind: NameKind,
        from: &str,
        visit: &mut dyn FnMut(&str, LastEntry) -> bool,
    ) -> Result<(), Error> {
        match &self.part.source {
            Source::Memory { table, .. } => visit_memtable(table, kind, from, visit),
            Source::Disk { run, .. } => {
                for record in run.tables.names(&run.blocks, kind, from) {
                    let record = record.map_err(|error| self.index.record_error(error.into()))?;
                    if !visit(&record.tag, LastEntry::without_time(record.last, record.tombstone)) {
                        break;
                    }
                }
            }
        }
        Ok(())
    }

    /// The time of an entry that [`NamePart::visit`] has passed. Blocks.
    ///
    /// # Errors
    /// As for [`View::search`](crate::index::View::search).
    pub fn time(&self, index: synod_log::Index) -> Result<Option<Time>, Error> {
        let record = match &self.part.source {
            Source::Memory { table, .. } => table.read().time_from(index),
            Source::Disk { run, .. } => {
                let found = run.tables.time_from(&run.blocks, index);
                found.map_err(|error| self.index.record_error(error.into()))?
            }
        };
        Ok(record.and_then(|record| record.time))
    }
}

fn visit_memtable(
    table: &Memtable,
    kind: NameKind,
    from: &str,
    visit: &mut dyn FnMut(&str, LastEntry) -> bool,
) {
    // Names keep their positions while the memtable grows.
    let count = table.read().dictionary(kind).len();
    let mut end: Option<String> = None;
    for start in (0..count).step_by(NAMES_PER_LOCK) {
        let table = table.read();
        for position in start..count.min(start + NAMES_PER_LOCK) {
            let (name, last) = table.dictionary(kind).get(position);
            let is_wanted = name >= from && end.as_deref().is_none_or(|end| name < end);
            if is_wanted && !visit(name, last) {
                end = Some(name.to_owned());
            }
        }
    }
}

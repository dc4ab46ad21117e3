//! Two releases of a projection that share a position, and take turns with its lock. The new one has a further type.

use super::checks::query_of;
use crate::files::LogView;
use crate::models::removal::{Record, RemovalModel};
use crate::violation::{Violation, ensure};
use synod_log::Index;
use synod_log::reads::{Coverage, Source};

#[derive(Debug)]
pub(super) struct Releases {
    /// The type that both releases have, and the one that the new release adds.
    types: [String; 2],
    coverage: Coverage,
    cursor: Index,
    /// The entries of the added type that the old release has passed.
    skipped: Vec<Index>,
}

impl Releases {
    /// `None` unless the entries have two different types.
    pub(super) fn new(one: &Record, other: &Record) -> Option<Releases> {
        let types = [one, other].map(|record| record.event_type().to_owned());
        let is_usable =
            types[0] != types[1] && !types.contains(&String::new()) && !other.original.is_system();
        is_usable.then(|| Releases {
            types,
            coverage: Coverage::default(),
            cursor: Index(0),
            skipped: Vec::new(),
        })
    }

    /// One release takes the lock, and reads up to `limit` indexes. Returns false if it has to rebuild the read model.
    pub(super) fn advance(
        &mut self,
        log: &LogView<'_>,
        model: &RemovalModel,
        limit: usize,
        is_new: bool,
    ) -> Result<bool, Violation> {
        let query = query_of(Vec::new(), self.types[..=usize::from(is_new)].to_vec());
        let is_added = |record: &&Record| record.event_type() == self.types[1];
        let Ok(gap) = self.coverage.find_gap(log, &query, self.cursor);
        if gap.is_some() {
            // It must learn of the removals of entries that it has, and not every removal shows whose entries it concerns.
            let may_miss_removal = !self.coverage.former.is_empty()
                && model.after(Index(0)).iter().any(|record| record.original.is_tombstone());
            let has_lost_any = model.has_anonymous_gaps
                || model
                    .after(Index(0))
                    .iter()
                    .filter(is_added)
                    .any(|record| record.stored.as_ref() != Some(&record.original));
            let has_reason = is_new && (!self.skipped.is_empty() || may_miss_removal || has_lost_any);
            ensure!(has_reason, "only a skipped entry makes a release rebuild its projection", "{self:?}");
            return Ok(false);
        }
        // Nobody knows the types of the entries that were lost or trimmed unread, and no rebuild could get them.
        let unknown_through = log.history().manifest.last_expired_by_default;
        let missed = self.skipped.iter().find(|index| is_new && **index > unknown_through);
        ensure!(
            missed.is_none(),
            "a projection gets every entry of an added type",
            "{self:?} misses {missed:?}"
        );

        self.coverage = self.coverage.continued_with(&query, self.cursor);
        let unread = model.after(self.cursor);
        let passed = &unread[..limit.min(unread.len())];
        if !is_new {
            let skipped =
                Vec::from_iter(passed.iter().filter(is_added).filter(|record| record.stored.is_some()));
            self.skipped.extend(skipped.iter().map(|record| record.index));
        }
        self.cursor = passed.last().map_or(self.cursor, |record| record.index);
        Ok(true)
    }
}

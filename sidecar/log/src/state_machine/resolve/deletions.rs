//! The leader's search for what deletions imply: the jobs to cancel, and the streams that an erasure has redacted.

use super::with_markers;
use crate::features::queues::{JobAction, QueueProgress, Withdrawal};
use crate::life_cycle::deletion::{DeletionCursor, FollowUp};
use crate::model::entry::{Entry, SystemEntryKind};
use crate::model::jobs::Match;
use crate::model::limits;
use crate::model::query::TermQuery;
use crate::model::range::Range;
use crate::model::terms::{TermHash, erased_digests};
use crate::reads::{Source, StreamIndex, first_matches, page_of_matches};
use crate::state_machine::SystemState;
use crate::state_machine::command::Operation;
use crate::types::Index;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

/// The deletions that await their follow-up.
#[derive(Clone, Debug)]
pub struct DeletionScan {
    from: DeletionCursor,
    last_deletion: Index,
    /// No queue has an unfinished job up to this index.
    finished_through: Index,
    /// The queues by name. A member narrows them to their grants.
    pub queues: Vec<(String, QueueProgress)>,
}

/// What a search has found.
#[derive(Debug)]
pub struct DeletionPage {
    from: DeletionCursor,
    to: DeletionCursor,
    checked: Index,
    /// The number of tombstones and entries that the search may still examine.
    budget: usize,
    redacted: Vec<Index>,
    /// The redacted entries of each stream, and the last of their erasures.
    redacted_streams: BTreeMap<String, (Vec<(Index, TermHash)>, Index)>,
    /// The entries that are gone. A queue may have records for them that its grant no longer matches.
    gone: BTreeSet<Index>,
    /// For each queue of the scan, its jobs to cancel. One that a marker has withdrawn already is `None`.
    jobs: Vec<BTreeMap<Index, Option<Match>>>,
}

impl DeletionScan {
    /// The search that is due in this state, if there is one.
    pub fn new(state: &SystemState) -> Option<DeletionScan> {
        if !state.has_unfollowed_deletions() || state.is_demoted() {
            return None;
        }
        let queues = state.queues().all();
        let finished = queues.values().map(|queue| state.oldest_pending(queue).min(queue.trim_limit()));
        Some(DeletionScan {
            from: state.history().removals.followed,
            last_deletion: state.history().deletions.last,
            finished_through: finished.fold(state.last_index(), Index::min),
            queues: queues
                .iter()
                .map(|(name, queue)| (name.clone(), QueueProgress::new(queue, state)))
                .collect(),
        })
    }

    /// Examines up to `limit` entries. The source is at least as new as the scan's state.
    ///
    /// # Errors
    /// The first error of the source, unless the search has advanced before it.
    pub fn run<S: Source>(&self, source: &S, limit: usize) -> Result<DeletionPage, S::Error> {
        let mut page = DeletionPage {
            from: self.from,
            to: self.from,
            checked: source.through(),
            budget: limit.min(limits::JOBS_PER_REQUEST),
            redacted: Vec::new(),
            redacted_streams: BTreeMap::new(),
            gone: BTreeSet::new(),
            jobs: alloc::vec![BTreeMap::new(); self.queues.len()],
        };
        match self.fill(source, &mut page) {
            Err(error) if page.to == page.from => Err(error),
            _ => Ok(page),
        }
    }

    fn fill<S: Source>(&self, source: &S, page: &mut DeletionPage) -> Result<(), S::Error> {
        let range = Range { after: self.from.through, through: self.last_deletion };
        let (tombstones, through) =
            page_of_matches(source, &TermQuery::of(TermHash::TOMBSTONE), range, page.budget)?;
        for index in tombstones {
            page.to = page.to.max(DeletionCursor { through: index.previous(), entry: Index(0) });
            let is_deletion = |entry: &Entry| entry.system_kind().is_some_and(SystemEntryKind::is_deletion);
            let Some(tombstone) = source.tombstone(index)?.filter(is_deletion) else { continue };
            for entry in self.entries_of(source, index, &tombstone, page)? {
                if page.budget == 0 {
                    return Ok(());
                }
                self.examine(source, index, entry, page)?;
                page.to.entry = entry;
            }
        }
        page.to = DeletionCursor { through, entry: Index(0) };
        Ok(())
    }

    /// The next entries that the deletion at `index` may concern: one more than the page has room for, if there are so many.
    fn entries_of<S: Source>(
        &self,
        source: &S,
        index: Index,
        tombstone: &Entry,
        page: &DeletionPage,
    ) -> Result<Vec<Index>, S::Error> {
        let stream = StreamIndex { source, tag: tombstone.tags().next().unwrap_or_default() };
        let mut range = Range { after: page.to.entry, through: index.previous() };
        let mut terms = Vec::from([stream.term()]);
        if tombstone.system_kind() == Some(SystemEntryKind::Erase) {
            terms.extend(erased_digests(stream.tag).map(|digest| source.hasher().former_tag(&digest)));
            inject!(MarkersMissPurgedTags, terms.truncate(1));
        } else {
            range.after = range.after.max(self.finished_through);
        }
        // A record that is put and deleted again and again must not be read from its first value each time.
        if let Some(previous) = stream.last_tombstone(range)?
            && source
                .tombstone(previous)?
                .is_some_and(|earlier| earlier.system_kind() == tombstone.system_kind())
        {
            range.after = previous;
        }
        first_matches(source, &TermQuery::any_of(terms), range, page.budget + 1)
    }

    /// Adds what the deletion at `tombstone` does to the entry at `index`.
    fn examine<S: Source>(
        &self,
        source: &S,
        tombstone: Index,
        index: Index,
        page: &mut DeletionPage,
    ) -> Result<(), S::Error> {
        page.budget -= 1;
        let Some(stored) = source.entry(index)? else { return Ok(()) };
        let view_at = |through| source.view_at(index, stored.clone(), through);
        let Some(before) = view_at(tombstone.previous()) else { return Ok(()) };
        let after = view_at(tombstone);
        for ((_, queue), jobs) in self.queues.iter().zip(&mut page.jobs) {
            let Some(scanned) =
                view_at(queue.deletions_through).filter(|_| queue.deletions_through < tombstone)
            else {
                continue;
            };
            if queue.filter.is_cancelled_by(index, &scanned, after.as_ref(), queue.hasher) {
                let is_withdrawn = queue.markers.is_withdrawn(source, index)?;
                jobs.insert(index, queue.job(index, &scanned).filter(|_| !is_withdrawn));
            }
        }
        let Some(after) = after else {
            page.gone.insert(index);
            return Ok(());
        };
        if after.system_kind() != before.system_kind() {
            page.redacted.push(index);
            inject!(ErasureWithoutMarkers, return Ok(()));
            // A stream that was deleted since has its own tombstone.
            let remaining = source.view(index, after).unwrap_or_default();
            for tag in remaining.tags() {
                let (entries, erasure) = page.redacted_streams.entry(tag.into()).or_default();
                entries.push((index, source.hasher().event_type(remaining.type_bytes())));
                *erasure = tombstone;
            }
            page.budget = page.budget.saturating_sub(remaining.tags().count());
        }
        Ok(())
    }
}

impl DeletionPage {
    /// The cancellations that must all succeed before [`DeletionPage::into_step`] is proposed. Repeating one has no effect. `state`
    /// is at least as new as that of `scan`.
    pub fn cancellations(&self, scan: &DeletionScan, state: &SystemState) -> Vec<Operation> {
        let mut operations = Vec::new();
        inject!(DeletionKeepsJobs, return operations);
        for ((name, progress), jobs) in scan.queues.iter().zip(&self.jobs) {
            let Some(queue) = state.queues().all().get(name).filter(|queue| queue.id == progress.id) else {
                continue;
            };
            let pending =
                Vec::from_iter(jobs.values().flatten().filter(|job| queue.is_pending(job)).copied());
            let has_record = |index: &&Index| queue.is_affected(JobAction::Cancel, **index);
            let mut indexes = BTreeSet::from_iter(jobs.keys().chain(&self.gone).filter(has_record).copied());
            indexes.extend(pending.iter().map(|job| job.index));
            if !indexes.is_empty() {
                let withdrawal =
                    Withdrawal::new(name.clone(), JobAction::Cancel, indexes.into_iter().collect());
                operations.push(
                    Withdrawal {
                        id: queue.id,
                        last_seek: queue.last_seek,
                        checked: progress.end.index,
                        pending,
                        ..withdrawal
                    }
                    .into(),
                );
            }
        }
        operations
    }

    /// The operation that advances the cursor, with the redaction markers.
    pub fn into_step(self) -> Operation {
        let DeletionPage { from, to, checked, redacted, .. } = self;
        let markers = self
            .redacted_streams
            .iter()
            .map(|(tag, (entries, erasure))| Entry::redaction_marker(tag, *erasure, entries))
            .collect();
        with_markers(FollowUp::Deletions { from, to, redacted, checked }, markers)
    }
}

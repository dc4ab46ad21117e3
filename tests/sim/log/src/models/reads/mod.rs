//! Readers of the reference replica: loads, snapshots, projections and watches. They use the real decisions of a member's read path,
//! and most of them are slow, so that entries expire and files change between two of their requests.

mod checks;
mod loads;
mod projections;
mod releases;
mod watches;

pub(super) use checks::{load, missing_through, query_of};

use super::removal::{Record, RemovalModel};
use super::transition::Transition;
use crate::coverage::{Case, Coverage};
use crate::random::Random;
use crate::violation::Violation;
use checks::check_load;
use loads::{PagedLoad, Snapshot};
use projections::Projection;
use releases::Releases;
use synod_log::Index;
use watches::Watch;

/// For each reader of a kind: in how many of a thousand transitions it makes a request.
const RATES: [u64; 8] = [2, 4, 4, 8, 15, 30, 60, 200];

#[derive(Debug, Default)]
pub(super) struct ReadModel {
    transitions: u64,
    loads: [Option<PagedLoad>; RATES.len()],
    snapshots: [Option<Snapshot>; RATES.len()],
    projections: [Option<Projection>; RATES.len()],
    watches: [Option<Watch>; RATES.len()],
    releases: [Option<Releases>; RATES.len()],
}

impl ReadModel {
    pub(super) fn check(
        &mut self,
        step: &Transition<'_>,
        model: &RemovalModel,
        coverage: &mut Coverage,
    ) -> Result<(), Violation> {
        self.transitions += 1;
        let random = &mut Random::new(self.transitions << 20 ^ step.after.last_index().0);
        if matches!(step.history_operation(), Some(synod_log::value::HistoryOperation::AcceptLoss(_))) {
            // The administrator has spoken for the readers that are behind.
            (self.loads, self.snapshots, self.projections, self.watches) = Default::default();
        }
        // The names in one entry make queries that have matches.
        let Some(sample) =
            random.pick(model.after(Index(0))).filter(|record| record.original.system_kind().is_none())
        else {
            return Ok(());
        };
        let (tags, types) =
            (Vec::from_iter(sample.original.tags().map(String::from)), vec![sample.event_type().to_owned()]);
        if step.changes_manifest() || step.before.history().rules != step.after.history().rules {
            for tag in model.streams.names() {
                check_load(step.log, model, &query_of(vec![tag], Vec::new()))?;
            }
        }
        let Some(tag) = random.pick(&tags).cloned() else { return Ok(()) };
        let category = format!("{}:*", tag.split_once(':').unwrap_or_default().0);
        let name = if random.chance(700) { tag.clone() } else { category };
        if random.chance(300) {
            let query = if random.chance(600) {
                query_of(tags, Vec::new())
            } else {
                query_of(vec![name.clone()], types.clone())
            };
            check_load(step.log, model, &query)?;
        }
        for (number, rate) in RATES.into_iter().enumerate() {
            if !random.chance(rate) {
                continue;
            }
            let limit = random.one_of(&[1, 3, 10, usize::MAX, usize::MAX]);
            let new = || PagedLoad::new(step.log, model, name.clone());
            if !self.loads[number].get_or_insert_with(new).advance(step.log, model, limit.min(5))? {
                self.loads[number] = None;
            }
            if !self.snapshots[number]
                .get_or_insert_with(|| Snapshot::new(tag.clone()))
                .advance(step.log, model)?
            {
                coverage.count_case(Case::SnapshotReset);
                self.snapshots[number] = None;
            }
            let query = if random.chance(800) {
                query_of(vec![name.clone()], Vec::new())
            } else {
                query_of(Vec::new(), types.clone())
            };
            let new = Projection::new(step.log, query, random.chance(400));
            if !self.projections[number].get_or_insert(new).advance(step.log, model, limit)? {
                coverage.count_case(Case::ProjectionReset);
                self.projections[number] = None;
            }
        }
        self.check_copies(step, model, sample, &tag, random)
    }

    /// Advances the watches, and the projections of two releases.
    fn check_copies(
        &mut self,
        step: &Transition<'_>,
        model: &RemovalModel,
        sample: &Record,
        tag: &str,
        random: &mut Random,
    ) -> Result<(), Violation> {
        for ((watch, releases), rate) in self.watches.iter_mut().zip(&mut self.releases).zip(RATES) {
            if !random.chance(rate) {
                continue;
            }
            let limit = random.one_of(&[1, 3, 10, 30, usize::MAX]);
            let open = watch.get_or_insert_with(|| Watch::new(step.log, model, tag));
            if !open.advance(step.log, model, limit, random.chance(300))? {
                *watch = None;
            }
            if releases.is_none() {
                *releases = random.pick(model.after(Index(0))).and_then(|other| Releases::new(sample, other));
            }
            if let Some(running) = releases
                && !running.advance(step.log, model, limit, random.chance(500))?
            {
                *releases = None;
            }
        }
        Ok(())
    }
}

//! The features that need entries, as the life cycle sees them. A feature that is to hold back retention is added here.

use crate::features::checkpoints::Checkpoints;
use crate::features::consumers::Consumers;
use crate::features::keys::IndexedKeys;
use crate::features::queues::{Queue, Queues};
use crate::life_cycle::{Holds, JobHolder, ReaderHold};
use crate::model::grants::Owner;
use crate::model::jobs::{Backlog, Cursor, JobFilter};
use crate::model::range::Range;
use crate::model::terms::TermHash;
use crate::types::Index;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

/// Borrows the features that hold entries.
pub(crate) struct FeatureHolds<'a> {
    pub(super) consumers: &'a Consumers,
    pub(super) checkpoints: &'a Checkpoints,
    pub(super) queues: &'a Queues,
    pub(super) keys: &'a IndexedKeys,
    pub(super) log_time: Duration,
    pub(super) deduplication_window: Duration,
}

impl Holds for FeatureHolds<'_> {
    type Queue = Queue;

    fn consumers(&self) -> impl Iterator<Item = ReaderHold<'_>> {
        self.consumers.holds().map(|(name, owner, position)| ReaderHold { name, owner, position })
    }

    fn checkpoints(&self) -> impl Iterator<Item = ReaderHold<'_>> {
        self.checkpoints.holds().map(|(name, owner, position)| ReaderHold { name, owner, position })
    }

    fn queues(&self) -> impl Iterator<Item = &Queue> {
        self.queues.all().values()
    }

    fn keys(&self) -> Option<Index> {
        self.keys.trim_limit(self.log_time, self.deduplication_window)
    }
}

impl JobHolder for Queue {
    fn id(&self) -> u64 {
        self.id
    }

    fn generation(&self) -> u64 {
        Queue::generation(self)
    }

    fn owner(&self) -> &Owner {
        &self.owner
    }

    fn filter(&self) -> &Arc<JobFilter> {
        &self.filter
    }

    fn scanned(&self) -> Cursor {
        self.scanned
    }

    fn backlogs(&self) -> &BTreeMap<TermHash, Backlog> {
        self.jobs.backlogs()
    }

    fn min_cursor(&self) -> Cursor {
        Queue::min_cursor(self)
    }

    fn records_in(&self, range: Range) -> Vec<Index> {
        Queue::records_in(self, range)
    }

    fn finished_through(&self) -> Index {
        Queue::finished_through(self)
    }

    fn trim_limit(&self) -> Index {
        Queue::trim_limit(self)
    }

    fn is_intact(&self, min_reader_position: Index) -> bool {
        self.check_retained(min_reader_position).is_ok()
    }
}

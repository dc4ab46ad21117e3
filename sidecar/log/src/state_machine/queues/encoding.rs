//! The encoding of a queue. The indexes of its jobs are not stored, but derived again.

use super::config::QueueConfig;
use super::exceptions::Outcomes;
use super::job::Job;
use super::queue::Queue;
use crate::codec::{DecodeError, Reader, Writer};
use crate::history::stored::{Stored, read_extended, stored, write_extended};
use crate::jobs::Backlog;
use crate::limits;
use crate::owner::{read_owner, write_owner};
use crate::query::TermHash;
use crate::types::Index;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// The fields that version 0.2 did not have.
#[derive(PartialEq)]
struct Extension {
    share_percent: u32,
    last_seek: u64,
    scan_epoch: u64,
    turn: u64,
    last_refilled: TermHash,
    outcomes: Outcomes,
    unreported_deaths: Vec<Index>,
}
stored!(Extension: share_percent, last_seek, scan_epoch, turn, last_refilled, outcomes, unreported_deaths);

impl Queue {
    fn extension(&self) -> Extension {
        Extension {
            share_percent: self.share_percent.into(),
            last_seek: self.last_seek,
            scan_epoch: self.scan_epoch,
            turn: self.turn,
            last_refilled: self.last_refilled,
            outcomes: self.outcomes.clone(),
            unreported_deaths: self.unreported_deaths.iter().copied().collect(),
        }
    }

    fn extend(&mut self, extension: Extension) {
        self.share_percent = extension.share_percent.min(100) as u8;
        self.last_seek = extension.last_seek;
        self.scan_epoch = extension.scan_epoch;
        self.turn = extension.turn;
        self.last_refilled = extension.last_refilled;
        self.outcomes = extension.outcomes;
        self.unreported_deaths = extension.unreported_deaths.into_iter().collect();
    }

    pub(super) fn write(&self, w: &mut Writer) {
        w.u64(self.id);
        write_owner(&self.owner, w);
        self.config.write(w);
        self.revision.write(w);
        self.filter.write(w);
        write_extended(self.is_paused, &Some(self.extension()), w);
        self.throttle.write(w);
        self.scanned.write(w);
        self.last_marker.write(w);
        self.expedited.write(w);
        w.u64(self.cancelled);
        w.u64(self.acknowledged);
        self.overrun.write(w);
        self.jobs.backlogs().write(w);
        for rows in [self.jobs.rows(), &self.dead_letters] {
            w.list(rows, |w, (index, job)| {
                index.write(w);
                job.write(w);
            });
        }
    }

    pub(super) fn read(r: &mut Reader) -> Result<Queue, DecodeError> {
        let (id, owner, config) = (r.u64()?, read_owner(r)?, QueueConfig::read(r)?);
        let (revision, filter) = (Stored::read(r)?, Stored::read(r)?);
        let (is_paused, extension) = read_extended::<Option<Extension>>(r)?;
        let mut queue = Queue {
            revision,
            filter,
            is_paused,
            throttle: Stored::read(r)?,
            scanned: Stored::read(r)?,
            last_marker: Stored::read(r)?,
            expedited: Stored::read(r)?,
            cancelled: r.position("cancelled jobs")?,
            acknowledged: r.position("acknowledged jobs")?,
            overrun: Stored::read(r)?,
            ..Queue::new(id, owner, config, Index(0))
        };
        if let Some(extension) = extension {
            queue.extend(extension);
        }
        for (group, backlog) in BTreeMap::<TermHash, Backlog>::read(r)? {
            queue.jobs.set_backlog(group, backlog);
        }
        for is_dead in [false, true] {
            for _ in 0..r.length("jobs", 2 * limits::QUEUE_ROWS, 6)? {
                let (index, job) = (Index::read(r)?, Job::read(r)?);
                if index == Index(0) || queue.row(index).is_some() {
                    return Err(DecodeError::OutOfOrder);
                }
                if is_dead { queue.insert_dead_letter(index, job) } else { queue.jobs.insert(index, job) }
            }
        }
        Ok(queue)
    }
}

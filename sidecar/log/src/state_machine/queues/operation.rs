//! The operations on queues, their replies and their encodings.

use super::config::{LEASE_RULE, QueueConfig, require};
use crate::codec::{DecodeError, Reader, Writer};
use crate::query::TermHash;
use crate::settings::nanos;
use crate::state_machine::outcome::{CommandError, Receipt};
use crate::types::Index;
use crate::{limits, names};
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

const CREATE: u8 = 56;
const DELETE: u8 = 57;
const CLAIM: u8 = 58;
const SETTLE: u8 = 59;
const REQUEUE: u8 = 60;
const DISCARD: u8 = 61;

/// An entry that matches a queue's query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Match {
    /// Its index.
    pub index: Index,
    /// See [`QueueConfig::group`].
    pub group: Option<TermHash>,
    /// Its size in bytes, which bounds the response to a claim.
    pub bytes: u32,
}

/// All matches after `after` up to `through`, as a member found them. Apply cannot read entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scan {
    /// The [`id`](super::Queue::id) of the queue whose query was used.
    pub queue: u64,
    /// The start of the range, exclusive.
    pub after: Index,
    /// The end of the range, inclusive.
    pub through: Index,
    /// Ascending; at most [`limits::SCAN_MATCHES`].
    pub matches: Vec<Match>,
}

/// What a worker reports of its jobs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Settlement {
    /// They are done.
    Ack,
    /// The attempts failed.
    Retry {
        /// At most [`limits::QUEUE_DELAY`]; `None` for the queue's backoff.
        delay: Option<Duration>,
        /// At most [`limits::JOB_ERROR_BYTES`].
        error: String,
    },
    /// The worker needs this much more time; `None` for the queue's lease.
    Extend(Option<Duration>),
    /// They cannot succeed, for this reason of at most [`limits::JOB_ERROR_BYTES`].
    DeadLetter(String),
    /// The worker gives the job back, and its attempt does not count.
    Release,
}

/// Jobs that an append completes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acknowledgement {
    /// The queue's name.
    pub queue: String,
    /// 1 to [`limits::JOBS_PER_REQUEST`] receipts.
    pub receipts: Vec<Receipt>,
}

/// An operation on the queue with this name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueOperation {
    /// The name, 1 to [`limits::NAME_BYTES`] bytes.
    pub name: String,
    /// What to do.
    pub action: QueueAction,
}

/// What a [`QueueOperation`] does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueueAction {
    /// Creates the queue, or updates its configuration.
    Create {
        /// Its configuration.
        config: QueueConfig,
        /// Its jobs come after this index; `None` for the trim point.
        after: Option<Index>,
    },
    /// Deletes the queue.
    Delete,
    /// Takes jobs from the scan as far as there is room, then leases the oldest available ones.
    Claim {
        /// Maximum number of jobs to lease, up to [`limits::JOBS_PER_REQUEST`]; 0 only advances the queue.
        max: u32,
        /// It is ignored if it leaves a gap.
        scan: Scan,
    },
    /// Settles the jobs whose receipts are valid.
    Settle(Vec<Receipt>, Settlement),
    /// Turns these dead letters, or all if `None`, back into jobs.
    Requeue(Option<Vec<Index>>),
    /// Removes these dead letters, or all if `None`.
    Discard(Option<Vec<Index>>),
}

fn check_receipts(receipts: &[Receipt]) -> Result<(), CommandError> {
    require((1..=limits::JOBS_PER_REQUEST).contains(&receipts.len()), "give 1 to 1,000 receipts")
}

fn write_receipts(receipts: &[Receipt], w: &mut Writer) {
    w.list(receipts, |w, receipt| {
        w.varint(receipt.index.0);
        w.varint(receipt.token);
    });
}

fn read_receipts(r: &mut Reader) -> Result<Vec<Receipt>, DecodeError> {
    r.list("receipts", limits::JOBS_PER_REQUEST, 2, |r| {
        Ok(Receipt { index: Index(r.varint()?), token: r.varint()? })
    })
}

pub(super) fn read_name(r: &mut Reader) -> Result<String, DecodeError> {
    r.short_text("queue", limits::NAME_BYTES)
}

pub(super) fn read_error(r: &mut Reader) -> Result<String, DecodeError> {
    r.short_text("error", limits::JOB_ERROR_BYTES)
}

pub(super) fn read_u32(r: &mut Reader) -> Result<u32, DecodeError> {
    let found = r.varint()?;
    u32::try_from(found).map_err(|_| DecodeError::OutOfBounds { what: "number", found })
}

impl Acknowledgement {
    /// An upper bound of the encoded size, in bytes.
    pub(crate) fn size(&self) -> usize {
        8 + self.queue.len() + 20 * self.receipts.len()
    }

    pub(crate) fn validate(&self) -> Result<(), CommandError> {
        names::check(&self.queue)?;
        check_receipts(&self.receipts)
    }

    pub(crate) fn write(&self, w: &mut Writer) {
        w.short_bytes(self.queue.as_bytes());
        write_receipts(&self.receipts, w);
    }

    pub(crate) fn read(r: &mut Reader) -> Result<Acknowledgement, DecodeError> {
        Ok(Acknowledgement { queue: read_name(r)?, receipts: read_receipts(r)? })
    }
}

impl Scan {
    fn validate(&self) -> Result<(), CommandError> {
        let indexes = core::iter::once(self.after).chain(self.matches.iter().map(|found| found.index));
        let is_valid = self.matches.len() <= limits::SCAN_MATCHES
            && indexes.is_sorted_by(|a, b| a < b)
            && self.matches.last().map_or(self.after, |last| last.index) <= self.through;
        require(is_valid, "the matches of a scan must be ascending and within its range")
    }

    fn write(&self, w: &mut Writer) {
        [self.queue, self.after.0, self.through.0].into_iter().for_each(|number| w.varint(number));
        let mut previous = self.after;
        w.list(&self.matches, |w, found| {
            w.varint(found.index.0.wrapping_sub(core::mem::replace(&mut previous, found.index).0));
            w.varint(found.bytes.into());
            w.option(found.group, |w, group| w.u64(group.0));
        });
    }

    fn read(r: &mut Reader) -> Result<Scan, DecodeError> {
        let (queue, after, through) = (r.varint()?, Index(r.varint()?), Index(r.varint()?));
        let mut index = after;
        let mut matches = Vec::new();
        for _ in 0..r.length("matches", limits::SCAN_MATCHES, 3)? {
            index = Index(index.0.wrapping_add(r.varint()?));
            matches.push(Match { index, bytes: read_u32(r)?, group: r.option(|r| Ok(TermHash(r.u64()?)))? });
        }
        Ok(Scan { queue, after, through, matches })
    }
}

impl Settlement {
    fn validate(&self) -> Result<(), CommandError> {
        let check_error =
            |error: &str| require(error.len() <= limits::JOB_ERROR_BYTES, "an error has at most 256 bytes");
        match self {
            Settlement::Ack | Settlement::Release => Ok(()),
            Settlement::Retry { delay, error } => {
                require(delay.is_none_or(|delay| delay <= limits::QUEUE_DELAY), "a delay is at most 24 h")?;
                check_error(error)
            }
            Settlement::Extend(lease) => {
                require(lease.is_none_or(|lease| limits::QUEUE_LEASE.contains(&lease)), LEASE_RULE)
            }
            Settlement::DeadLetter(error) => check_error(error),
        }
    }

    fn write(&self, w: &mut Writer) {
        let (kind, span, error) = match self {
            Settlement::Ack => (0, None, None),
            Settlement::Retry { delay, error } => (1, Some(delay), Some(error)),
            Settlement::Extend(lease) => (2, Some(lease), None),
            Settlement::DeadLetter(error) => (3, None, Some(error)),
            Settlement::Release => (4, None, None),
        };
        w.u8(kind);
        span.into_iter().for_each(|span| w.option(*span, |w, span| w.u64(nanos(span))));
        error.into_iter().for_each(|error| w.short_bytes(error.as_bytes()));
    }

    fn read(r: &mut Reader) -> Result<Settlement, DecodeError> {
        let span = |r: &mut Reader| r.option(|r| Ok(Duration::from_nanos(r.u64()?)));
        Ok(match r.u8()? {
            0 => Settlement::Ack,
            1 => Settlement::Retry { delay: span(r)?, error: read_error(r)? },
            2 => Settlement::Extend(span(r)?),
            3 => Settlement::DeadLetter(read_error(r)?),
            4 => Settlement::Release,
            found => return Err(DecodeError::Unknown { what: "settlement", found: found.into() }),
        })
    }
}

impl QueueOperation {
    /// An upper bound of the encoded size beyond that of any command, in bytes.
    #[inline(never)]
    pub(crate) fn size(&self) -> usize {
        self.name.len()
            + match &self.action {
                QueueAction::Create { config, .. } => {
                    512 + config.query.size() + 4 * config.query.term_count()
                }
                QueueAction::Delete => 0,
                QueueAction::Claim { scan, .. } => 24 * scan.matches.len(),
                QueueAction::Settle(receipts, _) => limits::JOB_ERROR_BYTES + 20 * receipts.len(),
                QueueAction::Requeue(indexes) | QueueAction::Discard(indexes) => {
                    8 * indexes.as_ref().map_or(0, Vec::len)
                }
            }
    }

    pub(crate) fn validate(&self) -> Result<(), CommandError> {
        names::check(&self.name)?;
        match &self.action {
            QueueAction::Create { config, .. } => config.validate(),
            QueueAction::Delete => Ok(()),
            QueueAction::Claim { max, scan } => {
                require(*max as usize <= limits::JOBS_PER_REQUEST, "claim at most 1,000 jobs at once")?;
                scan.validate()
            }
            QueueAction::Settle(receipts, settlement) => {
                check_receipts(receipts)?;
                settlement.validate()
            }
            QueueAction::Requeue(indexes) | QueueAction::Discard(indexes) => require(
                indexes
                    .as_ref()
                    .is_none_or(|indexes| (1..=limits::JOBS_PER_REQUEST).contains(&indexes.len())),
                "give 1 to 1,000 indexes of dead letters, or select all",
            ),
        }
    }

    pub(crate) fn write(&self, w: &mut Writer) {
        w.u8(match self.action {
            QueueAction::Create { .. } => CREATE,
            QueueAction::Delete => DELETE,
            QueueAction::Claim { .. } => CLAIM,
            QueueAction::Settle(..) => SETTLE,
            QueueAction::Requeue(_) => REQUEUE,
            QueueAction::Discard(_) => DISCARD,
        });
        w.short_bytes(self.name.as_bytes());
        match &self.action {
            QueueAction::Create { config, after } => {
                config.write(w);
                w.option(*after, |w, index| w.u64(index.0));
            }
            QueueAction::Delete => {}
            QueueAction::Claim { max, scan } => {
                w.u32(*max);
                scan.write(w);
            }
            QueueAction::Settle(receipts, settlement) => {
                write_receipts(receipts, w);
                settlement.write(w);
            }
            QueueAction::Requeue(indexes) | QueueAction::Discard(indexes) => {
                w.option(indexes.as_ref(), |w, indexes| w.list(indexes, |w, index| w.u64(index.0)));
            }
        }
    }

    pub(crate) fn read(tag: u8, r: &mut Reader) -> Result<QueueOperation, DecodeError> {
        let index = |r: &mut Reader| Ok(Index(r.u64()?));
        let indexes = |r: &mut Reader| r.option(|r| r.list("indexes", limits::JOBS_PER_REQUEST, 8, index));
        let name = read_name(r)?;
        let action = match tag {
            CREATE => QueueAction::Create { config: QueueConfig::read(r)?, after: r.option(index)? },
            DELETE => QueueAction::Delete,
            CLAIM => QueueAction::Claim { max: r.u32()?, scan: Scan::read(r)? },
            SETTLE => QueueAction::Settle(read_receipts(r)?, Settlement::read(r)?),
            REQUEUE => QueueAction::Requeue(indexes(r)?),
            DISCARD => QueueAction::Discard(indexes(r)?),
            _ => return Err(DecodeError::Unknown { what: "operation", found: tag.into() }),
        };
        Ok(QueueOperation { name, action })
    }
}

//! The row of one job.

use super::operation::{read_error, read_worker};
use crate::codec::{DecodeError, Reader, Writer};
use crate::history::stored::{Stored, read_extended, stored, write_extended};
use crate::jobs::Match;
use crate::query::TermHash;
use crate::settings::nanos;
use alloc::string::String;
use core::time::Duration;

/// What a job waits for. Times are in log time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobState {
    /// A claim, and the earlier jobs of its group.
    Ready,
    /// The end of its backoff or snooze.
    Delayed(Duration),
    /// Its worker, until the lease expires.
    Leased(Duration),
}

/// An entry that a queue tracks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Job {
    /// See [`Match::group`].
    pub group: Option<TermHash>,
    /// See [`Match::bytes`].
    pub bytes: u32,
    /// Number of deliveries so far, without those that a demotion, restore or recovery interrupted.
    pub attempts: u32,
    /// The token of its only valid receipt, if it has one.
    pub token: Option<u64>,
    /// What it waits for.
    pub state: JobState,
    /// Whether its last attempt follows an expired lease. A queue leases one such job at a time, so that a job which kills
    /// its worker makes no dead letters of those that it has interrupted before.
    pub is_suspect: bool,
    /// Whether it was cancelled while it ran. Its row stays until its worker reports or its lease ends, so that neither its
    /// group nor `max_leased` lets another job overlap with it.
    pub is_cancelled: bool,
    /// Available jobs are leased by turn, and then by index. It is 0 in a queue without groups.
    pub(super) turn: u64,
    /// Whether it is a timer that runs early. A marker hides it from scans, so this row is all that the queue has of it.
    pub(super) is_expedited: bool,
    /// When its last attempt began.
    pub started: Duration,
    /// The worker of that attempt; may be empty.
    pub worker: String,
    /// The error of its last failed attempt; may be empty.
    pub error: String,
}

impl Job {
    pub(super) fn new(found: &Match) -> Job {
        Job {
            group: found.group,
            bytes: found.bytes,
            attempts: 0,
            token: None,
            state: JobState::Ready,
            is_suspect: false,
            is_cancelled: false,
            turn: 0,
            is_expedited: false,
            started: Duration::ZERO,
            worker: String::new(),
            error: String::new(),
        }
    }

    /// The end of its lease or delay.
    pub fn due(&self) -> Option<Duration> {
        match self.state {
            JobState::Ready => None,
            JobState::Delayed(due) | JobState::Leased(due) => Some(due),
        }
    }

    pub(super) fn is_leased(&self) -> bool {
        matches!(self.state, JobState::Leased(_))
    }

    pub(super) fn write(&self, w: &mut Writer) {
        w.option(self.group, |w, group| w.u64(group.0));
        w.varint(self.bytes.into());
        w.varint(self.attempts.into());
        w.option(self.token, Writer::varint);
        w.option(self.due(), |w, due| {
            w.bool(self.is_leased());
            w.u64(nanos(due));
        });
        w.bool(self.is_suspect);
        write_extended(self.is_cancelled, &Extension { turn: self.turn, is_expedited: self.is_expedited }, w);
        self.started.write(w);
        self.worker.write(w);
        self.error.write(w);
    }

    pub(super) fn read(r: &mut Reader) -> Result<Job, DecodeError> {
        let timed = |r: &mut Reader| {
            let state = if r.bool()? { JobState::Leased } else { JobState::Delayed };
            Ok(state(Duration::from_nanos(r.u64()?)))
        };
        let group = r.option(|r| Ok(TermHash(r.u64()?)))?;
        let (bytes, attempts, token) = (u32::read(r)?, u32::read(r)?, r.option(Reader::varint)?);
        let (state, is_suspect) = (r.option(timed)?.unwrap_or(JobState::Ready), r.bool()?);
        let (is_cancelled, Extension { turn, is_expedited }) = read_extended(r)?;
        Ok(Job {
            group,
            bytes,
            attempts,
            token,
            state,
            is_suspect,
            is_cancelled,
            turn,
            is_expedited,
            started: Duration::read(r)?,
            worker: read_worker(r)?,
            error: read_error(r)?,
        })
    }
}

/// The fields that version 0.2 did not have.
#[derive(Default, PartialEq)]
struct Extension {
    turn: u64,
    is_expedited: bool,
}
stored!(Extension: turn, is_expedited);

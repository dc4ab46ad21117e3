//! The fields of an entry that concern queues: its due time, and the jobs that it withdraws.

use super::{DEATH_REPORT, DUE, Entry, WITHDRAWN};
use crate::model::due::{ClockReading, Due, WHEEL_BITS, WHEEL_ROOT};
use crate::model::encoding::{DecodeError, Reader, Writer};
use crate::model::terms::TermHash;
use crate::model::{due, limits};
use crate::types::{Index, Time};
use alloc::vec::Vec;
use bytes::Bytes;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// The place of a job in the order of its queue's scan.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Encode, Decode, Serialize, Deserialize,
)]
#[serde(default, deny_unknown_fields)]
pub struct JobPosition {
    /// The jiffy at which it is due; 0 if it is no timer.
    #[n(0)]
    pub jiffy: u64,
    /// The index of its entry.
    #[n(1)]
    pub index: Index,
}

/// The request stays beside its resolution, so that a retry has the same digest. The size is fixed, so that the resolution
/// takes no entry over a limit.
#[derive(Clone, Copy, Default)]
pub(super) struct DueField {
    pub(super) is_delay: bool,
    pub(super) requested: u64,
    pub(super) is_resolved: bool,
    /// Whether the time was in the future.
    pub(super) is_timer: bool,
    pub(super) time: u64,
}

impl DueField {
    fn parse(bytes: &[u8]) -> Option<DueField> {
        let ([requested, time], [flags @ 0..8]) = bytes.as_chunks::<8>() else { return None };
        let [is_delay, is_resolved, is_timer] = [1, 2, 4].map(|bit| flags & bit != 0);
        let [requested, time] = [*requested, *time].map(u64::from_le_bytes);
        Some(DueField { is_delay, requested, is_resolved, is_timer, time })
    }

    pub(super) fn encode(self) -> Bytes {
        let mut w = Writer::with_capacity(17);
        w.u64(self.requested);
        w.u64(self.time);
        w.u8(u8::from(self.is_delay) | u8::from(self.is_resolved) << 1 | u8::from(self.is_timer) << 2);
        w.finish()
    }
}

fn read_withdrawn(bytes: Bytes) -> Result<(u64, Vec<JobPosition>), DecodeError> {
    let mut r = Reader::new(bytes);
    let position = |r: &mut Reader| Ok(JobPosition { jiffy: r.varint()?, index: Index(r.varint()?) });
    let withdrawn = (r.varint()?, r.list("jobs", limits::JOBS_PER_REQUEST, 2, position)?);
    r.end().map(|()| withdrawn)
}

impl Entry {
    /// Returns the entry with a due time, which the leader resolves.
    #[must_use]
    pub fn with_due(self, due: Due) -> Entry {
        let (is_delay, requested) = match due {
            Due::After(delay) => (true, due::micros(delay)),
            Due::At(time) => (false, time.0),
        };
        let field = DueField { is_delay, requested, ..DueField::default() };
        Entry { fields: self.fields.with(DUE, Some(&field.encode())), ..self }
    }

    pub(super) fn due_field(&self) -> Option<DueField> {
        DueField::parse(self.fields.find(DUE)?)
    }

    /// Whether a due time was requested.
    pub fn has_due(&self) -> bool {
        self.has_fields() && self.fields.find(DUE).is_some()
    }

    /// Fixes the due time. One that is reached makes no timer, since queues may have passed its jiffy.
    pub(crate) fn resolve_due(&mut self, clock: ClockReading) {
        let Some(field) = self.due_field() else { return };
        // After the clocks were set back a little, the due clock is ahead of them. That must not shorten a delay.
        let start = if field.is_delay { clock.delay_start.max(clock.reached).0 } else { 0 };
        let time = start.saturating_add(field.requested).min(Time::LATEST.0);
        let is_timer = field.requested > 0 && time > clock.reached.0;
        inject!(TimerBehindDueClock, is_timer = field.requested > 0);
        let resolved = DueField { is_resolved: true, is_timer, time, ..field };
        self.fields = self.fields.with(DUE, Some(&resolved.encode()));
    }

    /// The field of the due time as the client requested it.
    pub(super) fn requested_due(&self) -> Option<Bytes> {
        let DueField { is_delay, requested, .. } = self.due_field()?;
        Some(DueField { is_delay, requested, ..DueField::default() }.encode())
    }

    /// The time before which no queue delivers the entry.
    pub fn due_time(&self) -> Option<Time> {
        self.due_field().filter(|field| field.is_resolved).map(|field| Time(field.time))
    }

    /// See [`JobPosition::jiffy`].
    pub fn due_jiffy(&self) -> u64 {
        self.due_field().filter(|field| field.is_timer).map_or(0, |field| due::jiffy_at(Time(field.time)))
    }

    /// Whether the log has appended it because a job became a dead letter. No client can append such an entry.
    pub fn is_death_report(&self) -> bool {
        self.has_fields() && self.fields.find(DEATH_REPORT).is_some()
    }

    pub(crate) fn into_death_report(self) -> Entry {
        Entry { fields: self.fields.with(DEATH_REPORT, Some(&[])), ..self }
    }

    /// Makes the entry the marker by which the scans of a queue skip these jobs.
    pub(crate) fn set_withdrawn(&mut self, queue: u64, jobs: &[JobPosition]) {
        let mut w = Writer::default();
        w.varint(queue);
        w.list(jobs, |w, job| [job.jiffy, job.index.0].into_iter().for_each(|number| w.varint(number)));
        self.fields = self.fields.with(WITHDRAWN, Some(&w.finish()));
    }

    /// The arguments of [`Entry::set_withdrawn`].
    pub(crate) fn withdrawn(&self) -> Option<(u64, Vec<JobPosition>)> {
        read_withdrawn(self.fields.get(WITHDRAWN)?).ok()
    }

    /// A timer's bucket in each level of the timing wheel, and a term for each withdrawn job.
    pub(super) fn job_terms(&self) -> Vec<TermHash> {
        let mut terms = Vec::new();
        if let jiffy @ 1.. = self.due_jiffy() {
            terms
                .extend((0..=WHEEL_ROOT).map(|level| TermHash::timers(level, jiffy >> (level * WHEEL_BITS))));
        }
        if let Some((queue, jobs)) = self.withdrawn() {
            terms.extend(jobs.iter().map(|job| TermHash::withdrawn(queue, job.index)));
        }
        terms
    }

    /// The most [`Entry::job_terms`] that it has once its due time is resolved.
    pub(super) fn job_term_count(&self) -> usize {
        usize::from(self.has_due()) * (WHEEL_ROOT as usize + 1)
            + self.withdrawn().map_or(0, |(_, jobs)| jobs.len())
    }

    pub(super) fn check_job_fields(&self) -> Result<(), DecodeError> {
        if self.has_due() && self.due_field().is_none() {
            return Err(DecodeError::OutOfBounds { what: "due time", found: self.fields.len() as u64 });
        }
        self.fields.get(WITHDRAWN).map_or(Ok(()), |bytes| read_withdrawn(bytes).map(drop))
    }
}

//! Counts the values of peers that are not yet in a segment against the free space (docs: design/storage.md, "A full disk").
//!
//! Free space can only be measured after the fact. A member that catches up may by then have accepted more than half of a small
//! reserve, and would end when these writes fill its disk.
//!
//! The estimate has no hysteresis. Once nothing is pending, the core must have the measured level, because the tasks that free
//! the disk of a member that is out of space go by that one.

use synod_paxos::space::{SpaceLevel, Volume};

/// The last measurement, and the bytes that it lacks.
#[derive(Debug)]
pub(crate) struct SpaceEstimate {
    measured: Volume,
    reserve: u64,
    /// Bytes that were pending at the measurement, or that the core has accepted since.
    unmeasured: u64,
}

impl Default for SpaceEstimate {
    fn default() -> Self {
        SpaceEstimate::new(Volume { level: SpaceLevel::Plenty, free: 0, size: 0 }, 0, 0)
    }
}

impl SpaceEstimate {
    /// Starts from a measurement that lacks `pending` bytes.
    pub(crate) fn new(measured: Volume, reserve: u64, pending: u64) -> SpaceEstimate {
        SpaceEstimate { measured, reserve, unmeasured: pending }
    }

    /// Counts values that the core has accepted. Returns the volume for the core if it has changed.
    pub(crate) fn note_accepted(&mut self, bytes: u64) -> Option<Volume> {
        let before = self.volume();
        self.unmeasured = self.unmeasured.saturating_add(bytes);
        Some(self.volume()).filter(|now| *now != before)
    }

    /// The measurement, unless less than half of the reserve will be left after the pending writes.
    pub(crate) fn volume(&self) -> Volume {
        let (measured, bound) = (self.measured, self.reserve / 2);
        // With plenty of space, no further measurements are reported that would correct the estimate.
        if measured.level == SpaceLevel::Plenty || measured.free.saturating_sub(self.unmeasured) >= bound {
            return measured;
        }
        // The core's budget for closing a gap follows from `free`. The estimate may be far too low for that, because a write
        // in progress counts twice.
        Volume { level: SpaceLevel::Spent, free: measured.free.min(bound), ..measured }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RESERVE: u64 = 160;

    fn measure(free: u64, pending: u64) -> SpaceEstimate {
        let level = SpaceLevel::of(free, RESERVE, SpaceLevel::Plenty);
        SpaceEstimate::new(Volume { level, free, size: 1_000 }, RESERVE, pending)
    }

    #[test]
    fn values_between_two_measurements_stop_at_half_of_the_reserve() {
        let mut estimate = measure(200, 50);
        assert_eq!(estimate.note_accepted(70), None);
        assert_eq!(estimate.volume().level, SpaceLevel::Low);
        assert_eq!(
            estimate.note_accepted(1),
            Some(Volume { level: SpaceLevel::Spent, free: 80, size: 1_000 })
        );
        assert_eq!(estimate.note_accepted(1), None);
    }

    #[test]
    fn pending_values_count_until_they_are_written() {
        assert_eq!(measure(85, 6).volume().level, SpaceLevel::Spent);
        // They were written into pages that the segment already had.
        assert_eq!(measure(85, 0).volume().level, SpaceLevel::Full);
    }

    #[test]
    fn nothing_adds_up_while_there_is_plenty() {
        assert_eq!(SpaceEstimate::default().note_accepted(u64::MAX), None);
        assert_eq!(measure(900, 0).note_accepted(u64::MAX), None);
    }
}

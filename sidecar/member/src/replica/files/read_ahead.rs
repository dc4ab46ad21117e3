//! Recognizes sequential reads by their positions, as a kernel's read-ahead does: the pages of a scan are separate requests.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;
use tokio::time::Instant;

/// What all scans together read ahead. The cache must hold more than twice as much.
const TOTAL_BYTES: u64 = 12 << 20;
/// A scan reads ahead this many times what it has read.
const GROWTH: u64 = 8;
/// A window moves in this many steps, so that its requests are large and several are in flight.
const STEPS: u64 = 6;
const MIN_STEP_BYTES: u64 = 256 << 10;
/// A page that is this close to a scan's last one continues it.
const MAX_GAP_BYTES: u64 = 64 << 10;
const MAX_SCANS: usize = 128;
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
struct Scan {
    origin: u64,
    page: Range<u64>,
    read_at: Instant,
}

/// The recent scans, oldest first. A position counts the bytes of the entries in all files.
#[derive(Debug, Default)]
pub(super) struct ReadAhead(VecDeque<Scan>);

impl ReadAhead {
    /// Records the read of a page, and returns what to prefetch.
    pub(super) fn advance(&mut self, page: Range<u64>, now: Instant) -> Option<Range<u64>> {
        self.0.retain(|scan| now < scan.read_at + IDLE_TIMEOUT);
        let is_near = |scan: &Scan| {
            page.start <= scan.page.end + MAX_GAP_BYTES && scan.page.start <= page.end + MAX_GAP_BYTES
        };
        let continued = self.0.iter().position(is_near).and_then(|position| self.0.remove(position));
        let origin = continued.map_or(page.start, |scan| scan.origin);
        if self.0.len() == MAX_SCANS {
            self.0.pop_front();
        }
        self.0.push_back(Scan { origin, page: page.clone(), read_at: now });
        if origin == page.start {
            return None;
        }
        let scans = self.0.iter().filter(|scan| scan.origin != scan.page.start).count() as u64;
        let window = (origin.abs_diff(page.start) * GROWTH).min(TOTAL_BYTES / scans);
        let step = (window / STEPS).next_power_of_two().max(MIN_STEP_BYTES);
        Some(match origin < page.start {
            true => page.end..(page.end + window).next_multiple_of(step),
            false => page.start.saturating_sub(window) / step * step..page.start,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_scans_read_ahead_and_they_share_the_window() {
        let (mut scans, now) = (ReadAhead::default(), Instant::now());
        let mut read = |mebibyte: u64| {
            scans
                .advance(mebibyte << 20..(mebibyte + 1) << 20, now)
                .map(|ahead| (ahead.start >> 20, ahead.end >> 20))
        };
        assert_eq!([500, 100, 100, 300].map(&mut read), [None; 4]);
        assert_eq!([101, 102, 103].map(&mut read), [(102, 110), (103, 116), (104, 116)].map(Some));
        assert_eq!([299, 104].map(&mut read), [(293, 299), (105, 111)].map(Some));
    }
}

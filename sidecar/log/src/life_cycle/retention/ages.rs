//! The log time of appends, precise enough for a TTL.
//!
//! The [`Timeline`](super::timeline::Timeline) has only snapshot points, which are too costly to take every second. This is a second, denser
//! exponential histogram. An entry takes the time of the last append in its bucket, so it can look younger than it is, but never
//! older. With `maxAge: 10m` it looks younger by at most 12 s, and a year of appends takes about a thousand buckets.

use crate::model::violation::{Violation, ensure};
use crate::types::Index;
use alloc::vec::Vec;
use core::time::Duration;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// A bucket spans at most this long, or one part in [`BUCKETS_PER_AGE`] of its age if that is longer.
const MIN_SPAN: Duration = Duration::from_millis(500);
const BUCKETS_PER_AGE: u32 = 50;

/// The entries after those of the previous bucket, and the log times of the first and the last of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Bucket {
    #[n(0)]
    through: Index,
    #[n(1)]
    first: Duration,
    #[n(2)]
    last: Duration,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Ages {
    #[n(0)]
    buckets: Vec<Bucket>,
}

impl Ages {
    /// Records that the entries up to `through` are appended at log time `now`.
    pub(crate) fn record(&mut self, through: Index, now: Duration) {
        if let Some(newest) = self.buckets.last_mut()
            && now <= newest.first + MIN_SPAN
        {
            newest.through = through;
            inject!(AgeOfFirstInBucket, return);
            newest.last = now;
            return;
        }
        self.buckets.dedup_by(|later, earlier| {
            let allowed_span = now.saturating_sub(later.last) / BUCKETS_PER_AGE;
            let is_merged = later.last <= earlier.first + allowed_span;
            if is_merged {
                (earlier.through, earlier.last) = (later.through, later.last);
            }
            is_merged
        });
        self.buckets.push(Bucket { through, first: now, last: now });
    }

    fn count_older(&self, age: Duration, now: Duration) -> usize {
        self.buckets.partition_point(|bucket| bucket.last.saturating_add(age) <= now)
    }

    /// The entries up to this index have reached `age`.
    pub(crate) fn cutoff(&self, age: Duration, now: Duration) -> Index {
        self.buckets[..self.count_older(age, now)].last().map_or(Index(0), |bucket| bucket.through)
    }

    /// The log time at which the cutoff rises next; `None` if all entries have reached `age`.
    pub(crate) fn next_cutoff(&self, age: Duration, now: Duration) -> Option<Duration> {
        Some(self.buckets.get(self.count_older(age, now))?.last.saturating_add(age))
    }

    pub(crate) fn check_invariants(&self, last_index: Index, now: Duration) -> Result<(), Violation> {
        let indexes = self.buckets.iter().map(|bucket| bucket.through).chain([last_index]);
        let times = self.buckets.iter().flat_map(|bucket| [bucket.first, bucket.last]).chain([now]);
        ensure!(
            "ages",
            indexes.is_sorted() && times.is_sorted(),
            "they are out of order, or after the end of the log"
        );
        Ok(())
    }
}

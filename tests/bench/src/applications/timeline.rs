//! The course of a turn: its rate and latency over time, and its seals.

use serde::{Deserialize, Serialize};
use std::path::Path;
use std::time::{Duration, SystemTime};

/// The load program counts operations in ticks of this length.
pub(super) const TICK: Duration = Duration::from_millis(100);
const TICKS_PER_SECOND: usize = 10;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Timeline {
    /// The start of the measured time, in seconds since 1970.
    begin: f64,
    /// For each tick.
    operations: Vec<u32>,
    /// For each second; 0 if no response arrived in it.
    pub(crate) p99_ms: Vec<f64>,
    /// The periods in which a member was writing a history file, in seconds from `begin`.
    #[serde(default)]
    pub(crate) seals: Vec<(f64, f64)>,
}

impl Timeline {
    /// Takes what a [`SealWatch`] has seen during the turn.
    pub(super) fn set_seals(&mut self, watch: &SealWatch) {
        self.seals = watch.periods.iter().map(|(from, to)| (from - self.begin, to - self.begin)).collect();
    }

    /// The operations in each whole second.
    pub(crate) fn rates(&self) -> Vec<f64> {
        let (seconds, _) = self.operations.as_chunks::<TICKS_PER_SECOND>();
        seconds.iter().map(|ticks| f64::from(ticks.iter().sum::<u32>())).collect()
    }

    /// The counts of the ticks during seals, and of those between them.
    fn split(&self) -> (Vec<f64>, Vec<f64>) {
        let (mut during, mut between) = (Vec::new(), Vec::new());
        for (tick, count) in self.operations.iter().enumerate() {
            let middle = (tick as f64 + 0.5) * TICK.as_secs_f64();
            let is_sealing = self.seals.iter().any(|(from, to)| (*from..*to).contains(&middle));
            let side = if is_sealing { &mut during } else { &mut between };
            side.push(f64::from(*count));
        }
        (during, between)
    }

    /// The part of the time that seals took.
    pub(crate) fn sealing_part(&self) -> f64 {
        self.split().0.len() as f64 / self.operations.len().max(1) as f64
    }

    /// The rate during seals, divided by that between them; `None` unless the turn had both.
    pub(super) fn seal_ratio(&self) -> Option<f64> {
        let (during, between) = self.split();
        let ratio = mean(&during) / mean(&between);
        ratio.is_finite().then_some(ratio)
    }
}

/// Not a number if there are no values.
pub(crate) fn mean(values: &[f64]) -> f64 {
    values.iter().sum::<f64>() / values.len() as f64
}

/// Finds the periods in which history files are written. No metric shows them, so it looks for unfinished files.
#[derive(Default)]
pub(super) struct SealWatch {
    /// In seconds since 1970.
    periods: Vec<(f64, f64)>,
    was_sealing: bool,
}

impl SealWatch {
    /// Call it once in each tick, with the data directories of all members.
    pub(super) fn poll<'a>(&mut self, mut data_dirs: impl Iterator<Item = &'a Path>) {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs_f64();
        self.note(now, data_dirs.any(has_unfinished_file));
    }

    /// An observation stands for the tick around it.
    fn note(&mut self, now: f64, is_sealing: bool) {
        let half = TICK.as_secs_f64() / 2.0;
        match self.periods.last_mut() {
            Some((_, end)) if is_sealing && self.was_sealing => *end = now + half,
            _ if is_sealing => self.periods.push((now - half, now + half)),
            _ => {}
        }
        self.was_sealing = is_sealing;
    }
}

fn has_unfinished_file(data_dir: &Path) -> bool {
    let mut files = std::fs::read_dir(data_dir.join("history")).into_iter().flatten().flatten();
    files.any(|file| file.file_name().to_string_lossy().starts_with("unfinished-"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_are_divided_by_the_seals_that_were_seen() {
        let operations = vec![100, 100, 50, 50, 50, 100, 100, 10, 100, 100, 100];
        let mut watch = SealWatch::default();
        for (tick, count) in operations.iter().enumerate() {
            watch.note(1_000.06 + tick as f64 / 10.0, *count < 100);
        }
        let mut timeline = Timeline { begin: 1_000.0, operations, ..Timeline::default() };
        assert_eq!(timeline.seal_ratio(), None);
        timeline.set_seals(&watch);
        assert_eq!(timeline.seals.len(), 2);
        assert_eq!(timeline.seal_ratio(), Some(0.4));
        assert_eq!(timeline.sealing_part(), 4.0 / 11.0);
        assert_eq!(timeline.rates(), [760.0]);
    }
}

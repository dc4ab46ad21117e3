//! Progress of a sweep: a bar on a terminal, otherwise a line every 30 seconds.

use crate::run::Outcome;
use indicatif::{ProgressBar, ProgressStyle};
use parking_lot::Mutex;
use std::time::{Duration, Instant};

/// Shows the progress of a sweep.
#[derive(Debug)]
pub struct Progress {
    bar: ProgressBar,
    /// Whether the sweep is limited by time instead of a number of seeds.
    timed: bool,
    began: Instant,
    totals: Mutex<Totals>,
}

#[derive(Debug, Default)]
struct Totals {
    seeds: u64,
    operations: u64,
    simulated: Duration,
    last_printed: Duration,
}

impl Progress {
    /// Returns the progress of a sweep over `seeds` seeds, or for `time`.
    pub fn new(seeds: u64, time: Option<Duration>) -> Progress {
        let bar = ProgressBar::new(time.map_or(seeds, |time| time.as_secs()).max(1));
        let style = ProgressStyle::with_template("{elapsed_precise} {wide_bar} {msg}");
        bar.set_style(style.expect("the template names only fields that indicatif has"));
        Progress { bar, timed: time.is_some(), began: Instant::now(), totals: Mutex::default() }
    }

    /// Records a finished run.
    pub fn note(&self, outcome: &Outcome) {
        let elapsed = self.began.elapsed();
        let mut totals = self.totals.lock();
        totals.seeds += 1;
        totals.operations += outcome.operations;
        totals.simulated += outcome.simulated;
        let hours = totals.simulated.as_secs_f64() / 3_600.0;
        let millions = totals.operations as f64 / 1e6;
        let line = format!("{} seeds, {hours:.1} h, {millions:.2} M operations", totals.seeds);
        if !self.bar.is_hidden() {
            self.bar.set_position(if self.timed { elapsed.as_secs() } else { totals.seeds });
            self.bar.set_message(line);
        } else if elapsed >= totals.last_printed + Duration::from_secs(30) {
            totals.last_printed = elapsed;
            println!("{:>5} s  {line}", elapsed.as_secs());
        }
    }

    /// Removes the bar.
    pub fn finish(&self) {
        self.bar.finish_and_clear();
    }
}

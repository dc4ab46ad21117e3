//! The long turn, as a plot and in words.

use super::svg::{Axis, Line, document, panel};
use crate::applications::results::Measurement;
use crate::applications::tables::{number, range};
use crate::applications::timeline::{Timeline, mean};
use crate::figure::median;

const MINUTE: usize = 60;

/// A point in the middle of every `length` seconds, with the time in minutes.
fn points(values: &[f64], length: usize, combine: fn(&[f64]) -> f64) -> Vec<(f64, f64)> {
    let point = |(number, values): (usize, &[f64])| {
        (((number * length) as f64 + values.len() as f64 / 2.0) / MINUTE as f64, combine(values))
    };
    values.chunks(length).enumerate().map(point).collect()
}

/// A thin line with the value of each second, and a thick one that combines each minute.
fn lines(values: &[f64], name: &str, combine: fn(&[f64]) -> f64) -> [Line; 2] {
    [
        Line { name: "each second".to_owned(), colour: "#d6456b", width: 1, points: points(values, 1, mean) },
        Line { name: name.to_owned(), colour: "#222", width: 2, points: points(values, MINUTE, combine) },
    ]
}

pub(super) fn plot(timeline: &Timeline) -> Result<String, std::fmt::Error> {
    let rates = timeline.rates();
    let minutes = Axis::linear("minutes", (rates.len() / MINUTE) as f64);
    let in_minutes = |(from, to): &(f64, f64)| (from / MINUTE as f64, to / MINUTE as f64);
    let seals = Vec::from_iter(timeline.seals.iter().map(in_minutes));
    let rate_axis = Axis::linear("appends a second", range(&rates).1);
    let rate_lines = lines(&rates, "mean of a minute", mean);
    let latency_axis = Axis::logarithmic("p99 in ms", timeline.p99_ms.iter().copied());
    let mut latency_lines = lines(&timeline.p99_ms, "median of a minute", |values| median(values.to_vec()));
    // A second without a response has no latency. The next response shows the stall.
    latency_lines[0].points.retain(|point| point.1 > 0.0);
    Ok(document(&[
        panel("Rate of 256 clients; seals are shaded", &minutes, &rate_axis, &rate_lines, &seals)?,
        panel("Latency of the same appends", &minutes, &latency_axis, &latency_lines, &seals)?,
    ]))
}

pub(super) fn describe(turn: &Measurement) -> String {
    let timeline = &turn.load.timeline;
    let rates = timeline.rates();
    let minute = MINUTE.min(rates.len());
    format!(
        "Over {} s, the rate was {} appends a second: {} in the first minute, {} in the last, and {} in the slowest second. \
         The p99 was {} ms, and {} ms in the worst second. {} seals ended, and a history file was being written for {:.0}% of the time.",
        turn.seconds,
        number(turn.rate()),
        number(mean(&rates[..minute])),
        number(mean(&rates[rates.len() - minute..])),
        number(range(&rates).0),
        number(turn.load.p99_ms),
        number(range(&timeline.p99_ms).1),
        turn.seals,
        timeline.sealing_part() * 100.0,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_point_is_in_the_middle_of_its_seconds() {
        let values = [vec![10.0; 60], vec![20.0; 15], vec![40.0; 15]].concat();
        assert_eq!(points(&values, MINUTE, mean), [(0.5, 10.0), (1.25, 30.0)]);
    }
}

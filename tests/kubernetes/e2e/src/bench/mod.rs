//! Measurements of the operator, compared with their targets.

pub mod idle;
pub mod operations;

use std::fmt::Write;

/// One quantity, measured once or several times.
#[derive(Clone, Debug)]
pub struct Measurement {
    /// What is measured.
    pub name: String,
    /// Its unit.
    pub unit: &'static str,
    /// The largest acceptable value.
    pub most: f64,
    /// The measured values.
    pub measured: Vec<f64>,
}

impl Measurement {
    /// A quantity without any measurement yet.
    pub fn new(name: &str, unit: &'static str, most: f64) -> Measurement {
        Measurement { name: name.to_owned(), unit, most, measured: Vec::new() }
    }

    /// The median, the smallest and the largest measured value.
    fn median_min_max(&self) -> Option<(f64, f64, f64)> {
        let mut sorted = self.measured.clone();
        sorted.sort_by(f64::total_cmp);
        Some((*sorted.get(sorted.len() / 2)?, *sorted.first()?, *sorted.last()?))
    }
}

/// The figures as a table of at most 80 columns.
pub fn table(measurements: &[Measurement]) -> String {
    let mut text =
        format!("{:<40}{:>8}{:>8}{:>8}{:>8}  {}\n", "MEASUREMENT", "TARGET", "MEDIAN", "MIN", "MAX", "UNIT");
    for measurement in measurements {
        let Some((median, least, most)) = measurement.median_min_max() else { continue };
        let name: String = measurement.name.chars().take(39).collect();
        // Writing to a String cannot fail.
        let _ = writeln!(
            text,
            "{name:<40}{:>8.1}{median:>8.1}{least:>8.1}{most:>8.1}  {}",
            measurement.most, measurement.unit
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_shows_median_and_range() {
        let mut measurement = Measurement::new("to grow", "s", 30.0);
        measurement.measured = vec![9.0, 7.0, 30.5];
        let shown = table(&[measurement, Measurement::new("not measured", "s", 1.0)]);
        let expected = "to grow                                     30.0     9.0     7.0    30.5  s";
        assert_eq!(shown.lines().skip(1).collect::<Vec<_>>(), [expected]);
        assert!(shown.lines().all(|line| line.len() <= 80));
    }
}

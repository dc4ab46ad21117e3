//! How each mutant is detected: `tests/sim/log/mutants.txt`, for the test in CI and for `make mutants`.

/// The table itself; lines with a `#` are comments.
pub const TABLE: &str = include_str!("../mutants.txt");

/// How a mutant is detected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Detector {
    /// A sweep of the simulator finds a violation. No seed is named, since every change of a schedule produces other runs.
    Sweep {
        /// The most seeds that it may need.
        budget: u64,
        /// Its options, which select the kind of runs.
        filter: Vec<String>,
    },
    /// A test of `sidecar/paxos/tests` fails.
    Test {
        /// The test program.
        program: String,
        /// The test's name there.
        name: String,
    },
}

impl Detector {
    /// Parses an entry of the table: `sweep 400 --files`, or `protocol rules::already_chosen_is_no_vote`.
    fn read(words: &str) -> Option<Detector> {
        let (kind, which) = words.split_once(' ')?;
        Some(match kind {
            "sweep" => {
                let mut words = which.split_whitespace();
                Detector::Sweep {
                    budget: words.next()?.parse().ok()?,
                    filter: words.map(String::from).collect(),
                }
            }
            program => Detector::Test { program: program.to_owned(), name: which.to_owned() },
        })
    }
}

impl std::fmt::Display for Detector {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Detector::Sweep { budget, filter } => {
                write!(out, "sweep {budget}")?;
                filter.iter().try_for_each(|option| write!(out, " {option}"))
            }
            Detector::Test { program, name } => write!(out, "{program} {name}"),
        }
    }
}

/// Returns the lines of the table: a bug's name as in `sidecar/log/src/mutants.rs`, and how it is detected.
pub fn table() -> impl Iterator<Item = (&'static str, Detector)> {
    let lines = TABLE.lines().filter(|line| !line.starts_with('#'));
    lines.filter_map(|line| {
        let (bug, detector) = line.split_once(' ')?;
        Some((bug, Detector::read(detector.trim())?))
    })
}

/// Returns how `bug` is detected; `None` if the table does not have it.
pub fn detector(bug: &str) -> Option<Detector> {
    table().find(|(name, _)| *name == bug).map(|(_, detector)| detector)
}

/// The budget of a mutant that is new in the table.
pub const SEEDS: u64 = 4_000;

#[cfg(test)]
mod tests {
    use super::*;

    /// An unreadable line would silently omit its bug.
    #[test]
    fn every_line_parses() {
        let lines = TABLE.lines().filter(|line| !line.starts_with('#')).count();
        assert_eq!(table().count(), lines);
        assert!(lines >= 40);
    }
}

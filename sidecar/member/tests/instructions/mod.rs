//! The number of instructions that an append takes, by step. Unlike its duration, it is the same on a busy machine.
//!
//! Callgrind runs the tests `alone` and `together` of this program and counts. `expected.txt` has the expected numbers
//! for each entry. `UPDATE=1 cargo test -p synod-member --test member -- --ignored instructions::` writes them; review the diff. They are
//! those of the profile that tests use: the core and the storage are optimised, the encoding of messages is not.

mod callgrind;
mod members;
mod phases;

use members::Members;
use std::path::Path;
use std::{env, fs};

/// Percentage by which a count may differ from the expected one.
const TOLERANCE_PERCENT: f64 = 10.0;
const UNBATCHED_SLOTS: u64 = 128;
const BATCHED_SLOTS: u64 = 32;
const CALLS_PER_BATCH: u64 = 64;

/// Each call comes when the one before it is answered, so it has a slot of its own.
#[test]
fn alone() {
    Members::start().append(UNBATCHED_SLOTS, 1);
}

/// Calls that come at once share a slot.
#[test]
fn together() {
    Members::start().append(BATCHED_SLOTS, CALLS_PER_BATCH);
}

/// The instructions of a step for each entry.
struct Row {
    step: String,
    alone: f64,
    together: f64,
}

/// Counts all steps, and their sum.
fn count() -> Vec<Row> {
    let each = |test, slots: u64, calls: u64| {
        let entries = (slots * calls) as f64;
        callgrind::count(test).map(|count| count as f64 / entries)
    };
    let (alone, together) =
        (each("alone", UNBATCHED_SLOTS, 1), each("together", BATCHED_SLOTS, CALLS_PER_BATCH));
    let rows = phases::ALL.iter().zip(alone.iter().zip(&together));
    let rows = rows.map(|(step, (alone, together))| Row {
        step: step.to_string(),
        alone: *alone,
        together: *together,
    });
    let sum = Row { step: "all".to_owned(), alone: alone.iter().sum(), together: together.iter().sum() };
    rows.chain([sum]).collect()
}

fn write(rows: &[Row]) -> String {
    let head = format!("{:<10}{:>10}{:>10}\n", "step", "alone", "together");
    let row = |Row { step, alone, together }: &Row| format!("{step:<10}{alone:>10.0}{together:>10.0}\n");
    head + &rows.iter().map(row).collect::<String>()
}

fn read(table: &str) -> Vec<Row> {
    let row = |line: &str| {
        let [step, alone, together] = line.split_whitespace().collect::<Vec<_>>().try_into().unwrap();
        Row { step: step.to_owned(), alone: alone.parse().unwrap(), together: together.parse().unwrap() }
    };
    table.lines().skip(1).map(row).collect()
}

/// Compares two counts in a line, and returns whether they differ by more than the tolerance.
fn compare(name: &str, before: f64, now: f64) -> (String, bool) {
    let percent = 100.0 * (now - before) / before;
    let differs = percent.abs() > TOLERANCE_PERCENT;
    let mark = if differs { "  <--" } else { "" };
    (format!("{name:<20}{before:>10.0}{now:>10.0}{percent:>+9.1}%{mark}\n"), differs)
}

#[test]
#[ignore = "suite: process"]
fn an_append_takes_as_many_instructions_as_expected() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/instructions/expected.txt");
    let now = count();
    if env::var_os("UPDATE").is_some() {
        return fs::write(file, write(&now)).unwrap();
    }
    let before = read(&fs::read_to_string(file).unwrap());
    assert!(
        now.iter().map(|row| &row.step).eq(before.iter().map(|row| &row.step)),
        "expected.txt has other steps"
    );
    let pairs = || before.iter().zip(&now);
    let lines =
        pairs().map(|(before, now)| compare(&format!("{}, alone", now.step), before.alone, now.alone));
    let together = pairs()
        .map(|(before, now)| compare(&format!("{}, together", now.step), before.together, now.together));
    let (lines, differ): (Vec<String>, Vec<bool>) = lines.chain(together).unzip();
    let table = format!("{:<20}{:>10}{:>10}\n{}", "step", "expected", "now", lines.concat());
    println!("{table}");
    assert!(
        !differ.contains(&true),
        "the instructions for each entry are not as expected, by more than {TOLERANCE_PERCENT}%:\n\n{table}\nIf the change is worth \
         it, or if they are fewer now, accept them and commit expected.txt:\n\
         UPDATE=1 cargo test -p synod-member --test member -- --ignored instructions::"
    );
}

//! Explains a failure: a time line of the members, then the trace, step by step.

use crate::action::{Action, Step};
use crate::replay::replay;
use crate::setup::Setup;
use std::collections::BTreeMap;

/// Number of columns in a time line.
const WIDTH: usize = 64;

/// The state of a member in a column, and its character. If several apply, the last one in the list is drawn.
const SYMBOLS: &[(char, &str)] = &[
    (' ', "not there"),
    ('-', "runs"),
    ('.', "down"),
    ('L', "leads"),
    ('c', "campaigns"),
    ('^', "starts"),
    ('x', "dies"),
    ('d', "disk fault"),
    ('X', "volume lost"),
];

/// Returns the time line of a list of steps, with a row per member and a column per span of time.
///
/// ```text
///   m7   ^--------cLLLLLLLLLx.....^------
///   m12  ^-----------------------cLLLLLLL
/// ```
pub fn timeline(setup: &Setup, steps: &[Step]) -> Vec<String> {
    let (Some(first), Some(last)) = (steps.first(), steps.last()) else { return Vec::new() };
    let span = (last.at - first.at).max(1);
    let column = |at: u64| {
        let position = u128::from(at - first.at) * (WIDTH as u128 - 1) / u128::from(span);
        usize::try_from(position).unwrap_or(WIDTH - 1)
    };
    let mut rows: BTreeMap<u64, Vec<char>> = BTreeMap::new();
    let mut state: BTreeMap<u64, (usize, char)> = BTreeMap::new();
    let mut mark = |member: u64, at: u64, now: char, then: char| {
        let row = rows.entry(member).or_insert_with(|| vec![' '; WIDTH]);
        let here = column(at);
        if let Some((since, steady)) = state.insert(member, (here, then)) {
            for cell in row.iter_mut().take(here).skip(since) {
                *cell = higher_ranked_symbol(*cell, steady);
            }
        }
        row[here] = higher_ranked_symbol(row[here], now);
    };
    for (at, member, now, then) in transitions(setup, steps) {
        mark(member, at, now, then);
    }
    for (member, (since, steady)) in state {
        if let Some(row) = rows.get_mut(&member) {
            for cell in row.iter_mut().skip(since) {
                *cell = higher_ranked_symbol(*cell, steady);
            }
        }
    }
    let mut lines = vec![format!("{:.1} ms to {:.1} ms", first.at as f64 / 1e6, last.at as f64 / 1e6)];
    for (member, row) in rows {
        lines.push(format!("{:<7}{}", format!("m{member:x}"), row.into_iter().collect::<String>()));
    }
    let legend: Vec<String> = SYMBOLS.iter().skip(1).map(|(c, what)| format!("{c} {what}")).collect();
    lines.push(legend[..4].join(", "));
    lines.push(legend[4..].join(", "));
    lines
}

fn symbol_rank(mark: char) -> usize {
    SYMBOLS.iter().position(|(c, _)| *c == mark).unwrap_or(0)
}

fn higher_ranked_symbol(a: char, b: char) -> char {
    if symbol_rank(b) > symbol_rank(a) { b } else { a }
}

/// Returns when the state of a member changed, with the characters for that moment and for the time after it.
fn transitions(setup: &Setup, steps: &[Step]) -> Vec<(u64, u64, char, char)> {
    let mut transitions = Vec::new();
    for step in steps {
        match &step.action {
            Action::Start { member, .. } => transitions.push((step.at, *member, '^', '-')),
            Action::Crash { member, .. } => transitions.push((step.at, *member, 'x', '.')),
            Action::Destroy { member } => transitions.push((step.at, *member, 'X', ' ')),
            Action::Flip { member, .. }
            | Action::FlipFlag { member, .. }
            | Action::Lose { member, .. }
            | Action::Misdirect { member, .. } => {
                transitions.push((step.at, *member, 'd', '-'));
            }
            Action::LoseSyncs { member } | Action::Restore { member } => {
                transitions.push((step.at, *member, 'd', '-'));
            }
            _ => {}
        }
    }
    // Roles come from the core's notices in the trace of a replay.
    let replayed = replay(setup, steps, true);
    for line in replayed.world.trace.lines() {
        let Some((at, member, text)) = parse_trace_line(line) else { continue };
        if text.starts_with("Campaigning") {
            transitions.push((at, member, 'c', '-'));
        } else if text.starts_with("Leading") {
            transitions.push((at, member, 'L', 'L'));
        } else if text.starts_with("SteppedDown") {
            transitions.push((at, member, '-', '-'));
        }
    }
    transitions.sort_by_key(|moment| moment.0);
    transitions
}

/// Splits a trace line "1.234ms  m7: what it says".
fn parse_trace_line(line: &str) -> Option<(u64, u64, &str)> {
    let (time, rest) = line.trim_start().split_once("ms  m")?;
    let (member, text) = rest.split_once(": ")?;
    let at = (time.parse::<f64>().ok()? * 1e6) as u64;
    Some((at, u64::from_str_radix(member, 16).ok()?, text))
}

/// Returns the trace of a list of steps.
pub fn trace(setup: &Setup, steps: &[Step]) -> Vec<String> {
    replay(setup, steps, true).world.trace.lines().to_vec()
}

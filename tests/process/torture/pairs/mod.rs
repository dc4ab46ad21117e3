//! Pairs of faults: one damaged file of a data directory, and a member that is away (docs: reference/reliability.md, "Pairs of
//! faults").
//!
//! `make suite NAME=torture` runs [`SAMPLE_CASES`]. `make suite NAME=fault-pairs` sets `SYNOD_FAULT_PAIRS` to words that the name of
//! a cell must all contain; without words it runs every cell and writes the outcomes to `target/tmp`.
//! `SYNOD_FAULT_PAIRS_SIDECAR` names another program to test.

mod cell;
mod damage;
mod template;

use cell::{FaultCase, Outcome, Second};
use std::fmt::Write;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;
use template::Template;

/// The cells of the gate: every kind of damage, mostly while the only other holder of an append is away.
const SAMPLE_CASES: [&str; 13] = [
    "log/wal-0 truncate on-follower leader-away",
    "log/wal-0 zero on-leader follower-away",
    "log/wal-0 flip-last on-follower leader-away",
    "log/wal-0 flip-last on-leader all-killed",
    "log/wal-0 recent-copy on-follower leader-away",
    "log/wal-1 delete on-leader leader-away",
    "log/segment-0000000001.redb flip-middle on-follower follower-away",
    "log/segment-0000000001.redb.sums zero on-leader nothing",
    "log/segment-0000000002.redb flip-head on-leader follower-away",
    "log/segment-0000000002.redb old-copy on-follower leader-away",
    "log/segment-0000000002.redb delete on-follower leader-away",
    "checkpoints/*.checkpoint truncate on-leader follower-away",
    "history/* flip-head on-follower leader-away",
];
/// Cells that run at once for each core. A cell mostly waits for elections.
const CASES_PER_CORE: usize = 3;

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future)
}

fn file_name(cell: &FaultCase) -> &str {
    if cell.file.starts_with("checkpoints") {
        "checkpoints/*.checkpoint"
    } else if cell.file.starts_with("history") {
        "history/*"
    } else {
        cell.file.to_str().unwrap()
    }
}

fn name(cell: &FaultCase) -> String {
    let role = if cell.on_leader { "on-leader" } else { "on-follower" };
    format!("{} {} {role} {}", file_name(cell), cell.damage.name(), cell.second.name())
}

/// Returns all cells, row by row of the table.
fn all_cases(template: &Template) -> Vec<FaultCase> {
    let mut cells = Vec::new();
    for (file, damage) in block_on(cell::list_possible_damage(template)) {
        for on_leader in [true, false] {
            cells.extend(Second::ALL.map(|second| FaultCase {
                file: file.clone(),
                damage,
                on_leader,
                second,
            }));
        }
    }
    cells
}

/// Returns the outcome of each cell; `None` for one that failed.
fn run_all(template: &Template, cells: &[FaultCase]) -> Vec<Option<Outcome>> {
    let next = AtomicUsize::new(0);
    let work = || {
        let numbers = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        let run = |number: usize| {
            let (cell, began) = (&cells[number], Instant::now());
            let outcome = catch_unwind(AssertUnwindSafe(|| block_on(cell.run(template))));
            let outcome =
                outcome.map_err(|panic| synod_sim::violation::from_failed_assertion(&*panic).evidence);
            println!("{}/{} {} ({:.1?}): {outcome:?}", number + 1, cells.len(), name(cell), began.elapsed());
            (number, outcome.ok())
        };
        numbers.take_while(|number| *number < cells.len()).map(run).collect::<Vec<_>>()
    };
    let workers = std::thread::available_parallelism().unwrap().get() * CASES_PER_CORE;
    let mut outcomes: Vec<_> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..workers).map(|_| scope.spawn(work)).collect();
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    outcomes.sort_by_key(|(number, _)| *number);
    outcomes.into_iter().map(|(_, outcome)| outcome).collect()
}

/// Returns the Markdown table of the whole matrix. Kinds of damage to one file with equal outcomes share a row.
fn table(cells: &[FaultCase], outcomes: &[Option<Outcome>]) -> String {
    let word = |outcome: &Option<Outcome>| match outcome {
        Some(Outcome::Healed) => "healed",
        Some(Outcome::Exited(_)) => "exits",
        Some(Outcome::Quarantined(_)) => "quarantined",
        Some(Outcome::Degraded(_)) => "degraded",
        None => "**FAILED**",
    };
    let columns = 2 * Second::ALL.len();
    let mut rows: Vec<(&str, Vec<&str>, Vec<&str>)> = Vec::new();
    for (row, outcomes) in cells.chunks(columns).zip(outcomes.chunks(columns)) {
        let (file, damage) = (file_name(&row[0]), row[0].damage.name());
        let words: Vec<&str> = outcomes.iter().map(word).collect();
        match rows.iter_mut().find(|(other, _, same)| *other == file && *same == words) {
            Some((_, kinds, _)) => kinds.push(damage),
            None => rows.push((file, vec![damage], words)),
        }
    }
    let heads =
        ["leader", "follower"].map(|role| Second::ALL.map(|second| format!("{role}, {}", second.name())));
    let mut text =
        format!("| file | damage | {} |\n|{}\n", heads.concat().join(" | "), "---|".repeat(columns + 2));
    for (file, kinds, words) in rows {
        writeln!(text, "| `{file}` | {} | {} |", kinds.join(", "), words.join(" | ")).unwrap();
    }
    let failed = outcomes.iter().filter(|outcome| outcome.is_none()).count();
    text + &format!("\n{} cells, of which {failed} failed.\n", cells.len())
}

fn write_table(table: &str) {
    std::fs::write(Path::new(env!("CARGO_TARGET_TMPDIR")).join("fault-pairs.md"), table).unwrap();
}

/// Property: whichever file of one member is damaged, and whoever is away meanwhile, no acknowledged entry is lost,
/// duplicated or changed, and the member heals or says what to do.
#[test]
#[ignore = "suite: torture"]
fn a_damaged_file_and_an_absent_member_lose_nothing() {
    let template = block_on(Template::create());
    let mut cells = all_cases(&template);
    let words = std::env::var("SYNOD_FAULT_PAIRS").ok();
    match &words {
        Some(words) => cells.retain(|cell| words.split_whitespace().all(|word| name(cell).contains(word))),
        None => {
            cells.retain(|cell| SAMPLE_CASES.contains(&name(cell).as_str()));
            assert_eq!(cells.len(), SAMPLE_CASES.len(), "the matrix lacks a cell of the sample: {cells:?}");
        }
    }
    assert!(!cells.is_empty(), "no cell's name has all of {words:?}");
    let outcomes = run_all(&template, &cells);
    if words.is_some_and(|words| words.trim().is_empty()) {
        write_table(&table(&cells, &outcomes));
    }
    let failed = cells.iter().zip(&outcomes).filter(|(_, outcome)| outcome.is_none());
    let failed: Vec<String> = failed.map(|(cell, _)| name(cell)).collect();
    assert!(failed.is_empty(), "{failed:#?}");
}

//! Interactions as readable scripts: a scenario and its trace in one file.
//!
//! Every `scripts/*.txt` is a sequence of blocks: commands, a line `----`, and their output. The whole trace
//! is compared. `UPDATE=1 cargo test -p synod-paxos --test paxos scripts::` rewrites it, and a person reviews the
//! diff. `engine.rs` explains the commands. The idea is that of etcd-io/raft's testdata.

mod engine;

use std::path::{Path, PathBuf};

fn scripts_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scripts")
}

/// Runs a script and compares its trace, or writes it if `UPDATE` is set.
fn check(name: &str) {
    let path = scripts_dir().join(format!("{name}.txt"));
    let expected = std::fs::read_to_string(&path).expect("the script is there");
    let actual = engine::run(&expected);
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(&path, actual).expect("the script can be written");
        return;
    }
    if let Some(difference) = first_difference(&expected, &actual) {
        panic!(
            "{name}.txt differs from the actual trace.\n{difference}\n\
             If the new trace is right: UPDATE=1 cargo test -p synod-paxos --test paxos scripts::"
        );
    }
}

/// Returns the first lines that differ, with the lines before them.
fn first_difference(expected: &str, actual: &str) -> Option<String> {
    let (old, new): (Vec<&str>, Vec<&str>) = (expected.lines().collect(), actual.lines().collect());
    let at = (0..old.len().max(new.len())).find(|at| old.get(*at) != new.get(*at))?;
    let mut text = format!("line {}:\n", at + 1);
    old[at.saturating_sub(6)..at].iter().for_each(|line| text.push_str(&format!("    {line}\n")));
    old.iter().skip(at).take(4).for_each(|line| text.push_str(&format!("  - {line}\n")));
    new.iter().skip(at).take(4).for_each(|line| text.push_str(&format!("  + {line}\n")));
    Some(text)
}

macro_rules! scripts {
    ($($name:ident)*) => {
        $(#[test] fn $name() { check(stringify!($name)); })*

        /// A script that no test runs would prove nothing.
        #[test]
        fn every_script_is_run() {
            let mut here: Vec<String> = std::fs::read_dir(scripts_dir())
                .expect("the folder is there")
                .map(|entry| entry.expect("readable").path())
                .filter(|path| path.extension().is_some_and(|e| e == "txt"))
                .map(|path| path.file_stem().expect("a name").to_string_lossy().into_owned())
                .collect();
            here.sort();
            assert_eq!(here, [$(stringify!($name)),*]);
        }
    };
}

// In alphabetical order.
scripts! {
    chosen_inference
    competing_candidates
    damaged_record
    dead_leader
    forwarded_across_leaders
    leader_knows_more
    leader_transfer
    lease
    lost_messages
    member_added
    member_removed
    nack
    no_ops_fill_holes
    normal_append
    other_value_chosen
    promise_chunks
    quarantined_by_the_slower
    quarantined_disk
    read_rounds
    recovery
    restart
    same_operation
    snapshot
}

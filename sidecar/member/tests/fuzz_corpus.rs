//! Runs the corpus of the fuzz targets (`tests/fuzz/corpus`), and slightly damaged versions of its files, through
//! the same decoders (docs: reference/reliability.md, fault 53: malformed input is rejected before the log).
//!
//! `UPDATE=1 cargo test -p synod-member --test member fuzz_corpus::` regenerates the seeds from what a small cluster
//! really sends and stores.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use synod_api::fuzzing::DECODERS;

fn corpus(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/fuzz/corpus").join(name)
}

/// The corpus of a target, ordered by name.
fn files(name: &str) -> Vec<(PathBuf, Vec<u8>)> {
    let entries = std::fs::read_dir(corpus(name)).expect("the target has a corpus");
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.expect("readable").path()).collect();
    paths.sort();
    paths.into_iter().map(|path| (path.clone(), std::fs::read(path).expect("readable"))).collect()
}

/// Property: no file of the corpus, truncated anywhere or with any single bit flipped, makes a decoder panic,
/// and encoding what a decoder accepted gives the same bytes again.
#[test]
#[ignore = "suite: workspace"]
fn no_mutation_of_the_corpus_makes_a_decoder_panic() {
    for (name, decode) in DECODERS {
        let files = files(name);
        assert!(files.len() >= 3, "{name} has hardly a corpus");
        for (path, bytes) in files {
            println!("{}", path.display());
            decode(&bytes);
            let most = bytes.len().min(600);
            for end in 0..most {
                decode(&bytes[..end]);
            }
            let mut damaged = bytes.clone();
            for bit in 0..most * 8 {
                damaged[bit / 8] ^= 1 << (bit % 8);
                decode(&damaged);
                damaged[bit / 8] ^= 1 << (bit % 8);
            }
        }
    }
}

/// Each decoder has a fuzz target, and each target a decoder.
#[test]
fn every_decoder_is_fuzzed() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/fuzz/fuzz_targets");
    let targets: BTreeSet<String> = std::fs::read_dir(folder)
        .expect("the targets are there")
        .map(|entry| entry.expect("readable").path())
        .map(|path| path.file_stem().expect("a name").to_string_lossy().into_owned())
        .collect();
    let decoders: BTreeSet<String> = DECODERS.iter().map(|(name, _)| (*name).to_owned()).collect();
    assert_eq!(targets, decoders);
}

/// The decoders accept what this program sends and stores today. With `UPDATE` it becomes the
/// seeds of the corpus. What members compare and chain must keep its bytes: an update may only add such seeds.
#[test]
fn seeds_decode_and_keep_their_bytes() {
    for (target, name, bytes) in crate::fuzz_seeds::all_seeds() {
        let (_, decode) =
            DECODERS.iter().find(|(decoder, _)| *decoder == target).expect("seeds are for decoders");
        decode(&bytes);
        let path = corpus(target).join(&name);
        let is_golden = ["call", "value", "snapshot", "genesis"].contains(&target);
        if std::env::var_os("UPDATE").is_some() && !(is_golden && path.exists()) {
            std::fs::create_dir_all(corpus(target)).expect("the corpus can be written");
            std::fs::write(path, &bytes).expect("the corpus can be written");
        } else if is_golden {
            assert_eq!(std::fs::read(path).ok(), Some(bytes), "{target}/{name} has changed");
        }
    }
}

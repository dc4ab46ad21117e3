//! The SDKs and the recipes, against members of this build.

mod applications;
mod contract;
mod judges;
mod languages;
mod loops;
mod machines;
mod misuse;
mod recipes;
mod rollouts;
mod testing;
mod time;

use std::path::{Path, PathBuf};
use std::process::Command;

/// The repository's folder.
fn repository_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").canonicalize().expect("the repository")
}

/// The program `synod` of this build: beside the folder of this test's own program.
fn synod_binary() -> PathBuf {
    if let Some(path) = std::env::var_os("SYNOD") {
        return path.into();
    }
    let program = Path::new(env!("CARGO_BIN_EXE_conformance")).with_file_name("synod");
    assert!(program.exists(), "{} is missing: cargo build --package synod-cli", program.display());
    program
}

/// Runs a program that finds `synod` in $SYNOD, and shows its output if it fails.
fn assert_succeeds(command: &mut Command) {
    let status = command.env("SYNOD", synod_binary()).status().expect("the program starts");
    assert!(status.success(), "{command:?} ended with {status}: its output above says why");
}

/// Names of the folders in `parent` that have the file `name`, in order.
fn folders_with(parent: &Path, name: &str) -> Vec<String> {
    let folders = std::fs::read_dir(parent).expect("the folder").map(|entry| entry.expect("an entry"));
    let mut names: Vec<String> = folders
        .filter(|folder| folder.path().join(name).is_file())
        .filter_map(|folder| folder.file_name().into_string().ok())
        .collect();
    names.sort();
    names
}

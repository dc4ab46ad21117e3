//! Finds tests that are written but in no executable: in a file that no `mod` declares, in a target with
//! `test = false`, or behind a `cfg`.

use crate::inventory::{Test, output};
use anyhow::{Context, Result};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Folders of tests outside their package, each with the folder of that package.
const DETACHED: [(&str, &str); 2] =
    [("tests/process/", "sidecar/cli"), ("tests/sim/archive/", "tests/sim/log")];

#[derive(Deserialize)]
struct Metadata {
    workspace_root: PathBuf,
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    name: String,
    manifest_path: PathBuf,
}

/// Returns `FILE: FUNCTION` for each test function of a workspace member that `tests` lacks, except in the packages `skipped`.
pub(crate) fn uncompiled(tests: &[Test], skipped: &[&str]) -> Result<Vec<String>> {
    let json = output(Command::new("cargo").args(["metadata", "--no-deps", "--format-version=1"]))?;
    let Metadata { workspace_root: root, packages } = serde_json::from_str(&json)?;
    // Counted, because two modules may have tests of one name.
    let mut compiled: BTreeMap<(&Path, &str), usize> = BTreeMap::new();
    for test in tests {
        let function = test.name.rsplit("::").next().unwrap_or_default();
        *compiled.entry((&test.package, function)).or_default() += 1;
    }
    let mut git = Command::new("git");
    let files = output(git.current_dir(&root).args(["ls-files", "-co", "--exclude-standard", "*.rs"]))?;
    let mut missing = Vec::new();
    for file in files.lines() {
        let path = root.join(file);
        let detached = DETACHED.iter().find(|(folder, _)| file.starts_with(folder));
        let home = root.join(detached.map_or(file, |(_, package)| package));
        let folders = packages.iter().filter_map(|package| package.manifest_path.parent());
        // A file outside every member belongs to another workspace, which has its own command.
        let Some(package) = folders.filter(|folder| home.starts_with(folder)).max() else { continue };
        // Git lists a deleted file until the deletion is staged.
        let is_skipped = |other: &Package| {
            other.manifest_path.parent() == Some(package) && skipped.contains(&other.name.as_str())
        };
        if !path.exists() || packages.iter().any(is_skipped) {
            continue;
        }
        let source = std::fs::read_to_string(&path).with_context(|| format!("cannot read {file}"))?;
        for function in test_functions(&source) {
            match compiled.iter_mut().find(|(key, left)| **key == (package, function) && **left > 0) {
                Some((_, left)) => *left -= 1,
                None => missing.push(format!("{file}: {function}")),
            }
        }
    }
    Ok(missing)
}

/// The names of the test functions in formatted source code, except those that a macro names.
fn test_functions(source: &str) -> Vec<&str> {
    let (mut names, mut is_test) = (Vec::new(), false);
    for line in source.lines().map(str::trim) {
        is_test |= line == "#[test]" || line.starts_with("#[tokio::test");
        if let Some(signature) = line.trim_start_matches("async ").strip_prefix("fn ").filter(|_| is_test) {
            is_test = false;
            names.extend(signature.split('(').next().filter(|name| !name.starts_with('$')));
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn test_functions_are_found_and_helpers_are_not() {
        let source = "fn helper() {}\n#[test]\n#[ignore = \"suite: e2e\"]\nfn plain() {\n  fn inner() {}\n}\n  \
                      #[tokio::test(flavor = \"multi_thread\")]\n  async fn asynchronous() {}\n#[test]\nfn $name() {}";
        assert_eq!(test_functions(source), ["plain", "asynchronous"]);
    }
}

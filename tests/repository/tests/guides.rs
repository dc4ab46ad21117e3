//! A reader compiles Synod once, with `make try`, and every guide uses that program.

use std::fs;

use synod_repository::{files, relative, workspace};

/// The one documented way to put the program on the PATH.
const EXPORT: &str = r#"export PATH="$PWD/target/bin:$PATH""#;
/// The folders of the manual whose pages a reader follows.
const GUIDE_FOLDERS: [&str; 3] = ["docs/start", "docs/guides", "docs/operate"];
/// The pages whose own code is Rust. They may compile that code, but not Synod's programs.
const RUST_PAGES: [&str; 4] =
    ["docs/start/rust.md", "examples/kv-rust/README.md", "sdk/conformance/README.md", "sdk/rust/README.md"];
const COMPILING_COMMANDS: [&str; 5] = ["cargo build", "cargo run", "cargo install", "cargo test", "rustc "];
const PRODUCT_NAMES: [&str; 4] = ["synod-cli", "synod-operator", "synod", "kubectl-synod"];
const PROFILE_FOLDERS: [&str; 3] = ["target/debug", "target/try", "target/release"];

/// The path and text of each page that users follow.
fn pages() -> Vec<(String, String)> {
    let mut paths = vec![workspace().join("README.md")];
    for folder in GUIDE_FOLDERS.into_iter().chain(["examples", "sdk"]) {
        paths.extend(files(&workspace().join(folder), &[".md"]));
    }
    paths.iter().map(|path| (relative(path), fs::read_to_string(path).expect("a page is text"))).collect()
}

/// Whether a line makes its reader compile more than the page's own code.
fn needs_another_build(line: &str, is_rust_page: bool) -> bool {
    let compiles = COMPILING_COMMANDS.iter().any(|command| line.contains(command));
    let names_product = line.split([' ', '`']).any(|word| PRODUCT_NAMES.contains(&word));
    let uses_other_program = PROFILE_FOLDERS
        .iter()
        .any(|folder| line.contains(&format!("{folder}/synod")) || line.contains(&format!("{folder}:")));
    uses_other_program || (compiles && (names_product || !is_rust_page))
}

#[test]
fn no_guide_compiles_rust_unless_its_code_is_rust() {
    for (page, text) in pages() {
        let is_rust_page = RUST_PAGES.contains(&page.as_str());
        for line in text.lines() {
            assert!(!needs_another_build(line, is_rust_page), "{page} must use target/bin/synod: {line}");
        }
    }
}

#[test]
fn other_builds_are_recognised() {
    let example = "cargo run -p synod-client --example seats";
    assert!(needs_another_build(example, false));
    assert!(!needs_another_build(example, true));
    for line in ["cargo build -p synod-cli", "SYNOD=target/debug/synod", "PATH=target/try:$PATH"] {
        assert!(needs_another_build(line, true), "{line}");
    }
}

#[test]
fn guides_put_the_program_on_the_path_before_they_start_it() {
    let mut count = 0;
    for (page, text) in pages() {
        let is_guide = page == "README.md" || GUIDE_FOLDERS.iter().any(|folder| page.starts_with(folder));
        let Some((before, _)) = text.split_once("\nsynod dev ") else { continue };
        if is_guide {
            assert!(
                before.contains(EXPORT) && before.contains("make try"),
                "{page} needs `make try` and {EXPORT}"
            );
            count += 1;
        }
    }
    assert!(count >= 20, "only {count} guides start a cluster");
}

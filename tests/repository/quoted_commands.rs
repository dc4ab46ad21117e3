//! Checks the commands that pages, messages and alerts quote against the definition of a command line. The unit tests of
//! `synod` and of `kubectl synod` both include this file, so that neither crate depends on the other.

use clap::Command;
use std::path::{Path, PathBuf};

const EXTENSIONS: [&str; 8] = ["md", "rs", "yaml", "txt", "proto", "py", "go", "js"];
/// Build products, the files that quote the programs of older versions, and one that quotes the label of a key.
const SKIPPED: [&str; 7] = [
    "target",
    "node_modules",
    "CHANGELOG.md",
    "docs/guides/migrate.md",
    "sidecar/storage/src/lib.rs",
    "tests/storage_model.rs",
    "log/src/life_cycle/history/manifest.rs",
];
/// What precedes a command that does not begin its line.
const OPENERS: [&str; 7] = ["`", "-- ", "| ", "$(", "until ", "while ", ": "];

/// Panics if the repository quotes a subcommand or a long option that `program` does not have.
pub(crate) fn assert_all_exist(mut program: Command) {
    program.build();
    assert!(
        unknown_word(&program, "admin missing").is_some()
            && unknown_word(&program, "read --missing").is_some()
    );
    let name = format!("{} ", program.get_name());
    let (mut checked, mut errors) = (0, Vec::new());
    for path in source_files(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")) {
        let text = std::fs::read_to_string(&path).unwrap_or_default();
        let is_yaml = path.extension() == Some("yaml".as_ref());
        for line in text.lines() {
            let command = if is_yaml { exec_form(line) } else { None };
            for arguments in quoted_arguments(command.as_deref().unwrap_or(line), &name) {
                checked += 1;
                if let Some(word) = unknown_word(&program, arguments) {
                    errors.push(format!("{}: {word:?} in {name}{arguments}", path.display()));
                }
            }
        }
    }
    assert!(errors.is_empty(), "unknown commands or options:\n{}", errors.join("\n"));
    assert!(checked > 100, "only {checked} commands were found");
}

fn source_files(path: &Path) -> Vec<PathBuf> {
    let is_hidden = path.file_name().is_some_and(|name| name.to_string_lossy().starts_with('.'));
    if is_hidden || path.is_symlink() || SKIPPED.iter().any(|skipped| path.ends_with(skipped)) {
        return Vec::new();
    }
    if let Ok(entries) = std::fs::read_dir(path) {
        return entries.flatten().flat_map(|entry| source_files(&entry.path())).collect();
    }
    let is_source = EXTENSIONS.iter().any(|extension| path.extension() == Some(extension.as_ref()));
    Vec::from_iter(is_source.then(|| path.to_owned()))
}

/// The command line of a container or a health check that is written as a list, such as `[CMD, synod, wait]`.
fn exec_form(line: &str) -> Option<String> {
    let (_, list) = line.split_once("[CMD, ").or_else(|| line.split_once("command: ["))?;
    Some(list.replace([',', '"', ']'], ""))
}

/// The arguments of each call of the program `name` in a line.
fn quoted_arguments<'a>(line: &'a str, name: &'a str) -> impl Iterator<Item = &'a str> {
    line.match_indices(name).filter_map(|(start, _)| {
        let (before, after) = (&line[..start], &line[start + name.len()..]);
        let is_command = before.trim().is_empty() || OPENERS.iter().any(|opener| before.ends_with(opener));
        after.split(['`', '|', ';', '&', '(', ')', '"', '\\', '#']).next().filter(|_| is_command)
    })
}

fn unknown_word<'a>(program: &Command, arguments: &'a str) -> Option<&'a str> {
    let is_name =
        |word: &&str| !word.starts_with('-') && word.chars().all(|c| c.is_ascii_lowercase() || c == '-');
    let mut words = arguments.split_whitespace().take_while(|word| *word != "--").peekable();
    let mut command = program;
    while command.has_subcommands()
        && let Some(word) = words.next_if(is_name)
    {
        let Some(subcommand) = command.find_subcommand(word) else { return Some(word) };
        command = subcommand;
    }
    let mut options = words.filter_map(|word| word.strip_prefix("--")?.split(['=', ',', '.']).next());
    options.find(|name| !command.get_arguments().any(|option| option.get_long() == Some(name)))
}

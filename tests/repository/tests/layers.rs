//! The log crate is cut into layers, so that each feature can be read alone (`sidecar/log/src/lib.rs`).

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use synod_repository::workspace;

use crate::imports::{self, Imports, Module};

const SOURCES: &str = "sidecar/log/src";

/// Each layer, with the layers that it may use.
const LAYERS: [(&str, &[&str]); 5] = [
    ("model", &[]),
    ("features", &["model"]),
    ("life_cycle", &["model"]),
    ("reads", &["model", "life_cycle"]),
    ("state_machine", &["model", "features", "life_cycle", "reads"]),
];

/// The files that belong to no layer: the crate's exports, and the list of mutants.
const OUTSIDE: [&str; 3] = ["lib.rs", "exports.rs", "mutants.rs"];

/// Minimum number of imports between the crate's files: if the search finds fewer, it is broken.
const MIN_IMPORTS: usize = 1_000;

/// Why `from` must not import from `to`; `None` if it may.
fn objection(from: &[String], to: &[String]) -> Option<&'static str> {
    let (own, other) = (from.first()?.as_str(), to.first()?.as_str());
    let (_, usable) = LAYERS.iter().find(|(layer, _)| *layer == own)?;
    if own != other && !usable.contains(&other) {
        return Some("a layer uses only those below it: take the value as an argument, or return an effect");
    }
    if own == "features" && other == "features" && from.get(1) != to.get(1) {
        return Some("only the state machine joins features");
    }
    let is_search = |module: &[String]| module[0] == "reads" || module.iter().any(|name| name == "resolve");
    // A module exports the searches inside it.
    if is_search(to) && !is_search(from) && !to.starts_with(from) {
        return Some(
            "a search reads the member's own index, so members could diverge if apply depended on one",
        );
    }
    None
}

/// Whether a path takes a detour through the crate's exports, which would hide the layer of the item.
fn hides_its_layer(path: &[String]) -> bool {
    let [first, second, ..] = path else { return false };
    first == "crate" && second != "types" && !LAYERS.iter().any(|(layer, _)| layer == second)
}

/// The imports that break a rule, and the number of all imports.
fn forbidden_imports(modules: &BTreeMap<Module, Imports>) -> (Vec<String>, usize) {
    let (mut forbidden, mut count) = (Vec::new(), 0);
    let is_in_layer =
        |module: &Module| LAYERS.iter().any(|(layer, _)| module.first().is_some_and(|own| own == layer));
    for (from, imports) in modules.iter().filter(|(module, _)| is_in_layer(module)) {
        for (_, path) in imports {
            let to = imports::resolve(modules, from, path, 0);
            count += usize::from(to.is_some());
            let why = match to {
                _ if hides_its_layer(path) => Some("a path inside the crate begins with its layer"),
                Some(to) => objection(from, &to),
                None => None,
            };
            if let Some(why) = why {
                forbidden.push(format!("{} imports {}, but {why}", from.join("::"), path.join("::")));
            }
        }
    }
    (forbidden, count)
}

/// The files below `folder`.
fn files(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).expect("a folder can be listed") {
        let path = entry.expect("a folder can be listed").path();
        found.extend(if path.is_dir() { files(&path) } else { vec![path] });
    }
    found
}

#[test]
fn layers_point_one_way() {
    let mut modules = BTreeMap::new();
    imports::read(&workspace().join(SOURCES), &Module::new(), &mut modules);
    let (forbidden, count) = forbidden_imports(&modules);
    assert!(count >= MIN_IMPORTS, "only {count} imports were found");
    assert!(forbidden.is_empty(), "{}", forbidden.join("\n"));
}

#[test]
fn every_file_is_in_a_layer() {
    let sources = workspace().join(SOURCES);
    let mut stray = files(&sources);
    let places = LAYERS.iter().map(|(layer, _)| *layer).chain(OUTSIDE);
    stray.retain(|file| !places.clone().any(|place| file.starts_with(sources.join(place))));
    assert!(stray.is_empty(), "{stray:?} must move into one of the layers that lib.rs describes");
}

#[test]
fn only_the_state_machine_names_the_whole_state() {
    let sources = workspace().join(SOURCES);
    let mut naming = files(&sources);
    naming.retain(|file| fs::read_to_string(file).expect("a source is text").contains("SystemState"));
    assert!(naming.contains(&sources.join("state_machine/mod.rs")), "the state has another name or place");
    naming.retain(|file| !file.starts_with(sources.join("state_machine")) && *file != sources.join("lib.rs"));
    assert!(naming.is_empty(), "{naming:?} name SystemState: take the values that are needed as arguments");
}

/// The lines between the braces of a struct, if the source defines it.
fn fields_of<'a>(source: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = source.split_once(&format!("struct {name} {{\n"))?;
    Some(rest.split_once("\n}")?.0)
}

#[test]
fn the_state_of_each_feature_is_private() {
    let read = |file: &PathBuf| fs::read_to_string(file).expect("a source is text");
    let sources = workspace().join(SOURCES);
    let whole = read(&sources.join("state_machine/mod.rs"));
    let parts = fields_of(&whole, "SystemState").expect("the state is defined here");
    let features = String::from_iter(files(&sources.join("features")).iter().map(read));
    let mut checked = 0;
    for part in parts.lines().filter_map(|line| line.split_once(": ")?.1.strip_suffix(',')) {
        let Some(fields) = fields_of(&features, part) else { continue };
        let is_open = |line: &&str| line.starts_with("    pub ") || line.starts_with("    pub(crate) ");
        assert_eq!(fields.lines().find(is_open), None, "{part} has a field that other features can write");
        checked += 1;
    }
    assert!(checked >= 10, "only {checked} features were found");
}

#[test]
fn forbidden_import_is_found() {
    let layers = [
        "",
        "model",
        "features",
        "features::locks",
        "features::queues",
        "features::queues::apply",
        "features::queues::resolve",
        "life_cycle",
        "reads",
        "state_machine",
        "state_machine::dispatch",
        "state_machine::resolve",
    ];
    let module = |name: &str| Module::from_iter(name.split_terminator("::").map(str::to_owned));
    let cases = [
        ("features::locks", "use crate::model::Context;", None),
        ("features::queues", "pub use resolve::Lookahead;", None),
        ("state_machine::resolve", "use crate::reads::Source;", None),
        ("model", "use crate::features::locks::Locks;", Some("only those below it")),
        ("features::locks", "use crate::life_cycle::History;", Some("only those below it")),
        ("life_cycle", "fn f(_: crate::features::queues::Queue) {}", Some("only those below it")),
        ("features::locks", "use super::queues::Queue;", Some("joins features")),
        ("features::queues::apply", "use super::resolve::Lookahead;", Some("could diverge")),
        ("state_machine::dispatch", "use crate::reads::Source;", Some("could diverge")),
        ("features::locks", "use crate::queues::Queue;", Some("begins with its layer")),
    ];
    for (from, source, expected) in cases {
        let mut modules = BTreeMap::from_iter(layers.map(|name| (module(name), Imports::new())));
        modules.insert(module(from), imports::imports(source));
        let (forbidden, _) = forbidden_imports(&modules);
        match expected {
            Some(why) => {
                assert!(forbidden.iter().any(|found| found.contains(why)), "{source}: {forbidden:?}")
            }
            None => assert!(forbidden.is_empty(), "{source}: {forbidden:?}"),
        }
    }
}

//! Modules of a crate have no import cycles, so that each can be read without those that use it.
//!
//! The modules of each folder are compared: `driver` with `transport`, `server::http` with `server::grpc`. A module and
//! those inside it are one thing: imports between them do not count. Tests may import anything.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use synod_repository::workspace;

/// Minimum number of imports between modules: if the search finds fewer, it is broken.
const MIN_IMPORTS: usize = 250;

/// The path of a module below its crate; empty for the crate itself.
pub(crate) type Module = Vec<String>;

/// A module's imports: the name that each has there, and its path as written.
pub(crate) type Imports = Vec<(String, Vec<String>)>;

/// Reads every module below `folder`, except tests and programs.
pub(crate) fn read(folder: &Path, module: &Module, modules: &mut BTreeMap<Module, Imports>) {
    for entry in fs::read_dir(folder).expect("a folder can be listed") {
        let path = entry.expect("a folder can be listed").path();
        let name = path.file_stem().expect("a file has a name").to_string_lossy().into_owned();
        let inner = [module.as_slice(), std::slice::from_ref(&name)].concat();
        if name == "tests" || name == "bin" {
            continue;
        } else if path.is_dir() {
            read(&path, &inner, modules);
        } else if path.extension().is_some_and(|ending| ending == "rs") {
            let is_folder = ["lib", "main", "mod"].contains(&name.as_str());
            let source = fs::read_to_string(&path).expect("a source is text");
            modules
                .entry(if is_folder { module.clone() } else { inner })
                .or_default()
                .extend(imports(&source));
        }
    }
}

/// The imports of a source, and the paths that it writes out.
pub(crate) fn imports(source: &str) -> Imports {
    let (source, _) = source.split_once("#[cfg(test)]\nmod tests {").unwrap_or((source, ""));
    let lines = source.lines().map(|line| line.split_once("//").map_or(line, |(code, _)| code).trim());
    let code = lines.collect::<Vec<_>>().join("\n");
    let mut found = Imports::new();
    for (at, _) in code.match_indices("use ") {
        let line = code[..at].rsplit('\n').next().unwrap_or_default();
        if (line.is_empty() || line.starts_with("pub"))
            && let Some((tree, _)) = code[at + "use ".len()..].split_once(';')
        {
            expand(&[], tree, &mut found);
        }
    }
    for word in code.split(|c: char| !c.is_ascii_alphanumeric() && c != '_' && c != ':') {
        // What ends with `::` is the beginning of a tree, which is read above.
        if ["crate::", "super::", "synod_log::"].iter().any(|start| word.starts_with(start))
            && !word.ends_with("::")
        {
            found.push((String::new(), word.split("::").map(str::to_owned).collect()));
        }
    }
    found
}

/// Adds every path of `a::{b, c::{self, d as e}}`.
fn expand(before: &[String], tree: &str, found: &mut Imports) {
    let (path, inner) = tree.split_once('{').unwrap_or((tree, ""));
    let (path, alias) = path.split_once(" as ").map_or((path, None), |(path, alias)| (path, Some(alias)));
    let mut path: Vec<String> =
        before.iter().cloned().chain(path.split("::").map(|part| part.trim().to_owned())).collect();
    path.retain(|part| !part.is_empty());
    if path.len() > 1 && path.last().is_some_and(|last| last == "self") {
        path.pop();
    }
    if inner.is_empty() {
        let name = alias.map(str::trim).or(path.last().map(String::as_str)).unwrap_or_default().to_owned();
        return found.push((name, path));
    }
    let (mut depth, mut start) = (0, 0);
    for (at, c) in inner.char_indices() {
        match c {
            '{' => depth += 1,
            ',' | '}' if depth == 0 => {
                if !inner[start..at].trim().is_empty() {
                    expand(&path, inner[start..at].trim(), found);
                }
                start = at + 1;
            }
            '}' => depth -= 1,
            _ => {}
        }
    }
}

/// The module in which the item at `path`, as `from` writes it, is defined. `None`: it is of another crate.
pub(crate) fn resolve(
    modules: &BTreeMap<Module, Imports>,
    from: &Module,
    path: &[String],
    depth: usize,
) -> Option<Module> {
    let (first, mut rest) = path.split_first()?;
    let mut at = match first.as_str() {
        "crate" => Module::new(),
        "self" => from.clone(),
        "super" => from[..from.len().checked_sub(1)?].to_vec(),
        name => [from.as_slice(), &[name.to_owned()]].concat(),
    };
    if !modules.contains_key(&at) {
        return None;
    }
    while let Some((name, after)) = rest.split_first() {
        let inner = [at.as_slice(), std::slice::from_ref(name)].concat();
        if name == "super" {
            at.pop();
        } else if modules.contains_key(&inner) {
            at = inner;
        } else {
            // An item of this module, or one that it has imported itself.
            let imported =
                modules[&at].iter().find(|(known, path)| known == name && depth < 8 && !path.is_empty());
            return imported.and_then(|(_, path)| resolve(modules, &at, path, depth + 1)).or(Some(at));
        }
        rest = after;
    }
    Some(at)
}

/// For each folder: its modules, the modules beside them that they import, and where they do.
type ImportGraph = BTreeMap<Module, BTreeMap<String, BTreeMap<String, String>>>;

fn graph(modules: &BTreeMap<Module, Imports>) -> ImportGraph {
    let mut graph = ImportGraph::new();
    for (from, imports) in modules {
        for to in imports.iter().filter_map(|(_, path)| resolve(modules, from, path, 0)) {
            let common = from.iter().zip(&to).take_while(|(a, b)| a == b).count();
            if let (Some(importing), Some(imported)) = (from.get(common), to.get(common)) {
                let folder = graph.entry(from[..common].to_vec()).or_default();
                let places = folder.entry(importing.clone()).or_default();
                places
                    .entry(imported.clone())
                    .or_insert_with(|| format!("{} imports {}", from.join("::"), to.join("::")));
            }
        }
    }
    graph
}

/// The imports that lead from a module back to itself, if any.
fn cycle(folder: &BTreeMap<String, BTreeMap<String, String>>) -> Option<Vec<&str>> {
    for start in folder.keys() {
        // How each module was first reached.
        let mut reached: BTreeMap<&str, (&str, &str)> = BTreeMap::new();
        let mut next = BTreeSet::from([start.as_str()]);
        while let Some(module) = next.pop_first() {
            for (to, place) in folder.get(module).into_iter().flatten() {
                if !reached.contains_key(to.as_str()) {
                    reached.insert(to, (module, place));
                    next.insert(to);
                }
            }
        }
        let mut way = Vec::new();
        let mut at = start.as_str();
        while let Some((from, place)) = reached.get(at) {
            way.push(*place);
            at = from;
            if at == start {
                way.reverse();
                return Some(way);
            }
        }
    }
    None
}

#[test]
fn no_import_cycles() {
    let (mut count, mut cycles) = (0, Vec::new());
    let manifest = fs::read_to_string(workspace().join("Cargo.toml")).expect("the manifest can be read");
    let (members, _) = manifest.split_once("\n]").expect("the manifest begins with the members");
    for name in members.lines().filter_map(|line| line.trim().strip_prefix('"')?.strip_suffix("\",")) {
        let mut modules = BTreeMap::new();
        read(&workspace().join(name).join("src"), &Module::new(), &mut modules);
        for (folder, graph) in graph(&modules) {
            count += graph.values().map(BTreeMap::len).sum::<usize>();
            if let Some(way) = cycle(&graph) {
                let place = [&[format!("{name}/src")], folder.as_slice()].concat().join("/");
                cycles.push(format!("in {place}:\n  {}", way.join("\n  ")));
            }
        }
    }
    assert!(count >= MIN_IMPORTS, "only {count} imports between modules were found");
    assert!(
        cycles.is_empty(),
        "these imports form a cycle; move what both sides need to a module that imports neither:\n{}",
        cycles.join("\n")
    );
}

#[test]
fn consensus_sees_the_log_through_one_module() {
    let mut modules = BTreeMap::new();
    read(&workspace().join("sidecar/paxos/src"), &Module::new(), &mut modules);
    modules.retain(|_, imports| imports.iter().any(|(_, path)| path[0] == "synod_log"));
    assert_eq!(Vec::from_iter(modules.into_keys()), [["log"]]);
}

#[test]
fn cycle_is_found() {
    let module = |name: &str| -> Module {
        name.split("::").filter(|part| !part.is_empty()).map(str::to_owned).collect()
    };
    let sources = [
        ("", "mod a;\nmod b;\nmod c;\n"),
        ("a", "mod inner;\npub use inner::{Thing, Other as Renamed};\nuse crate::c::{\n    self,\n};\n"),
        ("a::inner", "//! use crate::b::Comment;\nuse super::Thing;\npub(crate) struct Thing;\n"),
        ("b", "use crate::{a::Renamed, c::Item};\n"),
        ("c", "use std::fmt;\npub struct Item;\n#[cfg(test)]\nmod tests {\n    use crate::a::Thing;\n}\n"),
    ];
    let mut modules: BTreeMap<Module, Imports> =
        sources.iter().map(|(name, source)| (module(name), imports(source))).collect();
    let found = graph(&modules);
    assert_eq!(found.values().find_map(cycle), None, "{found:?}");
    assert_eq!(found[&module("")]["b"]["a"], "b imports a::inner");

    modules.insert(module("c"), imports("fn made() -> crate::b::Made {}\n"));
    let found = graph(&modules);
    assert_eq!(cycle(&found[&module("")]), Some(vec!["a imports c", "c imports b", "b imports a::inner"]));
}

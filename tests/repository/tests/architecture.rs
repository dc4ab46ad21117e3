//! docs: design/architecture.md and design/multi-paxos.md describe the code as it is.

use std::collections::BTreeSet;
use std::fs;

use synod_repository::workspace;

/// The folders of the workspace's members that are no part of the product.
const TOOLS: [&str; 3] = ["tests/", "examples/", "sdk/conformance"];

fn read(path: &str) -> String {
    fs::read_to_string(workspace().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// The words in backticks.
fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

#[test]
fn crate_table_equals_the_manifests() {
    let (page, mut listed, mut above) =
        (read("docs/design/architecture.md"), BTreeSet::new(), BTreeSet::new());
    for row in page.lines().filter(|line| line.starts_with("| `synod-")) {
        let [_, name, folder, _, dependencies, _] = row.split('|').collect::<Vec<_>>()[..] else {
            panic!("{row} must have four columns")
        };
        let [name, folder] = [name, folder].map(|cell| cell.trim().trim_matches('`').trim_end_matches('/'));
        let manifest = read(&format!("{folder}/Cargo.toml"));
        assert!(manifest.contains(&format!("\nname = \"{name}\"\n")), "{folder} is not {name}");
        let section =
            manifest.split("\n[").find(|section| section.starts_with("dependencies]")).unwrap_or_default();
        let names = section.lines().filter_map(|line| line.split([' ', '.']).next());
        let actual: BTreeSet<&str> = names.filter(|name| name.starts_with("synod-")).collect();
        assert_eq!(quoted(dependencies).collect::<BTreeSet<_>>(), actual, "the dependencies of {name}");
        assert!(actual.iter().all(|other| above.contains(*other)), "{name} uses a crate below it");
        above.insert(name);
        listed.insert(folder);
    }
    let manifest = read("Cargo.toml");
    let (members, _) = manifest.split_once("\n]").expect("the manifest begins with the members");
    let members = members.lines().filter_map(|line| line.trim().strip_prefix('"')?.strip_suffix("\","));
    let product: BTreeSet<&str> =
        members.filter(|folder| !TOOLS.iter().any(|tool| folder.starts_with(tool))).collect();
    assert_eq!(listed, product);
}

#[test]
fn named_paths_exist() {
    let page = read("docs/design/architecture.md");
    let paths: Vec<&str> = page.lines().flat_map(quoted).filter(|word| word.contains('/')).collect();
    assert!(paths.len() >= 15, "only {paths:?} were found");
    let missing: Vec<_> = paths.iter().filter(|path| !workspace().join(path).exists()).collect();
    assert!(missing.is_empty(), "{missing:?} do not exist");
}

/// Each row of the page's tables names a file, and then functions or tests in that file.
#[test]
fn multi_paxos_page_names_real_code_and_tests() {
    let page = read("docs/design/multi-paxos.md");
    let rows: Vec<&str> = page.lines().filter(|line| line.starts_with('|') && line.contains('`')).collect();
    assert!(rows.len() >= 30, "only {rows:?} were found");
    for row in rows {
        let mut names = quoted(row);
        let file = names.next().expect("a row names a file");
        let source = read(file);
        for name in names {
            assert!(source.contains(&format!("fn {name}(")), "{file} has no function {name}");
        }
    }
}

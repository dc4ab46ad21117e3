//! The documentation's index is complete, and its install commands work without a published package.

use std::fs;

use synod_repository::{files, relative, workspace};

/// Commands that fetch the packages which they name from a registry.
const INSTALLERS: [&str; 15] = [
    "pip install",
    "pip3 install",
    "uv add",
    "poetry add",
    "npm install",
    "npm i",
    "npx",
    "go get",
    "go install",
    "cargo add",
    "cargo install",
    "brew install",
    "krew install",
    "docker pull",
    "docker run",
];

/// Whether a word names one of our packages in a registry, and not a file or folder.
fn is_our_package(word: &str) -> bool {
    let name = word.trim_matches(['"', '\'']).trim_start_matches('@');
    let is_file = [".tgz", ".whl"].iter().any(|ending| name.ends_with(ending));
    (name.starts_with("synod") || name.starts_with("kubectl-synod")) && !is_file
}

/// Whether a line has a command that would fetch one of our packages from a registry.
fn installs_from_registry(line: &str) -> bool {
    line.split(['`', '#', ';', '|', '&']).any(|command| {
        let arguments = |installer: &str| {
            let (_, rest) = command.split_once(&format!("{installer} "))?;
            Some(rest.split_whitespace())
        };
        let mut packages = INSTALLERS.into_iter().filter_map(arguments).flatten();
        // Helm's first argument is the name of the release.
        let mut charts =
            ["helm install", "helm upgrade"].into_iter().filter_map(|helm| arguments(helm)?.nth(1));
        let names_its_source = command.contains("--path ") || command.contains("--git ");
        !names_its_source && (packages.any(is_our_package) || charts.any(is_our_package))
    })
}

/// Anyone could register these names, and a reader would then run a stranger's code.
#[test]
fn no_install_command_names_an_unpublished_package() {
    let (mut count, mut found) = (0, Vec::new());
    for path in files(&workspace(), &[".md", "Dockerfile"]) {
        let text = fs::read_to_string(&path).expect("a page is text");
        count += INSTALLERS.iter().filter(|installer| text.contains(**installer)).count();
        let lines = text.lines().filter(|line| installs_from_registry(line));
        found.extend(lines.map(|line| format!("{}: {line}", relative(&path))));
    }
    assert!(count >= 10, "only {count} install commands were found");
    assert!(found.is_empty(), "install these packages from a clone instead:\n{}", found.join("\n"));
}

#[test]
fn install_commands_are_told_apart() {
    for line in [
        "Run `pip install --upgrade synod-client`.",
        "npm install typescript @synod/client   # from npm",
        "cd app && go get synod.dev/sdk/go",
        "cargo add synod-client",
        "helm install synod synod/synod",
        "docker run --rm synod/synod-sidecar",
    ] {
        assert!(installs_from_registry(line), "{line}");
    }
    for line in [
        "`pip install ./sdk/python` installs `synod`.",
        "RUN npm install synod-client.tgz",
        "cargo install --path operator --bin kubectl-synod",
        "cargo add --git URL synod-client",
        "helm install synod charts/synod --namespace synod-system",
    ] {
        assert!(!installs_from_registry(line), "{line}");
    }
}

/// The site has only the pages that begin an item of the index, and those in a folder that does.
#[test]
fn index_lists_every_page() {
    let docs = workspace().join("docs");
    let index = fs::read_to_string(docs.join("README.md")).expect("the index");
    let items =
        index.lines().filter_map(|line| line.strip_prefix("- [")?.split_once("](")?.1.split_once(')'));
    let listed: Vec<_> = items.map(|(target, _)| docs.join(target)).collect();
    let mut pages = files(&docs, &[".md"]);
    pages.retain(|page| *page != docs.join("README.md"));
    pages.retain(|page| !listed.iter().any(|item| item == page || page.parent() == Some(item)));
    let missing: Vec<String> = pages.iter().map(|page| relative(page)).collect();
    assert!(missing.is_empty(), "docs/README.md needs an item for each of {missing:?}");
}

//! Everything that is released has the version of the workspace.

use std::fs;

use synod_repository::{files, relative, workspace};

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Files that declare a version, and the text before its first occurrence.
const DECLARATIONS: [(&str, &str); 10] = [
    ("CHANGELOG.md", "\n## "),
    ("README.md", "This is version "),
    ("charts/synod/Chart.yaml", "\nversion: "),
    ("charts/synod/Chart.yaml", "\nappVersion: "),
    ("manifests/olm/manifests/synod.clusterserviceversion.yaml", "name: synod.v"),
    ("sdk/python/pyproject.toml", "\nversion = \""),
    ("sdk/python/src/synod/__init__.py", "__version__ = \""),
    ("sdk/typescript/package.json", "\"version\": \""),
    ("sdk/typescript/package-lock.json", "\"version\": \""),
    ("operator/src/manifests.rs", "registry.invalid/synod-sidecar:"),
];

/// The text before a version wherever a page, manifest or package refers to an image or an SDK.
const REFERENCES: [&str; 9] = [
    "/synod-sidecar:",
    "/synod-operator:",
    "registry.invalid/journal:",
    "REGISTRY/journal:",
    "REGISTRY/kv:",
    "\n  tag: ",
    ".tag=",
    "synod.dev/sdk/go v",
    "\"@synod/client\": \"^",
];

/// The versions that follow `prefix` in a text. A placeholder such as `NEW-TAG`, or a hash, is none.
fn versions_after<'a>(text: &'a str, prefix: &'a str) -> impl Iterator<Item = &'a str> {
    let rests = text.split(prefix).skip(1).filter(|rest| rest.starts_with(|c: char| c.is_ascii_digit()));
    rests
        .filter_map(|rest| rest.split(|c: char| !c.is_ascii_alphanumeric() && !".-".contains(c)).next())
        .map(|word| word.trim_end_matches('.'))
        .filter(|word| word.contains('.'))
}

#[test]
fn every_package_declares_the_version() {
    for (file, prefix) in DECLARATIONS {
        let text = fs::read_to_string(workspace().join(file)).expect(file);
        // Python has its own spelling of a development version (PEP 440).
        let suffix = if file.starts_with("sdk/python/") { ".dev0" } else { "-dev" };
        let version = VERSION.replace("-dev", suffix);
        assert_eq!(versions_after(&text, prefix).next(), Some(version.as_str()), "{file}, after {prefix:?}");
    }
}

#[test]
fn every_reference_names_the_version() {
    let paths = files(&workspace(), &[".md", ".yaml", "Dockerfile", "go.mod", "package.json"]);
    let read = |path| (relative(path), fs::read_to_string(path).expect("a file is text"));
    let texts: Vec<(String, String)> = paths.iter().map(|path| read(path.as_path())).collect();
    for prefix in REFERENCES {
        let mut count = 0;
        for (file, text) in &texts {
            for version in versions_after(text, prefix) {
                assert_eq!(version, VERSION, "{file}, after {prefix:?}");
                count += 1;
            }
        }
        assert!(count > 0, "no file has a version after {prefix:?}");
    }
}

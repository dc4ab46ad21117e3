//! Documents that are generated from the .proto files are current. `SYNOD_WRITE=1` writes them.

use std::path::Path;
use synod_proto::RetryClass;

const START_MARK: &str = "<!-- reasons: made from errors.proto -->\n";
const END_MARK: &str = "<!-- reasons end -->";

#[test]
fn the_table_of_reasons_is_current() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/operate/troubleshooting.md");
    let text = std::fs::read_to_string(&path).unwrap();
    let (before, rest) = text.split_once(START_MARK).expect("troubleshooting.md has the mark");
    let (found, after) = rest.split_once(END_MARK).expect("troubleshooting.md has the end mark");
    let wanted = synod_proto::table::reasons();
    if std::env::var_os("SYNOD_WRITE").is_some() {
        std::fs::write(&path, format!("{before}{START_MARK}{wanted}{END_MARK}{after}")).unwrap();
        return;
    }
    assert_eq!(
        found, wanted,
        "to write it: SYNOD_WRITE=1 cargo test -p synod-proto --test proto documented::"
    );
}

/// The file of each SDK that says which errors are not final: its path, its template and its indentation.
const RETRY_TABLES: [[&str; 3]; 3] = [
    [
        "go/synod/retry_classes.go",
        "// NOTICE\n\npackage synod\n\nvar retryReasons = []Reason{\n<retry>}\n\nvar waitReasons = []Reason{\n<wait>}\n",
        "\t",
    ],
    [
        "python/src/synod/_retry_classes.py",
        "\"\"\"NOTICE\"\"\"\n\nRETRY_REASONS = {\n<retry>}\nWAIT_REASONS = {\n<wait>}\n",
        "    ",
    ],
    [
        "typescript/src/retry-classes.ts",
        "// NOTICE\n\n// biome-ignore format: generated\nexport const RETRY_REASONS = [\n<retry>];\n\n// biome-ignore format: generated\nexport const WAIT_REASONS = [\n<wait>];\n",
        "  ",
    ],
];

#[test]
fn every_sdk_has_the_same_final_errors() {
    for [path, template, indent] in RETRY_TABLES {
        let lines = |class| {
            let words = synod_proto::table::reasons_of(class);
            String::from_iter(words.iter().map(|word| format!("{indent}{word:?},\n")))
        };
        let wanted = template
            .replace("NOTICE", "Code generated from proto/src/reason.rs by `make fix`. DO NOT EDIT.")
            .replace("<retry>", &lines(RetryClass::Retry))
            .replace("<wait>", &lines(RetryClass::Wait));
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../sdk").join(path);
        if std::env::var_os("SYNOD_WRITE").is_some() {
            std::fs::write(&path, &wanted).unwrap();
        }
        assert_eq!(std::fs::read_to_string(&path).unwrap(), wanted, "to write it: make fix");
    }
}

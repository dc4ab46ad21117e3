//! Documents that are generated from the .proto files are current. `SYNOD_WRITE=1` writes them.

use std::path::Path;

const START_MARK: &str = "<!-- reasons: made from errors.proto -->\n";
const END_MARK: &str = "<!-- reasons end -->";

#[test]
fn the_table_of_reasons_is_current() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/guides/troubleshooting.md");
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

//! A log moves by an export and an import, and starts from the bucket (docs: operate/move.md, "On Kubernetes").

use std::fs;

use serde_json::json;
use synod_e2e::s3::{ENCRYPTION_KEY, SECRET_KEY};

use super::backup::{append_and_flush, small_log};

#[test]
#[ignore = "suite: e2e"]
fn imported_archive_starts_a_cluster() {
    let (test, s3) = small_log("import");
    append_and_flush(&test, "two");
    let folder = tempfile::tempdir().unwrap();
    for (file, text) in [
        ("credentials/AWS_ACCESS_KEY_ID", "synod"),
        ("credentials/AWS_SECRET_ACCESS_KEY", SECRET_KEY),
        ("keys/first", ENCRYPTION_KEY),
    ] {
        let path = folder.path().join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    let address = s3.test.get("pod", "s3")["status"]["podIP"].as_str().unwrap().to_owned();
    let store = format!(
        "--backup-endpoint http://{address}:9000 --backup-credentials-dir credentials --backup-keys-dir keys"
    );
    let namespace = &test.namespace;
    for command in [
        format!(
            "synod admin export --format log --archive s3://backups/synod/{namespace}/log {store} > log.jsonl"
        ),
        format!("synod admin import log.jsonl --to s3://backups/imported/{namespace}/moved {store}"),
    ] {
        let (succeeded, output) = test.shell(&format!("cd {} && {command}", folder.path().display()));
        assert!(succeeded, "{command}: {output}");
    }

    let from = json!({
        "url": "s3://backups/imported", "endpoint": s3.endpoint(),
        "credentials": { "secretName": "s3" }, "encryption": { "secretName": "keys" },
    });
    test.apply_log("moved", 3, &format!(", restoreFrom: {from}"));
    test.wait_log("moved", 3);
    assert_eq!(test.log("moved-2"), test.log("log-0"));
    assert_eq!(test.append("moved-1", &["three"]), [3]);
}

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
    // This machine has no route to the pods, so the store is forwarded to a port on loopback.
    let script = format!(
        r#"
        set -e
        coproc exec kubectl port-forward --address 127.0.0.1 -n {store_namespace} pod/s3 :9000
        trap 'kill $COPROC_PID' EXIT
        read -r _forwarding _from address _ <&"${{COPROC[0]}}"
        store="--backup-endpoint http://$address --backup-credentials-dir credentials --backup-keys-dir keys"
        cd {folder}
        synod admin export --format log --archive s3://backups/synod/{namespace}/log $store > log.jsonl
        synod admin import log.jsonl --to s3://backups/imported/{namespace}/moved $store
        "#,
        store_namespace = s3.test.namespace,
        namespace = test.namespace,
        folder = folder.path().display(),
    );
    let (succeeded, output) = test.shell(&script);
    assert!(succeeded, "{output}");

    let from = json!({
        "url": "s3://backups/imported", "endpoint": s3.endpoint(),
        "credentials": { "secretName": "s3" }, "encryption": { "secretName": "keys" },
    });
    test.apply_log("moved", 3, &format!(", restoreFrom: {from}"));
    test.wait_log("moved", 3);
    assert_eq!(test.log("moved-2"), test.log("log-0"));
    assert_eq!(test.append("moved-1", &["three"]), [3]);
}

//! Stores that respond wrongly or hold foreign objects, and the options of S3.

use super::servers::credentials;
use super::*;
use crate::common::append_numbers;
use std::ffi::OsStr;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::symlink;
use std::sync::mpsc;

/// Starts a server that responds to each listing with `page`, has no objects, and denies uploads. Returns its URL, and the
/// heads of the uploads.
fn serve(page: &'static str) -> (String, mpsc::Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (url, (uploads, heads)) = (format!("http://{}", listener.local_addr().unwrap()), mpsc::channel());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map(|stream| BufReader::new(stream.unwrap())) {
            let lines = stream.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
            let head = lines.collect::<Vec<_>>().join("\n");
            let (status, body) = if head.starts_with("PUT") {
                drop(uploads.send(head));
                ("403 Forbidden", "")
            } else if head.contains("list-type=") || head.contains("comp=list") {
                (if page.starts_with("<Error>") { "404 Not Found" } else { "200 OK" }, page)
            } else {
                ("404 Not Found", "")
            };
            let response = format!(
                "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
                body.len()
            );
            // The client may have given up.
            drop(
                stream
                    .get_mut()
                    .write_all(response.as_bytes())
                    .and_then(|()| stream.read_to_end(&mut Vec::new())),
            );
        }
    });
    (url, heads)
}

const EMPTY: &str = "<ListBucketResult><IsTruncated>false</IsTruncated></ListBucketResult>";

#[test]
fn only_a_complete_listing_means_that_there_is_no_archive() {
    let secrets = credentials("a-secret-key");
    fs::write(secrets.path().join("AZURE_STORAGE_ACCOUNT_NAME"), "account").unwrap();
    fs::write(secrets.path().join("AZURE_STORAGE_ACCOUNT_KEY"), "c2VjcmV0").unwrap();
    for (url, page, message) in [
        ("s3://b/p", EMPTY, "no archive"),
        ("s3://b/p", "<Error><Code>NoSuchBucket</Code></Error>", "has no bucket for s3://b/p"),
        ("az://b/p", "<Error><Code>ContainerNotFound</Code></Error>", "has no bucket for az://b/p"),
        ("s3://b/p", "<html><body>It works</body></html>", "not a complete listing"),
        ("s3://b/p", "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>", "is truncated"),
        ("az://b/p", "<EnumerationResults><Blobs/><NextMarker/></EnumerationResults>", "no archive"),
        ("az://b/p", "<EnumerationResults><Blobs/></EnumerationResults>", "whether it is complete"),
    ] {
        let access = ["--backup-endpoint", &serve(page).0, "--backup-credentials-dir", text(secrets.path())];
        let error = run_failing(&[&["admin", "backup", "list", url], &access[..]].concat());
        assert!(error.contains(message), "{page}: {error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn uploads_have_a_checksum_unless_it_is_disabled_and_name_the_kms_key() {
    let (cluster, secrets) = (Cluster::start_formed(1).await, credentials("a-secret-key"));
    let upload = |options: &[&str]| {
        let (endpoint, uploads) = serve(EMPTY);
        let save = ["admin", "backup", "save", "s3://b/p", "--socket", text(&cluster.members[0].socket)];
        let access = ["--backup-endpoint", &endpoint, "--backup-credentials-dir", text(secrets.path())];
        let error = run_failing(&[&save[..], &access, options].concat());
        uploads.try_recv().expect(&error)
    };
    let head = upload(&[]);
    assert!(head.contains("x-amz-checksum-sha256: ") && !head.contains("encryption"), "{head}");
    let head = upload(&["--backup-disable-checksums", "--backup-kms-key-id=alias/synod"]);
    assert!(head.contains("encryption: aws:kms") && head.contains("aws-kms-key-id: alias/synod"), "{head}");
    assert!(!head.contains("x-amz-checksum"), "{head}");
}

#[tokio::test(flavor = "multi_thread")]
async fn foreign_files_are_skipped_with_a_warning_but_an_unreadable_archive_is_not() {
    let (cluster, bucket) = (Cluster::start_formed(1).await, tempfile::tempdir().unwrap());
    let (member, url) = (&cluster.members[0], text(bucket.path()));
    append_numbers(&member.client(), 3).await;
    run_json(&["admin", "backup", "save", url, "--socket", text(&member.socket)]);
    let archive = bucket.path().join(cluster.cluster_id.to_string());
    for dir in [bucket.path(), &archive, &archive.join("slots")] {
        for name in [&b"Icon\r"[..], b"latin-\xe4", b"notes.txt"] {
            fs::write(dir.join(OsStr::from_bytes(name)), "").unwrap();
        }
        symlink("loop", dir.join("loop")).unwrap();
    }
    let verified = command(&["admin", "backup", "verify", url]);
    let warnings = stderr(&verified);
    assert!(verified.status.success(), "{warnings}");
    for name in ["slots/Icon", "slots/latin-", "slots/notes.txt", "slots/loop"] {
        assert_eq!(warnings.matches(name).count(), 1, "{name}: {warnings}");
    }
    symlink(".", archive.join("cycle")).unwrap();
    assert_eq!(read_all(&restore(url, &[]).await.members[0].client()).await.len(), 3);

    symlink("/not/mounted", bucket.path().join(uuid::Uuid::new_v4().to_string())).unwrap();
    assert!(run_failing(&["admin", "backup", "list", url]).contains("cannot be listed"));
}

//! Files of only entries, as other systems write them and people save them.

use super::*;
use crate::machine_commands::start_bank;
use serde_json::json;
use std::time::{Duration, SystemTime};
use synod_client::{NewEntry, Query};

const CLEAN: &str = r#"{"index":1,"text":"kettle","time":"2020-01-01T00:00:00Z","type":"placed","tags":["order:17"]}
{"index":2,"base64":"/wA=","time":"2020-01-01T00:00:00.5Z","headers":{"schedule":"daily"}}
{"index":5,"text":"30","time":"2021-06-01T10:00:00Z","type":"paid","tags":["order:17","user:1"],"grant":"shop"}
"#;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_file_as_people_save_it_gives_the_same_log() {
    let saved = format!("\u{feff}\r\n{}\r\n  \r\n", CLEAN.replace('\n', "\r\n\r\n"));
    let other_spelling = CLEAN
        .replace("2021-06-01T10:00:00Z", "2021-06-01 12:00:00.000+02:00")
        .replace(r#""order:17","user:1""#, r#""user:1", "order:17""#);
    for file in [CLEAN, &saved, &format!("\u{feff}{CLEAN}"), CLEAN.trim_end(), &other_spelling] {
        let mut log = Imported::start(file, "").await;
        assert_eq!(log.payloads("--stream order:17"), ["kettle", "30"]);
        log.stop();
        assert_eq!(succeed(log.dir.path(), "admin export new", b""), CLEAN);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn entries_need_no_index_and_no_time() {
    let before = SystemTime::now();
    let file = r#"{"index": 0, "text": "5", "type": "deposit", "tags": ["account:1"]}
                  {"text": "7", "type": "deposit", "tags": ["account:1"], "time": null}"#;
    let log = Imported::start(file, "--renumber").await;
    let (entries, version) = log.member.client().stream("account:1").load().await.unwrap();
    assert_eq!(version, 2);
    assert!(entries.iter().all(|entry| entry.time > Some(before)), "{entries:?}");
    assert!(log.member.client().stream("account:1").append("conflict", 1).await.is_err());
    let bank = start_bank(&log.member, "bank", "v1").await.unwrap();
    assert_eq!(bank.propose(NewEntry::new("1").event_type("deposit")).await.unwrap(), 13);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_machine_does_not_replay_a_file_that_lacks_entries() {
    let file = r#"{"index": 1001, "text": "5", "type": "deposit"}"#;
    let dir = tempfile::tempdir().unwrap();
    assert!(
        succeed(dir.path(), "admin import - --to archive", file.as_bytes())
            .contains("up to index 1000 are missing")
    );
    let log = Imported::start(file, "").await;
    assert_eq!(log.payloads("--type deposit"), ["5"]);
    let error = start_bank(&log.member, "bank", "v1").await.err().unwrap().to_string();
    assert!(error.contains("COMPACTED"), "{error}");

    let raw_read = |options: &str| {
        stderr(&synod(log.dir.path(), &format!("read --from 1 --socket new.sock {options}"), b""))
    };
    let advice = raw_read("--mode raw");
    assert!(advice.contains("`retained_only` in a read that is not raw"), "{advice}");
    assert_eq!(raw_read("--retained-only"), "");
}

#[test]
#[ignore = "suite: process"]
fn an_imported_erasure_is_exported_only_after_a_restore() {
    let dir = tempfile::tempdir().unwrap();
    let file = format!(r#"{CLEAN}{{"tags": ["user:1"], "tombstone": "erase"}}"#);
    succeed(dir.path(), "admin import - --to archive", file.as_bytes());
    let refused = synod(dir.path(), "admin export --format log --archive archive", b"");
    assert!(stderr(&refused).contains("`synod admin restore`") && refused.stdout.is_empty(), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn entries_age_from_their_own_times() {
    let days_ago = |days: u64| humantime::format_rfc3339(SystemTime::now() - Duration::from_hours(24 * days));
    let line = |days| json!({ "text": format!("{days} days"), "time": days_ago(days).to_string(), "tags": ["codes:ann"] });
    let log = Imported::start(&[400, 11, 9, 0].map(|days| line(days).to_string()).join("\n"), "").await;
    log.admin("retention set - --yes", "{gracePeriod: 0s, rules: [{category: codes, maxAge: 10d}]}");
    until("the old entries expire", || async {
        let payloads = log.payloads("--stream codes:ann --mode state");
        if payloads == ["9 days", "0 days"] { Ok(()) } else { Err(payloads) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn tombstones_and_due_times_take_effect() {
    let file = r#"{"text": "address", "tags": ["order:1", "user:1"]}
        {"text": "basket", "tags": ["cart:1"]}
        {"tags": ["user:1"], "tombstone": "erase"}
        {"tags": ["cart:1"], "tombstone": "idle"}
        {"text": "later", "type": "job", "due_time": "2190-01-01T00:00:00Z"}
        {"text": "overdue", "type": "job", "due_time": "2020-01-01T00:00:00Z"}"#;
    let mut log = Imported::start(file, "").await;
    assert_eq!(log.entries()[0]["redacted"], true);
    assert!(log.payloads("--stream cart:1 --mode state").is_empty());
    let queue = log.member.client().queue("jobs");
    queue.create(Query::types(["job"])).await.unwrap();
    let job = crate::streams::claim_one(&queue).await;
    assert_eq!(job.entry.payload, "overdue");
    assert!(queue.claim(1, Duration::ZERO).await.unwrap().is_empty());

    log.admin("purge --timeout 60s", "");
    log.stop();
    let exported = succeed(log.dir.path(), "admin export --format log new", b"");
    assert!(
        !exported.contains("basket") && !exported.contains("user:1") && exported.contains("later"),
        "{exported}"
    );
}

#[test]
#[ignore = "suite: process"]
fn a_bad_record_is_named_by_its_line_and_leaves_nothing() {
    let too_large = json!({ "text": "x".repeat(2 << 20) }).to_string();
    for (line, cause) in [
        (r#"{"payload": "x"}"#, "unknown field `payload`"),
        (r#"{"type": "x"}"#, "either `text` or `base64`"),
        (r#"{"text": "x", "base64": "eA=="}"#, "either `text` or `base64`"),
        (r#"{"text": {"a": 1}}"#, "expected a string"),
        (r#"{"base64": "?"}"#, "invalid Base64"),
        (r#"{"text": "x", "tags": ["order:*"]}"#, "order:*"),
        (r#"{"text": "x", "index": 5}"#, "--renumber"),
        (r#"{"text": "x", "index": 18446744073709551615}"#, "to at most"),
        (r#"{"text": "x", "time": "2021-01-01T00:00:00Z"}"#, "sort the file"),
        (r#"{"text": "x", "time": "2999-01-01T00:00:00Z"}"#, "in the future"),
        (r#"{"text": "x", "time": "2022-01-01T00:00:00"}"#, "with its zone"),
        (r#"{"text": "x", "time": 1700000000}"#, "with its zone"),
        (r#"{"text": "x", "due_time": "9999-12-31T23:59:59-01:00"}"#, "to 9999"),
        (r#"{"text": "x", "time": "1970-01-01T00:00:00Z"}"#, "no entry can have the time"),
        (r#"{"text": "x", "headers": {"a": "1", "a": "2"}}"#, r#"the header "a" is repeated"#),
        (r#"{"text": "x", "redacted": true}"#, "no payload and no headers"),
        (r#"{"headers": {"a": "1"}, "redacted": true}"#, "no payload and no headers"),
        (r#"{"text": "x", "index": 1.8446744073709552e+19}"#, "has rounded this number"),
        (r#"{"text": "x", "index": 18446744073709552000}"#, "has rounded this number"),
        (r#"{"tombstone": "delete"}"#, "only tag"),
        (r#"{"text": "x", "internal": {"following": 1}}"#, "record `log`"),
        (r#"{"end": {"lines": 3}}"#, "record `log`"),
        (r#"{"text": "x"#, "truncated"),
        ("{\"text\": \"x\"}\r{\"text\": \"y\"}", "carriage return"),
        ("{", "jq -c"),
        ("index,text", "no JSON object"),
        (&too_large, "the limit is"),
    ] {
        let message = rejection(format!("{CLEAN}\n{line}\n").as_bytes());
        assert!(message.contains("line 5: ") && message.contains(cause), "{cause}: {message}");
    }
    let utf16 = Vec::from_iter(format!("\u{feff}{CLEAN}").encode_utf16().flat_map(u16::to_le_bytes));
    for (file, cause) in [
        (&b"\n\n"[..], "is empty"),
        (&utf16, "UTF-16"),
        (b"{\"text\": \"caf\xe9\"}", "not UTF-8"),
        (b"\x1f\x8b\x08", "compressed"),
        (b"[{\"text\": \"x\"}]", "JSON array"),
        (b"{\"log\": {\"format\": 2, \"new\": true}}", "use a newer one"),
    ] {
        let message = rejection(file);
        assert!(message.contains(cause), "{cause}: {message}");
    }
}

#[test]
#[ignore = "suite: process"]
fn an_import_does_not_join_another_archive() {
    let dir = tempfile::tempdir().unwrap();
    succeed(dir.path(), "admin import - --to archive", CLEAN.as_bytes());
    assert!(
        stderr(&synod(dir.path(), "admin import - --to archive", CLEAN.as_bytes()))
            .contains("already has the archive")
    );
    assert_eq!(std::fs::read_dir(dir.path().join("archive")).unwrap().count(), 1);
}

#[test]
#[ignore = "suite: process"]
fn an_import_that_is_stopped_while_it_stores_can_be_repeated() {
    use rustix::process::{Pid, Signal, kill_process};
    let dir = tempfile::tempdir().unwrap();
    // Random text does not compress, so the archive has several parts.
    let line = |_| {
        format!(
            "{{\"text\": \"{}\"}}\n",
            String::from_iter((0..300).map(|_| uuid::Uuid::new_v4().to_string()))
        )
    };
    std::fs::write(dir.path().join("file"), String::from_iter((0..3_000).map(line))).unwrap();
    for (signal, to) in [(Signal::INT, "interrupted"), (Signal::KILL, "killed")] {
        let mut import = binary();
        import
            .args(["admin", "import", "file", "--to", to])
            .current_dir(dir.path())
            .env("TMPDIR", dir.path());
        let mut import = import.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
        let archive = dir.path().join(to);
        while count_files(&archive) < 2 && import.try_wait().unwrap().is_none() {
            std::thread::sleep(std::time::Duration::from_micros(200));
        }
        if import.try_wait().unwrap().is_none() {
            kill_process(Pid::from_child(&import), signal).unwrap();
        }
        let has_ended_first = import.wait().unwrap().success();
        let retry = || synod(dir.path(), &format!("admin import - --to {to}"), CLEAN.as_bytes());
        if signal == Signal::INT && !has_ended_first {
            assert_eq!(count_files(&archive), 0);
            assert!(retry().status.success());
        } else if !synod(dir.path(), &format!("admin backup verify {to}"), b"").status.success() {
            assert!(stderr(&retry()).contains("delete that folder if an import was killed"));
        }
    }
}

fn count_files(dir: &Path) -> usize {
    let paths = std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.map(|path| if path.is_dir() { count_files(&path) } else { 1 }).sum()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn an_interrupted_import_leaves_nothing() {
    let (dir, scratch) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut import = binary();
    import
        .args(["admin", "import", "-", "--to=archive"])
        .current_dir(dir.path())
        .env("TMPDIR", scratch.path());
    let mut import = import.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut input = import.stdin.take().unwrap();
    // More than a pipe holds, so the import has begun to read when this returns.
    input.write_all("{\"text\": \"x\"}\n".repeat(20_000).as_bytes()).unwrap();
    rustix::process::kill_process(rustix::process::Pid::from_child(&import), rustix::process::Signal::INT)
        .unwrap();
    assert!(stderr(&import.wait_with_output().unwrap()).contains("interrupted"));
    for folder in [&dir.path().join("archive"), scratch.path()] {
        assert_eq!(std::fs::read_dir(folder).map_or(0, Iterator::count), 0, "{}", folder.display());
    }
}

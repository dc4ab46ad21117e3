//! Files as people save them, and values as scripts take them (docs: reference/input.md).

use crate::common::ca::Ca;
use crate::common::{Cluster, Member, binary, stderr, until};
use serde_json::json;
use std::path::Path;
use std::process::Output;

fn as_on_windows(text: &str) -> String {
    format!("\u{feff}{}\r\n\r\n", text.trim_end().replace('\n', "\r\n"))
}

fn as_utf16(text: &str) -> Vec<u8> {
    as_on_windows(text).encode_utf16().flat_map(u16::to_le_bytes).collect()
}

fn synod(member: &Member, arguments: &[&str], input: impl AsRef<[u8]>) -> Output {
    let path = member.socket.with_extension("input");
    std::fs::write(&path, input).unwrap();
    let input = std::fs::File::open(path).unwrap();
    binary().env("SYNOD_SOCKET", &member.socket).args(arguments).stdin(input).output().unwrap()
}

#[track_caller]
fn stdout(output: Output) -> String {
    assert!(output.status.success(), "{}", stderr(&output));
    String::from_utf8(output.stdout).unwrap()
}

#[track_caller]
fn assert_names_utf16(output: &Output) {
    assert!(!output.status.success() && stderr(output).contains("UTF-16"), "{output:?}");
}

/// What a command prints to a terminal.
fn on_terminal(member: &Member, arguments: &str) -> String {
    let line =
        format!("'{}' {arguments} --socket '{}'", binary().get_program().display(), member.socket.display());
    let output = std::process::Command::new("script").args(["-qec", &line, "/dev/null"]).output();
    stdout(output.unwrap()).replace("\r\n", "\n")
}

#[tokio::test(flavor = "multi_thread")]
async fn lines_lose_their_ends_and_binary_input_keeps_its_bytes() {
    let cluster = Cluster::start_formed(1).await;
    let member = &cluster.members[0];
    let saved = "\u{feff}a\r\n\r\n\u{feff}b\rc\r\nd";
    assert_eq!(stdout(synod(member, &["append"], "\u{feff}")), "");
    assert_names_utf16(&synod(member, &["append"], as_utf16("a")));
    assert_eq!(stdout(synod(member, &["append"], saved)), "1\n2\n3\n4\n");
    assert_eq!(stdout(synod(member, &["append", "--stdin-binary"], saved)), "5\n");
    assert_eq!(stdout(synod(member, &["read", "--payload-only"], "")), format!("a\n\nb\rc\nd\n{saved}\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_file_may_come_from_windows() {
    let cluster = Cluster::start_formed(1).await;
    let (member, text) = (&cluster.members[0], "rules:\n- {category: a, maxAge: 2w}\nmaxAge: 1h30m\n");
    let set = ["admin", "retention", "set", "-", "--data-dir", member.data_dir.to_str().unwrap()];
    assert_names_utf16(&synod(member, &set, as_utf16(text)));
    stdout(synod(member, &set, as_on_windows(text)));
    let printed = stdout(synod(member, &["admin", "retention", "get"], ""));
    assert!(printed.contains("maxAge: 14d") && printed.contains("maxAge: 90m"), "{printed}");
}

fn save_again_on_windows(dir: &Path) {
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        std::fs::write(&path, as_on_windows(&std::fs::read_to_string(&path).unwrap())).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn files_of_a_member_may_come_from_windows() {
    let dir = tempfile::tempdir().unwrap();
    let [tls, keys, archive] = ["tls", "keys", "archive"].map(|name| dir.path().join(name));
    for folder in [&keys, &archive] {
        std::fs::create_dir(folder).unwrap();
    }
    Ca::new("aaaa").write(&tls, "n0");
    save_again_on_windows(&tls);
    std::fs::write(keys.join("first"), as_on_windows(&"5a".repeat(32))).unwrap();
    let backup = json!({"backup": {"location": {"url": archive, "keysDir": keys}, "interval": "0.1s"}});
    let backup_file = dir.path().join("backup.json");
    std::fs::write(&backup_file, as_on_windows(&format!("{backup:#}"))).unwrap();

    let options =
        [format!("--tls-dir={}", tls.display()), format!("--backup-file={}", backup_file.display())];
    let mut cluster = Cluster::start_with(1, |member| member.extra = options.to_vec()).await;
    cluster.form().await;
    let member = &mut cluster.members[0];
    member.client().append("a").await.unwrap();
    until("the member uploads", || async {
        std::fs::read_dir(&archive).unwrap().next().ok_or("no archive").map(drop)
    })
    .await;

    member.kill();
    std::fs::write(tls.join("n0.key"), as_utf16("key")).unwrap();
    let rejected = member.run_to_end();
    assert_names_utf16(&rejected);
    assert!(!stderr(&rejected).contains("waiting"), "{rejected:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn pipe_gets_the_value_and_terminal_gets_escapes_and_headers() {
    let cluster = Cluster::start_formed(1).await;
    let (member, value) = (&cluster.members[0], "{\"path\":\"C:\\\\a\"}\n\u{1b}\u{200d}");
    stdout(synod(member, &["table", "put", "t", "k", value], ""));
    assert_eq!(stdout(synod(member, &["table", "get", "t", "k"], "")), format!("{value}\n"));
    let escaped = r#"{"path":"C:\\\\a"}\n\u{1b}\u{200d}"#;
    assert_eq!(on_terminal(member, "table get t k"), format!("{escaped}\n"));
    assert_eq!(stdout(synod(member, &["table", "list", "t"], "")), format!("k\t1\t{escaped}\n"));
    assert_eq!(on_terminal(member, "table list t"), format!("KEY\tVERSION\tVALUE\nk\t1\t{escaped}\n"));
    assert!(on_terminal(member, "stream list").starts_with("NAME\tVERSION\tTIME\nt:k\t1\t"));
    assert!(on_terminal(member, "stream list -o json").starts_with('{'));
}

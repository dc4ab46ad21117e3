//! The route of a log that moves: export, import, restore, and use (docs: operate/move.md).
//!
//! `upgrade/recordings.rs` also moves a log with every feature, and compares its answers.

mod files;
mod whole_logs;

use crate::common::{Member, binary, stderr, until};
use serde_json::Value;
use std::io::Write;
use std::path::Path;
use std::process::{Output, Stdio};
use tempfile::TempDir;

/// Runs `synod` in a directory, with this standard input.
fn synod(dir: &Path, line: &str, input: &[u8]) -> Output {
    let mut command = binary();
    command.args(line.split(' ')).current_dir(dir);
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    // A command that rejects its input need not read all of it.
    drop(child.stdin.take().unwrap().write_all(input));
    child.wait_with_output().unwrap()
}

fn succeed(dir: &Path, line: &str, input: &[u8]) -> String {
    let output = synod(dir, line, input);
    assert!(output.status.success(), "{line}: {}", stderr(&output));
    String::from_utf8(output.stdout).unwrap()
}

/// Imports a file that must be rejected, checks that nothing is left of it, and returns the message.
fn rejection(file: &[u8]) -> String {
    let (dir, scratch) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    std::fs::write(dir.path().join("file"), file).unwrap();
    let mut import = binary();
    import
        .args(["admin", "import", "file", "--to=archive"])
        .current_dir(dir.path())
        .env("TMPDIR", scratch.path());
    let output = import.output().unwrap();
    assert!(!output.status.success(), "{}", String::from_utf8_lossy(file));
    for folder in [&dir.path().join("archive"), scratch.path()] {
        assert_eq!(std::fs::read_dir(folder).map_or(0, Iterator::count), 0, "{}", folder.display());
    }
    stderr(&output)
}

/// A running log that was imported.
struct Imported {
    member: Member,
    dir: TempDir,
}

impl Imported {
    async fn start(file: &str, options: &str) -> Imported {
        let dir = tempfile::tempdir().unwrap();
        succeed(dir.path(), format!("admin import - --to archive {options}").trim_end(), file.as_bytes());
        succeed(dir.path(), "admin backup verify archive", b"");
        succeed(dir.path(), "admin restore --from archive --to new --name new", b"");
        let mut member = Member::new(dir.path(), "new");
        std::fs::write(&member.peers_file, "").unwrap();
        member.start();
        member.ready().await;
        Imported { member, dir }
    }

    /// Runs a client's command.
    fn run(&self, line: &str) -> String {
        succeed(self.dir.path(), &format!("{line} --socket new.sock"), b"")
    }

    fn admin(&self, line: &str, input: &str) -> String {
        succeed(self.dir.path(), &format!("admin {line} --data-dir new"), input.as_bytes())
    }

    fn payloads(&self, options: &str) -> Vec<String> {
        self.run(&format!("read --payload-only {options}")).lines().map(str::to_owned).collect()
    }

    fn entries(&self) -> Vec<Value> {
        self.run("read -o json").lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    fn stop(&mut self) {
        assert_eq!(self.member.terminate(), Some(0));
        succeed(self.dir.path(), "admin fsck new", b"");
    }
}

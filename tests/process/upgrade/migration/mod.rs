//! The logs of 0.1.0, 0.2.0 and 0.3.0 are refused unchanged, and open whole after `migration/migrate` (docs: operate/upgrade.md,
//! "Migrate a log of 0.3.0 or older").
//!
//! The script `record` stores every feature with an old program, and `continue` uses each again. The suite `migration` makes new
//! recordings and migrates them. The other tests use those in `recordings`, and so need no old program.

mod answers;

use super::{file, run};
use crate::common::{Member, binary, read_all, stderr, until};
use rustix::process::{Pid, Signal, kill_process};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use tempfile::TempDir;

const VERSIONS: [&str; 3] = ["0.1.0", "0.2.0", "0.3.0"];

fn recording(version: &str) -> PathBuf {
    file("migration/recordings").join(version)
}

fn script(name: &str) -> Command {
    let mut script = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../migration").join(name));
    script.env("SYNOD_PROGRAM", binary().get_program());
    script
}

/// Runs the command in `dir`, which is also its TMPDIR, so that a test sees whatever it leaves behind.
fn migrate(dir: &Path, arguments: &[&str]) -> Output {
    script("migrate").args(arguments).current_dir(dir).env("TMPDIR", dir).output().unwrap()
}

fn unpack(recording: &Path) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    run(Command::new("tar").arg("-xJf").arg(recording.join("data.tar.xz")).current_dir(dir.path()));
    dir
}

/// The name of everything below a folder, and the checksum of every file.
fn checksums(folder: &Path) -> String {
    run(Command::new("sh")
        .args(["-c", "find . -type f -exec cksum {} + -o -print | sort"])
        .current_dir(folder))
}

/// Starts the log of an imported archive.
async fn restore(dir: &Path, archive: &Path) -> Member {
    let mut member = Member::new(dir, "migrated");
    run(binary()
        .args(["admin", "restore", "--name=migrated", "--from"])
        .arg(archive)
        .arg("--to")
        .arg(&member.data_dir));
    std::fs::write(&member.peers_file, "").unwrap();
    member.start();
    member.ready().await;
    member
}

/// Compares the answers of an imported archive with the recorded ones, and uses each feature.
async fn check_migrated(version: &str, recording: &Path, archive: &Path) {
    let dir = tempfile::tempdir().unwrap();
    let mut member = restore(dir.path(), archive).await;
    let (requests, values) = answers::assert_same(&member, recording).await;
    println!("{version}: {values} values in the answers to {requests} requests are equal");
    assert!(requests > 40 && values > 5 * requests, "{requests} requests, {values} values");
    run(Command::new(file("migration/continue"))
        .arg(binary().get_program())
        .arg(version)
        .arg(recording.join("held.txt"))
        .env("SYNOD_SOCKET", &member.socket)
        .env("SYNOD_DATA_DIR", &member.data_dir)
        .current_dir(dir.path()));
    assert_eq!(member.terminate(), Some(0), "{:?}", member.log_tail());
    run(binary().args(["admin", "fsck"]).arg(&member.data_dir));
}

fn assert_no_erased_data(recording: &Path) {
    let export = std::fs::read_to_string(recording.join("export.jsonl")).unwrap();
    assert!(!export.contains("secret-"), "the export has an erased payload or header");
    // Each erased entry of a recording has a key, and is in a stream `user:ID` until its purge.
    for line in
        export.lines().filter(|line| line.contains(r#""redacted":true"#) || line.contains(r#""user:"#))
    {
        assert!(!line.contains(r#""key":"#), "the export has the key of an erased entry: {line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn recorded_exports_give_the_recorded_answers() {
    for version in VERSIONS {
        let (dir, recording) = (tempfile::tempdir().unwrap(), recording(version));
        assert_no_erased_data(&recording);
        run(binary()
            .args(["admin", "import"])
            .arg(recording.join("export.jsonl"))
            .arg("--to")
            .arg(dir.path()));
        check_migrated(version, &recording, dir.path()).await;
    }
}

fn assert_refused(output: &Output) {
    let message = stderr(output);
    assert_eq!(output.status.code(), Some(1), "{message}");
    assert!(
        message.contains("has an unknown format") && message.contains("`migration/migrate`"),
        "{message}"
    );
}

/// docs: design/storage.md, "Older formats".
#[test]
fn old_volumes_and_archives_are_refused_and_unchanged() {
    for version in VERSIONS {
        let dir = unpack(&recording(version));
        for name in ["stopped", "killed"] {
            let member = Member::new(dir.path(), name);
            std::fs::write(&member.peers_file, "").unwrap();
            let before = checksums(&member.data_dir);
            assert_refused(&member.run_to_end());
            for tool in [&["inspect"][..], &["fsck"], &["export"], &["export", "--format=log"]] {
                assert_refused(&binary().arg("admin").args(tool).arg(&member.data_dir).output().unwrap());
            }
            assert_eq!(checksums(&member.data_dir), before, "{version}: {name}");
        }
        let before = checksums(&dir.path().join("archive"));
        for tool in [
            &["restore", "--from=archive", "--to=restored"],
            &["export", "--format=log", "--archive=archive"],
        ] {
            let refused = binary().arg("admin").args(tool).current_dir(dir.path()).output().unwrap();
            assert_refused(&refused);
            assert!(stderr(&refused).find("migration/migrate") < stderr(&refused).find("another location"));
        }
        assert_eq!(checksums(&dir.path().join("archive")), before, "{version}");
    }
}

#[test]
fn wrong_arguments_fail_before_any_build() {
    let dir = unpack(&recording("0.3.0"));
    let before = checksums(dir.path());
    for (arguments, cause) in [
        ("", "name the version"),
        ("0.4.0 --volume stopped --to new", "needs no migration"),
        ("0.3.1 --volume stopped --to new", "must be 0.1.0, 0.2.0 or 0.3.0, not 0.3.1\n"),
        ("0.3 --to new", "name the source"),
        ("0.3.0 --volume stopped --volume killed --to killed/new", "inside the source"),
        ("0.3.0 --volume stopped --archive archive --to new", "only one of"),
        ("0.3.0 --volume=stopped", "name the destination"),
        ("0.3.0 --volume stopped --to", "--to needs a value"),
        ("0.3.0 --volume stopped --to new --force", "no option --force"),
        ("0.3.0 --volume archive --to new", "is no data directory"),
        ("0.3.0 --volume stopped --to stopped/new", "inside the source"),
        ("0.3.0 --archive archive --to archive/", "inside the source"),
        ("0.3.0 --volume stopped --to-file killed", "exists"),
    ] {
        let output = migrate(dir.path(), &Vec::from_iter(arguments.split_whitespace()));
        assert!(!output.status.success() && stderr(&output).contains(cause), "{arguments}: {output:?}");
    }
    assert_eq!(checksums(dir.path()), before);
}

/// Names a wrong version for these sources of each release, and expects to learn the right one.
fn assert_names_the_version(sources: &[&str], recent_source: &str) {
    let refuse = |dir: &Path, wrong: &str, source: &str, advice: &str| {
        let before = checksums(dir);
        let output = migrate(dir, &[wrong, source, "--to=new"]);
        assert!(!output.status.success() && stderr(&output).contains(advice), "{wrong} {source}: {output:?}");
        assert_eq!(checksums(dir), before, "{wrong} {source}");
    };
    for (version, wrong, advice) in [
        ("0.1.0", "0.2.0", "version 0.1.0 has written"),
        ("0.1.0", "0.3.0", "version 0.1.0 has written"),
        ("0.2.0", "0.1.0", "version 0.2.0 or 0.3.0 has written"),
        ("0.3.0", "0.1.0", "version 0.2.0 or 0.3.0 has written"),
    ] {
        let dir = unpack(&recording(version));
        sources.iter().for_each(|source| refuse(dir.path(), wrong, source, advice));
    }
    let dir = unpack(&file("recordings/0.4.0"));
    VERSIONS.iter().for_each(|wrong| refuse(dir.path(), wrong, recent_source, "needs no migration"));
}

#[test]
fn the_version_of_a_volume_is_named_before_any_build() {
    assert_names_the_version(&["--volume=stopped", "--volume=killed"], "--volume=dev-0");
}

/// Stores every feature with the old program, and migrates a stopped volume, a killed member's volume and the archive. Each
/// migration must print all of `notices`.
async fn migrate_each_source(version: &str, notices: &[&str]) {
    let recording = tempfile::tempdir().unwrap();
    run(Command::new(file("migration/record")).arg(version).arg(recording.path()));
    assert_no_erased_data(recording.path());
    let dir = unpack(recording.path());
    let before = checksums(dir.path());
    for source in ["--volume=stopped", "--volume=killed", "--archive=archive"] {
        let archive = tempfile::tempdir().unwrap();
        let arguments = [version, source, "--to", archive.path().to_str().unwrap()];
        let output = migrate(dir.path(), &arguments);
        assert!(output.status.success(), "{source}: {}", stderr(&output));
        for notice in notices {
            assert!(
                stderr(&output).contains(notice),
                "{source} does not say {notice:?}: {}",
                stderr(&output)
            );
        }
        let repeated = migrate(dir.path(), &arguments);
        assert!(
            !repeated.status.success() && stderr(&repeated).contains("already has the archive"),
            "{repeated:?}"
        );
        assert_eq!(checksums(dir.path()), before, "{source}");
        check_migrated(version, recording.path(), archive.path()).await;
    }
}

const STREAMS_STAY: &str =
    "warning: the default retention of the old log also removed the entries of streams";
const GAPS_UNKNOWN: &str = "warning: the old log has not recorded which types and streams";
const ERASED_KEYS: &str = "erased or removed entries are not kept";
const COPIES_UNKNOWN: &str = "warning: the new log does not know the volumes";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: migration"]
async fn a_log_of_0_1_0_migrates_whole() {
    migrate_each_source(
        "0.1.0",
        &[STREAMS_STAY, GAPS_UNKNOWN, "`order:%2A`", "30 days", "the name `default`"],
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: migration"]
async fn a_log_of_0_2_0_migrates_whole() {
    migrate_each_source(
        "0.2.0",
        &[
            STREAMS_STAY,
            GAPS_UNKNOWN,
            COPIES_UNKNOWN,
            ERASED_KEYS,
            "warning: deletions await",
            "warning: loads will",
            "outdated hash",
        ],
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: migration"]
async fn a_log_of_0_3_0_migrates_whole() {
    migrate_each_source("0.3.0", &[STREAMS_STAY, GAPS_UNKNOWN, COPIES_UNKNOWN, ERASED_KEYS]).await;
}

#[test]
#[ignore = "suite: migration"]
fn the_old_programs_name_the_version_that_the_files_do_not_show() {
    assert_names_the_version(&["--archive=archive"], "--archive=archive");
    for (version, wrong) in [("0.2.0", "0.3.0"), ("0.3.0", "0.2.0")] {
        let dir = unpack(&recording(version));
        let before = checksums(dir.path());
        for source in ["--volume=stopped", "--volume=killed"] {
            let message = stderr(&migrate(dir.path(), &[wrong, source, "--to=new"]));
            let advice = format!("version {version} has written this volume");
            assert!(message.contains(&advice) && message.contains("nothing was migrated"), "{message}");
        }
        assert_eq!(checksums(dir.path()), before, "{version}");
    }
}

/// A cluster of an old program, in the folder `dev`. It is stopped when this is dropped.
struct OldCluster<'a> {
    program: PathBuf,
    dir: &'a Path,
    process: Child,
}

fn old_program(version: &str) -> PathBuf {
    run(script("build").arg(version)).trim().into()
}

impl<'a> OldCluster<'a> {
    fn start(version: &str, dir: &'a Path, options: &[&str]) -> OldCluster<'a> {
        let program = old_program(version);
        let mut command = Command::new(&program);
        command.args(["dev", "--dir"]).arg(dir.join("dev")).args(options).current_dir(dir);
        let cluster = OldCluster { program, dir, process: command.stdout(Stdio::null()).spawn().unwrap() };
        cluster.run("wait");
        cluster
    }

    fn run(&self, arguments: &str) -> String {
        let member = [("SYNOD_SOCKET", "dev/dev-0.sock"), ("SYNOD_DATA_DIR", "dev/dev-0")];
        run(Command::new(&self.program).args(arguments.split(' ')).envs(member).current_dir(self.dir))
    }
}

impl Drop for OldCluster<'_> {
    fn drop(&mut self) {
        kill_process(Pid::from_child(&self.process), Signal::TERM).unwrap();
        self.process.wait().unwrap();
    }
}

/// Migrates the source, and returns the command's messages and the payloads of the new log.
async fn migrate_and_read(dir: &Path, version: &str, sources: &[&str]) -> (String, Vec<String>) {
    let output = migrate(dir, &[&[version, "--to=new"], sources].concat());
    assert!(output.status.success(), "{version}: {}", stderr(&output));
    let member = restore(dir, &dir.join("new")).await;
    (stderr(&output), read_all(&member.client()).await)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: migration"]
async fn a_log_of_three_voters_migrates_only_from_a_stopped_majority() {
    for version in VERSIONS {
        let dir = tempfile::tempdir().unwrap();
        let cluster = OldCluster::start(version, dir.path(), &[]);
        cluster.run("append one");
        let early = migrate(dir.path(), &[version, "--volume=dev/dev-0", "--to=new"]);
        assert!(!early.status.success() && stderr(&early).contains("in use"), "{early:?}");
        cluster.run("dev kill 2 --dir dev");
        cluster.run("append two");
        drop(cluster);

        let behind = "--volume=dev/dev-2";
        let alone = migrate(dir.path(), &[version, behind, "--to=new"]);
        assert!(!alone.status.success() && stderr(&alone).contains("volumes of 2 voters"), "{alone:?}");
        let (messages, payloads) =
            migrate_and_read(dir.path(), version, &[behind, "--volume=dev/dev-0", "--volume=dev/dev-1"])
                .await;
        assert_eq!(payloads, ["one", "two"]);
        assert!(!stderr(&alone).contains("previews") && !messages.contains("previews"), "{messages}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: migration"]
async fn nothing_in_a_migrated_log_confirms_an_erased_entry() {
    for version in ["0.2.0", "0.3.0"] {
        let dir = tempfile::tempdir().unwrap();
        let export = |file: &str| migrate(dir.path(), &[version, "--volume=dev/dev-0", "--to-file", file]);
        let read = |file: &str| std::fs::read_to_string(dir.path().join(file)).unwrap();
        std::fs::write(dir.path().join("secret"), "1234").unwrap();
        std::fs::write(dir.path().join("clean"), "clean").unwrap();
        let cluster = OldCluster::start(version, dir.path(), &["--replicas=1"]);
        cluster.run("append --stream u:7 --key pin7 1234");
        let socket = dir.path().join("dev/dev-0.sock");
        run(Command::new("curl")
            .args(["--silent", "--fail", "http://synod/v1/entries", "--unix-socket"])
            .arg(&socket)
            .args(["--header", "Idempotency-Key: mixed", "--header", "Content-Type: application/json"])
            .args(["--data", r#"{"entries": [{"text": "public"}, {"text": "4321", "tags": ["u:7"]}]}"#]));
        // A client that is killed leaves its session open, with the outcome of its last append.
        let mut writer = Command::new(&cluster.program);
        writer.args(["append", "--tag", "u:7"]).env("SYNOD_SOCKET", &socket);
        let mut writer = writer.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
        writer.stdin.as_ref().unwrap().write_all(b"in a session\n").unwrap();
        until("the session has appended", || async {
            let entries = cluster.run("read 1");
            if entries.contains("in a session") { Ok(()) } else { Err(entries) }
        })
        .await;
        writer.kill().and_then(|()| writer.wait()).unwrap();
        cluster.run("checkpoint save --name app 4 secret");
        drop(cluster);
        assert!(export("before").status.success());
        let before = read("before");
        let digests = Vec::from_iter(before.split(r#""digest":""#).skip(1).map(|rest| &rest[..32]));
        assert!(before.contains(r#""commands":[{"#) && digests.len() >= 4, "{before}");

        OldCluster::start(version, dir.path(), &["--replicas=1"]).run("stream delete --erase u:7");
        let refused = export("after");
        assert!(stderr(&refused).contains(r#"the newest checkpoint of "app""#), "{refused:?}");
        OldCluster::start(version, dir.path(), &["--replicas=1"]).run("checkpoint save --name app 5 clean");
        let output = export("after");
        assert!(stderr(&output).contains("at index 4 may have erased data"), "{output:?}");
        let after = read("after");
        assert!(digests.iter().all(|digest| !after.contains(digest)), "{after}");
        assert_eq!(after.matches(r#""key":"#).count(), 1, "only the key `mixed`: {after}");
        run(binary().args(["admin", "import", "after", "--to=new"]).current_dir(dir.path()));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: migration"]
async fn a_tiered_log_migrates_from_its_archive() {
    for version in ["0.2.0", "0.3.0"] {
        let (dir, evicted) = (tempfile::tempdir().unwrap(), "x".repeat(5_000));
        let cluster = OldCluster::start(version, dir.path(), &["--replicas=1", "--backup=archive"]);
        // A file with a recent idempotency key is not evicted.
        cluster.run("admin settings --seal-bytes 4096 --deduplication-window 0s");
        cluster.run(&format!("append {evicted}"));
        cluster.run("tiering enable --local-bytes 0");
        until("the file is evicted", || async {
            let status = cluster.run("status -o json");
            let is_evicted =
                status.contains("\"sealed_through\": 1") && status.contains("\"local_files\": 0");
            if is_evicted { Ok(()) } else { Err(status) }
        })
        .await;
        cluster.run("append local");
        cluster.run("backup flush");
        drop(cluster);
        let refused = migrate(dir.path(), &[version, "--volume=dev/dev-0", "--to=new"]);
        assert!(!refused.status.success() && stderr(&refused).contains("with --archive"), "{refused:?}");
        assert_eq!(
            migrate_and_read(dir.path(), version, &["--archive=archive"]).await.1,
            [&evicted, "local"]
        );
    }
}

/// Such a log has the state of 0.3.0, but still hashes its names as 0.2.0 did.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: migration"]
async fn a_log_that_0_3_0_has_converted_and_run_migrates_whole() {
    let recording = recording("0.2.0");
    let dir = unpack(&recording);
    let mut member = Member::new(dir.path(), "stopped");
    let program = member.program.insert(old_program("0.3.0")).clone();
    run(Command::new(&program).args(["convert", "--yes"]).arg(&member.data_dir));
    std::fs::write(&member.peers_file, "").unwrap();
    member.start();
    run(Command::new(&program).args(["wait", "--socket"]).arg(&member.socket));
    assert_eq!(member.terminate(), Some(0), "{:?}", member.log_tail());

    let output = migrate(dir.path(), &["0.3.0", "--volume=stopped", "--to=new"]);
    assert!(output.status.success(), "{}", stderr(&output));
    check_migrated("0.2.0", &recording, &dir.path().join("new")).await;
}

//! The commands for people and scripts, with their output, and `dev`.

use crate::common::{Cluster, binary, command, stderr};
use serde_json::Value;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Stdio};

fn run_at_socket(socket: &Path, arguments: &[&str]) -> String {
    let output = binary().args(arguments).arg("--socket").arg(socket).stdin(Stdio::null()).output().unwrap();
    assert!(output.status.success(), "{arguments:?}: {}", stderr(&output));
    String::from_utf8(output.stdout).unwrap()
}

fn json(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_print_expected_output() {
    let cluster = Cluster::start_formed(3).await;
    let socket = cluster.members[0].socket.as_path();
    for what in ["ready", "leader", "socket"] {
        run_at_socket(socket, &["wait", "--for", what]);
    }
    run_at_socket(socket, &["wait", "--timeout=0"]);
    assert_eq!(run_at_socket(socket, &["append", "one", ""]), "1\n2\n");
    assert_eq!(json(&run_at_socket(socket, &["append", "-o", "json", "three"]))["last_index"], 3);
    let mut lines = binary();
    lines.args(["append", "--socket"]).arg(socket).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut lines = lines.spawn().unwrap();
    lines.stdin.take().unwrap().write_all(b"four\n\nsix").unwrap();
    assert_eq!(lines.wait_with_output().unwrap().stdout, b"4\n5\n6\n");
    let rejected = ["append", "--expected", "5", "late"];
    let output = binary().args(rejected).arg("--socket").arg(socket).output().unwrap();
    assert!(stderr(&output).contains("entry 6 matches"), "{}", stderr(&output));
    assert_eq!(run_at_socket(socket, &["read", "-n", "3"]), "4\t-\t-\tfour\n5\t-\t-\t\n6\t-\t-\tsix\n");
    let first = run_at_socket(socket, &["read", "--from", "1", "-o", "json"]);
    assert_eq!(json(first.lines().next().unwrap())["text"], "one");
    run_at_socket(socket, &["append", "--header", "content-type=text/plain", "--header", "x==", "a", "b"]);
    let headed = run_at_socket(socket, &["read", "-n", "2", "-o", "json"]);
    let second = json(headed.lines().nth(1).unwrap());
    // Both entries are from one batch, so they have the same time.
    let since = run_at_socket(socket, &["read", "--since", second["time"].as_str().unwrap(), "-o", "json"]);
    assert_eq!(since, headed);
    for line in headed.lines().map(json) {
        assert_eq!(line["headers"], serde_json::json!({"content-type": "text/plain", "x": "="}));
        assert!(line["time"].as_str().is_some_and(|time| time.ends_with('Z')), "{line}");
    }

    let status = json(&run_at_socket(socket, &["status", "-o", "json"]));
    assert_eq!(status["cluster_id"], cluster.cluster_id.to_string());
    assert_eq!((&status["ready"], &status["last_index"]), (&Value::from(true), &Value::from(8)));
    let members = json(&run_at_socket(socket, &["admin", "members", "-o", "json"]));
    assert_eq!(members["configuration"]["members"].as_array().unwrap().len(), 3);
    let history = json(&run_at_socket(socket, &["admin", "cluster-history", "-o", "json"]));
    assert_eq!(history["configurations"][0]["members"].as_array().unwrap().len(), 3);
    for command in [&["status"][..], &["admin", "members"], &["admin", "cluster-history"]] {
        let text = run_at_socket(socket, command);
        assert!(text.contains("n0") && text.lines().all(|line| line.chars().count() <= 80), "{text}");
    }
    let help = command(&["--help"]);
    let help = String::from_utf8(help.stdout).unwrap();
    assert!(help.contains("`synod dev`") && help.lines().all(|line| line.len() <= 80), "{help}");
    assert_eq!(command(&["--version"]).stdout, concat!("synod ", env!("CARGO_PKG_VERSION"), "\n").as_bytes());
}

fn start_dev(dir: &Path, replicas: &str) -> (Child, Vec<String>) {
    start_dev_with(dir, &["--replicas", replicas])
}

fn start_dev_with(dir: &Path, options: &[&str]) -> (Child, Vec<String>) {
    let mut dev = binary();
    dev.args(["dev", "--dir"]).arg(dir).args(options).stdout(Stdio::piped());
    let mut dev = dev.spawn().unwrap();
    let mut sockets = Vec::new();
    for line in BufReader::new(dev.stdout.take().unwrap()).lines().map(Result::unwrap) {
        let line = line.trim();
        if line.starts_with('/') && line.ends_with(".sock") {
            sockets.push(line.to_owned());
        }
        // The hints must be usable as printed, though the program is not on PATH here.
        if let Some(program) = line.strip_suffix(" append hello") {
            assert!(Path::new(program).is_file(), "{line}");
        }
        if line.starts_with("Ctrl-C") {
            break;
        }
    }
    (dev, sockets)
}

fn interrupt(mut dev: Child) {
    let pid = rustix::process::Pid::from_child(&dev);
    rustix::process::kill_process(pid, rustix::process::Signal::INT).unwrap();
    assert!(dev.wait().unwrap().success());
}

/// A complete cluster on one machine, with a socket for each replica (docs: start/quickstart.md).
#[test]
fn dev_runs_a_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let (dev, sockets) = start_dev(dir.path(), "3");
    assert_eq!(sockets.len(), 3);
    for (number, socket) in (1..).zip(&sockets) {
        assert_eq!(run_at_socket(Path::new(socket), &["append", socket]), format!("{number}\n"));
    }
    interrupt(dev);
    // The data is still there.
    let (dev, sockets) = start_dev(dir.path(), "3");
    for socket in &sockets {
        let log = run_at_socket(Path::new(socket), &["read"]);
        assert_eq!(log.lines().count(), 3, "{log}");
    }
    interrupt(dev);
    let wrong = binary().args(["dev", "--replicas", "4", "--dir"]).arg(dir.path()).output().unwrap();
    assert!(stderr(&wrong).contains("3 replicas"), "{}", stderr(&wrong));
}

#[test]
#[ignore = "suite: process"]
fn dev_enables_tiering() {
    let [dir, bucket] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let options =
        ["--replicas=1", "--tiered", "--local-bytes=1MiB", "--backup", bucket.path().to_str().unwrap()];
    let (dev, sockets) = start_dev_with(dir.path(), &options);
    let [text, status] =
        ["text", "json"].map(|format| run_at_socket(Path::new(&sockets[0]), &["status", "-o", format]));
    interrupt(dev);
    assert!(text.contains("on: 0 B local, 0 B remote"), "{text}");
    assert_eq!(json(&status)["history"]["tiering"]["local_bytes_limit"], 1 << 20);
}

/// Runs a `dev` command that injects a fault into the cluster in `dir`.
fn inject(dir: &Path, arguments: &[&str]) -> std::process::Output {
    binary().arg("dev").args(arguments).arg("--dir").arg(dir).output().unwrap()
}

fn inject_ok(dir: &Path, arguments: &[&str]) -> String {
    let output = inject(dir, arguments);
    assert!(output.status.success(), "{arguments:?}: {}", stderr(&output));
    String::from_utf8(output.stdout).unwrap()
}

/// Each fault of a dev cluster, and its effect on an application: the log continues as long as two
/// of three members can.
#[test]
#[ignore = "suite: process"]
fn dev_injects_faults() {
    let dir = tempfile::tempdir().unwrap();
    let (dev, sockets) = start_dev(dir.path(), "3");
    let sockets: Vec<&Path> = sockets.iter().map(Path::new).collect();
    let mut number = 0;
    let mut goes_on = |at_member: usize| {
        number += 1;
        let appended = run_at_socket(sockets[at_member], &["append", "--timeout", "60s", "x"]);
        assert_eq!(appended, format!("{number}\n"));
    };
    goes_on(0);
    // The socket is enough to find the cluster.
    let killed = binary().env("SYNOD_SOCKET", sockets[1]).args(["dev", "kill", "0"]).output().unwrap();
    assert!(killed.status.success(), "{killed:?}");
    goes_on(1);
    assert_eq!(inject(dir.path(), &["kill", "0"]).status.code(), Some(1));
    inject_ok(dir.path(), &["start", "0"]);
    assert!(run_at_socket(sockets[0], &["wait", "--for", "ready"]).is_empty());
    goes_on(0);
    inject_ok(dir.path(), &["pause", "1"]);
    goes_on(2);
    inject_ok(dir.path(), &["resume", "1"]);
    goes_on(1);
    inject_ok(dir.path(), &["cut", "2"]);
    goes_on(0);
    let unknown =
        binary().args(["append", "--timeout", "1s", "late", "--socket"]).arg(sockets[2]).output().unwrap();
    assert!(!unknown.status.success());
    inject_ok(dir.path(), &["heal", "2"]);
    inject_ok(dir.path(), &["slow", "0", "--by", "20ms"]);
    let printed = json(&inject_ok(dir.path(), &["show"]));
    assert_eq!(
        (&printed[0]["slow_ms"], &printed[2]["is_cut"], &printed[1]["state"]),
        (&20.into(), &false.into(), &"running".into())
    );
    run_at_socket(sockets[0], &["append", "--timeout", "60s", "slow"]);
    let missing = inject(dir.path(), &["kill", "3"]);
    assert!(stderr(&missing).contains("the members are 0 to 2"), "{}", stderr(&missing));
    interrupt(dev);
    let gone = inject(dir.path(), &["kill", "0"]);
    assert!(stderr(&gone).contains("no dev cluster runs"), "{}", stderr(&gone));
}

/// The ids of the configured members, as one member has them.
fn member_ids(socket: &Path) -> Vec<Value> {
    // The linearizable read waits until this member has applied the last change.
    assert_eq!(run_at_socket(socket, &["read", "--payload-only"]), "kept\n");
    let members = json(&run_at_socket(socket, &["admin", "members", "-o", "json"]));
    members["configuration"]["members"]
        .as_array()
        .unwrap()
        .iter()
        .map(|member| member["member"].clone())
        .collect()
}

#[test]
#[ignore = "suite: process"]
fn dev_scales_and_wipes() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let socket = |number: usize| dir.join(format!("dev-{number}.sock"));
    let (dev, _) = start_dev(dir, "1");
    run_at_socket(&socket(0), &["append", "kept"]);
    let changes = inject_ok(dir, &["scale", "4"]);
    assert!(changes.lines().count() == 6 && changes.ends_with("voters 0 1 2 3\n"), "{changes}");

    let before = member_ids(&socket(3));
    inject_ok(dir, &["wipe", "0"]);
    let after = member_ids(&socket(0));
    assert_eq!((after.len(), after.iter().filter(|id| before.contains(id)).count()), (4, 3));

    // A change that would cost the quorum is rejected before it begins.
    inject_ok(dir, &["kill", "0"]);
    for change in [["wipe", "1"], ["scale", "2"]] {
        let rejected = inject(dir, &change);
        assert!(stderr(&rejected).contains("no quorum"), "{}", stderr(&rejected));
    }
    assert_eq!(member_ids(&socket(1)), after);
    interrupt(dev);

    // The directory keeps its size, and a start completes a wipe that was interrupted.
    std::fs::remove_dir_all(dir.join("dev-0")).unwrap();
    let (dev, sockets) = start_dev_with(dir, &[]);
    assert_eq!(sockets.len(), 4);
    // Member 0 has just joined, so the leader is among those that are removed.
    inject_ok(dir, &["scale", "1"]);
    assert_eq!(member_ids(&socket(0)).len(), 1);
    assert!(!dir.join("dev-1").exists());
    interrupt(dev);
}

/// `make try`.
#[test]
#[ignore = "suite: process"]
fn a_killed_leader_loses_nothing() {
    let folder = Path::new(env!("CARGO_BIN_EXE_synod")).parent().unwrap();
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/try/run");
    let output = std::process::Command::new(script).arg(folder).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{text} {}", String::from_utf8_lossy(&output.stderr));
    assert!(text.ends_with("once each and in order.\n"), "{text}");
}

/// Lines are appended quickly and in order, and none is lost if the reader of the indexes ends.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn lines_are_appended_together() {
    let cluster = Cluster::start_formed(1).await;
    let socket = cluster.members[0].socket.to_str().unwrap();
    let program = env!("CARGO_BIN_EXE_synod");
    let script = format!("seq 50000 | {program} append --socket {socket} | head -1");
    let output = std::process::Command::new("bash").args(["-o", "pipefail", "-c", &script]).output().unwrap();
    assert_eq!((output.status.code(), &output.stdout[..]), (Some(0), &b"1\n"[..]));
    let log = run_at_socket(&cluster.members[0].socket, &["read", "--payload-only", "--from", "1"]);
    assert!(log.lines().map(str::to_owned).eq((1..=50_000).map(|number: u32| number.to_string())));
}

/// Starts a command that is to fail.
fn start(socket: &Path, arguments: &[&str]) -> Child {
    let mut command = binary();
    command.args(arguments).arg("--socket").arg(socket);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap()
}

/// The exit code of a command, and its failure as data if it printed that.
fn exit_code_and_error(command: Child) -> (Option<i32>, Value) {
    let output = command.wait_with_output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    (output.status.code(), if text.is_empty() { Value::Null } else { json(&text)["error"].clone() })
}

/// Commands that ask a member for its log.
const LOG_COMMANDS: [&[&str]; 12] = [
    &["append", "x"],
    &["append"],
    &["read"],
    &["read", "--last=1"],
    &["consumer", "subscribe", "c"],
    &["admin", "role"],
    &["consumer", "list"],
    &["consumer", "register", "c"],
    &["checkpoint", "list"],
    &["checkpoint", "delete", "default"],
    &["checkpoint", "save", "1", "/dev/null"],
    &["checkpoint", "fetch", "-"],
];

/// docs: operate/troubleshooting.md, "Commands": a member that is paused, and a socket that is missing.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn unreachable_member_differs_from_rejection() {
    let cluster = Cluster::start_formed(1).await;
    let member = &cluster.members[0];
    let missing = cluster.dir.path().join("missing.sock");
    let signal = |signal| {
        let pid = rustix::process::Pid::from_raw(i32::try_from(member.process()).unwrap()).unwrap();
        rustix::process::kill_process(pid, signal).unwrap();
    };
    member.pause();
    let others: [&[&str]; 4] = [&["status"], &["admin", "members"], &["admin", "cluster-history"], &["wait"]];
    let mut request = Vec::new();
    for arguments in LOG_COMMANDS.iter().chain(&others) {
        for socket in [&member.socket, &missing] {
            let arguments = [*arguments, &["--timeout", "1s"]].concat();
            request.push((start(socket, &arguments), arguments, socket));
        }
    }
    for (command, arguments, socket) in request {
        assert_eq!(exit_code_and_error(command), (Some(4), Value::Null), "{arguments:?} {socket:?}");
    }
    assert_eq!(exit_code_and_error(start(&member.socket, &["wait", "--timeout", "0"])).0, Some(4));
    signal(rustix::process::Signal::CONT);
    run_at_socket(&member.socket, &["wait", "--for", "socket", "--timeout", "0"]);
    // The timeout is that of the whole command: the first one keeps retrying when the second has given up.
    let mut long = start(&missing, &["append", "x", "--timeout", "3600s"]);
    assert_eq!(exit_code_and_error(start(&missing, &["append", "x", "--timeout", "1s"])).0, Some(4));
    assert!(long.try_wait().unwrap().is_none());
    long.kill().unwrap();
    long.wait().unwrap();
}

/// A member that is not active in a cluster says so: within the timeout if it may join one, otherwise at once.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn inactive_member_reports_its_state() {
    let mut cluster = Cluster::start_formed(2).await;
    let leader = cluster.leader().await;
    let gone = 1 - leader;
    let id = crate::common::id(cluster.members[gone].status().await.member);
    let removed = cluster.members[leader].admin(&["remove", "--member", &id]);
    assert!(removed.status.success(), "{}", stderr(&removed));
    crate::common::until("it knows that it is removed", || async {
        let state = cluster.members[gone].status().await.state();
        if state == synod_proto::v1::MemberState::Removed { Ok(()) } else { Err(state) }
    })
    .await;
    let empty = cluster.add().await;
    let mut request = Vec::new();
    for arguments in LOG_COMMANDS {
        for (member, state) in [(empty, "UNINITIALIZED"), (gone, "REMOVED")] {
            let arguments = [arguments, &["-o", "json", "--timeout", "1s"]].concat();
            request.push((start(&cluster.members[member].socket, &arguments), arguments, state));
        }
    }
    for (command, arguments, state) in request {
        let (code, error) = exit_code_and_error(command);
        assert_eq!((code, &error["reason"]), (Some(1), &"NOT_ACTIVE".into()), "{arguments:?} {error}");
        assert_eq!(error["state"], state, "{arguments:?}");
    }
    let mut wait = binary();
    wait.args(["wait", "--timeout", "0", "--socket"]).arg(&cluster.members[empty].socket);
    let wait = wait.output().unwrap();
    assert!(stderr(&wait).contains("the member is not ready"), "{}", stderr(&wait));
}

/// The last entries are those that are there, also if the log was trimmed. Failures have the numbers that
/// they have over HTTP.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn the_last_entries_of_a_trimmed_log_are_printed() {
    let cluster = Cluster::start_formed(1).await;
    let (member, socket) = (&cluster.members[0], &cluster.members[0].socket);
    let settings = member.admin(&["settings", "--retain-entries=1", "--deduplication-window=0"]);
    assert!(settings.status.success(), "{}", stderr(&settings));
    let many = vec!["x"; 1_000];
    let first = crate::common::until("the log is trimmed", || async {
        run_at_socket(socket, &[&["append"], &many[..]].concat());
        let first =
            member.client().bounds(synod_client::Consistency::Linearizable).await.unwrap().first_index;
        if first > 1 { Ok(first) } else { Err(first) }
    })
    .await;
    let last = run_at_socket(socket, &["read", "-n", "1000000"]);
    let index = |line: &str| line.split_once('\t').unwrap().0.parse::<u64>().unwrap();
    let (begins, ends) = (index(last.lines().next().unwrap()), index(last.lines().last().unwrap()));
    assert!(begins >= first && ends % 1_000 == 0, "{first} {begins} {ends}");
    assert_eq!(index(run_at_socket(socket, &["read"]).lines().last().unwrap()), ends);
    assert_eq!(run_at_socket(socket, &["read", "--stream", "a:1"]), "");
    let (code, error) = exit_code_and_error(start(socket, &["read", "--from", "1", "-o", "json"]));
    assert_eq!((code, &error["reason"]), (Some(1), &"COMPACTED".into()), "{error}");
    assert!(error["first_index"].as_u64().unwrap() >= first, "{error}");
    let (_, error) = exit_code_and_error(start(socket, &["read", "--to=9999999", "-o", "json"]));
    assert_eq!((&error["reason"], &error["tail"]), (&"BEYOND_TAIL".into(), &ends.into()));
}

/// 1: rejected, 3: outcome unknown, 4: no response, 5: done but not printed. With `-o json` the error is JSON.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn exit_codes_report_the_outcome() {
    let cluster = Cluster::start_formed(1).await;
    let (socket, nobody) = (cluster.members[0].socket.clone(), cluster.dir.path().join("nobody.sock"));
    let run = |socket: &Path, arguments: &[&str]| {
        let output =
            binary().args(arguments).arg("--socket").arg(socket).stdin(Stdio::null()).output().unwrap();
        (output.status.code(), String::from_utf8(output.stdout).unwrap())
    };
    assert_eq!(run(&socket, &["append", "a"]).0, Some(0));
    let (code, output) = run(&socket, &["append", "-o", "json", "--expected", "7", "b"]);
    let error = &json(&output)["error"];
    assert_eq!((code, &error["outcome"]), (Some(1), &"rejected".into()));
    assert_eq!((&error["reason"], &error["tail"]), (&"BEYOND_TAIL".into(), &1.into()));
    let (_, output) = run(&nobody, &["append", "-o", "json", "--timeout", "1s", "b"]);
    assert_eq!(json(&output)["error"]["outcome"], "unreachable");
    assert_eq!(run(&socket, &["append", "--no-such-option"]).0, Some(2));
    assert_eq!(run(&socket, &["wait", "--timeout", "18446744073709551615s"]).0, Some(2));
    for (command, done) in [
        ("append d", "the entries are in the log at 2 to 2"),
        ("append < <(echo e)", "1 lines are in the log, the last at index "),
        ("consumer register c", "the position of c is 0"),
        ("checkpoint save 1 /dev/null", "saved: index 1, 0 bytes"),
    ] {
        let unwritable = format!(
            "SYNOD_SOCKET={} {} {command} > /dev/full",
            socket.display(),
            env!("CARGO_BIN_EXE_synod")
        );
        let output = std::process::Command::new("bash").args(["-c", &unwritable]).output().unwrap();
        assert_eq!(output.status.code(), Some(5), "{command}: {}", stderr(&output));
        assert!(stderr(&output).contains(done), "{}", stderr(&output));
        // Nor can the error be printed: the code still tells.
        let silent = std::process::Command::new("bash").args(["-c", &format!("{unwritable} 2>&1")]).status();
        assert_eq!(silent.unwrap().code(), Some(5), "{command}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_checkpoint_is_saved_from_a_pipe_unless_that_is_empty() {
    let cluster = Cluster::start_formed(1).await;
    let shell = |command: &str| {
        let line = format!("{} {command}", env!("CARGO_BIN_EXE_synod"));
        let mut shell = std::process::Command::new("bash");
        shell.args(["-c", &line]).env("SYNOD_SOCKET", &cluster.members[0].socket).output().unwrap()
    };
    for (index, source) in [(1, "- <"), (2, "/dev/stdin <"), (3, "")] {
        assert!(shell("append entry").status.success());
        let empty = shell(&format!("checkpoint save {index} {source} <(false)"));
        assert!(!empty.status.success() && stderr(&empty).contains("is empty: did the program"), "{empty:?}");
        let saved = shell(&format!("checkpoint save {index} {source} <(echo state {index})"));
        assert!(saved.status.success(), "{saved:?}");
        assert_eq!(shell("checkpoint fetch -").stdout, format!("state {index}\n").as_bytes());
    }
}

/// A file is appended whatever headers its lines get. If a line cannot be an entry, what is in the log is said.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn lines_before_an_invalid_one_are_reported() {
    let cluster = Cluster::start_formed(1).await;
    let headers: String = (0..9).map(|n| format!(" --header h{n}=1")).collect();
    let typed = format!(
        "(seq 3000; head -c 5000000 /dev/zero) | SYNOD_SOCKET={} {} append{headers} > /dev/null",
        cluster.members[0].socket.display(),
        env!("CARGO_BIN_EXE_synod")
    );
    let output = std::process::Command::new("bash").args(["-c", &typed]).output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{}", stderr(&output));
    assert!(stderr(&output).contains("3000 lines are in the log, the last at index "), "{}", stderr(&output));
}

/// The leader removes itself, transfers leadership, and is no longer active: that is no failure.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_leader_may_be_asked_to_remove_itself() {
    let cluster = Cluster::start_formed(3).await;
    let leader = &cluster.members[cluster.leader().await];
    let id = crate::common::id(leader.status().await.member);
    let removed = leader.admin(&["remove", "--member", &id]);
    assert!(removed.status.success(), "{}", stderr(&removed));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_command_prints_a_character_that_reorders_text() {
    let cluster = Cluster::start_formed(1).await;
    let (socket, name) = (&cluster.members[0].socket, "a\u{202e}b");
    run_at_socket(socket, &["append", "--tag", name, name]);
    run_at_socket(socket, &["consumer", "register", name]);
    for command in [
        &["read"][..],
        &["consumer", "list"],
        &["queue", "create", name, "--tag", name],
        &["queue", "list"],
        &["queue", "get", name],
    ] {
        for format in ["text", "json"] {
            let output = run_at_socket(socket, &[command, &["-o", format]].concat());
            let is_shown = output.contains("202e") || format == "json";
            assert!(is_shown && !output.contains('\u{202e}'), "{command:?}: {output:?}");
        }
    }
}

/// An entry is printed on one line, whatever it contains.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn entries_are_escaped() {
    let cluster = Cluster::start_formed(1).await;
    let socket = &cluster.members[0].socket;
    run_at_socket(socket, &["append", "a\n2\tb\u{1b}[31m"]);
    assert_eq!(run_at_socket(socket, &["read"]), "1\t-\t-\ta\\n2\\tb\\u{1b}[31m\n");
    assert_eq!(run_at_socket(socket, &["read", "--payload-only"]), "a\n2\tb\u{1b}[31m\n");
    // The bytes of a file form one entry, and a consumer gets each entry once.
    let file = cluster.dir.path().join("file");
    std::fs::write(&file, b"two\nlines\xff").unwrap();
    assert_eq!(run_at_socket(socket, &["append", "--file", file.to_str().unwrap()]), "2\n");
    let reads = |expected: &[&str]| {
        let mut reader = binary();
        reader
            .args(["consumer", "subscribe", "c", "--auto-advance", "--socket"])
            .arg(socket)
            .stdout(Stdio::piped());
        let mut reader = reader.spawn().unwrap();
        let lines = BufReader::new(reader.stdout.take().unwrap()).lines().take(expected.len());
        let lines: Vec<String> = lines.map(Result::unwrap).collect();
        assert_eq!(lines, expected);
        let last: u64 = expected.last().unwrap().split_once('\t').unwrap().0.parse().unwrap();
        while json(&run_at_socket(socket, &["consumer", "list", "-o", "json"]))["consumers"][0]["index"]
            != last
        {}
        reader.kill().unwrap();
        reader.wait().unwrap();
    };
    reads(&["1\t-\t-\ta\\n2\\tb\\u{1b}[31m", "2\t-\t-\ttwo\\nlines\\xff"]);
    run_at_socket(socket, &["append", "three"]);
    reads(&["3\t-\t-\tthree"]);
    assert!(without_member(&["admin", "completion", "bash"]).contains("consumer"));
}

/// A leader that stops right after an append records what is chosen, so that its disk shows every acknowledged
/// entry.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn the_disk_of_a_stopped_leader_shows_what_it_acknowledged() {
    let mut cluster = Cluster::start_formed(1).await;
    let member = &mut cluster.members[0];
    for entries in 1..=5_usize {
        run_at_socket(&member.socket, &["append", "one more"]);
        assert_eq!(member.terminate(), Some(0));
        let exported = command(&["admin", "export", member.data_dir.to_str().unwrap()]);
        assert_eq!(String::from_utf8_lossy(&exported.stdout).lines().count(), entries);
        member.start();
        member.ready().await;
    }
}

/// Entries are read by index, never beyond the end; the role is printed as one line for scripts.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn read_by_index_and_print_role() {
    let cluster = Cluster::start_formed(1).await;
    let socket = &cluster.members[0].socket;
    run_at_socket(socket, &["append", "a", "b", "c"]);
    assert_eq!(run_at_socket(socket, &["read", "--from=2"]), "2\t-\t-\tb\n3\t-\t-\tc\n");
    assert_eq!(run_at_socket(socket, &["read", "--to=2", "--payload-only"]), "a\nb\n");
    assert_eq!(run_at_socket(socket, &["read", "--last=1", "--to=2", "--payload-only"]), "b\n");
    assert_eq!(run_at_socket(socket, &["read", "--from=4"]), "");
    for range in [&["--from=5"][..], &["--from=3", "--to=5"]] {
        let beyond = binary().arg("read").args(range).arg("--socket").arg(socket).output().unwrap();
        assert!(
            stderr(&beyond).contains("the log ends at 3: there is no entry 5 yet"),
            "{}",
            stderr(&beyond)
        );
    }
    let role = json(&run_at_socket(socket, &["admin", "role", "-o", "json"]));
    let epoch = role["fencing_epoch"].as_u64().unwrap();
    assert!(role["leads"] == true && epoch > 0, "{role}");
    assert_eq!(run_at_socket(socket, &["admin", "role"]), format!("leader\t{epoch}\n"));
}

fn without_member(arguments: &[&str]) -> String {
    let output = binary().args(arguments).output().unwrap();
    assert!(output.status.success(), "{}", stderr(&output));
    String::from_utf8(output.stdout).unwrap()
}

//! The commands for streams and queues.

use super::*;
use crate::common::{binary, command};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::io::Write;
use std::process::{Child, Command, Stdio};

/// The command line `words`, which are separated by spaces, in the member's directory.
fn synod(member: &Member, words: &str) -> Command {
    let mut command = binary();
    command.args(words.split(' ')).env("SYNOD_SOCKET", &member.socket).stdin(Stdio::null());
    command.current_dir(member.socket.parent().unwrap());
    command
}

#[track_caller]
fn run(member: &Member, words: &str) -> String {
    let output = synod(member, words).output().unwrap();
    assert!(output.status.success(), "{words}: {}", stderr(&output));
    String::from_utf8(output.stdout).unwrap()
}

#[track_caller]
fn run_json(member: &Member, words: &str) -> Value {
    serde_json::from_str(&run(member, &format!("{words} -o json"))).unwrap()
}

/// A command that runs until it is stopped or dropped.
struct Background(Child);

impl Background {
    fn start(member: &Member, words: &str, script: &str) -> Background {
        Background(
            synod(member, words).args(["--", "sh", "-c", script]).stderr(Stdio::null()).spawn().unwrap(),
        )
    }

    fn terminate(&self) {
        kill_process(Pid::from_child(&self.0), Signal::TERM).unwrap();
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

async fn await_file(cluster: &Cluster, name: &str, content: &str) {
    let read = || std::fs::read_to_string(cluster.dir.path().join(name)).unwrap_or_default();
    until(name, || async { if read() == content { Ok(()) } else { Err(read()) } }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_are_appended_read_and_exported() {
    let mut cluster = Cluster::start_formed(1).await;
    let member = &mut cluster.members[0];
    assert_eq!(run(member, "read --stream a"), "");
    assert_eq!(run(member, "append --stream a --expected 0 --type opened --tag eu one"), "1\n");
    run(member, "append --stream b --type opened two");
    let stale = synod(member, "append --stream a --expected 0 -o json again").output().unwrap();
    let error = &serde_json::from_slice::<Value>(&stale.stdout).unwrap()["error"];
    assert_eq!(
        (stale.status.code(), &error["reason"], &error["conflict"]),
        (Some(1), &json!("CONDITION_FAILED"), &json!(1))
    );
    let foreign = synod(member, "append --stream a --expected 2 -o json again").output().unwrap();
    let error = &serde_json::from_slice::<Value>(&foreign.stdout).unwrap()["error"];
    assert_eq!((&error["reason"], &error["conflict"]), (&json!("CONDITION_FAILED"), &Value::Null));
    assert!(error["message"].as_str().unwrap().contains("never had this version"), "{error}");

    // More lines than one request may have: each batch expects the version that the one before has made.
    let mut lines = synod(member, "append --stream a --expected 1")
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    lines.stdin.take().unwrap().write_all("line\n".repeat(5_000).as_bytes()).unwrap();
    assert!(lines.wait().unwrap().success());
    run(member, "append plain");
    for (words, printed) in [
        ("read --type opened", "1\topened\ta,eu\tone\n2\topened\tb\ttwo\n"),
        ("read --stream a --stream b --type opened --tag eu", "1\topened\ta,eu\tone\n"),
        ("read --from 2 --to 3 --stream a", "3\t-\ta\tline\n"),
        ("read --stream none", ""),
        ("read --last 2 --stream a", "5001\t-\ta\tline\n5002\t-\ta\tline\n"),
        ("read --last 0 --stream a", ""),
        ("read --last 10 --stream b", "2\topened\tb\ttwo\n"),
        ("read --since 1h --tag eu", "1\topened\ta,eu\tone\n"),
    ] {
        assert_eq!(run(member, words), printed, "{words}");
    }
    for words in [
        "queue create q",
        "queue create q --all-entries --type t",
        "read --from 1 --last 1",
        "append --stream= x",
        "read --tag=",
    ] {
        assert_eq!(synod(member, words).output().unwrap().status.code(), Some(2), "{words}");
    }
    let first = run_json(member, "read --tag eu");
    assert_eq!((&first["type"], &first["tags"]), (&json!("opened"), &json!(["a", "eu"])));
    assert_eq!(member.terminate(), Some(0));
    let exported =
        String::from_utf8(command(&["admin", "export", member.data_dir.to_str().unwrap()]).stdout).unwrap();
    assert_eq!(serde_json::from_str::<Value>(exported.lines().next().unwrap()).unwrap(), first);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: streams"]
async fn consumer_with_a_filter_passes_other_entries() {
    let cluster = Cluster::start_formed(1).await;
    let (member, client) = (&cluster.members[0], connect(&cluster.members[0]));
    run(member, "append --stream a --tag eu --type paid one");
    let script = r#"echo $SYNOD_ENTRY_INDEX $SYNOD_ENTRY_TYPE $SYNOD_ENTRY_TAGS "$(cat)" >> seen"#;
    let _subscriber = Background::start(member, "consumer subscribe mail --stream a", script);
    for words in ["append other", "append --stream a two", "append other other"] {
        run(member, words);
    }
    await_file(&cluster, "seen", "1 paid a eu one\n3 a two\n").await;
    until("the consumer is at the end", || async {
        let consumer = client.consumers().get("mail", Consistency::Linearizable).await.unwrap();
        if consumer.index == 5 { Ok(()) } else { Err(consumer) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: streams"]
async fn exit_code_of_a_command_settles_its_job() {
    let cluster = Cluster::start_formed(1).await;
    let (member, queue) = (&cluster.members[0], connect(&cluster.members[0]).queue("jobs"));
    assert!(stderr(&synod(member, "queue work jobs -- true").output().unwrap()).contains("NOT_FOUND/QUEUE"));
    assert_eq!(run(member, "queue create jobs --type job"), "queue jobs is created\n");
    assert_eq!(
        run_json(member, "queue create jobs --type job --max-attempts 2 --backoff 1ms"),
        json!({"created": false})
    );
    run(member, "append --type job 0 1 65");
    let mut worker = Background::start(
        member,
        "queue work jobs --concurrency 2",
        r#"code=$(cat); echo "code $code" >&2; exit "$code""#,
    );
    queue_until(&queue, "all jobs are settled", |status| status.backlog == 0).await;
    worker.terminate();
    assert!(worker.0.wait().unwrap().success());
    let dead = run(member, "queue jobs jobs --state dead -o json");
    let dead = dead.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    assert_eq!(
        Value::from_iter(dead.map(|job| json!([job["entry"]["index"], job["attempts"], job["error"]]))),
        json!([
            [2, 2, "sh ended with exit status: 1\ncode 1"],
            [3, 1, "sh ended with exit status: 65\ncode 65"]
        ])
    );
    assert_eq!(run(member, "queue cancel jobs 3"), "cancelled 1 job\n");
    assert_eq!(run_json(member, "queue jobs jobs --state dead")["entry"]["type"], "job");
    assert_eq!(run_json(member, "queue retry jobs --all-dead"), json!({"count": 1}));

    let status = run_json(member, "queue get jobs")["queue"].take();
    assert_eq!([&status["backlog"], &status["acknowledged"], &status["oldest_index"]], [1, 1, 2]);
    assert_eq!(run_json(member, "queue list"), json!({"queues": [status]}));
    for words in ["queue list", "queue get jobs"] {
        let text = run(member, words);
        assert!(text.contains("jobs") && text.lines().all(|line| line.len() <= 80), "{text}");
    }
    run(member, "queue delete jobs");
    assert_eq!(run_json(member, "queue list"), json!({"queues": []}));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: streams"]
async fn worker_is_killed_mistyped_and_stopped() {
    let cluster = Cluster::start_formed(1).await;
    let (member, queue) = (&cluster.members[0], connect(&cluster.members[0]).queue("jobs"));
    run(member, "queue create jobs --all-entries --lease 2s --backoff 1ms");
    run(member, "append slow");
    let script =
        "echo $SYNOD_JOB_ATTEMPT >> attempts; until [ -e done ] || [ ! -e attempts ]; do sleep 0.1; done";
    let killed = Background::start(member, "queue work jobs", script);
    await_file(&cluster, "attempts", "1\n").await;
    drop(killed);

    // It stops at the first job, instead of using up all attempts.
    let mistyped = synod(member, "queue work jobs -- ./missing").output().unwrap();
    assert!(
        mistyped.status.code() == Some(1) && stderr(&mistyped).contains("cannot be started"),
        "{}",
        stderr(&mistyped)
    );

    let mut worker = Background::start(member, "queue work jobs", script);
    await_file(&cluster, "attempts", "1\n3\n").await;
    worker.terminate();
    assert!(queue.claim(1, Duration::from_secs(5)).await.unwrap().is_empty(), "the lease is still extended");
    std::fs::write(cluster.dir.path().join("done"), "").unwrap();
    assert!(worker.0.wait().unwrap().success());
    assert_eq!(queue.get(Consistency::Linearizable).await.unwrap().acknowledged, 1);
}

/// Regression: a script's own children went on after its job had gone to another worker.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: streams"]
async fn lost_lease_kills_the_children_of_the_command() {
    let cluster = Cluster::start_formed(1).await;
    let (member, queue) = (&cluster.members[0], connect(&cluster.members[0]).queue("jobs"));
    run(member, "queue create jobs --all-entries --lease 1s --max-attempts 2");
    run(member, "append slow");
    let worker =
        Background::start(member, "queue work jobs", "sleep 300 & echo $! > pid; echo yes > started; wait");
    await_file(&cluster, "started", "yes\n").await;
    kill_process(Pid::from_child(&worker.0), Signal::STOP).unwrap();
    assert_eq!(claim_one(&queue).await.attempt, 2);
    kill_process(Pid::from_child(&worker.0), Signal::CONT).unwrap();
    await_end_of_child(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn command_ends_when_its_worker_is_killed_or_cut_off() {
    let cluster = Cluster::start_formed(1).await;
    let member = &cluster.members[0];
    run(member, "append slow");
    for fault in ["killed", "cut-off"] {
        run(member, &format!("queue create {fault} --all-entries --lease 2s"));
        let script = format!("cat > input; sleep 300 & echo $! > pid; echo yes > {fault}; wait");
        let mut worker = Background::start(member, &format!("queue work {fault}"), &script);
        await_file(&cluster, fault, "yes\n").await;
        if fault == "killed" {
            worker.0.kill().unwrap()
        } else {
            member.pause()
        }
        await_end_of_child(&cluster).await;
    }
}

#[test]
fn missing_socket_is_reported_without_a_chain_of_causes() {
    for words in ["append x", "read", "queue list"] {
        let output =
            binary().args(words.split(' ')).args(["--socket=/nowhere", "--timeout=500ms"]).output().unwrap();
        assert!(stderr(&output).trim_end().ends_with("--socket or SYNOD_SOCKET"), "{}", stderr(&output));
    }
}

/// Waits until the process in the file `pid` has ended.
async fn await_end_of_child(cluster: &Cluster) {
    let pid = std::fs::read_to_string(cluster.dir.path().join("pid")).unwrap();
    until("the command's child has ended", || async {
        // A zombie has no command line.
        let words = std::fs::read_to_string(format!("/proc/{}/cmdline", pid.trim())).unwrap_or_default();
        if words.is_empty() { Ok(()) } else { Err(words) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_is_planned_and_set_and_streams_are_purged() {
    let cluster = Cluster::start_formed(1).await;
    let member = &cluster.members[0];
    let admin = |words: &str| format!("{words} --data-dir {}", member.data_dir.display());
    run(member, "append --stream config:a --type set 1 2 3");
    run(member, "append --stream user:1 secret");
    assert_eq!(run(member, "stream delete user:1 --erase --expected 4"), "5\n");
    assert_eq!(run(member, "read -n 2"), "3\tset\tconfig:a\t3\n5\t-\tuser:1\t\t(tombstone: erase)\n");
    assert_eq!(run(member, "read --from 4 --to 4 --mode raw"), "4\t-\tuser:1\tsecret\n");
    assert_eq!(run_json(member, "stream list")["name"], "config:a");
    assert_eq!(run(member, "stream types"), "set\n");

    std::fs::write(cluster.dir.path().join("rules"), "maxAge: 5s").unwrap();
    assert!(
        stderr(&synod(member, &admin("admin retention set rules --yes")).output().unwrap())
            .contains("no grace period")
    );
    let rules = json!([{"category": "config", "keepLast": 1}]);
    std::fs::write(cluster.dir.path().join("rules"), json!({"rules": rules, "maxAge": "9d"}).to_string())
        .unwrap();
    let plan = run_json(member, &admin("admin retention plan rules"));
    assert_eq!([&plan["by_rule"][0]["entries"], &plan["kept"]["entries"]], [2, 1]);
    assert!(
        stderr(&synod(member, &admin("admin retention set rules")).output().unwrap()).contains("add --yes")
    );
    assert_eq!(run_json(member, "admin retention get")["rules"], json!([]));
    assert!(run(member, &admin("admin retention set rules --yes")).contains("the former rules protect"));
    let shown = run_json(member, "admin retention get");
    assert_eq!([&shown["rules"], &shown["maxAge"]], [&rules, &json!("9d")]);

    assert_eq!(run_json(member, "status")["history"]["purge"]["purged_through"], 0);
    assert_eq!(run_json(member, &admin("admin purge --timeout 1m"))["purged_through"], 5);
    assert_eq!(run_json(member, "status")["history"]["purge"]["purged_through"], 5);
    assert_eq!(run(member, "read --payload-only"), "1\n2\n3\n", "the grace period protects them");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn only_a_lost_history_file_can_be_abandoned() {
    let mut cluster = Cluster::start_formed(1).await;
    let member = &mut cluster.members[0];
    // A purge seals the log.
    run(member, "append lost");
    run(member, "stream delete none");
    run(member, &format!("admin purge --timeout 1m --data-dir {}", member.data_dir.display()));
    let file = std::fs::read_dir(member.data_dir.join("history"))
        .unwrap()
        .map(Result::unwrap)
        .find(|file| file.file_name().len() == 64)
        .unwrap();
    let name = file.file_name().into_string().unwrap();
    assert!(stderr(&member.admin(&["abandon-file", &name])).contains("misses no file"));
    member.kill();
    std::fs::remove_file(file.path()).unwrap();
    member.start();
    member.ready().await;
    // Without a key, which the lost file might have.
    member.client().append("later").await.unwrap();
    assert_eq!(run_json(member, "status")["history"]["missing_files"][0]["name"], name);
    until("the member to report the loss", || async {
        let output = member.admin(&["abandon-file", &name]);
        output.status.success().then_some(()).ok_or(stderr(&output))
    })
    .await;
    assert!(stderr(&synod(member, "read").output().unwrap()).contains("COMPACTED"));
    assert_eq!(run(member, "read --retained-only"), "3\t-\t-\tlater\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn queue_is_updated_paused_and_inspected() {
    let cluster = Cluster::start_formed(1).await;
    let (member, queue) =
        (&cluster.members[0], connect(&cluster.members[0]).queue("jobs").worker_name("pod-1"));
    run(member, "queue create jobs --type job --lease 1h --max-leased 1");
    run(member, "append --type job finished");
    run(member, "append --type mail earlier");
    queue.ack(&[claim_one(&queue).await]).await.unwrap();
    run(member, "queue update jobs --type job --type mail --job-timeout 2h");
    run(member, "append --type mail later");
    run(member, "append --type job --at 2199-01-01 a b c");
    run(member, "queue pause jobs");
    assert!(queue.claim(1, Duration::ZERO).await.unwrap().is_empty());
    run(member, "queue resume jobs");
    assert_eq!(claim_one(&queue).await.entry.index, 3);
    assert_eq!(run_json(member, "queue jobs jobs --state leased")["worker"], "pod-1");
    assert!(run(member, "queue job jobs 4").contains("2199-01-01"));
    assert_eq!(run(member, "queue cancel jobs 1 4"), "cancelled 1 job\n");
    run(member, "append --queue jobs --cancel 5 paid");
    assert_eq!(run(member, "queue retry jobs 4 5 6"), "retried 1 job\n");
    assert!(queue.claim(1, Duration::ZERO).await.unwrap().is_empty(), "the update has kept --max-leased");
    assert_eq!(run(member, "queue jobs jobs").lines().count(), 3);
}

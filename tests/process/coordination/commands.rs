//! `synod lock`, `table` and `schedule`.

use super::*;
use crate::common::{Member, binary, stderr};
use rustix::process::{Pid, Signal, kill_process};
use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

fn synod(member: &Member, arguments: &[&str]) -> Command {
    let mut command = binary();
    command
        .args(arguments)
        .env("SYNOD_SOCKET", &member.socket)
        .env("HOSTNAME", "pod-7")
        .stdout(Stdio::piped());
    command
}

#[track_caller]
fn run(member: &Member, arguments: &[&str], code: i32) -> String {
    let output = synod(member, arguments).output().unwrap();
    assert_eq!(output.status.code(), Some(code), "{arguments:?}: {}", stderr(&output));
    String::from_utf8(output.stdout).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn command_runs_only_while_it_has_the_lock() {
    let cluster = Cluster::start_formed(1).await;
    let member = &cluster.members[0];
    assert_eq!(
        run(member, &["lock", "run", "l", "--", "sh", "-c", "echo $SYNOD_LOCK_TOKEN; exit 7"], 7),
        "1\n"
    );
    run(member, &["lock", "run", "l", "--wait=0", "--", "/nowhere"], 1);
    assert_eq!(run(member, &["lock", "list"], 0), "");
    for (signal, code) in [(Some(Signal::TERM), Some(143)), (None, Some(1)), (Some(Signal::KILL), None)] {
        let script = "(trap '' TERM; echo $SYNOD_LOCK_TOKEN; sleep 60; echo survived) & wait";
        let mut child =
            synod(member, &["lock", "run", "l", "--ttl=5s", "--value=me", "--", "sh", "-c", script])
                // The kernel suspends no process of an orphaned group.
                .process_group(0)
                .spawn()
                .unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let token = lines.next().unwrap().unwrap();
        let listed = run(member, &["lock", "list"], 0);
        assert!(listed.starts_with(&format!("l\t{token}\t0\tme\tpod-7/")), "{listed}");
        assert_eq!(run(member, &["lock", "list", "--prefix=m"], 0), "");
        assert_eq!(run(member, &["lock", "get", "l"], 0), listed);
        assert_eq!(run(member, &["lock", "run", "l", "--wait=0", "--", "echo", "ran"], 1), "");
        run(member, &["append", &format!("--lock=l={token}"), "current"], 0);
        run(member, &["append", "--lock=l=1", "former"], 1);
        // If Ctrl-Z suspended it, it would end neither the command nor itself.
        kill_process(Pid::from_child(&child), Signal::TSTP).unwrap();
        if let Some(signal) = signal {
            kill_process(Pid::from_child(&child), signal).unwrap();
        } else {
            run(member, &["lock", "break", "l", "1"], 1);
            assert_eq!(run(member, &["lock", "break", "l", &token], 0), "lock l is released\n");
        }
        assert_eq!((child.wait().unwrap().code(), lines.count()), (code, 0));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn tables_and_schedules_are_managed() {
    let cluster = Cluster::start_formed(1).await;
    let member = &cluster.members[0];
    let run = |line: &str, code| run(member, &Vec::from_iter(line.split(' ')), code);
    assert_eq!(run("table put t k v --expected=0", 0), "1\n");
    run("table put t k w --expected=0", 1);
    assert_eq!([run("table get t k", 0), run("table list t", 0)], ["v\n", "k\t1\tv\n"]);
    let mut watch = synod(member, &["table", "watch", "t"]).spawn().unwrap();
    let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines().map(Result::unwrap);
    let seen = [lines.next().unwrap(), run("table delete t k", 0), lines.next().unwrap()];
    watch.kill().and_then(|()| watch.wait()).unwrap();
    assert_eq!(seen, ["k\t1\tv", "2\n", "k\t0\t"]);
    run("table get t k", 1);

    assert_eq!(
        run("schedule put s --cron=@yearly --time-zone=Asia/Tokyo report", 0),
        "schedule s is created\n"
    );
    assert!(run("schedule list", 0).contains("-12-31T15:00:00Z"));
    assert!(run("schedule get s -ojson", 0).contains(r#""text": "report""#));
    run("schedule delete s", 0);
    run("schedule get s", 1);
}

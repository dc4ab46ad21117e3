//! Messages from the view of a new user: each one says what happened and to what, and nothing
//! appears twice.

use crate::common::{Cluster, binary, stderr, until};
use bytes::Bytes;
use std::process::{Output, Stdio};
use std::time::Duration;
use synod_client::{AppendError, AppendOptions, Consistency, Deduplication, ReadOptions, Reason};

fn dev_full() -> Stdio {
    std::fs::File::options().write(true).open("/dev/full").unwrap().into()
}

/// Runs a command whose output cannot be written.
fn run_with_full_stdout(socket: &std::path::Path, arguments: &[&str]) -> Output {
    let mut command = binary();
    command.args(arguments).env("SYNOD_SOCKET", socket).stdin(Stdio::null()).stdout(dev_full());
    command.output().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn full_output_is_not_reported_as_full_disk() {
    let cluster = Cluster::start_formed(1).await;
    let socket = &cluster.members[0].socket;
    let appended = stderr(&run_with_full_stdout(socket, &["append", "entry"]));
    assert!(
        appended.starts_with("synod: the entries are in the log at 1 to 1, but that cannot be printed: "),
        "{appended}"
    );
    for arguments in [&["read"][..], &["status"], &["status", "-o", "json"], &["admin", "completion", "bash"]]
    {
        let output = run_with_full_stdout(socket, arguments);
        let errors = stderr(&output);
        assert_eq!(output.status.code(), Some(1), "{errors}");
        assert!(errors.starts_with("synod: cannot print the response: "), "{arguments:?}: {errors}");
    }
}

/// Its log lines are lost, and nothing else.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_member_outlives_a_full_output() {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("socket");
    let mut member = binary();
    member.args(["run", "--name", "log-0", "--insecure", "--log", "debug"]);
    for port in ["--peer-listen", "--health-listen"] {
        member.args([port, "127.0.0.1:0"]);
    }
    member.arg("--data-dir").arg(dir.path().join("data")).arg("--socket").arg(&socket);
    let mut member = member.stdout(dev_full()).stderr(dev_full()).spawn().unwrap();
    let waited =
        binary().args(["wait", "--for", "socket", "--timeout", "60s", "--socket"]).arg(&socket).output();
    assert!(waited.unwrap().status.success());
    assert!(member.try_wait().unwrap().is_none(), "it runs on");
    member.kill().unwrap();
    member.wait().unwrap();
}

/// An append and a read need different messages for an unknown outcome.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn outcome_is_reported_once_and_only_for_appends() {
    let mut cluster = Cluster::start_formed(3).await;
    for member in &mut cluster.members[1..] {
        member.kill();
    }
    let client = cluster.members[0].client().timeout(Duration::from_millis(300));
    let seen = until("the others are missed", || async {
        match client.tail(Consistency::Linearizable).await {
            Err(error) if error.reason == Reason::NoLeader => Ok(error),
            other => Err(other),
        }
    });
    assert_eq!(seen.await.to_string(), "no leader right now: try again shortly (NO_LEADER)");
    for deduplication in [Deduplication::Session, Deduplication::Minted, Deduplication::None] {
        let options = AppendOptions {
            deduplication,
            timeout: Some(Duration::from_millis(300)),
            ..AppendOptions::default()
        };
        let error = client.append_with(vec!["entry".into()], options).await.unwrap_err();
        let reported = error.to_string();
        assert!(reported.matches("appended").count() == 1, "{reported}");
        assert!(matches!(error, AppendError::NotAppended(_) | AppendError::OutcomeUnknown(_)), "{reported}");
    }
    let consumer = client.consumers().register("billing").await.unwrap_err().to_string();
    assert!(!consumer.contains("append"), "{consumer}");
    let read = client.read(1, ReadOptions::default());
    let read = futures::TryStreamExt::try_collect::<Vec<_>>(read).await.unwrap_err().to_string();
    assert!(!read.contains("append"), "{read}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn numbers_agree_with_their_nouns() {
    let cluster = Cluster::start_formed(1).await;
    let client = cluster.members[0].client();
    let large = vec![Bytes::from(vec![b'x'; 600 << 10]); 2];
    let reported = client.append_many(large).await.unwrap_err().to_string();
    assert_eq!(
        reported,
        "not appended: the request is over its limits, 4096 entries and 1048576 bytes, with 2 and 1228800: split it into \
         several requests, which are not atomic together (TOO_LARGE/REQUEST)"
    );
    let status = binary().arg("status").env("SYNOD_SOCKET", &cluster.members[0].socket).output().unwrap();
    let status = String::from_utf8(status.stdout).unwrap();
    assert!(status.contains("1 voter, 0 learners"), "{status}");
    // A member has a name for people in addition to its id.
    let named = format!("{} (n0)", crate::common::id(cluster.members[0].status().await.member));
    assert_eq!(status.matches(&named).count(), 2, "{status}");
}

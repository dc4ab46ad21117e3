//! What a newcomer types: `subscribe` with a command, units, and errors that say what to do.

use crate::common::{Cluster, binary, until};
use serde_json::Value;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Output, Stdio};
use synod_client::{Client, Consistency, Reason};

fn synod(socket: &Path, arguments: &[&str]) -> Output {
    binary().env("SYNOD_SOCKET", socket).args(arguments).output().unwrap()
}

fn stdout(output: &Output) -> &str {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    std::str::from_utf8(&output.stdout).unwrap()
}

fn stderr(output: &Output) -> &str {
    assert!(!output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    std::str::from_utf8(&output.stderr).unwrap()
}

async fn position(client: &Client) -> u64 {
    client.consumers().get("c", Consistency::Linearizable).await.unwrap().index
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_advances_only_after_its_command_succeeded() {
    let cluster = Cluster::start_formed(1).await;
    let (socket, client) = (&cluster.members[0].socket, cluster.members[0].client());
    stdout(&synod(socket, &["append", "a", "b", "poison", "d"]));

    let mut printing = binary();
    printing.env("SYNOD_SOCKET", socket).args(["consumer", "subscribe", "c"]).stdout(Stdio::piped());
    let mut printing = printing.stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(printing.stdout.take().unwrap()).lines();
    assert_eq!(lines.nth(3).unwrap().unwrap(), "4\t-\t-\td");
    // It would have advanced before it prints this one.
    client.append("e").await.unwrap();
    assert_eq!(lines.next().unwrap().unwrap(), "5\t-\t-\te");
    printing.kill().unwrap();
    assert!(stderr(&printing.wait_with_output().unwrap()).contains("--auto-advance"));
    assert_eq!(position(&client).await, 0);

    let script = r#"payload="$(cat)"; echo "$SYNOD_ENTRY_INDEX $payload"; [ "$payload" != poison ]"#;
    for delivered in ["1 a\n2 b\n3 poison\n", "3 poison\n"] {
        let output = synod(socket, &["consumer", "subscribe", "c", "--", "sh", "-c", script]);
        assert!(stderr(&output).contains("sh failed on entry 3"), "{output:?}");
        assert_eq!((output.stdout, position(&client).await), (delivered.into(), 2));
    }
    let output = synod(socket, &["consumer", "subscribe", "c", "--", "/no/such/program"]);
    assert!(stderr(&output).contains("cannot be started"), "{output:?}");
    let batches =
        ["consumer", "subscribe", "c", "--batch", "2", "--", "sh", "-c", "cat; [ $SYNOD_ENTRY_INDEX -lt 5 ]"];
    assert_eq!(
        (synod(socket, &batches).stdout, position(&client).await),
        ("3\t-\t-\tpoison\n4\t-\t-\td\n5\t-\t-\te\n".into(), 4)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn options_take_units_and_errors_name_the_right_one() {
    let cluster = Cluster::start_formed(1).await;
    let member = &cluster.members[0];
    let target = format!("unix://{}", member.socket.display());
    assert_eq!(stdout(&synod(Path::new(&target), &["append", "a"])), "1\n");
    for (since, entries) in [("1h", "1\t-\t-\ta\n"), ("2020-01-01", "1\t-\t-\ta\n"), ("2200-01-01", "")] {
        assert_eq!(stdout(&synod(&member.socket, &["read", "--since", since])), entries, "{since}");
    }
    let settings = member.admin(&["settings", "--retain-age", "7d", "--retain-bytes", "1GiB"]);
    let settings = serde_json::from_str::<Value>(stdout(&settings)).unwrap().to_string();
    assert!(settings.contains(":604800000") && settings.contains(":1073741824"), "{settings}");
    let rows = member.admin(&["settings", "--session-rows", "5000000"]);
    assert!(stderr(&rows).contains("session rows must be between 16 and 1000000"), "{rows:?}");
    let nowhere = synod(&member.socket, &["admin", "settings", "--data-dir", "/nowhere"]);
    assert!(stderr(&nowhere).contains("--data-dir") && !stderr(&nowhere).contains("--socket"), "{nowhere:?}");

    stdout(&synod(&member.socket, &["read", "--log-id", &cluster.cluster_id.to_string()]));
    assert!(
        stderr(&synod(&member.socket, &["append", "b", "--log-id", "00000000-0000-4000-8000-000000000000"]))
            .contains("OTHER_LOG")
    );

    assert!(
        stderr(&synod(&member.socket, &["checkpoint", "save", "1", "-"])).contains("standard input is empty")
    );

    let dev = synod(&member.socket, &["dev", "--dir", member.data_dir.to_str().unwrap()]);
    assert!(stderr(&dev).contains("is the data directory of one member"), "{dev:?}");
    assert!(!member.data_dir.join("dev-0").exists());
}

#[test]
fn dev_rejects_a_directory_too_long_for_its_sockets() {
    let parent = tempfile::tempdir().unwrap();
    // 91 bytes: the control socket fits, but the admin socket of a member does not.
    let dir = format!("{:d<91}", format!("{}/", parent.path().display()));
    let dev = binary().args(["dev", "--dir", &dir]).output().unwrap();
    assert!(stderr(&dev).contains("choose a shorter --dir"), "{dev:?}");
    assert!(!Path::new(&dir).exists());
}

/// A member whose volume was replaced is about to join the same log, so that a bound client must not give up.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_without_a_log_is_not_another_log() {
    let mut cluster = Cluster::start_formed(1).await;
    let client = cluster.members[0].client();
    client.append("a").await.unwrap();
    let member = &mut cluster.members[0];
    member.kill();
    std::fs::remove_dir_all(&member.data_dir).unwrap();
    member.start();
    assert_eq!(client.status().await.unwrap().log_id, None);
    let error =
        client.timeout(std::time::Duration::from_secs(1)).tail(Consistency::Sequential).await.unwrap_err();
    assert_eq!(error.reason, Reason::NotActive);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn an_idle_subscriber_keeps_its_consumer_and_finishes_its_command_at_sigterm() {
    let cluster = Cluster::start_formed(1).await;
    let (socket, client) = (&cluster.members[0].socket, cluster.members[0].client());
    for name in ["c", "witness"] {
        stdout(&synod(socket, &["consumer", "register", name, "--expiry", "10s"]));
    }
    let mut subscriber = binary();
    subscriber.env("SYNOD_SOCKET", socket).args([
        "consumer",
        "subscribe",
        "c",
        "--",
        "sh",
        "-c",
        "kill $PPID; sleep 0.2; cat",
    ]);
    let subscriber = subscriber.stdout(Stdio::piped()).spawn().unwrap();
    until("the consumer without a subscriber has expired", || async {
        client.consumers().get("witness", Consistency::Linearizable).await.map_or(Ok(()), Err)
    })
    .await;
    client.append_many(vec!["a".into(), "b".into()]).await.unwrap();
    assert_eq!(stdout(&subscriber.wait_with_output().unwrap()), "a");
    assert_eq!(position(&client).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn admin_commands_take_the_data_directory_and_name_the_leader() {
    let cluster = Cluster::start_formed(2).await;
    let leader = cluster.leader().await;
    let (leader, follower) = (&cluster.members[leader], &cluster.members[1 - leader]);
    for command in [&["members"][..], &["cluster-history"], &["role"], &["retention", "get"]] {
        // The option overrides the variable.
        let mut by_option = binary();
        by_option
            .env("SYNOD_SOCKET", "/nowhere")
            .arg("admin")
            .args(command)
            .arg("--data-dir")
            .arg(&leader.data_dir);
        assert!(!stdout(&by_option.output().unwrap()).is_empty(), "{command:?}");
        let by_variable =
            binary().env("SYNOD_DATA_DIR", &leader.data_dir).arg("admin").args(command).output();
        assert!(!stdout(&by_variable.unwrap()).is_empty(), "{command:?}");
    }
    let id = crate::common::id(follower.status().await.member);
    let rejected = follower.admin(&["remove", "--member", &id]);
    assert!(stderr(&rejected).contains(&format!("{} is the leader", leader.name)), "{rejected:?}");
    assert_eq!(
        stdout(&leader.admin(&["transfer-leader", "--to", &id])),
        format!("{} leads\n", follower.name)
    );
}

//! `synod machine`, with replicas of the Rust SDK. The tests of the metrics and of the web UI use the same machine.

use crate::common::{Cluster, Member, TIMEOUT, binary, stderr, until};
use serde_json::{Value, json};
use std::process::Output;
use synod_client::machine::{ApplyError, Machine, MachineError, Replica, ReplicaError, ReplicaOptions};
use synod_client::{Entry, NewEntry, Query};
use synod_proto::admin::v1::admin_client::AdminClient;
use synod_proto::v1::{ListMachinesRequest, ReplicaState};

/// A balance, to which each command adds its amount and the release's bonus.
pub(crate) struct Bank {
    balance: u64,
    bonus: u64,
}

impl Machine for Bank {
    type Output = u64;

    fn apply(&mut self, entry: &Entry) -> Result<u64, ApplyError> {
        let amount: u64 =
            String::from_utf8_lossy(&entry.payload).parse().map_err(ApplyError::invalid_entry)?;
        self.balance += amount + self.bonus;
        Ok(self.balance)
    }

    fn snapshot(&self) -> Vec<u8> {
        self.balance.to_be_bytes().to_vec()
    }

    fn restore(&mut self, state: &[u8]) -> Result<(), MachineError> {
        self.balance = u64::from_be_bytes(state.try_into()?);
        Ok(())
    }

    fn digest(&self) -> Option<Vec<u8>> {
        Some(self.snapshot())
    }
}

/// Starts a replica beside a member. The release `v1` is correct, and any other has changed what a deposit does.
pub(crate) async fn start_bank(
    member: &Member,
    name: &str,
    release: &str,
) -> Result<Replica<Bank>, ReplicaError> {
    let options = ReplicaOptions {
        query: Some(Query::types(["deposit"])),
        checkpoint_name: name.to_owned(),
        release: Some(release.to_owned()),
        ..ReplicaOptions::default()
    };
    Replica::start_with(member.client(), Bank { balance: 0, bonus: u64::from(release != "v1") }, options)
        .await
}

/// Returns two replicas of `v1` that agree, after a replica of `v2` beside the third member has diverged from them and stopped.
pub(crate) async fn diverge(cluster: &Cluster, name: &str) -> [Replica<Bank>; 2] {
    let members = &cluster.members;
    let first = start_bank(&members[0], name, "v1").await.unwrap();
    let second = start_bank(&members[1], name, "v1").await.unwrap();
    let changed = start_bank(&members[2], name, "v2").await.unwrap();
    wait_for_states(&members[0], &["v1 agreed", "v1 agreed", "v2 agreed"]).await;
    first.propose(NewEntry::new("5").event_type("deposit")).await.unwrap();
    tokio::time::timeout(TIMEOUT, changed.stopped()).await.expect("the changed release stops");
    wait_for_states(&members[0], &["v1 agreed", "v1 agreed", "v2 stopped"]).await;
    [first, second]
}

fn machine(member: &Member, arguments: &[&str]) -> Output {
    binary().arg("machine").args(arguments).env("SYNOD_SOCKET", &member.socket).output().unwrap()
}

/// Runs a command that must succeed, and returns its output with one space between the words of each line.
#[track_caller]
fn run(member: &Member, arguments: &[&str]) -> String {
    let output = machine(member, arguments);
    assert!(output.status.success(), "{arguments:?}: {}", stderr(&output));
    let text = String::from_utf8(output.stdout).unwrap();
    text.lines().map(|line| Vec::from_iter(line.split_whitespace()).join(" ") + "\n").collect()
}

#[track_caller]
fn assert_fails(member: &Member, arguments: &[&str], code: i32, message: &str) {
    let output = machine(member, arguments);
    assert_eq!(output.status.code(), Some(code), "{arguments:?}: {}", stderr(&output));
    assert!(stderr(&output).contains(message), "{arguments:?}: {}", stderr(&output));
}

fn list(member: &Member) -> Value {
    serde_json::from_str(&run(member, &["list", "-o", "json"])).unwrap()
}

/// Waits until the replicas of the first machine have these releases and states.
pub(crate) async fn wait_for_states(member: &Member, expected: &[&str]) {
    until("the replicas have their states", || async {
        let list = list(member);
        let replicas = list["machines"][0]["replicas"].as_array().into_iter().flatten();
        let mut states = Vec::from_iter(replicas.map(|replica| {
            format!("{} {}", replica["release"].as_str().unwrap(), replica["state"].as_str().unwrap())
        }));
        states.sort();
        if states == expected { Ok(()) } else { Err(list) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn list_shows_why_a_release_has_stopped_and_update_accepts_it() {
    let cluster = Cluster::start_formed(3).await;
    let [member, _, third] = &cluster.members[..] else { panic!("the cluster has three members") };
    assert!(run(member, &["list"]).starts_with("There is no machine"));
    assert_eq!(list(member)["machines"], json!([]));
    let _replicas = diverge(&cluster, "bank").await;

    let text = run(member, &["list"]);
    for expected in [
        "machine bank\ncommands type deposit\ncheckpoint index 0, 8 bytes, ",
        " old\nblocked releases v2\nreplicas 3\n\nPOD RELEASE LAG STATE\n",
        &format!("\n{} v1 0 agreed\n", member.name),
        &format!("\n{} v2 ", third.name),
        &format!("\n{}: the replica has diverged", third.name),
    ] {
        assert!(text.contains(expected), "{expected:?} is not in {text}");
    }

    // The operator gets the same list from the admin service.
    let socket = member.data_dir.join(synod_server::ADMIN_SOCKET);
    let mut admin = AdminClient::new(synod_client::wire::channel(&socket).unwrap());
    let listed = admin.list_machines(ListMachinesRequest::default()).await.unwrap().into_inner();
    let stopped = listed.machines[0].replicas.iter().find(|replica| replica.state() == ReplicaState::Stopped);
    assert!(text.contains(&format!("{}: {}\n", third.name, stopped.unwrap().reason)), "{listed:?}");

    run(member, &["update", "bank", "--clear-stops"]);
    wait_for_states(member, &["v1 agreed", "v1 agreed"]).await;
    let blocked = start_bank(third, "bank", "v2").await.expect_err("the release stays blocked");
    assert!(blocked.to_string().contains("--accept-release v2"), "{blocked}");

    assert_fails(member, &["update", "bank", "--accept-release", "v3"], 1, "no release \"v3\"");
    let accepted = run(member, &["update", "bank", "--accept-release", "v2", "-o", "json"]);
    assert_eq!(serde_json::from_str::<Value>(&accepted).unwrap()["machine"]["blocked_releases"], json!([]));
    start_bank(third, "bank", "v2").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn update_changes_the_input_and_unregister_keeps_the_checkpoints() {
    let cluster = Cluster::start_formed(1).await;
    let member = &cluster.members[0];
    start_bank(member, "bank", "v1").await.unwrap().close();
    wait_for_states(member, &[]).await;

    assert_eq!(
        run(member, &["update", "bank", "--type", "deposit", "--type", "fee", "--category", "account"]),
        "machine bank is updated; its commands: type deposit or fee, category account\n"
    );
    run(member, &["update", "bank", "--tombstones", "order,user"]);
    let bank = &list(member)["machines"][0];
    let item = json!({"types": ["deposit", "fee"], "tags": [], "categories": ["account"]});
    assert_eq!(bank["query"]["items"], json!([item]), "an update without a filter keeps the query");
    assert!(run(member, &["list"]).contains("order, user\n"), "{bank}");
    assert!(run(member, &["update", "bank", "--all-entries"]).ends_with("its commands: every entry\n"));
    run(member, &["update", "bank", "--type", "deposit", "--tombstones"]);
    assert_eq!(list(member)["machines"][0]["all_tombstones"], false);

    assert_fails(member, &["update", "bank"], 2, "--clear-stops");
    assert_fails(member, &["update", "bank", "--all-entries", "--type", "fee"], 2, "cannot be used with");
    assert_fails(member, &["update", "bank", "--tombstones", "user:17"], 1, "takes categories");
    assert_fails(member, &["update", "--clear-stops"], 1, "there is no machine \"default\"");

    assert_eq!(
        run(member, &["unregister", "bank"]),
        "machine bank is unregistered; its checkpoints remain\n"
    );
    assert_eq!(list(member)["machines"], json!([]));
    member.client().checkpoints().named("bank").fetch(None).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_changed_release_stops_after_running_replicas_have_registered_again() {
    let cluster = Cluster::start_formed(3).await;
    let [member, second, third] = &cluster.members[..] else { panic!("the cluster has three members") };
    let first = start_bank(member, "bank", "v1").await.unwrap();
    let _second = start_bank(second, "bank", "v1").await.unwrap();
    first.propose(NewEntry::new("5").event_type("deposit")).await.unwrap();

    run(member, &["unregister", "bank"]);
    until("the command is in a checkpoint", || async {
        let list = list(member);
        if list["machines"][0]["checkpoint"]["index"].as_u64() > Some(0) { Ok(()) } else { Err(list) }
    })
    .await;
    wait_for_states(member, &["v1 agreed", "v1 agreed"]).await;
    first.propose(NewEntry::new("5").event_type("deposit")).await.unwrap();

    // It diverges in its replay, so it may stop before or after its start has returned.
    let _changed = start_bank(third, "bank", "v2").await;
    wait_for_states(member, &["v1 agreed", "v1 agreed", "v2 stopped"]).await;
}

/// A machine without a digest, whose snapshot grows by a mebibyte with each command.
#[derive(Default)]
struct Growing(usize);

impl Machine for Growing {
    type Output = ();

    fn apply(&mut self, _: &Entry) -> Result<(), ApplyError> {
        self.0 += 1 << 20;
        Ok(())
    }

    fn snapshot(&self) -> Vec<u8> {
        vec![0; self.0]
    }

    fn restore(&mut self, state: &[u8]) -> Result<(), MachineError> {
        self.0 = state.len();
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn replicas_are_unverified_once_their_snapshots_are_too_large_to_compare() {
    let cluster = Cluster::start_formed(3).await;
    let mut replicas = Vec::new();
    for member in &cluster.members[..2] {
        let options = ReplicaOptions {
            release: Some("v1".to_owned()),
            checkpoint_every: Some(5),
            ..ReplicaOptions::default()
        };
        replicas.push(Replica::start_with(member.client(), Growing::default(), options).await.unwrap());
    }
    let member = &cluster.members[0];
    wait_for_states(member, &["v1 agreed", "v1 agreed"]).await;
    for _ in 0..5 {
        replicas[0].propose("grow").await.unwrap();
    }
    until("the large state is in a checkpoint", || async {
        let list = list(member);
        if list["machines"][0]["checkpoint"]["index"].as_u64() > Some(0) { Ok(()) } else { Err(list) }
    })
    .await;
    replicas[0].propose("grow").await.unwrap();
    wait_for_states(member, &["v1 unverified", "v1 unverified"]).await;
}

//! A quorum is lost permanently after the log continued beyond a checkpoint: the application's state is
//! recovered as well (docs: operate/recover.md).

use crate::common::{Cluster, Member, command, stderr, until};
use bytes::Bytes;
use futures::TryStreamExt;
use serde_json::{Value, json};
use std::fs;
use std::io::Cursor;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Output;
use synod_client::{AppendOptions, ReadOptions};
use synod_log::membership::{Change, ConfigurationEntry};
use synod_log::value::Value as Entry;
use synod_paxos::{MemberId, SlotRecord, slot_record};

fn stdout_json(output: &Output) -> Value {
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{}", stderr(output)))
}

fn run_verify(dir: &Path) -> Output {
    command(&["admin", "fsck", dir.to_str().unwrap(), "-o", "json"])
}

fn checkpoint_file(dir: &Path) -> PathBuf {
    let mut files = fs::read_dir(dir.join("checkpoints")).unwrap().map(|entry| entry.unwrap().path());
    files.find(|path| path.extension().is_some_and(|end| end == "checkpoint")).unwrap()
}

/// Three stopped members whose log names a checkpoint of `state` at index 3, followed by an entry.
async fn stopped_cluster(state: &[u8]) -> Cluster {
    let mut cluster = Cluster::start_formed(3).await;
    let client = cluster.members[0].client();
    for entry in ["one", "two", "three"] {
        client.append(Bytes::from(entry)).await.unwrap();
    }
    client.checkpoints().save(3, Cursor::new(state.to_vec())).await.unwrap();
    client.append(Bytes::from("four")).await.unwrap();
    for member in &cluster.members {
        until("the checkpoint is here, and the entry", || async {
            let list = member.client().checkpoints().list().await.unwrap();
            let last = synod_client::wire::status(&member.client()).await.unwrap().last_index;
            if list.iter().any(|listed| listed.here) && last == 4 { Ok(()) } else { Err(last) }
        })
        .await;
    }
    for member in &mut cluster.members {
        assert_eq!(member.terminate(), Some(0));
    }
    cluster
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn recovery_keeps_application_checkpoints() {
    let state: Vec<u8> = (0..3_000_000_u32).flat_map(u32::to_le_bytes).take(3_000_000).collect();
    let cluster = stopped_cluster(&state).await;
    let dirs: Vec<&Path> = cluster.members.iter().map(|member| member.data_dir.as_path()).collect();
    let sound = stdout_json(&run_verify(dirs[2]));
    assert_eq!((&sound["healthy"], &sound["checkpoints"]), (&json!(true), &json!(1)));

    // One member has lost the file, and another has it with a flipped byte.
    fs::remove_file(checkpoint_file(dirs[0])).unwrap();
    let missing = stdout_json(&run_verify(dirs[0]));
    assert_eq!((&missing["healthy"], &missing["missing_checkpoints"]), (&json!(true), &json!(1)));
    let flipped = checkpoint_file(dirs[1]);
    let file = fs::File::options().write(true).open(&flipped).unwrap();
    file.write_all_at(&[state[1_500_000] ^ 1], 1_500_000).unwrap();
    let damaged = run_verify(dirs[1]);
    assert!(!damaged.status.success());
    let damaged = stdout_json(&damaged)["damaged"].to_string();
    assert!(damaged.contains("block 1 fails its checksum") && damaged.contains("checkpoints/"), "{damaged}");

    let to = cluster.dir.path().join("new");
    let recover = |from: [usize; 2], more: &[&str]| {
        let from = from.map(|n| dirs[n].to_str().unwrap());
        let base = ["admin", "recover", "--from", from[0], "--from", from[1], "--to", to.to_str().unwrap()];
        command(&[&base[..], &["--name", "new", "-o", "json"], more].concat())
    };
    // Without an intact copy, the checkpoint is reported as lost; nothing is done yet.
    let lost = stdout_json(&recover([0, 1], &[]));
    assert_eq!((&lost["done"], &lost["checkpoints"][0]["from"]), (&json!(false), &Value::Null));
    assert_eq!(lost["checkpoints"][0]["index"], json!(3));
    let plan = stdout_json(&recover([0, 2], &[]));
    assert_eq!(plan["checkpoints"][0]["from"], json!(dirs[2]));
    // A copy, as a member that was killed needs it, has the checkpoint as well.
    let closed = cluster.dir.path().join("closed");
    let (from, copy) = (dirs[2].to_str().unwrap(), closed.to_str().unwrap());
    assert!(command(&["admin", "inspect", from, "--copy-to", copy]).status.success());
    let of_copy = command(&[
        "admin",
        "recover",
        "--from",
        copy,
        "--to",
        to.to_str().unwrap(),
        "--name",
        "new",
        "-o",
        "json",
    ]);
    assert_eq!(stdout_json(&of_copy)["checkpoints"][0]["from"], json!(copy));
    let destroyed = plan["must_be_destroyed"][0].as_str().unwrap();
    let confirm = plan["approve"].as_str().unwrap();
    let done = stdout_json(&recover([0, 2], &["--destroyed", destroyed, "--approve", confirm]));
    assert_eq!(done["done"], json!(true));

    // The new member serves the state and the entries after it, and accepts appends.
    let mut new = Member::new(cluster.dir.path(), "new");
    new.start();
    new.ready().await;
    let client = new.client();
    let fetched = client.checkpoints().fetch_newest().await.unwrap().unwrap();
    let mut bytes = Vec::new();
    assert_eq!(fetched.copy_to(&mut bytes).await.unwrap().index, 3);
    assert!(bytes == state, "the very bytes");
    let behind: Vec<_> = client.read(4, ReadOptions::default()).try_collect().await.unwrap();
    assert_eq!(behind[0].payload, Bytes::from("four"));
    assert_eq!(client.append(Bytes::from("five")).await.unwrap().first_index, 5);
    new.terminate();
}

/// A log with a chosen entry that no version can read: no member starts on it, and `recover` leaves the entry
/// out if a person specifies its slot and digest.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn undecodable_entry_is_skipped_only_on_request() {
    let cluster = stopped_cluster(b"state").await;
    let old = synod_member::storage::Offline::open(&cluster.members[0].data_dir, None).unwrap();
    let mut disk = old.state(synod_member::storage::SlotRecords::All).unwrap();
    drop(old);
    // An entry that a leader of an earlier version could write: a learner with a name of 254 bytes.
    let change = Change::AddLearner { member: MemberId(0xaa), name: "x".repeat(254) };
    let entry = ConfigurationEntry { expected_version: 1, operation: [1; 16], change };
    let slot = disk.records.keys().next_back().unwrap().next();
    let (ballot, value) = (disk.promised, Entry::Configuration(entry).encode());
    let checksum = slot_record::checksum(disk.genesis.as_ref().unwrap().cluster, slot, ballot, &value);
    disk.records.insert(slot, SlotRecord { slot, ballot, chosen: true, value, checksum });
    disk.chosen_through = slot;
    let dir = cluster.dir.path().join("held");
    synod_member::storage::create(&dir, &disk).unwrap();

    let to = cluster.dir.path().join("new");
    let recover = |more: &[&str]| {
        let base = ["admin", "recover", "--from", dir.to_str().unwrap(), "--to", to.to_str().unwrap()];
        command(&[&base[..], &["--name", "new", "-o", "json"], more].concat())
    };
    let rejected = recover(&[]);
    assert!(!rejected.status.success());
    let reported = stderr(&rejected);
    let option = reported.split("add --skip ").nth(1).unwrap_or_else(|| panic!("{reported}"));
    let named = option.split_whitespace().next().unwrap().trim_end_matches(':').to_owned();
    assert!(named.starts_with(&format!("{}:", slot.0)), "{reported}");
    let other = recover(&["--skip", &format!("{}:{}", slot.0, "0".repeat(64))]);
    assert!(stderr(&other).contains("holds no entry that can be left out"), "{}", stderr(&other));

    let plan = stdout_json(&recover(&["--skip", &named]));
    assert_eq!((&plan["done"], &plan["skipped_slots"][0]["slot"]), (&json!(false), &json!(slot.0)));
    let lost: Vec<&str> =
        plan["must_be_destroyed"].as_array().unwrap().iter().map(|member| member.as_str().unwrap()).collect();
    let confirm = plan["approve"].as_str().unwrap();
    let attested = ["--skip", &named, "--destroyed", lost[0], "--destroyed", lost[1], "--approve", confirm];
    assert_eq!(stdout_json(&recover(&attested))["done"], json!(true));
    let mut new = Member::new(cluster.dir.path(), "new");
    new.start();
    new.ready().await;
    assert_eq!(new.client().append(Bytes::from("five")).await.unwrap().first_index, 5);
    new.terminate();
}

/// Nothing is recovered without a report first, even if every voter's directory is given: the log may
/// still be running elsewhere.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn nothing_is_recovered_without_a_report() {
    let cluster = stopped_cluster(b"a state").await;
    let to = cluster.dir.path().join("new");
    let mut all = vec!["admin", "recover", "--to", to.to_str().unwrap(), "--name", "new", "-o", "json"];
    for member in &cluster.members {
        all.extend(["--from", member.data_dir.to_str().unwrap()]);
    }
    let report = stdout_json(&command(&all));
    assert_eq!((&report["done"], &report["must_be_destroyed"]), (&json!(false), &json!([])));
    assert!(!to.exists());
    all.extend(["--approve", report["approve"].as_str().unwrap()]);
    assert_eq!(stdout_json(&command(&all))["done"], json!(true));
}

/// Copies of the members that were taken one after the other while the log continued. If they are started
/// together, later copies remember more about earlier ones than those contain. A new log can be recovered
/// from all of them, with everything that they contain.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn recovery_from_copies_of_different_times() {
    let mut cluster = Cluster::start_formed(3).await;
    let place = cluster.dir.path().to_owned();
    let mut copies: Vec<PathBuf> = Vec::new();
    let mut appended = 0_u64;
    for n in 0..3 {
        for _ in 0..5 {
            appended += 1;
            let client = cluster.members[(n + 1) % 3].client();
            let long_timeout =
                AppendOptions { timeout: Some(crate::common::TIMEOUT), ..AppendOptions::default() };
            client.append_with(vec![Bytes::from(format!("entry {appended}"))], long_timeout).await.unwrap();
        }
        // Stop a member, copy it and start it again; the log continues without it.
        let member = &mut cluster.members[n];
        assert_eq!(member.terminate(), Some(0));
        let copy = place.join(format!("copy-{n}"));
        let from = member.data_dir.to_str().unwrap();
        let copied = std::process::Command::new("cp").args(["-a", from, copy.to_str().unwrap()]).status();
        assert!(copied.unwrap().success());
        copies.push(copy);
        member.start();
        member.ready().await;
    }
    for member in &mut cluster.members {
        member.kill();
    }
    // A single copy can serve as a backup if the others are gone.
    let to = place.join("from-one");
    let recover = |from: &[PathBuf], to: &Path, more: &[&str]| {
        let mut all = vec!["admin", "recover", "--to", to.to_str().unwrap(), "--name", "new", "-o", "json"];
        from.iter().for_each(|dir| all.extend(["--from", dir.to_str().unwrap()]));
        command(&[&all[..], more].concat())
    };
    let report = stdout_json(&recover(&copies[2..], &to, &[]));
    let destroyed: Vec<String> = report["must_be_destroyed"]
        .as_array()
        .unwrap()
        .iter()
        .flat_map(|member| ["--destroyed".to_owned(), member.as_str().unwrap().to_owned()])
        .collect();
    let mut more: Vec<&str> = destroyed.iter().map(String::as_str).collect();
    more.extend(["--approve", report["approve"].as_str().unwrap()]);
    assert_eq!(stdout_json(&recover(&copies[2..], &to, &more))["done"], json!(true));
    let mut new = Member::new(&place, "from-one");
    new.data_dir = to;
    new.start();
    new.ready().await;
    let entries: Vec<_> = new.client().read(1, ReadOptions::default()).try_collect().await.unwrap();
    let expected = (1..=appended).map(|n| format!("entry {n}"));
    assert!(entries.iter().map(|entry| entry.payload.clone()).eq(expected.map(Bytes::from)));
    assert_eq!(new.client().append(Bytes::from("on")).await.unwrap().first_index, appended + 1);
    new.terminate();
    // A disk that its peers have quarantined is rejected with advice, and accepted if the user insists.
    let quarantined = &mut synod_member::storage::open(&copies[0], None).unwrap();
    let why = synod_paxos::Write::Quarantined("an older copy".to_owned());
    let written = quarantined.state.written.next();
    synod_paxos::Storage::commit(&mut quarantined.storage, written, &mut [why].iter()).unwrap();
    drop(std::mem::replace(quarantined, synod_member::storage::open(&place.join("none"), None).unwrap()));
    let to = place.join("from-all");
    let rejected = stderr(&recover(&copies, &to, &[]));
    assert!(rejected.contains("--quarantined"), "{rejected}");
    let report = stdout_json(&recover(&copies, &to, &["--quarantined"]));
    assert_eq!((&report["last_index"], &report["must_be_destroyed"]), (&json!(appended), &json!([])));
    assert_eq!(report["quarantined"].as_array().unwrap().len(), 1);
    let confirm = report["approve"].as_str().unwrap();
    assert_eq!(
        stdout_json(&recover(&copies, &to, &["--quarantined", "--approve", confirm]))["done"],
        json!(true)
    );
}

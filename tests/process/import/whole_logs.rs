//! An application continues on a log that has moved, as if nothing had happened.

use super::*;
use crate::common::Cluster;
use crate::history::erasure::files_with;
use crate::machine_commands::{start_bank, wait_for_states};
use std::time::Duration;
use synod_client::testing::ClusterOptions;
use synod_client::{AppendOptions, Consistency, Deduplication, IdempotencyKey, NewEntry};

/// The only member of a new log.
async fn start_old(extra: &[&str]) -> Cluster {
    let cluster =
        Cluster::start_with(1, |member| member.extra.extend(extra.iter().map(|option| (*option).to_owned())))
            .await;
    cluster.form().await;
    cluster
}

fn client_command(member: &Member, line: &str) -> String {
    succeed(member.data_dir.parent().unwrap(), &format!("{line} --socket {}", member.socket.display()), b"")
}

fn admin_command(member: &Member, line: &str) -> String {
    succeed(&member.data_dir, &format!("admin {line} --data-dir {}", member.data_dir.display()), b"")
}

fn try_export(member: &Member, options: &str) -> Output {
    let line = format!("admin export --format log {} {options}", member.data_dir.display());
    synod(member.data_dir.parent().unwrap(), line.trim_end(), b"")
}

fn stop_and_export(member: &mut Member) -> String {
    assert_eq!(member.terminate(), Some(0));
    let output = try_export(member, "");
    assert!(output.status.success(), "{}", stderr(&output));
    String::from_utf8(output.stdout).unwrap()
}

/// The leader appends the marker of a redaction when it has followed up on the erasure.
async fn wait_for_tail(member: &Member, index: u64) {
    until("the erasure has its marker", || async {
        let tail = member.client().tail(Consistency::Linearizable).await.unwrap();
        if tail == index { Ok(()) } else { Err(tail) }
    })
    .await;
}

fn deposit(amount: &'static str) -> NewEntry {
    NewEntry::new(amount).event_type("deposit")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_machine_continues_although_its_commands_are_purged() {
    let mut old = start_old(&[]).await;
    let member = &mut old.members[0];
    let bank = start_bank(member, "bank", "v1").await.unwrap();
    bank.propose(deposit("2000").tag("account:gone")).await.unwrap();
    member.client().stream("account:gone").delete(None).await.unwrap();
    admin_command(member, "purge --timeout 60s");
    // The checkpoint of the purge lacks this one, so the new replica must replay it although it is deleted.
    assert_eq!(bank.propose(deposit("4").tag("account:hidden")).await.unwrap(), 2004);
    drop(bank);
    member.client().stream("account:hidden").delete(None).await.unwrap();
    let file = stop_and_export(member);
    assert!(!file.contains(r#""text":"2000""#), "{file}");

    let new = Imported::start(&file, "").await;
    assert!(new.payloads("--type deposit").is_empty());
    let bank = start_bank(&new.member, "bank", "v1").await.unwrap();
    assert_eq!(bank.propose(deposit("1")).await.unwrap(), 2005);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn an_expired_entry_stays_gone_although_a_consumer_holds_it() {
    let retention = Some("{rules: [{category: codes, maxAge: 10d}]}".to_owned());
    let options = ClusterOptions {
        retention,
        program: env!("CARGO_BIN_EXE_synod").into(),
        ..ClusterOptions::default()
    };
    let old = options.start().await.unwrap();
    let client = old.client(0).unwrap();
    client.consumers().register("report").await.unwrap();
    for (code, hours) in [("expired", 144), ("valid", 100)] {
        client
            .append_entries(vec![NewEntry::new(code).tag("codes:ann")], AppendOptions::default())
            .await
            .unwrap();
        old.advance_time(Duration::from_hours(hours)).await.unwrap();
    }
    until("the first entry expires", || async {
        let (entries, _) = client.stream("codes:ann").load().await.unwrap();
        if entries.len() == 1 { Ok(()) } else { Err(entries) }
    })
    .await;
    old.kill(0).await.unwrap();

    let file = succeed(old.directory(), "admin export --format log dev-0 --copy-to copy", b"");
    let new = Imported::start(&file, "").await;
    assert_eq!(new.payloads("--stream codes:ann --mode state"), ["valid"]);
    assert!(new.run("consumer list").contains("report"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn tokens_rise_keys_are_remembered_and_positions_fail_clearly() {
    let mut old = start_old(&[]).await;
    let member = &mut old.members[0];
    let epoch = |member: &Member| {
        let role: Value = serde_json::from_str(&client_command(member, "admin role -o json")).unwrap();
        role["fencing_epoch"].as_u64().unwrap()
    };
    let token = |member: &Member| -> u64 {
        let mut run = binary();
        run.args(["lock", "run", "leader", "--", "printenv", "SYNOD_LOCK_TOKEN"])
            .env("SYNOD_SOCKET", &member.socket);
        String::from_utf8(run.output().unwrap().stdout).unwrap().trim().parse().unwrap()
    };
    let append = "append --stream order:1 --key once -o json kettle";
    client_command(member, append);
    let (old_token, old_epoch, entries) =
        (token(member), epoch(member), client_command(member, "read -o json"));
    let log_id = member.client().log_id().await.unwrap();

    let new = Imported::start(&stop_and_export(member), "").await;
    assert_eq!(new.run("read -o json"), entries);
    assert!(token(&new.member) > old_token && epoch(&new.member) > old_epoch);
    let retry: Value = serde_json::from_str(&new.run(append)).unwrap();
    assert_eq!(retry["duplicate"], true);
    new.run("append --stream order:1 --expected 1 paid");
    let resumed = synod(new.dir.path(), &format!("read --from 2 --log-id {log_id} --socket new.sock"), b"");
    assert!(stderr(&resumed).contains("OTHER_LOG"), "{resumed:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn an_export_has_no_erased_data_and_the_new_log_finishes_the_purge() {
    let mut old = start_old(&[]).await;
    let member = &mut old.members[0];
    client_command(member, "append --stream user:1 --key secret-key --header mail=secret-mail secret-name");
    client_command(member, "append --stream order:1 --tag user:1 secret-address");
    std::fs::write(old.dir.path().join("state"), "secret-state").unwrap();
    client_command(member, "checkpoint save --name app 2 state");
    client_command(member, "stream delete --erase user:1");
    wait_for_tail(member, 4).await;
    let entries = client_command(member, "read -o json");

    member.terminate();
    let refused = try_export(member, "");
    assert!(
        stderr(&refused).contains(r#"checkpoint of "app" is from before the erasure"#)
            && refused.stdout.is_empty()
    );
    member.start();
    member.ready().await;
    std::fs::write(old.dir.path().join("state"), "clean").unwrap();
    client_command(member, "checkpoint save --name app 4 state");
    let file = stop_and_export(member);
    // The second is how Base64 begins a key or a checkpoint with that word.
    assert!(!file.contains("secret") && !file.contains("c2VjcmV0"), "{file}");

    let mut new = Imported::start(&file, "").await;
    assert_eq!(new.run("read -o json"), entries);
    new.run("checkpoint fetch --name app fetched");
    assert_eq!(std::fs::read_to_string(new.dir.path().join("fetched")).unwrap(), "clean");
    new.admin("purge --timeout 60s", "");
    assert!(!stop_and_export(&mut new.member).contains("user:1"));
}

/// The values of the fields with this name.
fn values_of<'a>(name: &str, file: &'a str) -> Vec<&'a str> {
    let start = format!(r#""{name}":""#);
    file.match_indices(&start).filter_map(|(at, _)| file[at + start.len()..].split('"').next()).collect()
}

/// Whether a file of the member has the digest of an append, which is given as in an export.
fn is_on_volume(member: &Member, digest: &str) -> bool {
    !files_with(&member.data_dir, u128::from_str_radix(digest, 16).unwrap().to_le_bytes()).is_empty()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn no_digest_confirms_an_erased_entry_before_or_after_its_purge() {
    let mut old = start_old(&[]).await;
    let member = &mut old.members[0];
    let (removed, redacted) =
        ("append --stream u:7 --key pin7 1234", "append --stream order:1 --tag u:7 --key card7 5678");
    for line in ["append --key kept other", removed, redacted] {
        client_command(member, line);
    }
    let mixed = async |member: &Member, first: &'static str, second: &'static str| {
        let deduplication = Deduplication::Key(IdempotencyKey::new("mixed"));
        let entries = vec![NewEntry::new(first), NewEntry::new(second).tag("u:7")];
        member
            .client()
            .append_entries(entries, AppendOptions { deduplication, ..AppendOptions::default() })
            .await
    };
    mixed(member, "public", "4321").await.unwrap();
    // The session of this client stays open, and has not confirmed the outcome.
    let client = member.client();
    client.append_entries(vec![NewEntry::new("8765").tag("u:7")], AppendOptions::default()).await.unwrap();
    let before = stop_and_export(member);
    let digests = values_of("digest", &before);
    assert!(digests.len() >= 5, "{before}");

    for is_purged in [false, true] {
        member.start();
        member.ready().await;
        if is_purged {
            assert!(is_on_volume(member, digests[3]));
            admin_command(member, "purge --timeout 60s");
            assert!(is_on_volume(member, digests[0]) && !is_on_volume(member, digests[3]));
            assert!(mixed(member, "public", "4321").await.unwrap().duplicate);
        } else {
            client_command(member, "stream delete --erase u:7");
            wait_for_tail(member, 8).await;
        }
        let file = stop_and_export(member);
        assert!(
            stderr(&try_export(member, "")).contains("warning: the export lacks 2 recent idempotency keys")
        );
        let kept = Vec::from_iter(digests.iter().filter(|digest| file.contains(**digest)));
        assert_eq!(kept, [&digests[0]], "{file}");
        assert_eq!(values_of("base64", &file), ["a2VwdA==", "bWl4ZWQ="], "only the keys `kept` and `mixed`");

        let new = Imported::start(&file, "").await;
        let entries = new.entries();
        for retry in [removed, redacted] {
            let output = synod(new.dir.path(), &format!("{retry} --minted-at 1 --socket new.sock"), b"");
            assert!(stderr(&output).contains("FORGOTTEN/KEY"), "{output:?}");
        }
        // A right guess of the erased entry gets the same answer as a wrong one.
        for guess in ["4321", "0000"] {
            assert!(mixed(&new.member, "public", guess).await.unwrap().duplicate);
        }
        let error = mixed(&new.member, "other", "4321").await.unwrap_err().to_string();
        assert!(error.contains("CONFLICT/KEY"), "{error}");
        new.run("append --key kept other");
        assert_eq!(new.entries(), entries);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn no_fingerprint_confirms_a_state_with_erased_data() {
    let mut old = start_old(&[]).await;
    let member = &mut old.members[0];
    let bank = start_bank(member, "bank", "v1").await.unwrap();
    bank.propose(deposit("1234").tag("u:7").tag("order:1")).await.unwrap();
    let other = start_bank(member, "bank", "v1").await.unwrap();
    wait_for_states(member, &["v1 agreed", "v1 agreed"]).await;
    drop((bank, other));
    let before = stop_and_export(member);
    let fingerprints = [values_of("hash", &before), values_of("fingerprint", &before)];
    assert!(fingerprints.iter().all(|values| !values.is_empty()), "{before}");

    member.start();
    member.ready().await;
    // The bank ignores erasures, so only another deposit makes its later states differ from the earlier ones.
    let bank = start_bank(member, "bank", "v1").await.unwrap();
    bank.propose(deposit("1")).await.unwrap();
    client_command(member, "stream delete --erase u:7");
    admin_command(member, "purge --timeout 60s");
    drop(bank);
    let file = stop_and_export(member);
    assert!(fingerprints.concat().iter().all(|value| !file.contains(value)), "{file}");
    let new = Imported::start(&file, "").await;
    let bank = start_bank(&new.member, "bank", "v1").await.unwrap();
    assert_eq!(bank.propose(deposit("1")).await.unwrap(), 1236);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_tiered_log_is_exported_from_its_archive_or_with_it() {
    let bucket = tempfile::tempdir().unwrap();
    let archive = format!("--archive {}", bucket.path().display());
    let mut old = start_old(&["--backup", bucket.path().to_str().unwrap()]).await;
    let member = &mut old.members[0];
    admin_command(member, "settings --seal-bytes 4096 --deduplication-window 0s");
    client_command(member, &format!("append --stream order:1 {}", "evicted".repeat(2_000)));
    admin_command(member, "tiering enable --local-bytes 0");
    until("the file is evicted", || async {
        let tiering = member.status().await.history.unwrap().tiering.unwrap_or_default();
        if tiering.remote_files > 0 && tiering.local_files == 0 { Ok(()) } else { Err(tiering) }
    })
    .await;
    client_command(member, "append --stream order:1 recent");
    let entries = client_command(member, "read -o json");
    admin_command(member, "backup flush");
    member.terminate();

    let refused = try_export(member, "");
    assert!(stderr(&refused).contains("add --archive") && refused.stdout.is_empty(), "{refused:?}");
    let with_archive = String::from_utf8(try_export(member, &archive).stdout).unwrap();
    for file in [with_archive, succeed(bucket.path(), &format!("admin export --format log {archive}"), b"")] {
        assert_eq!(Imported::start(&file, "").await.run("read -o json"), entries);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_volume_with_undecided_entries_is_refused() {
    let mut old = Cluster::start_formed(3).await;
    let leader = old.leader().await;
    for follower in (0..3).filter(|member| *member != leader) {
        old.members[follower].kill();
    }
    let member = &mut old.members[leader];
    let line = format!("append undecided --timeout 2s --socket {}", member.socket.display());
    assert!(!synod(old.dir.path(), &line, b"").status.success());
    member.kill();
    let follower = old.members[(leader + 1) % 3].data_dir.display();
    let refused = try_export(&old.members[leader], &format!("{follower} --copy-to copy"));
    assert!(
        stderr(&refused).contains("may have been acknowledged") && refused.stdout.is_empty(),
        "{refused:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_follower_that_was_behind_loses_nothing() {
    let mut old = Cluster::start_formed(3).await;
    let leader = old.leader().await;
    let behind = (leader + 1) % 3;
    client_command(&old.members[behind], "append one");
    old.members[behind].terminate();
    client_command(&old.members[leader], "append two");
    // No entry shows this, so a comparison of the last indexes would not notice its loss.
    client_command(&old.members[leader], "consumer register report");
    for member in [leader, (leader + 2) % 3] {
        old.members[member].terminate();
    }

    let export_with =
        |other: usize| try_export(&old.members[behind], &old.members[other].data_dir.display().to_string());
    for refused in [try_export(&old.members[behind], ""), export_with(behind)] {
        assert!(stderr(&refused).contains("volumes of 2 voters") && refused.stdout.is_empty(), "{refused:?}");
    }
    let new = Imported::start(&String::from_utf8(export_with(leader).stdout).unwrap(), "").await;
    assert_eq!(new.payloads("--from 1"), ["one", "two"]);
    assert!(new.run("consumer list").contains("report"));

    // The advice for a log that has lost its other volumes.
    let recover =
        format!("admin recover --from {} --to lone --name lone", old.members[behind].data_dir.display());
    let report = String::from_utf8(synod(old.dir.path(), &recover, b"").stdout).unwrap();
    let approval =
        Vec::from_iter(report.split_whitespace().skip_while(|word| !word.starts_with("--approve")));
    succeed(old.dir.path(), &format!("{recover} {}", approval.join(" ")), b"");
    assert!(succeed(old.dir.path(), "admin export --format log lone", b"").contains(r#""text":"one""#));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_damaged_export_is_rejected() {
    let mut old = start_old(&[]).await;
    let member = &mut old.members[0];
    client_command(member, "append one two three");
    client_command(member, "consumer register report --index 2");
    std::fs::write(old.dir.path().join("state"), "abc").unwrap();
    client_command(member, "checkpoint save --name app 2 state");
    let file = stop_and_export(member);
    let lines = Vec::from_iter(file.lines());

    for kept in 1..lines.len() {
        assert!(rejection(lines[..kept].join("\n").as_bytes()).contains("truncated"), "{kept}");
    }
    let end = format!(r#"{{"end":{{"lines":{}}}}}"#, lines.len() - 1);
    let shorter_end = format!(r#"{{"end":{{"lines":{}}}}}"#, lines.len() - 2);
    let without_entry = file.replace(&format!("{}\n", lines[2]), "");
    for (damaged, cause) in [
        (without_entry.clone(), "lines before this one"),
        (without_entry.replace(&end, &shorter_end), "lacks entry 2"),
        (file.replace(r#""report":2"#, r#""report":9"#), "an invariant of the consumers"),
        (file.replace(r#""YWJj""#, r#""YWJk""#), "do not have its digest"),
        (file.replace(r#""last_token""#, r#""last_tokens""#), "unknown field `last_tokens`"),
        (file.repeat(2), "follows the record `end`"),
    ] {
        let message = rejection(damaged.as_bytes());
        assert!(message.contains(cause), "{cause}: {message}");
    }
    let saved = format!("\u{feff}{}", file.replace('\n', "\r\n\r\n"));
    assert_eq!(Imported::start(&saved, "").await.payloads("--from 1"), ["one", "two", "three"]);
}

/// The operator restores by a takeover, and then adds the other members.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn an_imported_log_is_taken_over_and_gains_a_member() {
    let mut old = start_old(&[]).await;
    client_command(&old.members[0], "append --stream order:1 kettle");
    let file = stop_and_export(&mut old.members[0]);

    let dir = tempfile::tempdir().unwrap();
    let report = |line: &str, input: &[u8]| -> Value {
        serde_json::from_str(&succeed(dir.path(), line, input)).unwrap()
    };
    let imported = report("admin import - --to archive -o json", file.as_bytes());
    let source = imported["cluster_id"].as_str().unwrap();
    let restored = report(
        &format!("admin restore --from archive --take-over --cluster-id {source} --to n0 --name n0 -o json"),
        b"",
    );
    let cluster_id = restored["new_cluster_id"].as_str().unwrap().parse().unwrap();
    let mut new = Cluster { members: Vec::new(), dir, cluster_id };
    let (first, second) = (new.add().await, new.add().await);
    new.members[first].ready().await;
    new.join(second, first).await;
    let id = crate::common::id(new.members[second].status().await.member);
    admin_command(&new.members[first], &format!("add-learner --member {id} --name n1"));
    admin_command(&new.members[first], &format!("add-voter --member {id}"));
    new.members[second].ready().await;
    client_command(&new.members[second], "append --stream order:1 --expected 1 paid");
    assert_eq!(
        client_command(&new.members[second], "read --stream order:1 --payload-only"),
        "kettle\npaid\n"
    );
}

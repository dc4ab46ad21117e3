//! `synod convert`, with the program of version 0.2.0 and the logs that it wrote (docs: convert.md).

use super::fixture::{self, run};
use super::stopped::{self, convert, start};
use crate::common::{Cluster, Member, binary, copy_log, free_address, read_all, stderr, until};
use rustix::process::Signal;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

/// The program of version 0.2.0.
static OLD: LazyLock<PathBuf> =
    LazyLock::new(|| run(Command::new(super::file("baseline")).arg("0.2.0")).trim().into());
/// How it rejects a converted directory.
const NEWER_FORMAT: &str = "has format 7, this program knows format 6";

async fn start_old(count: usize) -> Cluster {
    let cluster = Cluster::start_with(count, |member| {
        member.program = Some(OLD.clone());
        member.extra.push("--log=info".into());
        member.log_file = Some(member.data_dir.with_extension("log"));
    })
    .await;
    cluster.form().await;
    cluster
}

fn stop(members: &mut [Member]) {
    for member in members {
        assert_eq!(member.terminate(), Some(0), "{:?}", member.log_tail());
    }
}

/// Runs a command of the member's own version against it.
fn ask(member: &Member, line: &str) -> String {
    let mut command = member.program.as_ref().map_or_else(binary, Command::new);
    command.env("SYNOD_SOCKET", &member.socket).env("SYNOD_DATA_DIR", &member.data_dir);
    run(command.args(line.split(' ')))
}

/// The content of the members' segments and WALs.
fn files(members: &[Member]) -> BTreeMap<PathBuf, Vec<u8>> {
    let entries = members.iter().flat_map(|member| fs::read_dir(member.data_dir.join("log")).unwrap());
    entries.map(|entry| entry.unwrap().path()).map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

fn replace_log(member: &Member, with: &Path) {
    fs::remove_dir_all(member.data_dir.join("log")).unwrap();
    copy_log(with, &member.data_dir);
}

#[track_caller]
fn assert_rejected(command: &mut Command, why: &str) {
    let output = command.arg("--yes").output().unwrap();
    assert!(!output.status.success() && stderr(&output).contains(why), "{output:?}");
}

/// Starts a member, and stops it as soon as it responds. Returns its output if it ends by itself instead.
async fn try_start(member: &mut Member, program: Option<&Path>) -> Result<(), String> {
    let output = member.data_dir.with_extension("log");
    fs::write(&output, "").unwrap();
    (member.program, member.log_file) = (program.map(Path::to_owned), Some(output.clone()));
    member.start();
    let has_started = until("the member starts or ends", || {
        let result = match (member.has_ended(), member.socket.exists()) {
            (false, false) => Err(member.log_tail()),
            (has_ended, _) => Ok(!has_ended),
        };
        async { result }
    });
    if !has_started.await {
        return Err(fs::read_to_string(output).unwrap());
    }
    member.status().await;
    stop(std::slice::from_mut(member));
    Ok(())
}

/// The number of entries that a preview shows for a rule.
fn hidden(preview: &str, rule: &str) -> usize {
    let count = preview.lines().find_map(|line| line.trim().strip_prefix(rule));
    count.unwrap_or_else(|| panic!("{preview}")).trim().parse().unwrap()
}

#[tokio::test]
async fn previews_and_rejections_change_nothing() {
    let mut cluster = stopped::unpack(free_address());
    let before = files(&cluster.members);
    let preview = run(&mut convert(&cluster.members));
    assert!(preview.contains("up to index 78") && preview.contains("Deletions await"), "{preview}");
    assert_rejected(&mut convert(&cluster.members[..2]), "these voters may still run: dev-2");
    let killed = fixture::unpack();
    assert_rejected(convert(&cluster.members).arg(killed.path().join("member")), "not closed cleanly");
    assert!(try_start(&mut cluster.members[0], None).await.unwrap_err().contains("docs/convert.md"));
    assert!(run(&mut convert(&cluster.members[..1])).contains("compare the previews"));
    fs::remove_dir_all(cluster.members[1].data_dir.join("history")).unwrap();
    assert_rejected(&mut convert(&cluster.members), "is damaged");
    assert!(files(&cluster.members) == before);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: upgrade"]
async fn preview_counts_what_loads_no_longer_return() {
    let bucket = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_with(1, |member| {
        member.program = Some(OLD.clone());
        member.extra.push(format!("--backup={}", bucket.path().display()));
    })
    .await;
    cluster.form().await;
    let (member, rules) = (&cluster.members[0], cluster.dir.path().join("rules"));
    let text = "{gracePeriod: 0s, deduplicationWindow: 0s, rules: [{category: role, maxAge: 1s}, \
                {category: row, keepLast: 2}, {category: chat, maxIdle: 9d}, {types: [note], maxAge: 9d}]}";
    fs::write(&rules, text).unwrap();
    ask(member, &format!("retention set {} --yes", rules.display()));
    // The chat keeps the entries, so version 0.2.0 never takes them out of the other streams.
    let append = "append --tag role:1 --tag row:1 --tag chat:1 a b c";
    ask(member, append);
    ask(member, "admin settings --seal-bytes 4096");
    ask(member, "tiering enable --local-bytes 0");
    until("the first entries are only in the bucket", || async {
        let noise: String = (0..256).map(|_| uuid::Uuid::new_v4().to_string()).collect();
        ask(member, &format!("append --type note {noise}"));
        let tiering = member.status().await.history.and_then(|history| history.tiering);
        tiering.filter(|tiering| tiering.evicted_bytes > 0).ok_or("none is evicted")
    })
    .await;
    ask(member, "tiering enable --local-bytes 1GiB");
    ask(member, append);
    stop(&mut cluster.members);

    let preview = until("the roles have expired", || async {
        let preview = run(&mut convert(&cluster.members));
        if hidden(&preview, "category role") == 6 { Ok(preview) } else { Err(preview) }
    })
    .await;
    assert_eq!((hidden(&preview, "category row"), hidden(&preview, "types note")), (4, 0));
    start(&mut cluster, Some(&OLD)).await;
    assert_eq!(ask(&cluster.members[0], "read --stream role:1").lines().count(), 6);
    stop(&mut cluster.members);
    run(convert(&cluster.members).arg("--yes"));
    start(&mut cluster, None).await;
    for category in ["role", "row", "chat"] {
        let expected = 6 - hidden(&preview, &format!("category {category}"));
        until("the load agrees with the preview", || async {
            let state = ask(&cluster.members[0], &format!("read --state --stream {category}:1"));
            if state.lines().count() == expected { Ok(()) } else { Err(state) }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: upgrade"]
async fn rejects_running_foreign_outdated_and_damaged_members() {
    let mut cluster = start_old(3).await;
    stop(&mut cluster.members[..2]);
    assert_rejected(&mut convert(&cluster.members), "in use by another process");
    stop(&mut cluster.members[2..]);
    let other = stopped::unpack(free_address());
    assert_rejected(convert(&cluster.members).arg(&other.members[0].data_dir), "different logs");

    let copy = cluster.dir.path().join("copy");
    copy_log(&cluster.members[2].data_dir, &copy);
    start(&mut cluster, Some(&OLD)).await;
    cluster.members[2].client().append("not in the copy").await.unwrap();
    stop(&mut cluster.members);
    let before = files(&cluster.members[..2]);
    assert_rejected(convert(&cluster.members[..2]).arg(&copy), "outdated copy");

    for (path, mut bytes) in files(&cluster.members[2..]) {
        let positions: Vec<_> = memchr::memmem::find_iter(&bytes, "not in the copy").collect();
        positions.into_iter().for_each(|position| bytes[position] ^= 1);
        fs::write(path, bytes).unwrap();
    }
    assert_rejected(&mut convert(&cluster.members), "damaged");
    assert!(files(&cluster.members[..2]) == before);
}

#[tokio::test]
#[ignore = "suite: upgrade"]
async fn killed_member_is_left_for_the_old_version_to_recover() {
    let dir = fixture::unpack();
    let mut member = Member::new(dir.path(), "member");
    fs::write(&member.peers_file, "").unwrap();
    assert!(try_start(&mut member, None).await.unwrap_err().contains("docs/convert.md"));
    let mut command = convert(std::slice::from_ref(&member));
    assert_rejected(&mut command, "not closed cleanly");
    try_start(&mut member, Some(&OLD)).await.unwrap();
    run(&mut command);
    fixture::assert_recorded_state(dir.path(), "member").await;
}

/// A user who wrongly passes `--others-stopped` loses nothing.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: upgrade"]
async fn versions_reject_each_other_and_no_entry_is_lost() {
    let mut cluster = start_old(3).await;
    let members = &mut cluster.members;
    let convert_and_start = |member: &mut [Member]| {
        stop(member);
        run(convert(member).args(["--yes", "--others-stopped"]));
        member[0].program = None;
        member[0].start();
    };
    let token = |member: &Member| -> u64 {
        ask(member, "lock fence -- printenv SYNOD_LOCK_TOKEN").trim().parse().unwrap()
    };
    members[0].client().append("three old").await.unwrap();
    convert_and_start(&mut members[..1]);
    members[1].client().append("two old").await.unwrap();
    let old_token = token(&members[1]);
    for member in &members[..2] {
        until("the member reports the other version", || async {
            let output = fs::read_to_string(member.log_file.as_ref().unwrap()).unwrap();
            if output.contains("speaks wire format") { Ok(()) } else { Err(output) }
        })
        .await;
    }
    let alone = members[0].status().await;
    assert!(!alone.ready && alone.last_index <= 1, "{alone:?}");

    convert_and_start(&mut members[1..2]);
    members[0].ready().await;
    members[0].client().append("two new").await.unwrap();
    assert!(token(&members[0]) > old_token);
    assert!(members[2].status().await.last_index <= 2);

    convert_and_start(&mut members[2..]);
    for member in members {
        member.ready().await;
        assert_eq!(read_all(&member.client()).await, ["three old", "two old", "two new"]);
    }
}

/// Converts the members, and kills the command when it makes a system call for the `nth` time. Returns whether it got that far.
fn kill_conversion(members: &[Member], call: &str, nth: usize) -> bool {
    let command = convert(members);
    let mut strace = Command::new("strace");
    strace.arg(format!("--trace={call}")).arg(format!("--inject={call}:signal=KILL:when={nth}"));
    strace.arg(command.get_program()).args(command.get_args()).args(["--yes", "--others-stopped"]);
    let output = strace.output().expect("strace is installed");
    assert!(output.status.success() || output.status.signal() == Some(Signal::KILL.as_raw()), "{output:?}");
    !output.status.success()
}

/// After a kill before any write or sync, exactly one version can run the member, and the command can be repeated.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: upgrade"]
async fn conversion_survives_a_kill_at_each_step() {
    let mut outcomes = BTreeSet::new();
    for call in ["unlinkat", "pwrite64", "ftruncate", "fdatasync", "fsync"] {
        for nth in 1.. {
            let client_port = free_address();
            let mut cluster = stopped::unpack(client_port);
            let inspect = |member: &Member| run(binary().args(["inspect", "-ojson"]).arg(&member.data_dir));
            let before = inspect(&cluster.members[0]);
            if !kill_conversion(&cluster.members[..1], call, nth) {
                assert!(nth > 1, "the conversion no longer calls {call}");
                break;
            }
            let (member, killed) = (&mut cluster.members[0], cluster.dir.path().join("killed"));
            copy_log(&member.data_dir, &killed);
            let old = try_start(member, Some(&OLD)).await;
            replace_log(member, &killed);
            let new = try_start(member, None).await;
            replace_log(member, &killed);
            match (&old, &new) {
                (Ok(()), Err(why)) if why.contains("docs/convert.md") => {}
                (Err(why), Ok(())) if why.contains(NEWER_FORMAT) => {}
                _ => panic!("{call} {nth}: {old:?}, {new:?}"),
            }
            println!("killed at {call} {nth}: converted: {}", new.is_ok());

            run(convert(&cluster.members).arg("--yes"));
            let member = &mut cluster.members[0];
            let without_sizes =
                |text: &str| text.lines().filter(|line| !line.contains("\"bytes\"")).collect::<String>();
            assert_eq!(without_sizes(&inspect(member)), without_sizes(&before), "{call} {nth}");
            assert!(try_start(member, Some(&OLD)).await.unwrap_err().contains(NEWER_FORMAT));
            if outcomes.insert((call, new.is_ok())) {
                stopped::assert_continues(cluster, client_port).await;
            }
        }
    }
    assert!(
        outcomes.contains(&("pwrite64", false)) && outcomes.contains(&("pwrite64", true)),
        "{outcomes:?}"
    );
}

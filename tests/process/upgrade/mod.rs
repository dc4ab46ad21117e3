//! Two versions in one cluster under load: upgrade, downgrade and upgrade again, then raise the format level
//! (docs/operate/upgrade.md).
//!
//! The older version is the release that the script `baseline` names (docs: design/compatibility.md, "Upgrade tests").
//! The newer one is this build.

mod applications;
mod encodings;
mod migration;
mod recordings;
mod sdks;

use crate::common::{Cluster, Member, stderr, until};
use crate::torture::load::{Load, Report};
use crate::torture::readers::Readers;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;
use synod_proto::v1::MemberState;

/// The newest format level of the baseline.
const OLD_LEVEL: u32 = 12;
/// While this build has added no level, this is the one that exists only in tests (docs: design/compatibility.md, "The test level").
const NEW_LEVEL: u32 = OLD_LEVEL + 1;

/// The program of the baseline.
static BASELINE: LazyLock<PathBuf> =
    LazyLock::new(|| PathBuf::from(run(&mut Command::new(file("baseline"))).trim()));

fn file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/process/upgrade").join(name)
}

/// Runs a command that must succeed, and returns its output.
fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", stderr(&output));
    String::from_utf8(output.stdout).unwrap()
}

async fn start_baseline(prepare: impl Fn(&mut Member)) -> Cluster {
    let cluster = Cluster::start_with(3, |member| {
        prepare(member);
        select_version(member, OLD_LEVEL);
        member.log_file = Some(member.data_dir.with_extension("log"));
    })
    .await;
    cluster.form().await;
    cluster
}

/// Makes a member's next start one of the version that reads up to `level`.
fn select_version(member: &mut Member, level: u32) {
    const FLAG: &str = "--test-format-level";
    member.program = (level == OLD_LEVEL).then(|| BASELINE.clone());
    member.extra.retain(|argument| argument != FLAG);
    member.extra.extend((level > synod_log::Settings::FORMAT_LEVEL).then(|| FLAG.to_owned()));
}

/// Stops a member, and selects its next version.
fn install_version(member: &mut Member, level: u32) {
    assert_eq!(member.terminate(), Some(0), "{}: {:?}", member.name, member.log_tail());
    select_version(member, level);
}

async fn transfer_leadership(cluster: &Cluster, to: usize) {
    let id = crate::common::id(cluster.members[to].status().await.member);
    until("the member leads", || async {
        let leader = cluster.leader().await;
        if leader == to {
            Ok(())
        } else {
            Err(cluster.members[leader].admin(&["transfer-leader", "--to", &id]))
        }
    })
    .await;
}

/// Replaces the version of every member, one after the other and the leader last, as a rolling update does.
async fn rolling_update(cluster: &mut Cluster, load: &Load, level: u32) {
    let leader = cluster.leader().await;
    let order: Vec<usize> = (0..cluster.members.len()).filter(|n| *n != leader).chain([leader]).collect();
    for n in order {
        let member = &mut cluster.members[n];
        install_version(member, level);
        member.start();
        member.ready().await;
        load.advance().await;
        assert_all_active(cluster).await;
    }
}

/// Checks that every member is active.
async fn assert_all_active(cluster: &mut Cluster) {
    for member in &mut cluster.members {
        assert!(!member.has_ended(), "{} has ended: {:?}", member.name, member.log_tail());
        let status = member.status().await;
        assert_eq!(status.state(), MemberState::Active, "{}: {}", member.name, status.reason);
    }
}

async fn raise_level(cluster: &Cluster, level: u32) -> Result<(), String> {
    let level = level.to_string();
    let output = cluster.members[cluster.leader().await].admin(&["settings", "--format-level", &level]);
    if output.status.success() { Ok(()) } else { Err(stderr(&output)) }
}

async fn level(cluster: &Cluster, n: usize) -> Option<u32> {
    cluster.members[n].status().await.settings.and_then(|settings| settings.format_level)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: upgrade"]
async fn a_rolling_upgrade_goes_up_and_back_down_under_load() {
    let mut cluster = start_baseline(|_| {}).await;
    let load = Load::start(&cluster.members, 4);
    let readers = Readers::start(&cluster.members, &load.known);
    load.advance().await;
    let consumers = |cluster: &Cluster| cluster.members[0].client().consumers();
    consumers(&cluster).register_at("reader", 0).await.unwrap();

    rolling_update(&mut cluster, &load, NEW_LEVEL).await;
    consumers(&cluster).advance("reader", 5).await.unwrap();
    rolling_update(&mut cluster, &load, OLD_LEVEL).await;
    consumers(&cluster).advance("reader", 9).await.unwrap();

    // Halfway through the upgrade: a member with the newer version leads, and one of the others has the older.
    let leader = cluster.leader().await;
    let stays = (leader + 1) % 3;
    for n in (0..3).filter(|n| *n != stays) {
        install_version(&mut cluster.members[n], NEW_LEVEL);
        cluster.members[n].start();
        cluster.members[n].ready().await;
        load.advance().await;
    }
    let old = crate::common::id(cluster.members[stays].status().await.member);
    transfer_leadership(&cluster, leader).await;
    let rejected = raise_level(&cluster, NEW_LEVEL).await.unwrap_err();
    assert!(rejected.contains("run this version on every member") && rejected.contains(&old), "{rejected}");
    assert_all_active(&mut cluster).await;

    rolling_update(&mut cluster, &load, NEW_LEVEL).await;
    for n in 0..3 {
        assert_eq!(level(&cluster, n).await, Some(OLD_LEVEL));
    }
    until("every member has said that it reads the next level", || raise_level(&cluster, NEW_LEVEL)).await;
    load.advance().await;
    for n in 0..3 {
        let here = || async {
            let level = level(&cluster, n).await;
            if level == Some(NEW_LEVEL) { Ok(()) } else { Err(level) }
        };
        until("the level has risen", here).await;
    }
    // They start with the data that they wrote at the new level, and continue.
    rolling_update(&mut cluster, &load, NEW_LEVEL).await;

    let mut report = Report::default();
    let ended = load.end().await;
    readers.end().await;
    let rejected = ended.verify(&cluster.members, &mut report).await;
    println!("{report:?}");
    assert!(report.acknowledged > 300, "{report:?}");
    assert_eq!((report.lost, report.duplicated, report.reordered), (0, 0, 0), "{report:?}");
    assert_eq!((report.unknown, rejected), (0, 0), "no append fails: {report:?}");
    let seen = report.readers;
    assert!(seen.reads > 0 && (seen.stale, seen.holes, seen.differing) == (0, 0, 0), "{seen:?}");
    for member in &mut cluster.members {
        assert_eq!(member.metric("synod_proposals_unreadable_total"), 0);
        install_version(member, OLD_LEVEL);
    }
    let rolled_back = cluster.members[0].run_to_end();
    assert!(stderr(&rolled_back).contains("use the version that wrote it"), "{}", stderr(&rolled_back));
}

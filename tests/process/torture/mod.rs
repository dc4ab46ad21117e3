//! Kills and pauses real processes under load, on disks that are slow, hang, fill up and lose power,
//! over slow links and beside hostile connections
//! (docs: design/testing.md, layers of testing, 5; reference/reliability.md, faults 1,
//! 10 to 13, 22, 39).
//!
//! `make suite NAME=torture` runs a few faults of each kind. `make torture` sets `SYNOD_TORTURE` to the
//! duration,
//! and the report is written to `target/torture/report.json`. `make suite NAME=powercut` sets
//! `SYNOD_POWERCUT` to
//! a number of cuts.

mod faults;
mod history;
pub(crate) mod load;
mod pairs;
mod powercut;
pub(crate) mod readers;
pub(crate) mod syncs;
mod volumes;

use crate::common::until;
use faults::Torture;
use history::Recorder;
use load::Load;
use powercut::PowerCut;
use readers::Readers;
use serde::Serialize;
use std::path::Path;
use std::time::{Duration, Instant};
use syncs::SyncFaults;
use synod_sim::sweep::parse_time;
use volumes::{Kind, Outcome};

const WRITERS: usize = 6;
/// Number of kills if `SYNOD_TORTURE` is not set.
const DEFAULT_KILLS: u64 = 12;
/// Number of rounds with leases, and then without.
const LEASE_ROUNDS: u64 = 6;
/// Largest resident memory of a member at any time, in bytes (docs: reference/reliability.md).
const MAX_RESIDENT_BYTES: u64 = 256 << 20;
/// Number of volumes of each kind if `SYNOD_VOLUMES` is not set.
const DEFAULT_VOLUME_ROUNDS: u64 = 3;
/// Number of power cuts if `SYNOD_POWERCUT` is not set.
const DEFAULT_POWER_CUTS: u64 = 6;
/// Time between two lines of progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(15);

/// Writes a report below `target`, where `make` expects it.
fn save_report(name: &str, report: &impl Serialize) {
    let json = serde_json::to_string_pretty(report).unwrap();
    println!("{json}");
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target").join(name);
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(path, json).unwrap();
}

/// Property: an acknowledged append is in every member's log, once, at its index and in its writer's order,
/// and a certainly rejected one is in none, whatever happened to processes and disks
/// (docs: design/protocol.md, first
/// paragraph). No reader sees less than it was promised, the history is linearizable, and no member exceeds
/// its
/// memory limit.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: torture"]
async fn nothing_acknowledged_is_lost_when_processes_die() {
    let wanted = std::env::var("SYNOD_TORTURE").ok().map(|span| parse_time(&span).unwrap().as_secs());
    let seed = std::env::var("SYNOD_TORTURE_SEED").map_or(1, |seed| seed.parse().expect("a number"));
    let (began, mut last_progress) = (Instant::now(), Instant::now());
    let mut torture = Torture::start(seed).await;
    let load = Load::start(&torture.cluster.members, WRITERS);
    let readers = Readers::start(&torture.cluster.members, &load.known);
    let recorder = Recorder::start(&torture.cluster.members, &load);
    if wanted.is_none() {
        // One of each kind, whatever the seed selects.
        load.advance().await;
        torture.switch_leases(&load).await;
        let leader = torture.cluster.leader().await;
        torture.freeze(leader).await;
        torture.flood(0, &load).await;
        torture.slow_link(1, &load).await;
        torture.slow_disk(&load).await;
        torture.stall(2).await;
        torture.fill_all(&load).await;
        torture.fill_one_disk(0, &load).await;
    }
    let mut rounds = 0;
    loop {
        let over = match wanted {
            Some(seconds) => began.elapsed().as_secs() >= seconds,
            None => torture.report.kills >= DEFAULT_KILLS,
        };
        if over {
            break;
        }
        load.advance().await;
        rounds += 1;
        // Leases are on in half of the rounds.
        if rounds % LEASE_ROUNDS == 0 {
            torture.switch_leases(&load).await;
        }
        match wanted {
            Some(_) => torture.inject_random_fault(&load).await,
            None => torture.kill(usize::try_from(torture.report.kills).unwrap() % faults::MEMBERS),
        }
        if wanted.is_some() && last_progress.elapsed() > PROGRESS_INTERVAL {
            last_progress = Instant::now();
            print_progress(&torture, &load, began);
        }
    }
    load.advance().await;
    torture.measure_memory();
    let mut report = torture.report(&load);
    let ended = load.end().await;
    let linearizable = recorder.check(&torture.cluster.members, "torture").await;
    readers.end().await;
    ended.verify(&torture.cluster.members, &mut report).await;
    report.seconds = began.elapsed().as_secs();
    println!("{report:?}");
    if wanted.is_some() {
        save_report("torture/report.json", &report);
    }
    println!("{}", linearizable.unwrap());
    assert_eq!((report.lost, report.duplicated, report.reordered), (0, 0, 0));
    assert_eq!(report.found, report.acknowledged * faults::MEMBERS as u64);
    let readers = report.readers;
    assert_eq!((readers.stale, readers.holes, readers.differing), (0, 0, 0));
    assert!(readers.reads > 0 && report.under_leases > 0 && report.memory > 0);
    assert!(report.memory <= MAX_RESIDENT_BYTES, "a member had {} MiB resident", report.memory >> 20);
}

fn print_progress(torture: &Torture, load: &Load, began: Instant) {
    let (report, free) = (&torture.report, torture.min_free_space() >> 20);
    println!(
        "{:>5} s: {} kills, {} pauses, {} stalls, {} slow links, {} slow disks, {} full disks, \
                 {} acknowledged, {free} MiB free",
        began.elapsed().as_secs(),
        report.kills,
        report.pauses,
        report.stalls,
        report.slow_links,
        report.slow_disks,
        report.full_disks,
        load.acknowledged()
    );
}

#[derive(Debug, Serialize)]
struct VolumesReport {
    wiped: Outcome,
    rolled_back: Outcome,
    swapped: Outcome,
    seconds: u64,
}

/// Property: a member whose volume was wiped, rolled back to an older copy or swapped with another's never
/// speaks for anything that it may have forgotten, and afterwards there are three working voters again (docs:
/// design/recovery.md, "Identity and amnesia").
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: torture"]
async fn volumes_that_change_under_their_members() {
    let wanted = std::env::var("SYNOD_VOLUMES").ok().map(|runs| runs.parse().expect("a number"));
    let (runs, began) = (wanted.unwrap_or(DEFAULT_VOLUME_ROUNDS), Instant::now());
    let (wiped, rolled_back, swapped) = tokio::join!(
        volumes::run(Kind::Wiped, runs),
        volumes::run(Kind::RolledBack, runs),
        volumes::run(Kind::Swapped, runs)
    );
    let report = VolumesReport { wiped, rolled_back, swapped, seconds: began.elapsed().as_secs() };
    println!("{report:?}");
    if wanted.is_some() {
        save_report("torture/volumes.json", &report);
    }
    for outcome in [&report.wiped, &report.rolled_back, &report.swapped] {
        assert_eq!((outcome.unsafe_votes, outcome.complete_again), (0, runs));
        assert_eq!((outcome.lost, outcome.duplicated, outcome.reordered), (0, 0, 0));
    }
    assert_eq!(report.rolled_back.quarantined, runs, "who comes back as an older copy says so");
}

/// Property: a simultaneous power cut of all members loses no acknowledged append, whatever part of the
/// unsynced data survives (docs: reference/reliability.md, faults 10 and 13).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: torture"]
async fn power_cuts_lose_nothing_acknowledged() {
    let wanted = std::env::var("SYNOD_POWERCUT").ok().map(|runs| runs.parse().expect("a number"));
    let (runs, began) = (wanted.unwrap_or(DEFAULT_POWER_CUTS), Instant::now());
    let mut power = PowerCut::start(&[]).await;
    let load = Load::start(&power.cluster.members, WRITERS);
    let readers = Readers::start(&power.cluster.members, &load.known);
    let recorder = Recorder::start(&power.cluster.members, &load);
    let mut last_progress = Instant::now();
    while power.report.cuts < runs {
        power.round(&load).await;
        if wanted.is_some() && last_progress.elapsed() > PROGRESS_INTERVAL {
            last_progress = Instant::now();
            let seconds = began.elapsed().as_secs();
            println!("{seconds:>5} s: {} cuts, {} acknowledged", power.report.cuts, load.acknowledged());
        }
    }
    load.advance().await;
    let ended = load.end().await;
    let linearizable = recorder.check(&power.cluster.members, "powercut").await;
    readers.end().await;
    let mut report = power.verify(&ended).await;
    report.load.seconds = began.elapsed().as_secs();
    println!("{report:?}");
    if wanted.is_some() {
        save_report("powercut/report.json", &report);
    }
    println!("{}", linearizable.unwrap());
    assert!(report.forgotten > 0, "no cut took what was not synced");
    let (readers, load) = (report.load.readers, report.load);
    assert!(load.memory <= MAX_RESIDENT_BYTES, "a member had {} MiB resident", load.memory >> 20);
    assert!(readers.reads > 0 && load.under_leases > 0);
    // What readers saw is still there, too.
    assert_eq!((readers.stale, readers.holes, readers.differing), (0, 0, 0));
    assert_eq!((load.lost, load.duplicated, load.reordered), (0, 0, 0));
    assert_eq!(load.found, load.acknowledged * faults::MEMBERS as u64);
}

/// Property: the test above detects a storage whose sync does nothing, both in the logs
/// and through its readers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: torture"]
async fn a_power_cut_finds_a_sync_that_does_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let syncs = SyncFaults::new(dir.path());
    let mut power = PowerCut::start(&syncs.wrapper).await;
    let load = Load::start(&power.cluster.members, WRITERS);
    let known = load.known.clone();
    let _readers = Readers::start(&power.cluster.members, &known);
    load.advance().await;
    syncs.skip_syncs();
    load.advance().await;
    let ended = load.end().await;
    power.cut();
    power.ready().await;
    until("a reader is shown less than was acknowledged", || async {
        let seen = known.seen();
        if seen.stale > 0 { Ok(()) } else { Err(seen) }
    })
    .await;
    let report = power.verify(&ended).await;
    println!("{report:?}");
    assert!(report.load.lost > 0, "every acknowledged entry is there, though nothing was synced: {report:?}");
}

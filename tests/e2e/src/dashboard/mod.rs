//! `make dashboard`: a log under load on the local Kubernetes, what happens to it in a quarter of an hour, and the
//! metrics of that time as a real Prometheus scrapes them. tests/dashboard draws the Grafana dashboard from them.

mod prometheus;

use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use serde_json::json;

use crate::load::{Load, now_ms};
use crate::synod::PODS;
use crate::volumes::{OwnVolume, Slowness};
use crate::{Test, figures, root};
use prometheus::{Prometheus, SCRAPE_SECONDS};

/// Size of each member's disk, in MiB: small enough to see the log grow on it.
const DISK: u64 = 384;
/// Digits of an imported entry, and the time between two of them.
const IMPORTED: usize = 60_000;
const IMPORT_PACE: Duration = Duration::from_millis(40);

/// The events of a recording, each told once it has happened.
struct Story<'a> {
    test: &'a Test,
    began: Instant,
    began_ms: u64,
    events: Vec<(u64, String)>,
}

impl Story<'_> {
    /// Waits until this time after the beginning, in minutes and seconds.
    fn at(&self, time: (u64, u64)) {
        std::thread::sleep(self.left(time));
    }

    /// How long it is until then.
    fn left(&self, (minutes, seconds): (u64, u64)) -> Duration {
        Duration::from_secs(minutes * 60 + seconds).saturating_sub(self.began.elapsed())
    }

    fn tell(&mut self, text: String) {
        let seconds = self.began.elapsed().as_secs();
        println!("{:>3}:{:02}  {text}", seconds / 60, seconds % 60);
        self.events.push((now_ms(), text));
    }

    /// Writes when it began and ended, and what happened, for the program that draws.
    fn write(&self, folder: &Path) {
        let events = self.events.iter().map(|(at_ms, text)| json!({"at_ms": at_ms, "text": text}));
        let story = json!({
            "from_ms": self.began_ms, "to_ms": now_ms(), "scrape_seconds": SCRAPE_SECONDS,
            "events": events.collect::<Vec<_>>(),
        });
        fs::write(folder.join("events.json"), format!("{story:#}\n")).expect("the folder is writable");
    }

    fn kill_the_leader(&mut self) {
        let leader = self.test.leader("log");
        self.kill(&leader);
        self.tell(format!("{leader}, the leader, is killed"));
    }

    fn kill(&self, pod: &str) {
        let killed = self.test.cluster.container_kill(&self.test.namespace, pod, "synod");
        killed.expect("the member runs");
    }

    /// Stops a member until this time: its node does not restart it.
    fn stop_a_member(&mut self, pod: &str, until: (u64, u64)) {
        let node = self.test.node_of(pod);
        self.test.cluster.kubelet_stop(&node).expect("the node runs");
        self.kill(pod);
        self.tell(format!("{pod} stops"));
        self.at(until);
        self.test.cluster.kubelet_start(&node).expect("the node runs");
        let (cluster, namespace) = (&self.test.cluster, &self.test.namespace);
        self.test.wait("the member", 60, || cluster.container(namespace, pod, "synod").ok());
        self.tell(format!("{pod} starts again"));
    }

    /// Slows the leader's disk down, and does what the runbook of SynodDiskSlow says.
    fn slow_a_disk(&mut self, hand_over: (u64, u64), until: (u64, u64)) {
        let leader = self.test.leader("log");
        let slowness = Slowness::of(self.test, &leader);
        self.tell(format!("the disk of {leader}, the leader, becomes slow"));
        self.at(hand_over);
        // The others may have elected one by themselves.
        if self.test.leader("log") == leader {
            self.tell("another member is made the leader".to_owned());
            figures::one::hand_over(self.test);
        }
        self.at(until);
        drop(slowness);
        self.tell("the disk is fast again".to_owned());
    }

    /// Appends large entries as fast as `IMPORT_PACE` says.
    fn import(&mut self, pod: &str, until: (u64, u64)) {
        let mut command = self.test.cluster.kubectl();
        command.args(["-n", &self.test.namespace, "exec", "-i", pod, "-c", "journal"]);
        command.args(["--", "journal", "append"]);
        let piped = command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut child = piped.spawn().expect("kubectl can be run");
        let mut input = child.stdin.take().expect("the input is a pipe");
        self.tell("large entries are imported".to_owned());
        for number in 0_u64.. {
            if self.left(until).is_zero() {
                break;
            }
            let entry = format!("{number:0>width$}\n", width = IMPORTED);
            input.write_all(entry.as_bytes()).expect("the import goes on");
            std::thread::sleep(IMPORT_PACE);
        }
        drop(input);
        assert!(child.wait().is_ok_and(|status| status.success()), "the import failed");
        self.tell("the import ends".to_owned());
    }
}

/// A consumer of the log, which is started again whenever it ends.
struct Consumer {
    stopping: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

impl Consumer {
    fn start(test: &Test, pod: &str) -> Consumer {
        let stopping = Arc::new(AtomicBool::new(false));
        let (seen, cluster) = (Arc::clone(&stopping), test.cluster.clone());
        let (namespace, pod) = (test.namespace.clone(), pod.to_owned());
        let thread = std::thread::spawn(move || {
            let arguments =
                ["synod-sidecar", "subscribe", "--consumer", "billing", "--raw", "--auto-advance"];
            while !seen.load(Ordering::SeqCst) {
                // The member may not run, which is part of the story.
                if let Ok(exec) = cluster.exec_on_node(&namespace, &pod, "synod", &arguments) {
                    consume(exec.command, exec.terminate, &seen);
                }
                std::thread::sleep(Duration::from_millis(500));
            }
        });
        Consumer { stopping, thread }
    }

    fn stop(self) {
        self.stopping.store(true, Ordering::SeqCst);
        let _ = self.thread.join();
    }
}

/// Runs a consumer until it ends or is to stop.
fn consume(mut command: Command, mut terminate: Command, stopping: &AtomicBool) {
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    let Ok(mut child) = command.spawn() else { return };
    while child.try_wait().is_ok_and(|ended| ended.is_none()) {
        if stopping.load(Ordering::SeqCst) {
            let _ = terminate.stdout(Stdio::null()).stderr(Stdio::null()).status();
        }
        std::thread::sleep(Duration::from_millis(200));
    }
}

/// Records thirteen minutes to target/dashboard, with writers in two pods all along.
///
/// # Panics
/// If the log does not recover from a fault, or an acknowledged entry is lost.
pub fn record() {
    let folder = root().join("target/dashboard");
    let _ = fs::remove_dir_all(&folder);
    fs::create_dir_all(&folder).expect("the target folder is writable");
    let test = Test::named("shop");
    test.install_operator();
    let nodes = test.cluster.nodes().iter().map(|node| node.name.clone());
    let disks: Vec<_> =
        PODS.iter().zip(nodes).map(|(pod, node)| OwnVolume::disk(&test, pod, &node, DISK)).collect();
    test.apply_journal("log", 3, "", "");
    test.wait_log("log", 3);
    let metrics = Prometheus::start(&test, &folder, "log", &PODS);
    metrics.wait_targets(&test);
    let load = Load::start(&test, &PODS[..2]);
    let consumer = Consumer::start(&test, PODS[2]);

    let mut story = Story { test: &test, began: Instant::now(), began_ms: now_ms(), events: Vec::new() };
    story.at((1, 30));
    story.kill_the_leader();
    story.at((3, 30));
    story.stop_a_member(PODS[2], (5, 0));
    story.at((7, 0));
    story.slow_a_disk((8, 0), (9, 0));
    story.at((10, 15));
    story.import(PODS[0], (11, 45));
    story.at((12, 30));
    story.write(&folder);
    drop(metrics);
    consumer.stop();
    let judged = load.judge(&test, &PODS[..1]);
    judged.no_call_failed();
    drop(disks);
}

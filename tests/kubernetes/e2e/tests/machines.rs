//! Every pod of examples/sqlite has the same state, or stops and says why.
//!
//! Writers run in every pod while the log scales, and while good and bad releases roll out. The releases are
//! subclasses of the example's machine (machines/releases.py), so they all run in the example's image.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::{Value, json};
use synod_e2e::Test;
use synod_e2e::synod::condition;

use crate::examples::execute_sql;

const RELEASES: &str = include_str!("machines/releases.py");
const WRITER: &str = include_str!("machines/writer.py");
const FIVE_PODS: [&str; 5] = ["sqlite-0", "sqlite-1", "sqlite-2", "sqlite-3", "sqlite-4"];
const THREE_PODS: [&str; 3] = ["sqlite-0", "sqlite-1", "sqlite-2"];
const GOOD_RELEASE: &str = "new-command";
/// A rollout that was not held would replace another pod in this time.
const ROLLOUT_STEP: Duration = Duration::from_secs(45);

/// The writers of all pods, and the keys that the database has acknowledged to them.
struct Writers<'a> {
    test: &'a Test,
    acknowledged: Mutex<BTreeSet<String>>,
    is_stopped: AtomicBool,
}

impl Writers<'_> {
    /// Writes in a pod whenever that pod exists. A key is `KIND/POD/ROUND/NUMBER`.
    fn write_in(&self, pod: &str) {
        for round in (0_u64..).take_while(|_| !self.is_stopped.load(Ordering::Relaxed)) {
            let mut exec = self.test.cluster.kubectl();
            exec.args(["-n", &self.test.namespace, "exec", pod, "-c", "sqlite", "--"]);
            let output =
                exec.args(["python", "-c", WRITER, &format!("{pod}/{round}"), "8080"]).output().unwrap();
            // A writer that was killed with its pod has failed, but its last acknowledgements matter most.
            let printed = String::from_utf8_lossy(&output.stdout);
            let keys = printed.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
            self.acknowledged.lock().extend(keys.map(str::to_owned));
            if !output.status.success() {
                thread::sleep(Duration::from_secs(3));
            }
        }
    }

    fn count(&self, kind: &str, pod: &str) -> usize {
        let prefix = format!("{kind}/{pod}/");
        self.acknowledged.lock().iter().filter(|key| key.starts_with(&prefix)).count()
    }

    /// Waits until each of the pods has acknowledged another write of this kind.
    fn wait_for_progress(&self, kind: &str, pods: &[&str]) {
        let before: Vec<usize> = pods.iter().map(|pod| self.count(kind, pod)).collect();
        for (pod, before) in pods.iter().zip(before) {
            self.test.wait(&format!("a write of the kind {kind} in {pod}"), 180, || {
                (self.count(kind, pod) > before).then_some(())
            });
        }
    }
}

/// Ends the writers also after a failed assertion, since the scope of their threads waits for them.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn scale(test: &Test, voters: u64) {
    test.kubectl(&["scale", "paxos/sqlite", &format!("--replicas={voters}")]);
    test.wait_log("sqlite", voters);
}

fn begin_rollout(test: &Test, release: &str) {
    let mut template = test.get("paxos", "sqlite")["spec"]["template"].take();
    let container = &mut template["spec"]["containers"][0];
    container["command"] = json!(["python", "-c", RELEASES]);
    container["args"] = json!([release, "/data/replica.db", "0.0.0.0", "8080"]);
    container["workingDir"] = "/".into();
    test.patch("paxos", "sqlite", &json!({ "spec": { "template": template } }));
}

fn is_ready_with(pod: &Value, release: &str) -> bool {
    let mut containers = pod["spec"]["containers"].as_array().into_iter().flatten();
    containers.any(|container| container["name"] == "sqlite" && container["args"][0] == release)
        && condition(pod, "Ready").is_some_and(|ready| ready["status"] == "True")
}

fn count_ready_with(test: &Test, release: &str) -> usize {
    let pods = THREE_PODS.iter().filter_map(|pod| test.find("pod", pod));
    pods.filter(|pod| is_ready_with(pod, release)).count()
}

/// Rolls the good release out, or back to it, and waits until every pod accepts both kinds of command.
fn roll_out_good_release(test: &Test, writers: &Writers<'_>) {
    begin_rollout(test, GOOD_RELEASE);
    test.wait("the good release in every pod", 480, || {
        (count_ready_with(test, GOOD_RELEASE) == THREE_PODS.len()).then_some(())
    });
    test.wait_log("sqlite", 3);
    writers.wait_for_progress("sql", &THREE_PODS);
    writers.wait_for_progress("put", &THREE_PODS);
}

/// Begins the rollout of a bad release, which must stop with `reason`, and leave at least `survivors` good pods.
fn assert_release_stops(test: &Test, release: &str, reason: &str, survivors: usize) {
    begin_rollout(test, release);
    let why = || test.plugin(&["why", "sqlite"]);
    test.wait(&format!("`why` to say {reason:?}"), 300, || why().contains(reason).then_some(()));
    thread::sleep(ROLLOUT_STEP);
    let explanation = why();
    println!("{release}:\n{explanation}");
    assert!(explanation.contains(reason), "the reason did not last: {explanation}");
    let good = count_ready_with(test, GOOD_RELEASE);
    assert!(good >= survivors, "{release} has left only {good} good pods: {explanation}");
    assert_eq!(count_ready_with(test, release), 0, "{release} serves requests: {explanation}");
}

/// The rows of a pod's database as `KEY=VALUE`, in the order of their insertion.
fn rows(test: &Test, pod: &str) -> Vec<String> {
    let listed = execute_sql(test, pod, "SELECT key || '=' || value FROM kv ORDER BY rowid", "").unwrap();
    listed.split_whitespace().map(str::to_owned).collect()
}

fn assert_equal_and_complete(test: &Test, acknowledged: &BTreeSet<String>) {
    // A write that its writer has given up may still be on its way, so the comparison needs a quiet moment.
    let stored = test.wait("equal databases", 60, || {
        let [first, second, third] = THREE_PODS.map(|pod| rows(test, pod));
        (first == second && first == third).then_some(first)
    });
    let mut keys = BTreeSet::new();
    for row in &stored {
        let key = row.strip_suffix("=written").unwrap_or_else(|| panic!("a bad release has stored {row}"));
        assert!(keys.insert(key.to_owned()), "{key} was applied twice");
    }
    let lost: Vec<_> = acknowledged.difference(&keys).collect();
    assert!(lost.is_empty(), "acknowledged writes are missing: {lost:?}");
    println!("Each database has {} rows, with all {} acknowledged writes.", stored.len(), acknowledged.len());
}

#[test]
#[ignore = "suite: e2e"]
fn sqlite_stays_equal_through_scaling_and_bad_releases() {
    let test = Test::new("sqlite-releases");
    test.install_operator();
    test.apply_example("sqlite");
    test.wait("the table", 120, || execute_sql(&test, "sqlite-0", "SELECT 1", "").ok());
    let writers = Writers { test: &test, acknowledged: Mutex::default(), is_stopped: AtomicBool::new(false) };

    thread::scope(|scope| {
        let _stop = StopOnDrop(&writers.is_stopped);
        for pod in FIVE_PODS {
            scope.spawn(|| writers.write_in(pod));
        }
        writers.wait_for_progress("sql", &THREE_PODS);
        scale(&test, 5);
        writers.wait_for_progress("sql", &FIVE_PODS);
        scale(&test, 3);
        writers.wait_for_progress("sql", &THREE_PODS);

        roll_out_good_release(&test, &writers);
        assert_release_stops(&test, "broken-snapshot", "cannot restore its own snapshot", 2);
        roll_out_good_release(&test, &writers);
        // This release is ready until a write makes it differ, so the rollout may have reached a second pod by then.
        assert_release_stops(&test, "changed-apply", "has diverged", 1);
        roll_out_good_release(&test, &writers);
    });
    assert_equal_and_complete(&test, &writers.acknowledged.lock());
}

//! Common parts of the end-to-end tests: one running Kubernetes, a namespace for each test, kubectl.
//!
//! `make suite NAME=kubernetes` starts the cluster `test` before the tests and removes it afterwards. To do this by hand:
//!
//! ```text
//! cargo run -p synod-cluster -- up --name test
//! cargo run -p synod-cluster -- images --load test
//! cargo test --workspace --test e2e -- --ignored NAME
//! ```
//! `SYNOD_TEST_CLUSTER` names another cluster, so that several runs can run concurrently.
//! If there is no cluster, a test fails and is not skipped. The name of a test that disturbs a node starts
//! with `node_fault`, and of one that disturbs the operator or needs the whole machine with `exclusive`: nextest
//! then runs no other test at the same time.
//!
//! `make suite NAME=external` runs the tests on any other cluster: see [`TestCluster`].

pub mod bench;
pub mod chaos;
mod cluster;
pub mod examples;
pub mod external;
pub mod load;
pub mod nodes;
pub mod remote_clients;
pub mod report;
pub mod requests;
pub mod s3;
pub mod synod;
pub mod volumes;

use parking_lot::Mutex;
use std::cell::RefCell;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

pub use cluster::TestCluster;
use report::Row;
use serde_json::Value;
use synod_cluster::images::{Profile, ProjectImage};
use synod_cluster::{Cluster, images, run};

/// A test's namespace in the cluster. It is removed at the end; if the test fails, its content is printed.
pub struct Test {
    /// The cluster.
    pub cluster: TestCluster,
    /// The namespace of this test.
    pub namespace: String,
    began: Instant,
    /// The test's row in the report.
    row: Mutex<Row>,
}

impl Test {
    /// Creates a namespace that enforces Pod Security `baseline`. `name` is the test's name in lower case
    /// with `-`, at most 30 characters.
    ///
    /// # Panics
    /// If the cluster does not run; the message says how to start it.
    pub fn new(name: &str) -> Self {
        Test::on(TestCluster::shared().or_panic(), name)
    }

    /// As [`Test::new`], on a cluster other than the shared one.
    pub fn on(cluster: impl Into<TestCluster>, name: &str) -> Self {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        Test::in_namespace(cluster.into(), format!("e2e-{name}-{:x}", now & 0xff_ffff))
    }

    /// A test with the same namespace on another cluster.
    pub fn twin_on(&self, cluster: impl Into<TestCluster>) -> Self {
        Test::in_namespace(cluster.into(), self.namespace.clone())
    }

    fn in_namespace(cluster: TestCluster, namespace: String) -> Self {
        let test = Test { cluster, namespace, began: Instant::now(), row: Mutex::default() };
        test.apply(&format!(
            "{{apiVersion: v1, kind: Namespace, metadata: {{name: {}, labels: \
             {{pod-security.kubernetes.io/enforce: baseline}}}}}}",
            test.namespace
        ));
        test
    }

    /// Enforces Pod Security `restricted` from now on. An application then needs a security context of its own.
    pub fn restricted(self) -> Self {
        let label = "pod-security.kubernetes.io/enforce=restricted";
        self.kubectl(&["label", "namespace", &self.namespace, "--overwrite", label]);
        self
    }

    /// The local cluster: see [`TestCluster::local`].
    #[track_caller]
    pub fn local(&self) -> &Cluster {
        self.cluster.local()
    }

    /// Adds the results of a load to the test's row in the report.
    fn note(&self, result: &load::LoadResult) {
        let mut row = self.row.lock();
        row.longest_gap_ms = row.longest_gap_ms.max(Some(result.longest_gap_ms));
        *row.acknowledged.get_or_insert(0) += result.acknowledged;
        *row.lost.get_or_insert(0) += result.lost + result.duplicated;
    }

    /// Runs kubectl in the test's namespace, and returns its output.
    ///
    /// # Panics
    /// If kubectl fails.
    pub fn kubectl(&self, args: &[&str]) -> String {
        self.try_kubectl(args).or_panic()
    }

    /// Runs kubectl in the test's namespace, which may fail.
    ///
    /// # Errors
    /// kubectl's error.
    pub fn try_kubectl(&self, args: &[&str]) -> synod_cluster::Result<String> {
        run::output(self.cluster.kubectl().args(["-n", &self.namespace]).args(args))
    }

    /// As [`Test::try_kubectl`], with standard input.
    ///
    /// # Errors
    /// kubectl's error.
    pub fn try_kubectl_with_input(&self, args: &[&str], input: &[u8]) -> synod_cluster::Result<String> {
        run::output_with_input(self.cluster.kubectl().args(["-n", &self.namespace]).args(args), input)
    }

    /// Applies a manifest in the test's namespace.
    ///
    /// # Panics
    /// If the API server rejects it.
    pub fn apply(&self, manifest: &str) {
        self.try_apply(manifest).or_panic();
    }

    /// Applies a manifest, which the API server may reject.
    ///
    /// # Errors
    /// The API server's error.
    pub fn try_apply(&self, manifest: &str) -> synod_cluster::Result<String> {
        let apply = ["apply", "--server-side", "--force-conflicts", "-f", "-"];
        self.try_kubectl_with_input(&apply, manifest.as_bytes())
    }

    /// An object as JSON. Retries for 30 s if the API server does not respond.
    ///
    /// # Panics
    /// If the object does not exist.
    pub fn get(&self, kind: &str, name: &str) -> Value {
        let text = self.wait(&format!("a response for {kind} {name}"), 30, || {
            match self.try_kubectl(&["get", kind, name, "-o", "json"]) {
                Ok(text) => Some(text),
                Err(error) if error.to_string().contains("(NotFound)") => panic!("{error}"),
                Err(error) => {
                    eprintln!("{error}");
                    None
                }
            }
        });
        serde_json::from_str(&text).expect("kubectl prints JSON")
    }

    /// An object as JSON, if it exists and the API server responds. For use in [`Test::wait`].
    pub fn find(&self, kind: &str, name: &str) -> Option<Value> {
        serde_json::from_str(&self.try_kubectl(&["get", kind, name, "-o", "json"]).ok()?).ok()
    }

    /// Runs a program in a container, and returns its output.
    ///
    /// # Panics
    /// If it fails.
    pub fn exec(&self, pod: &str, container: &str, args: &[&str]) -> String {
        self.kubectl(&[&["exec", pod, "-c", container, "--"][..], args].concat())
    }

    /// Calls `poll` until it returns a value. A poll usually runs kubectl, which costs 0.1 s of CPU, so this sleeps
    /// three times as long as each poll took, to leave the CPU to the cluster.
    ///
    /// # Panics
    /// After `seconds`, with `what` and the content of the namespace.
    pub fn wait<T>(&self, what: &str, seconds: u64, mut poll: impl FnMut() -> Option<T>) -> T {
        let deadline = Instant::now() + Duration::from_secs(seconds);
        loop {
            let began = Instant::now();
            if let Some(found) = poll() {
                return found;
            }
            assert!(Instant::now() < deadline, "waited {seconds} s for {what}");
            let pause = (began.elapsed() * 3).clamp(Duration::from_millis(100), Duration::from_secs(2));
            std::thread::sleep(pause);
        }
    }

    /// The reference of one of the project's images, which every node has or can pull.
    ///
    /// # Panics
    /// If the images are not built.
    pub fn image(&self, name: &str) -> String {
        self.cluster.project_image(name).or_panic()
    }

    /// Loads the image of one of the project's programs under another name on every node, as if it were the next
    /// version, and returns its reference.
    ///
    /// # Panics
    /// If the program is not built, or a node rejects the image.
    pub fn load_next_version_image(&self, program: &'static str, image: &'static str) -> String {
        if program == "journal" && matches!(self.cluster, TestCluster::External { .. }) {
            return self.cluster.load_image(&cluster::pack_journal_with_shell(image).or_panic()).or_panic();
        }
        let product = ProjectImage { bin: program, image };
        let folder = root().join("target/e2e/images");
        let list = images::pack(&root(), &[product], Profile::Dev, &folder).or_panic();
        list.iter().map(|image| self.cluster.load_image(image).or_panic()).collect()
    }

    /// Loads a sidecar image that also reads the format level that exists only in tests, as the next version would, and returns
    /// its reference. Only the tag differs from that of this version.
    ///
    /// # Panics
    /// If the program is not built, or a node rejects the image.
    pub fn load_next_level_sidecar(&self) -> String {
        let product = ProjectImage { bin: "synod", image: "synod-sidecar" };
        // A release does not have that level.
        let program = images::program_path(&root(), product.bin, Profile::Dev);
        let environment = vec![("SYNOD_TEST_FORMAT_LEVEL".to_owned(), "true".to_owned())];
        let folder = root().join("target/e2e/next-level");
        let image = images::pack_program(&program, &product, Profile::Dev, environment, &folder).or_panic();
        self.cluster.load_image(&image).or_panic()
    }

    /// The node on which a pod runs.
    pub fn node_of(&self, pod: &str) -> String {
        self.get("pod", pod)["spec"]["nodeName"].as_str().unwrap_or_default().to_owned()
    }
}

impl Drop for Test {
    fn drop(&mut self) {
        let mut row = self.row.lock().clone();
        // The test runner gives the thread the name of the test.
        row.name = std::thread::current()
            .name()
            .and_then(|path| path.rsplit("::").next())
            .unwrap_or(&self.namespace)
            .to_owned();
        row.seconds = self.began.elapsed().as_secs_f64();
        row.verdict = if std::thread::panicking() { "failed" } else { "passed" }.to_owned();
        // A test may have several namespaces: one without a load must not erase the results of another.
        thread_local!(static MEASURED: RefCell<Option<Row>> = const { RefCell::new(None) });
        MEASURED.with_borrow_mut(|measured| match measured {
            _ if row.acknowledged.is_some() => *measured = Some(row.clone()),
            Some(other) if other.name == row.name => {
                row = Row { verdict: row.verdict.clone(), ..other.clone() }
            }
            _ => {}
        });
        if let Err(error) = report::save(&root(), &row) {
            eprintln!("cannot save the report row of {}: {error}", row.name);
        }
        if std::thread::panicking() {
            for args in [
                &["get", "all,pvc", "-o", "wide"][..],
                &["get", "events", "--sort-by=.lastTimestamp"],
                &["logs", "--all-containers", "--prefix", "--tail=40", "-l", "app.kubernetes.io/managed-by"],
            ] {
                if let Ok(text) = self.try_kubectl(args) {
                    eprintln!("--- kubectl {}\n{text}", args.join(" "));
                }
            }
        }
        let _ = self.try_kubectl(&["delete", "namespace", &self.namespace, "--wait=false"]);
    }
}

/// The local cluster that all tests share.
///
/// # Errors
/// If it does not run; the message says how to start it.
pub fn local_cluster() -> synod_cluster::Result<Cluster> {
    let hint = "cargo run -p synod-cluster -- up --name test` and `cargo run -p synod-cluster -- images \
                --load test` (`make suite NAME=kubernetes` does both)";
    let name = std::env::var("SYNOD_TEST_CLUSTER").unwrap_or_else(|_| "test".into());
    // A second Git worktree can use the cluster that the first one has started.
    let checkout = std::env::var_os("SYNOD_TEST_CHECKOUT").map_or_else(root, std::path::PathBuf::from);
    Cluster::attach(&checkout, &name, hint)
}

/// Panics with an error's `Display` text, which is more readable than the `Debug` text of `unwrap`.
pub trait OrPanic<T> {
    /// Returns the value, or panics.
    fn or_panic(self) -> T;
}

impl<T, E: std::fmt::Display> OrPanic<T> for Result<T, E> {
    #[track_caller]
    fn or_panic(self) -> T {
        match self {
            Ok(value) => value,
            Err(error) => panic!("{error}"),
        }
    }
}

/// The root of the checkout.
pub fn root() -> std::path::PathBuf {
    synod_cluster::find_root(Path::new(env!("CARGO_MANIFEST_DIR"))).or_panic()
}

#[cfg(test)]
mod tests {
    use std::fs;

    /// The source of the end-to-end tests, and a page of the documentation.
    fn test_sources_and_page(page: &str) -> (String, String) {
        let root = super::root();
        let files =
            fs::read_dir(root.join("tests/kubernetes/e2e/tests")).unwrap().map(|entry| entry.unwrap().path());
        let rust = files.filter(|path| path.extension().is_some_and(|ending| ending == "rs"));
        let tests = rust.map(|path| fs::read_to_string(path).unwrap()).collect();
        (tests, fs::read_to_string(root.join(page)).unwrap())
    }

    /// Each failure mode in docs/design/operator-rules.md has a test whose name begins with its number.
    #[test]
    fn each_failure_mode_has_a_test() {
        let (tests, rules) = test_sources_and_page("docs/design/operator-rules.md");
        let modes = rules.lines().filter_map(|line| line.strip_prefix("| F")?.split_once(" | "));
        let modes: Vec<&str> = modes.map(|(number, _)| number).collect();
        assert_eq!(modes.len(), 23, "{modes:?}");
        for mode in modes {
            let named = |prefix: &str| tests.contains(&format!("fn {prefix}f{mode}_"));
            assert!(named("") || named("node_fault_") || named("exclusive_"), "F{mode} has no test");
        }
    }
}

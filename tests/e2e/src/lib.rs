//! Common parts of the end-to-end tests: one running Kubernetes, a namespace for each test, kubectl.
//!
//! `make test-kubernetes` starts the cluster `test` before the tests and removes it afterwards. To do this by hand:
//!
//! ```text
//! cargo run -p synod-cluster -- up --name test
//! cargo run -p synod-cluster -- images --load test
//! cargo test --workspace --test e2e -- --ignored NAME
//! ```
//! `SYNOD_TEST_CLUSTER` names another cluster, so that several runs can go on at the same time.
//! If there is no cluster, a test fails and is not skipped. The name of a test that disturbs a node starts
//! with `node_fault`, and of one that disturbs the operator or needs the whole machine with `alone`: nextest
//! then runs no other test at the same time.

pub mod chaos;
pub mod figures;
pub mod lent;
pub mod load;
pub mod nodes;
pub mod previous;
pub mod recipes;
pub mod report;
pub mod requests;
pub mod synod;
pub mod volumes;

use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use report::Row;
use serde_json::Value;
use synod_cluster::images::{Product, Profile};
use synod_cluster::{Cluster, images, run};

/// A test's namespace in the cluster. It is removed at the end; if the test fails, its content is printed.
pub struct Test {
    /// The cluster.
    pub cluster: Cluster,
    /// The namespace of this test.
    pub namespace: String,
    began: Instant,
    /// The test's row in the report.
    row: Mutex<Row>,
}

impl Test {
    /// Creates a namespace that enforces Pod Security `restricted`. `name` is the test's name in lower case
    /// with `-`, at most 30 characters.
    ///
    /// # Panics
    /// If the cluster does not run; the message says how to start it.
    pub fn new(name: &str) -> Self {
        Test::on(usual(), name)
    }

    /// As [`Test::new`], in a namespace of exactly this name.
    ///
    /// # Panics
    /// As [`Test::new`].
    pub fn named(namespace: &str) -> Self {
        Test::in_namespace(usual(), namespace.to_owned())
    }

    /// As [`Test::new`], on another cluster than that of all tests.
    pub fn on(cluster: Cluster, name: &str) -> Self {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        Test::in_namespace(cluster, format!("e2e-{name}-{:x}", now & 0xff_ffff))
    }

    fn in_namespace(cluster: Cluster, namespace: String) -> Self {
        let test = Test { cluster, namespace, began: Instant::now(), row: Mutex::default() };
        test.apply(&format!(
            "{{apiVersion: v1, kind: Namespace, metadata: {{name: {}, labels: \
             {{pod-security.kubernetes.io/enforce: restricted}}}}}}",
            test.namespace
        ));
        test
    }

    /// Adds the results of a load to the test's row in the report.
    fn note(&self, judged: &load::Judged) {
        let mut row = self.row.lock().unwrap_or_else(PoisonError::into_inner);
        row.longest_gap_ms = row.longest_gap_ms.max(Some(judged.longest_gap_ms));
        *row.acknowledged.get_or_insert(0) += judged.acknowledged;
        *row.lost.get_or_insert(0) += judged.lost + judged.duplicated;
    }

    /// Runs kubectl in the test's namespace, and returns its output.
    ///
    /// # Panics
    /// If kubectl fails.
    pub fn kubectl(&self, args: &[&str]) -> String {
        match self.try_kubectl(args) {
            Ok(text) => text,
            Err(error) => panic!("{error}"),
        }
    }

    /// Runs kubectl in the test's namespace, which may fail.
    ///
    /// # Errors
    /// kubectl's error.
    pub fn try_kubectl(&self, args: &[&str]) -> synod_cluster::Result<String> {
        run::output(self.cluster.kubectl().args(["-n", &self.namespace]).args(args))
    }

    /// The same with standard input.
    ///
    /// # Errors
    /// kubectl's error.
    pub fn try_kubectl_with(&self, args: &[&str], input: &[u8]) -> synod_cluster::Result<String> {
        run::output_with_input(self.cluster.kubectl().args(["-n", &self.namespace]).args(args), input)
    }

    /// Applies a manifest in the test's namespace.
    ///
    /// # Panics
    /// If the API server refuses it.
    pub fn apply(&self, manifest: &str) {
        if let Err(error) = self.try_apply(manifest) {
            panic!("{error}");
        }
    }

    /// Applies a manifest, which the API server may refuse.
    ///
    /// # Errors
    /// The API server's error.
    pub fn try_apply(&self, manifest: &str) -> synod_cluster::Result<String> {
        let apply = ["apply", "--server-side", "--force-conflicts", "-f", "-"];
        self.try_kubectl_with(&apply, manifest.as_bytes())
    }

    /// An object as JSON. An API server that does not answer is asked again, for half a minute.
    ///
    /// # Panics
    /// If the object does not exist.
    pub fn get(&self, kind: &str, name: &str) -> Value {
        let text = self.wait(&format!("an answer about {kind} {name}"), 30, || {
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

    /// An object as JSON, if it exists and the API server answers: for waits.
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

    /// Waits until `look` returns a value. A look usually runs kubectl, which costs a tenth of a second of a
    /// processor. So the pauses are three times as long as the looks: what is awaited needs the processors more.
    ///
    /// # Panics
    /// After `seconds`, with `what` and the content of the namespace.
    pub fn wait<T>(&self, what: &str, seconds: u64, mut look: impl FnMut() -> Option<T>) -> T {
        let deadline = Instant::now() + Duration::from_secs(seconds);
        loop {
            let began = Instant::now();
            if let Some(found) = look() {
                return found;
            }
            assert!(Instant::now() < deadline, "waited {seconds} s for {what}");
            let pause = (began.elapsed() * 3).clamp(Duration::from_millis(100), Duration::from_secs(2));
            std::thread::sleep(pause);
        }
    }

    /// The reference of one of the project's images, as loaded on every node.
    ///
    /// # Panics
    /// If the images are not built.
    pub fn image(&self, name: &str) -> String {
        let list = match images::listed(&root()) {
            Ok(list) => list,
            Err(error) => panic!("{error}"),
        };
        let prefix = format!("localhost/{name}:");
        let found = list.into_iter().find(|image| image.reference.starts_with(&prefix));
        found.unwrap_or_else(|| panic!("no image is named {name}")).reference
    }

    /// Loads the image of one of the project's programs under another name on every node, as if it were the next
    /// version, and returns its reference.
    ///
    /// # Panics
    /// If the program is not built, or a node refuses the image.
    pub fn next_version(&self, program: &'static str, image: &'static str) -> String {
        let product = Product { package: program, bin: program, image };
        let folder = root().join("target/e2e/images");
        let loaded = images::pack(&root(), &[product], Profile::Dev, &folder)
            .and_then(|list| self.cluster.load_images(&list).map(|()| list));
        match loaded {
            Ok(list) => list.into_iter().map(|image| image.reference).collect(),
            Err(error) => panic!("{error}"),
        }
    }

    /// The node on which a pod runs.
    pub fn node_of(&self, pod: &str) -> String {
        self.get("pod", pod)["spec"]["nodeName"].as_str().unwrap_or_default().to_owned()
    }
}

impl Drop for Test {
    fn drop(&mut self) {
        let mut row = self.row.lock().unwrap_or_else(PoisonError::into_inner).clone();
        // The test runner gives the thread the name of the test.
        row.name = std::thread::current()
            .name()
            .and_then(|path| path.rsplit("::").next())
            .unwrap_or(&self.namespace)
            .to_owned();
        row.seconds = self.began.elapsed().as_secs_f64();
        row.verdict = if std::thread::panicking() { "failed" } else { "passed" }.to_owned();
        if let Err(error) = report::keep(&root(), &row) {
            eprintln!("the report will not tell of {}: {error}", row.name);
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

/// The cluster of all tests.
///
/// # Errors
/// If it does not run; the message says how to start it.
pub fn cluster() -> synod_cluster::Result<Cluster> {
    let hint = "cargo run -p synod-cluster -- up --name test` and `cargo run -p synod-cluster -- images \
                --load test` (`make test-kubernetes` does both)";
    let name = std::env::var("SYNOD_TEST_CLUSTER").unwrap_or_else(|_| "test".into());
    Cluster::attach(&root(), &name, hint)
}

/// As [`cluster`], for tests, which need it.
fn usual() -> Cluster {
    match cluster() {
        Ok(cluster) => cluster,
        Err(error) => panic!("{error}"),
    }
}

/// The checkout.
fn root() -> std::path::PathBuf {
    match synod_cluster::find_root(Path::new(env!("CARGO_MANIFEST_DIR"))) {
        Ok(root) => root,
        Err(error) => panic!("{error}"),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    /// The source of the end-to-end tests, and a page of the documentation.
    fn tests_and(page: &str) -> (String, String) {
        let root = super::root();
        let files = fs::read_dir(root.join("tests/e2e/tests")).unwrap().map(|entry| entry.unwrap().path());
        let rust = files.filter(|path| path.extension().is_some_and(|ending| ending == "rs"));
        let tests = rust.map(|path| fs::read_to_string(path).unwrap()).collect();
        (tests, fs::read_to_string(root.join(page)).unwrap())
    }

    /// docs/capabilities.md answers with tests that exist.
    #[test]
    fn each_capability_has_a_test() {
        let (tests, page) = tests_and("docs/capabilities.md");
        let cells = page.lines().filter_map(|line| line.strip_suffix("` |")?.rsplit_once("| `"));
        let named: Vec<&str> = cells.map(|(_, name)| name).collect();
        assert!(named.len() > 15, "{named:?}");
        for name in named {
            assert!(tests.contains(&format!("fn {name}()")), "{name} is no test");
        }
    }

    /// O28: each failure mode in docs/operator-rules.md has a test here, whose name begins with it.
    #[test]
    fn o28_each_failure_mode_has_a_test() {
        let (tests, rules) = tests_and("docs/operator-rules.md");
        let modes = rules.lines().filter_map(|line| line.strip_prefix("| F")?.split_once(" | "));
        let modes: Vec<&str> = modes.map(|(number, _)| number).collect();
        assert_eq!(modes.len(), 23, "{modes:?}");
        for mode in modes {
            let named = |prefix: &str| tests.contains(&format!("fn {prefix}f{mode}_"));
            assert!(named("") || named("node_fault_") || named("alone_"), "F{mode} has no test");
        }
    }
}

//! Compares docs/reference/metrics.md, the alerts and the dashboard with what a live process exports. The tests of the
//! sidecar and of the operator share it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

/// Time limit for any wait.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The checkout.
pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .find(|at| at.join("Cargo.lock").exists())
        .unwrap()
        .to_owned()
}

/// The body of a response over HTTP.
pub(crate) fn get(address: SocketAddr, path: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(address)?;
    // HTTP/1.0: the response is not chunked, and ends with the connection.
    write!(stream, "GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n")?;
    let mut text = String::new();
    stream.read_to_string(&mut text)?;
    Ok(text.split_once("\r\n\r\n").map(|(_, body)| body.to_owned()).unwrap_or_default())
}

/// Type, labels and help of each metric, from its exposition.
fn described(exposition: &str) -> BTreeMap<String, (String, BTreeSet<String>, String)> {
    let (mut metrics, mut kinds) = (BTreeMap::new(), BTreeMap::new());
    for line in exposition.lines() {
        if let Some((name, help)) = line.strip_prefix("# HELP ").and_then(|rest| rest.split_once(' ')) {
            metrics.insert(name.to_owned(), (String::new(), BTreeSet::new(), help.to_owned()));
        } else if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|rest| rest.split_once(' '))
        {
            kinds.insert(name.to_owned(), kind.to_owned());
        } else if let Some((sample, labels)) = line.split_once('{').filter(|_| !line.starts_with('#')) {
            let family =
                ["_total", "_bucket", "_sum", "_count"].iter().find_map(|end| sample.strip_suffix(end));
            let known = family.filter(|family| metrics.contains_key(*family)).unwrap_or(sample);
            let names = labels.split("=\"").map(|part| part.rsplit(['"', ',']).next().unwrap_or_default());
            let names = names.filter(|name| name.chars().all(|c| c.is_ascii_lowercase() || c == '_'));
            let (_, all, _) = metrics.get_mut(known).unwrap_or_else(|| panic!("{line} has no description"));
            all.extend(names.filter(|name| !name.is_empty() && *name != "le").map(str::to_owned));
        }
    }
    for (name, kind) in kinds {
        metrics.get_mut(&name).unwrap().0 = kind;
    }
    metrics
}

/// Compares a part of docs/reference/metrics.md with the metrics of a live process. `SYNOD_WRITE=1` writes it.
pub(crate) fn document(part: &str, exposition: &str) {
    let path = root().join("docs/reference/metrics.md");
    let page = fs::read_to_string(&path).unwrap();
    let (begin, end) = (format!("<!-- {part}: generated -->\n"), format!("<!-- {part}: end -->"));
    let (before, rest) = page.split_once(&begin).expect("metrics.md has the mark");
    let (found, after) = rest.split_once(&end).expect("metrics.md has the end mark");
    let mut wanted = String::from("| metric | type | labels | what it is |\n|---|---|---|---|\n");
    for (name, (kind, labels, help)) in described(exposition) {
        let total = if kind == "counter" { "_total" } else { "" };
        let labels: Vec<String> = labels.iter().map(|label| format!("`{label}`")).collect();
        let (labels, help) = (labels.join(", "), help.trim_end_matches('.'));
        writeln!(wanted, "| `{name}{total}` | {kind} | {labels} | {help} |").unwrap();
    }
    if std::env::var_os("SYNOD_WRITE").is_some() {
        fs::write(&path, format!("{before}{begin}{wanted}{end}{after}")).unwrap();
        return;
    }
    assert!(found == wanted, "docs/reference/metrics.md is out of date: run `make fix`\n{wanted}");
}

/// The path of the program `prometheus` or `promtool`.
pub(crate) fn program(name: &str) -> PathBuf {
    let find = root().join("tests/tools").join(name);
    let found = Command::new(find).stderr(Stdio::inherit()).output().unwrap();
    assert!(found.status.success(), "{name} is missing");
    PathBuf::from(String::from_utf8(found.stdout).unwrap().trim()).join(name)
}

/// A Prometheus that scrapes one process, with the labels that the chart's monitors give to a member.
pub(crate) struct Prometheus {
    process: Child,
    address: SocketAddr,
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        // This only reaps a process that has already ended.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Prometheus {
    /// Starts it in `dir`, listening on `address`.
    pub(crate) fn start(dir: &Path, address: SocketAddr, target: SocketAddr) -> Prometheus {
        let labels = json!({"namespace": "ns", "paxoscluster": "shop", "pod": "shop-0"});
        let config = json!({
            "global": {"scrape_interval": "250ms", "scrape_timeout": "250ms", "evaluation_interval": "1s"},
            "rule_files": [root().join("charts/synod/files/alerts.yaml")],
            "scrape_configs": [{
                "job_name": "synod",
                "honor_labels": true,
                "static_configs": [{"targets": [target.to_string()], "labels": labels}],
            }],
        });
        // JSON is YAML.
        Prometheus::with_config(dir, address, &config.to_string())
    }

    /// Starts it in `dir` with this configuration.
    pub(crate) fn with_config(dir: &Path, address: SocketAddr, config: &str) -> Prometheus {
        fs::write(dir.join("prometheus.yaml"), config).unwrap();
        let mut command = Command::new(program("prometheus"));
        command.current_dir(dir).args(["--config.file=prometheus.yaml", "--storage.tsdb.path=data"]);
        // If the test runs in a pod, Prometheus must not discover that pod's cluster.
        command.env_remove("KUBERNETES_SERVICE_HOST");
        command.args(["--log.level=warn", &format!("--web.listen-address={address}")]);
        Prometheus { process: command.stdin(Stdio::null()).spawn().unwrap(), address }
    }

    fn query(&self, path: &str) -> Result<Value, String> {
        let text = get(self.address, path).map_err(|error| error.to_string())?;
        let response: Value = serde_json::from_str(&text).map_err(|error| format!("{error}: {text}"))?;
        assert_ne!(response["errorType"], "bad_data", "{path}: {response}");
        Ok(response["data"].clone())
    }

    /// Waits until a query has a result.
    pub(crate) fn has(&self, what: &str, query: &str) {
        let path = format!("/api/v1/query?query={}", escaped(query));
        self.until(what, || {
            let data = self.query(&path)?;
            let samples = data["result"].as_array().into_iter().flatten();
            // A quotient of two counters that do not move is not a number.
            let count = samples.filter(|sample| sample["value"][1] != "NaN").count();
            if count > 0 { Ok(()) } else { Err(format!("{query} has no result")) }
        });
    }

    /// The expressions of all alerts, once Prometheus has evaluated them without an error.
    pub(crate) fn alerts(&self) -> Vec<(String, String)> {
        self.until("the alerts are evaluated", || {
            let data = self.query("/api/v1/rules")?;
            let rules = data["groups"][0]["rules"].as_array().cloned().unwrap_or_default();
            let is_well = !rules.is_empty() && rules.iter().all(|rule| rule["health"] == "ok");
            let text = |value: &Value| value.as_str().unwrap().to_owned();
            let all = rules.iter().map(|rule| (text(&rule["name"]), text(&rule["query"])));
            if is_well { Ok(all.collect()) } else { Err(data.to_string()) }
        })
    }

    /// Checks that every metric in the alerts, and every query of the dashboard, has data here. `is_ours`
    /// chooses by the name of a metric. Of a query that asks others, too, its own metrics must have data.
    pub(crate) fn has_all(&self, is_ours: impl Fn(&str) -> bool) {
        let mut count = 0;
        for (name, query) in self.alerts() {
            for metric in metrics_in(&query).filter(|metric| is_ours(metric)) {
                self.has(&name, metric);
                count += 1;
            }
        }
        for (name, query) in dashboard() {
            let ours: Vec<&str> = metrics_in(&query).filter(|metric| is_ours(metric)).collect();
            let request = if ours.len() == metrics_in(&query).count() { vec![query.as_str()] } else { ours };
            for query in request {
                self.has(&name, query);
                count += 1;
            }
        }
        assert!(count > 3, "only {count} queries were found");
    }

    fn until<T>(&self, what: &str, check: impl Fn() -> Result<T, String>) -> T {
        let began = Instant::now();
        loop {
            match check() {
                Ok(found) => return found,
                Err(seen) => assert!(began.elapsed() < TIMEOUT, "{what}: {seen}"),
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}

/// The names of Synod's metrics in a query.
pub(crate) fn metrics_in(query: &str) -> impl Iterator<Item = &str> {
    let words = query.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.filter(|word| word.starts_with("synod_"))
}

/// Title and query of everything that the dashboard shows, for all logs and a short time.
pub(crate) fn dashboard() -> Vec<(String, String)> {
    let text = fs::read_to_string(root().join("charts/synod/files/dashboard.json")).unwrap();
    let dashboard: Value = serde_json::from_str(&text).unwrap();
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    // A row that is closed has its panels inside.
    let panels = list(&dashboard["panels"])
        .into_iter()
        .flat_map(|panel| [list(&panel["panels"]), vec![panel]].concat());
    let known = |text: &str| {
        let all = text.replace("$namespace", ".*").replace("$paxoscluster", ".*");
        all.replace("$__rate_interval", "5s")
    };
    let queries = panels.flat_map(|panel| {
        let title = panel["title"].to_string();
        list(&panel["targets"]).into_iter().map(move |target| (title.clone(), target["expr"].clone()))
    });
    queries.map(|(title, query)| (title, known(query.as_str().unwrap()))).collect()
}

/// A text as a part of a URL.
fn escaped(text: &str) -> String {
    text.bytes().fold(String::new(), |mut all, byte| {
        if byte.is_ascii_alphanumeric() {
            all.push(char::from(byte));
        } else {
            write!(all, "%{byte:02X}").unwrap();
        }
        all
    })
}

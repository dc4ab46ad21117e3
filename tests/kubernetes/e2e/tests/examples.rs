//! Runs an example of each language in pods: no write is lost when the leader's pod is deleted.

use serde_json::{Value, json};
use synod_cluster::{Result, run};
use synod_e2e::Test;

/// A key-value store in pods: how a value is written and read through one of them.
struct Store<'a> {
    test: &'a Test,
    name: &'a str,
    set: &'a dyn Fn(&str, &str, &str) -> Result<String>,
    get: &'a dyn Fn(&str, &str) -> Result<String>,
}

impl Store<'_> {
    /// Writes through the leader's pod, deletes it, writes through another one, and reads both in every pod.
    fn assert_survives_leader_deletion(&self) {
        let pods = [0, 1, 2].map(|number| format!("{}-{number}", self.name));
        let leader = self.test.leader(self.name);
        let other = pods.iter().find(|pod| **pod != leader).unwrap();
        for pod in [&leader, other] {
            self.first_response(pod, "before");
        }
        (self.set)(&leader, "before", "written").unwrap();
        let uids = self.test.pod_uids(&[&leader]);
        self.test.kubectl(&["delete", "pod", &leader, "--wait=false"]);
        (self.set)(other, "meanwhile", "written-too").unwrap();
        self.test.wait_replaced(&[&leader], &uids);
        for pod in &pods {
            assert_eq!(self.first_response(pod, "before"), "written", "in {pod}");
            assert_eq!((self.get)(pod, "meanwhile").unwrap(), "written-too", "in {pod}");
        }
    }

    /// Waits until the program in a pod has started, and returns what it reads.
    fn first_response(&self, pod: &str, key: &str) -> String {
        self.test.wait(&format!("the store in {pod}"), 120, || (self.get)(pod, key).ok())
    }
}

/// Makes a request to a pod's port 8080 through the API server: a PUT if there is a body, otherwise a GET.
fn request(test: &Test, pod: &str, path: &str, body: Option<&str>) -> Result<String> {
    let url = format!("/api/v1/namespaces/{}/pods/{pod}:8080/proxy/{path}", test.namespace);
    match body {
        Some(body) => {
            let mut put = test.cluster.kubectl();
            run::output_with_input(put.args(["replace", "--raw", &url, "-f", "-"]), body.as_bytes())
        }
        None => test.try_kubectl(&["get", "--raw", &url]),
    }
}

/// For a store that has its keys and values in the request's path.
fn assert_http_store_survives_leader_deletion(language: &str) {
    let test = Test::new(&format!("recipe-{language}"));
    test.install_operator();
    let name = format!("kv-{language}");
    test.apply_example(&name);
    let store = Store {
        test: &test,
        name: &name,
        set: &|pod, key, value| request(&test, pod, &format!("{key}/{value}"), Some("")),
        get: &|pod, key| request(&test, pod, key, None),
    };
    store.assert_survives_leader_deletion();
}

#[test]
#[ignore = "suite: e2e"]
fn go_survives_a_deleted_leader() {
    assert_http_store_survives_leader_deletion("go");
}

#[test]
#[ignore = "suite: e2e"]
fn rust_survives_a_deleted_leader() {
    assert_http_store_survives_leader_deletion("rust");
}

/// Runs a statement on the table `kv` of examples/sqlite, and returns the first column. An empty key is none.
pub(crate) fn execute_sql(test: &Test, pod: &str, sql: &str, key: &str) -> Result<String> {
    // From within the pod, because kubectl sends a body without its length.
    let post = "import json, sys, urllib.request as http; \
                headers = {'Idempotency-Key': sys.argv[2]} if sys.argv[2] else {}; \
                request = http.Request('http://127.0.0.1:8080', sys.argv[1].encode(), headers); \
                print(*(row[0] for row in json.load(http.urlopen(request))['rows'][1]))";
    let body = format!(r#"[["CREATE TABLE IF NOT EXISTS kv (key, value)"], ["{sql}"]]"#);
    let output = test.try_kubectl(&["exec", pod, "-c", "sqlite", "--", "python", "-c", post, &body, key])?;
    Ok(output.trim().to_owned())
}

#[test]
#[ignore = "suite: e2e"]
fn sqlite_survives_a_rollout_without_a_restore() {
    let test = Test::new("sqlite-rollout");
    test.install_operator();
    test.apply_example("sqlite");
    let pods = ["sqlite-0", "sqlite-1", "sqlite-2"];
    let wait_ready = |pod| test.kubectl(&["wait", "--for=condition=Ready", "pod", pod, "--timeout=3m"]);
    let has_restored = |pod| test.kubectl(&["logs", pod, "-c", "sqlite"]).contains("restored a checkpoint");
    // Only its first execution returns 1.
    let insert_once = |pod| execute_sql(&test, pod, "INSERT INTO kv VALUES (0, 0) RETURNING rowid", "once");
    for pod in pods {
        wait_ready(pod);
        assert_eq!(insert_once(pod).unwrap(), "1", "in {pod}");
        assert!(has_restored(pod), "the empty volume of {pod} needs a checkpoint");
    }

    let uids = test.pod_uids(&pods);
    let release = json!({"spec": {"template": {"metadata": {"annotations": {"release": "2"}}}}});
    test.patch("paxos", "sqlite", &release);
    test.wait_replaced(&pods, &uids);
    for pod in pods {
        wait_ready(pod);
        assert_eq!(insert_once(pod).unwrap(), "1", "the retry in {pod}");
        assert_eq!(execute_sql(&test, pod, "SELECT count(*) FROM kv", "").unwrap(), "1", "in {pod}");
        assert!(!has_restored(pod), "{pod} did not continue from its volume");
    }
}

#[test]
#[ignore = "suite: e2e"]
fn python_survives_a_deleted_leader() {
    let test = Test::new("recipe-python");
    test.install_operator();
    test.apply_example("sqlite");
    let execute = |pod: &str, sql: String| execute_sql(&test, pod, &sql, "");
    let store = Store {
        test: &test,
        name: "sqlite",
        set: &|pod, key, value| execute(pod, format!("INSERT INTO kv VALUES ('{key}', '{value}')")),
        get: &|pod, key| execute(pod, format!("SELECT value FROM kv WHERE key = '{key}'")),
    };
    store.assert_survives_leader_deletion();
}

#[test]
#[ignore = "suite: e2e"]
fn typescript_survives_a_deleted_leader() {
    let test = Test::new("recipe-typescript");
    test.install_operator();
    test.apply_example("kv-typescript");
    let store = Store {
        test: &test,
        name: "kv-typescript",
        set: &|pod, key, value| request(&test, pod, &format!("values?key={key}"), Some(value)),
        get: &|pod, key| {
            let response: Value =
                serde_json::from_str(&request(&test, pod, &format!("values?key={key}"), None)?).unwrap();
            Ok(response["value"].as_str().unwrap_or_default().to_owned())
        },
    };
    store.assert_survives_leader_deletion();
}

/// Applies an example whose workload uses the log from its own pods, and waits for them.
fn deploy_beside_log(test: &Test, name: &str, workload: &str) {
    test.install_operator();
    let manifest = synod_e2e::root().join(format!("target/e2e/recipes/{name}.yaml"));
    std::fs::write(&manifest, test.example_manifest(name)).unwrap();
    test.kubectl(&["apply", "-f", manifest.to_str().unwrap()]);
    test.wait_log(name, 3);
    // The plugin takes the proxy's image from the log's ConfigMap.
    test.kubectl(&["wait", "--for=condition=AccessReady", &format!("paxos/{name}"), "--timeout=5m"]);
    test.apply(&test.plugin(&["inject", "-f", manifest.to_str().unwrap()]));
    test.kubectl(&["rollout", "status", workload, "--timeout=5m"]);
}

#[test]
#[ignore = "suite: e2e"]
fn order_service_survives_a_deleted_leader() {
    let test = Test::new("recipe-orders");
    deploy_beside_log(&test, "orders", "deployment/orders-app");
    let url = |path: &str| {
        format!("/api/v1/namespaces/{}/services/orders-app:80/proxy/customers/{path}", test.namespace)
    };
    // Each request is idempotent, and the Service may not have its endpoints yet.
    let put = |path: &str| {
        let arguments = ["replace", "--raw", &url(path), "-f", "/dev/null"];
        test.wait(path, 120, || test.try_kubectl(&arguments).ok());
    };
    let wait_for_states = |expected: &[&str]| {
        test.wait("the read model", 120, || {
            let orders: Vec<Value> =
                serde_json::from_str(&test.try_kubectl(&["get", "--raw", &url("ann/orders")]).ok()?).ok()?;
            orders
                .iter()
                .filter_map(|order| order["state"].as_str())
                .eq(expected.iter().copied())
                .then_some(())
        });
    };
    put("ann/orders/1?item=kettle");
    test.kubectl(&["delete", "pod", &test.leader("orders"), "--wait=false"]);
    put("ann/orders/1/payment");
    put("ann/orders/2?item=teapot");
    wait_for_states(&["paid", "placed"]);
    test.kubectl(&["delete", "--raw", &url("ann")]);
    wait_for_states(&[]);
}

#[test]
#[ignore = "suite: e2e"]
fn workers_of_a_deployment_survive_a_deleted_leader() {
    let test = Test::new("recipe-jobs");
    deploy_beside_log(&test, "jobs", "deployment/jobs-app");
    let in_member = |pod: &str, args: &[&str]| test.exec(pod, "synod", &[&["synod"], args].concat());
    let submit = |pod: &str, count: usize| {
        in_member(pod, &[vec!["append", "--type", "submitted"], vec!["text"; count]].concat());
    };

    let leader = test.leader("jobs");
    let other = if leader == "jobs-0" { "jobs-1" } else { "jobs-0" };
    submit(other, 500);
    test.kubectl(&["delete", "pod", &leader, "--wait=false"]);
    test.kubectl(&["rollout", "restart", "deployment/jobs-app"]);
    submit(other, 500);
    test.wait("every job is acknowledged", 180, || {
        let list: Value = serde_json::from_str(&in_member(other, &["queue", "list", "-o", "json"])).unwrap();
        (list["queues"][0]["acknowledged"] == 1_000).then_some(())
    });
    assert_eq!(in_member(other, &["read", "--type", "compressed", "-o", "json"]).lines().count(), 1_000);
}

#[test]
#[ignore = "suite: e2e"]
fn celery_tasks_survive_a_deleted_leader_and_new_workers() {
    let test = Test::new("recipe-reminders");
    let workers = "deployment/reminders-app";
    deploy_beside_log(&test, "reminders", workers);
    // Each of the 50 tasks publishes a second one, which is due 20 seconds later.
    let welcome_users = || {
        let program = "from reminders import welcome\nfor user in range(50): welcome.delay(user, 20)";
        test.exec(&remaining_pod(&test, "app=reminders-app"), "reminders", &["python", "-c", program]);
    };

    let leader = test.leader("reminders");
    let other = if leader == "reminders-0" { "reminders-1" } else { "reminders-0" };
    welcome_users();
    test.kubectl(&["delete", "pod", &leader, "--wait=false"]);
    test.kubectl(&["rollout", "restart", workers]);
    test.kubectl(&["rollout", "status", workers, "--timeout=5m"]);
    welcome_users();
    let queue = test.wait("every task is acknowledged", 300, || {
        let list = test.exec(other, "synod", &["synod", "queue", "list", "-o", "json"]);
        let list: Value = serde_json::from_str(&list).unwrap();
        let queue = list["queues"].as_array()?.iter().find(|queue| queue["name"] == "celery/celery/0")?;
        // A task whose worker was stopped may run again, and then publishes another reminder.
        (queue["acknowledged"].as_u64()? >= 200 && queue["backlog"] == 0).then(|| queue.clone())
    });
    assert_eq!(queue["dead_letters"], 0, "{queue}");
    // This fails if an old pod disappears meanwhile.
    let logs = ["logs", "--selector=app=reminders-app", "-c", "reminders", "--tail=-1"];
    let output = test.wait("the workers' output", 60, || test.try_kubectl(&logs).ok());
    for user in 0..50 {
        let reminder = format!("reminded {user}");
        assert!(output.lines().any(|line| line.ends_with(&reminder)), "no {reminder:?} in {output}");
    }
}

/// A pod that is not being deleted. The old pods of a Deployment may still be stopping after its rollout.
fn remaining_pod(test: &Test, selector: &str) -> String {
    let list = test.kubectl(&["get", "pods", "--selector", selector, "-o", "json"]);
    let list: Value = serde_json::from_str(&list).unwrap();
    let pods = list["items"].as_array().unwrap();
    let pod = pods.iter().find(|pod| pod["metadata"]["deletionTimestamp"].is_null()).unwrap();
    pod["metadata"]["name"].as_str().unwrap().to_owned()
}

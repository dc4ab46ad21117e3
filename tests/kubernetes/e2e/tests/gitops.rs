//! Mistakes in a manifest, and old manifests (docs: operate/gitops.md).

use std::process::Command;

use serde_json::{Value, json};
use synod_cluster::run::{output, output_with_input};
use synod_e2e::s3::{S3Server, secrets};
use synod_e2e::synod::{condition, log_manifest};
use synod_e2e::{Test, root};

use super::backup::{append_and_flush, apply_small_log, assert_fails, destroy, run, small_log};

/// A Lua expression for a JSON value.
fn to_lua(value: &Value) -> String {
    let table = |fields: Vec<String>| format!("{{{}}}", fields.join(","));
    match value {
        Value::Null => "nil".to_owned(),
        Value::Array(items) => table(items.iter().map(to_lua).collect()),
        Value::Object(fields) => {
            table(fields.iter().map(|(key, field)| format!("[{key:?}]={}", to_lua(field))).collect())
        }
        scalar => scalar.to_string(),
    }
}

/// Runs the health check as Argo CD does: in Lua 5.1, without the standard libraries.
fn health(object: &Value) -> String {
    let lua = output(&mut Command::new(root().join("tests/tools/lua"))).unwrap();
    let check = "assert(loadfile('manifests/argocd/health.lua'))";
    let program =
        format!("io.write(setfenv({check}, {{ipairs = ipairs, obj = {}}})().status)", to_lua(object));
    output_with_input(Command::new(lua.trim()).current_dir(root()).arg("-"), program.as_bytes()).unwrap()
}

/// Waits for the health `Healthy`.
fn wait_healthy(test: &Test, name: &str) {
    test.wait(&format!("{name} to be healthy"), 240, || {
        (health(&test.get("paxos", name)) == "Healthy").then_some(())
    });
}

/// Returns the plan for a manifest, which must end with this exit code.
fn plan(test: &Test, manifest: &str, flags: &str, code: u8) -> Value {
    let command =
        format!("printf '%s\\n' --- '{manifest}' | kubectl synod plan -f - -n {} {flags}", test.namespace);
    let (has_code, text) = test.shell(&format!("{command} && code=0 || code=$?; [ $code = {code} ]"));
    println!("$ kubectl synod plan -f - {flags}\n{text}");
    assert!(has_code);
    serde_json::from_str::<Value>(&test.shell(&format!("{command} -o json")).1).unwrap()[0].take()
}

/// The JSON output of a command in a member.
fn query(test: &Test, pod: &str, command: &str) -> Value {
    let words: Vec<&str> = ["synod"].into_iter().chain(command.split(' ')).chain(["-o", "json"]).collect();
    serde_json::from_str(&test.exec(pod, "synod", &words)).unwrap()
}

#[test]
#[ignore = "suite: e2e"]
fn typo_in_the_retention_waits_and_can_be_reverted() {
    let test = Test::new("typo");
    test.install_operator();
    let manifest =
        |age: &str| log_manifest("log", 1, &format!(", retention: {{maxAge: {age}, gracePeriod: 24h}}"));
    test.apply(&manifest("7d"));
    assert_eq!(health(&test.get("paxos", "log")), "Progressing");
    wait_healthy(&test, "log");
    test.append("log-0", &["one", "two"]);
    let larger = plan(&test, &manifest("7d").replace("replicas: 1", "replicas: 3, image: other"), "", 0);
    assert_eq!((&larger["restarts"], &larger["voters"]), (&json!(1), &json!([1, 3])));
    let typo = plan(&test, &manifest("5ms"), "", 4);
    assert_eq!(typo["expiringEntries"], 2);

    test.apply(&manifest("5ms"));
    assert_eq!(health(&test.wait_condition("ChangesPending", "GracePeriod", "from 7d to 5ms")), "Degraded");
    assert_eq!(query(&test, "log-0", "admin retention get")["maxAge"], "7d");
    test.apply(&manifest("7d"));
    wait_healthy(&test, "log");

    // The confirmation from the plan can be in the same commit as the change.
    let annotations = json!({ "synod.dev/confirm": typo["pending"][0]["confirmation"] });
    test.patch("paxos", "log", &json!({ "metadata": { "annotations": annotations } }));
    test.apply(&manifest("5ms"));
    wait_healthy(&test, "log");
    assert_eq!(query(&test, "log-0", "admin retention get")["maxAge"], "5ms");
}

#[test]
#[ignore = "suite: e2e"]
fn renamed_queue_continues_where_the_former_one_is() {
    let test = Test::new("rename");
    test.install_operator();
    let manifest =
        |fields: &str| log_manifest("log", 1, &format!(", queues: [{{types: [charge], {fields}}}]"));
    test.apply(&manifest("name: charge"));
    wait_healthy(&test, "log");
    test.append("log-0", &["--type=charge", "one", "two"]);
    // The worker ends with its pod.
    let worker = "synod queue work charge -- synod --version";
    test.shell(&format!("kubectl -n {} exec log-0 -- {worker} > /dev/null 2>&1 &", test.namespace));
    test.wait("two finished jobs", 120, || {
        (query(&test, "log-0", "queue get charge")["queue"]["acknowledged"] == 2).then_some(())
    });

    assert_eq!(plan(&test, &manifest("name: v2"), "", 4)["newQueues"]["v2"]["runs"], 2);
    test.apply(&manifest("name: v2"));
    assert_eq!(
        health(&test.wait_condition("JobsReady", "ChangeBlocked", "start: {queue: charge}")),
        "Degraded"
    );
    let renamed = manifest(r#"name: v2, orderBy: "customer:", start: {queue: charge}"#);
    assert_eq!(plan(&test, &renamed, "", 0)["newQueues"]["v2"], json!({ "runs": 0, "skips": 2 }));
    test.apply(&renamed);
    wait_healthy(&test, "log");
    test.append("log-0", &["--type=charge", "three"]);
    assert_eq!(query(&test, "log-0", "queue get v2")["queue"]["backlog"], 1);

    test.apply(&manifest("name: charge"));
    test.wait_condition("JobsReady", "ChangeBlocked", "renamed to v2");
    assert_eq!(query(&test, "log-0", "queue get charge")["queue"]["acknowledged"], 2);
}

#[test]
#[ignore = "suite: e2e"]
fn switchover_keeps_the_retention_of_the_source_and_the_positions_of_clients() {
    let (test, _s3) = &small_log("stale");
    let mut standby: Value =
        serde_json::from_str(&test.plugin(&["admin", "restore", "log", "--to=next", "--standby", "-o=json"]))
            .unwrap();
    standby["spec"]["retention"] = json!({ "maxEntries": 1 });
    standby["spec"]["schedules"] = json!([{ "name": "retired", "cron": "@daily", "entry": {} }]);
    test.apply(&standby.to_string());
    test.append("log-0", &["two", "three"]);
    wait_healthy(test, "next");
    assert_eq!(plan(test, &standby.to_string(), "--inherit-from log", 4)["expiringEntries"], 2);

    assert!(run(test, "admin switchover log --to next").contains("spec.retention of"));
    test.wait_log("next", 1);
    let next = test.get("paxos", "next");
    assert_eq!(condition(&next, "ChangesPending").unwrap()["reason"], "ChangeBlocked");
    assert_eq!(query(test, "next-0", "admin retention get")["maxEntries"], Value::Null);
    assert!(!query(test, "next-0", "schedule list").to_string().contains("retired"));
    let source = test.wait_condition("Ready", "Demoted", "switched over");
    assert_eq!([health(&source), health(&next)], ["Suspended", "Degraded"]);

    let former_log = source["status"]["clusterId"].as_str().unwrap();
    assert_eq!(test.append("next-0", &["--log-id", former_log, "four"]), [4]);
}

#[test]
#[ignore = "suite: e2e"]
fn source_with_an_unencrypted_archive_is_demoted_when_it_returns() {
    let (test, s3) = (&Test::new("plain"), S3Server::start("plain"));
    test.install_operator();
    test.apply(&secrets());
    let mut backup = s3.backup();
    backup.as_object_mut().unwrap().remove("encryption");
    let manifest = log_manifest("log", 1, &format!(", backup: {backup}"));
    test.apply(&manifest);
    wait_healthy(test, "log");
    run(test, "admin restore log --to next --standby --apply");
    test.hibernate();
    wait_healthy(test, "log");
    plan(test, &manifest, "", 0);
    plan(test, &log_manifest("log", 1, &format!(", backup: {backup}, retention: {{maxAge: 5s}}")), "", 4);
    let moved = r#"{"spec": {"backup": {"url": "s3://backups/new"}}}"#;
    let rejection = test.try_kubectl(&["patch", "paxos", "log", "--type=merge", "-p", moved]).unwrap_err();
    assert!(rejection.to_string().contains("while the cluster is hibernated"), "{rejection}");
    run(test, "admin promote next --force");
    test.apply(&manifest);
    assert_eq!(health(&test.wait_condition("Stalled", "Demoted", "by force")), "Degraded");
}

#[test]
#[ignore = "suite: e2e"]
fn restore_from_a_former_url_asks_first() {
    let (test, s3) = &small_log("moved");
    test.patch("paxos", "log", &json!({ "spec": { "backup": { "url": "s3://backups/new" } } }));
    test.wait_condition("BackupReady", "AsDesired", "backups/new");
    append_and_flush(test, "two");
    destroy(test, "log");
    apply_small_log(test, s3, "{ifEmpty: Create}");
    let blocked = test.wait_condition("Stalled", "RestoreBlocked", "moved to s3://backups/new");
    assert_fails(test, "admin promote log --force", "moved to");

    let annotations = json!({ "synod.dev/confirm-restore": blocked["status"]["restore"]["confirmation"] });
    test.patch("paxos", "log", &json!({ "metadata": { "annotations": annotations } }));
    test.wait_condition("Ready", "SourceRunning", "");
}

/// Waits until the log has the queues and schedules of the newest spec.
fn wait_jobs_ready(test: &Test) {
    test.wait_log("log", 1);
    test.wait_condition("JobsReady", "AsDesired", "as declared");
}

fn append_jobs(test: &Test, kind: &str, count: usize) {
    test.append("log-0", &[vec!["--type", kind], vec!["job"; count]].concat());
}

fn backlog(test: &Test, queue: &str) -> Value {
    query(test, "log-0", &format!("queue get {queue}"))["queue"]["backlog"].take()
}

#[test]
#[ignore = "suite: e2e"]
fn added_job_type_loses_no_job_whether_or_not_it_waits() {
    let test = Test::new("widen");
    test.install_operator();
    let manifest = |notify: &str, audit: &str, more: &str| {
        let queues = format!("[{{name: notify, types: [{notify}]}}, {{name: audit, types: [{audit}]}}]");
        log_manifest("log", 1, &format!(", queues: {queues}{more}"))
    };
    let confirm = |plan: &Value| {
        let id =
            plan["pending"].as_array().unwrap().iter().find_map(|change| change["confirmation"].as_str());
        test.patch("paxos", "log", &json!({ "metadata": { "annotations": { "synod.dev/confirm": id } } }));
        wait_jobs_ready(&test);
    };
    test.apply(&manifest("mail", "login, push", ""));
    wait_jobs_ready(&test);
    append_jobs(&test, "login", 1);

    // One commit adds a type and replaces the pods.
    let restart = ", sidecar: {maxSubscriptions: 500}";
    let release = manifest("mail, sms", "login, push", restart);
    assert_eq!(plan(&test, &release, "", 0)["restarts"], 1);
    test.apply(&release);
    wait_jobs_ready(&test);
    append_jobs(&test, "sms", 20);
    assert_eq!(backlog(&test, "notify"), 20);

    // Another queue has the type, so the change waits, and then starts where it was declared.
    let shared = manifest("mail, sms, login", "login, push", restart);
    let planned = plan(&test, &shared, "", 4);
    test.apply(&shared);
    test.wait_condition("ChangesPending", "ChangeBlocked", "audit runs them too");
    append_jobs(&test, "login", 20);
    assert_eq!(backlog(&test, "notify"), 20);
    confirm(&planned);
    assert_eq!([backlog(&test, "notify"), backlog(&test, "audit")], [40, 21]);

    // Each job of a type that moves is in one of the two queues.
    let moved = manifest("mail, sms, login, push", "login", restart);
    let planned = plan(&test, &moved, "", 4);
    test.apply(&moved);
    test.wait_condition("ChangesPending", "ChangeBlocked", "takes over jobs from audit");
    append_jobs(&test, "push", 5);
    confirm(&planned);
    append_jobs(&test, "push", 3);
    assert_eq!([backlog(&test, "notify"), backlog(&test, "audit")], [43, 26]);

    // While the cluster is paused, only the time of the edit says where the type starts.
    let last =
        |paused| manifest("mail, sms, login, push", "login, logout", &format!("{restart}, paused: {paused}"));
    append_jobs(&test, "logout", 1);
    test.apply(&last(true));
    test.wait("the time of the edit to pass", 120, || {
        let jobs = test.get("paxos", "log")["status"]["jobs"].take();
        let since = jobs["deferredSince"].as_str()?;
        assert!(jobs["observedEdit"].is_string(), "{jobs}");
        (since < test.shell("date -u +%FT%TZ").1.trim()).then_some(())
    });
    append_jobs(&test, "logout", 4);
    test.apply(&last(false));
    wait_jobs_ready(&test);
    assert_eq!(backlog(&test, "audit"), 30);
    assert!(!query(&test, "log-0", "queue list").to_string().contains("synod.pending"));
}

#[test]
#[ignore = "suite: e2e"]
fn reverted_schedule_stops_at_once() {
    let test = Test::new("revert");
    test.install_operator();
    let manifest = |schedules: &str| {
        let jobs = format!("queues: [{{name: charges, types: [charge]}}], schedules: [{schedules}]");
        log_manifest("log", 1, &format!(", retention: {{gracePeriod: 7d}}, {jobs}"))
    };
    let billing =
        |cron: &str| manifest(&format!(r#"{{name: billing, cron: "{cron}", entry: {{type: charge}}}}"#));
    test.apply(&billing("* * * * * *"));
    wait_jobs_ready(&test);
    test.wait("a tick", 60, || (backlog(&test, "charges") != 0).then_some(()));
    for (next, former) in [(billing("@yearly"), "* * * * * *"), (manifest(""), "billing")] {
        let schedules = || query(&test, "log-0", "schedule list").to_string();
        assert!(schedules().contains(former));
        plan(&test, &next, "", 0);
        test.apply(&next);
        wait_jobs_ready(&test);
        assert!(!schedules().contains(former));
    }
}

//! The alerts, the dashboard and the list of metrics that users get, against a live member and a real
//! Prometheus. operator/tests/monitoring.rs does the same for the operator's metrics.

mod live;

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use crate::common::{free_address, id, stderr};
use crate::remote::{SecuredCluster, entry, grant, with_token};
use live::{Prometheus, dashboard, document, get, metrics_in, program, root};
use synod_client::AppendOptions;

/// Largest number of alerts: more are not read.
const MAX_ALERTS: usize = 27;
const ALERT_TESTS: [&str; 2] =
    ["tests/process/monitoring/alerts.yaml", "tests/process/monitoring/slow_alerts.yaml"];

/// Each alert is quiet and fires as alerts.yaml says.
#[test]
#[ignore = "suite: process"]
fn alerts_fire_when_they_should() {
    let rules = ALERT_TESTS.map(|file| root().join(file));
    let tested = Command::new(program("promtool")).args(["test", "rules"]).args(rules).output().unwrap();
    let reported = String::from_utf8_lossy(&tested.stdout) + String::from_utf8_lossy(&tested.stderr);
    assert!(tested.status.success(), "{reported}");
}

/// Prometheus exits if it rejects its configuration, as Debian's does, which has no Kubernetes discovery.
/// `tests/kubernetes/e2e/tests/monitoring.rs` checks what the configuration discovers.
#[test]
#[ignore = "suite: interop"]
fn prometheus_loads_the_scrape_config_of_the_manual() {
    let page = fs::read_to_string(root().join("docs/operate/monitor.md")).unwrap();
    let (_, rest) = page.split_once("```yaml scrape.yaml\n").unwrap();
    let (scrape, _) = rest.split_once("```").unwrap();
    let (dir, address) = (tempfile::tempdir().unwrap(), free_address());
    // The third job lets the test ask Prometheus about itself.
    let own_job =
        format!("  - {{job_name: own, scrape_interval: 1s, static_configs: [{{targets: ['{address}']}}]}}");
    let prometheus = Prometheus::with_config(dir.path(), address, &format!("{scrape}{own_job}\n"));
    let what = "the configuration is loaded, which needs conda-forge's Prometheus, and so micromamba";
    prometheus.has(what, "prometheus_config_last_reload_successful == 1");
}

/// Each alert has tests, and a page that says what to do.
#[test]
fn every_alert_has_a_test_and_a_runbook() {
    let names = |file: &str, key: &str| -> BTreeSet<String> {
        let text = fs::read_to_string(root().join(file)).unwrap();
        let lines = text.lines().filter_map(|line| line.trim().strip_prefix(key));
        lines.map(|name| name.trim().to_owned()).collect()
    };
    let alerts = names("charts/synod/files/alerts.yaml", "- alert:");
    assert!(!alerts.is_empty() && alerts.len() <= MAX_ALERTS, "{alerts:?}");
    assert_eq!(alerts, ALERT_TESTS.iter().flat_map(|file| names(file, "alertname:")).collect());
    let pages = fs::read_dir(root().join("docs/operate/runbooks")).unwrap();
    let pages = pages.map(|page| page.unwrap().file_name().into_string().unwrap());
    assert_eq!(alerts, pages.map(|page| page.trim_end_matches(".md").to_owned()).collect());
}

/// The dashboard leads from a panel to the page of each alert.
#[test]
fn the_dashboard_leads_to_every_runbook() {
    let dashboard = fs::read_to_string(root().join("charts/synod/files/dashboard.json")).unwrap();
    let lost =
        fs::read_dir(root().join("docs/operate/runbooks")).unwrap().map(|page| page.unwrap().file_name());
    let lost = lost.filter(|page| !dashboard.contains(&format!("${{runbooks}}/{}", page.to_string_lossy())));
    assert_eq!(lost.collect::<Vec<_>>(), Vec::<std::ffi::OsString>::new());
}

/// The metrics that the guide calls worth a look are on the dashboard.
#[test]
fn the_dashboard_shows_what_the_guide_names() {
    let guide = fs::read_to_string(root().join("docs/operate/monitor.md")).unwrap();
    let (_, normal) = guide.split_once("## What is normal").unwrap();
    let first_cells: String = normal.lines().filter_map(|line| line.split('|').nth(1)).collect();
    let named: BTreeSet<&str> = metrics_in(&first_cells).collect();
    let queries: String = dashboard().into_iter().map(|(_, query)| query + " ").collect();
    let printed: BTreeSet<&str> = metrics_in(&queries).collect();
    let is_printed =
        |name: &str| ["", "_bucket", "_sum"].iter().any(|end| printed.contains(&*format!("{name}{end}")));
    let hidden: Vec<&&str> = named.iter().filter(|name| !is_printed(name)).collect();
    assert!(named.len() > 30 && hidden.is_empty(), "{hidden:?} of {}", named.len());
}

/// A member with everything that has metrics: certificates, requests that succeed and fail, a consumer, a remote client,
/// a state machine, and a peer that follows it.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_member_exports_what_the_page_the_alerts_and_the_dashboard_name() {
    let dir = tempfile::tempdir().unwrap();
    let mut billing = grant("billing", &["append", "read"]);
    billing["quota"] = serde_json::json!({"retentionHoldSeconds": 600});
    let secured = SecuredCluster::start(2, &[billing]).await;
    if secured.cluster.leader().await != 0 {
        let first = id(secured.cluster.members[0].status().await.member);
        let transfer = secured.cluster.members[1].admin(&["transfer-leader", "--to", &first]);
        assert!(transfer.status.success(), "{}", stderr(&transfer));
    }
    secured.log().append(with_token(&secured.token("billing"), entry("remote"))).await.unwrap();
    let start = Some(synod_proto::v1::subscribe_request::Start::From(1));
    let subscribe = synod_proto::v1::SubscribeRequest { start, ..Default::default() };
    let _subscription =
        secured.log().subscribe(with_token(&secured.token("billing"), subscribe)).await.unwrap();
    secured.denial_reason("invalid").await;
    let member = &secured.cluster.members[0];
    let client = member.client();
    client.consumers().register("billing").await.unwrap();
    client.queue("mail").create(synod_client::Query::tags(["mail"])).await.unwrap();
    let _replica = crate::machine_commands::start_bank(member, "bank", "v1").await.unwrap();
    let address = free_address();
    let prometheus = Prometheus::start(dir.path(), address, member.health);
    let appending = tokio::spawn(async move {
        let never = AppendOptions {
            condition: Some(synod_client::Condition::last_index_is(0)),
            ..AppendOptions::default()
        };
        loop {
            client.append("entry").await.unwrap();
            client.append_with(vec!["never".into()], never.clone()).await.unwrap_err();
        }
    });
    prometheus.has_all(|metric| !metric.starts_with("synod_operator_"));
    appending.abort();
    document("member", &get(member.health, "/metrics").unwrap());
}

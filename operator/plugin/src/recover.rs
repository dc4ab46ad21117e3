//! `kubectl synod admin recover`: writes a PaxosRecovery, first to get its report, then to approve it, and prints its progress.

pub(super) mod fork;
mod text;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use clap::Args;
use serde_json::{Value, json};

use super::tables::Response;
use super::{Cluster, ClusterArgs, PluginError, poll_for, print_progress};

/// The resource.
const RESOURCE: &str = "paxosrecoveries.synod.dev";
/// Time for which the command watches a recovery, which copies the whole log. The operator continues after it.
const WATCH_TIMEOUT: Duration = Duration::from_secs(600);
/// Time after which the command explains why there is no report yet.
const HINT_AFTER: Duration = Duration::from_secs(15);
/// Why the operator may not have responded.
const NO_REPORT_HINT: &str = "the operator is reading the surviving disks, which takes minutes for a large log; or it does not \
                          run: kubectl get pods -A -l app.kubernetes.io/name=synod-operator";

#[derive(Debug, Args)]
pub(super) struct Recover {
    #[command(flatten)]
    args: ClusterArgs,

    /// Approve the report with this digest
    #[arg(long, value_name = "DIGEST")]
    approve: Option<String>,

    /// Ids of the permanently destroyed members, as the report lists them
    #[arg(long, value_name = "MEMBER", value_delimiter = ',', requires = "approve")]
    destroyed: Vec<String>,
}

impl Recover {
    /// Runs the command.
    pub(super) fn run(&self) -> Result<String, PluginError> {
        let cluster = &self.args.cluster;
        let object = cluster.object()?;
        let Some(log) = object["status"]["clusterId"].as_str() else {
            return rejection_error(format!("{} has no log yet: there is nothing to recover", cluster.name));
        };
        match &self.approve {
            Some(digest) => self.approve(log, digest),
            None => self.report(log, &object["status"]["recovery"]),
        }
    }

    /// Asks for a report, or watches the recovery that was approved already.
    fn report(&self, log: &str, order: &Value) -> Result<String, PluginError> {
        let cluster = &self.args.cluster;
        // The same request has the same name, and a log that is recovered again has another id.
        let name = format!("{}-{}", cluster.name, log.split('-').next().unwrap_or(log));
        if order.is_object() {
            // Any PaxosRecovery continues it, and the original one may have been deleted.
            cluster.request(&name, log, &order["survivors"])?;
            return self.watch(&name);
        }
        let responses = cluster.query_all(&cluster.pods()?, "status");
        let survivors = survivors(&cluster.name, log, &responses).or_else(rejection_error)?;
        let survivors = json!(survivors);
        let known = cluster.fetch_recovery(&name)?;
        // If the survivors differ from the approved ones, a new report is needed.
        if is_approved(&known) && known["spec"]["survivors"] == survivors {
            return self.watch(&name);
        }
        // Delete an old object, whose status could be mistaken for the new report. One without a status stays: the operator
        // may still be reading the survivors' disks for it.
        if known["status"].is_object() || known["spec"]["survivors"] != survivors {
            cluster.kubectl.run(&["delete", RESOURCE, &name, "--ignore-not-found"])?;
        }
        cluster.request(&name, log, &survivors)?;
        let (mut status, mut last_message, started) = (Value::Null, String::new(), Instant::now());
        let result = poll_for(WATCH_TIMEOUT, || {
            status = cluster.kubectl.json(&["get", RESOURCE, &name])?["status"].take();
            if status.is_null() && started.elapsed() >= HINT_AFTER {
                print_progress(&mut last_message, &json!({ "message": NO_REPORT_HINT }));
            }
            let is_over = matches!(status["phase"].as_str(), Some(phase) if phase != "Waiting");
            if !is_over {
                print_progress(&mut last_message, &status);
            }
            Ok(is_over.then_some(()))
        })?;
        let message = status["message"].as_str().unwrap_or_default();
        match (result, status["phase"].as_str()) {
            (None, None) => rejection_error(format!(
                "there is no report after {} s: {NO_REPORT_HINT}. To keep waiting: {}",
                WATCH_TIMEOUT.as_secs(),
                cluster.command("admin recover")
            )),
            (None, _) => rejection_error(format!("there is no report yet: {message}")),
            (_, Some("Rejected" | "Aborted")) => rejection_error(message.to_owned()),
            (_, Some("Reported")) => {
                Ok(self.args.output.render(|| text::report(cluster, &status["report"], &responses), &status))
            }
            _ => self.watch(&name),
        }
    }

    /// Approves a report, and watches the recovery.
    fn approve(&self, log: &str, digest: &str) -> Result<String, PluginError> {
        let cluster = &self.args.cluster;
        let all = cluster.kubectl.json(&["get", RESOURCE])?;
        let destroyed: BTreeSet<&str> = self.destroyed.iter().map(String::as_str).collect();
        let found = approved(&all, cluster, log, digest, &destroyed).or_else(rejection_error)?;
        if found["status"]["phase"] == "Recovered" {
            let text = || {
                text::completion_message(cluster, &found["status"])
                    + &text::already_completed_message(cluster)
            };
            return Ok(self.args.output.render(text, &found["status"]));
        }
        let name = found["metadata"]["name"].as_str().unwrap_or_default();
        let patch = json!({ "spec": { "approve": digest, "acknowledgedLoss": destroyed } }).to_string();
        cluster.kubectl.run(&["patch", RESOURCE, name, "--type=merge", "-p", &patch])?;
        self.watch(name)
    }

    /// Prints the progress of a recovery until it ends.
    fn watch(&self, name: &str) -> Result<String, PluginError> {
        let cluster = &self.args.cluster;
        eprintln!("The operator is recovering {}, and continues if you stop this command.", cluster.name);
        let mut last_message = String::new();
        let ended = poll_for(WATCH_TIMEOUT, || {
            let Ok(mut object) = cluster.kubectl.json(&["get", RESOURCE, name]) else {
                // The API server may be unavailable for a while; keep polling.
                return Ok(None);
            };
            let (is_current, is_over) = (is_spec_observed(&object), is_finished(&object));
            let status = object["status"].take();
            if !is_over && is_current {
                print_progress(&mut last_message, &status);
            }
            Ok(is_over.then_some(status))
        })?;
        let again = cluster.command("admin recover");
        match ended {
            Some(status) if status["phase"] == "Recovered" => {
                Ok(self.args.output.render(|| text::completion_message(cluster, &status), &status))
            }
            Some(status) => {
                let why = status["message"].as_str().unwrap_or_default();
                rejection_error(format!("nothing was recovered: {why}\nStart again with: {again}"))
            }
            None => rejection_error(format!(
                "the recovery continues, but takes longer than usual. Watch it again with: {again}"
            )),
        }
    }
}

/// Whether the operator has seen the newest spec of a PaxosRecovery.
fn is_spec_observed(recovery: &Value) -> bool {
    recovery["status"]["observedGeneration"] == recovery["metadata"]["generation"]
}

/// Whether the operator has finished with the current spec of a PaxosRecovery.
fn is_finished(recovery: &Value) -> bool {
    match recovery["status"]["phase"].as_str() {
        Some("Recovered" | "Aborted") => true,
        // An approval that was accepted is being executed.
        Some("Rejected" | "Reported") => is_spec_observed(recovery),
        _ => false,
    }
}

/// Whether a PaxosRecovery has an approval that the operator carries out, or has not seen yet.
fn is_approved(recovery: &Value) -> bool {
    recovery["spec"]["approve"].is_string() && !is_finished(recovery)
}

impl Cluster {
    /// The PaxosRecovery of this name; null if there is none.
    fn fetch_recovery(&self, name: &str) -> Result<Value, PluginError> {
        match self.kubectl.json(&["get", RESOURCE, name]) {
            Err(PluginError::Kubectl(why)) if why.contains("(NotFound)") => Ok(Value::Null),
            other => other,
        }
    }

    /// Writes the PaxosRecovery.
    fn request(&self, name: &str, log: &str, survivors: &Value) -> Result<(), PluginError> {
        self.kubectl.apply(&json!({
            "apiVersion": "synod.dev/v1alpha1", "kind": "PaxosRecovery", "metadata": { "name": name },
            "spec": { "clusterRef": { "name": self.name }, "clusterId": log, "survivors": survivors },
        }))
    }
}

fn rejection_error<T>(why: String) -> Result<T, PluginError> {
    Err(PluginError::Rejected(why))
}

/// Ids of the members that have a disk of this log; else why nothing can be recovered from them.
fn survivors(name: &str, log: &str, responses: &[Response]) -> Result<Vec<String>, String> {
    let members = responses.iter().filter_map(|(pod, response)| Some((pod, response.as_ref().ok()?)));
    let ours: Vec<_> = members.filter(|(_, member)| member["cluster_id"] == log).collect();
    if let Some((pod, _)) = ours.iter().find(|(_, member)| member["role"] == "leader") {
        return Err(format!("{pod} leads {name}: it has a quorum, and nothing has to be recovered"));
    }
    let usable = ours
        .iter()
        .filter(|(_, m)| m["state"] == "active" || m["state"] == "recovering" || fork::is_restored_copy(m));
    let ids: Vec<String> =
        usable.filter_map(|(_, member)| member["member"].as_str().map(str::to_owned)).collect();
    if !ids.is_empty() {
        return Ok(ids);
    }
    let unreachable =
        responses.iter().filter_map(|(pod, response)| Some(format!("{pod}: {}", response.as_ref().err()?)));
    let unreachable: Vec<String> = unreachable.collect();
    Err(match (responses.is_empty(), unreachable.is_empty()) {
        (true, _) => {
            format!(
                "{name} has no pods, and their volumes may be intact: start them, with spec.replicas if it is 0"
            )
        }
        (_, false) => format!(
            "no member with a disk of this log is reachable. First bring a pod back ({})",
            unreachable.join("; ")
        ),
        (_, true) => format!(
            "no pod of {name} has a usable disk of this log. If no volume can come back, restore a backup: \
             docs/operate/recover.md, \"Restore a backup\""
        ),
    })
}

/// The PaxosRecovery whose report has this digest; else why it cannot be approved like this.
fn approved<'a>(
    all: &'a Value,
    cluster: &Cluster,
    log: &str,
    digest: &str,
    destroyed: &BTreeSet<&str>,
) -> Result<&'a Value, String> {
    let items = all["items"].as_array().into_iter().flatten();
    let ours: Vec<&Value> = items.filter(|r| r["spec"]["clusterRef"]["name"] == *cluster.name).collect();
    let begin = cluster.command("admin recover");
    let Some(found) = ours.iter().find(|r| r["status"]["report"]["digest"] == digest) else {
        let waiting = ours.iter().find(|r| r["status"]["phase"] == "Reported");
        return Err(match waiting.and_then(|r| r["status"]["report"]["digest"].as_str()) {
            Some(other) => format!(
                "no report has the digest {digest}; the newest one has {other}. Nothing is changed. Read the report \
                 again: {begin}"
            ),
            None => {
                format!("there is no report {digest} to approve. Nothing is changed. Get one with: {begin}")
            }
        });
    };
    // The object outlives the recovery, and the new log has another id.
    if found["spec"]["clusterId"] != log && found["status"]["newClusterId"] != log {
        return Err(format!(
            "the report {digest} is of an earlier log of {}, which has been recovered since. Nothing is changed. If the \
             current log has lost its quorum, get a new report with: {begin}",
            cluster.name
        ));
    }
    let list = found["status"]["report"]["mustBeDestroyed"].as_array().into_iter().flatten();
    let needed: BTreeSet<&str> = list.filter_map(Value::as_str).collect();
    if needed != *destroyed {
        let needed = needed.into_iter().collect::<Vec<_>>().join(",");
        return Err(format!(
            "--destroyed must name exactly the members that the report names. Nothing is changed. If their volumes are \
             permanently destroyed, use: --destroyed {needed}"
        ));
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Kubectl;

    const LOG: &str = "6f1c0b4e-0000-4000-8000-000000000000";

    fn cluster() -> Cluster {
        Cluster { name: "shop".into(), kubectl: Kubectl::default() }
    }

    fn member(log: &str, state: &str, role: &str) -> Result<Value, PluginError> {
        Ok(json!({ "cluster_id": log, "member": "a1", "state": state, "role": role }))
    }

    #[test]
    fn only_usable_disks_of_this_log_survive() {
        let gone = || Err(PluginError::Kubectl("its node is down".into()));
        let of = |responses: Vec<Result<Value, PluginError>>| {
            let pods = (0..).map(|ordinal| format!("shop-{ordinal}"));
            survivors("shop", LOG, &pods.zip(responses).collect::<Vec<_>>())
        };
        let left = member(LOG, "active", "candidate");
        assert_eq!(of(vec![left, member("another", "active", "none"), gone()]), Ok(vec!["a1".to_owned()]));
        for (responses, why) in [
            (vec![], "has no pods"),
            (vec![member(LOG, "active", "leader"), gone()], "shop-0 leads"),
            (vec![member("another", "active", "leader"), gone()], "shop-1: its node is down"),
            (vec![member(LOG, "quarantined", "none")], "a backup"),
        ] {
            let result = of(responses).unwrap_err();
            assert!(result.contains(why), "{result}");
        }
    }

    /// An approved recovery is only watched: requesting a new report would withdraw the approval.
    #[test]
    fn approval_is_pending_until_the_operator_responds() {
        let recovery = |approve: Value, phase: &str, seen: u64| {
            json!({
                "metadata": { "generation": 2 }, "spec": { "approve": approve },
                "status": { "phase": phase, "observedGeneration": seen },
            })
        };
        let approved = |phase, seen| is_approved(&recovery("d1".into(), phase, seen));
        assert!(approved("Reported", 1) && approved("Recovering", 2) && approved("Rejected", 1));
        assert!(!approved("Reported", 2) && !approved("Aborted", 1) && !approved("Recovered", 2));
        assert!(!is_approved(&recovery(Value::Null, "Reported", 1)) && !is_approved(&Value::Null));
    }

    #[test]
    fn approval_must_match_the_report() {
        let recovery = |of: &str| {
            json!({
                "metadata": { "name": "mine" }, "spec": { "clusterRef": { "name": of }, "clusterId": LOG },
                "status": { "phase": "Reported", "report": { "digest": "d1", "mustBeDestroyed": ["a2", "a3"] } },
            })
        };
        let all = json!({ "items": [recovery("shop")] });
        let approve = |all: &Value, digest: &str, destroyed: &[&str]| {
            approved(all, &cluster(), LOG, digest, &destroyed.iter().copied().collect()).cloned()
        };
        let earlier = approved(&all, &cluster(), "another", "d1", &["a2", "a3"].into()).unwrap_err();
        assert!(earlier.contains("earlier log") && earlier.contains("Nothing is changed"), "{earlier}");
        assert_eq!(
            approve(&all, "d1", &["a3", "a2"]).map(|found| found["metadata"]["name"].clone()),
            Ok("mine".into())
        );
        for (digest, destroyed, why) in [
            ("d2", &["a2", "a3"][..], "the newest one has d1"),
            ("d1", &["a2"], "use: --destroyed a2,a3"),
            ("d1", &["a1", "a2", "a3"], "exactly"),
            ("d1", &[], "exactly"),
        ] {
            let result = approve(&all, digest, destroyed).unwrap_err();
            assert!(result.contains(why) && result.contains("Nothing is changed"), "{result}");
        }
        let others = approve(&json!({ "items": [recovery("other")] }), "d1", &["a2", "a3"]).unwrap_err();
        assert!(others.ends_with("kubectl synod admin recover shop"), "{others}");
    }
}

//! `kubectl synod recover`: writes a PaxosRecovery, first to get its report, then to approve it, and says how it goes.

pub(super) mod fork;
mod text;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use clap::Args;
use serde_json::{Value, json};

use super::tables::Answer;
use super::{Asked, Cluster, PluginError, awaited_for};

/// The resource.
const RESOURCE: &str = "paxosrecoveries.synod.dev";
/// Time that the command watches a recovery, which copies the whole log. The operator goes on without it.
const WATCHED: Duration = Duration::from_secs(600);
/// Time after which a person wants to know why there is no answer yet.
const SOON: Duration = Duration::from_secs(15);
/// Why the operator may not have answered.
const UNANSWERED: &str = "the operator reads the disks that are left, which takes minutes for a large log; or it does not \
                          run: kubectl get pods -A -l app.kubernetes.io/name=synod-operator";

#[derive(Debug, Args)]
pub(super) struct Recover {
    #[command(flatten)]
    asked: Asked,

    /// Carry out the report with this digest
    #[arg(long, value_name = "DIGEST")]
    approve: Option<String>,

    /// Ids of the members that are destroyed for good, as the report names them
    #[arg(long, value_name = "MEMBER", value_delimiter = ',', requires = "approve")]
    destroyed: Vec<String>,
}

impl Recover {
    /// Runs the command.
    pub(super) fn run(&self) -> Result<String, PluginError> {
        let cluster = &self.asked.cluster;
        let object = cluster.object()?;
        let Some(log) = object["status"]["clusterId"].as_str() else {
            return rejected(format!("{} has no log yet: there is nothing to recover", cluster.name));
        };
        match &self.approve {
            Some(digest) => self.approve(log, digest),
            None => self.report(log, &object["status"]["recovery"]),
        }
    }

    /// Asks for a report, or watches the recovery that was approved already.
    fn report(&self, log: &str, order: &Value) -> Result<String, PluginError> {
        let cluster = &self.asked.cluster;
        // The same request has the same name, and a log that is recovered again has another id.
        let name = format!("{}-{}", cluster.name, log.split('-').next().unwrap_or(log));
        if order.is_object() {
            // Whichever PaxosRecovery there is carries it on, and the first one may have been deleted.
            cluster.request(&name, log, &order["survivors"])?;
            return self.watch(&name);
        }
        let answers = cluster.ask_all(&cluster.pods()?, "status");
        let survivors = survivors(&cluster.name, log, &answers).or_else(rejected)?;
        let survivors = json!(survivors);
        let known = cluster.known(&name)?;
        // With other survivors than the approved ones it cannot go on, and needs another report.
        if is_approved(&known) && known["spec"]["survivors"] == survivors {
            return self.watch(&name);
        }
        // A new object has no older status, which could be taken for the answer. One without any status stays: the
        // operator may still be reading the survivors' disks for it.
        if known["status"].is_object() || known["spec"]["survivors"] != survivors {
            cluster.kubectl.run(&["delete", RESOURCE, &name, "--ignore-not-found"])?;
        }
        cluster.request(&name, log, &survivors)?;
        let (mut status, mut said, began) = (Value::Null, String::new(), Instant::now());
        let told = awaited_for(WATCHED, || {
            status = cluster.kubectl.json(&["get", RESOURCE, &name])?["status"].take();
            if status.is_null() && began.elapsed() >= SOON {
                progress(&mut said, &json!({ "message": UNANSWERED }));
            }
            let is_over = matches!(status["phase"].as_str(), Some(phase) if phase != "Waiting");
            if !is_over {
                progress(&mut said, &status);
            }
            Ok(is_over.then_some(()))
        })?;
        let message = status["message"].as_str().unwrap_or_default();
        match (told, status["phase"].as_str()) {
            (None, None) => rejected(format!(
                "there is no report after {} s: {UNANSWERED}. To go on waiting: {}",
                WATCHED.as_secs(),
                cluster.command("recover")
            )),
            (None, _) => rejected(format!("there is no report yet: {message}")),
            (_, Some("Refused" | "GivenUp")) => rejected(message.to_owned()),
            (_, Some("Reported")) => {
                Ok(self.asked.output.of(|| text::report(cluster, &status["report"], &answers), &status))
            }
            _ => self.watch(&name),
        }
    }

    /// Approves a report, and watches how it is carried out.
    fn approve(&self, log: &str, digest: &str) -> Result<String, PluginError> {
        let cluster = &self.asked.cluster;
        let all = cluster.kubectl.json(&["get", RESOURCE])?;
        let destroyed: BTreeSet<&str> = self.destroyed.iter().map(String::as_str).collect();
        let found = approved(&all, cluster, log, digest, &destroyed).or_else(rejected)?;
        if found["status"]["phase"] == "Recovered" {
            let text = || text::done(cluster, &found["status"]) + &text::done_before(cluster);
            return Ok(self.asked.output.of(text, &found["status"]));
        }
        let name = found["metadata"]["name"].as_str().unwrap_or_default();
        let patch = json!({ "spec": { "approve": digest, "acknowledgedLoss": destroyed } }).to_string();
        cluster.kubectl.run(&["patch", RESOURCE, name, "--type=merge", "-p", &patch])?;
        self.watch(name)
    }

    /// Says how a recovery goes until it is done.
    fn watch(&self, name: &str) -> Result<String, PluginError> {
        let cluster = &self.asked.cluster;
        eprintln!("The operator recovers {}, also if you stop this command.", cluster.name);
        let mut said = String::new();
        let ended = awaited_for(WATCHED, || {
            let Ok(mut object) = cluster.kubectl.json(&["get", RESOURCE, name]) else {
                // The API server may be away for a while. What it said before is still true.
                return Ok(None);
            };
            let (is_current, is_over) = (is_current(&object), is_over(&object));
            let status = object["status"].take();
            if !is_over && is_current {
                progress(&mut said, &status);
            }
            Ok(is_over.then_some(status))
        })?;
        let again = cluster.command("recover");
        match ended {
            Some(status) if status["phase"] == "Recovered" => {
                Ok(self.asked.output.of(|| text::done(cluster, &status), &status))
            }
            Some(status) => {
                let why = status["message"].as_str().unwrap_or_default();
                rejected(format!("nothing was recovered: {why}\nBegin again with: {again}"))
            }
            None => {
                rejected(format!("it goes on, and takes longer than usual. Watch it again with: {again}"))
            }
        }
    }
}

/// Whether the operator has seen the newest spec of a PaxosRecovery.
fn is_current(recovery: &Value) -> bool {
    recovery["status"]["observedGeneration"] == recovery["metadata"]["generation"]
}

/// Whether the operator does nothing more for a PaxosRecovery as it is now.
fn is_over(recovery: &Value) -> bool {
    match recovery["status"]["phase"].as_str() {
        Some("Recovered" | "GivenUp") => true,
        // An approval that was accepted is being carried out.
        Some("Refused" | "Reported") => is_current(recovery),
        _ => false,
    }
}

/// Whether a PaxosRecovery has an approval that the operator carries out, or has not seen yet.
fn is_approved(recovery: &Value) -> bool {
    recovery["spec"]["approve"].is_string() && !is_over(recovery)
}

impl Cluster {
    /// The PaxosRecovery of this name; null if there is none.
    fn known(&self, name: &str) -> Result<Value, PluginError> {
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

fn rejected<T>(why: String) -> Result<T, PluginError> {
    Err(PluginError::Refused(why))
}

/// Prints what a recovery waits for, once for each message.
fn progress(said: &mut String, status: &Value) {
    if let Some(message) = status["message"].as_str().filter(|message| *message != said) {
        message.clone_into(said);
        eprintln!("... {message}");
    }
}

/// Ids of the members that have a disk of this log; else why nothing can be recovered from them.
fn survivors(name: &str, log: &str, answers: &[Answer]) -> Result<Vec<String>, String> {
    let members = answers.iter().filter_map(|(pod, answer)| Some((pod, answer.as_ref().ok()?)));
    let ours: Vec<_> = members.filter(|(_, member)| member["cluster_id"] == log).collect();
    if let Some((pod, _)) = ours.iter().find(|(_, member)| member["role"] == "leader") {
        return Err(format!("{pod} leads {name}: its quorum is there, and nothing has to be recovered"));
    }
    let usable =
        ours.iter().filter(|(_, m)| m["state"] == "active" || m["state"] == "recovering" || fork::is_copy(m));
    let ids: Vec<String> =
        usable.filter_map(|(_, member)| member["member"].as_str().map(str::to_owned)).collect();
    if !ids.is_empty() {
        return Ok(ids);
    }
    let silent =
        answers.iter().filter_map(|(pod, answer)| Some(format!("{pod}: {}", answer.as_ref().err()?)));
    let silent: Vec<String> = silent.collect();
    Err(match (answers.is_empty(), silent.is_empty()) {
        (true, _) => {
            format!(
                "{name} has no pods, and their volumes may be whole: start them, with spec.replicas if it is 0"
            )
        }
        (_, false) => format!(
            "no member with a disk of this log answers. First bring a pod back ({})",
            silent.join("; ")
        ),
        (_, true) => format!(
            "no pod of {name} has a usable disk of this log. If no volume can come back, a backup is left: \
             docs/guides/recover.md, \"Restore a backup\""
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
    let begin = cluster.command("recover");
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
    // It stays after the recovery, and the log that followed has another id.
    if found["spec"]["clusterId"] != log && found["status"]["newClusterId"] != log {
        return Err(format!(
            "the report {digest} is of an earlier log of {}, which has been recovered since. Nothing is changed. If the \
             log of today has lost its quorum, get a new report with: {begin}",
            cluster.name
        ));
    }
    let list = found["status"]["report"]["mustBeDestroyed"].as_array().into_iter().flatten();
    let needed: BTreeSet<&str> = list.filter_map(Value::as_str).collect();
    if needed != *destroyed {
        let needed = needed.into_iter().collect::<Vec<_>>().join(",");
        return Err(format!(
            "--destroyed must name exactly the members that the report names. Nothing is changed. If their volumes are \
             destroyed for good, it is: --destroyed {needed}"
        ));
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plugin::Kubectl;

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
        let of = |answers: Vec<Result<Value, PluginError>>| {
            let pods = (0..).map(|ordinal| format!("shop-{ordinal}"));
            survivors("shop", LOG, &pods.zip(answers).collect::<Vec<_>>())
        };
        let left = member(LOG, "active", "candidate");
        assert_eq!(of(vec![left, member("another", "active", "none"), gone()]), Ok(vec!["a1".to_owned()]));
        for (answers, why) in [
            (vec![], "has no pods"),
            (vec![member(LOG, "active", "leader"), gone()], "shop-0 leads"),
            (vec![member("another", "active", "leader"), gone()], "shop-1: its node is down"),
            (vec![member(LOG, "fenced", "none")], "a backup"),
        ] {
            let told = of(answers).unwrap_err();
            assert!(told.contains(why), "{told}");
        }
    }

    /// A report that was approved is watched: to ask for a new one would take the approval back.
    #[test]
    fn an_approval_stays_until_it_is_answered() {
        let recovery = |approve: Value, phase: &str, seen: u64| {
            json!({
                "metadata": { "generation": 2 }, "spec": { "approve": approve },
                "status": { "phase": phase, "observedGeneration": seen },
            })
        };
        let approved = |phase, seen| is_approved(&recovery("d1".into(), phase, seen));
        assert!(approved("Reported", 1) && approved("Recovering", 2) && approved("Refused", 1));
        assert!(!approved("Reported", 2) && !approved("GivenUp", 1) && !approved("Recovered", 2));
        assert!(!is_approved(&recovery(Value::Null, "Reported", 1)) && !is_approved(&Value::Null));
    }

    #[test]
    fn only_what_was_read_can_be_approved() {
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
            ("d1", &["a2"], "it is: --destroyed a2,a3"),
            ("d1", &["a1", "a2", "a3"], "exactly"),
            ("d1", &[], "exactly"),
        ] {
            let told = approve(&all, digest, destroyed).unwrap_err();
            assert!(told.contains(why) && told.contains("Nothing is changed"), "{told}");
        }
        let others = approve(&json!({ "items": [recovery("other")] }), "d1", &["a2", "a3"]).unwrap_err();
        assert!(others.ends_with("kubectl synod recover shop"), "{others}");
    }
}

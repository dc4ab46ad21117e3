//! `kubectl synod admin recover`: writes a PaxosRecovery, first to get its report, then to approve it, and prints its progress.

pub(super) mod fork;
mod text;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use clap::Args;
use kube::ResourceExt;
use serde_json::json;
use synod_operator::crd::{
    ClusterRef, PaxosClusterStatus, PaxosRecovery, PaxosRecoverySpec, PaxosRecoveryStatus, Phase,
};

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
        let Some(log) = &object.status.cluster_id else {
            return rejection_error(format!("{} has no log yet: there is nothing to recover", cluster.name));
        };
        match &self.approve {
            Some(digest) => self.approve(log, digest),
            None => self.report(log, &object.status),
        }
    }

    /// Asks for a report, or watches the recovery that was approved already.
    fn report(&self, log: &str, observed: &PaxosClusterStatus) -> Result<String, PluginError> {
        let cluster = &self.args.cluster;
        // The same request has the same name, and a log that is recovered again has another id.
        let name = format!("{}-{}", cluster.name, log.split('-').next().unwrap_or(log));
        if let Some(order) = &observed.recovery {
            // Any PaxosRecovery continues it, and the original one may have been deleted.
            cluster.request(&name, log, &order.survivors)?;
            return self.watch(&name);
        }
        let responses = cluster.query_all(&cluster.pods()?, "status");
        let mut survivors = survivors(&cluster.name, log, &responses).or_else(rejection_error)?;
        let remote = remote_survivors(observed);
        survivors.extend_from_slice(&remote);
        let known: Option<PaxosRecovery> = cluster.kubectl.find(RESOURCE, &name)?;
        // If the survivors differ from the approved ones, a new report is needed.
        if known.as_ref().is_some_and(|known| is_approved(known) && known.spec.survivors == survivors) {
            return self.watch(&name);
        }
        // Delete an old object, whose status could be mistaken for the new report. One without a status stays: the operator
        // may still be reading the survivors' disks for it.
        if known.is_some_and(|known| known.status.is_some() || known.spec.survivors != survivors) {
            cluster.kubectl.run(&["delete", RESOURCE, &name, "--ignore-not-found"])?;
        }
        cluster.request(&name, log, &survivors)?;
        let (mut status, mut last_message, started) =
            (PaxosRecoveryStatus::default(), String::new(), Instant::now());
        let mut is_outdated = false;
        let result = poll_for(WATCH_TIMEOUT, || {
            // The status may not have shown the loss of another site yet, or its return.
            is_outdated = observed.sites.is_some() && remote_survivors(&cluster.object()?.status) != remote;
            status = status_of(&cluster.kubectl.json(&["get", RESOURCE, &name])?);
            if status.phase.is_none() && started.elapsed() >= HINT_AFTER {
                print_progress(&mut last_message, NO_REPORT_HINT);
            }
            let is_over = status.phase.is_some_and(|phase| phase != Phase::Waiting);
            if !is_over {
                print_progress(&mut last_message, &status.message);
            }
            Ok((is_over || is_outdated).then_some(()))
        })?;
        if is_outdated {
            return self.run();
        }
        let message = &status.message;
        match (result, status.phase) {
            (None, None) => rejection_error(format!(
                "there is no report after {} s: {NO_REPORT_HINT}. To keep waiting: {}",
                WATCH_TIMEOUT.as_secs(),
                cluster.command("admin recover")
            )),
            (None, _) => rejection_error(format!("there is no report yet: {message}")),
            (_, Some(Phase::Rejected | Phase::Aborted)) => rejection_error(message.to_owned()),
            (_, Some(Phase::Reported)) => {
                let report = status.report.clone().unwrap_or_default();
                Ok(self.args.output.render(|| text::report(cluster, &report, &responses), &json!(status)))
            }
            _ => self.watch(&name),
        }
    }

    /// Approves a report, and watches the recovery.
    fn approve(&self, log: &str, digest: &str) -> Result<String, PluginError> {
        let cluster = &self.args.cluster;
        let all = cluster.kubectl.list(&[RESOURCE])?;
        let destroyed: BTreeSet<&str> = self.destroyed.iter().map(String::as_str).collect();
        let found = approved(&all, cluster, log, digest, &destroyed).or_else(rejection_error)?;
        let status = status_of(found);
        if status.phase == Some(Phase::Recovered) {
            let text =
                || text::completion_message(cluster, &status) + &text::already_completed_message(cluster);
            return Ok(self.args.output.render(text, &json!(status)));
        }
        let name = &found.name_any();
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
            let Ok(object) = cluster.kubectl.json(&["get", RESOURCE, name]) else {
                // The API server may be unavailable for a while; keep polling.
                return Ok(None);
            };
            let (is_current, is_over) = (is_spec_observed(&object), is_finished(&object));
            let status = status_of(&object);
            if !is_over && is_current {
                print_progress(&mut last_message, &status.message);
            }
            Ok(is_over.then_some(status))
        })?;
        let again = cluster.command("admin recover");
        match ended {
            Some(status) if status.phase == Some(Phase::Recovered) => {
                Ok(self.args.output.render(|| text::completion_message(cluster, &status), &json!(status)))
            }
            Some(status) => {
                let why = status.message;
                rejection_error(format!("nothing was recovered: {why}\nStart again with: {again}"))
            }
            None => rejection_error(format!(
                "the recovery continues, but takes longer than usual. Watch it again with: {again}"
            )),
        }
    }
}

/// The status, with empty fields until the operator has written one.
fn status_of(recovery: &PaxosRecovery) -> PaxosRecoveryStatus {
    recovery.status.clone().unwrap_or_default()
}

/// Whether the operator has seen the newest spec of a PaxosRecovery.
fn is_spec_observed(recovery: &PaxosRecovery) -> bool {
    status_of(recovery).observed_generation == recovery.metadata.generation
}

/// Whether the operator has finished with the current spec of a PaxosRecovery.
fn is_finished(recovery: &PaxosRecovery) -> bool {
    match status_of(recovery).phase {
        Some(Phase::Recovered | Phase::Aborted) => true,
        // An approval that was accepted is being executed.
        Some(Phase::Rejected | Phase::Reported) => is_spec_observed(recovery),
        _ => false,
    }
}

/// Whether a PaxosRecovery has an approval that the operator carries out, or has not seen yet.
fn is_approved(recovery: &PaxosRecovery) -> bool {
    recovery.spec.approve.is_some() && !is_finished(recovery)
}

impl Cluster {
    /// Writes the PaxosRecovery.
    fn request(&self, name: &str, log: &str, survivors: &[String]) -> Result<(), PluginError> {
        self.kubectl.apply(&self.recovery(name, log, survivors))
    }

    fn recovery(&self, name: &str, log: &str, survivors: &[String]) -> PaxosRecovery {
        let spec = PaxosRecoverySpec {
            cluster_ref: ClusterRef { name: self.name.clone() },
            cluster_id: log.to_owned(),
            survivors: survivors.to_vec(),
            ..PaxosRecoverySpec::default()
        };
        PaxosRecovery::new(name, spec)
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

/// Ids of the members at other sites that the operator reaches. This command has no access to their pods.
fn remote_survivors(status: &PaxosClusterStatus) -> Vec<String> {
    let reached = status.remote_members.iter().filter(|member| member.incarnation.is_some());
    reached.filter_map(|member| member.member_id.clone()).collect()
}

/// The PaxosRecovery whose report has this digest; else why it cannot be approved like this.
fn approved<'a>(
    all: &'a [PaxosRecovery],
    cluster: &Cluster,
    log: &str,
    digest: &str,
    destroyed: &BTreeSet<&str>,
) -> Result<&'a PaxosRecovery, String> {
    let ours = || all.iter().filter(|recovery| recovery.spec.cluster_ref.name == cluster.name);
    let begin = cluster.command("admin recover");
    let Some(found) = ours().find(|r| status_of(r).report.is_some_and(|report| report.digest == digest))
    else {
        let waiting = ours().map(status_of).find(|status| status.phase == Some(Phase::Reported));
        return Err(match waiting.and_then(|status| Some(status.report?.digest)) {
            Some(other) => format!(
                "no report has the digest {digest}; the newest one has {other}. Nothing is changed. Read the report \
                 again: {begin}"
            ),
            None => {
                format!("there is no report {digest} to approve. Nothing is changed. Get one with: {begin}")
            }
        });
    };
    let status = status_of(found);
    // The object outlives the recovery, and the new log has another id.
    if found.spec.cluster_id != log && status.new_cluster_id.as_deref() != Some(log) {
        return Err(format!(
            "the report {digest} is of an earlier log of {}, which has been recovered since. Nothing is changed. If the \
             current log has lost its quorum, get a new report with: {begin}",
            cluster.name
        ));
    }
    let list = status.report.unwrap_or_default().must_be_destroyed;
    let needed: BTreeSet<&str> = list.iter().map(String::as_str).collect();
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
    use serde_json::Value;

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

    #[test]
    fn reachable_members_of_other_sites_survive() {
        let member = |id, starts: Option<u32>| json!({ "pod": "west-0", "memberId": id, "incarnation": starts, "healthy": false });
        let status = json!({ "remoteMembers": [member("b1", Some(2)), member("b2", None)] });
        assert_eq!(remote_survivors(&serde_json::from_value(status).unwrap()), ["b1"]);
    }

    /// An approved recovery is only watched: requesting a new report would withdraw the approval.
    #[test]
    fn approval_is_pending_until_the_operator_responds() {
        let recovery = |approve: Option<&str>, phase: Phase, seen: i64| {
            let mut recovery = cluster().recovery("mine", LOG, &[]);
            (recovery.metadata.generation, recovery.spec.approve) = (Some(2), approve.map(str::to_owned));
            recovery.status =
                serde_json::from_value(json!({ "phase": phase, "observedGeneration": seen })).unwrap();
            recovery
        };
        let approved = |phase, seen| is_approved(&recovery(Some("d1"), phase, seen));
        assert!(
            approved(Phase::Reported, 1) && approved(Phase::Recovering, 2) && approved(Phase::Rejected, 1)
        );
        assert!(
            !approved(Phase::Reported, 2) && !approved(Phase::Aborted, 1) && !approved(Phase::Recovered, 2)
        );
        assert!(!is_approved(&recovery(None, Phase::Reported, 1)));
    }

    #[test]
    fn approval_must_match_the_report() {
        let recovery = |of: &str| {
            let must_be_destroyed = vec!["a2".into(), "a3".into()];
            let report = synod_operator::crd::RecoveryReport {
                digest: "d1".into(),
                must_be_destroyed,
                ..Default::default()
            };
            let status = PaxosRecoveryStatus {
                phase: Some(Phase::Reported),
                report: Some(report),
                ..Default::default()
            };
            PaxosRecovery {
                status: Some(status),
                ..Cluster { name: of.into(), ..cluster() }.recovery("mine", LOG, &[])
            }
        };
        let all = [recovery("shop")];
        let approve = |all: &[PaxosRecovery], digest: &str, destroyed: &[&str]| {
            approved(all, &cluster(), LOG, digest, &destroyed.iter().copied().collect()).cloned()
        };
        let earlier = approved(&all, &cluster(), "another", "d1", &["a2", "a3"].into()).unwrap_err();
        assert!(earlier.contains("earlier log") && earlier.contains("Nothing is changed"), "{earlier}");
        assert_eq!(approve(&all, "d1", &["a3", "a2"]).map(|found| found.name_any()), Ok("mine".into()));
        for (digest, destroyed, why) in [
            ("d2", &["a2", "a3"][..], "the newest one has d1"),
            ("d1", &["a2"], "use: --destroyed a2,a3"),
            ("d1", &["a1", "a2", "a3"], "exactly"),
            ("d1", &[], "exactly"),
        ] {
            let result = approve(&all, digest, destroyed).unwrap_err();
            assert!(result.contains(why) && result.contains("Nothing is changed"), "{result}");
        }
        let others = approve(&[recovery("other")], "d1", &["a2", "a3"]).unwrap_err();
        assert!(others.ends_with("kubectl synod admin recover shop"), "{others}");
    }
}

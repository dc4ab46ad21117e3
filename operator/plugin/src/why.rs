//! `kubectl synod why`: what a cluster waits for, since when, and how to fix it.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use serde::Serialize;
use serde_json::{Value, json};

use super::object::ClusterObject;
use super::tables::Response;
use super::{Cluster, ClusterArgs, PluginError, machines, tables};
use synod_operator::crd::{
    Condition, ConditionType, LeftoverReason, OperationType, PaxosClusterStatus, Reason,
};

/// The page that explains every reason. Its advice is what this command prints.
const TROUBLESHOOTING_PAGE: &str = include_str!("../../../docs/operate/troubleshooting.md");

/// The bad status of each condition and its effect, worst first.
const PROBLEMS: [(ConditionType, &str, &str); 10] = [
    (ConditionType::Available, "False", "It accepts no appends"),
    (ConditionType::Stalled, "True", "The operator needs your help"),
    (ConditionType::Ready, "False", "It is not as desired"),
    (ConditionType::ChangesPending, "True", "A change of its spec could do harm, and waits"),
    (ConditionType::Degraded, "True", "Its fault tolerance is reduced"),
    (ConditionType::SiteReady, "False", "It is out of step with the other sites"),
    (ConditionType::BackupReady, "False", "Its backup does not protect it"),
    (ConditionType::AccessReady, "False", "Remote access is not as specified"),
    (ConditionType::JobsReady, "False", "Its queues or schedules are not as specified"),
    (ConditionType::Contested, "True", "Two operators watch it"),
];

/// The reasons of a pod that does not come up, which a release can cause.
const POD_FAILURES: [Reason; 6] = [
    Reason::CrashLooping,
    Reason::ImagePullFailed,
    Reason::FailedCreate,
    Reason::Unschedulable,
    Reason::MountFailed,
    Reason::ProgressDeadlineExceeded,
];

/// Advice for a rollout that such a pod has stopped.
const RELEASE_HINT: &str = "the release stops here, and the other pods keep the previous one. If it has changed \
                            spec.template, apply the previous template again, or a corrected one";

/// Advice for a spec that no operator has reconciled.
const NO_OPERATOR_HINT: &str = "if that lasts: does one run, and does it watch this namespace? kubectl get pods -A -l \
                      app.kubernetes.io/name=synod-operator";

/// What is wrong with the cluster as a whole.
#[derive(Debug, Serialize)]
struct Problem {
    condition: &'static str,
    effect: &'static str,
    reason: String,
    message: String,
    since: Option<Time>,
    help: Option<String>,
}

/// Why a member is not ready, or does not respond.
#[derive(Debug, Serialize)]
struct MemberProblem {
    pod: String,
    reason: String,
}

/// All problems of a cluster.
#[derive(Debug)]
struct Findings {
    object: ClusterObject,
    problems: Vec<Problem>,
    members: Vec<MemberProblem>,
}

/// Runs the command.
pub(super) fn run(args: &ClusterArgs) -> Result<String, PluginError> {
    let found = fetch(&args.cluster)?;
    Ok(args.output.render(|| format_problems(&args.cluster.name, &found, Timestamp::now()), &to_json(&found)))
}

/// The output of `why` as text.
pub(super) fn explain(cluster: &Cluster) -> Result<String, PluginError> {
    Ok(format_problems(&cluster.name, &fetch(cluster)?, Timestamp::now()))
}

fn fetch(cluster: &Cluster) -> Result<Findings, PluginError> {
    Ok(find_problems(cluster.object()?, &cluster.query_all(&cluster.pods()?, "status")))
}

/// What `why` prints for a PaxosCluster at the time `now`, without the members' own responses.
pub fn explain_status(manifest: &Value, now: Timestamp) -> String {
    match ClusterObject::try_from(manifest.clone()) {
        Ok(object) => {
            let found = find_problems(object, &[]);
            format_problems(found.object.name(), &found, now)
        }
        Err(why) => why,
    }
}

fn to_json(Findings { object, problems, members }: &Findings) -> Value {
    let mut all =
        json!({ "ready": object.is(ConditionType::Ready), "troubles": problems, "members": members });
    for field in ["operation", "leftoverPVCs", "clusterId", "backup", "restore", "demotion", "stateMachines"]
    {
        all[field] = object.raw_status(field).clone();
    }
    all
}

fn find_problems(object: ClusterObject, responses: &[Response]) -> Findings {
    let mut problems = Vec::new();
    if !object.is_reconciled() {
        problems.push(Problem {
            condition: ConditionType::Ready.as_str(),
            effect: "No operator has reconciled the current spec",
            reason: "Unseen".into(),
            message: NO_OPERATOR_HINT.into(),
            since: None,
            help: None,
        });
    }
    for (kind, bad, effect) in PROBLEMS {
        let Some(condition) = object.condition(kind).filter(|condition| condition.status == bad) else {
            continue;
        };
        let Condition { reason, message, last_transition_time, .. } = root_cause(&object, condition).clone();
        if !problems.iter().any(|known| known.reason == reason && known.message == message) {
            let (since, help) = (Some(last_transition_time), advice(&object.status, &reason));
            problems.push(Problem { condition: kind.as_str(), effect, reason, message, since, help });
        }
    }
    let members = responses.iter().filter_map(|(pod, response)| {
        let reason = match response {
            Err(why) => why.to_string(),
            Ok(member) if member["ready"] == false => member["reason"].as_str()?.to_owned(),
            Ok(_) => return None,
        };
        Some(MemberProblem { pod: pod.clone(), reason })
    });
    Findings { object, problems, members: members.collect() }
}

/// `Ready`, if it says why a log without a quorum has none. The general advice for such a log would mislead.
fn root_cause<'a>(object: &'a ClusterObject, condition: &'a Condition) -> &'a Condition {
    let has = |condition: &Condition, reason: Reason| condition.reason == reason.as_str();
    let is_cause = |ready: &&Condition| match has(condition, Reason::NotBootstrapped) {
        true => ready.status == "False" || has(ready, Reason::Standby),
        false => {
            has(condition, Reason::QuorumLost)
                && POD_FAILURES
                    .iter()
                    .any(|reason| has(ready, *reason) && *reason != Reason::ProgressDeadlineExceeded)
        }
    };
    object.condition(ConditionType::Ready).filter(is_cause).unwrap_or(condition)
}

/// The advice for a reason. During a rollout, the release is the likely cause of a pod that fails.
fn advice(status: &PaxosClusterStatus, reason: &str) -> Option<String> {
    let general = advice_for(reason);
    let is_rolling = status.operation.as_ref().is_some_and(|operation| operation.kind == OperationType::Roll);
    let is_release = is_rolling && POD_FAILURES.iter().any(|known| known.as_str() == reason);
    match general {
        Some(general) if is_release => Some(format!("{RELEASE_HINT}. Otherwise: {general}")),
        general => general,
    }
}

/// The page's advice for a reason, without markup; `None` if it has none.
fn advice_for(reason: &str) -> Option<String> {
    let named = format!("`{reason}`");
    let rows = TROUBLESHOOTING_PAGE.lines().map(|line| line.split(" | ").collect::<Vec<_>>());
    let mut rows = rows.filter(|cells| cells.len() == 3 && cells[0].contains(&named));
    let advice = rows.next()?[2].trim_end_matches('|').trim();
    let mut text = String::new();
    let mut rest = advice;
    // A link is shown as its text.
    while let Some((before, link)) = rest.split_once('[') {
        let (name, after) = link.split_once("](")?;
        let (address, after) = after.split_once(')')?;
        let page = address.split('#').next().unwrap_or_default().trim_start_matches("../");
        let link = if name == page { name.to_owned() } else { format!("{name} ({page})") };
        text.push_str(before);
        text.push_str(&link);
        rest = after;
    }
    text.push_str(rest);
    Some(text).filter(|text| !text.is_empty())
}

fn format_problems(name: &str, Findings { object, problems, members }: &Findings, now: Timestamp) -> String {
    let status = &object.status;
    let mut text = String::new();
    let replicas = machines::explain(name, status);
    if problems.is_empty() && members.is_empty() && replicas.is_empty() {
        text.push_str(&format!("{name} is as desired, and waits for nothing.\n"));
    }
    for Problem { effect, reason, message, since, help, .. } in problems {
        let since = since.as_ref().map(|since| format_age(since, now)).unwrap_or_default();
        text.push_str(&format!("{effect}{since} ({reason}):\n  {message}\n"));
        text.extend(help.iter().map(|help| format!("  What helps: {help}\n")));
    }
    text.push_str(&replicas);
    text.push_str(&tables::succession_lines(status));
    let is_down = problems.iter().any(|problem| problem.condition == ConditionType::Available.as_str());
    if let Some(backup) = status.backup.as_ref().filter(|backup| is_down && !backup.ranges.is_empty()) {
        text.push_str(&format!(
            "Archive: {}, up to index {} when last reported\n",
            backup.url, backup.last_index
        ));
    }
    if let Some(operation) = &status.operation {
        let of = operation.member.as_ref().map(|pod| format!(" of {pod}")).unwrap_or_default();
        text.push_str(&format!(
            "In progress{}: {:?}{of}\n",
            format_age(&operation.started_at, now),
            operation.kind
        ));
        if !operation.waiting_for.is_empty() {
            text.push_str(&format!("  It waits for: {}\n", operation.waiting_for));
        }
    }
    text.extend(members.iter().map(|member| format!("{}: {}\n", member.pod, member.reason)));
    for pvc in &status.leftover_pvcs {
        let advice = match pvc.reason {
            LeftoverReason::Pending => "storage.whenScaled applies once its pod is gone".to_owned(),
            _ => format!("if its data is not needed, run `kubectl delete pvc {}`", pvc.name),
        };
        text.push_str(&format!("No member uses the PVC {} ({:?}): {advice}\n", pvc.name, pvc.reason));
    }
    text
}

/// Time since a timestamp, such as ` for 5 min`.
fn format_age(since: &Time, now: Timestamp) -> String {
    match now.duration_since(since.0).as_secs().max(0) {
        seconds @ ..120 => format!(" for {seconds} s"),
        seconds @ ..7_200 => format!(" for {} min", seconds / 60),
        seconds @ ..172_800 => format!(" for {} h", seconds / 3_600),
        seconds => format!(" for {} days", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::example;
    use strum::VariantArray;

    #[test]
    fn output_names_the_problem_its_age_and_the_fix() {
        let condition = |kind: &str, status: &str, reason: &str, message: &str| json!({ "type": kind, "status": status, "reason": reason, "message": message });
        let object = json!({ "status": { "conditions": [
            condition("Ready", "False", "QuorumLost", "1 of 3 voters are reachable"),
            condition("Available", "False", "QuorumLost", "1 of 3 voters are reachable"),
            condition("Stalled", "False", "NotStalled", "nothing blocks the operator"),
        ] } });
        let responses = vec![("shop-1".to_owned(), Err(PluginError::Kubectl("its node is down".into())))];
        let found = find_problems(example(object), &responses);
        assert_eq!(
            to_json(&found)["troubles"].as_array().unwrap().len(),
            1,
            "the same is not said twice: {found:?}"
        );
        let text = format_problems("shop", &found, "2026-12-01T10:05:00Z".parse().unwrap());
        assert!(text.starts_with("It accepts no appends for 5 min (QuorumLost):\n  1 of 3 voters"), "{text}");
        assert!(text.contains("What helps: bring their pods back") && !text.contains(']'), "{text}");
        assert!(text.ends_with("shop-1: its node is down\n"), "{text}");
    }

    #[test]
    fn the_likely_cause_comes_first() {
        let explain = |available: &str, ready: &str, operation: &str| {
            let conditions = json!([
                { "type": "Ready", "status": "False", "reason": ready, "message": "the cause" },
                { "type": "Available", "status": if available.is_empty() { "True" } else { "False" }, "reason": available },
            ]);
            let operation = json!({ "id": "1", "type": operation, "startedAt": "2026-12-01T10:00:00Z" });
            let status = json!({ "conditions": conditions, "operation": operation });
            explain_status(&example(json!({ "status": status })).manifest, Timestamp::UNIX_EPOCH)
        };
        let limited = explain("NotBootstrapped", "FailedCreate", "Bootstrap");
        assert!(
            limited.starts_with("It accepts no appends for 0 s (FailedCreate):\n  the cause")
                && !limited.contains("dns"),
            "{limited}"
        );
        let released = explain("", "CrashLooping", "Roll");
        assert!(released.contains("What helps: the release stops here"), "{released}");
    }

    #[test]
    fn healthy_cluster_waits_for_nothing() {
        let status = json!({ "conditions": [{ "type": "Ready", "status": "True", "reason": "AsDesired" }] });
        let found = find_problems(example(json!({ "status": status })), &[]);
        assert!(format_problems("shop", &found, Timestamp::UNIX_EPOCH).contains("waits for nothing"));
    }

    /// The status that an operator wrote for an earlier spec is not trusted.
    #[test]
    fn unreconciled_spec_is_reported() {
        let result = |status: Value| {
            let object = json!({ "metadata": { "generation": 2 }, "status": status });
            format_problems("shop", &find_problems(example(object), &[]), Timestamp::UNIX_EPOCH)
        };
        let ready = json!([{ "type": "Ready", "status": "True", "reason": "AsDesired" }]);
        for status in [Value::Null, json!({ "observedGeneration": 1, "conditions": ready })] {
            let text = result(status);
            assert!(
                text.starts_with("No operator has reconciled") && !text.contains("waits for nothing"),
                "{text}"
            );
        }
        assert!(
            result(json!({ "observedGeneration": 2, "conditions": ready })).contains("waits for nothing")
        );
    }

    /// Every reason that a condition can have is explained, so that this command can repeat it.
    #[test]
    fn every_reason_is_on_the_page() {
        for name in Reason::VARIANTS.iter().map(|reason| reason.as_str()) {
            assert!(
                TROUBLESHOOTING_PAGE.contains(&format!("`{name}`")),
                "docs/operate/troubleshooting.md lacks {name}"
            );
        }
        assert!(!TROUBLESHOOTING_PAGE.contains("| the same |"), "a row is shown without the one before it");
    }
}

//! `kubectl synod why`: what a cluster waits for, since when, and how to fix it.

use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};

use super::tables::Response;
use super::{Cluster, ClusterArgs, PluginError, machines, tables};
use synod_operator::crd::Reason;

/// The page that explains every reason. Its advice is what this command prints.
const TROUBLESHOOTING_PAGE: &str = include_str!("../../../docs/operate/troubleshooting.md");

/// The bad status of each condition and its effect, worst first.
const PROBLEMS: [(&str, &str, &str); 9] = [
    ("Available", "False", "It accepts no appends"),
    ("Stalled", "True", "The operator needs your help"),
    ("Ready", "False", "It is not as desired"),
    ("ChangesPending", "True", "A change of its spec could do harm, and waits"),
    ("Degraded", "True", "Its fault tolerance is reduced"),
    ("BackupReady", "False", "Its backup does not protect it"),
    ("AccessReady", "False", "Remote access is not as specified"),
    ("JobsReady", "False", "Its queues or schedules are not as specified"),
    ("Contested", "True", "Two operators watch it"),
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

/// Runs the command.
pub(super) fn run(args: &ClusterArgs) -> Result<String, PluginError> {
    let found = fetch(&args.cluster)?;
    Ok(args.output.render(|| format_problems(&args.cluster.name, &found, Timestamp::now()), &found))
}

/// The output of `why` as text.
pub(super) fn explain(cluster: &Cluster) -> Result<String, PluginError> {
    Ok(format_problems(&cluster.name, &fetch(cluster)?, Timestamp::now()))
}

fn fetch(cluster: &Cluster) -> Result<Value, PluginError> {
    let object = cluster.object()?;
    Ok(find_problems(&object, &cluster.query_all(&cluster.pods()?, "status")))
}

/// What `why` prints for a PaxosCluster at the time `now`, without the members' own responses.
pub fn explain_status(object: &Value, now: Timestamp) -> String {
    format_problems(object["metadata"]["name"].as_str().unwrap_or_default(), &find_problems(object, &[]), now)
}

/// All problems of a cluster.
fn find_problems(object: &Value, responses: &[Response]) -> Value {
    let status = &object["status"];
    let mut problems = Vec::new();
    if tables::is_unreconciled(object) {
        problems.push(json!({
            "condition": "Ready", "effect": "No operator has reconciled the current spec", "reason": "Unseen",
            "message": NO_OPERATOR_HINT,
        }));
    }
    for (kind, bad, effect) in PROBLEMS {
        let Some(condition) = tables::condition(status, kind).filter(|c| c["status"] == bad) else {
            continue;
        };
        let condition = root_cause(status, condition);
        let same = |known: &Value| {
            known["reason"] == condition["reason"] && known["message"] == condition["message"]
        };
        if !problems.iter().any(same) {
            let reason = condition["reason"].as_str().unwrap_or_default();
            problems.push(json!({
                "condition": kind, "effect": effect, "reason": reason, "message": condition["message"],
                "since": condition["lastTransitionTime"], "help": advice(status, reason),
            }));
        }
    }
    let members = responses.iter().filter_map(|(pod, response)| {
        let why = match response {
            Err(why) => why.to_string(),
            Ok(member) if member["ready"] == false => member["reason"].as_str()?.to_owned(),
            Ok(_) => return None,
        };
        Some(json!({ "pod": pod, "reason": why }))
    });
    json!({
        "ready": !tables::is_unreconciled(object) && tables::condition(status, "Ready").is_some_and(|c| c["status"] == "True"),
        "troubles": problems, "operation": status["operation"], "members": members.collect::<Vec<_>>(),
        "leftoverPVCs": status["leftoverPVCs"], "clusterId": status["clusterId"], "backup": status["backup"],
        "restore": status["restore"], "demotion": status["demotion"], "stateMachines": status["stateMachines"],
    })
}

/// `Ready`, if it says why a log without a quorum has none. The general advice for such a log would mislead.
fn root_cause<'a>(status: &'a Value, condition: &'a Value) -> &'a Value {
    let has = |condition: &Value, reason: Reason| condition["reason"] == reason.as_str();
    let is_cause = |ready: &&Value| match has(condition, Reason::NotBootstrapped) {
        true => ready["status"] == "False" || has(ready, Reason::Standby),
        false => {
            has(condition, Reason::QuorumLost)
                && POD_FAILURES
                    .iter()
                    .any(|reason| has(ready, *reason) && *reason != Reason::ProgressDeadlineExceeded)
        }
    };
    tables::condition(status, "Ready").filter(is_cause).unwrap_or(condition)
}

/// The advice for a reason. During a rollout, the release is the likely cause of a pod that fails.
fn advice(status: &Value, reason: &str) -> Option<String> {
    let general = advice_for(reason);
    let is_release =
        status["operation"]["type"] == "Roll" && POD_FAILURES.iter().any(|known| known.as_str() == reason);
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

fn format_problems(name: &str, found: &Value, now: Timestamp) -> String {
    let list = |key: &str| found[key].as_array().cloned().unwrap_or_default();
    let word = |value: &Value| value.as_str().unwrap_or("-").to_owned();
    let (problems, members) = (list("troubles"), list("members"));
    let mut text = String::new();
    let replicas = machines::explain(name, found);
    if problems.is_empty() && members.is_empty() && replicas.is_empty() {
        text.push_str(&format!("{name} is as desired, and waits for nothing.\n"));
    }
    for problem in &problems {
        let since = format_age(&problem["since"], now);
        text.push_str(&format!("{}{since} ({}):\n", word(&problem["effect"]), word(&problem["reason"])));
        text.push_str(&format!("  {}\n", word(&problem["message"])));
        if let Some(help) = problem["help"].as_str() {
            text.push_str(&format!("  What helps: {help}\n"));
        }
    }
    text.push_str(&replicas);
    text.push_str(&tables::succession_lines(found));
    let (backup, is_down) =
        (&found["backup"], problems.iter().any(|problem| problem["condition"] == "Available"));
    if is_down && backup["ranges"].is_array() {
        let (url, index) = (word(&backup["url"]), &backup["lastIndex"]);
        text.push_str(&format!("Archive: {url}, up to index {index} when last reported\n"));
    }
    let operation = &found["operation"];
    if operation.is_object() {
        let of = operation["member"].as_str().map(|pod| format!(" of {pod}")).unwrap_or_default();
        let since = format_age(&operation["startedAt"], now);
        text.push_str(&format!("In progress{since}: {}{of}\n", word(&operation["type"])));
        if let Some(waits) = operation["waitingFor"].as_str() {
            text.push_str(&format!("  It waits for: {waits}\n"));
        }
    }
    for member in members {
        text.push_str(&format!("{}: {}\n", word(&member["pod"]), word(&member["reason"])));
    }
    for pvc in list("leftoverPVCs") {
        let name = word(&pvc["name"]);
        let advice = match pvc["reason"].as_str() {
            Some("Pending") => "storage.whenScaled applies once its pod is gone".to_owned(),
            _ => format!("if its data is not needed, run `kubectl delete pvc {name}`"),
        };
        text.push_str(&format!("No member uses the PVC {name} ({}): {advice}\n", word(&pvc["reason"])));
    }
    text
}

/// Time since a timestamp, such as ` for 5 min`; nothing if it cannot be read.
fn format_age(since: &Value, now: Timestamp) -> String {
    let Some(since) = since.as_str().and_then(|text| text.parse::<Timestamp>().ok()) else {
        return String::new();
    };
    match now.duration_since(since).as_secs().max(0) {
        seconds @ ..120 => format!(" for {seconds} s"),
        seconds @ ..7_200 => format!(" for {} min", seconds / 60),
        seconds @ ..172_800 => format!(" for {} h", seconds / 3_600),
        seconds => format!(" for {} days", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use strum::VariantArray;

    #[test]
    fn output_names_the_problem_its_age_and_the_fix() {
        let condition = |kind: &str, status: &str, reason: &str, message: &str| {
            let at = "2026-12-01T10:00:00Z";
            json!({ "type": kind, "status": status, "reason": reason, "message": message, "lastTransitionTime": at })
        };
        let object = json!({ "status": { "conditions": [
            condition("Ready", "False", "QuorumLost", "1 of 3 voters are reachable"),
            condition("Available", "False", "QuorumLost", "1 of 3 voters are reachable"),
            condition("Stalled", "False", "NotStalled", "nothing blocks the operator"),
        ] } });
        let responses = vec![("shop-1".to_owned(), Err(PluginError::Kubectl("its node is down".into())))];
        let found = find_problems(&object, &responses);
        assert_eq!(found["troubles"].as_array().unwrap().len(), 1, "the same is not said twice: {found}");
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
            let status = json!({ "conditions": conditions, "operation": { "type": operation } });
            explain_status(&json!({ "status": status }), Timestamp::UNIX_EPOCH)
        };
        let limited = explain("NotBootstrapped", "FailedCreate", "Bootstrap");
        assert!(
            limited.starts_with("It accepts no appends (FailedCreate):\n  the cause")
                && !limited.contains("dns"),
            "{limited}"
        );
        let released = explain("", "CrashLooping", "Roll");
        assert!(released.contains("What helps: the release stops here"), "{released}");
    }

    #[test]
    fn healthy_cluster_waits_for_nothing() {
        let status = json!({ "conditions": [{ "type": "Ready", "status": "True", "reason": "AsDesired" }] });
        let found = find_problems(&json!({ "status": status }), &[]);
        assert!(format_problems("shop", &found, Timestamp::UNIX_EPOCH).contains("waits for nothing"));
    }

    /// The status that an operator wrote for an earlier spec is not trusted.
    #[test]
    fn unreconciled_spec_is_reported() {
        let result = |status: Value| {
            let object = json!({ "metadata": { "generation": 2 }, "status": status });
            format_problems("shop", &find_problems(&object, &[]), Timestamp::UNIX_EPOCH)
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

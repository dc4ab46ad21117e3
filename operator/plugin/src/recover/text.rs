//! The texts that the command prints before and after a recovery.

use crate::Cluster;
use crate::tables;
use crate::tables::Response;
use synod_operator::crd::{PaxosRecoveryStatus, RecoveryReport};
use synod_operator::model::names::site_of_pod;

/// What would be kept and lost, and the command that approves it.
pub(super) fn report(cluster: &Cluster, report: &RecoveryReport, responses: &[Response]) -> String {
    let (last, digest) = (report.last_index, &report.digest);
    let survivors = Vec::from_iter(report.survivors.iter().map(|survivor| survivor.pod.as_str()));
    let mut table = tables::table();
    let mut row = |name: &str, value: String| {
        table.add_row(vec![name.to_owned(), value]);
    };
    row("Kept", format!("every entry up to index {last}, from {}", survivors.join(", ")));
    if report.unsure_slots > 0 {
        let unsure = report.unsure_slots;
        row("", format!("up to {unsure} of the last ones may be of appends that were never acknowledged"));
    }
    if report.lost_slots > 0 {
        let (lost, chosen) = (report.lost_slots, report.lost_chosen_slots);
        row("Lost", format!("up to {lost} entries after a gap, up to {chosen} of them acknowledged"));
    }
    for index in &report.lost_checkpoints {
        row("Lost", format!("your application's checkpoint at index {index}"));
    }
    if let Some(warning) = report.archive_warning() {
        row("Archive", warning);
    }
    row(
        "Unknown",
        format!(
            "what only the missing members had. If your application has seen an index above {last} acknowledged, those \
             entries are lost"
        ),
    );
    let destroyed = &report.must_be_destroyed;
    let mut missing = tables::table();
    missing.set_header(vec!["POD", "MEMBER", "WHAT IS THERE NOW"]);
    let mut homes: Vec<_> = destroyed.iter().map(|id| (former_pod(id, responses), id)).collect();
    homes.sort_by_key(|(pod, _)| pod.as_ref().map(|pod| (pod.len(), pod.clone())));
    for (pod, id) in homes {
        let now = match pod.as_deref() {
            // Its volume may be intact, which "no pod" would seem to deny.
            Some(pod) if site_of_pod(pod) != cluster.name => "unknown: another site".into(),
            pod => describe_current_pod(pod, responses),
        };
        missing.add_row(vec![pod.unwrap_or_else(|| "-".into()), id.clone(), now]);
    }
    format!(
        "Nothing has been changed. A recovery of {} would do this:\n\n{}\nThese members are missing:\n\n{}\n\
         If one of their volumes can come back, stop here and bring it back: with a quorum\n\
         the log continues by itself, and nothing is lost. Only if all of them are\n\
         permanently destroyed, continue with:\n\n  {} \\\n    --approve {digest} --destroyed {}\n",
        cluster.name,
        tables::render_table(&table),
        tables::render_table(&missing),
        cluster.command("admin recover"),
        destroyed.join(","),
    )
}

/// The pod that a member had, as the members that are left know it.
fn former_pod(id: &str, responses: &[Response]) -> Option<String> {
    let known = responses.iter().filter_map(|(_, response)| response.as_ref().ok());
    let mut names = known.flat_map(|m| m["configuration"]["members"].as_array().into_iter().flatten());
    names.find(|named| named["member"] == id)?["name"].as_str().map(str::to_owned)
}

/// What runs in the pod of a missing member now.
fn describe_current_pod(pod: Option<&str>, responses: &[Response]) -> String {
    match responses.iter().find(|(name, _)| Some(name.as_str()) == pod) {
        None => "no pod".into(),
        Some((_, Err(why))) if why.to_string().contains("does not have a host assigned") => {
            "a pod that waits for a node or a volume".into()
        }
        Some((_, Err(why))) => format!("no answer: {why}"),
        Some((_, Ok(member))) if member["cluster_id"].is_null() => "a new, empty volume".into(),
        Some((_, Ok(member))) => {
            format!("another member, which is {}", member["state"].as_str().unwrap_or("unknown"))
        }
    }
}

/// The result of the recovery, and the next steps.
pub(super) fn completion_message(cluster: &Cluster, status: &PaxosRecoveryStatus) -> String {
    let message = &status.message;
    format!(
        "Recovered: {message}.\n\nProgress: {}\nClients that name the log's id in their requests are rejected with \
         OTHER_LOG until they use the new one.\n",
        cluster.command("status")
    )
}

/// The note for a recovery that had completed before this command was run.
pub(super) fn already_completed_message(cluster: &Cluster) -> String {
    format!(
        "\nThis was done before, and nothing has been changed now. If the log has lost its quorum\n\
         again since, get a new report with: {}\n",
        cluster.command("admin recover")
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Kubectl, PluginError};
    use serde_json::json;

    #[test]
    fn report_lists_missing_members_and_ends_with_the_command() {
        let names = json!([{ "member": "a2", "name": "shop-1" }, { "member": "a3", "name": "shop-2" }]);
        let left = json!({ "cluster_id": "x", "configuration": { "members": names } });
        let responses = [
            ("shop-0".to_owned(), Ok(left)),
            ("shop-1".to_owned(), Ok(json!({ "cluster_id": null }))),
            ("shop-2".to_owned(), Err(PluginError::Kubectl("its node is down".into()))),
        ];
        let found = RecoveryReport {
            digest: "d1".into(),
            last_index: 7,
            unsure_slots: 2,
            survivors: vec![synod_operator::crd::SurvivorStatus {
                pod: "shop-0".into(),
                ..Default::default()
            }],
            must_be_destroyed: vec!["a3".into(), "a2".into()],
            ..RecoveryReport::default()
        };
        let cluster = Cluster { name: "shop".into(), kubectl: Kubectl::default().in_namespace("my-shop") };
        let text = report(&cluster, &found, &responses);
        let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
        for part in [
            "Nothing has been changed",
            "every entry up to index 7, from shop-0",
            "an index above 7",
            "a new, empty volume",
            "its node is down",
        ] {
            assert!(words.contains(part), "{part}: {text}");
        }
        assert!(text.find("shop-1") < text.find("shop-2"), "{text}");
        assert!(text.ends_with(
            "  kubectl synod admin recover shop --namespace=my-shop \\\n    --approve d1 --destroyed a3,a2\n"
        ));
        assert!(text.lines().all(|line| line.chars().count() <= 82), "{text}");
    }
}

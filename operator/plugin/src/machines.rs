//! The part of `status` and `why` about state machines and their replicas. It reads the status of the PaxosCluster, so it also
//! works while no member answers.

use k8s_openapi::jiff::Timestamp;
use synod_operator::crd::{MachineStatus, MachinesStatus, PaxosClusterStatus, ReplicaState};

use super::tables::{render_table, table, unwrapped_table};

/// For `status`: each machine, and a table of its replicas.
pub(super) fn describe(cluster: &str, status: &PaxosClusterStatus) -> String {
    let Some(status) = &status.state_machines else { return String::new() };
    let mut text = String::new();
    for machine in &status.machines {
        text.push_str(&format!("\n{}", describe_machine(machine, Timestamp::now())));
    }
    if let Some(unchecked) = &status.unchecked {
        text.push_str(&format!("\n{unchecked}\n"));
    }
    if status.omitted_machines.is_some() || status.machines.iter().any(|m| m.omitted_replicas.is_some()) {
        text.push_str(&format!("\n{}", omission_note(cluster)));
    }
    text
}

/// For `why`: each replica that has stopped or differs, with the member's reason. It is empty if there is none.
pub(super) fn explain(cluster: &str, status: &PaxosClusterStatus) -> String {
    let Some(status) = &status.state_machines else { return String::new() };
    let mut text = String::new();
    for machine in &status.machines {
        for replica in machine.replicas.iter().filter(|replica| replica.state.is_failing()) {
            let verb = if replica.state == ReplicaState::Stopped { "has stopped" } else { "differs" };
            text.push_str(&format!(
                "The replica of the machine {} in {} {verb} (release {}):\n",
                machine.name, replica.pod, replica.release
            ));
            text.extend(replica.reason.iter().map(|reason| format!("  {reason}\n")));
        }
    }
    if may_omit_failures(status) {
        text.push_str(&omission_note(cluster));
    }
    text
}

/// The operator omits healthy machines and replicas first, so it has omitted no failure as long as it lists a healthy one.
fn may_omit_failures(status: &MachinesStatus) -> bool {
    let machines = &status.machines;
    let all_machines_fail =
        machines.iter().all(|machine| machine.replicas.iter().any(|r| r.state.is_failing()));
    let all_replicas_fail =
        machines.iter().flat_map(|machine| &machine.replicas).all(|r| r.state.is_failing());
    (status.omitted_machines.is_some() && all_machines_fail)
        || (machines.iter().any(|machine| machine.omitted_replicas.is_some()) && all_replicas_fail)
}

fn omission_note(cluster: &str) -> String {
    format!("There are more replicas: `kubectl synod machine {cluster} list` shows all.\n")
}

fn describe_machine(machine: &MachineStatus, now: Timestamp) -> String {
    let mut fields = table();
    fields.add_row(["Machine", &machine.name]);
    fields.add_row(["Commands", &machine.query]);
    fields.add_row(["Checkpoint", &describe_checkpoint(machine, now)]);
    if !machine.blocked_releases.is_empty() {
        fields.add_row(["Blocked releases", &machine.blocked_releases.join(", ")]);
    }
    let count = i64::try_from(machine.replicas.len()).unwrap_or(0) + machine.omitted_replicas.unwrap_or(0);
    fields.add_row(["Replicas", &count.to_string()]);
    if machine.replicas.is_empty() {
        return render_table(&fields);
    }
    let mut replicas = unwrapped_table();
    replicas.set_header(["POD", "RELEASE", "LAG", "STATE"]);
    let mut reasons = String::new();
    for replica in &machine.replicas {
        let state = format!("{:?}", replica.state).to_lowercase();
        replicas.add_row([&replica.pod, &replica.release, &replica.lag.to_string(), &state]);
        reasons.extend(replica.reason.iter().map(|reason| format!("{}: {reason}\n", replica.pod)));
    }
    format!("{}\n{}{reasons}", render_table(&fields), render_table(&replicas))
}

fn describe_checkpoint(machine: &MachineStatus, now: Timestamp) -> String {
    let Some(index) = machine.checkpoint_index else { return "none".to_owned() };
    let Some(saved) = &machine.checkpoint_time else { return format!("index {index}") };
    let age = k8s_openapi::jiff::SignedDuration::from_secs(now.duration_since(saved.0).as_secs().max(0));
    format!("index {index}, {age:#} old")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const REASON: &str = "the replica has diverged: at index 9 its digest differs from that of the others. Revert the release v2";

    fn status(second_state: &str) -> PaxosClusterStatus {
        let status = json!({ "stateMachines": { "machines": [{
            "name": "bank", "query": "type deposit", "checkpointIndex": 4, "checkpointTime": "2026-12-01T10:00:00Z",
            "blockedReleases": ["v2"],
            "replicas": [
                { "pod": "shop-2", "release": "v2", "state": "Stopped", "lag": 3, "reason": REASON },
                { "pod": "shop-0", "release": "v1", "state": second_state, "reason": "it is alone" },
            ],
        }] } });
        serde_json::from_value(status).unwrap()
    }

    #[test]
    fn status_shows_the_query_the_checkpoint_and_each_replica() {
        let machine = &status("Unverified").state_machines.unwrap().machines[0];
        let text = describe_machine(machine, "2026-12-01T10:05:07Z".parse().unwrap());
        let lines =
            Vec::from_iter(text.lines().map(|line| Vec::from_iter(line.split_whitespace()).join(" ")));
        let stop = format!("shop-2: {REASON}");
        let expected = [
            "Machine bank",
            "Commands type deposit",
            "Checkpoint index 4, 5m 7s old",
            "Blocked releases v2",
            "Replicas 2",
            "",
            "POD RELEASE LAG STATE",
            "shop-2 v2 3 stopped",
            "shop-0 v1 0 unverified",
            &stop,
            "shop-0: it is alone",
        ];
        assert_eq!(lines, expected);
        assert_eq!(describe("shop", &PaxosClusterStatus::default()), "");
        assert_eq!(
            describe(
                "shop",
                &serde_json::from_value(json!({ "stateMachines": { "unchecked": "raise it" } })).unwrap()
            ),
            "\nraise it\n"
        );
    }

    #[test]
    fn why_quotes_only_the_reasons_of_failing_replicas() {
        let stop =
            format!("The replica of the machine bank in shop-2 has stopped (release v2):\n  {REASON}\n");
        assert_eq!(explain("shop", &status("Unverified")), stop);
        let difference = "The replica of the machine bank in shop-0 differs (release v1):\n  it is alone\n";
        assert_eq!(explain("shop", &status("Differs")), format!("{stop}{difference}"));
    }

    #[test]
    fn why_mentions_omitted_replicas_only_if_they_may_fail() {
        for (second_state, is_mentioned) in [("Agreed", false), ("Stopped", true)] {
            let mut status = status(second_state);
            status.state_machines.as_mut().unwrap().machines[0].omitted_replicas = Some(100);
            assert_eq!(explain("shop", &status).contains("There are more replicas"), is_mentioned);
            assert!(describe("shop", &status).contains("There are more replicas"));
        }
    }
}

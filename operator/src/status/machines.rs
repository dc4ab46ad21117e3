//! Composes `status.stateMachines` from the leader's list.
//!
//! Clients decide how many machines and replicas a log has, and the API server limits the size of an object. So the status lists a
//! bounded number of both, and omits the healthy ones first.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use synod_proto::v1 as wire;

use crate::crd::{MachineStatus, MachinesStatus, PaxosClusterStatus, ReplicaState, ReplicaStatus};
use crate::model::observation::Observed;

const MAX_MACHINES: usize = 32;
/// Of all machines together.
const MAX_REPLICAS: usize = 64;
const MAX_QUERY_CHARS: usize = 200;

/// The leader's report, or else the last one. A log without pods has no replica that runs.
pub(super) fn machines_status(observed: &Observed) -> Option<MachinesStatus> {
    match &observed.machines {
        Some(list) => Some(summarize(list)).filter(|status| *status != MachinesStatus::default()),
        None if observed.pods.is_empty() => None,
        None => observed.status.state_machines.clone(),
    }
}

/// Keeps only what must be written at once: which replicas fail, and which releases are blocked. Lags and checkpoints change
/// with every command, healthy replicas come and go with an autoscaler, and a reason may name the index of the last comparison.
pub(super) fn remove_positions(status: &mut PaxosClusterStatus) {
    let machines = status.state_machines.take().unwrap_or_default().machines;
    let machines = machines.into_iter().map(|machine| {
        let failing = machine.replicas.into_iter().filter(|replica| replica.state.is_failing());
        MachineStatus {
            name: machine.name,
            blocked_releases: machine.blocked_releases,
            replicas: failing.map(|replica| ReplicaStatus { lag: 0, reason: None, ..replica }).collect(),
            ..MachineStatus::default()
        }
    });
    let machines =
        machines.filter(|machine| !machine.replicas.is_empty() || !machine.blocked_releases.is_empty());
    status.state_machines =
        Some(MachinesStatus { machines: machines.collect(), ..MachinesStatus::default() });
}

fn summarize(list: &wire::ListMachinesResponse) -> MachinesStatus {
    let mut machines: Vec<MachineStatus> = list.machines.iter().map(machine_status).collect();
    // The sort is stable, and the list is ordered by name.
    machines.sort_by_key(|machine| !machine.replicas.iter().any(|replica| replica.state.is_failing()));
    machines.truncate(MAX_MACHINES);
    machines.sort_by(|a, b| a.name.cmp(&b.name));
    limit_replicas(&mut machines);
    MachinesStatus {
        omitted_machines: count_omitted(list.machines.len(), machines.len()),
        machines,
        unchecked: Some(list.unchecked.clone()).filter(|text| !text.is_empty()),
    }
}

/// Keeps the replicas with the worst states. Among those of one state, each machine gets its turn, so that one with hundreds of
/// replicas does not hide the others.
fn limit_replicas(machines: &mut [MachineStatus]) {
    let mut ranking = Vec::new();
    for (number, machine) in machines.iter().enumerate() {
        ranking
            .extend(machine.replicas.iter().enumerate().map(|(turn, replica)| (replica.state, turn, number)));
    }
    ranking.sort_unstable();
    ranking.truncate(MAX_REPLICAS);
    for (number, machine) in machines.iter_mut().enumerate() {
        let listed = ranking.iter().filter(|(_, _, owner)| *owner == number).count();
        machine.omitted_replicas = count_omitted(machine.replicas.len(), listed);
        machine.replicas.truncate(listed);
    }
}

fn count_omitted(all: usize, listed: usize) -> Option<i64> {
    i64::try_from(all - listed).ok().filter(|omitted| *omitted > 0)
}

fn machine_status(machine: &wire::MachineInfo) -> MachineStatus {
    let mut replicas: Vec<ReplicaStatus> = machine.replicas.iter().map(replica_status).collect();
    replicas.sort_by(|a, b| (a.state, &a.pod, &a.release).cmp(&(b.state, &b.pod, &b.release)));
    // The API server stores whole seconds.
    let saved = machine.checkpoint_time.and_then(|time| Timestamp::from_second(time.seconds).ok());
    MachineStatus {
        name: machine.name.clone(),
        query: describe_query(machine.query.as_ref().map_or(&[], |query| &query.items)),
        checkpoint_index: machine.checkpoint.as_ref().and_then(|checkpoint| checkpoint.index.try_into().ok()),
        checkpoint_time: saved.map(Time),
        blocked_releases: machine.blocked_releases.clone(),
        replicas,
        omitted_replicas: None,
    }
}

fn replica_status(replica: &wire::ReplicaInfo) -> ReplicaStatus {
    let state = match replica.state() {
        wire::ReplicaState::Agreed => ReplicaState::Agreed,
        // A newer member may report a state that this operator does not know.
        wire::ReplicaState::Unverified | wire::ReplicaState::Unspecified => ReplicaState::Unverified,
        wire::ReplicaState::Differs => ReplicaState::Differs,
        wire::ReplicaState::Stopped => ReplicaState::Stopped,
    };
    ReplicaStatus {
        pod: replica.pod.clone(),
        release: replica.release.clone(),
        state,
        lag: i64::try_from(replica.lag).unwrap_or(i64::MAX),
        reason: Some(replica.reason.clone()).filter(|reason| !reason.is_empty()),
    }
}

fn describe_query(items: &[wire::QueryItem]) -> String {
    if items.is_empty() {
        return "every entry".to_owned();
    }
    let text = Vec::from_iter(items.iter().map(describe_item)).join("; or ");
    match text.char_indices().nth(MAX_QUERY_CHARS) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text,
    }
}

fn describe_item(item: &wire::QueryItem) -> String {
    let parts = [
        ("type", &item.types, " or "),
        ("tag", &item.tags, " and "),
        ("category", &item.categories, " and "),
    ];
    let parts = parts.iter().filter(|(_, names, _)| !names.is_empty());
    Vec::from_iter(parts.map(|(kind, names, conjunction)| format!("{kind} {}", names.join(conjunction))))
        .join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn machine(name: &str, states: &[wire::ReplicaState]) -> wire::MachineInfo {
        let replicas = states.iter().enumerate().map(|(number, state)| wire::ReplicaInfo {
            pod: format!("pod-{number}"),
            state: (*state).into(),
            ..wire::ReplicaInfo::default()
        });
        wire::MachineInfo { name: name.into(), replicas: replicas.collect(), ..wire::MachineInfo::default() }
    }

    #[test]
    fn failing_replica_is_listed_however_many_healthy_ones_precede_it() {
        let mut states = vec![wire::ReplicaState::Agreed; 500];
        let mut machines = Vec::from_iter((0..100).map(|number| machine(&format!("m{number:03}"), &states)));
        states.push(wire::ReplicaState::Stopped);
        machines.push(machine("z", &states));
        let status = summarize(&wire::ListMachinesResponse { machines, ..Default::default() });

        assert_eq!((status.machines.len(), status.omitted_machines), (MAX_MACHINES, Some(69)));
        let listed = Vec::from_iter(status.machines.iter().map(|machine| machine.replicas.len()));
        assert_eq!(listed, [2; MAX_MACHINES], "each machine gets its share");
        let last = status.machines.last().unwrap();
        assert_eq!((last.name.as_str(), last.omitted_replicas), ("z", Some(499)));
        assert_eq!(
            (last.replicas[0].pod.as_str(), last.replicas[0].state),
            ("pod-500", ReplicaState::Stopped)
        );
    }

    #[test]
    fn query_is_described_and_shortened() {
        let item = |types: Vec<String>| wire::QueryItem { types, ..wire::QueryItem::default() };
        let paid =
            wire::QueryItem { categories: vec!["order".into()], ..item(vec!["paid".into(), "sent".into()]) };
        assert_eq!(
            describe_query(&[paid, item(vec!["sql".into()])]),
            "type paid or sent, category order; or type sql"
        );
        let long = describe_query(&[item(vec!["é".repeat(100); 50])]);
        assert_eq!(long.chars().count(), MAX_QUERY_CHARS + "...".len());
    }
}

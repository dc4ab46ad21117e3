//! The record of a replicated state machine. The simulator tests how members and replicas use it.

use super::*;
use synod_log::Digest;
use synod_log::machines::{
    Event, EventKind, Fingerprint, Group, Listed, MachineAction, MachineOperation, Observation, ReplicaName,
    Standing,
};
use synod_log::query::Query;

const NAME: &str = "bank";

fn act(state: &mut SystemState, action: MachineAction) {
    command(state, MachineOperation { name: NAME.into(), action }.into()).0.unwrap();
}

fn all_entries() -> Query {
    Query { items: Vec::new() }
}

/// Reports the replica with this id as the only one of its member, with its answer to round 1 if it has reached an index.
fn report(state: &mut SystemState, id: u64, reached: Option<u8>) {
    report_from_pod(state, id, id, reached);
}

/// The same for a replica in the pod of the member with the number `pod`.
fn report_from_pod(state: &mut SystemState, pod: u64, id: u64, reached: Option<u8>) {
    let name = ReplicaName { id, pod: format!("pod{pod}"), release: "v1".into() };
    let answer = reached.map(|index| Observation {
        replica: name.clone(),
        after: Index(0),
        through: Index(index.into()),
        skipped: Vec::new(),
        fingerprint: Some(Fingerprint { is_digest: true, hash: Digest([index; 32]) }),
        took: Duration::ZERO,
    });
    let event = answer.map(|answer| Event { replica: name.clone(), kind: EventKind::Observed(1, answer) });
    let replicas = vec![Listed { name, saves: true, lagging_at: None }];
    let groups = vec![Group { query: all_entries(), replicas }];
    act(state, MachineAction::Report { member: MemberId(pod), groups, events: Vec::from_iter(event) });
}

/// Registers the machine with three replicas, and opens its first round.
fn begin_first_round(state: &mut SystemState) {
    act(state, MachineAction::Register { query: all_entries(), tombstones: Vec::new(), has_state: true });
    (1..=3).for_each(|id| report(state, id, None));
    act(state, MachineAction::OpenRound { id: 1, has_fingerprints: true });
}

#[test]
fn an_answer_from_before_an_unregistration_stops_no_replica() {
    let mut state = state(Limits::default());
    begin_first_round(&mut state);
    command(&mut state, append(Identity::None, None, "command")).0.unwrap();
    act(&mut state, MachineAction::Unregister);
    begin_first_round(&mut state);
    report(&mut state, 1, Some(1));
    report(&mut state, 2, Some(1));

    // The third replica's answer to the former round arrives while the new one is open, and again after it has closed.
    for reached in [0, 1, 0] {
        report(&mut state, 3, Some(reached));
        assert_eq!(state.machines().get(NAME).unwrap().roster().stops(), []);
    }
    for id in 1..=3 {
        assert_eq!(*state.machines().get(NAME).unwrap().standing(id), Standing::Agreed(Index(1)));
    }
}

#[test]
fn a_late_answer_verifies_a_replica_only_against_another_pod() {
    let mut state = state(Limits::default());
    let standing = |state: &SystemState, id| state.machines().get(NAME).unwrap().standing(id).clone();
    begin_first_round(&mut state);
    report(&mut state, 1, Some(0));
    act(&mut state, MachineAction::CloseRound(1));

    // The replica answers on a new stream, and then its pod restarts.
    for id in [1, 11] {
        report_from_pod(&mut state, 1, id, Some(0));
        assert_eq!(standing(&state, id), Standing::Unverified);
    }
    report(&mut state, 2, Some(0));
    assert_eq!(standing(&state, 2), Standing::Agreed(Index(0)));
}

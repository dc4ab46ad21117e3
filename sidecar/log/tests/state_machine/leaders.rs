//! Void batches and fenced appends.

use super::*;

/// A batch after a higher LeaderStart is void, so a session's command that was answered with "not appended" may
/// be sent again.
#[test]
fn void_batch_is_not_cached() {
    let mut state = state(Limits::default());
    let session = open(&mut state);
    let leader = Ballot { round: 2, member: MemberId(1) };
    let slot = state.applied().next();
    state.apply(slot, &Value::LeaderStart { ballot: leader, key: TERM_KEY }.encode()).unwrap();
    let origin = Origin { member: MemberId(1), incarnation: Incarnation(1), request: RequestId(1) };
    let command = Command { origin, operation: append(session_identity(session, 1), None, "a") };
    let batch = |ballot| Value::Batch {
        ballot,
        advance: Duration::ZERO,
        time: None,
        commands: vec![command.clone()],
    };
    assert_eq!(state.apply(Slot(slot.0 + 1), &batch(BALLOT).encode()), Ok(Effect::None));
    let Ok(Effect::Batch { commands, .. }) = state.apply(Slot(slot.0 + 2), &batch(leader).encode()) else {
        panic!("the new leader's batch counts");
    };
    assert_eq!(commands[0].result, appended_at(1, false));
}

/// docs: design/protocol.md, "Settling earlier requests".
#[test]
fn a_lower_leader_start_revives_no_batch() {
    let mut state = state(Limits::default());
    for ballot in [Ballot { round: 2, member: MemberId(1) }, BALLOT] {
        state.apply(state.applied().next(), &Value::LeaderStart { ballot, key: TERM_KEY }.encode()).unwrap();
    }
    let origin = Origin { member: MemberId(1), incarnation: Incarnation(1), request: RequestId(1) };
    let commands = vec![Command { origin, operation: append(Identity::None, None, "a") }];
    let batch = Value::Batch { ballot: BALLOT, advance: Duration::ZERO, time: None, commands };
    let from_snapshot = SystemState::decode(state.encode()).unwrap();
    for mut state in [state, from_snapshot] {
        let effect = state.apply(state.applied().next(), &batch.encode()).unwrap();
        assert_eq!(effect, Effect::None);
    }
}

/// A fenced append is rejected once a later leadership has started. A retry of one that was appended gets its
/// first response.
#[test]
fn fence_rejects_a_deposed_leader() {
    let mut state = state(Limits::default());
    let start = |state: &mut SystemState, round: u64| {
        let ballot = Ballot { round, member: MemberId(1) };
        let slot = state.applied().next();
        state.apply(slot, &Value::LeaderStart { ballot, key: TERM_KEY }.encode()).unwrap();
        slot
    };
    // Higher rounds would make the batches of this test void.
    let first = start(&mut state, 0);
    let fenced = |fence: Slot, key: &str, text: &str| match append(key_identity(key, None), None, text) {
        Operation::Append(append) => Operation::FencedAppend { fence, append },
        other => panic!("{other:?}"),
    };
    assert_eq!(command(&mut state, fenced(first, "1", "a")), (appended_at(1, false), 1));
    // A fence of a leadership that a recovery has removed, or an invented one, admits no command.
    let later = Slot(first.0 + 1_000);
    assert_eq!(command(&mut state, fenced(later, "3", "z")), (Err(ApplyError::Fenced { epoch: first }), 0));
    let second = start(&mut state, 0);
    let rejected = Err(ApplyError::Fenced { epoch: second });
    assert_eq!(command(&mut state, fenced(first, "2", "b")), (rejected, 0));
    assert_eq!(
        command(&mut state, fenced(first, "1", "a")).0,
        Err(ApplyError::Recheck),
        "it is in the log already, where the resolver finds it"
    );
    assert_eq!(
        command(&mut state, fenced(second, "2", "b")),
        (appended_at(2, false), 1),
        "the rejection did not consume the key"
    );
    assert_eq!(
        command(&mut state, append(Identity::None, None, "c")).0,
        appended_at(3, false),
        "no fence, no bound"
    );
}

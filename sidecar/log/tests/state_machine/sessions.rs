//! docs: design/appends.md, "Sessions: exactly once": duplicates are detected at apply, from replicated state.

use super::*;

/// reference/reliability.md, fault 39: a retry gets the same index, and adds no second entry.
#[test]
fn duplicate_gets_the_first_response() {
    let mut state = state(Limits::default());
    let session = open(&mut state);
    assert_eq!(
        command(&mut state, append(session_identity(session, 1), None, "a")),
        (appended_at(1, false), 1)
    );
    assert_eq!(
        command(&mut state, append(session_identity(session, 2), None, "b")),
        (appended_at(2, false), 1)
    );
    assert_eq!(
        command(&mut state, append(session_identity(session, 1), None, "a")),
        (appended_at(1, true), 0)
    );
    assert_eq!(
        command(&mut state, append(session_identity(session, 2), None, "b")),
        (appended_at(2, true), 0)
    );
}

/// The lookup comes before the condition, and rows keep the outcome, rejections included.
#[test]
fn duplicate_is_detected_before_its_condition_is_checked() {
    let mut state = state(Limits::default());
    let session = open(&mut state);
    assert_eq!(
        command(&mut state, append(session_identity(session, 1), Some(0), "a")),
        (appended_at(1, false), 1)
    );
    assert_eq!(
        command(&mut state, append(session_identity(session, 1), Some(0), "a")),
        (appended_at(1, true), 0)
    );
    let unexpected = Err(ApplyError::ConditionFailed { conflict: Index(1) });
    assert_eq!(command(&mut state, append(session_identity(session, 2), Some(0), "b")).0, unexpected.clone());
    let _ = command(&mut state, append(Identity::None, None, "x"));
    assert_eq!(command(&mut state, append(session_identity(session, 2), Some(0), "b")).0, unexpected);
}

/// "a sequence above last + 1 is refused"; "an unknown session is expired"; "rows keep the payload's digest".
#[test]
fn gaps_unknown_sessions_and_reused_ids_are_rejected() {
    let mut state = state(Limits::default());
    let session = open(&mut state);
    let gap = rejected(IdentityRejected::SequenceGap { expected: 1 });
    assert_eq!(command(&mut state, append(session_identity(session, 2), None, "b")), (gap, 0));
    let expired = rejected(IdentityRejected::SessionExpired);
    assert_eq!(
        command(&mut state, append(session_identity(SessionId(99), 1), None, "b")),
        (expired.clone(), 0)
    );
    let _ = command(&mut state, append(session_identity(session, 1), None, "a"));
    let reused = rejected(IdentityRejected::Reused);
    assert_eq!(command(&mut state, append(session_identity(session, 1), None, "other")), (reused.clone(), 0));
    assert_eq!(command(&mut state, append(session_identity(session, 1), Some(0), "a")), (reused, 0));
    assert_eq!(
        command(&mut state, Operation::Session(SessionOperation::Close { session })).0,
        Ok(Reply::SessionClosed)
    );
    assert_eq!(command(&mut state, append(session_identity(session, 1), None, "a")), (expired, 0));
}

/// The client confirms which responses it has. The other commands are remembered, in any order.
#[test]
fn pipelined_outcomes_are_cached_until_acknowledged() {
    let mut state = state(Limits::default());
    let session = open(&mut state);
    for sequence in 1..=5 {
        let _ = command(&mut state, append(session_identity(session, sequence), None, "x"));
    }
    assert_eq!(command(&mut state, append(session_identity(session, 3), None, "x")).0, appended_at(3, true));
    let acknowledging = Identity::Session { session, sequence: 6, acknowledged: 4 };
    assert_eq!(command(&mut state, append(acknowledging, None, "x")).0, appended_at(6, false));
    let forgotten = rejected(IdentityRejected::SequenceForgotten);
    assert_eq!(command(&mut state, append(session_identity(session, 4), None, "x")), (forgotten, 0));
    assert_eq!(command(&mut state, append(session_identity(session, 5), None, "x")).0, appended_at(5, true));
}

/// Expiry uses log time, which only batches advance; a command keeps its session alive.
#[test]
fn idle_sessions_expire_by_log_time() {
    let limits = Limits { session_idle: Duration::from_secs(10), ..Limits::default() };
    let mut state = state(limits);
    let (idle, used) = (open(&mut state), open(&mut state));
    let _ = apply(&mut state, Duration::from_secs(6), append(session_identity(used, 1), None, "a"));
    assert_eq!(state.log_time(), Duration::from_secs(6));
    let _ = apply(&mut state, Duration::from_secs(6), append(Identity::None, None, "b"));
    let expired = rejected(IdentityRejected::SessionExpired);
    assert_eq!(command(&mut state, append(session_identity(idle, 1), None, "c")), (expired, 0));
    assert_eq!(command(&mut state, append(session_identity(used, 1), None, "a")).0, appended_at(1, true));
}

#[test]
fn full_table_rejects_new_sessions_but_no_keys() {
    let mut state = state(Limits { session_rows: 16, ..Limits::default() });
    let sessions: Vec<SessionId> = (0..16).map(|_| open(&mut state)).collect();
    let full = rejected(IdentityRejected::TooManySessions);
    assert_eq!(command(&mut state, Operation::Session(SessionOperation::Open)).0, full);
    assert_eq!(command(&mut state, append(key_identity("key", None), None, "a")).0, appended_at(1, false));
    for duplicate in [false, true] {
        let operation = append(session_identity(sessions[0], 1), None, "b");
        assert_eq!(command(&mut state, operation).0, appended_at(2, duplicate));
    }
}

#[test]
fn minted_at_beyond_the_end_of_the_log_is_rejected() {
    let operation = |minted_at| append(key_identity("key", Some(minted_at)), None, "a");
    let mut state = state(Limits::default());
    assert_eq!(command(&mut state, operation(1)), (Err(ApplyError::BeyondTail { tail: Index(0) }), 0));
    assert_eq!(command(&mut state, operation(0)), (appended_at(1, false), 1));
}

/// Found by fuzzing: the tables of such a state would be inconsistent.
#[test]
fn a_snapshot_with_a_session_twice_is_rejected() {
    let mut state = state(Limits::default());
    let ids = [0x1111_1111_1111_1111, 0x2222_2222_2222_2222_u64];
    for id in ids {
        command(&mut state, Operation::Session(SessionOperation::OpenAs { session: SessionId(id) }))
            .0
            .unwrap();
    }
    let mut bytes = state.encode().to_vec();
    let second = bytes.windows(8).position(|window| window == ids[1].to_le_bytes()).unwrap();
    bytes[second..second + 8].copy_from_slice(&ids[0].to_le_bytes());
    assert_eq!(SystemState::decode(bytes.into()), Err(synod_log::encoding::DecodeError::UnknownField));
}

/// A session's id is drawn at random by its member, so it cannot be guessed from another one.
#[test]
fn session_opens_under_its_random_id() {
    let mut state = state(Limits::default());
    let drawn = SessionId(0xfeed_f00d_dead_beef);
    let operation = || Operation::Session(SessionOperation::OpenAs { session: drawn });
    assert_eq!(command(&mut state, operation()).0, Ok(Reply::SessionOpened(drawn)));
    assert_eq!(command(&mut state, operation()).0, rejected(IdentityRejected::TooManySessions));
    assert_eq!(command(&mut state, append(session_identity(drawn, 1), None, "a")).0, appended_at(1, false));
    assert_eq!(
        command(&mut state, append(session_identity(SessionId(1), 1), None, "a")).0,
        rejected(IdentityRejected::SessionExpired)
    );
    let decoded = SystemState::decode(state.encode());
    assert_eq!(decoded.as_ref(), Ok(&state));
}

/// The same sequence number with other headers is other content.
#[test]
fn other_headers_are_other_content() {
    let mut state = state(Limits::default());
    let session = open(&mut state);
    let with = |header: Option<&str>| {
        let headers = header.iter().map(|value| ("a".to_owned(), (*value).to_owned())).collect();
        let entries = vec![Entry::new("x".into(), &headers).unwrap()];
        Operation::Append(Append { identity: session_identity(session, 1), ..Append::of(entries) })
    };
    assert_eq!(command(&mut state, with(Some("1"))), (appended_at(1, false), 1));
    assert_eq!(command(&mut state, with(Some("1"))), (appended_at(1, true), 0));
    for other in [None, Some("2")] {
        let reused = Err(ApplyError::Identity(synod_log::sessions::IdentityRejected::Reused));
        assert_eq!(command(&mut state, with(other)), (reused, 0));
    }
}

/// docs: operate/monitor.md: a retried append has another span, and is still a duplicate.
#[test]
fn trace_header_is_ignored_in_duplicate_detection() {
    let mut state = state(Limits::default());
    let session = open(&mut state);
    let with = |sequence, headers: &[(&str, &str)]| {
        let headers = headers.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let entries = vec![Entry::new("x".into(), &headers).unwrap()];
        Operation::Append(Append { identity: session_identity(session, sequence), ..Append::of(entries) })
    };
    assert_eq!(command(&mut state, with(1, &[("traceparent", "1")])), (appended_at(1, false), 1));
    for same in [&[][..], &[("traceparent", "2")]] {
        assert_eq!(command(&mut state, with(1, same)), (appended_at(1, true), 0));
    }
    assert_eq!(
        command(&mut state, with(2, &[("a", "1"), ("traceparent", "1"), ("z", "")])),
        (appended_at(2, false), 1)
    );
    assert_eq!(command(&mut state, with(2, &[("a", "1"), ("z", "")])), (appended_at(2, true), 0));
    for other in [&[("a", "1")][..], &[("a", "2"), ("traceparent", "1"), ("z", "")], &[("traceparent", "1")]]
    {
        let reused = Err(ApplyError::Identity(synod_log::sessions::IdentityRejected::Reused));
        assert_eq!(command(&mut state, with(2, other)), (reused, 0));
    }
}

//! docs: protocol.md, "Sessions: exactly once": decided at apply, from replicated state.

mod consumers;
mod model;

use bytes::Bytes;
use std::time::Duration;
use synod_paxos::settings::{Limits, SettingsError};
use synod_paxos::state_machine::sessions::IdentityRejected;
use synod_paxos::state_machine::{ApplyError, Effect, Reply};
use synod_paxos::value::{
    Append, Command, CommandError, Entry, Fields, Identity, Operation, Origin, SessionOperation, Value,
};
use synod_paxos::{
    Ballot, ClusterId, Genesis, Incarnation, Index, MemberId, RequestId, SessionId, Settings, Slot,
    SystemState,
};

const BALLOT: Ballot = Ballot { round: 1, member: MemberId(1) };

fn state(limits: Limits) -> SystemState {
    state_at(Settings::FORMAT_LEVEL, limits)
}

fn state_at(level: u32, limits: Limits) -> SystemState {
    crate::common::mutants::plant();
    let mut genesis = Genesis::new(ClusterId([1; 16]), [(MemberId(1), "log-0".to_owned())].into());
    genesis.settings.limits = limits;
    genesis.settings.format_level = level;
    SystemState::new(&genesis)
}

/// Applies a batch with one call. Returns the response and the entries that it added.
fn apply(
    state: &mut SystemState,
    advance: Duration,
    operation: Operation,
) -> (Result<Reply, ApplyError>, Vec<Entry>) {
    let origin = Origin { member: MemberId(1), incarnation: Incarnation(1), request: RequestId(1) };
    let value = Value::Batch {
        ballot: BALLOT,
        advance,
        fields: Fields::NONE,
        commands: vec![Command { origin, operation }],
    };
    let slot = state.applied.next();
    match state.apply(slot, &value.encode()) {
        Ok(Effect::Batch { entries, mut commands, .. }) => (commands.remove(0).result, entries),
        other => panic!("a batch is applied as one: {other:?}"),
    }
}

fn command(state: &mut SystemState, operation: Operation) -> (Result<Reply, ApplyError>, usize) {
    let (reply, entries) = apply(state, Duration::ZERO, operation);
    (reply, entries.len())
}

fn open(state: &mut SystemState) -> SessionId {
    match command(state, Operation::Session(SessionOperation::Open)).0 {
        Ok(Reply::SessionOpened(session)) => session,
        other => panic!("{other:?}"),
    }
}

fn append(identity: Identity, expected_index: Option<u64>, text: &str) -> Operation {
    let entries = vec![Bytes::from(text.to_owned()).into()];
    Operation::Append(Append { identity, expected_index: expected_index.map(Index), entries })
}

fn numbered(session: SessionId, sequence: u64) -> Identity {
    Identity::Session { session, sequence, acknowledged: 0 }
}

fn keyed(key: &str, minted_at: Option<u64>) -> Identity {
    Identity::Key { key: Bytes::from(key.to_owned()), minted_at: minted_at.map(Index) }
}

fn at(index: u64, duplicate: bool) -> Result<Reply, ApplyError> {
    Ok(Reply::Appended { first: Index(index), last: Index(index), duplicate })
}

fn rejected(why: IdentityRejected) -> Result<Reply, ApplyError> {
    Err(ApplyError::Identity(why))
}

/// reliability.md, fault 39: a retry gets the same index, and adds no second entry.
#[test]
fn a_repeat_is_answered_with_what_happened() {
    let mut state = state(Limits::default());
    let session = open(&mut state);
    assert_eq!(command(&mut state, append(numbered(session, 1), None, "a")), (at(1, false), 1));
    assert_eq!(command(&mut state, append(numbered(session, 2), None, "b")), (at(2, false), 1));
    assert_eq!(command(&mut state, append(numbered(session, 1), None, "a")), (at(1, true), 0));
    assert_eq!(command(&mut state, append(numbered(session, 2), None, "b")), (at(2, true), 0));
    assert_eq!(command(&mut state, append(keyed("k", None), None, "c")), (at(3, false), 1));
    assert_eq!(command(&mut state, append(keyed("k", None), None, "c")), (at(3, true), 0));
}

/// "Lookup comes before `expected_index`"; "rows keep ... the outcome, refusals included".
#[test]
fn a_repeat_is_found_before_its_condition_is_judged() {
    let mut state = state(Limits::default());
    let session = open(&mut state);
    assert_eq!(command(&mut state, append(numbered(session, 1), Some(0), "a")), (at(1, false), 1));
    assert_eq!(command(&mut state, append(numbered(session, 1), Some(0), "a")), (at(1, true), 0));
    let unexpected = Err(ApplyError::UnexpectedIndex { tail: Index(1) });
    assert_eq!(command(&mut state, append(numbered(session, 2), Some(7), "b")).0, unexpected.clone());
    let _ = command(&mut state, append(Identity::None, None, "x"));
    assert_eq!(command(&mut state, append(numbered(session, 2), Some(7), "b")).0, unexpected);
}

/// "a sequence above last + 1 is refused"; "an unknown session is expired"; "rows keep the payload's digest".
#[test]
fn what_cannot_be_told_is_rejected() {
    let mut state = state(Limits::default());
    let session = open(&mut state);
    let gap = rejected(IdentityRejected::SequenceGap { expected: 1 });
    assert_eq!(command(&mut state, append(numbered(session, 2), None, "b")), (gap, 0));
    let expired = rejected(IdentityRejected::SessionExpired);
    assert_eq!(command(&mut state, append(numbered(SessionId(99), 1), None, "b")), (expired.clone(), 0));
    let _ = command(&mut state, append(numbered(session, 1), None, "a"));
    let reused = rejected(IdentityRejected::Reused);
    assert_eq!(command(&mut state, append(numbered(session, 1), None, "other")), (reused.clone(), 0));
    assert_eq!(command(&mut state, append(numbered(session, 1), Some(0), "a")), (reused.clone(), 0));
    let _ = command(&mut state, append(keyed("k", None), None, "c"));
    assert_eq!(command(&mut state, append(keyed("k", None), None, "other")), (reused, 0));
    assert_eq!(
        command(&mut state, Operation::Session(SessionOperation::Close { session })).0,
        Ok(Reply::SessionClosed)
    );
    assert_eq!(command(&mut state, append(numbered(session, 1), None, "a")), (expired, 0));
}

/// The client confirms which responses it has. The other calls are remembered, in any order.
#[test]
fn pipelined_calls_are_remembered_until_they_are_acknowledged() {
    let mut state = state(Limits::default());
    let session = open(&mut state);
    for sequence in 1..=5 {
        let _ = command(&mut state, append(numbered(session, sequence), None, "x"));
    }
    assert_eq!(command(&mut state, append(numbered(session, 3), None, "x")).0, at(3, true));
    let acknowledging = Identity::Session { session, sequence: 6, acknowledged: 4 };
    assert_eq!(command(&mut state, append(acknowledging, None, "x")).0, at(6, false));
    let forgotten = rejected(IdentityRejected::SequenceForgotten);
    assert_eq!(command(&mut state, append(numbered(session, 4), None, "x")), (forgotten, 0));
    assert_eq!(command(&mut state, append(numbered(session, 5), None, "x")).0, at(5, true));
}

/// Expiry uses log time, which only batches advance; a call keeps its session alive.
#[test]
fn idle_sessions_expire_by_log_time() {
    let limits = Limits { session_idle: Duration::from_secs(10), ..Limits::default() };
    let mut state = state(limits);
    let (idle, used) = (open(&mut state), open(&mut state));
    let _ = apply(&mut state, Duration::from_secs(6), append(numbered(used, 1), None, "a"));
    assert_eq!(state.log_time, Duration::from_secs(6));
    let _ = apply(&mut state, Duration::from_secs(6), append(Identity::None, None, "b"));
    let expired = rejected(IdentityRejected::SessionExpired);
    assert_eq!(command(&mut state, append(numbered(idle, 1), None, "c")), (expired, 0));
    assert_eq!(command(&mut state, append(numbered(used, 1), None, "a")).0, at(1, true));
}

/// A key is evicted only by age. A full table rejects new keys and sessions before
/// anything is appended for them.
#[test]
fn a_key_is_never_forgotten_within_its_horizon() {
    let limits = Limits { session_rows: 16, session_idle: Duration::from_secs(10), ..Limits::default() };
    let mut state = state(limits);
    assert_eq!(command(&mut state, append(keyed("first", None), None, "a")).0, at(1, false));
    // Sessions and keys take a row each until the table is full.
    for _ in 0..7 {
        open(&mut state);
    }
    for n in 0..8 {
        assert!(command(&mut state, append(keyed(&n.to_string(), None), None, "b")).0.is_ok());
    }
    let full = rejected(IdentityRejected::TooManySessions);
    for _ in 0..40 {
        assert_eq!(command(&mut state, Operation::Session(SessionOperation::Open)).0, full);
    }
    let tail = state.last_index.0;
    let rejection = rejected(IdentityRejected::TooManyKeys);
    assert_eq!(command(&mut state, append(keyed("late", None), None, "c")), (rejection, 0));
    let _ = apply(&mut state, Duration::from_secs(10), append(keyed("0", None), None, "b"));
    assert_eq!(command(&mut state, append(keyed("first", None), None, "a")), (at(1, true), 0));
    let decoded = SystemState::decode(state.encode());
    assert_eq!(decoded.as_ref(), Ok(&state), "ages are part of the state");
    // A little later the idle sessions have expired, and the keys are old enough to be evicted.
    for n in 0..16 {
        let key = format!("new {n}");
        let (reply, added) = apply(&mut state, Duration::from_secs(1), append(keyed(&key, None), None, "d"));
        assert_eq!((reply, added.len()), (at(tail + 1 + n, false), 1));
    }
    let expired = rejected(IdentityRejected::KeyExpired);
    assert_eq!(command(&mut state, append(keyed("first", Some(0)), None, "a")), (expired, 0));
}

#[test]
fn keys_cannot_crowd_out_sessions() {
    let limits = Limits { session_rows: 16, session_idle: Duration::from_secs(10), ..Limits::default() };
    let filled = |level| {
        let mut state = state_at(level, limits);
        for n in 0..16 {
            let operation = append(keyed(&n.to_string(), None), None, "a");
            assert!(apply(&mut state, Duration::from_millis(100), operation).0.is_ok());
        }
        state
    };
    let full = rejected(IdentityRejected::TooManySessions);
    assert_eq!(
        command(&mut filled(5), Operation::Session(SessionOperation::Open)).0,
        full,
        "as the previous version decides"
    );
    let mut state = filled(6);
    let in_use = |ms| state.sessions.rows_in_use(Duration::from_millis(ms), &limits);
    assert_eq!([1_600, 10_100, 10_550, 11_601].map(in_use), [16, 16, 11, 0]);
    let session = open(&mut state);
    for duplicate in [false, true] {
        for sequence in 1..=3 {
            assert_eq!(
                command(&mut state, append(numbered(session, sequence), None, "b")).0,
                at(16 + sequence, duplicate)
            );
        }
    }
    assert_eq!(
        command(&mut state, Operation::Session(SessionOperation::Open)).0,
        full,
        "the reserve is bounded"
    );
    assert_eq!(command(&mut state, append(keyed("0", None), None, "a")).0, at(1, true), "no key was evicted");
    assert_eq!(SystemState::decode(state.encode()).as_ref(), Ok(&state));
}

#[test]
fn minted_at_beyond_the_end_of_the_log_is_rejected() {
    let operation = |minted_at| append(keyed("key", Some(minted_at)), None, "a");
    let mut state = state_at(6, Limits::default());
    assert_eq!(command(&mut state, operation(1)), (Err(ApplyError::BeyondTail { tail: Index(0) }), 0));
    assert_eq!(command(&mut state, operation(0)), (at(1, false), 1));
    assert_eq!(command(&mut state, operation(9)), (at(1, true), 0), "a duplicate gets its first response");
    assert_eq!(command(&mut state_at(5, Limits::default()), operation(1)), (at(1, false), 1));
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
    assert_eq!(SystemState::decode(bytes.into()), Err(synod_paxos::codec::DecodeError::OutOfOrder));
}

/// A session's id is drawn at random by its member, so it cannot be guessed from another one.
#[test]
fn a_session_has_the_number_that_was_drawn_for_it() {
    let mut state = state(Limits::default());
    let drawn = SessionId(0xfeed_f00d_dead_beef);
    let operation = || Operation::Session(SessionOperation::OpenAs { session: drawn });
    assert_eq!(command(&mut state, operation()).0, Ok(Reply::SessionOpened(drawn)));
    assert_eq!(command(&mut state, operation()).0, rejected(IdentityRejected::TooManySessions));
    assert_eq!(command(&mut state, append(numbered(drawn, 1), None, "a")).0, at(1, false));
    assert_eq!(
        command(&mut state, append(numbered(SessionId(1), 1), None, "a")).0,
        rejected(IdentityRejected::SessionExpired)
    );
    let decoded = SystemState::decode(state.encode());
    assert_eq!(decoded.as_ref(), Ok(&state));
}

/// "A free idempotency key is remembered within the table's limits; if it carries the index seen when it was
/// minted, a retry below the eviction horizon answers `key expired`" (reliability.md, fault 40).
#[test]
fn an_evicted_key_is_rejected_where_it_was_minted_before() {
    let mut state =
        state(Limits { session_rows: 16, session_idle: Duration::from_secs(1), ..Limits::default() });
    assert_eq!(command(&mut state, append(keyed("first", Some(0)), None, "a")).0, at(1, false));
    for n in 0..16 {
        let _ = apply(&mut state, Duration::from_secs(1), append(keyed(&n.to_string(), None), None, "b"));
    }
    assert_eq!(state.sessions.rows(), 16);
    let expired = rejected(IdentityRejected::KeyExpired);
    assert_eq!(command(&mut state, append(keyed("first", Some(0)), None, "a")), (expired, 0));
    // A key that was minted after the horizon was not used before.
    let tail = state.last_index.0;
    assert_eq!(command(&mut state, append(keyed("new", Some(tail)), None, "c")), (at(tail + 1, false), 1));
}

/// Limits that decide how an entry is applied are checked at apply, and changed by an entry.
#[test]
fn limits_and_settings_are_replicated() {
    let mut state = state(Limits::default());
    let settings = Settings {
        limits: Limits { entry_bytes: 2, call_bytes: 4, ..Limits::default() },
        leases: false,
        ..state.settings
    };
    let change = |expected_version| Operation::ChangeSettings { expected_version, settings };
    let changed = command(&mut state, change(1)).0;
    assert_eq!(changed, Ok(Reply::SettingsChanged(Settings { version: 2, ..settings })));
    let moved = Err(ApplyError::Settings(SettingsError::VersionMoved { actual: 2 }));
    assert_eq!(command(&mut state, change(1)).0, moved);
    let large = ApplyError::Invalid(CommandError::EntryTooLarge { bytes: 3, limit: 2 });
    assert_eq!(command(&mut state, append(Identity::None, None, "abc")), (Err(large), 0));
    assert_eq!(command(&mut state, append(Identity::None, None, "ab")), (at(1, false), 1));
    // "The format level rises only through the log", by one, and to what this program reads.
    let higher = Settings { format_level: Settings::FORMAT_LEVEL + 1, ..settings };
    let change = Operation::ChangeSettings { expected_version: 2, settings: higher };
    let origin = Origin { member: MemberId(1), incarnation: Incarnation(1), request: RequestId(1) };
    let value = Value::Batch {
        ballot: BALLOT,
        advance: Duration::ZERO,
        fields: Fields::NONE,
        commands: vec![Command { origin, operation: change }],
    };
    let slot = state.applied.next();
    assert!(state.apply(slot, &value.encode()).is_err(), "unknown to this program: the member halts");
}

/// A batch after a higher LeaderStart is void, so a session's call that was answered with "not appended" may
/// be sent again.
#[test]
fn a_void_batch_leaves_no_row_behind() {
    let mut state = state(Limits::default());
    let session = open(&mut state);
    let leader = Ballot { round: 2, member: MemberId(1) };
    let slot = state.applied.next();
    state.apply(slot, &Value::LeaderStart { ballot: leader }.encode()).unwrap();
    let origin = Origin { member: MemberId(1), incarnation: Incarnation(1), request: RequestId(1) };
    let command = Command { origin, operation: append(numbered(session, 1), None, "a") };
    let batch = |ballot| Value::Batch {
        ballot,
        advance: Duration::ZERO,
        fields: Fields::NONE,
        commands: vec![command.clone()],
    };
    assert_eq!(state.apply(Slot(slot.0 + 1), &batch(BALLOT).encode()), Ok(Effect::None));
    let Ok(Effect::Batch { commands, .. }) = state.apply(Slot(slot.0 + 2), &batch(leader).encode()) else {
        panic!("the new leader's batch counts");
    };
    assert_eq!(commands[0].result, at(1, false));
}

/// docs: protocol.md, "Format level 6". A log of a lower level must keep the indexes that it has assigned.
#[test]
fn a_lower_leader_start_revives_no_batch_from_level_6() {
    for (level, is_void) in [(5, false), (6, true)] {
        let mut state = state_at(level, Limits::default());
        for ballot in [Ballot { round: 2, member: MemberId(1) }, BALLOT] {
            state.apply(state.applied.next(), &Value::LeaderStart { ballot }.encode()).unwrap();
        }
        let origin = Origin { member: MemberId(1), incarnation: Incarnation(1), request: RequestId(1) };
        let commands = vec![Command { origin, operation: append(Identity::None, None, "a") }];
        let batch = Value::Batch { ballot: BALLOT, advance: Duration::ZERO, fields: Fields::NONE, commands };
        let from_snapshot = SystemState::decode(state.encode()).unwrap();
        for mut state in [state, from_snapshot] {
            let effect = state.apply(state.applied.next(), &batch.encode()).unwrap();
            assert_eq!(effect == Effect::None, is_void, "level {level}");
        }
    }
}

/// A fenced append is rejected once a later leadership has started. A retry of one that was appended gets its
/// first response.
#[test]
fn a_fence_holds_back_who_leads_no_more() {
    let mut state = state(Limits::default());
    let start = |state: &mut SystemState, round: u64| {
        let ballot = Ballot { round, member: MemberId(1) };
        let slot = state.applied.next();
        state.apply(slot, &Value::LeaderStart { ballot }.encode()).unwrap();
        slot
    };
    // Higher rounds would make the batches of this test void.
    let first = start(&mut state, 0);
    let fenced = |fence: Slot, key: &str, text: &str| match append(keyed(key, None), None, text) {
        Operation::Append(append) => Operation::FencedAppend { fence, append },
        other => panic!("{other:?}"),
    };
    assert_eq!(command(&mut state, fenced(first, "1", "a")), (at(1, false), 1));
    // A fence of a leadership that a recovery has removed, or an invented one, admits no call.
    let later = Slot(first.0 + 1_000);
    assert_eq!(command(&mut state, fenced(later, "3", "z")), (Err(ApplyError::Fenced { epoch: first }), 0));
    let second = start(&mut state, 0);
    let rejected = Err(ApplyError::Fenced { epoch: second });
    assert_eq!(command(&mut state, fenced(first, "2", "b")), (rejected, 0));
    assert_eq!(command(&mut state, fenced(first, "1", "a")).0, at(1, true), "it is in the log already");
    assert_eq!(
        command(&mut state, fenced(second, "2", "b")),
        (at(2, false), 1),
        "the refusal used nothing up"
    );
    assert_eq!(command(&mut state, append(Identity::None, None, "c")).0, at(3, false), "no fence, no bound");
}

/// The same key with other headers is other content.
#[test]
fn headers_tell_another_append_from_a_repeat() {
    let mut state = state(Limits::default());
    let with = |header: Option<&str>| {
        let headers = header.iter().map(|value| ("a".to_owned(), (*value).to_owned())).collect();
        let entries = vec![Entry::new("x".into(), &headers).unwrap()];
        Operation::Append(Append { identity: keyed("k", None), expected_index: None, entries })
    };
    assert_eq!(command(&mut state, with(Some("1"))), (at(1, false), 1));
    assert_eq!(command(&mut state, with(Some("1"))), (at(1, true), 0));
    for other in [None, Some("2")] {
        let reused =
            Err(ApplyError::Identity(synod_paxos::state_machine::sessions::IdentityRejected::Reused));
        assert_eq!(command(&mut state, with(other)), (reused, 0));
    }
}

/// docs: tracing.md: a retried append has another span, and is still a duplicate.
#[test]
fn a_trace_tells_no_append_from_another() {
    let mut state = state(Limits::default());
    let with = |key: &str, headers: &[(&str, &str)]| {
        let headers = headers.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let entries = vec![Entry::new("x".into(), &headers).unwrap()];
        Operation::Append(Append { identity: keyed(key, None), expected_index: None, entries })
    };
    assert_eq!(command(&mut state, with("k", &[("traceparent", "1")])), (at(1, false), 1));
    for same in [&[][..], &[("traceparent", "2")]] {
        assert_eq!(command(&mut state, with("k", same)), (at(1, true), 0));
    }
    assert_eq!(
        command(&mut state, with("l", &[("a", "1"), ("traceparent", "1"), ("z", "")])),
        (at(2, false), 1)
    );
    assert_eq!(command(&mut state, with("l", &[("a", "1"), ("z", "")])), (at(2, true), 0));
    for other in [&[("a", "1")][..], &[("a", "2"), ("traceparent", "1"), ("z", "")], &[("traceparent", "1")]]
    {
        let reused =
            Err(ApplyError::Identity(synod_paxos::state_machine::sessions::IdentityRejected::Reused));
        assert_eq!(command(&mut state, with("l", other)), (reused, 0));
    }
}

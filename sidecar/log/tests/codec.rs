//! Properties of the stored formats: encoded values are decoded unchanged, and no input makes a decoder panic
//! (docs: reference/reliability.md, fault 53).

use bytes::Bytes;
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::time::Duration;
use synod_log::membership::{Change, ConfigurationEntry};
use synod_log::query::TermKey;
use synod_log::settings::{Limits, Retention};
use synod_log::state_machine::SystemState;
use synod_log::value::{
    Append, Checkpoint, CheckpointOperation, Command, Condition, ConsumerOperation, Entry, Identity,
    Operation, Origin, SessionOperation, Value,
};
use synod_log::{
    Ballot, ClusterId, Digest, Genesis, Incarnation, Index, MemberId, RequestId, SessionId, Settings, Slot,
    Time, limits,
};

fn ballot() -> impl Strategy<Value = Ballot> {
    (any::<u64>(), any::<u64>()).prop_map(|(round, member)| Ballot { round, member: MemberId(member) })
}

fn identity() -> impl Strategy<Value = Identity> {
    let key = prop::collection::vec(any::<u8>(), 1..limits::KEY_BYTES);
    prop_oneof![
        Just(Identity::None),
        (any::<u64>(), 1..u64::MAX, any::<u64>()).prop_map(|(session, sequence, acknowledged)| {
            Identity::Session { session: SessionId(session), sequence, acknowledged }
        }),
        (key, prop::option::of(any::<u64>()))
            .prop_map(|(key, minted)| Identity::Key { key: key.into(), minted_at: minted.map(Index) }),
    ]
}

fn settings() -> impl Strategy<Value = Settings> {
    (any::<u64>(), any::<bool>(), prop::option::of(0..u64::MAX), 16..1_000_000_u32).prop_map(
        |(version, leases, entries, session_rows)| Settings {
            version,
            leases,
            limits: Limits { session_rows, ..Limits::default() },
            retention: Retention { entries, bytes: entries, age: entries.map(Duration::from_nanos) },
            ..Settings::default()
        },
    )
}

fn entry() -> impl Strategy<Value = Entry> {
    let headers = prop::collection::btree_map("[a-z0-9-]{1,20}", ".{0,20}", 0..4);
    let payload = prop::collection::vec(any::<u8>(), 0..40);
    let entry = |payload: Vec<u8>, headers| Entry::new(payload.into(), &headers).expect("within its bounds");
    prop_oneof![
        payload.clone().prop_map(|payload| Bytes::from(payload).into()),
        (payload, headers).prop_map(move |(payload, headers)| entry(payload, headers)),
    ]
}

fn operation() -> impl Strategy<Value = Operation> {
    let append = || {
        let entries = prop::collection::vec(entry(), 1..6);
        (identity(), prop::option::of(any::<u64>()), entries).prop_map(|(identity, expected, entries)| {
            Append { identity, ..Append::of(entries) }
                .with_condition(expected.map(Index).map(Condition::at_tail))
        })
    };
    prop_oneof![
        4 => append().prop_map(Operation::Append),
        2 => (any::<u64>(), append())
            .prop_map(|(fence, append)| Operation::FencedAppend { fence: Slot(fence), append }),
        1 => Just(Operation::Session(SessionOperation::Open)),
        1 => any::<u64>().prop_map(|id| Operation::Session(SessionOperation::Close { session: SessionId(id) })),
        1 => ("[a-z0-9-]{1,40}", any::<u64>())
            .prop_map(|(name, index)| Operation::Consumer(ConsumerOperation::Set { name, index: Index(index) })),
        1 => ("[a-z0-9-]{1,40}", any::<u64>())
            .prop_map(|(name, index)| Operation::Consumer(ConsumerOperation::Advance { name, index: Index(index) })),
        1 => ("[a-z0-9-]{1,40}", any::<u64>())
            .prop_map(|(name, index)| Operation::Consumer(ConsumerOperation::Seek { name, index: Index(index) })),
        1 => ("[a-z]", 0..4_u64, 0..40_u64).prop_map(|(name, index, seconds)| Operation::Consumer(ConsumerOperation::Lease {
            name,
            index: Index(index),
            expiry: Duration::from_secs(seconds),
        })),
        1 => "[a-z0-9-]{1,40}".prop_map(|name| Operation::Consumer(ConsumerOperation::Remove { name })),
        1 => (any::<[u64; 2]>(), any::<[u8; 32]>()).prop_map(|([index, length], digest)| {
            Operation::Checkpoint(CheckpointOperation::Save { name: "app".into(), checkpoint: Checkpoint { index: Index(index), length, digest: Digest(digest) } })
        }),
        1 => (any::<u64>(), settings()).prop_map(|(expected_version, settings)| {
            Operation::ChangeSettings { expected_version, settings }
        }),
    ]
}

fn command() -> impl Strategy<Value = Command> {
    (any::<[u64; 3]>(), operation()).prop_map(|([m, i, r], operation)| Command {
        origin: Origin { member: MemberId(m), incarnation: Incarnation(i), request: RequestId(r) },
        operation,
    })
}

fn change() -> impl Strategy<Value = Change> {
    prop_oneof![
        (any::<u64>(), "[a-z0-9-]{0,40}")
            .prop_map(|(m, name)| Change::AddLearner { member: MemberId(m), name }),
        any::<u64>().prop_map(|m| Change::Promote { member: MemberId(m) }),
        any::<u64>().prop_map(|m| Change::Demote { member: MemberId(m) }),
        any::<u64>().prop_map(|m| Change::Remove { member: MemberId(m) }),
    ]
}

fn time() -> impl Strategy<Value = Option<Time>> {
    prop_oneof![Just(0), 0..Time::LATEST.0, any::<u64>()].prop_map(|micros| Time(micros).for_entry())
}

fn value() -> impl Strategy<Value = Value> {
    prop_oneof![
        Just(Value::NoOp),
        (ballot(), any::<[u8; 16]>())
            .prop_map(|(ballot, key)| Value::LeaderStart { ballot, key: TermKey(key) }),
        (ballot(), any::<u64>(), time(), prop::collection::vec(command(), 0..4)).prop_map(
            |(ballot, nanos, time, commands)| {
                Value::Batch { ballot, advance: Duration::from_nanos(nanos), time, commands }
            }
        ),
        compact_batch(),
        Just(Value::SnapshotPoint),
        any::<u64>().prop_map(|slot| Value::Trim { through: Slot(slot) }),
        (any::<u64>(), any::<[u8; 16]>(), change()).prop_map(|(expected_version, operation, change)| {
            Value::Configuration(ConfigurationEntry { expected_version, operation, change })
        }),
    ]
}

/// A compact batch whose commands often share a member, a session and a shape.
fn compact_batch() -> impl Strategy<Value = Value> {
    let number = || prop_oneof![1..4_u64, 1..u64::MAX];
    let session = (1..3_u64, number(), number()).prop_map(|(session, sequence, acknowledged)| {
        Identity::Session { session: SessionId(session), sequence, acknowledged }
    });
    let entries = prop::collection::vec(entry(), 1..3);
    let append =
        (prop_oneof![session, identity()], entries, 0..4_u8).prop_map(|(identity, entries, grant)| {
            let mut append = Append { identity, ..Append::of(entries) };
            if grant > 1 {
                append.set_grant(&format!("grant-{grant}").into());
            }
            append
        });
    let operation = prop_oneof![3 => append.prop_map(Operation::Append), 1 => operation()];
    let command = (1..3_u64, 1..3_u64, number(), operation).prop_map(|(m, i, r, operation)| Command {
        origin: Origin { member: MemberId(m), incarnation: Incarnation(i), request: RequestId(r) },
        operation,
    });
    (ballot(), prop::collection::vec(command, 0..12)).prop_map(|(ballot, commands)| {
        let time = Some(Time(7));
        Value::Batch { ballot, advance: Duration::ZERO, time, commands }
    })
}

fn genesis() -> Genesis {
    let members = (1..=3).map(|m| (MemberId(m), format!("log-{m}"))).collect();
    Genesis::new(ClusterId([7; 16]), members)
}

proptest! {
    #[test]
    fn values_round_trip(value in value()) {
        prop_assert_eq!(Value::decode(value.encode()), Ok(value));
    }

    /// Rows are compared and chained by their bytes.
    #[test]
    #[ignore = "suite: workspace"]
    fn compact_batch_has_one_encoding(value in compact_batch()) {
        let bytes = value.encode();
        prop_assert_eq!(Value::decode(bytes.clone()), Ok(value));
        for (at, bit) in (0..bytes.len()).flat_map(|at| [(at, 1), (at, 2), (at, 4)]) {
            let mut changed = bytes.to_vec();
            changed[at] ^= bit;
            if let Ok(other) = Value::decode(changed.clone().into()) {
                prop_assert_eq!(other.encode(), changed);
            }
        }
    }

    #[test]
    fn value_decoder_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        let _ = Value::decode(Bytes::from(bytes));
    }

    #[test]
    fn corrupt_value_never_decodes_as_the_original(value in value(), at in any::<prop::sample::Index>(), cut: bool) {
        let mut bytes = value.encode().to_vec();
        let at = at.index(bytes.len());
        if cut { bytes.truncate(at) } else { bytes[at] ^= 0x40 }
        prop_assert_ne!(Value::decode(Bytes::from(bytes)), Ok(value));
    }

    #[test]
    fn state_decoder_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        let mut bytes = bytes;
        if let Some(first) = bytes.first_mut() { *first = 1 }
        let _ = SystemState::decode(Bytes::from(bytes.clone()));
        let _ = Genesis::decode(Bytes::from(bytes));
    }

    #[test]
    fn system_state_round_trips_after_every_slot(values in prop::collection::vec(value(), 0..20)) {
        let mut state = SystemState::new(&genesis());
        for (slot, value) in (1..).zip(&values) {
            state.apply(Slot(slot), &value.encode()).expect("values of this program decode");
        }
        prop_assert_eq!(SystemState::decode(state.encode()), Ok(state));
    }
}

#[test]
fn an_empty_entry_is_valid_and_a_large_one_is_not() {
    let command = |entries: Vec<Bytes>| Command {
        origin: Origin { member: MemberId(1), incarnation: Incarnation(1), request: RequestId(1) },
        operation: Operation::Append(Append::plain(entries)),
    };
    assert_eq!(command(vec![Bytes::new()]).validate(), Ok(()));
    assert!(command(Vec::new()).validate().is_err());
    assert_eq!(command(vec![Bytes::from(vec![0; limits::ENTRY_BYTES])]).validate(), Ok(()));
    assert!(command(vec![Bytes::from(vec![0; limits::ENTRY_BYTES + 1])]).validate().is_err());
    assert!(
        command(vec![Bytes::from(vec![0; limits::ENTRY_BYTES]), Bytes::from_static(b"x")])
            .validate()
            .is_err()
    );
    assert!(command(vec![Bytes::new(); limits::BATCH_ENTRIES + 1]).validate().is_err());
}

#[test]
fn genesis_round_trips_and_is_bounded() {
    let good = genesis();
    assert_eq!(Genesis::decode(good.encode()), Ok(good.clone()));
    assert_eq!(good.digest(), good.digest());
    for bad in [
        Genesis { members: BTreeMap::new(), ..good.clone() },
        Genesis { members: [(MemberId(0), String::new())].into(), ..good.clone() },
        Genesis { alpha: 0, ..good.clone() },
        Genesis { members: [(MemberId(1), "x".repeat(254))].into(), ..good.clone() },
    ] {
        assert!(bad.validate().is_err(), "{bad:?}");
        assert!(Genesis::decode(bad.encode()).is_err(), "{bad:?}");
    }
}

/// docs: design/performance.md, "Compact batches". These bytes are on disks: they must not change.
#[test]
fn append_in_a_run_takes_six_bytes_more_than_its_payload() {
    let command = |number: u64| {
        let identity = Identity::Session { session: SessionId(9), sequence: 500 + number, acknowledged: 400 };
        let origin =
            Origin { member: MemberId(3), incarnation: Incarnation(1), request: RequestId(70 - number) };
        Command {
            origin,
            operation: Operation::Append(Append { identity, ..Append::plain(vec!["abc".into()]) }),
        }
    };
    let batch = |count| {
        let (time, commands) = (Some(Time(7)), (0..count).map(command).collect());
        Value::Batch { ballot: Ballot::ZERO, advance: Duration::ZERO, time, commands }
    };
    let (one, two) = (batch(1).encode(), batch(2).encode());
    assert_eq!(two.len() - one.len(), 6 + 3);
    assert_eq!(two[..11], [0x84, 2, 0x82, 0, 0, 0x82, 0, 0, 7, 2, 0]);
    assert_eq!(two[11..22], [0, 3, b'a', b'b', b'c', 0, 3, b'a', b'b', b'c', 2]);
    assert_eq!(two[two.len() - 4..], [7, 1, 2, 0]);
}

#[test]
fn composed_entry_equals_one_that_is_built_in_steps() {
    let long = "é".repeat(200);
    for headers in [&[][..], &[("a", "")], &[("a", &long[..]), ("b", "2")]] {
        for (event_type, tags) in [("", &[][..]), ("paid", &[]), ("", &["a:1"]), ("paid", &["a:1", "b"])] {
            let map = headers.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
            let owned = Vec::from_iter(tags.iter().map(|tag| (*tag).to_owned()));
            let expected = Entry::new("x".into(), &map).unwrap().with_tags(event_type, &owned).unwrap();
            assert_eq!(expected.headers(), map);
            assert_eq!(Entry::compose("x".into(), headers, event_type, tags), Ok(expected));
        }
    }
}

/// A retry has another trace span, or none.
#[test]
fn digest_ignores_only_the_trace_header() {
    let long = "x".repeat(300);
    let digest = |headers: &[(&str, &str)], tags: &[&str]| {
        let mut headers = headers.to_vec();
        headers.sort_unstable();
        Append::of([Entry::compose("x".into(), &headers, "", tags).unwrap()]).digest()
    };
    let mut digests = Vec::new();
    for tags in [&[][..], &["a:1"]] {
        for others in [&[][..], &[("a", "1")], &[("z", "1")], &[("a", &long[..]), ("z", "traceparent")]] {
            let traced = [others, &[("traceparent", "00-1-2-01")]].concat();
            assert_eq!(digest(&traced, tags), digest(others, tags));
            digests.push(digest(others, tags));
        }
    }
    assert_eq!(std::collections::BTreeSet::from_iter(&digests).len(), digests.len());
}

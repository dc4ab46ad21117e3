//! Tests every field of every operation, change and genesis at its bounds, one below and one above. Accepted
//! values are read back unchanged, applied, and read back from a snapshot; values out of bounds are rejected
//! (docs: design/protocol.md, "Undecodable values").

use bytes::Bytes;
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::time::Duration;
use synod_log::membership::{Change, ConfigurationEntry};
use synod_log::settings::{ElectionSettings, Limits, Retention};
use synod_log::state_machine::SystemState;
use synod_log::value::{
    Append, Checkpoint, CheckpointOperation, Command, Condition, ConsumerOperation, Entry, HeaderError,
    Identity, Operation, Origin, SessionOperation, Value,
};
use synod_log::{
    Ballot, ClusterId, Digest, Genesis, Incarnation, Index, MemberId, RequestId, SessionId, Settings, Slot,
    Time, limits, names,
};

const BALLOT: Ballot = Ballot { round: u64::MAX, member: MemberId(u64::MAX) };

fn genesis() -> Genesis {
    let members = (1..=3).map(|m| (MemberId(m), format!("log-{m}"))).collect();
    Genesis::new(ClusterId([7; 16]), members)
}

fn command(operation: Operation) -> Command {
    let origin = Origin {
        member: MemberId(u64::MAX),
        incarnation: Incarnation(u64::MAX),
        request: RequestId(u64::MAX),
    };
    Command { origin, operation }
}

/// Reads a value back, applies it in the slot in which a leader would have proposed it, and reads the state
/// back.
fn assert_round_trips(value: &Value) {
    let bytes = value.encode_checked().unwrap_or_else(|| panic!("not read back: {value:?}"));
    let mut state = SystemState::new(&genesis());
    state.apply(Slot(1), &bytes).unwrap_or_else(|error| panic!("{error}: {value:?}"));
    assert_eq!(state.check_invariants(), Ok(()), "{value:?}");
    assert_eq!(SystemState::decode(state.encode()), Ok(state), "{value:?}");
}

fn round_trips_if_valid(operation: Operation) -> bool {
    let command = command(operation);
    let accepted = command.validate().is_ok();
    if accepted {
        assert_eq!(Command::decode(command.encode()).as_ref(), Ok(&command));
        assert_round_trips(&Value::Batch {
            ballot: BALLOT,
            advance: Duration::from_nanos(u64::MAX),
            time: Time(u64::MAX).for_entry(),
            commands: vec![command],
        });
    }
    accepted
}

/// Returns numbers around the bounds of every width and around `bounds`.
fn boundary_values(bounds: &[u64]) -> Vec<u64> {
    let all = bounds.iter().copied().chain([0, 1, u64::from(u32::MAX), 1 << 62, u64::MAX]);
    let mut all: Vec<u64> = all.flat_map(|n| [n.saturating_sub(1), n, n.saturating_add(1)]).collect();
    all.sort_unstable();
    all.dedup();
    all
}

/// Returns names around the bounds, with single-byte and multi-byte characters, and whether each is valid.
fn boundary_names() -> Vec<(String, bool)> {
    let bound = limits::NAME_BYTES;
    let mut all = vec![(String::new(), false), ("a".into(), true), ("Zoë's 名".into(), true)];
    all.extend([bound - 1, bound].map(|n| ("x".repeat(n), true)));
    all.extend([bound + 1, bound + 2, 65_536].map(|n| ("x".repeat(n), false)));
    // 84 characters of three bytes make 252 bytes, so another two-byte character exceeds the limit.
    all.extend([("名".repeat(84), true), (format!("{}x", "名".repeat(84)), true)]);
    all.extend([(format!("{}é", "名".repeat(84)), false)]);
    all.extend(["\n", "a\nb", "a\r", "\t", "\0", "\u{7f}", "\u{85}"].map(|name| (name.into(), false)));
    all
}

#[test]
fn one_rule_validates_all_names() {
    for (name, good) in boundary_names() {
        assert_eq!(names::check(&name).is_ok(), good, "{name:?}");
        let index = Index(0);
        assert_eq!(
            round_trips_if_valid(Operation::Consumer(ConsumerOperation::Set { name: name.clone(), index })),
            good,
            "{name:?}"
        );
        round_trips_if_valid(Operation::Consumer(ConsumerOperation::Advance { name: name.clone(), index }));
        round_trips_if_valid(Operation::Consumer(ConsumerOperation::Remove { name: name.clone() }));
        let change = Change::AddLearner { member: MemberId(9), name: name.clone() };
        let entry = ConfigurationEntry { expected_version: 1, operation: [1; 16], change };
        assert_eq!(entry.validate().is_ok(), good, "{name:?}");
        if good {
            assert_round_trips(&Value::Configuration(entry));
        }
        let mut founding = genesis();
        founding.members.insert(MemberId(9), name.clone());
        assert_eq!(founding.validate().is_ok(), good, "{name:?}");
        if good {
            assert_eq!(Genesis::decode(founding.encode()), Ok(founding));
        }
    }
}

#[test]
fn configuration_changes_round_trip_with_any_numbers() {
    for number in boundary_values(&[]) {
        let member = MemberId(number);
        for change in [
            Change::AddLearner { member, name: "n".into() },
            Change::Promote { member },
            Change::Remove { member },
        ] {
            for expected_version in [0, 1, number] {
                let operation = [0xff; 16];
                assert_round_trips(&Value::Configuration(ConfigurationEntry {
                    expected_version,
                    operation,
                    change: change.clone(),
                }));
            }
        }
        assert_round_trips(&Value::Trim { through: Slot(number) });
        assert_round_trips(&Value::LeaderStart {
            ballot: Ballot { round: number, member },
            key: synod_log::query::TermKey([255; 16]),
        });
    }
}

#[test]
fn appends_are_bounded_in_each_field() {
    let append = |identity, expected: Option<u64>, sizes: &[usize]| {
        let entries = sizes.iter().map(|n| Bytes::from(vec![7; *n]).into());
        round_trips_if_valid(Operation::Append(
            Append { identity, ..Append::of(entries) }
                .with_condition(expected.map(Index).map(Condition::at_tail)),
        ))
    };
    let most = limits::ENTRY_BYTES;
    for (sizes, good) in [
        (vec![], false),
        (vec![0], true),
        (vec![most - 1], true),
        (vec![most], true),
        (vec![most + 1], false),
        (vec![most - 1, 1], true),
        (vec![most - 1, 2], false),
        (vec![0; limits::BATCH_ENTRIES - 1], true),
        (vec![0; limits::BATCH_ENTRIES], true),
        (vec![0; limits::BATCH_ENTRIES + 1], false),
    ] {
        assert_eq!(append(Identity::None, None, &sizes), good, "{} entries", sizes.len());
    }
    let bound = limits::KEY_BYTES;
    for (bytes, good) in [(0, false), (1, true), (bound - 1, true), (bound, true), (bound + 1, false)] {
        for minted_at in [None, Some(Index(0)), Some(Index(u64::MAX))] {
            let key = Bytes::from(vec![0xfe; bytes]);
            assert_eq!(append(Identity::Key { key, minted_at }, None, &[1]), good, "a key of {bytes} bytes");
        }
    }
    for number in boundary_values(&[]) {
        let session = SessionId(number);
        for (sequence, acknowledged) in [(number, 0), (1, number)] {
            let identity = Identity::Session { session, sequence, acknowledged };
            assert_eq!(append(identity, Some(number), &[1]), sequence > 0);
        }
    }
}

/// Whether an entry with these headers and this payload size is accepted. Accepted entries must pass all
/// other steps.
fn is_entry_accepted(headers: BTreeMap<String, String>, payload: usize) -> Result<bool, HeaderError> {
    let entry = Entry::new(vec![7; payload].into(), &headers)?;
    assert_eq!(entry.headers(), headers);
    let append = Append::of([Bytes::from("plain").into(), entry]);
    let fenced = Operation::FencedAppend { fence: Slot(0), append: append.clone() };
    let taken = round_trips_if_valid(Operation::Append(append));
    assert_eq!(round_trips_if_valid(fenced), taken);
    Ok(taken)
}

#[test]
fn headers_are_bounded_in_each_field() {
    let one = |name: String, value: String| is_entry_accepted(BTreeMap::from([(name, value)]), 1);
    let bound = limits::HEADER_NAME_BYTES;
    for (bytes, good) in
        [(0, false), (1, true), (bound - 1, true), (bound, true), (bound + 1, false), (300, false)]
    {
        assert_eq!(one("a".repeat(bytes), String::new()) == Ok(true), good, "a name of {bytes} bytes");
    }
    for (name, good) in
        [("az-09", true), ("$Aa", true), ("a_b", true), ("a b", false), ("é", false), ("a\n", false)]
    {
        assert_eq!(one(name.into(), "v".into()) == Ok(true), good, "{name:?}");
    }
    let bound = limits::HEADER_VALUE_BYTES;
    for (bytes, good) in
        [(0, true), (1, true), (bound - 1, true), (bound, true), (bound + 1, false), (1 << 20, false)]
    {
        assert_eq!(one("a".into(), "v".repeat(bytes)) == Ok(true), good, "a value of {bytes} bytes");
    }
    assert_eq!(one("a".into(), "\0\n\u{7f}grün".into()), Ok(true), "any text");
    let many = |count: usize| (0..count).map(|n| (format!("h{n}"), String::new())).collect();
    let bound = limits::HEADERS;
    for (count, good) in [(1, true), (bound - 1, true), (bound, true), (bound + 1, false), (5_000, false)] {
        assert_eq!(is_entry_accepted(many(count), 0) == Ok(true), good, "{count} headers");
    }
    // Headers count with their encoded size; the other entry has five bytes.
    let headers = || BTreeMap::from([("a".to_owned(), "v".repeat(1_000))]);
    let beside = Entry::new(Bytes::new(), &headers()).unwrap().size();
    assert!((1_001..1_020).contains(&beside), "{beside}");
    for (payload, good) in [(0, true), (1, false)] {
        assert_eq!(is_entry_accepted(headers(), limits::ENTRY_BYTES - 5 - beside + payload), Ok(good));
    }
}

#[test]
fn any_valid_time_round_trips() {
    for number in boundary_values(&[Time::LATEST.0]) {
        let time = Time(number).for_entry();
        let value = Value::Batch { ballot: BALLOT, advance: Duration::ZERO, time, commands: Vec::new() };
        assert_round_trips(&value);
        let retained = (number > 0).then(|| Time(number).min(Time::LATEST));
        assert_eq!(value.time(), retained);
    }
}

#[test]
fn consumers_sessions_and_checkpoints_round_trip_with_any_numbers() {
    for number in boundary_values(&[]) {
        let (index, name) = (Index(number), || "c".to_owned());
        assert!(round_trips_if_valid(Operation::Consumer(ConsumerOperation::Set { name: name(), index })));
        assert!(round_trips_if_valid(Operation::Consumer(ConsumerOperation::Advance {
            name: name(),
            index
        })));
        assert!(round_trips_if_valid(Operation::Consumer(ConsumerOperation::Seek { name: name(), index })));
        let lease = |expiry| Operation::Consumer(ConsumerOperation::Lease { name: name(), index, expiry });
        let bounds = limits::CONSUMER_EXPIRY;
        let nanosecond = Duration::from_nanos(1);
        for (expiry, good) in [
            (Duration::ZERO, true),
            (*bounds.start(), true),
            (*bounds.start() - nanosecond, false),
            (*bounds.end(), true),
            (*bounds.end() + nanosecond, false),
            (Duration::MAX, false),
        ] {
            assert_eq!(round_trips_if_valid(lease(expiry)), good, "{expiry:?}");
        }
        assert!(round_trips_if_valid(Operation::Session(SessionOperation::OpenAs {
            session: SessionId(number)
        })));
        assert!(round_trips_if_valid(Operation::Session(SessionOperation::Close {
            session: SessionId(number)
        })));
        let checkpoint = Checkpoint { index, length: number, digest: Digest([0xff; 32]) };
        assert!(round_trips_if_valid(Operation::Checkpoint(CheckpointOperation::Save {
            name: "app".into(),
            checkpoint
        })));
    }
    assert!(round_trips_if_valid(Operation::Session(SessionOperation::Open)));
    assert!(round_trips_if_valid(Operation::Consumer(ConsumerOperation::Remove { name: "c".into() })));
}

/// Sets one setting after the other to every number around its bounds.
#[test]
fn settings_are_bounded_in_each_field() {
    let change = |expected_version, settings: Settings| {
        let founding = Genesis { settings, ..genesis() };
        let founds = founding.validate().is_ok();
        if founds {
            assert_eq!(Genesis::decode(founding.encode()), Ok(founding));
        }
        let accepted = round_trips_if_valid(Operation::ChangeSettings { expected_version, settings });
        assert_eq!(founds, accepted, "{settings:?}");
        accepted
    };
    let now = Settings::default();
    let years = 100 * 365 * 24 * 3_600 * 1_000_000_000_u64;
    let bounds = [
        1_000_000,
        1_000_000_000,
        3_600_000_000_000,
        years,
        limits::ENTRY_BYTES as u64,
        16,
        limits::SESSION_ROWS as u64,
        20,
        1 << 20,
    ];
    let mut accepted = 0;
    for number in boundary_values(&bounds) {
        let (span, short) = (Duration::from_nanos(number), u32::try_from(number).ok());
        let mut wanted = vec![
            Settings { version: number, ..now },
            Settings { election: ElectionSettings { heartbeat: span, ..now.election }, ..now },
            Settings { election: ElectionSettings { timeout: span, ..now.election }, ..now },
            Settings { limits: Limits { session_idle: span, ..now.limits }, ..now },
            Settings { retention: Retention { entries: Some(number), ..now.retention }, ..now },
            Settings { retention: Retention { bytes: Some(number), ..now.retention }, ..now },
            Settings { retention: Retention { age: Some(span), ..now.retention }, ..now },
        ];
        wanted.extend(short.into_iter().flat_map(|n| {
            [
                Settings { clock_drift_percent: n, ..now },
                Settings { limits: Limits { entry_bytes: n, ..now.limits }, ..now },
                Settings { limits: Limits { entry_bytes: 1, request_bytes: n, ..now.limits }, ..now },
                Settings { limits: Limits { session_rows: n, ..now.limits }, ..now },
                Settings { chain_interval: n, ..now },
                Settings { format_level: n, ..now },
            ]
        }));
        accepted += wanted.into_iter().filter(|settings| change(1, *settings)).count();
        change(number, now);
    }
    assert!(accepted > 100, "most numbers are within some bound: {accepted}");
    // Durations whose nanoseconds exceed 64 bits, which a request in milliseconds can contain.
    let age = Some(Duration::from_millis(u64::MAX));
    assert!(!change(1, Settings { retention: Retention { age, ..now.retention }, ..now }));
    let session_idle = Duration::from_millis(u64::MAX);
    assert!(!change(1, Settings { limits: Limits { session_idle, ..now.limits }, ..now }));
}

#[test]
fn full_batch_with_the_longest_names_round_trips() {
    let name = "x".repeat(limits::NAME_BYTES);
    let mut commands =
        vec![command(Operation::Append(Append::plain(vec![vec![7; limits::BATCH_BYTES].into()])))];
    commands.resize(
        limits::BATCH_ENTRIES,
        command(Operation::Consumer(ConsumerOperation::Set { name: name.clone(), index: Index(u64::MAX) })),
    );
    assert_round_trips(&Value::Batch {
        ballot: BALLOT,
        advance: Duration::ZERO,
        time: Some(Time::LATEST),
        commands,
    });
    let member = |n| (MemberId(n), name.clone());
    assert_round_trips(&Value::Recovered { members: (1..=limits::MEMBERS as u64).map(member).collect() });
}

proptest! {
    #[test]
    fn any_valid_name_round_trips(name in ".{0,260}") {
        let index = Index(0);
        prop_assert_eq!(round_trips_if_valid(Operation::Consumer(ConsumerOperation::Set { name: name.clone(), index })), names::check(&name).is_ok());
    }
}

/// docs: reference/reliability.md, "Bounds": each full table of the replicated state can be freed again.
#[test]
fn full_tables_accept_rows_after_a_removal() {
    fn apply(state: &mut SystemState, value: &Value) {
        state.apply(state.applied().next(), &value.encode()).unwrap();
    }
    fn run(state: &mut SystemState, operation: Operation) {
        let commands = vec![command(operation)];
        apply(state, &Value::Batch { ballot: BALLOT, advance: Duration::ZERO, time: None, commands });
    }
    fn change(state: &mut SystemState, change: Change) {
        let expected_version = state.configurations().latest().version;
        apply(
            state,
            &Value::Configuration(ConfigurationEntry { expected_version, operation: [1; 16], change }),
        );
        (0..state.configurations().alpha()).for_each(|_| apply(state, &Value::NoOp));
    }
    let state = &mut SystemState::new(&genesis());
    let register =
        |n: usize| Operation::Consumer(ConsumerOperation::Set { name: n.to_string(), index: Index(0) });
    (0..=limits::CONSUMERS).for_each(|n| run(state, register(n)));
    assert_eq!(state.consumers().positions().len(), limits::CONSUMERS);
    run(state, Operation::Consumer(ConsumerOperation::Remove { name: "0".into() }));
    run(state, register(limits::CONSUMERS));
    assert!(state.consumers().positions().contains_key(&limits::CONSUMERS.to_string()));

    let add = |n: u64| Change::AddLearner { member: MemberId(n), name: "learner".into() };
    (4..=40).for_each(|n| change(state, add(n)));
    assert_eq!(state.configurations().latest().members.len(), limits::MEMBERS);
    change(state, Change::Remove { member: MemberId(4) });
    change(state, add(40));
    assert!(state.configurations().latest().members.contains_key(&MemberId(40)));

    for index in 1..=limits::CHECKPOINTS as u64 + 1 {
        run(state, Operation::Append(Append::plain(vec![Bytes::new()])));
        let checkpoint = Checkpoint { index: Index(index), length: 0, digest: Digest([0; 32]) };
        run(state, Operation::Checkpoint(CheckpointOperation::Save { name: "app".into(), checkpoint }));
    }
    assert_eq!(
        (state.checkpoints().get("app").len(), state.checkpoints().get("app")[0].index),
        (limits::CHECKPOINTS, Index(2))
    );
}

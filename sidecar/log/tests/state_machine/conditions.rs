//! Conditions and indexed keys: the cases that the simulator reaches rarely or never.

use super::*;
use synod_log::query::{Query, QueryItem};
use synod_log::retention::{Policy, Rule};
use synod_log::value::HistoryOperation;
use synod_log::value::IndexCheck;

pub(super) fn query(tags: &[&str]) -> Query {
    Query::new(vec![QueryItem { types: Vec::new(), tags: tags.iter().map(|tag| (*tag).into()).collect() }])
        .unwrap()
}

pub(super) fn tagged(tags: &[&str]) -> Append {
    let tags: Vec<String> = tags.iter().map(|tag| (*tag).into()).collect();
    Append {
        entries: [Entry::from(Bytes::new()).with_tags("", &tags).unwrap()].into(),
        ..Append::plain(Vec::new())
    }
}

pub(super) fn conditional(tags: &[&str], after: u64, retained_only: bool) -> Append {
    let fail_if = query(tags).terms(HASHER);
    tagged(tags).with_condition(Some(Condition {
        categories: Vec::new(),
        fail_if,
        after: Index(after),
        retained_only,
        exact: false,
        state_token: 0,
        state_index: Index(0),
    }))
}

/// An append to a stream that expects its version.
pub(super) fn versioned(stream: &str, version: u64) -> Append {
    let fail_if = query(&[stream]).terms(HASHER);
    tagged(&[stream]).with_condition(Some(Condition {
        categories: Vec::new(),
        fail_if,
        after: Index(version),
        retained_only: false,
        exact: true,
        state_token: 0,
        state_index: Index(0),
    }))
}

fn keyed(key: &str, minted_at: Option<u64>, append: Append) -> Append {
    let mut append = Append { identity: key_identity(key, minted_at), ..append };
    append.index_key();
    append
}

pub(super) fn run(state: &mut SystemState, append: Append) -> Result<Reply, ApplyError> {
    command(state, Operation::Append(append)).0
}

/// Truncates all streams, adds a snapshot point and trims to it. Returns whether the trim took effect.
pub(super) fn trim_all(state: &mut SystemState) -> bool {
    let policy =
        Policy { rules: vec![Rule::TRUNCATE_OTHERS], grace_period: Default::default(), ..Policy::default() };
    command(state, HistoryOperation::SetPolicy(policy).into()).0.unwrap();
    let through = state.applied().next();
    state.apply(through, &Value::SnapshotPoint.encode()).unwrap();
    matches!(state.apply(through.next(), &Value::Trim { through }.encode()), Ok(Effect::Trim(_)))
}

#[test]
fn the_state_does_not_grow_with_the_number_of_streams_or_keys() {
    let mut state = state(Limits { session_rows: 16, ..Limits::default() });
    let mut sizes = Vec::new();
    for number in 0..60_000 {
        let name = number.to_string();
        let mut append = keyed(&name, None, conditional(&[&name], 0, false));
        append.set_check(IndexCheck { through: state.last_index(), ..IndexCheck::default() });
        assert_eq!(run(&mut state, append), appended_at(number + 1, false));
        sizes.extend((number % 20_000 == 19_999).then(|| state.encode().len()));
    }
    assert!(sizes.iter().all(|size| *size == sizes[0] && *size < 400_000), "{sizes:?}");
    assert_eq!(SystemState::decode(state.encode()).unwrap(), state);
}

#[test]
fn a_costly_search_of_the_window_is_cut_off_and_remembers_nothing() {
    let mut state = state(Limits::default());
    let session = open(&mut state);
    for number in 0..32_000 {
        run(&mut state, tagged(&[["a", "b"][number % 2]])).unwrap();
    }
    let mut append = Append { identity: session_identity(session, 1), ..conditional(&["a", "b"], 0, false) };
    assert_eq!(run(&mut state, append.clone()), Err(ApplyError::Recheck));
    append.set_check(IndexCheck { through: Index(31_990), ..IndexCheck::default() });
    assert_eq!(run(&mut state, append), appended_at(32_001, false));
}

#[test]
fn a_trimmed_range_fails_unless_the_condition_is_about_retained_entries() {
    let mut state = state(Limits::default());
    run(&mut state, tagged(&["a"])).unwrap();
    assert!(trim_all(&mut state));
    assert_eq!(
        run(&mut state, conditional(&["b"], 0, false)),
        Err(ApplyError::Compacted { first: Index(2) })
    );
    assert_eq!(run(&mut state, conditional(&["a"], 0, true)), appended_at(2, false));
    assert_eq!(
        run(&mut state, conditional(&["a"], 0, true)),
        Err(ApplyError::ConditionFailed { conflict: Index(2) })
    );
}

#[test]
fn exact_condition_accepts_only_the_version_of_its_stream() {
    let mut state = state(Limits::default());
    assert_eq!(run(&mut state, versioned("a", 0)), appended_at(1, false));
    run(&mut state, tagged(&["b"])).unwrap();
    run(&mut state, tagged(&[])).unwrap();
    let failed = |conflict| Err(ApplyError::ConditionFailed { conflict });
    for (stream, version) in [("a", 2), ("a", 3), ("absent", 1)] {
        assert_eq!(run(&mut state, versioned(stream, version)), failed(Condition::UNKNOWN_VERSION));
    }
    assert_eq!(run(&mut state, versioned("b", 1)), failed(Index(2)));
    assert_eq!(run(&mut state, versioned("a", 1)), appended_at(4, false));
    assert!(trim_all(&mut state));
    assert_eq!(run(&mut state, versioned("b", 2)), Err(ApplyError::Compacted { first: Index(5) }));
    assert_eq!(run(&mut state, versioned("b", 4)), appended_at(5, false));
}

#[test]
fn condition_on_the_tail_fails_with_the_tail_also_after_a_trim() {
    let mut state = state(Limits::default());
    assert_eq!(command(&mut state, append(Identity::None, Some(0), "a")).0, appended_at(1, false));
    assert!(trim_all(&mut state));
    let mut at_tail = |tail| command(&mut state, append(Identity::None, Some(tail), "b")).0;
    assert_eq!(at_tail(0), Err(ApplyError::ConditionFailed { conflict: Index(1) }));
    assert_eq!(at_tail(2), Err(ApplyError::BeyondTail { tail: Index(1) }));
    assert_eq!(at_tail(1), appended_at(2, false));
}

#[test]
fn a_key_holds_back_the_trim_for_its_window_and_then_expires() {
    let mut state = state(Limits::default());
    let append = keyed("key", Some(0), tagged(&[]));
    assert_eq!(run(&mut state, append.clone()), appended_at(1, false));
    assert_eq!(run(&mut state, append.clone()), Err(ApplyError::Recheck));
    assert!(!trim_all(&mut state));
    let window = state.settings().deduplication_window;
    apply(&mut state, window, Operation::Append(tagged(&[]))).0.unwrap();
    assert!(trim_all(&mut state));
    assert_eq!(run(&mut state, append), rejected(IdentityRejected::KeyExpired));
}

#[test]
fn key_without_its_record_is_not_appended() {
    let append = Append { identity: key_identity("key", None), ..tagged(&[]) };
    assert_eq!(run(&mut state(Limits::default()), append), Err(ApplyError::Recheck));
}

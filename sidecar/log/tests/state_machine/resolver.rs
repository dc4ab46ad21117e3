//! The resolver: the cases that the simulator reaches rarely or never. Its clients have one request in flight, and its keys
//! do not collide.

use super::conditions::{conditional, run, tagged, trim_all, versioned};
use super::*;
use synod_log::appends::{Cancellation, Completion, Resolver, SearchResult, Step};
use synod_log::value::IndexCheck;

/// A log of 20 entries, of which the conflict window has only the last 8.
fn overrun_state() -> SystemState {
    let mut state = state(Limits::default());
    change_settings(&mut state, |settings| settings.conflict_window = 8);
    (0..20).for_each(|_| drop(run(&mut state, tagged(&["other"]))));
    state
}

fn submit(resolver: &mut Resolver, state: &SystemState, request: u64, append: Append) -> Option<Step> {
    resolver.submit(RequestId(request), Operation::Append(append), Some(state))
}

fn finish(resolver: &mut Resolver, state: &SystemState, request: u64, result: SearchResult) -> Vec<Step> {
    resolver.finish_searches([(RequestId(request), result)].into(), Some(state))
}

fn checked(state: &SystemState, conflict: Option<Index>) -> SearchResult {
    SearchResult::Checked(
        IndexCheck { change_count: 0, through: state.last_index(), conflict },
        Vec::new(),
        None,
        None,
    )
}

fn proposed(steps: &[Step]) -> Vec<u64> {
    let id = |step: &Step| match step {
        Step::Propose { request, .. } => request.0,
        Step::Reply { .. } => panic!("{step:?}"),
    };
    steps.iter().map(id).collect()
}

#[test]
fn later_append_of_a_session_waits_for_the_search_of_an_earlier_one() {
    let (state, mut resolver) = (overrun_state(), Resolver::default());
    let in_session = |session, sequence, append| Append {
        identity: session_identity(SessionId(session), sequence),
        ..append
    };
    assert!(submit(&mut resolver, &state, 1, in_session(7, 1, conditional(&["a"], 0, false))).is_none());
    assert!(submit(&mut resolver, &state, 2, in_session(7, 2, tagged(&[]))).is_none());
    assert!(submit(&mut resolver, &state, 3, in_session(8, 1, tagged(&[]))).is_some());
    assert!(resolver.finish_searches([].into(), Some(&state)).is_empty());
    assert_eq!(proposed(&finish(&mut resolver, &state, 1, checked(&state, None))), [1, 2]);
}

#[test]
fn rechecks_are_bounded_and_each_has_its_own_id() {
    let (state, mut resolver) = (overrun_state(), Resolver::default());
    assert!(submit(&mut resolver, &state, 1, conditional(&["a"], 20, false)).is_some());
    for attempt in 1..=8 {
        assert_eq!(
            resolver.complete(RequestId(attempt), true, || RequestId(attempt + 1)),
            Completion::Recheck
        );
        assert_eq!(
            proposed(&finish(&mut resolver, &state, attempt + 1, checked(&state, None))),
            [attempt + 1]
        );
    }
    assert_eq!(resolver.complete(RequestId(9), true, || unreachable!()), Completion::Respond(RequestId(1)));
    assert_eq!(resolver.pending(), 0);
}

#[test]
fn cancelled_append_is_not_proposed_again() {
    let (state, mut resolver) = (overrun_state(), Resolver::default());
    assert!(submit(&mut resolver, &state, 1, conditional(&["a"], 0, false)).is_none());
    assert_eq!(resolver.cancel(RequestId(1)), Cancellation::Withdrawn);
    assert!(finish(&mut resolver, &state, 1, checked(&state, None)).is_empty());
    assert!(submit(&mut resolver, &state, 2, conditional(&["a"], 20, false)).is_some());
    assert_eq!(resolver.cancel(RequestId(2)), Cancellation::Proposed(RequestId(2)));
    assert_eq!(resolver.complete(RequestId(2), true, || unreachable!()), Completion::Respond(RequestId(2)));
    assert_eq!(resolver.pending(), 0);
}

#[test]
fn key_is_compared_with_the_entry_that_has_its_hash() {
    let (state, mut resolver) = (overrun_state(), Resolver::default());
    let keyed = |key, tag| Append { identity: key_identity(key, None), ..tagged(&[tag]) };
    let found = |mut append: Append| {
        append.index_key();
        SearchResult::KeyFound { index: Index(3), entry: append.entries.remove(0), is_gone: false }
    };
    for (tag, expected) in [("a", appended_at(3, true)), ("b", rejected(IdentityRejected::Reused))] {
        assert!(submit(&mut resolver, &state, 1, keyed("key", tag)).is_none());
        assert!(finish(&mut resolver, &state, 1, found(keyed("collision", "a"))).is_empty());
        let steps = finish(&mut resolver, &state, 1, found(keyed("key", "a")));
        assert!(matches!(&steps[..], [Step::Reply { outcome, .. }] if *outcome == expected), "{steps:?}");
    }
}

/// A load after a trim returns the trim point as the version of a stream without retained entries.
#[test]
fn member_that_lags_behind_a_trim_does_not_reject_the_trim_point_as_a_version() {
    let (lagging, mut resolver) = (overrun_state(), Resolver::default());
    let mut current = lagging.clone();
    assert!(trim_all(&mut current));
    let Some(Step::Propose { operation, .. }) = submit(&mut resolver, &lagging, 1, versioned("a", 20)) else {
        panic!("it was not proposed")
    };
    assert_eq!(operation.as_append().unwrap().check().conflict, Some(Condition::UNKNOWN_VERSION));
    assert_eq!(command(&mut current, operation).0, appended_at(21, false));
}

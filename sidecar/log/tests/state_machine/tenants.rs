//! What keeps the clients of one log apart: its key, the shares of deletions, and what retention counts.

use super::*;
use synod_log::grants::Share;
use synod_log::limits;
use synod_log::value::{ConsumerOperation, HistoryOperation, SystemEntryKind};

const OTHER_KEY: TermKey = TermKey([2; 16]);

/// Applies the value, and continues from a snapshot.
fn choose(state: &mut SystemState, value: &Value) {
    state.apply(state.applied().next(), &value.encode_checked().unwrap()).unwrap();
    let decoded = SystemState::decode(state.encode()).unwrap();
    assert_eq!(decoded, *state);
    *state = decoded;
}

#[test]
fn first_leader_fixes_the_hash_function_of_a_lineage() {
    assert_eq!(SystemState::new(&genesis()).final_hasher(), None);
    let mut state = state(Limits::default());
    recover(&mut state);
    choose(&mut state, &Value::LeaderStart { ballot: BALLOT, key: OTHER_KEY });
    assert_eq!(state.final_hasher(), Some(HASHER));
    assert_eq!(format!("{TERM_KEY:?}"), format!("{OTHER_KEY:?}"));
}

#[test]
fn every_term_of_a_name_depends_on_the_key() {
    let entries = vec![
        Entry::default().with_tags("a", &["a".into(), "a:1".into()]).unwrap(),
        Entry::tombstone("b:1", SystemEntryKind::Erase).unwrap(),
    ];
    let mut append = Append { identity: key_identity("a", None), ..Append::of(entries) };
    append.index_key();
    let mut terms = Vec::new();
    for hasher in [TERM_KEY, OTHER_KEY].map(TermHasher) {
        terms.extend(append.entries.iter().flat_map(|entry| entry.terms(hasher)));
    }
    let distinct = std::collections::BTreeSet::from_iter(&terms);
    // Only the term that all tombstones have is repeated.
    assert_eq!((terms.len(), distinct.len()), (22, 21));
}

#[test]
fn grant_at_its_share_of_deletions_starts_a_purge_that_frees_it() {
    let mut state = state(Limits::default());
    let delete = |state: &mut SystemState, grant: &str, count| {
        let entries = vec![Entry::tombstone("t:1", SystemEntryKind::Delete).unwrap(); count];
        let share = Share { grant: grant.to_owned().into(), percent: 1 };
        command(state, Operation::Append(Append::of(entries)).with_grant(Some(share))).0.map(drop)
    };
    let outcomes = [(); 3].map(|()| delete(&mut state, "greedy", limits::BATCH_ENTRIES));
    assert_eq!(outcomes, [Ok(()), Ok(()), Err(CommandError::DeletionShareUsed.into())]);
    assert!(state.history().deletions.purge.is_some());
    assert_eq!(delete(&mut state, "other", 1), Ok(()));

    // With the entries trimmed, the purge has nothing left to do. It began before the last deletion.
    assert!(super::conditions::trim_all(&mut state));
    assert_eq!(
        Vec::from_iter(state.deletion_shares().pending().map(|(grant, count)| (grant.as_str(), count))),
        [("other", 1)]
    );
    command(&mut state, HistoryOperation::Purge.into()).0.unwrap();
    assert_eq!(state.deletion_shares().pending().count(), 0);
    assert_eq!(delete(&mut state, "greedy", limits::BATCH_ENTRIES), Ok(()));
}

#[test]
fn requests_count_for_retention_neither_alone_nor_beside_an_append() {
    let mut state = state(Limits::default());
    change_settings(&mut state, |settings| settings.retention.bytes = Some(200));
    choose(&mut state, &Value::SnapshotPoint);
    let point = state.trimming().points[0];
    let request = Operation::Consumer(ConsumerOperation::Set { name: "x".repeat(250), index: Index(0) });
    let rejected = append(Identity::None, Some(99), &"x".repeat(250));
    for operation in [request, rejected] {
        choose(&mut state, &Value::internal_batch(BALLOT, [operation.clone()]));
        choose(&mut state, &Value::internal_batch(BALLOT, [operation, append(Identity::None, None, "x")]));
        assert!(!state.exceeds_retention(&point, 1));
    }
    command(&mut state, append(Identity::None, None, &"x".repeat(200))).0.unwrap();
    assert!(state.exceeds_retention(&point, 1));
}

#[test]
fn versions_of_a_grant_have_one_order() {
    use synod_log::queues::GrantFreshness::{Current, Newer, Outdated};
    use synod_log::queues::GrantVersion;
    use synod_log::{ClusterId, Time};

    let version =
        |categories, time| GrantVersion { log: ClusterId([1; 16]), categories, modified: Time(time) };
    let freshness = |own: GrantVersion, recorded| own.freshness(Some(recorded), Time(100));
    assert_eq!(freshness(version(1, 10), version(2, 20)), Outdated);
    assert_eq!(freshness(version(2, 10), version(2, 20)), Current);
    assert_eq!(freshness(version(2, 30), version(2, 20)), Newer, "a change was reverted");
    assert_eq!(freshness(version(1, 20), version(2, 20)), Outdated, "a tie has one winner");
    assert_eq!(freshness(version(2, 20), version(1, 20)), Newer);
    assert_eq!(freshness(version(1, 10), version(2, u64::MAX)), Newer, "a clock was far ahead");
    let of_source = GrantVersion { log: ClusterId([2; 16]), ..version(2, 20) };
    assert_eq!(freshness(version(1, 10), of_source), Newer, "the log was restored");
}

//! Requests without an effect: leaving them out, or their entries, changes no response.

use super::conditions::query;
use super::queues::{claim, with_jobs};
use super::*;
use synod_log::queues::{QueueAction, QueueConfig, QueueOperation, Settlement};
use synod_log::value::ConsumerOperation;

/// For every pair of operations, the second is called a no-op exactly if applying it changes nothing.
#[test]
fn no_op_has_the_response_that_apply_gives() {
    let mut start = with_jobs(2, 4);
    let receipts = claim(&mut start, 1, 1);
    let mut operations = vec![Operation::Session(SessionOperation::Close { session: open(&mut start) })];
    for index in [0, 2, 3].map(Index) {
        use ConsumerOperation::{Advance, Lease, Remove, Seek, Set};
        let (name, expiry) = (|| "view".to_owned(), Duration::from_secs(60));
        let changes = [
            Set { name: name(), index },
            Advance { name: name(), index },
            Seek { name: name(), index },
            Lease { name: name(), index, expiry },
            Remove { name: name() },
        ];
        operations.extend(changes.map(Operation::Consumer));
    }
    let settlements = [Settlement::Ack, Settlement::Extend(None), Settlement::DeadLetter("bad".into())];
    let creations = ["job", "other"]
        .map(|tag| QueueAction::Create { config: QueueConfig::new(query(&[tag])), after: None });
    let others =
        [QueueAction::Delete, QueueAction::Requeue(None), QueueAction::Discard(Some(vec![Index(1)]))];
    let actions = settlements
        .map(|how| QueueAction::Settle(receipts.clone(), how))
        .into_iter()
        .chain(creations)
        .chain(others);
    operations.extend(
        actions.map(|action| Operation::Queue(Box::new(QueueOperation { name: "jobs".into(), action }))),
    );
    for (first, second) in
        operations.iter().flat_map(|first| operations.iter().map(move |second| (first, second)))
    {
        let (mut before, second) = (start.clone(), grants::of("a", second.clone()));
        drop(command(&mut before, first.clone()));
        let mut after = before.clone();
        let (response, _) = apply(&mut after, Duration::from_secs(1), second.clone());
        let is_same = (after.consumers(), after.queues(), after.sessions())
            == (before.consumers(), before.queues(), before.sessions());
        assert_eq!(before.no_op_outcome(&second), is_same.then_some(response), "{first:?}, then {second:?}");
    }
}

#[test]
fn stub_gets_the_response_of_its_append_and_so_does_a_retry() {
    let mut state = with_jobs(2, 4);
    let session = open(&mut state);
    command(&mut state, append(session_identity(session, 1), None, "first")).0.unwrap();
    for whole in [
        append(session_identity(session, 1), None, "first"),
        append(session_identity(session, 1), None, "reused"),
        append(session_identity(session, 2), Some(1), "conflict"),
        append(session_identity(session, 3), Some(9), "beyond the tail"),
        append(session_identity(session, 9), None, "gap"),
        append(session_identity(SessionId(77), 1), None, "expired"),
        append(key_identity("key", None), Some(1), "conflict"),
    ] {
        let (mut stub, expected) = (whole.clone(), command(&mut state.clone(), whole.clone()));
        state.strip_rejected(&mut stub, true);
        assert_eq!(stub.size(), 0, "{whole:?}");
        assert_eq!(command(&mut state, stub), expected);
        assert_eq!(command(&mut state, whole), expected);
    }
}

#[test]
fn stub_that_would_succeed_appends_nothing() {
    let mut state = state(Limits::default());
    let whole = append(session_identity(open(&mut state), 1), Some(1), "x");
    let mut stub = whole.clone();
    state.strip_rejected(&mut stub, true);
    command(&mut state, append(Identity::None, None, "first")).0.unwrap();
    assert_eq!(command(&mut state, stub), (Err(ApplyError::Recheck), 0));
    assert_eq!(command(&mut state, whole).0, appended_at(2, false));
}

//! Demotion: its phases, what it rejects, and what survives it.

use super::conditions::trim_all;
use super::queues::{act, attempts, claim, with_jobs};
use super::*;
use synod_log::appends::{Resolver, SearchResult, Step};
use synod_log::backup::DemotionPhase::{Committed, Forced, Prepared};
use synod_log::backup::{Demotion, DemotionRejected, Demotions};
use synod_log::limits;
use synod_log::queues::{QueueAction, QueueOperation, QueueReply, Settlement};
use synod_log::types::Digest;
use synod_log::value::DemotionOperation::{Abort, Commit, Prepare, Reset, Resume};
use synod_log::value::{
    ArchiveOperation, Checkpoint, CheckpointOperation, ConsumerOperation, DemotionOperation,
};

const A: ClusterId = ClusterId([0xa0; 16]);
const B: ClusterId = ClusterId([0xb0; 16]);

fn force(successor: ClusterId) -> DemotionOperation {
    DemotionOperation::Force { successor, index: Index(1) }
}

fn change(
    state: &mut SystemState,
    operation: DemotionOperation,
) -> Result<Option<Demotion>, DemotionRejected> {
    let before = state.demotions().clone();
    let outcome = command(state, Operation::Demotion(operation)).0;
    assert_eq!(SystemState::decode(state.encode()).unwrap(), *state);
    match outcome {
        Ok(Reply::Demotion { current, last_index }) if last_index == state.last_index() => Ok(current),
        Err(ApplyError::DemotionChange(why)) if *state.demotions() == before => Err(why),
        other => panic!("{other:?}"),
    }
}

#[test]
fn each_operation_in_each_phase_is_idempotent() {
    use DemotionRejected::{NotPrepared, OtherSuccessor, TooLate};
    let of_a = |phase, index| Demotion { phase, successor: A, index: Index(index) };
    let (p, c, f) = (of_a(Prepared, 3), of_a(Committed, 3), of_a(Forced, 1));
    let (is, other) = (|demotion| Ok(Some(demotion)), |demotion| Err(OtherSuccessor(demotion)));
    let of_b = |demotion| is(Demotion { successor: B, ..demotion });
    let histories = [&[][..], &[Prepare(A)], &[Prepare(A), Commit(A)], &[force(A)]];
    for (operation, outcomes) in [
        (Prepare(A), [is(p), is(p), is(c), is(f)]),
        (Prepare(B), [of_b(p), other(p), other(c), other(f)]),
        (Commit(A), [Err(NotPrepared), is(c), is(c), Err(TooLate(f))]),
        (Commit(B), [Err(NotPrepared), other(p), other(c), other(f)]),
        (Abort(A), [Ok(None), Ok(None), Err(TooLate(c)), Err(TooLate(f))]),
        (Abort(B), [Ok(None), other(p), other(c), other(f)]),
        (force(A), [is(f), is(f), is(c), is(f)]),
        (force(B), [of_b(f), of_b(f), is(c), is(f)]),
        (Resume(A), [Ok(None); 4]),
        (Resume(B), [Ok(None), is(p), is(c), is(f)]),
        (Reset, [Ok(None); 4]),
    ] {
        for (history, expected) in histories.into_iter().zip(outcomes) {
            let mut state = with_jobs(3, 1);
            assert!(history.iter().all(|earlier| change(&mut state, *earlier).is_ok()));
            assert_eq!(change(&mut state, operation), expected, "{operation:?} after {history:?}");
            let once = state.demotions().clone();
            assert_eq!((change(&mut state, operation), state.demotions()), (expected, &once));
            let appended = command(&mut state, append(Identity::None, None, "x")).0;
            assert_eq!(appended.err(), once.current().map(ApplyError::Demoted));
        }
    }
}

#[test]
fn the_newest_dismissed_successors_cannot_force_a_demotion() {
    let mut state = state(Limits::default());
    let id = |number: usize| ClusterId([number as u8; 16]);
    assert!((0..=limits::DISMISSED_SUCCESSORS).all(|number| change(&mut state, Resume(id(number))).is_ok()));
    assert_eq!(change(&mut state, force(id(1))), Ok(None));
    assert!(change(&mut state.clone(), force(id(0))).unwrap().is_some());
    change(&mut state, Prepare(id(1))).unwrap();
    assert_eq!(change(&mut state, force(id(1))).unwrap().unwrap().phase, Forced);

    let before = state.demotions().clone();
    recover(&mut state);
    assert_eq!(*state.demotions(), before);
    change(&mut state, Reset).unwrap();
    assert_eq!(*state.demotions(), Demotions::default());
}

#[test]
fn the_resolver_and_apply_reject_writes_and_answer_duplicates_alike() {
    let mut state = with_jobs(1, 1);
    let (session, receipts) = (open(&mut state), claim(&mut state, 1, 1));
    let numbered = |sequence, tail| append(session_identity(session, sequence), tail, "x");
    command(&mut state, numbered(1, None)).0.unwrap();
    let conflict = command(&mut state, numbered(2, Some(0))).0;
    let demoted = Err(ApplyError::Demoted(change(&mut state, Prepare(A)).unwrap().unwrap()));
    let queue = |action| Operation::Queue(Box::new(QueueOperation { name: "jobs".into(), action }));
    let writes = [
        append(Identity::None, None, "x"),
        append(key_identity("new", None), None, "x"),
        numbered(3, None),
        Operation::FencedAppend { fence: Slot(0), append: Append::plain(vec![Bytes::new()]) },
        Operation::Session(SessionOperation::Open),
        Operation::Consumer(ConsumerOperation::Set { name: "reader".into(), index: Index(1) }),
        Operation::Checkpoint(CheckpointOperation::Save {
            name: "app".into(),
            checkpoint: Checkpoint { index: Index(1), length: 1, digest: Digest([0; 32]) },
        }),
        queue(QueueAction::Settle(receipts, Settlement::Ack)),
        queue(QueueAction::Delete),
    ];
    let duplicates = [(numbered(1, None), appended_at(2, true)), (numbered(2, Some(0)), conflict)];
    let before = state.clone();
    for (operation, expected) in writes.map(|write| (write, demoted.clone())).into_iter().chain(duplicates) {
        let step = Resolver::default().submit(RequestId(1), operation.clone(), Some(&state));
        assert!(matches!(&step, Some(Step::Reply { outcome, .. }) if *outcome == expected), "{step:?}");
        assert_eq!(command(&mut state, operation), (expected, 0));
    }
    assert_eq!(state.last_index(), before.last_index());
    assert_eq!(state.sessions(), before.sessions());
    assert_eq!(state.consumers(), before.consumers());
    assert_eq!(state.checkpoints(), before.checkpoints());
    assert_eq!(state.queues(), before.queues());
    assert_eq!((state.keys(), state.conflicts()), (before.keys(), before.conflicts()));
    change(&mut state, Abort(A)).unwrap();
    assert_eq!(command(&mut state, numbered(3, None)).0, appended_at(3, false));
}

#[test]
fn a_used_key_is_searched_for_and_maintenance_continues() {
    let (mut state, mut resolver) = (state(Limits::default()), Resolver::default());
    change_settings(&mut state, |settings| settings.deduplication_window = Duration::ZERO);
    let keyed = || append(key_identity("key", Some(0)), None, "x");
    let entry = apply(&mut state, Duration::ZERO, keyed()).1.remove(0);
    change(&mut state, Prepare(A)).unwrap();
    assert!(resolver.submit(RequestId(1), keyed(), Some(&state)).is_none());
    let found = [(RequestId(1), SearchResult::KeyFound { index: Index(1), entry, is_gone: false })];
    let steps = resolver.finish_searches(found.into(), Some(&state));
    assert!(matches!(&steps[..], [Step::Reply { outcome, .. }] if *outcome == appended_at(1, true)));

    assert!(trim_all(&mut state));
    let (step, expired) =
        (resolver.submit(RequestId(2), keyed(), Some(&state)), rejected(IdentityRejected::KeyExpired));
    assert!(matches!(step, Some(Step::Reply { outcome, .. }) if outcome == expired));
    let hold = Operation::Archive(ArchiveOperation::Hold { destination: 1 });
    assert!(matches!(resolver.submit(RequestId(3), hold.clone(), Some(&state)), Some(Step::Propose { .. })));
    assert_eq!(command(&mut state, hold).0, Ok(Reply::Done));
}

#[test]
fn sessions_consumers_and_leases_outlast_a_demotion() {
    let mut state = with_jobs(1, 1);
    let (session, receipts) = (open(&mut state), claim(&mut state, 1, 1));
    let lease = state.queues().all()["jobs"].config.lease;
    let consumer = ConsumerOperation::Lease { name: "reader".into(), index: Index(0), expiry: lease };
    apply(&mut state, lease / 2, Operation::Consumer(consumer)).0.unwrap();
    change(&mut state, Prepare(A)).unwrap();
    apply(&mut state, Duration::from_hours(1_000), Operation::Demotion(Abort(A))).0.unwrap();

    assert_eq!((attempts(&state), state.queues().next_due()), (vec![0], Some(state.log_time() + lease)));
    assert!(state.consumers().positions().contains_key("reader"));
    assert_eq!(command(&mut state, append(session_identity(session, 1), None, "x")).0, appended_at(2, false));
    assert_eq!(
        act(&mut state, "jobs", QueueAction::Settle(receipts, Settlement::Ack)),
        Ok(QueueReply::Settled(vec![]))
    );
}

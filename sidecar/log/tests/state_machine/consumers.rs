//! Consumers, which block a trim.

use super::{append, apply, command, state};
use std::time::Duration;
use synod_log::settings::Limits;
use synod_log::state_machine::{ApplyError, Reply};
use synod_log::value::{ConsumerOperation, Identity, Operation, Value};
use synod_log::{Index, Slot, SystemState};

/// docs: reference/api.md, "Consumers": a consumer that was inactive for its expiry is removed, and no longer
/// prevents a trim.
#[test]
fn inactive_consumer_expires() {
    let mut state = state(Limits::default());
    for text in ["a", "b", "c"] {
        command(&mut state, append(Identity::None, None, text)).0.unwrap();
    }
    let name = || "reader".to_owned();
    let lease = |seconds| {
        Operation::Consumer(ConsumerOperation::Lease {
            name: name(),
            index: Index(1),
            expiry: Duration::from_secs(seconds),
        })
    };
    let pass = |state: &mut SystemState, seconds| {
        apply(state, Duration::from_secs(seconds), append(Identity::None, None, "later")).0.unwrap();
        state.consumers().positions().contains_key("reader")
    };
    assert_eq!(command(&mut state, lease(60)).0, Ok(Reply::ConsumerCreated(Index(1))));
    assert!(pass(&mut state, 59));
    // Each of these counts as activity of the owner.
    for heard in [
        Operation::Consumer(ConsumerOperation::Advance { name: name(), index: Index(2) }),
        Operation::Consumer(ConsumerOperation::Seek { name: name(), index: Index(1) }),
        Operation::Consumer(ConsumerOperation::Set { name: name(), index: Index(0) }),
        lease(60),
    ] {
        assert_eq!(
            command(&mut state, heard).0.map(|reply| matches!(reply, Reply::ConsumerSet(_))),
            Ok(true)
        );
        assert!(pass(&mut state, 59));
        state = SystemState::decode(state.encode()).unwrap();
    }
    assert_eq!(state.trim_limit(), Index(1));
    assert!(!pass(&mut state, 1));
    assert!(state.consumers().expiries().next().is_none());
    assert_eq!(state.trim_limit(), Index(u64::MAX));
    // A consumer without an expiry stays, and so does one whose expiry was removed.
    assert_eq!(command(&mut state, lease(60)).0, Ok(Reply::ConsumerCreated(Index(1))));
    assert!(command(&mut state, lease(0)).0.is_ok());
    assert!(pass(&mut state, 1_000_000));
    // A consumer that was removed and registered again does not keep its earlier expiry.
    assert!(command(&mut state, lease(60)).0.is_ok());
    assert!(command(&mut state, Operation::Consumer(ConsumerOperation::Remove { name: name() })).0.is_ok());
    assert!(
        command(&mut state, Operation::Consumer(ConsumerOperation::Set { name: name(), index: Index(1) }))
            .0
            .is_ok()
    );
    assert!(pass(&mut state, 1_000_000));
}

/// docs: reference/api.md, "Consumers": only `Seek` moves a position back, and only within the log.
#[test]
fn seek_moves_a_consumer_within_the_log() {
    let mut state = state(Limits::default());
    for text in ["a", "b", "c"] {
        command(&mut state, append(Identity::None, None, text)).0.unwrap();
    }
    let seek =
        |index| Operation::Consumer(ConsumerOperation::Seek { name: "reader".into(), index: Index(index) });
    let unknown = ApplyError::NoSuchConsumer { name: "reader".into() };
    assert_eq!(command(&mut state, seek(1)).0, Err(unknown));
    command(
        &mut state,
        Operation::Consumer(ConsumerOperation::Set { name: "reader".into(), index: Index(3) }),
    )
    .0
    .unwrap();
    for index in [0, 3, 1] {
        assert_eq!(command(&mut state, seek(index)).0, Ok(Reply::ConsumerSet(Index(index))));
        assert_eq!(state.consumers().positions()["reader"], Index(index));
    }
    assert_eq!(command(&mut state, seek(4)).0, Err(ApplyError::BeyondTail { tail: Index(3) }));
    let slot = state.applied().next();
    command(
        &mut state,
        Operation::Consumer(ConsumerOperation::Set { name: "reader".into(), index: Index(3) }),
    )
    .0
    .unwrap();
    state.apply(Slot(slot.0 + 1), &Value::SnapshotPoint.encode()).unwrap();
    state.apply(Slot(slot.0 + 2), &Value::Trim { through: Slot(slot.0 + 1) }.encode()).unwrap();
    assert_eq!(command(&mut state, seek(2)).0, Err(ApplyError::Compacted { first: Index(4) }));
    assert_eq!(state.consumers().positions()["reader"], Index(3));
}

//! The trim hold of an archive.

use super::*;
use synod_log::backup::ArchiveHold;
use synod_log::value::ArchiveOperation;

fn change(state: &mut SystemState, operation: ArchiveOperation) {
    assert_eq!(command(state, Operation::Archive(operation)).0, Ok(Reply::Done));
    assert_eq!(SystemState::decode(state.encode()).as_ref(), Ok(&*state));
}

fn advance(state: &mut SystemState, destination: u64, archived: Slot) {
    change(state, ArchiveOperation::Advance(ArchiveHold { destination, archived }));
}

fn add_point(state: &mut SystemState) -> Slot {
    state.apply(state.applied().next(), &Value::SnapshotPoint.encode()).unwrap();
    state.applied()
}

fn trims(state: &mut SystemState, through: Slot) -> bool {
    state.apply(state.applied().next(), &Value::Trim { through }.encode()).unwrap() != Effect::None
}

#[test]
fn a_trim_beyond_the_hold_has_no_effect() {
    let mut state = state(Limits::default());
    change(&mut state, ArchiveOperation::Hold { destination: 7 });
    let (first, second) = (add_point(&mut state), add_point(&mut state));
    assert!(!trims(&mut state, first));
    advance(&mut state, 7, first);
    advance(&mut state, 7, Slot(0));
    change(&mut state, ArchiveOperation::Hold { destination: 7 });
    assert!(!trims(&mut state, second) && trims(&mut state, first));
    change(&mut state, ArchiveOperation::Release);
    advance(&mut state, 7, first);
    assert!(trims(&mut state, second));
}

#[test]
fn a_new_destination_has_nothing_archived() {
    let mut state = state(Limits::default());
    change(&mut state, ArchiveOperation::Hold { destination: 7 });
    let point = add_point(&mut state);
    advance(&mut state, 7, point);
    change(&mut state, ArchiveOperation::Hold { destination: 8 });
    // A member that still has the old settings.
    advance(&mut state, 7, point);
    assert!(!trims(&mut state, point));
    advance(&mut state, 8, point);
    assert!(trims(&mut state, point));
}

//! The bounds of locks and schedules. `tests/sim/log/src/models` checks their behaviour.

use super::*;
use synod_log::grants::Share;
use synod_log::locks::{LockAction, LockOperation, LockRequest};
use synod_log::schedules::{MissedTicks, ScheduleAction, ScheduleConfig, ScheduleOperation};
use synod_log::value::GrantOperation;
use synod_log::{Time, limits};

pub(super) fn acquire(name: usize, holder: usize) -> Operation {
    let request =
        LockRequest { holder: holder.to_string(), value: Bytes::new(), ttl: Duration::from_secs(1) };
    Operation::Lock(Box::new(LockOperation {
        name: name.to_string(),
        action: LockAction::Acquire { request, wait: Duration::from_secs(60) },
    }))
}

pub(super) fn put(name: usize, start: Option<Time>) -> Operation {
    let config = ScheduleConfig {
        skip_if_unfinished_in: None,
        cron: "@daily".into(),
        time_zone: "UTC".into(),
        entry: Entry::default(),
        missed: MissedTicks::All,
    };
    let action = ScheduleAction::Put { config, next: Time(2), start };
    Operation::Schedule(Box::new(ScheduleOperation { name: name.to_string(), action }))
}

/// Returns how many operations succeed, and the first error.
fn fill(state: &mut SystemState, operation: impl Fn(usize) -> Operation) -> (usize, ApplyError) {
    (0..99_999).find_map(|number| Some((number, command(state, operation(number)).0.err()?))).unwrap()
}

#[test]
fn grant_gets_its_share_until_it_is_released() {
    let mut state = state(Limits::default());
    let share = Share { grant: "app".to_owned().into(), percent: 50 };
    let granted = |operation: Operation| operation.with_grant(Some(share.clone()));
    assert_eq!(
        fill(&mut state, |n| granted(acquire(n, 9_999))),
        (limits::LOCK_RECORDS / 2, ApplyError::TooManyLocks)
    );
    assert_eq!(fill(&mut state, |n| acquire(0, n)), (limits::LOCK_WAITERS, ApplyError::TooManyLocks));
    let half = (limits::SCHEDULES / 2, ApplyError::TooManySchedules);
    assert_eq!(fill(&mut state, |n| granted(put(n, Some(Time(1))))), half);
    assert_eq!(fill(&mut state, |n| put(1_000 + n, Some(Time(1)))), half);
    assert_eq!(SystemState::decode(state.encode()).unwrap(), state);

    command(&mut state, Operation::Grants(GrantOperation::Release(share.grant))).0.unwrap();
    assert!(state.holdings().is_empty());
    assert_eq!(
        (state.locks().held(), &*state.locks().status("0").holder, state.schedules().all().len()),
        (1, "0", half.0)
    );
}

#[test]
fn schedule_needs_the_time_of_the_voters() {
    assert_eq!(command(&mut state(Limits::default()), put(0, None)).0, Err(ApplyError::Recheck));
}

//! The bounds of history. `tests/sim/log/src/models` tests its decisions.

use super::*;
use synod_log::retention::{Policy, SnapshotPoint, Timeline, plan};
use synod_log::settings::Retention;
use synod_log::value::{LogEntry, SystemEntryKind};
use synod_log::{Time, limits};

#[test]
fn timeline_underestimates_an_age_by_at_most_a_quarter() {
    const POINTS: u64 = 30_000;
    let (mut timeline, mut last) = (Timeline::default(), SnapshotPoint::default());
    let mut points = Vec::new();
    for number in 1..=POINTS {
        // Bursts between quiet hours, for three years.
        let (entries, seconds) = if number / 100 % 7 == 0 { (500_000, 1) } else { (10, 3_600) };
        let (index, log_time) = (last.index.plus(entries), last.log_time + Duration::from_secs(seconds));
        last = SnapshotPoint { slot: Slot(number), index, stored_bytes: 100 * index.0, log_time };
        timeline.add(last);
        points.push(last);
    }
    assert_eq!(timeline.points().len(), limits::TIMELINE_POINTS);
    for point in points {
        let (age, estimate) =
            (last.log_time - point.log_time, last.log_time - timeline.time_of(point.index).unwrap());
        assert!((age * 3 / 4..=age).contains(&estimate), "{estimate:?} for {age:?}");
    }
}

#[test]
#[ignore = "suite: workspace"]
fn pending_deletions_start_a_purge_and_are_bounded_without_growing_the_state() {
    let mut state = state(Limits::default());
    let entries = vec![Entry::tombstone("user:1", SystemEntryKind::Erase).unwrap(); limits::BATCH_ENTRIES];
    let value = Value::internal_batch(BALLOT, [Operation::Append(Append::of(entries))]).encode();
    let mut sizes = Vec::new();
    let error = loop {
        let Ok(Effect::Batch { mut commands, .. }) = state.apply(state.applied().next(), &value) else {
            unreachable!()
        };
        match commands.remove(0).result {
            Ok(_) => sizes.push(state.encode().len()),
            Err(error) => break error,
        }
    };
    assert_eq!(
        (error, state.last_index()),
        (ApplyError::Invalid(CommandError::TooManyDeletions), Index(limits::TOMBSTONES))
    );
    assert!(state.history().deletions.purge.is_some());
    assert!(sizes.iter().all(|size| *size < sizes[4] + 64), "{sizes:?}");
}

#[test]
fn plan_counts_entries_that_have_no_snapshot_point_yet() {
    let mut state = state(Limits::default());
    command(&mut state, Operation::Append(Append::plain(vec![Bytes::from(vec![0; 1_000]); 100]))).0.unwrap();
    let removed = |entries, bytes, age| {
        let preview = state.preview(Policy::default(), &Retention { entries, bytes, age }, Time(100));
        let plan = plan::<()>(&preview, |visit| {
            (1..=100)
                .for_each(|n| visit(Index(n), &LogEntry { time: Some(Time(n)), entry: Entry::default() }));
            Ok(())
        });
        plan.unwrap().by_default.entries
    };
    assert_eq!(removed(None, None, None), 0);
    assert_eq!(removed(Some(10), None, None), 90);
    assert_eq!(removed(None, Some(state.stored_bytes() / 5), None), 80);
    assert_eq!(removed(None, None, Some(Duration::from_micros(30))), 70);
}

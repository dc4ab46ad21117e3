//! Schedules and wrong clocks.

use super::*;

#[test]
fn after_wrong_clocks_each_timer_fires_once_and_the_rest_on_time() {
    let mut workers = Workers::new(|_| {});
    for days in [10, 20, 60] {
        workers.log.append(event("job", "a:1").with_due(Due::After(days * DAY)));
    }
    workers.log.advance_clock(30 * DAY);
    let early = workers.claim(3);
    workers.log.now = START;
    workers.log.apply(Operation::Clock(ClockOperation::Rewind(START))).unwrap();
    workers.settle(&early, Settlement::Ack);
    workers.log.append(event("job", "a:1").with_due(Due::After(5 * DAY)));
    workers.log.advance_clock(Duration::from_secs(1));
    let mut fired = Vec::new();
    for day in 0..70 {
        fired.extend(workers.drain(&Settlement::Ack).into_iter().map(|job| (job, day)));
        workers.log.advance_clock(DAY);
    }
    assert_eq!(fired, [(4, 5), (2, 20), (3, 60)]);
    assert_eq!(SystemState::decode(workers.log.state.encode()).unwrap(), workers.log.state);
}

#[test]
fn a_schedule_skips_its_ticks_while_the_previous_job_is_unfinished() {
    let mut workers = Workers::new(|_| {});
    let config = ScheduleConfig {
        cron: "periodic".into(),
        time_zone: "UTC".into(),
        entry: entry("job"),
        missed: MissedTicks::All,
        skip_if_unfinished_in: Some("jobs".into()),
    };
    let action = ScheduleAction::Put { config, next: START, start: None };
    workers.log.apply(Operation::Schedule(Box::new(ScheduleOperation { name: "s".into(), action }))).unwrap();
    let wait_and_count_ticks = |log: &mut Log| {
        log.advance_clock(Duration::from_secs(10));
        while let Some(step) = ticks(&log.view(), &log.state).pop() {
            log.apply(step).unwrap();
        }
        log.state.last_index().0
    };
    assert_eq!(wait_and_count_ticks(&mut workers.log), 1, "the job is not tracked yet");
    let running = workers.claim(1);
    assert_eq!(wait_and_count_ticks(&mut workers.log), 1, "the job is leased");
    workers.settle(&running, dead());
    assert_eq!(wait_and_count_ticks(&mut workers.log), 2);
}

//! Invariants of one schedule: no tick is early or repeated, and only those that its policy drops are missing.

use super::*;
use synod_log::resolver::{Calendar, next_tick, tick_clock};
use synod_log::state_machine::grants::Share;
use synod_log::state_machine::schedules::{MissedTicks, ScheduleAction, ScheduleConfig, ScheduleOperation};
use synod_log::value::ClockOperation;

const NAME: &str = "schedule";
const PERIOD: u64 = 20 * SECOND;
const MISSED_AFTER: u64 = 60 * SECOND;
const CASES: [&str; 4] = ["tick", "stale tick", "dropped tick", "deletion"];

struct Periodic;

impl Calendar for Periodic {
    fn next_after(&self, time: Time) -> Option<Time> {
        Some(Time((time.0 + 1).next_multiple_of(PERIOD)))
    }

    fn format(&self, time: Time) -> String {
        time.0.to_string()
    }
}

struct World {
    log: Log,
    missed: MissedTicks,
    /// The first tick that is neither appended nor dropped; `None` without a schedule.
    expected: Option<u64>,
}

impl World {
    fn change(&mut self, action: ScheduleAction) {
        let share =
            self.log.random.chance(500).then(|| Share { grant: "app".to_owned().into(), percent: 50 });
        let operation = Operation::Schedule(Box::new(ScheduleOperation { name: NAME.into(), action }));
        self.log.apply(operation.with_grant(share)).0.unwrap();
    }

    fn put(&mut self) {
        let (member, entry) = (self.log.pick(VOTERS), bytes::Bytes::from(self.log.now.to_string()).into());
        let config =
            ScheduleConfig { cron: "periodic".into(), time_zone: "UTC".into(), entry, missed: self.missed };
        self.change(ScheduleAction::Put {
            config,
            next: Periodic.next_after(self.log.wall(member)).unwrap(),
            start: None,
        });
        self.expected.get_or_insert((self.log.now + 1).next_multiple_of(PERIOD));
    }

    /// What a leader proposes now.
    fn proposal(&self) -> Option<Operation> {
        let state = &self.log.state;
        let is_due = state.next_wakeup().is_some_and(|wakeup| wakeup.0 <= self.log.now);
        next_tick(NAME, state.schedules().all().get(NAME)?, tick_clock(state), &Periodic)
            .or(is_due.then_some(Operation::Clock(ClockOperation::Advance(Time(0)))))
    }

    /// Returns the number of appended ticks.
    fn apply(&mut self, operation: Operation) -> usize {
        let (result, entries) = self.log.apply(operation);
        if let Err(error) = result {
            assert_eq!(error, ApplyError::StaleTick);
            self.log.coverage.insert("stale tick");
        }
        for entry in &entries {
            let time: u64 = entry.headers()["tick"].parse().unwrap();
            let expected = self.expected.replace(time + PERIOD).expect("a deleted schedule has no ticks");
            assert!(time <= self.log.now, "a tick is early");
            assert!(time >= expected, "a tick is repeated, or is before its schedule");
            let may_drop = self.missed != MissedTicks::All && time - PERIOD + MISSED_AFTER <= self.log.now;
            assert!(time == expected || may_drop, "a tick is lost");
            assert_eq!(entry.grant, self.log.state.schedules().all()[NAME].owner);
            self.log.coverage.insert(if time == expected { "tick" } else { "dropped tick" });
        }
        entries.len()
    }

    /// Without faults, a leader catches up and then proposes nothing. Returns the number of ticks.
    fn settle(&mut self) -> usize {
        let ticks = (0..STEPS).map_while(|_| self.proposal().map(|operation| self.apply(operation))).sum();
        assert!(self.proposal().is_none() && self.expected > Some(self.log.now), "a tick is late");
        ticks
    }
}

fn run(mut log: Log) -> Coverage {
    let missed = [MissedTicks::Skip, MissedTicks::Once, MissedTicks::All][log.pick(3)];
    let (mut world, mut in_flight) = (World { log, missed, expected: None }, Vec::new());
    for _ in 0..STEPS {
        world.log.pass_time(SECOND);
        match world.log.pick(200) {
            0 => {
                world.change(ScheduleAction::Delete);
                world.log.coverage.extend(world.expected.take().map(|_| "deletion"));
            }
            1 => world.log.pass_time(300 * SECOND),
            2..10 => world.put(),
            10..90 => in_flight.extend(world.proposal()),
            _ => _ = world.log.deliver(&mut in_flight).map(|operation| world.apply(operation)),
        }
    }
    world.put();
    world.settle();
    // An outage of ten ticks, of which the last three are not missed.
    world.log.now += 10 * PERIOD;
    assert_eq!(world.settle(), [3, 4, 10][missed as usize], "{missed:?}");
    world.log.coverage
}

#[test]
fn each_tick_is_appended_once_and_never_early() {
    simulate(100, run, &CASES);
}

#[test]
#[ignore = "suite: simulation"]
fn ticks_hold_over_many_seeds() {
    simulate(5_000, run, &CASES);
}

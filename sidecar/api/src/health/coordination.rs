//! The metrics of locks, watches and schedules.

use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use synod_log::{SystemState, Time};
use synod_member::replica::telemetry::Metrics;
use synod_net::runtime::clock;

/// What the metrics need of the applied state.
#[derive(Default)]
pub(super) struct CoordinationSample {
    locks: usize,
    waiters: usize,
    schedules: usize,
    next_tick: Option<Time>,
}

impl CoordinationSample {
    pub(super) fn new(state: &SystemState) -> CoordinationSample {
        CoordinationSample {
            locks: state.locks().held(),
            waiters: state.locks().waiters(),
            schedules: state.schedules().all().len(),
            next_tick: state.schedules().next_due(Time(0)),
        }
    }

    pub(super) fn register(self, registry: &mut Registry) {
        let overdue =
            self.next_tick.map_or(0, |next| clock::wall_time().0.saturating_sub(next.0) / 1_000_000);
        for (name, help, value) in [
            ("locks_held", "Locks that have a holder", self.locks as i64),
            ("lock_waiters", "Clients that wait for a lock", self.waiters as i64),
            ("schedules", "Schedules of the log", self.schedules as i64),
            (
                "schedule_overdue_seconds",
                "Age of the oldest tick that is not appended yet; 0 if there is none",
                overdue.cast_signed(),
            ),
        ] {
            registry.register(name, help, ConstGauge::new(value));
        }
    }
}

pub(super) fn register_watches(registry: &mut Registry, metrics: &Metrics) {
    registry.register(
        "watches_cut_off",
        "Watches and subscriptions that were ended for lack of a leader",
        metrics.watches_cut_off.clone(),
    );
    registry.register(
        "lock_watch_restarts",
        "Times that a watch of locks fell behind and listed them again",
        metrics.lock_watch_restarts.clone(),
    );
}

//! The metrics of the backup and of a standby. Without one they are all 0.

use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use std::sync::atomic::Ordering;
use synod_member::maintenance::backup::{Backup, BackupStatus, HoldStatus, RestoreStatus};
use synod_paxos::Time;

pub(super) fn register_backup(registry: &mut Registry, backup: &Backup) {
    let status = backup.status();
    let mut gauge = |name: &str, help: &str, read: fn(&BackupStatus) -> Option<u64>| {
        register_gauge(
            registry,
            &format!("backup_{name}"),
            help,
            status.as_ref().and_then(read).unwrap_or(0),
        );
    };
    gauge("enabled", "Whether a backup is configured", |_| Some(1));
    gauge("lag_seconds", "Age of the oldest slot that the archive lacks; exact at the leader", |s| {
        Some(s.lag.as_secs())
    });
    gauge("failing", "Whether this member's last use of the archive failed", |s| {
        Some(s.failure.is_some().into())
    });
    gauge("conflict", "Whether the archive has forked, or another log claims to have taken over", |s| {
        Some(s.conflict.is_some().into())
    });
    gauge("last_index", "The last index in the archive", |s| Some(s.summary.as_ref()?.last_index.0));
    gauge("restorable_from_timestamp_seconds", "The start of the newest restorable range", |s| {
        Some(seconds(s.summary.as_ref()?.ranges.last()?.first_time))
    });
    gauge("restorable_until_timestamp_seconds", "The latest time that can be restored", |s| {
        Some(seconds(s.summary.as_ref()?.ranges.last()?.last_time))
    });
    gauge("gaps", "Gaps between restorable ranges", |s| {
        (s.summary.as_ref()?.ranges.len() as u64).checked_sub(1)
    });
    gauge("holds_trim", "Whether trimming waits for uploads", |s| {
        Some((s.hold == HoldStatus::Behind).into())
    });
    gauge("verified_timestamp_seconds", "When the archive was last verified", |s| {
        Some(seconds(s.verification.as_ref()?.time))
    });
    gauge(
        "verification_failed",
        "Whether the last verification found damage that it could not repair",
        |s| Some((!s.verification.as_ref()?.error.is_empty()).into()),
    );
    gauge("objects", "Objects in the archive", |s| Some(s.summary.as_ref()?.objects));
    gauge("bytes", "Size of the archive", |s| Some(s.summary.as_ref()?.bytes));
    let is_demoted = backup.shared().handle().summary().demotion.is_some();
    register_gauge(
        registry,
        "demoted",
        "Whether the log rejects writes in favour of a successor",
        is_demoted.into(),
    );
    register_standby(registry, backup.standby().as_ref());
    let traffic = backup.traffic();
    for (name, help, total) in [
        ("backup_requests", "Requests to the object store", &traffic.requests),
        ("backup_uploaded_bytes", "Bytes uploaded to the archive", &traffic.uploaded_bytes),
    ] {
        registry.register(name, help, ConstCounter::new(total.load(Ordering::Relaxed)));
    }
}

fn register_standby(registry: &mut Registry, status: Option<&RestoreStatus>) {
    let mut gauge = |name: &str, help: &str, read: fn(&RestoreStatus) -> u64| {
        register_gauge(registry, &format!("standby_{name}"), help, status.map_or(0, read));
    };
    gauge("enabled", "Whether this member is a standby", |_| 1);
    gauge("index", "The last index that the standby has replayed", |s| s.takeover.progress.index.0);
    gauge("lag_seconds", "Time since the standby last had everything that the archive had", |s| {
        s.lag().as_secs()
    });
    gauge("source_silence_seconds", "For how long the standby has seen no sign of its source", |s| {
        s.takeover.silence.as_secs()
    });
}

fn register_gauge(registry: &mut Registry, name: &str, help: &str, value: u64) {
    let gauge = Gauge::<i64>::default();
    gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
    registry.register(name, help, gauge);
}

fn seconds(time: Time) -> u64 {
    time.0 / 1_000_000
}

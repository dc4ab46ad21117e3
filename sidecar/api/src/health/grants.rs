//! The metrics of what grants hold in the log.

use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use synod_proto::admin::v1::GrantUsage;

pub(super) fn register_grants(registry: &mut Registry, grants: &[GrantUsage]) {
    let mut gauge = |name: &str, help: &str, read: fn(&GrantUsage) -> Option<i64>| {
        let family = Family::<[(&str, String); 1], Gauge>::default();
        for (grant, value) in grants.iter().filter_map(|grant| Some((grant, read(grant)?))) {
            family.get_or_create(&[("grant", grant.name.clone())]).set(value);
        }
        registry.register(format!("grant_{name}"), help, family);
    };
    gauge("revoked", "Whether a grant that still holds rows is no longer in the access file", |grant| {
        Some(grant.revoked.into())
    });
    gauge(
        "retention_hold_seconds",
        "Log time for which a grant has held back retention; 0 only if it does not",
        |grant| Some(grant.retention_hold.map_or(0, |held| held.seconds.max(1))),
    );
    gauge(
        "retention_hold_limit_seconds",
        "How long a grant may hold back retention; absent if unlimited",
        |grant| Some(grant.retention_hold_limit?.seconds),
    );
    let family = Family::<[(&str, String); 2], Gauge>::default();
    for grant in grants {
        for (table, rows) in [
            ("sessions", grant.session_rows),
            ("consumers", grant.consumers.len() as u64),
            ("queues", grant.queues.len() as u64),
            ("jobs", grant.queue_rows),
            ("checkpoints", grant.checkpoints.len() as u64),
            ("locks", grant.lock_rows),
            ("schedules", grant.schedules.len() as u64),
        ] {
            let labels = [("grant", grant.name.clone()), ("table", table.to_owned())];
            family.get_or_create(&labels).set(i64::try_from(rows).unwrap_or(i64::MAX));
        }
    }
    registry.register("grant_rows", "Rows that a grant has in each shared table", family);
}

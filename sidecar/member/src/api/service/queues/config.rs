//! A queue's configuration, to and from its message.

use crate::api::convert;
use crate::api::failure::{self, Result};
use std::time::Duration;
use synod_log::state_machine::queues::QueueConfig;
use synod_proto::v1;

/// An optional duration of a request.
pub(super) fn duration(field: &str, wire: Option<prost_types::Duration>) -> Result<Option<Duration>> {
    let invalid = || failure::invalid(format!("`{field}` must be a valid duration that is not negative"));
    wire.map(|wire| synod_proto::span(&wire).ok_or_else(invalid)).transpose()
}

/// The requested configuration; an unset or zero field means its default. The core checks the bounds.
pub(super) fn from_proto(wanted: v1::QueueConfig) -> Result<QueueConfig> {
    let default = QueueConfig::new(convert::query(wanted.query)?);
    let span = |field, wire, default: Duration| -> Result<Duration> {
        Ok(duration(field, wire)?.filter(|span| !span.is_zero()).unwrap_or(default))
    };
    let number = |wanted, default| if wanted == 0 { default } else { wanted };
    let backoff = span("backoff", wanted.backoff, default.backoff)?;
    Ok(QueueConfig {
        order_by: wanted.order_by,
        lease: span("lease", wanted.lease, default.lease)?,
        max_attempts: number(wanted.max_attempts, default.max_attempts),
        backoff,
        max_backoff: span("max_backoff", wanted.max_backoff, default.max_backoff.max(backoff))?,
        max_in_flight: number(wanted.max_in_flight, default.max_in_flight),
        max_dead_letters: number(wanted.max_dead_letters, default.max_dead_letters),
        query: default.query,
    })
}

pub(super) fn to_proto(config: QueueConfig) -> v1::QueueConfig {
    let items =
        config.query.items.into_iter().map(|item| v1::QueryItem { types: item.types, tags: item.tags });
    v1::QueueConfig {
        query: Some(v1::Query { items: items.collect() }),
        lease: Some(synod_proto::duration(config.lease)),
        max_attempts: config.max_attempts,
        backoff: Some(synod_proto::duration(config.backoff)),
        max_backoff: Some(synod_proto::duration(config.max_backoff)),
        order_by: config.order_by,
        max_in_flight: config.max_in_flight,
        max_dead_letters: config.max_dead_letters,
    }
}

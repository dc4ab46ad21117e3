//! A queue's configuration, to and from its message.

use crate::convert;
use crate::failure::{self, Result};
use std::time::Duration;
use synod_log::queues::QueueConfig;
use synod_proto::v1;

pub(super) const NO_FILTER: &str = "a queue needs a `config.query` with at least one item: to make every entry a job, set `config.all_entries`";

/// The query that a request sets, if any. A forgotten filter would make jobs of the whole log, so that needs `all_entries`.
pub(super) fn explicit_query(query: Option<v1::Query>, all_entries: bool) -> Result<Option<v1::Query>> {
    match query {
        Some(query) if query.items.is_empty() && !all_entries => Err(failure::invalid(NO_FILTER)),
        Some(query) if !query.items.is_empty() && all_entries => {
            Err(failure::invalid("set either `config.query` or `config.all_entries`"))
        }
        None if all_entries => Ok(Some(v1::Query::default())),
        query => Ok(query),
    }
}

/// An optional duration of a request.
pub(super) fn duration(field: &str, wire: Option<prost_types::Duration>) -> Result<Option<Duration>> {
    let invalid = || failure::invalid(format!("`{field}` must be a valid duration that is not negative"));
    wire.map(|wire| synod_proto::span(&wire).ok_or_else(invalid)).transpose()
}

/// A rate per second, as one per 1,000 seconds.
fn millirate(rate: f64) -> Result<u32> {
    match rate == 0.0 || (0.001..=1e6).contains(&rate) {
        true => Ok((rate * 1e3).round() as u32),
        false => Err(failure::invalid(
            "`rate` must be between 0.001 and 1,000,000 jobs per second, or 0 for no limit",
        )),
    }
}

/// Gives the fields in an update's mask their defaults, so that they do not keep their values if the update leaves them unset or zero.
pub(super) fn reset(
    mut config: QueueConfig,
    mask: &[String],
    wanted: &v1::QueueConfig,
) -> Result<QueueConfig> {
    let default = QueueConfig::new(config.query.clone());
    for field in mask {
        // JSON spells the names in camel case.
        match field.replace('_', "").to_ascii_lowercase().as_str() {
            "query" | "allentries" if wanted.query.is_none() => return Err(failure::invalid(NO_FILTER)),
            "query" | "allentries" => {}
            "lease" => config.lease = default.lease,
            "maxattempts" => config.max_attempts = default.max_attempts,
            "backoff" => config.backoff = default.backoff,
            "maxbackoff" => config.max_backoff = default.max_backoff,
            "orderby" => config.order_by.clear(),
            "maxinflight" => config.max_in_flight = default.max_in_flight,
            "maxdeadletters" => config.max_dead_letters = default.max_dead_letters,
            "timeout" => config.timeout = default.timeout,
            "maxleased" => config.max_leased = default.max_leased,
            "rate" => config.millirate = default.millirate,
            "ondeadletter" => config.blocks_on_dead_letter = default.blocks_on_dead_letter,
            "runredacted" => config.runs_redacted = default.runs_redacted,
            "maxpergroup" => config.max_per_group = default.max_per_group,
            "deadlettertype" => config.dead_letter_type.clear(),
            "deadletterttl" => config.dead_letter_ttl = default.dead_letter_ttl,
            _ => {
                return Err(failure::invalid(format!(
                    "`update_mask` has {field:.64}, which is no field of `config`: give names such as order_by"
                )));
            }
        }
    }
    Ok(config)
}

/// The requested configuration; an unset or zero field has its value in `default`. The core checks the bounds.
pub(in crate::service) fn from_proto(wanted: v1::QueueConfig, default: QueueConfig) -> Result<QueueConfig> {
    let span = |field, wire, default: Duration| -> Result<Duration> {
        Ok(duration(field, wire)?.filter(|span| !span.is_zero()).unwrap_or(default))
    };
    let number = |wanted, default| if wanted == 0 { default } else { wanted };
    // As a literal prefix it would put no job into a group, and all would run out of order without an error.
    if let Some(category) = synod_log::query::wildcard_category(&wanted.order_by) {
        return Err(failure::invalid(format!(
            "`order_by` is a prefix and not a pattern: give \"{category}:\""
        )));
    }
    let backoff = span("backoff", wanted.backoff, default.backoff)?;
    Ok(QueueConfig {
        order_by: if wanted.order_by.is_empty() { default.order_by } else { wanted.order_by },
        lease: span("lease", wanted.lease, default.lease)?,
        max_attempts: number(wanted.max_attempts, default.max_attempts),
        backoff,
        max_per_group: number(wanted.max_per_group, default.max_per_group),
        dead_letter_type: wanted.dead_letter_type.unwrap_or(default.dead_letter_type),
        max_backoff: span("max_backoff", wanted.max_backoff, default.max_backoff.max(backoff))?,
        max_in_flight: number(wanted.max_in_flight, default.max_in_flight),
        max_dead_letters: number(wanted.max_dead_letters, default.max_dead_letters),
        query: if wanted.query.is_some() { convert::query(wanted.query)? } else { default.query },
        timeout: duration("timeout", wanted.timeout)?.filter(|span| !span.is_zero()).or(default.timeout),
        max_leased: wanted.max_leased.unwrap_or(default.max_leased),
        millirate: wanted.rate.map_or(Ok(default.millirate), millirate)?,
        runs_redacted: wanted.run_redacted.unwrap_or(default.runs_redacted),
        needs_grant: default.needs_grant,
        grant_version: default.grant_version,
        widening: default.widening,
        created: default.created,
        dead_letter_ttl: match duration("dead_letter_ttl", wanted.dead_letter_ttl)? {
            None => default.dead_letter_ttl,
            Some(Duration::ZERO) => None,
            ttl => ttl,
        },
        blocks_on_dead_letter: match v1::OnDeadLetter::try_from(wanted.on_dead_letter) {
            Ok(v1::OnDeadLetter::Unspecified) => default.blocks_on_dead_letter,
            Ok(policy) => policy == v1::OnDeadLetter::Block,
            Err(_) => return Err(failure::invalid("`on_dead_letter` must be CONTINUE or BLOCK")),
        },
    })
}

pub(in crate::service) fn to_proto(config: QueueConfig) -> v1::QueueConfig {
    let all_entries = config.query.items.is_empty();
    let timeout = Some(synod_proto::duration(config.attempt_timeout()));
    let policy =
        if config.blocks_on_dead_letter { v1::OnDeadLetter::Block } else { v1::OnDeadLetter::Continue };
    v1::QueueConfig {
        query: Some(convert::query_to_proto(config.query)),
        lease: Some(synod_proto::duration(config.lease)),
        max_attempts: config.max_attempts,
        backoff: Some(synod_proto::duration(config.backoff)),
        max_backoff: Some(synod_proto::duration(config.max_backoff)),
        order_by: config.order_by,
        max_per_group: config.max_per_group,
        dead_letter_type: Some(config.dead_letter_type),
        max_in_flight: config.max_in_flight,
        max_dead_letters: config.max_dead_letters,
        timeout,
        max_leased: Some(config.max_leased),
        rate: Some(f64::from(config.millirate) / 1e3),
        on_dead_letter: policy.into(),
        run_redacted: Some(config.runs_redacted),
        all_entries,
        dead_letter_ttl: Some(synod_proto::duration(config.dead_letter_ttl.unwrap_or_default())),
    }
}

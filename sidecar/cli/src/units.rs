//! Parsers for durations, times and sizes on the command line.

use std::time::{Duration, SystemTime, UNIX_EPOCH};
use synod_member::entry_json::read_time;

/// Longest wait on the command line, in seconds: a year.
const MAX_WAIT_SECONDS: u64 = 31_536_000;

/// Parses a duration with units, or a bare number of `unit`s, as a whole number of `unit`s.
fn parse_in_units(text: &str, unit: Duration) -> Option<u64> {
    text.parse().ok().or_else(|| {
        let nanos = humantime::parse_duration(text).ok()?.as_nanos();
        u64::try_from(nanos / unit.as_nanos()).ok().filter(|_| nanos % unit.as_nanos() == 0)
    })
}

/// Parses a duration as seconds: `90`, `90s`, `5m`, `7d`.
pub(super) fn parse_seconds(text: &str) -> Result<u64, String> {
    parse_in_units(text, Duration::from_secs(1))
        .ok_or_else(|| "write whole seconds, or a time such as 90s, 5m or 2h".to_owned())
}

/// Parses how long to wait, as seconds, at most a year.
pub(super) fn parse_wait(text: &str) -> Result<u64, String> {
    let total = parse_seconds(text)?;
    if total <= MAX_WAIT_SECONDS { Ok(total) } else { Err("the longest time is a year".into()) }
}

/// Parses the time between two runs, as seconds, at least one. A very long one means never.
pub(super) fn parse_interval(text: &str) -> Result<u64, String> {
    parse_seconds(text).and_then(require_nonzero)
}

/// Parses the timeout of a request, as seconds, at least one.
pub(super) fn parse_timeout(text: &str) -> Result<u64, String> {
    parse_wait(text).and_then(require_nonzero)
}

fn require_nonzero(seconds: u64) -> Result<u64, String> {
    if seconds == 0 { Err("at least 1 second".into()) } else { Ok(seconds) }
}

/// Parses a duration as milliseconds: `250`, `250ms`, `7d`.
pub(super) fn parse_millis<T: TryFrom<u64>>(text: &str) -> Result<T, String> {
    let millis = parse_in_units(text, Duration::from_millis(1))
        .ok_or("write milliseconds, or a time such as 250ms, 30s or 7d")?;
    T::try_from(millis).map_err(|_| "that is too long".to_owned())
}

/// Like [`parse_millis`], for settings whose 0 would stand for the default.
pub(super) fn parse_positive_millis<T: TryFrom<u64>>(text: &str) -> Result<T, String> {
    if parse_millis::<u64>(text)? == 0 { Err("at least 1 ms".into()) } else { parse_millis(text) }
}

/// Parses a size as bytes: `4096`, `500MB`, `10Gi`.
pub(super) fn parse_bytes(text: &str) -> Result<u64, String> {
    parse_size::parse_size(text).map_err(|_| "write bytes, or a size such as 500MB or 10GiB".to_owned())
}

/// Parses a point in time: RFC 3339, a date (its midnight in UTC), or a duration before now.
pub(super) fn parse_time(text: &str) -> Result<SystemTime, String> {
    let absolute = read_time(text).or_else(|| read_time(&format!("{text}T00:00:00Z")));
    let time = match absolute {
        Some(micros) => UNIX_EPOCH.checked_add(Duration::from_micros(micros.0)),
        None => humantime::parse_duration(text).ok().and_then(|age| SystemTime::now().checked_sub(age)),
    };
    time.ok_or_else(|| {
        "write an age such as 1h, a date such as 2026-12-01, or a time such as 2026-12-01T09:30:00Z".into()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_and_sizes_take_units() {
        assert_eq!(
            [parse_millis("7d"), parse_millis("250"), parse_millis("1m 30s")],
            [Ok(604_800_000_u64), Ok(250), Ok(90_000)]
        );
        assert_eq!([parse_seconds("90"), parse_seconds("2h")], [Ok(90), Ok(7_200)]);
        assert_eq!(
            [parse_bytes("4096"), parse_bytes("10Gi"), parse_bytes("5MB")],
            [Ok(4_096), Ok(10 << 30), Ok(5_000_000)]
        );
        assert!(
            parse_millis::<u32>("100d").is_err()
                && parse_millis::<u64>("1us").is_err()
                && parse_seconds("1500ms").is_err()
        );
        assert!(parse_positive_millis::<u64>("0s").is_err() && parse_bytes("-1").is_err());
    }

    #[test]
    fn times_are_ages_dates_or_instants() {
        assert_eq!(parse_time("1970-01-02"), Ok(UNIX_EPOCH + Duration::from_hours(24)));
        assert_eq!(parse_time("1970-01-01T02:00:00+01:00"), Ok(UNIX_EPOCH + Duration::from_hours(1)));
        let (before, parsed, after) = (SystemTime::now(), parse_time("1h").unwrap(), SystemTime::now());
        assert!((before..=after).contains(&(parsed + Duration::from_hours(1))));
        assert!(parse_time("yesterday").is_err() && parse_time("2026-13-01").is_err());
    }
}

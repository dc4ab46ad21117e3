//! Parsers for durations, times and sizes on the command line.

use std::time::{Duration, SystemTime, UNIX_EPOCH};
use synod_api::rfc3339::read_time;
use synod_input::DurationError;

/// Longest wait on the command line: a year.
const MAX_WAIT: Duration = Duration::from_hours(365 * 24);

/// Parses a duration in whole milliseconds: `250ms`, `90s`, `7d`. Only `0` needs no unit.
pub(super) fn parse_duration(text: &str) -> Result<Duration, String> {
    synod_input::parse_duration(text).map_err(|error| error.to_string())
}

/// Like [`parse_duration`], but rejects 0.
pub(super) fn parse_positive(text: &str) -> Result<Duration, String> {
    parse_duration(text).and_then(require_nonzero)
}

/// Parses how long to wait: at most a year.
pub(super) fn parse_wait(text: &str) -> Result<Duration, String> {
    let wait = parse_duration(text)?;
    if wait <= MAX_WAIT { Ok(wait) } else { Err("the longest time is 365d".into()) }
}

/// Like [`parse_wait`], but rejects 0.
pub(super) fn parse_timeout(text: &str) -> Result<Duration, String> {
    parse_wait(text).and_then(require_nonzero)
}

fn require_nonzero(duration: Duration) -> Result<Duration, String> {
    if duration.is_zero() { Err("at least 1ms".into()) } else { Ok(duration) }
}

/// Converts to milliseconds, saturating.
pub(super) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Parses a size as bytes: `4096`, `500MB`, `10Gi`.
pub(super) fn parse_bytes(text: &str) -> Result<u64, String> {
    parse_size::parse_size(text).map_err(|_| "write bytes, or a size such as 500MB or 10GiB".to_owned())
}

/// Parses RFC 3339, or a date (its midnight in UTC).
pub(super) fn parse_absolute_time(text: &str) -> Result<SystemTime, String> {
    let micros = read_time(text).or_else(|| read_time(&format!("{text}T00:00:00Z")));
    let time = micros.and_then(|micros| UNIX_EPOCH.checked_add(Duration::from_micros(micros.0)));
    time.ok_or_else(|| {
        "write a date such as 2026-12-01, or a time with its offset, such as 2026-12-01T09:30:00Z".into()
    })
}

/// Parses a point in time: RFC 3339, a date (its midnight in UTC), or a duration before now.
pub(super) fn parse_time(text: &str) -> Result<SystemTime, String> {
    let time = match synod_input::parse_duration(text) {
        Ok(age) => SystemTime::now().checked_sub(age),
        Err(DurationError::Malformed) => parse_absolute_time(text).ok(),
        Err(error) => return Err(error.to_string()),
    };
    time.ok_or_else(|| {
        "write an age such as 1h, a date such as 2026-12-01, or a time with its offset, such as 2026-12-01T09:30:00Z".into()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_and_sizes_take_units() {
        assert_eq!(
            ["7d", "250ms", "1m 30s", "0"].map(|text| parse_duration(text).map(millis)),
            [Ok(604_800_000), Ok(250), Ok(90_000), Ok(0)]
        );
        assert_eq!(
            [parse_bytes("4096"), parse_bytes("10Gi"), parse_bytes("5MB")],
            [Ok(4_096), Ok(10 << 30), Ok(5_000_000)]
        );
        for (text, bytes) in [("500m", 500_000_000), ("1.5 GiB", 3 << 29), ("10gb", 10_000_000_000)] {
            assert_eq!(parse_bytes(text), Ok(bytes), "{text}");
        }
        assert!(parse_bytes("1,5GB").is_err());
        for text in ["250", "1us", "-1s", "18446744073709551615s"] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
        assert!(parse_positive("0s").is_err() && parse_wait("2y").is_err() && parse_bytes("-1").is_err());
    }

    #[test]
    fn times_are_ages_dates_or_instants() {
        assert_eq!(parse_time("1970-01-02"), Ok(UNIX_EPOCH + Duration::from_hours(24)));
        assert_eq!(parse_time("1970-01-01T02:00:00+01:00"), Ok(UNIX_EPOCH + Duration::from_hours(1)));
        let (before, parsed, after) = (SystemTime::now(), parse_time("1h").unwrap(), SystemTime::now());
        assert!((before..=after).contains(&(parsed + Duration::from_hours(1))));
        assert_eq!(parse_time("1970-01-01 01:00:00Z"), Ok(UNIX_EPOCH + Duration::from_hours(1)));
        assert!(parse_time("15M").unwrap_err().contains("ambiguous"));
        assert!(parse_time("2026-12-01T09:30:00").unwrap_err().contains("offset"));
        assert!(parse_time("yesterday").is_err() && parse_time("2026-13-01").is_err());
    }
}

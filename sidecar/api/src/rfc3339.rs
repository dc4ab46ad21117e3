//! The log's times as text.

use synod_log::Time;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// Formats a time as RFC 3339.
pub fn format_time(time: Time) -> Option<String> {
    let nanos = i128::from(time.0) * 1_000;
    OffsetDateTime::from_unix_timestamp_nanos(nanos).ok()?.format(&Rfc3339).ok()
}

/// Parses an RFC 3339 time; a fraction of a microsecond is rounded up.
pub fn read_time(text: &str) -> Option<Time> {
    let nanos = OffsetDateTime::parse(text, &Rfc3339).ok()?.unix_timestamp_nanos();
    let micros = u128::try_from(nanos).ok()?.div_ceil(1_000);
    Some(Time(u64::try_from(micros).unwrap_or(u64::MAX)).min(Time::LATEST))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_round_trip_through_rfc_3339() {
        for (micros, text) in [
            (1, "1970-01-01T00:00:00.000001Z"),
            (1_764_590_147_123_456, "2025-12-01T11:55:47.123456Z"),
            (1_764_590_147_000_000, "2025-12-01T11:55:47Z"),
            (Time::LATEST.0, "9999-12-31T23:59:59.999999Z"),
        ] {
            assert_eq!(format_time(Time(micros)).as_deref(), Some(text));
            assert_eq!(read_time(text), Some(Time(micros)));
        }
        assert_eq!(read_time("2025-12-01T13:55:47.1234551+02:00"), Some(Time(1_764_590_147_123_456)));
        for bad in ["", "2025-12-01", "2025-12-01T11:55:47", "1969-12-31T23:59:59Z", "1764590147"] {
            assert_eq!(read_time(bad), None, "{bad}");
        }
    }
}

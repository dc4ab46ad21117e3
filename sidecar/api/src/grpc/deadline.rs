//! gRPC's `grpc-timeout` header.

use crate::failure;
use std::time::Duration;
use synod_proto::v1::{Failure, Reason};
use tokio::time::Instant;
use tonic::codegen::http::HeaderMap;

/// The hard deadline for a response, after which the transport ends the request without error details; `None` if
/// the request has no deadline.
pub(super) fn hard_deadline(headers: &HeaderMap) -> Option<Instant> {
    requested_timeout(headers).map(just_before)
}

/// The last moment for a response to a client that has just sent this timeout.
pub(super) fn just_before(timeout: Duration) -> Instant {
    Instant::now() + timeout - (timeout / 40).min(Duration::from_millis(25))
}

/// The failure of a request other than an append at its hard deadline.
pub(super) fn passed() -> Failure {
    failure::rejected(Reason::Deadline, "the deadline passed before this member could respond")
}

pub(super) fn requested_timeout(headers: &HeaderMap) -> Option<Duration> {
    headers.get("grpc-timeout").and_then(|value| value.to_str().ok()).and_then(parse)
}

/// Parses gRPC's wire format: up to eight digits and a unit.
fn parse(text: &str) -> Option<Duration> {
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    if digits.len() > 8 {
        return None;
    }
    let count: u64 = digits.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(count * 3_600),
        "M" => Duration::from_secs(count * 60),
        "S" => Duration::from_secs(count),
        "m" => Duration::from_millis(count),
        "u" => Duration::from_micros(count),
        "n" => Duration::from_nanos(count),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// gRPC over HTTP2, "Timeout".
    #[test]
    fn timeouts_have_units() {
        assert_eq!(parse("5S"), Some(Duration::from_secs(5)));
        assert_eq!(parse("250m"), Some(Duration::from_millis(250)));
        assert_eq!(parse("99999999u"), Some(Duration::from_micros(99_999_999)));
        for bad in ["", "S", "5", "5x", "-1S", "123456789S", "\u{e9}"] {
            assert_eq!(parse(bad), None, "{bad}");
        }
    }
}

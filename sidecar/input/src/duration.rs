//! The grammar of durations in options, files and custom resources.
//!
//! It is the grammar of `humantime`, without the two spellings that the library silently reads as something that the writer
//! is unlikely to mean: `15M` as 15 months, and `1 30m` as 130 minutes.

use std::time::Duration;

/// Why a text is no duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DurationError {
    /// It is not in the grammar.
    #[error("write a duration with a unit in lower case, such as 250ms, 30s, 1h30m, 7d or 2w")]
    Malformed,
    /// It has the unit `M`.
    #[error("the unit M is ambiguous: write m for minutes, or months")]
    Ambiguous,
    /// It is finer or longer than the API can express.
    #[error("write whole milliseconds, and fewer than 2^64")]
    OutOfRange,
}

/// Parses a duration such as `250ms`, `1h30m` or `2 weeks`. Only `0` needs no unit.
///
/// # Errors
/// If the text is no duration of whole milliseconds.
pub fn parse_duration(text: &str) -> Result<Duration, DurationError> {
    parse_millis(text).map(Duration::from_millis)
}

/// Like [`parse_duration`], but returns milliseconds.
///
/// # Errors
/// If the text is no duration of whole milliseconds.
pub fn parse_millis(text: &str) -> Result<u64, DurationError> {
    let duration = sum_of_terms(text.trim())?;
    // No other unit has a capital letter.
    if text.contains('M') {
        return Err(DurationError::Ambiguous);
    }
    if has_number_without_unit(text) {
        return Err(DurationError::Malformed);
    }
    let millis = u64::try_from(duration.as_millis()).map_err(|_| DurationError::OutOfRange)?;
    if Duration::from_millis(millis) == duration { Ok(millis) } else { Err(DurationError::OutOfRange) }
}

/// Parses each number with its unit alone, because `humantime` panics if the sum overflows by a carry from the fractions of a second.
fn sum_of_terms(mut text: &str) -> Result<Duration, DurationError> {
    let mut sum = Duration::ZERO;
    loop {
        let unit = text.find(char::is_alphabetic).unwrap_or(text.len());
        let end = text[unit..].find(|next: char| next.is_ascii_digit()).map_or(text.len(), |end| unit + end);
        let term = humantime::parse_duration(text[..end].trim_end()).map_err(|error| match error {
            humantime::DurationError::NumberOverflow => DurationError::OutOfRange,
            _ => DurationError::Malformed,
        })?;
        sum = sum.checked_add(term).ok_or(DurationError::OutOfRange)?;
        text = &text[end..];
        if text.is_empty() {
            return Ok(sum);
        }
    }
}

/// True if only spaces separate a number from the next one.
fn has_number_without_unit(text: &str) -> bool {
    let words = text.split_whitespace();
    words
        .clone()
        .zip(words.skip(1))
        .any(|(word, next)| !word.ends_with(char::is_alphabetic) && !next.starts_with(char::is_alphabetic))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: u64 = 60_000;
    const DAY: u64 = 24 * 60 * MINUTE;

    #[test]
    fn common_spellings_are_accepted() {
        for (text, millis) in [
            ("0", 0),
            ("250ms", 250),
            ("90s", 90_000),
            ("15m", 15 * MINUTE),
            ("15 min", 15 * MINUTE),
            ("15m\r\n", 15 * MINUTE),
            ("1h30m", 90 * MINUTE),
            ("1h 30m", 90 * MINUTE),
            ("1.5h", 90 * MINUTE),
            ("1h0m0s", 60 * MINUTE),
            ("7 days", 7 * DAY),
            ("2w", 14 * DAY),
            ("25months", 761 * DAY),
            ("4y", 1_461 * DAY),
        ] {
            assert_eq!(parse_millis(text), Ok(millis), "{text}");
        }
    }

    #[test]
    fn errors_name_the_cause() {
        for text in ["15M", "15 M", "1h15M"] {
            assert_eq!(parse_millis(text), Err(DurationError::Ambiguous), "{text}");
        }
        for text in ["", "5", "m", "-5m", "1H", "7D", "1,5h", "1 30m", "1h30", "01:30:00", "PT15M"] {
            assert_eq!(parse_millis(text), Err(DurationError::Malformed), "{text}");
        }
        for text in [
            "1us",
            "1.5ms",
            "18446744073709551615s",
            "99999999999999999999s",
            "18446744073709551615s 1000ms",
            "307445734561825860m15s999ms1000us",
        ] {
            assert_eq!(parse_millis(text), Err(DurationError::OutOfRange), "{text}");
        }
    }
}

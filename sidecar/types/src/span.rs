//! Parsing of human-readable durations.

use core::time::Duration;

/// Parses a whole number with a unit, `ms`, `s`, `m`, `h` or `d`: `90s`, `5m`. Returns `None` for anything else.
pub fn parse_duration(text: &str) -> Option<Duration> {
    let units = [("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000)];
    let (number, millis) =
        units.iter().find_map(|(unit, millis)| Some((text.strip_suffix(unit)?, *millis)))?;
    Some(Duration::from_millis(number.parse::<u64>().ok()?.checked_mul(millis)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_need_a_number_and_a_unit() {
        let millis = |text| parse_duration(text).map(|span| span.as_millis());
        let known =
            [("100ms", 100), ("90s", 90_000), ("5m", 300_000), ("2h", 7_200_000), ("2d", 172_800_000)];
        assert!(known.iter().all(|(text, span)| millis(text) == Some(*span)));
        let unknown =
            ["", "5", "m", "-5m", "5 m", "5w", "1h30m", "99999999999999999999h", "9999999999999999h"];
        assert!(unknown.iter().all(|text| parse_duration(text).is_none()));
    }
}

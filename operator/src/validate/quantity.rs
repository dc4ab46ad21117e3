//! Quantities, as Kubernetes writes them.

/// Parses a Kubernetes quantity and rounds it up to a whole number; `None` if it is invalid or too large.
/// Suffixes as in the Kubernetes API: n, u, m, k, M, G, T, P, E, Ki to Ei, and decimal exponents.
pub fn parse_quantity(text: &str) -> Option<u64> {
    let split = text.find(|c: char| !(c.is_ascii_digit() || c == '.' || c == '+')).unwrap_or(text.len());
    let (number, suffix) = text.split_at(split);
    let number = number.strip_prefix('+').unwrap_or(number);
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if whole.is_empty() && fraction.is_empty() || fraction.contains('.') || fraction.len() > 9 {
        return None;
    }
    let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
    let (numerator, denominator) = suffix_factor(suffix)?;
    let denominator = denominator * 10u128.pow(u32::try_from(fraction.len()).ok()?);
    let scaled = digits.checked_mul(numerator)?;
    u64::try_from(scaled.div_ceil(denominator)).ok()
}

/// The factor of a suffix, as a fraction.
fn suffix_factor(suffix: &str) -> Option<(u128, u128)> {
    const K: u128 = 1024;
    Some(match suffix {
        "" => (1, 1),
        "n" => (1, 1_000_000_000),
        "u" => (1, 1_000_000),
        "m" => (1, 1000),
        "k" => (1000, 1),
        "M" => (1_000_000, 1),
        "G" => (1_000_000_000, 1),
        "T" => (1_000_000_000_000, 1),
        "P" => (1_000_000_000_000_000, 1),
        "E" => (1_000_000_000_000_000_000, 1),
        "Ki" => (K, 1),
        "Mi" => (K.pow(2), 1),
        "Gi" => (K.pow(3), 1),
        "Ti" => (K.pow(4), 1),
        "Pi" => (K.pow(5), 1),
        "Ei" => (K.pow(6), 1),
        other => {
            let exponent: i32 = other.strip_prefix(['e', 'E'])?.parse().ok()?;
            let power = 10u128.checked_pow(exponent.unsigned_abs())?;
            if exponent < 0 { (1, power) } else { (power, 1) }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantities_are_read_as_kubernetes_writes_them() {
        let cases = [
            ("1", Some(1)),
            ("10Gi", Some(10 << 30)),
            ("1.5Gi", Some(3 << 29)),
            ("1e3", Some(1000)),
            ("2E", Some(2_000_000_000_000_000_000)),
            ("500m", Some(1)),
            ("0.5", Some(1)),
            ("+7k", Some(7000)),
            ("", None),
            ("Gi", None),
            ("-1", None),
            ("1.2.3", None),
            ("1Zi", None),
            ("99999Ei", None),
        ];
        for (text, bytes) in cases {
            assert_eq!(parse_quantity(text), bytes, "{text}");
        }
    }
}

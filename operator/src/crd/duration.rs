//! The schema's rules for durations.
//!
//! The API server cannot call `synod_input::parse_duration`, so a regular expression repeats its grammar. CEL can compute only
//! with the units up to `h`. The schema therefore checks the bounds of a duration in those units, and `validate` checks the
//! bounds of every duration.

use kube::core::Rule;

/// All durations of whole units down to milliseconds, and their fractions.
const GRAMMAR: &str = "^(0|([0-9]+([.][0-9]+)? *\
    (ms|msec|millis|s|secs?|seconds?|m|mins?|minutes?|h|hrs?|hours?|d|days?|w|wks?|weeks?|months?|y|yrs?|years?) *)+)$";
/// The durations that CEL's `duration` can parse.
const COMPUTABLE: &str = "^([0-9]+([.][0-9]+)?(ms|s|m|h))+$";

/// The field is a duration.
pub(super) fn any() -> Rule {
    Rule::new(format!("self.matches('{GRAMMAR}')")).message(
        "must be a duration with a unit in lower case, such as 30s, 1h30m, 7d or 2w; M is ambiguous: write m or months",
    )
}

/// The field's duration is not zero.
pub(super) fn nonzero() -> Rule {
    Rule::new("self.matches('[1-9]')").message("must be more than zero; leave it out for the default")
}

/// The condition holds, if CEL can compute with the durations in these fields.
pub(super) fn bounds(fields: &[&str], condition: &str) -> Rule {
    let guards: String = fields.iter().map(|field| format!("!{field}.matches('{COMPUTABLE}') || ")).collect();
    Rule::new(format!("{guards}{condition}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use regex::Regex;

    #[test]
    fn schema_and_parser_accept_the_same_durations() {
        let grammar = Regex::new(GRAMMAR).unwrap();
        let units = "ms msec millis s sec secs second seconds m min mins minute minutes h hr hrs hour hours d day days \
                     w wk wks week weeks month months y yr yrs year years M H D S mo x";
        let spellings = units.split(' ').flat_map(|unit| {
            [format!("15{unit}"), format!("15 {unit}"), format!("1h 2.0{unit}"), format!("1{unit}30s")]
        });
        let others = ["", "0", "5", "h", "-5m", "1,5h", "1.h", "1 30m", "1h30", "PT15M"].map(str::to_owned);
        for text in spellings.chain(others) {
            assert_eq!(grammar.is_match(&text), synod_input::parse_duration(&text).is_ok(), "{text}");
        }
    }
}

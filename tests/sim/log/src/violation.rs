//! The result of a failed check.

/// A violated property, with evidence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The property.
    pub property: &'static str,
    /// The conflicting facts.
    pub evidence: String,
}

/// Returns a violation as an error.
pub fn violation<T>(property: &'static str, evidence: impl Into<String>) -> Result<T, Violation> {
    Err(Violation { property, evidence: evidence.into() })
}

/// Converts a failed assertion of the core into a violation.
pub fn from_failed_assertion(panic: &(dyn std::any::Any + Send)) -> Violation {
    let message = panic.downcast_ref::<String>().cloned();
    let message = message.or_else(|| panic.downcast_ref::<&str>().map(|s| (*s).to_owned()));
    Violation { property: "the core's own assertions", evidence: message.unwrap_or_default() }
}

/// Returns the violation of a property from the calling function, unless the condition holds. The evidence is a format string.
macro_rules! ensure {
    ($condition:expr, $property:expr, $($evidence:tt)+) => {{
        let holds: bool = $condition;
        if !holds {
            return $crate::violation::violation($property, format!($($evidence)+));
        }
    }};
}
pub(crate) use ensure;

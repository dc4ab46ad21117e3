//! The replicated settings, which `synod-types` defines.

pub use crate::types::settings::{ElectionSettings, Limits, Retention, Settings, SettingsError};

use crate::model::encoding::DecodeError;
use core::time::Duration;

/// Checks decoded settings.
pub(crate) fn check_decoded(settings: &Settings) -> Result<(), DecodeError> {
    if settings.format_level > Settings::MAX_FORMAT_LEVEL {
        return Err(DecodeError::Unknown { what: "format level", found: settings.format_level.into() });
    }
    settings.check_readable().map_err(DecodeError::malformed)
}

/// The span in nanoseconds; at most `u64::MAX`, about 584 years.
pub fn nanos(span: Duration) -> u64 {
    u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)
}

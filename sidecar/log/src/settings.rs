//! How settings are stored. The settings themselves are in `synod-types`.

use crate::codec::{DecodeError, Reader, Writer};
pub use crate::types::settings::{ElectionSettings, Limits, Retention, Settings, SettingsError};
use core::time::Duration;

/// Encodes the settings for storage.
pub(crate) fn write(settings: &Settings, w: &mut Writer) {
    w.u64(settings.version);
    w.u32(settings.format_level);
    w.u64(nanos(settings.election.heartbeat));
    w.u64(nanos(settings.election.timeout));
    w.bool(settings.leases);
    w.u32(settings.clock_drift_percent);
    w.u32(settings.limits.entry_bytes);
    w.u32(settings.limits.request_bytes);
    w.u32(settings.limits.session_rows);
    w.u64(nanos(settings.limits.session_idle));
    w.u64(settings.retention.entries.unwrap_or(u64::MAX));
    w.u64(settings.retention.bytes.unwrap_or(u64::MAX));
    w.u64(settings.retention.age.map_or(u64::MAX, nanos));
    w.u32(settings.chain_interval);
    w.u64(nanos(settings.deduplication_window));
    w.u32(settings.conflict_window);
    w.u64(settings.seal_bytes);
}

/// Decodes the output of [`write`].
pub(crate) fn read(r: &mut Reader) -> Result<Settings, DecodeError> {
    let bound = |n: u64| (n != u64::MAX).then_some(n);
    let version = r.u64()?;
    let format_level = r.u32()?;
    if format_level > Settings::MAX_FORMAT_LEVEL {
        return Err(DecodeError::Unknown { what: "format level", found: u64::from(format_level) });
    }
    let heartbeat = Duration::from_nanos(r.u64()?);
    let timeout = Duration::from_nanos(r.u64()?);
    let settings = Settings {
        version,
        format_level,
        election: ElectionSettings { heartbeat, timeout },
        leases: r.bool()?,
        clock_drift_percent: r.u32()?,
        limits: Limits {
            entry_bytes: r.u32()?,
            request_bytes: r.u32()?,
            session_rows: r.u32()?,
            session_idle: Duration::from_nanos(r.u64()?),
        },
        retention: Retention {
            entries: bound(r.u64()?),
            bytes: bound(r.u64()?),
            age: bound(r.u64()?).map(Duration::from_nanos),
        },
        chain_interval: r.u32()?,
        deduplication_window: Duration::from_nanos(r.u64()?),
        conflict_window: r.u32()?,
        seal_bytes: r.u64()?,
    };
    match settings.check_readable() {
        Ok(()) => Ok(settings),
        Err(_) => Err(DecodeError::OutOfBounds { what: "settings", found: version }),
    }
}

/// The span in nanoseconds, as it is stored; at most `u64::MAX`, about 584 years.
pub fn nanos(span: Duration) -> u64 {
    u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)
}

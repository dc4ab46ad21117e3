//! All that consensus uses of `synod-log`. No other file imports from that crate, which a test of the repository checks.
//!
//! Consensus chooses a [`Value`] for each slot, and applies it to the [`SystemState`]. It asks that state who votes, whether a command
//! is worth proposing, and whether a snapshot point or a trim is due. It knows nothing of queues, locks, schedules or retention rules.

// The value of a slot, and what applying it returns.
pub(crate) use synod_log::retention::SnapshotPoint;
pub(crate) use synod_log::state_machine::{CommandOutcome, Effect, Reply, SystemState};
pub(crate) use synod_log::value::{Command, Entry, Operation, Origin, Value};

// Who votes, and the settings of elections and leases.
pub(crate) use synod_log::membership::{Change, Configuration, ConfigurationEntry, Genesis, OperationId};
pub(crate) use synod_log::settings::{ElectionSettings, Settings};

// What only a leader or a recovery can supply: the voters' time, and the log's key.
pub(crate) use synod_log::query::TermKey;
pub(crate) use synod_log::timers::due;
pub(crate) use synod_log::value::{ClockOperation, HistoryOperation};

// History files, which a member must have before it counts as caught up.
pub(crate) use synod_log::history::{Manifest, Range, Task};

// The bounds of input, and the errors that consensus passes on.
pub(crate) use synod_log::encoding::DecodeError;
pub(crate) use synod_log::membership::{ChangeRejected, GenesisError};
pub(crate) use synod_log::sessions::IdentityRejected;
pub(crate) use synod_log::settings::SettingsError;
pub(crate) use synod_log::state_machine::ApplyError;
pub(crate) use synod_log::value::CommandError;
pub(crate) use synod_log::{limits, names};

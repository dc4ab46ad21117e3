//! The format level that each kind of value, operation and change needs (docs: design/compatibility.md, "Format levels").
//!
//! A member of an older version cannot read a kind that was added later. So each kind has the level at which
//! it was added, and nothing above the log's level is proposed or sent. The level rises by a log entry, once
//! every member has said that it reads the next one.
//!
//! [`Settings`] has a constant for each level. One above the newest, with one operation, exists for the tests of this
//! mechanism ([`Settings::TEST_FORMAT_LEVEL`]).
//!
//! Operations state their levels beside their definitions. No such function has a catch-all arm: a new kind does not
//! compile until it has a level.

use super::command::Operation;
use super::value::Value;
use crate::types::settings::Settings;

const BASE_LEVEL: u32 = Settings::MIN_FORMAT_LEVEL;

impl Operation {
    /// The level that a member must support to read this. An entry that raises the level needs the new one.
    fn required_read_level(&self) -> u32 {
        match self {
            Operation::ChangeSettings { settings, .. } => self.level().max(settings.format_level),
            other => other.level(),
        }
    }
}

impl Value {
    /// The level that the log must have before this is proposed.
    pub fn level(&self) -> u32 {
        self.highest_level(Operation::level)
    }

    /// The level that a member must support to read this.
    pub fn required_read_level(&self) -> u32 {
        self.highest_level(Operation::required_read_level)
    }

    fn highest_level(&self, of: impl Fn(&Operation) -> u32) -> u32 {
        match self {
            Value::NoOp
            | Value::LeaderStart { .. }
            | Value::SnapshotPoint
            | Value::Trim { .. }
            | Value::Recovered { .. } => BASE_LEVEL,
            Value::Batch { commands, .. } => {
                commands.iter().map(|command| of(&command.operation)).fold(BASE_LEVEL, u32::max)
            }
            Value::Configuration(entry) => entry.change.level(),
        }
    }
}

//! The dispatch of an operation to the feature that owns it.

use super::SystemState;
use super::command::Operation;
use super::errors::ApplyError;
use super::outcome::{Reply, respond};
use crate::features::demotion::DemotionOperation;
use crate::features::queues::LogEnd;
use crate::model::entry::Entry;
use crate::model::grants::Share;
use crate::types::settings::Settings;
use alloc::vec::Vec;

impl Operation {
    /// Applies the operation, and adds what it appends to `entries`.
    pub(crate) fn apply(
        self,
        state: &mut SystemState,
        share: Option<Share>,
        entries: &mut Vec<Entry>,
    ) -> Result<Reply, ApplyError> {
        // An append is checked after deduplication.
        if self.as_append().is_none() && self.is_client_write() {
            state.check_writable()?;
        }
        match self {
            Operation::Append(append) => state.append(append, None, entries),
            Operation::FencedAppend { fence, append } => state.append(append, Some(fence), entries),
            Operation::Markers { step, append } => {
                state.follow_up(&step, &append.entries)?;
                entries.extend(append.entries);
                Ok(Reply::Done)
            }
            Operation::Session(operation) => respond(state.sessions.apply(operation, &state.context(share))),
            Operation::Consumer(operation) => {
                respond(state.consumers.apply(operation, &state.context(share)))
            }
            Operation::Checkpoint(operation) => state.change_checkpoints(operation, share),
            Operation::Machine(operation) => state.change_machine(*operation, share),
            Operation::Archive(operation) => {
                state.life_cycle.change_archive(operation);
                Ok(Reply::Done)
            }
            Operation::History(operation) => {
                state.change_history(*operation)?;
                Ok(Reply::Done)
            }
            Operation::Demotion(operation) => state.change_demotion(operation),
            Operation::ChangeSettings { expected_version, settings } => {
                state.change_settings(expected_version, settings)
            }
            Operation::ForceTrim(through) => {
                state.force_trim(through);
                Ok(Reply::Done)
            }
            Operation::Granted(share, operation) => {
                // Sessions, locks and schedules hold no entries, so they cannot begin a hold.
                if !matches!(*operation, Operation::Session(_) | Operation::Lock(_) | Operation::Schedule(_))
                {
                    state.change_life_cycle(|life_cycle, log, holds, _| {
                        life_cycle.restart_hold_behind_others(&share.grant, log, holds)
                    });
                }
                operation.apply(state, Some(share), entries)
            }
            Operation::Grants(operation) => Ok(state.change_grants(operation)),
            Operation::TestOnly => Ok(Reply::Done),
            Operation::Provenance(operation) => {
                state.provenance.apply(operation);
                Ok(Reply::Done)
            }
            Operation::Clock(operation) => {
                state.change_clock(operation);
                Ok(Reply::Done)
            }
            Operation::Lock(operation) => respond(state.locks.apply(&operation, &state.context(share))),
            Operation::Schedule(operation) => {
                respond(state.schedules.apply(*operation, &state.context(share), state.clock.reached()))
            }
            Operation::Queue(operation) => {
                let (end, gone_through) = (state.due_end(), state.jobs_gone_through());
                let log = LogEnd { hasher: state.hasher, end, gone_through, conflicts: &state.conflicts };
                respond(state.queues.apply(*operation, &state.context(share), log))
            }
        }
    }
}

impl SystemState {
    fn change_settings(&mut self, expected_version: u64, settings: Settings) -> Result<Reply, ApplyError> {
        let retention = self.settings.retention;
        let changed = self.settings.change(expected_version, settings)?;
        self.change_life_cycle(|life_cycle, log, holds, effects| {
            life_cycle.note_default_retention(retention, log, holds, effects)
        });
        self.conflicts.resize(changed.conflict_window);
        Ok(Reply::SettingsChanged(changed))
    }

    fn change_demotion(&mut self, operation: DemotionOperation) -> Result<Reply, ApplyError> {
        let was_demoted = self.is_demoted();
        self.demotions.apply(operation, self.last_index)?;
        // A reset is followed by a recovery, which releases the leases.
        if was_demoted && !self.is_demoted() && operation != DemotionOperation::Reset {
            self.queues.renew_leases(self.log_time);
        }
        Ok(Reply::Demotion { current: self.demotions.current(), last_index: self.last_index })
    }
}

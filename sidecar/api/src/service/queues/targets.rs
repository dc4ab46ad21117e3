//! Which jobs a request to cancel or retry selects.

use crate::failure::{self, Result};
use synod_log::queues::JobStatus;
use synod_proto::v1::{JobState, JobsInState};

/// The jobs of a request, and the check that they must pass.
pub(super) enum Targets {
    Indexes { indexes: Vec<u64>, if_status: Option<JobStatus> },
    AllDead { if_at_most: Option<u32> },
}

impl Targets {
    /// Takes the fields of a request, of which at most one may be set. With none, the empty list is rejected later.
    pub(super) fn parse(
        indexes: Vec<u64>,
        all_dead: bool,
        in_state: Option<JobsInState>,
        all_dead_if_at_most: Option<u32>,
    ) -> Result<Targets> {
        match (indexes.is_empty(), all_dead, in_state, all_dead_if_at_most) {
            (_, false, None, None) => Ok(Targets::Indexes { indexes, if_status: None }),
            (true, false, Some(jobs), None) => {
                Ok(Targets::Indexes { if_status: Some(status(jobs.state())?), indexes: jobs.indexes })
            }
            (true, true, None, None) => Ok(Targets::AllDead { if_at_most: None }),
            (true, false, None, Some(most)) => Ok(Targets::AllDead { if_at_most: Some(most) }),
            _ => Err(failure::invalid(
                "set only one of `indexes`, `all_dead`, `in_state` and `all_dead_if_at_most`",
            )),
        }
    }
}

fn status(state: JobState) -> Result<JobStatus> {
    match state {
        JobState::Available => Ok(JobStatus::Available),
        JobState::Scheduled => Ok(JobStatus::Scheduled),
        JobState::Leased => Ok(JobStatus::Leased),
        JobState::Retrying => Ok(JobStatus::Retrying),
        JobState::Blocked => Ok(JobStatus::Blocked),
        JobState::Dead => Ok(JobStatus::Dead),
        JobState::Unspecified => Err(failure::invalid("`in_state.state` must be a state of a job")),
    }
}

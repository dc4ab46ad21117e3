//! Read access to the parts of the life cycle, and how they are taken apart and put together for a snapshot or an export.

use super::LifeCycle;
use super::deletion::{Copies, DeletionShares};
use super::history::History;
use super::holds::{ArchiveHold, HoldLimits};
use super::retention::{Ages, Overhead, Timeline};
use super::trimming::Trimming;

/// The fields of a [`LifeCycle`], which the stored formats list one by one.
#[derive(Debug, Default)]
pub(crate) struct LifeCycleParts {
    pub(crate) history: History,
    pub(crate) trimming: Trimming,
    pub(crate) timeline: Timeline,
    pub(crate) ages: Ages,
    pub(crate) overhead: Overhead,
    pub(crate) deletion_shares: DeletionShares,
    pub(crate) hold_limits: HoldLimits,
    pub(crate) archive: Option<ArchiveHold>,
    pub(crate) copies: Copies,
}

impl LifeCycle {
    pub(crate) fn from_parts(parts: LifeCycleParts) -> LifeCycle {
        let LifeCycleParts {
            history,
            trimming,
            timeline,
            ages,
            overhead,
            deletion_shares,
            hold_limits,
            archive,
            copies,
        } = parts;
        LifeCycle {
            history,
            trimming,
            timeline,
            ages,
            overhead,
            deletion_shares,
            hold_limits,
            archive,
            copies,
        }
    }

    pub(crate) fn into_parts(self) -> LifeCycleParts {
        let LifeCycle {
            history,
            trimming,
            timeline,
            ages,
            overhead,
            deletion_shares,
            hold_limits,
            archive,
            copies,
        } = self;
        LifeCycleParts {
            history,
            trimming,
            timeline,
            ages,
            overhead,
            deletion_shares,
            hold_limits,
            archive,
            copies,
        }
    }

    pub(crate) fn history(&self) -> &History {
        &self.history
    }

    pub(crate) fn trimming(&self) -> &Trimming {
        &self.trimming
    }

    pub(crate) fn timeline(&self) -> &Timeline {
        &self.timeline
    }

    pub(crate) fn ages(&self) -> &Ages {
        &self.ages
    }

    pub(crate) fn overhead(&self) -> &Overhead {
        &self.overhead
    }

    pub(crate) fn deletion_shares(&self) -> &DeletionShares {
        &self.deletion_shares
    }

    pub(crate) fn hold_limits(&self) -> &HoldLimits {
        &self.hold_limits
    }

    pub(crate) fn archive(&self) -> Option<ArchiveHold> {
        self.archive
    }

    pub(crate) fn copies(&self) -> &Copies {
        &self.copies
    }

    /// Bypasses the rules of the life cycle. Only for tests that damage a state.
    pub(crate) fn tamper(&mut self) -> (&mut Trimming, &mut History) {
        (&mut self.trimming, &mut self.history)
    }
}

//! What a claim says about the jobs that its worker has declared (docs: design/queues.md, "Workers of several releases").

use super::config::require;
use super::job::DeclarationId;
use crate::model::errors::CommandError;
use crate::model::limits;
use crate::types::Index;
use alloc::vec::Vec;
use minicbor::{Decode, Encode};

/// The jobs that a claim with a declaration may lease.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum Choice {
    /// The declaration matches every job that the queue can have at this [`revision`](super::queue::Queue::revision).
    #[n(0)]
    Any {
        /// At another revision the claim leases nothing, because a type may have been added since.
        #[n(0)]
        revision: u64,
    },
    /// The member has compared the next jobs with the declaration. The lists have at most [`limits::SCAN_MATCHES`] jobs together.
    #[n(1)]
    Among {
        /// The declaration.
        #[n(0)]
        declaration: DeclarationId,
        /// The jobs that match.
        #[n(1)]
        known: Vec<Index>,
        /// The jobs that do not match.
        #[n(2)]
        unknown: Vec<Index>,
    },
}

impl Choice {
    fn listed_jobs(&self) -> usize {
        match self {
            Choice::Any { .. } => 0,
            Choice::Among { known, unknown, .. } => known.len() + unknown.len(),
        }
    }

    /// An upper bound of the encoded size, in bytes.
    pub(super) fn size(&self) -> usize {
        24 + 9 * self.listed_jobs()
    }

    pub(super) fn validate(&self) -> Result<(), CommandError> {
        require(self.listed_jobs() <= limits::SCAN_MATCHES, "a claim chooses among at most 4,096 jobs")
    }
}

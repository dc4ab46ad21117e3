//! What holds for the replicated state after every slot.

use super::SystemState;
use crate::violation::{Violation, ensure_le};

impl SystemState {
    /// Checks the state's invariants.
    ///
    /// # Errors
    /// The first invariant that does not hold.
    pub fn check_invariants(&self) -> Result<(), Violation> {
        ensure_le!("manifest", self.trimming.base.index, self.history.manifest.sealed_through);
        ensure_le!("manifest", self.history.manifest.sealed_through, self.last_index);
        Ok(())
    }
}

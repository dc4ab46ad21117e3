//! Replicated state machines: the application says what its state is and what a command does to it, and every
//! replica applies the same commands in the same order.
//!
//! The member decides what a replica restores, applies, compares and saves. A [`Replica`] executes those instructions on the
//! application's [`Machine`], gives each proposal its result, and tells the application whether the state is current.

mod admission;
mod calls;
mod error;
mod follower;
mod instructions;
mod link;
mod options;
pub(crate) mod position;
mod proposals;
mod release;
mod replica;
mod shared;
mod status;
mod transfer;

pub use error::{ApplyError, ProposeError, ReplicaError};
pub use options::ReplicaOptions;
pub use replica::Replica;
pub use status::{ReplicaStatus, StatusListener};

use crate::Entry;
use std::io::{Cursor, Read};

/// The error of a method of a [`Machine`].
pub type MachineError = Box<dyn std::error::Error + Send + Sync>;

/// An application's state, and what commands do to it. A machine needs no locks, and its methods must not use their own replica.
///
/// Only [`Machine::apply`], [`Machine::snapshot`] and [`Machine::restore`] are required. Add a [`Machine::digest`], so that a
/// replica stops if its state differs from that of the others. An error or a panic in any method stops the replica.
pub trait Machine: Send + Sync + 'static {
    /// The result of a command, which its proposer receives.
    type Output: Clone + Send + Sync + 'static;

    /// Applies an entry of the log and returns its result. The result may depend only on the state and the
    /// entry: no clock, no randomness. A command that the application rejects has a result, too.
    ///
    /// # Errors
    /// [`ApplyError::InvalidEntry`] skips the entry. [`ApplyError::Fatal`] and a panic stop the replica.
    fn apply(&mut self, entry: &Entry) -> Result<Self::Output, ApplyError>;

    /// Returns the state as bytes. The method runs under the replica's lock: proposals and queries may block their threads until it
    /// returns, also beyond their timeouts.
    fn snapshot(&self) -> Vec<u8>;

    /// Replaces the state by one that [`Machine::snapshot`] returned, perhaps on another replica.
    ///
    /// # Errors
    /// Returns an error if the bytes are no valid state. The replica then tries an older checkpoint, and stops if there is none.
    fn restore(&mut self, state: &[u8]) -> Result<(), MachineError>;

    /// Returns bytes that are equal for equal states, whatever the order of their maps, such as a hash of the sorted contents.
    /// The member compares the digests of all replicas, and stops a replica that differs. Snapshots cannot serve for that,
    /// because equal states may have different snapshots.
    ///
    /// The default returns `None`, so that the replica is never stopped for its state. The start calls the method once to
    /// learn whether there is a digest. Like [`Machine::snapshot`], it runs under the replica's lock.
    fn digest(&self) -> Option<Vec<u8>> {
        None
    }

    /// Returns a new, empty machine with its own storage. A release proves at its start that it can restore its own snapshot.
    /// Without a scratch instance that test overwrites the machine itself, so a machine that resumes from a
    /// [position](ReplicaOptions::position) is tested only if it has one.
    ///
    /// The default returns `None`. The start calls the method once to learn whether there is a scratch instance. The replica
    /// drops each instance after its use.
    ///
    /// # Errors
    /// Returns an error if the instance cannot be created.
    fn scratch(&self) -> Result<Option<Self>, MachineError>
    where
        Self: Sized,
    {
        Ok(None)
    }

    /// Returns true if the replica must call [`Machine::snapshot_stream`] and [`Machine::restore_from`] instead of
    /// [`Machine::snapshot`] and [`Machine::restore`]. A large state then never needs a second copy in memory. In return,
    /// [`Replica::query_local`] has no state to show while a checkpoint is being downloaded.
    fn is_streamed(&self) -> bool {
        false
    }

    /// Returns a consistent copy of the state, if [`Machine::is_streamed`] is true. Only this call runs under the replica's lock.
    /// The replica reads the copy on another thread while it applies commands again, and then drops the copy.
    ///
    /// # Errors
    /// Returns an error if the copy cannot be made.
    fn snapshot_stream(&self) -> Result<Box<dyn Read + Send>, MachineError> {
        Ok(Box::new(Cursor::new(self.snapshot())))
    }

    /// Replaces the state by one that arrives as a stream, if [`Machine::is_streamed`] is true. The method runs on a thread that may
    /// block. A download is verified only at its end, so make the new state permanent only after the stream has ended.
    ///
    /// # Errors
    /// Returns an error if the stream fails, or is no valid state.
    fn restore_from(&mut self, state: &mut dyn Read) -> Result<(), MachineError> {
        let mut bytes = Vec::new();
        state.read_to_end(&mut bytes)?;
        self.restore(&bytes)
    }
}

//! Processes that have greeted this member with a newer incarnation of a peer and have not passed their handshake
//! (docs: design/recovery.md, "Identity and amnesia").
//!
//! Such a process is either a restart or a copy beside the running original. After a restart, a late vote of the
//! earlier incarnation must not count, since the disk may have lost it and the handshake could not check for it.
//! So those votes are dropped until the earlier incarnation proves that it is still running.

use crate::types::{Incarnation, MemberId};
use alloc::collections::BTreeMap;

#[derive(Debug)]
struct Successor {
    incarnation: Incarnation,
    /// The nonce of its `Hello`. No process can have echoed a value derived from it before it started.
    nonce: u64,
    /// Whether an earlier incarnation has answered since.
    is_copy: bool,
}

/// The newest unconfirmed process of each peer; in memory only.
#[derive(Debug, Default)]
pub(crate) struct Successors(BTreeMap<MemberId, Successor>);

impl Successors {
    /// Records a `Hello`.
    pub(crate) fn note_hello(&mut self, from: MemberId, incarnation: Incarnation, nonce: u64) {
        let is_new =
            |known: &Successor| known.nonce != nonce && (known.is_copy || known.incarnation <= incarnation);
        if self.0.get(&from).is_none_or(is_new) {
            self.0.insert(from, Successor { incarnation, nonce, is_copy: false });
        }
    }

    /// The nonce that this incarnation of a peer must echo before its votes count; `None` if they count.
    pub(crate) fn pending_nonce(&self, from: MemberId, incarnation: Incarnation) -> Option<u64> {
        let successor = self.0.get(&from)?;
        if incarnation >= successor.incarnation || successor.is_copy {
            return None;
        }
        // The challenge is derived from the successor's nonce, so a response proves that its sender ran after the successor started.
        Some(!successor.nonce)
    }

    /// Records a `Welcome`.
    pub(crate) fn note_welcome(&mut self, from: MemberId, incarnation: Incarnation, nonce: u64) {
        if self.pending_nonce(from, incarnation) == Some(nonce)
            && let Some(successor) = self.0.get_mut(&from)
        {
            successor.is_copy = true;
        }
    }
}

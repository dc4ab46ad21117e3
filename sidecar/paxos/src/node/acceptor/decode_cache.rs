//! Values that were decoded before a vote. Applying them does not decode them again.

use crate::log::{DecodeError, Value};
use crate::types::Slot;
use alloc::collections::BTreeMap;
use bytes::Bytes;
use core::fmt;

/// Maximum number of values, since each takes more memory than its bytes. Other slots are decoded when they are
/// applied.
const CAPACITY: usize = 8;

/// Decoded values by slot, with the bytes that they were decoded from.
#[derive(Default)]
pub(crate) struct DecodeCache(BTreeMap<Slot, (Bytes, Value)>);

/// Constant output: the cache does not affect behaviour, so `synod-search` must not distinguish states by it.
impl fmt::Debug for DecodeCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Decoded")
    }
}

impl DecodeCache {
    pub(crate) fn insert(&mut self, slot: Slot, bytes: &Bytes, read: Result<Value, DecodeError>) {
        let Ok(value) = read else { return };
        self.0.insert(slot, (bytes.clone(), value));
        if self.0.len() > CAPACITY {
            // The lowest slots are applied first.
            self.0.pop_last();
        }
    }

    /// Takes the value of a slot if it was decoded from exactly these bytes, and forgets lower slots.
    pub(crate) fn take(&mut self, slot: Slot, bytes: &Bytes) -> Option<Value> {
        while let Some(first) = self.0.first_entry().filter(|first| *first.key() <= slot) {
            let (found, (from, value)) = first.remove_entry();
            if found == slot && from == *bytes {
                return Some(value);
            }
        }
        None
    }
}

//! Damage to the end of a stopped member's WAL: in real files, and in the model of a disk.

use crate::image::Image as Model;
use crate::medium::Image;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::rc::Rc;
use synod_paxos::{Slot, SlotRecord, Write, WriteCounter};

const BLOCK: usize = 4 << 10;
const SECTOR: usize = 512;
/// The longest tail that is lost at once.
pub(crate) const MAX_LOST_RECORDS: usize = 8;
const FILES: [&str; 2] = ["wal-0", "wal-1"];

/// What happens to the WAL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WalDamage {
    /// A bit in the first block of the last record flips.
    Flip,
    /// The file is zeroed from one of the last records on.
    ZeroTail,
    /// The whole file with the last record is zeroed.
    ZeroFile,
    /// The file is truncated in front of one of the last records.
    Truncate,
    /// A power cut tears the next write within a sector. Nothing that was acknowledged is lost.
    TornSector,
}

impl WalDamage {
    /// The kinds that lose the last record.
    pub const LOSSES: [WalDamage; 4] =
        [WalDamage::Flip, WalDamage::ZeroTail, WalDamage::ZeroFile, WalDamage::Truncate];

    /// How many records it takes, at most.
    pub(crate) fn lost_records(self, chance: u64) -> usize {
        match self {
            WalDamage::TornSector => 0,
            WalDamage::Flip => 1,
            WalDamage::ZeroTail | WalDamage::ZeroFile | WalDamage::Truncate => {
                1 + chance as usize % MAX_LOST_RECORDS
            }
        }
    }

    /// Damages the files; `chance` selects the bit or byte. Returns false if they have no record, or are of the
    /// format without sector checksums.
    pub fn apply(self, image: &mut Image, chance: u64) -> bool {
        let Some((name, at)) = nth_last_record(image, self.lost_records(chance).max(1)) else { return false };
        let bytes = image.named_file_mut(name);
        let offset = (chance >> 3) as usize % BLOCK;
        match self {
            WalDamage::Flip => bytes[at + offset] ^= 1 << (chance % 8),
            WalDamage::ZeroTail => bytes[at..].fill(0),
            WalDamage::ZeroFile => bytes.fill(0),
            WalDamage::Truncate => bytes.truncate(at),
            WalDamage::TornSector => {
                // Each block holds 4,032 bytes of a record, which has a head of 48.
                let length = 48 + (number(bytes, at + 28) & 0xffff_ffff) as usize;
                let Some(byte) = bytes.get_mut(at + length.div_ceil(4_032) * BLOCK + offset % SECTOR) else {
                    return false;
                };
                *byte ^= 0xff;
            }
        }
        true
    }
}

fn number(bytes: &[u8], at: usize) -> u64 {
    bytes[at..].first_chunk().copied().map_or(0, u64::from_le_bytes)
}

/// Returns the sequence number and the offset of every block of a WAL file that begins like a record.
pub fn find_records(file: &[u8]) -> impl Iterator<Item = (u64, usize)> {
    let blocks = (0..).step_by(BLOCK).zip(file.as_chunks::<BLOCK>().0);
    blocks.filter(|(_, block)| block.starts_with(b"synodjnl")).map(|(at, block)| (number(block, 40), at))
}

/// The file and offset of the `n`-th newest record under the key in the header, counting within the newest one's file.
fn nth_last_record(image: &Image, n: usize) -> Option<(&'static str, usize)> {
    let mut records = Vec::new();
    for name in FILES {
        let bytes = image.files.get(image.names.get(name)?).filter(|bytes| bytes.starts_with(b"synodwal"))?;
        let has_key = |(_, at): &(u64, usize)| number(bytes, at + 32) == number(bytes, 32);
        records.extend(find_records(bytes).filter(has_key).map(|(sequence, at)| (sequence, name, at)));
    }
    records.sort_unstable();
    let (_, newest_file, _) = *records.last()?;
    let tail = records.into_iter().rev().take_while(|(_, name, _)| *name == newest_file);
    tail.take(n).last().map(|(_, name, at)| (name, at))
}

/// What a commit replaced in the model, if a WAL record can hold that commit.
#[derive(Debug, Default)]
pub(crate) struct Undo {
    written: WriteCounter,
    writes: Vec<Write>,
    records: BTreeMap<Slot, Option<SlotRecord>>,
}

impl Undo {
    /// Returns how to take `writes` back from `model`, which does not have them yet.
    pub(crate) fn of(model: &Model, writes: &[&Write]) -> Option<Undo> {
        let (state, mut undo) = (&model.state, Undo { written: model.state.written, ..Undo::default() });
        for write in writes {
            match write {
                // Healed slot records go directly to the database.
                Write::Record(slot_record)
                    if model.damaged.contains(&slot_record.slot)
                        || slot_record.slot <= state.chosen_through =>
                {
                    return None;
                }
                Write::Record(slot_record) => {
                    drop(undo.records.insert(slot_record.slot, model.records.get(&slot_record.slot).cloned()))
                }
                Write::Promised(_) => undo.writes.push(Write::Promised(state.promised)),
                Write::ChosenThrough(_) => undo.writes.push(Write::ChosenThrough(state.chosen_through)),
                Write::System { .. } => {
                    undo.writes.push(Write::System { applied: state.applied, state: state.system.clone() });
                }
                &&Write::Peer { member, .. } => {
                    let counters = state.peers.get(&member).copied().unwrap_or_default();
                    undo.writes.push(Write::Peer { member, counters });
                }
                _ => return None,
            }
        }
        Some(undo)
    }

    /// Undoes the commit.
    pub(crate) fn apply(&self, model: &mut Model) {
        model.state.written = self.written;
        self.writes.iter().for_each(|write| model.state.apply(write));
        let records = Rc::make_mut(&mut model.records);
        for (slot, slot_record) in self.records.clone() {
            model.damaged.remove(&slot);
            drop(match slot_record {
                Some(slot_record) => records.insert(slot, slot_record),
                None => records.remove(&slot),
            });
        }
    }
}

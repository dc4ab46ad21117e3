//! The layout of a WAL file: a header, and sectors that each have a checksum (docs: design/storage.md, "Torn writes
//! and damage").
//!
//! ```text
//!  file     header block (4 KiB) | blocks of records
//!  header   "synodwal", version (8), length of the file (8), number of the file (8), key (8)
//!  sector   504 bytes of content, then their xxh3-64 plus the file's number and the sector's offset
//! ```
//! Every sector of a file is valid at all times, also one that was never used. A disk writes a sector as a
//! whole, so a torn write leaves a mix of valid old and new sectors. An invalid sector is damage.

use crate::format::{WAL_MAGIC, WAL_VERSION};
use std::sync::LazyLock;
use xxhash_rust::xxh3::xxh3_64;

/// Alignment of records in a file, in bytes.
pub(super) const BLOCK: usize = 4 << 10;
/// The least that a disk writes atomically, in bytes.
const SECTOR: usize = 512;
/// Bytes of content in a sector.
const SECTOR_CONTENT_BYTES: usize = SECTOR - 8;
/// Offset of the first record in a file, in bytes: after the header.
pub(super) const FIRST_RECORD_OFFSET: u64 = BLOCK as u64;
/// Bytes of a record that fit into one block.
pub(super) const BLOCK_CONTENT_BYTES: usize = BLOCK / SECTOR * SECTOR_CONTENT_BYTES;

/// Returns the bytes to write at offset `at` of file number `file`. `content` must fill whole blocks.
pub(super) fn encode<'a>(content: &[u8], file: usize, at: u64, buffer: &'a mut Vec<u8>) -> &'a [u8] {
    buffer.clear();
    for part in content.chunks(SECTOR_CONTENT_BYTES) {
        let checksum = checksum(part, file, at + buffer.len() as u64);
        buffer.extend_from_slice(part);
        buffer.extend_from_slice(&checksum);
    }
    buffer
}

/// Returns the content of a whole file, and the offsets of the invalid sectors in that content, ascending.
pub(super) fn decode(bytes: &[u8], file: usize) -> (Vec<u8>, Vec<usize>) {
    let (mut content, mut invalid) = (Vec::with_capacity(bytes.len()), Vec::new());
    for (number, sector) in bytes.as_chunks::<SECTOR>().0.iter().enumerate() {
        let (part, stored) = sector.split_at(SECTOR_CONTENT_BYTES);
        content.extend_from_slice(part);
        if stored != checksum(part, file, (number * SECTOR) as u64) {
            invalid.push(number * SECTOR_CONTENT_BYTES);
        }
    }
    (content, invalid)
}

fn checksum(content: &[u8], file: usize, at: u64) -> [u8; 8] {
    // Most sectors of a small record's block are padding.
    static OF_ZEROS: LazyLock<u64> = LazyLock::new(|| xxh3_64(&[0; SECTOR_CONTENT_BYTES]));
    let hash = if content == [0; SECTOR_CONTENT_BYTES] { *OF_ZEROS } else { xxh3_64(content) };
    hash.wrapping_add(at + file as u64).to_le_bytes()
}

/// Returns the content of the header block of file number `file`, which has `length` bytes.
pub(super) fn header(file: usize, length: u64, key: u64) -> Vec<u8> {
    let mut content = WAL_MAGIC.to_vec();
    for number in [WAL_VERSION, length, file as u64, key] {
        content.extend_from_slice(&number.to_le_bytes());
    }
    content.resize(BLOCK_CONTENT_BYTES, 0);
    content
}

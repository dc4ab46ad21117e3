//! Checks of the stored formats, for the fuzz targets and the test over their corpus.

use crate::encoding::{
    ExtentRecord, RECORD_HEADER_BYTES, StoredRecord, encode_catalog, encode_joined, encode_positions,
    encode_segments, extent_checksum, number, pair, read_catalog, read_extent, read_joined, read_number,
    read_pair, read_segments, seal, seal_snapshot, unseal, unseal_snapshot,
};
use crate::snapshot_parts;

/// Decodes bytes as everything that a start reads: a record, a number, a pair, a joined cluster, positions of
/// entries, the lists of segments and of snapshots, a seal. Whatever is accepted must be encoded to the same
/// bytes again.
///
/// # Panics
/// Panics if it is not; the fuzz targets and the test over their corpus call this.
pub fn check_stored(bytes: &[u8]) {
    let record = StoredRecord::decode(7, bytes);
    if matches!(bytes.get(16), Some(0 | 1)) && bytes.len() >= RECORD_HEADER_BYTES {
        assert_eq!(record.encode(), bytes, "{record:?}");
    }
    if let Ok(value) = read_number("a number", bytes) {
        assert_eq!(number(value), bytes);
    }
    if let Ok((first, second)) = read_pair("a pair", bytes) {
        assert_eq!(pair(first, second), bytes);
    }
    if let Ok((cluster, digest)) = read_joined(bytes) {
        assert_eq!(encode_joined(cluster, digest), bytes);
    }
    if let Ok((closed, found)) = read_segments(bytes) {
        assert_eq!(encode_segments(closed, &found), bytes);
    }
    if let Ok(found) = read_catalog(bytes) {
        // Bytes that were not written by the storage may have a slot twice or out of order.
        assert_eq!(read_catalog(&encode_catalog(&found)).ok(), Some(found));
    }
    if let Ok(value) = unseal("a name", bytes) {
        assert_eq!(seal("a name", value), bytes);
    }
    if let Ok(state) = unseal_snapshot(7, bytes) {
        assert_eq!(seal_snapshot(7, state), bytes);
    }
    if let Some(part) = snapshot_parts::decode(7, bytes) {
        assert_eq!(snapshot_parts::encode(&part), bytes);
    }
    // The positions of an extent with the right checksum are returned unchanged.
    let extent = ExtentRecord { slot: 2, count: 3, checksum: extent_checksum(1, 2, 3, bytes) };
    let skipped = read_extent(1, extent, Some(bytes));
    assert_eq!(
        skipped.map(|skipped| encode_positions(&skipped)).ok().as_deref(),
        Some(&bytes[..bytes.len() / 4 * 4])
    );
    assert!(read_extent(1, ExtentRecord { checksum: extent.checksum ^ 1, ..extent }, Some(bytes)).is_err());
}

//! A split-block Bloom filter (Putze, Sanders and Singler, "Cache-, Hash- and Space-Efficient Bloom Filters"): a probe
//! reads one block of 32 bytes, and tests one bit in each of its eight words.

/// Gives about 1.3% false positives.
const BITS_PER_TERM: u64 = 10;
const BLOCK_BYTES: usize = 32;

/// A set of terms with false positives.
pub(crate) struct BloomFilter(Vec<u8>);

impl std::fmt::Debug for BloomFilter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "BloomFilter({} bytes)", self.0.len())
    }
}

impl BloomFilter {
    /// An empty filter for up to `terms` terms.
    pub(crate) fn with_capacity(terms: u64) -> BloomFilter {
        let blocks = (terms * BITS_PER_TERM).div_ceil(8 * BLOCK_BYTES as u64).max(1);
        BloomFilter(vec![0; blocks as usize * BLOCK_BYTES])
    }

    /// The inverse of [`BloomFilter::bytes`]; `None` if no filter has that length.
    pub(crate) fn from_bytes(bytes: Vec<u8>) -> Option<BloomFilter> {
        (!bytes.is_empty() && bytes.len().is_multiple_of(BLOCK_BYTES)).then_some(BloomFilter(bytes))
    }

    /// The stored form.
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// Adds a term.
    pub(crate) fn insert(&mut self, term: u64) {
        for (byte, mask) in self.bits(term) {
            self.0[byte] |= mask;
        }
    }

    /// False only if the term was not added.
    pub(crate) fn may_contain(&self, term: u64) -> bool {
        self.bits(term).into_iter().all(|(byte, mask)| self.0[byte] & mask != 0)
    }

    /// The term's high bits select the block, so that sorted terms fill the filter sequentially. Its low 40 bits select
    /// the bits.
    fn bits(&self, term: u64) -> [(usize, u8); 8] {
        let blocks = (self.0.len() / BLOCK_BYTES) as u128;
        let block = ((u128::from(term) * blocks) >> 64) as usize * BLOCK_BYTES;
        std::array::from_fn(|word| {
            let bit = (term >> (5 * word)) as usize % 32;
            (block + 4 * word + bit / 8, 1 << (bit % 8))
        })
    }
}

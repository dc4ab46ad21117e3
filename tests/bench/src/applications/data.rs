//! The data that servers have before the first round.

use super::Sizes;

pub(super) const STREAM_LENGTH: u64 = 10;
/// The memory budget of [`DataSet::CachedStreams`], in MiB.
const LARGE_BUDGET: u64 = 512;
/// The payload, type and tag of an entry of the load program.
const ENTRY_BYTES: u64 = 122;
/// The load program appends this many entries in one request, so that a seal cannot divide them.
pub(super) const SMALL_FILE_ENTRIES: u64 = 400;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DataSet {
    /// Streams, with the usual budget.
    Streams,
    /// The same streams, with a budget into which they fit.
    CachedStreams,
    /// Streams that are several times larger than the small budget.
    ColdStreams,
    /// Plain entries for a scan, and then as many tagged ones. It is empty if no scan is measured.
    Log,
    /// Nothing, and no tagged entries later: their seals would reach into the next turn.
    PlainLog,
    /// Streams in two history files. The budget is small, since a cached stream needs no file.
    FewFiles,
    /// The same streams in many history files.
    ManyFiles,
}

impl DataSet {
    /// The memory budget in MiB.
    pub(crate) fn budget(self, sizes: &Sizes) -> u64 {
        match self {
            DataSet::Streams | DataSet::Log | DataSet::PlainLog => sizes.budget,
            DataSet::CachedStreams => LARGE_BUDGET,
            DataSet::ColdStreams | DataSet::FewFiles | DataSet::ManyFiles => sizes.small_budget,
        }
    }

    pub(super) fn streams(self, sizes: &Sizes) -> u64 {
        match self {
            DataSet::Streams | DataSet::CachedStreams | DataSet::Log | DataSet::PlainLog => sizes.streams,
            DataSet::ColdStreams => {
                ((sizes.cold_factor * sizes.small_budget) << 20).div_ceil(STREAM_LENGTH * ENTRY_BYTES)
            }
            DataSet::FewFiles | DataSet::ManyFiles => sizes.files * SMALL_FILE_ENTRIES / STREAM_LENGTH,
        }
    }
}

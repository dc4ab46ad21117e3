//! What history asks of the admission of appends (docs: design/storage.md, "Space for seals and rewrites").

use crate::replica::driver::Handle;
use crate::space::Space;
use std::time::Duration;
use synod_log::history::HistoryFile;

const BUSY_INTERVAL: Duration = Duration::from_millis(100);
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// Appends are slowed when this many seals are due...
const BACKLOG_SEALS: u64 = 4;
/// ...and at least this many bytes are unsealed.
const MIN_BACKLOG_BYTES: u64 = 32 << 20;
/// Appends may always add one part in this many of that bound per second.
const MIN_RATE_DIVISOR: u64 = 32;
/// A file with fewer bytes of entries is mostly fixed overhead, and says nothing about the size of the next one.
const MIN_SAMPLE_BYTES: u64 = 256 << 10;

/// Runs until it is dropped.
pub(super) async fn run(space: &Space, handle: &Handle) {
    loop {
        let volume = space.bytes().1;
        let read = handle.inspect(move |state| {
            // Slower appends do not help seals that fail or wait for the archive.
            let is_working = state.history().task.is_some();
            let rate =
                append_rate(state.unsealed_bytes(), state.seal_distance(volume)).filter(|_| is_working);
            let seal_input = state.seal_distance(volume).min(state.unsealed_bytes());
            (needed_space(&state.history().manifest.files, seal_input), rate, is_working)
        });
        let (bytes, rate, is_working) = read.await.ok().flatten().unwrap_or_default();
        space.note_history(bytes, rate);
        let mut history = handle.watch_history();
        tokio::select! {
            () = tokio::time::sleep(if is_working { BUSY_INTERVAL } else { IDLE_INTERVAL }) => {}
            Ok(_) = history.wait_for(|history| history.task.is_some()), if !is_working => {}
        }
    }
}

/// The free space that the next seal, and then the rewrite of one file, may need, in bytes, with an eighth more as a margin.
fn needed_space(files: &[HistoryFile], seal_input: u64) -> u64 {
    let (mut peak, mut growth) = (seal_input, 0);
    // With many distinct tags, a file is larger than its entries. The next one probably resembles the newest.
    if let Some(newest) = files.iter().rev().find(|file| file.entry_bytes >= MIN_SAMPLE_BYTES) {
        let scaled = |bytes: u64| seal_input.saturating_mul(bytes) / newest.entry_bytes;
        peak = peak.max(scaled(peak_bytes(newest)));
        growth = scaled(newest.length).saturating_sub(seal_input);
    }
    (files.iter().map(peak_bytes).fold(peak, u64::max) + growth) / 8 * 9
}

/// The space of a file while it is written. Its tables count twice, because they are merged from scratch files.
fn peak_bytes(file: &HistoryFile) -> u64 {
    file.length + file.length.saturating_sub(file.layout.data_bytes)
}

/// The allowed bytes per second, if they are limited. They fall as the backlog grows, so it settles where seals keep up.
fn append_rate(unsealed: u64, seal_distance: u64) -> Option<u64> {
    let bound = seal_distance.saturating_mul(BACKLOG_SEALS).max(MIN_BACKLOG_BYTES);
    let excess = unsealed.checked_sub(bound)?;
    Some(bound.saturating_sub(excess).max(bound / MIN_RATE_DIVISOR))
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_log::history::{Content, Layout, Range};
    use synod_log::{Digest, Index};

    /// The MiB that a seal of 64 MiB needs after a file with these KiB of entries, of compressed blocks and of tables.
    fn needed_after(entries: u64, blocks: u64, tables: u64) -> u64 {
        let content = Content { length: (blocks + tables) << 10, digest: Digest([0; 32]) };
        let layout = Layout { data_bytes: blocks << 10, ..Layout::default() };
        let file = HistoryFile::new(Range { after: Index(0), through: Index(1) }, content, layout);
        needed_space(&[HistoryFile { entry_bytes: entries << 10, ..file }], 64 << 20) >> 20
    }

    #[test]
    fn space_is_kept_for_large_tables_and_their_scratch_files() {
        assert_eq!(needed_after(1_024, 400, 200), 72, "an ordinary file is smaller than its entries");
        assert_eq!(needed_after(1, 1, 9), 72, "a tiny file is no sample");
        // The seal writes 192 MiB and 128 MiB of scratch files, and the log grows by 128 MiB.
        assert_eq!(needed_after(1_024, 1_024, 2_048), (192 + 128 + 128) / 8 * 9);
        // The rewrite of this file needs more than the seal.
        assert_eq!(needed_after(1 << 20, 400 << 10, 200 << 10), 900);
    }

    #[test]
    fn rate_falls_with_the_backlog_but_not_to_zero() {
        let rates = [255, 256, 400, 512, 9_999]
            .map(|unsealed| append_rate(unsealed << 20, 64 << 20).map(|rate| rate >> 20));
        assert_eq!(rates, [None, Some(256), Some(112), Some(8), Some(8)]);
    }
}

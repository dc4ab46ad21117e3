//! What history asks of the admission of appends (docs: design/storage.md, "Space for seals and rewrites").

use crate::replica::driver::Handle;
use std::time::Duration;
use synod_log::SystemState;
use synod_net::runtime::space::Space;

const BUSY_INTERVAL: Duration = Duration::from_millis(100);
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// Appends are slowed when this many seals are due...
const BACKLOG_SEALS: u64 = 4;
/// ...and at least this many bytes are unsealed.
const MIN_BACKLOG_BYTES: u64 = 32 << 20;
/// Appends may always add one part in this many of that bound per second.
const MIN_RATE_DIVISOR: u64 = 32;

/// Runs until it is dropped.
pub(super) async fn run(space: &Space, handle: &Handle) {
    loop {
        let volume = space.bytes().1;
        let read = handle.inspect(move |state| {
            // Slower appends do not help seals that fail or wait for the archive.
            let is_working = state.history().task.is_some();
            let rate =
                append_rate(state.unsealed_bytes(), state.seal_distance(volume)).filter(|_| is_working);
            (largest_output(state, volume), rate, is_working)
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

/// The space that the next seal or the rewrite of one file may take, in bytes, with an eighth more for its tables.
fn largest_output(state: &SystemState, volume: u64) -> u64 {
    let seal = state.seal_distance(volume).min(state.unsealed_bytes());
    state.history().manifest.files.iter().map(|file| file.length).fold(seal, u64::max) / 8 * 9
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

    #[test]
    fn rate_falls_with_the_backlog_but_not_to_zero() {
        let rates = [255, 256, 400, 512, 9_999]
            .map(|unsealed| append_rate(unsealed << 20, 64 << 20).map(|rate| rate >> 20));
        assert_eq!(rates, [None, Some(256), Some(112), Some(8), Some(8)]);
    }
}

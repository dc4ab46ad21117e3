//! Tells a member that falls behind from one that is catching up. Both have a large lag, for instance after a restart.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::jiff::Timestamp;

use crate::model::names::MemberId;
use crate::model::report::Peer;

/// Time between two comparisons of a member's lag. It spans several reconciles, so that a burst of appends decides little.
const WINDOW_SECONDS: i64 = 60;

#[derive(Clone, Copy)]
struct Window {
    start: Timestamp,
    /// The lag at the start.
    lag_entries: Option<u64>,
    /// The result of the window before.
    is_falling_behind: bool,
}

/// The connected members of one cluster that lag far.
#[derive(Default)]
pub(super) struct LagTrend(BTreeMap<MemberId, Window>);

impl LagTrend {
    /// Records the peers of a reconcile. Returns those that lagged far throughout their last window, and did not gain in it.
    pub(super) fn track(&mut self, peers: &[Peer], now: Timestamp) -> BTreeSet<MemberId> {
        let previous = std::mem::take(&mut self.0);
        for peer in peers.iter().filter(|peer| peer.connected && peer.lags_far()) {
            let fresh = Window { start: now, lag_entries: peer.lag_entries, is_falling_behind: false };
            let window = match previous.get(&peer.member) {
                None => fresh,
                Some(open) if now.duration_since(open.start).as_secs() < WINDOW_SECONDS => *open,
                Some(ended) => {
                    let lags = ended.lag_entries.zip(peer.lag_entries);
                    let has_gained = lags.is_some_and(|(before, after)| after < before);
                    Window { is_falling_behind: !has_gained, ..fresh }
                }
            };
            self.0.insert(peer.member, window);
        }
        self.0.iter().filter(|(_, window)| window.is_falling_behind).map(|(member, _)| *member).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Whether a member falls behind after each sample of its lag, in seconds and in entries. Samples are 30 s apart.
    fn verdicts<const N: usize>(connected: bool, samples: [(u64, u64); N]) -> [bool; N] {
        let (mut trend, mut second) = (LagTrend::default(), 0);
        samples.map(|(seconds, entries)| {
            second += 30;
            let (lag, lag_entries) = (Duration::from_secs(seconds), Some(entries));
            let peer = Peer { lag, lag_entries, ..Peer::new(MemberId(1), connected, false) };
            !trend.track(&[peer], Timestamp::from_second(second).unwrap()).is_empty()
        })
    }

    #[test]
    fn only_a_large_lag_that_does_not_shrink_counts() {
        let growing = [(40, 100), (60, 200), (80, 300), (100, 290)];
        assert_eq!(verdicts(true, growing), [false, false, true, true]);
        assert_eq!(verdicts(false, growing), [false; 4], "it is down");
        assert_eq!(verdicts(true, [(15, 100), (15, 200), (15, 300)]), [false; 3], "every sync is slow");
        assert_eq!(verdicts(true, [(600, 900), (630, 500), (660, 100)]), [false; 3], "it is catching up");
    }
}

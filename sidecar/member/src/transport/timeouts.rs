//! The timeouts of the connections to one address. They follow the measured round trip, and back off where that is not
//! enough: queues, packet loss and a starved process do not show in the round trip of an idle path (docs: reference/limits.md,
//! "How timeouts adapt").

use std::time::Duration;

/// Timeout of the TLS handshake and the greetings together, at first and at most.
const MIN_HANDSHAKE: Duration = Duration::from_secs(2);
pub(super) const MAX_HANDSHAKE: Duration = Duration::from_secs(16);
/// Timeout of a ping on the control connection, at first and at most.
const MIN_PING: Duration = Duration::from_secs(1);
const MAX_PING: Duration = Duration::from_secs(16);
/// Round trips in which TCP retransmits a packet about four times.
const ROUND_TRIPS_PER_PING: u32 = 16;
/// The backoff of the ping timeout halves for each such time that a link has lasted.
const HALF_LIFE: Duration = Duration::from_mins(10);
/// Shortest time for which TCP may make no progress. On a LAN it retransmits four times meanwhile.
const MIN_STALL: Duration = Duration::from_secs(4);
/// Longest time for which TCP may make no progress.
pub const MAX_STALL: Duration = MAX_PING.saturating_mul(2);
/// Timeout of a ping on a connection that carries values. It is only a last resort, because a ping queues behind the data
/// on a slow link. TCP detects a broken path there, and the control connection a peer that hangs.
pub const BULK_PING_TIMEOUT: Duration = Duration::from_secs(60);

/// When a connection counts as broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct KeepAlive {
    /// Idle time before an HTTP/2 ping, which also gives TCP something to be acknowledged.
    pub(super) interval: Duration,
    /// Timeout of the response to a ping.
    pub(super) timeout: Duration,
    /// How long sent bytes may stay unacknowledged (`TCP_USER_TIMEOUT`). Any progress restarts it, however slow the link is.
    pub(super) stall: Duration,
}

impl KeepAlive {
    /// For a connection that carries values, to the same peer.
    pub(super) fn for_values(self) -> KeepAlive {
        KeepAlive { interval: Duration::from_secs(1), timeout: BULK_PING_TIMEOUT, stall: self.stall }
    }
}

/// The size of a connection's packets, in both directions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Packets {
    /// As large as the interface's MTU allows.
    #[default]
    Full,
    /// For a path that drops larger ones without a word, because of a wrong MTU.
    Small,
}

/// What the earlier attempts at an address have shown.
#[derive(Debug)]
pub(super) struct Timeouts {
    handshake: Duration,
    ping: Duration,
    /// The process that was reached last.
    process: u64,
    /// For the next attempt.
    packets: Packets,
}

impl Default for Timeouts {
    fn default() -> Timeouts {
        Timeouts { handshake: MIN_HANDSHAKE, ping: MIN_PING, process: 0, packets: Packets::Full }
    }
}

impl Timeouts {
    pub(super) fn handshake(&self, round_trip: Duration) -> Duration {
        self.handshake.max(round_trip * ROUND_TRIPS_PER_PING).min(MAX_HANDSHAKE)
    }

    /// For the control connection. One on which nothing arrives is dialled again, without waiting for TCP's own
    /// retransmission (docs: design/operator-rules.md, "Network").
    pub(super) fn keep_alive(&self, round_trip: Duration) -> KeepAlive {
        let timeout = self.ping.max(round_trip * ROUND_TRIPS_PER_PING).min(MAX_PING);
        KeepAlive { interval: Duration::from_millis(500), timeout, stall: MIN_STALL.max(2 * timeout) }
    }

    pub(super) fn packets(&self) -> Packets {
        self.packets
    }

    /// Records how an attempt has ended. The handshake is larger than any packet, so it gets stuck on a path that drops large
    /// ones. It also gets stuck at a peer that hangs, so the attempts alternate, and each new link first tries full packets.
    pub(super) fn on_attempt(&mut self, has_failed: bool, elapsed: Duration) {
        let was_stuck = has_failed && elapsed >= MIN_HANDSHAKE;
        self.packets =
            if was_stuck && self.packets == Packets::Full { Packets::Small } else { Packets::Full };
    }

    pub(super) fn on_handshake_timeout(&mut self) {
        self.handshake = (2 * self.handshake).min(MAX_HANDSHAKE);
    }

    /// Records a handshake with `process` that has succeeded after `elapsed`.
    pub(super) fn on_handshake(&mut self, process: u64, elapsed: Duration) {
        self.handshake = (2 * elapsed).clamp(MIN_HANDSHAKE, MAX_HANDSHAKE);
        // The last link broke because its process ended, so its timeout was not too short.
        if std::mem::replace(&mut self.process, process) != process {
            self.ping = MIN_PING;
        }
    }

    /// Records the end of a link.
    pub(super) fn on_link_end(&mut self, lasted: Duration) {
        let half_lives = (lasted.as_secs() / HALF_LIFE.as_secs()).min(8);
        self.ping = (2 * self.ping / (1 << half_lives)).clamp(MIN_PING, MAX_PING);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LAN: Duration = Duration::from_millis(1);

    #[test]
    fn timeouts_follow_the_round_trip() {
        let timeouts = Timeouts::default();
        let near = timeouts.keep_alive(LAN);
        assert_eq!((near.timeout, near.stall, timeouts.handshake(LAN)), (MIN_PING, MIN_STALL, MIN_HANDSHAKE));
        let round_trip = Duration::from_millis(600);
        let far = timeouts.keep_alive(round_trip);
        assert!(far.timeout > 10 * round_trip && far.for_values().stall > far.timeout);
        assert!(timeouts.handshake(round_trip) > 10 * round_trip);
    }

    #[test]
    fn handshake_timeout_backs_off_until_handshakes_are_fast_again() {
        let mut timeouts = Timeouts::default();
        (0..9).for_each(|_| timeouts.on_handshake_timeout());
        assert_eq!(timeouts.handshake(LAN), MAX_HANDSHAKE);
        timeouts.on_handshake(7, Duration::from_secs(3));
        assert_eq!(timeouts.handshake(LAN), Duration::from_secs(6));
        timeouts.on_handshake(7, LAN);
        assert_eq!(timeouts.handshake(LAN), MIN_HANDSHAKE);
    }

    #[test]
    fn ping_timeout_backs_off_while_links_to_one_process_break() {
        let mut timeouts = Timeouts::default();
        for _ in 0..9 {
            timeouts.on_handshake(7, LAN);
            timeouts.on_link_end(Duration::from_secs(5));
        }
        assert_eq!((timeouts.keep_alive(LAN).timeout, timeouts.keep_alive(LAN).stall), (MAX_PING, MAX_STALL));
        timeouts.on_link_end(2 * HALF_LIFE);
        assert_eq!(timeouts.keep_alive(LAN).timeout, MAX_PING / 2);
        timeouts.on_handshake(8, LAN);
        assert_eq!(timeouts.keep_alive(LAN).timeout, MIN_PING);
    }
}

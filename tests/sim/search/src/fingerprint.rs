//! Fingerprints, which distinguish members and messages.

use std::fmt::{self, Write};
use xxhash_rust::xxh3::Xxh3;

/// Fields of the core that only count or time events; no rule of agreement reads them (see the crate's
/// documentation). All fields that are not listed here, or below for a [`Depth`], distinguish states.
const MASKED_FIELDS: &[&str] = &[
    "random",
    "nonce",
    "last_pre_vote",
    "next_sequence",
    "completed_sequence",
    "issued_watermarks",
    "last_id",
    "idle_beats",
    "attempts",
    "sequence",
    "last_response",
    "heard",
    "deadline",
    "next_beat",
    "since",
    "sent",
    "last_activity",
    "caught_up_once",
    "last_request",
    // A member's load in bytes and heartbeat intervals only determines which member is asked, and how fast it
    // answers.
    "rate_limiter",
    // Measurements, and the times of progress, only set timeouts.
    "latency",
    "write_time",
    "write_pending",
    "progress_at",
    "timeouts",
    "stall_monitor",
    "last_in_flight",
    "in_transit",
    "last_accept",
    "resend_timer",
];

/// Write counters, which only a search of recovery reads.
const COUNTER_FIELDS: &[&str] = &["written", "durable_written", "written_at_start", "begins_generation"];

/// Traces of past events that only rules outside the search read. The incarnation of a member, and what peers
/// remember of it, must not be listed: a start that waits for every voter may depend on a write of one.
const TRACE_FIELDS: &[&str] = &[
    // A timer.
    "waiting_since",
    // They determine when the system state is written: after a million bytes, not after fifty.
    "system_bytes",
    "value_bytes",
    // Which members to ask for chosen values, and which was asked; such requests are lost here.
    "holders",
    "outstanding",
    "requested_at",
    "tried",
    // The members' answers to heartbeats. There are none here, so an empty record is equivalent to a missing
    // one.
    "progress",
];

/// Fields that a promise changes if it arrives after its candidate stopped adopting values: who has promised,
/// and how far others are. `promised` is masked where it is a map.
const LATE_PROMISE_FIELDS: &[&str] = &["reported_chosen", "known"];

/// Fields that only candidates, leaders and clients use; see [`Depth::Quiet`].
const PROPOSER_FIELDS: &[&str] = &[
    "election",
    "appends",
    "catch_up",
    "reads",
    "membership",
    "connected",
    "leases",
    "phase",
    "reports",
    "queue",
    "taken",
    "last_batch_at",
    "next_slot",
    "leader_transfer",
    "pending_change",
    "housekeeping",
    "diverged_since",
];

/// Which differences between two members count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// All, including write counters.
    Counters,
    /// All others, including traces of past events.
    Traces,
    /// Those on which the member's future may depend.
    Full,
    /// The same, without what a late promise changes.
    Late,
    /// Those on which the future of a member depends that will not campaign again, and will not propose
    /// within the bound: its disk, its acceptor, its ballot and votes for it, and the applied log.
    Quiet,
}

impl Depth {
    fn is_masked(self, name: &str, value: &str) -> bool {
        let always = MASKED_FIELDS.contains(&name);
        let traces = always || COUNTER_FIELDS.contains(&name);
        let full = || traces || TRACE_FIELDS.contains(&name);
        let late =
            || full() || LATE_PROMISE_FIELDS.contains(&name) || name == "promised" && value.starts_with('{');
        match self {
            Depth::Counters => always,
            Depth::Traces => traces,
            Depth::Full => full(),
            Depth::Late => late(),
            Depth::Quiet => late() || PROPOSER_FIELDS.contains(&name),
        }
    }
}

/// Hashes a `Debug` text, without the values of masked fields.
pub struct Fingerprint {
    hash: Xxh3,
    text: String,
    depth: Depth,
}

impl Default for Fingerprint {
    fn default() -> Fingerprint {
        Fingerprint::with_depth(Depth::Full)
    }
}

impl Fingerprint {
    /// Returns an empty fingerprint of this depth.
    pub fn with_depth(depth: Depth) -> Fingerprint {
        Fingerprint { hash: Xxh3::new(), text: String::new(), depth }
    }

    /// Adds the `Debug` text of `value`, without masked fields.
    pub fn add_masked(&mut self, value: &dyn fmt::Debug) {
        self.text.clear();
        // Writing into a string cannot fail.
        let _ = write!(self.text, "{value:?}");
        let text = std::mem::take(&mut self.text);
        let mut rest = text.as_str();
        while let Some(colon) = rest.find(": ") {
            let name_at = rest[..colon].rfind([' ', '{', '(', '[']).map_or(0, |at| at + 1);
            self.hash.update(&rest.as_bytes()[..colon]);
            let masked = self.depth.is_masked(&rest[name_at..colon], &rest[colon + 2..]);
            rest = &rest[colon + 2..];
            if masked {
                rest = &rest[value_length(rest)..];
            }
        }
        self.hash.update(rest.as_bytes());
        self.text = text;
    }

    /// Adds bytes.
    pub fn bytes(&mut self, bytes: &[u8]) {
        self.hash.update(&(bytes.len() as u64).to_le_bytes());
        self.hash.update(bytes);
    }

    /// Returns the fingerprint of everything that was added.
    pub fn finish(&self) -> u128 {
        self.hash.digest128()
    }
}

/// Returns the length of a field's value, up to the comma or bracket that ends it.
fn value_length(text: &str) -> usize {
    let mut depth = 0_i32;
    for (at, byte) in text.bytes().enumerate() {
        match byte {
            b'{' | b'(' | b'[' => depth += 1,
            b'}' | b')' | b']' if depth == 0 => return at,
            b'}' | b')' | b']' => depth -= 1,
            b',' if depth == 0 => return at,
            _ => {}
        }
    }
    text.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug)]
    #[allow(dead_code, reason = "only their text is read")]
    struct Inner {
        kept: u64,
        written: u64,
    }
    #[derive(Debug)]
    #[allow(dead_code, reason = "only their text is read")]
    struct Outer {
        random: (u64, [u64; 2]),
        inner: Vec<Inner>,
        last: Option<u64>,
    }

    fn fingerprint_of(kept: u64, written: u64, random: u64, last: Option<u64>) -> u128 {
        let mut print = Fingerprint::default();
        print.add_masked(&Outer {
            random: (random, [random; 2]),
            inner: vec![Inner { kept, written }],
            last,
        });
        print.finish()
    }

    /// A mask that no longer matches after a field is renamed would multiply the states.
    #[test]
    fn every_masked_name_is_a_field_of_the_core() {
        let mut sources = String::new();
        let core = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../sidecar/paxos/src");
        // The same masks apply to members and to the messages between them.
        let mut paths = vec![core.join("node"), core.join("messages")];
        while let Some(path) = paths.pop() {
            match std::fs::read_dir(&path) {
                Ok(entries) => paths.extend(entries.map(|entry| entry.unwrap().path())),
                Err(_) => sources += &std::fs::read_to_string(path).unwrap(),
            }
        }
        let sources = sources.replace("pub(crate) ", "").replace("pub ", "");
        for name in
            [MASKED_FIELDS, COUNTER_FIELDS, TRACE_FIELDS, LATE_PROMISE_FIELDS, PROPOSER_FIELDS].concat()
        {
            assert!(
                sources.contains(&format!("\n    {name}: ")),
                "no struct of the core has a field `{name}`"
            );
        }
    }

    #[test]
    fn masked_fields_do_not_change_the_fingerprint() {
        let one = fingerprint_of(1, 2, 3, None);
        assert_eq!(one, fingerprint_of(1, 7, 8, None));
        assert_ne!(one, fingerprint_of(2, 2, 3, None));
        assert_ne!(one, fingerprint_of(1, 2, 3, Some(4)));
    }
}

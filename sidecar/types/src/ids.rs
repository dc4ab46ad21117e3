//! Identifiers and positions. The vocabulary is that of docs: design/architecture.md, "Vocabulary".

use core::fmt;
use core::str::FromStr;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The text is not a valid id of its kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseError {
    /// Not a [`MemberId`].
    #[error("a member id has 16 hexadecimal digits")]
    MemberId,
    /// Not a [`ClusterId`].
    #[error("a cluster id is a UUID")]
    ClusterId,
    /// Not a [`Digest`].
    #[error("a digest has 64 hexadecimal digits")]
    Digest,
    /// Not a [`Ballot`].
    #[error("a ballot is a round, a dot and a member id")]
    Ballot,
}

/// Bytes as lower-case hexadecimal digits.
#[derive(Clone, Copy, Debug)]
pub struct Hex<'a>(pub &'a [u8]);

impl fmt::Display for Hex<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// Identity of one data directory: random, minted when an empty volume is first started. Never 0.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(transparent)]
pub struct MemberId(#[n(0)] pub u64);

impl MemberId {
    /// No member; the member part of [`Ballot::ZERO`].
    pub const NONE: MemberId = MemberId(0);
}

impl FromStr for MemberId {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<MemberId, ParseError> {
        let canonical = text.len() == 16 && text.bytes().all(|digit| digit.is_ascii_hexdigit());
        let id = canonical.then(|| u64::from_str_radix(text, 16).ok()).flatten();
        id.map(MemberId).ok_or(ParseError::MemberId)
    }
}

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Debug for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "m{:x}", self.0)
    }
}

/// Identity of one log and its members: a UUID, new at every bootstrap and every forced recovery.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(transparent)]
pub struct ClusterId(#[cbor(n(0), with = "minicbor::bytes")] pub [u8; 16]);

impl FromStr for ClusterId {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<ClusterId, ParseError> {
        Uuid::parse_str(text).map(|id| ClusterId(id.into_bytes())).map_err(|_| ParseError::ClusterId)
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(Uuid::from_bytes_ref(&self.0), f)
    }
}

impl fmt::Debug for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// SHA-256 of an encoded genesis, a value, or a checkpoint.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(transparent)]
pub struct Digest(#[cbor(n(0), with = "minicbor::bytes")] pub [u8; 32]);

impl FromStr for Digest {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Digest, ParseError> {
        let mut digest = [0; 32];
        if text.len() != 64 || !text.bytes().all(|digit| digit.is_ascii_hexdigit()) {
            return Err(ParseError::Digest);
        }
        for (byte, at) in digest.iter_mut().zip((0..).step_by(2)) {
            let digits = text.get(at..at + 2).ok_or(ParseError::Digest)?;
            *byte = u8::from_str_radix(digits, 16).map_err(|_| ParseError::Digest)?;
        }
        Ok(Digest(digest))
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&Hex(&self.0), f)
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&Hex(&self.0[..4]), f)
    }
}

/// Gives ids the same text in an export as in messages.
macro_rules! serde_as_text {
    ($($name:ident),*) => {$(
        impl Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                alloc::string::String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
            }
        }
    )*};
}

serde_as_text!(MemberId, ClusterId, Digest);

macro_rules! counter {
    ($(#[$doc:meta])* $name:ident, $short:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Encode, Decode, Serialize, Deserialize)]
        #[serde(transparent)]
        #[cbor(transparent)]
        pub struct $name(#[n(0)] pub u64);

        impl $name {
            /// The next higher number. It saturates, since a number from outside can be the highest.
            #[inline]
            #[must_use]
            pub fn next(self) -> Self {
                self.plus(1)
            }

            /// The next lower number; 0 stays 0.
            #[inline]
            #[must_use]
            pub fn previous(self) -> Self {
                Self(self.0.saturating_sub(1))
            }

            /// This number plus `n`.
            #[inline]
            #[must_use]
            pub fn plus(self, n: u64) -> Self {
                Self(self.0.saturating_add(n))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}", self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!($short, "{}"), self.0)
            }
        }
    };
}

counter!(
    /// A position in consensus, from 1. 0 means before the first.
    Slot,
    "s"
);
counter!(
    /// The position of an application entry: dense, from 1, no gaps. 0 means before the first.
    Index,
    "i"
);
counter!(
    /// A member's durable boot counter: raised by 1 at every start.
    Incarnation,
    "inc"
);
counter!(
    /// A member's durable write counter `w`: raised by every write, never reset (docs: design/recovery.md, "Identity
    /// and amnesia").
    WriteCounter,
    "w"
);

impl WriteCounter {
    /// The last value of this counter's generation, which is a block of 65,536 values.
    ///
    /// The first commit of a generation is stored twice, so a disk that loses the end of its WAL stays in its generation:
    /// no counter that it has sent exceeds the ceiling of the one that it still has.
    #[must_use]
    pub fn ceiling(self) -> WriteCounter {
        WriteCounter(self.0 | 0xffff)
    }
}

counter!(
    /// Identifies a client request at the member that received it; unique within an incarnation.
    RequestId,
    "r"
);

counter!(
    /// Identifies a client's session. The log assigns it when the session opens and never reuses it.
    SessionId,
    "session"
);

/// A proposer's number. Ballots are totally ordered, and each belongs to one member, so equal ballots have
/// equal values (*Paxos Made Simple*, section 2.2).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct Ballot {
    /// Raised for every attempt to lead.
    #[n(0)]
    pub round: u64,
    /// The member that leads under this ballot.
    #[n(1)]
    pub member: MemberId,
}

impl Ballot {
    /// Lower than every ballot that a member can hold.
    pub const ZERO: Ballot = Ballot { round: 0, member: MemberId::NONE };
}

impl FromStr for Ballot {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Ballot, ParseError> {
        let (round, member) = text.split_once('.').ok_or(ParseError::Ballot)?;
        let round = round.parse().map_err(|_| ParseError::Ballot)?;
        Ok(Ballot { round, member: member.parse()? })
    }
}

impl fmt::Display for Ballot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.round, self.member)
    }
}

impl fmt::Debug for Ballot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "b{}.{:x}", self.round, self.member.0)
    }
}

/// Wall-clock time at the leader when an entry was proposed: microseconds since the beginning of 1970 (UTC).
/// Only due times depend on it, and never on one member's clock (docs: design/state.md, "Timers").
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Encode, Decode, Serialize, Deserialize,
)]
#[serde(transparent)]
#[cbor(transparent)]
pub struct Time(#[n(0)] pub u64);

impl Time {
    /// The end of the year 9999, the last time that a calendar with four-digit years can show.
    pub const LATEST: Time = Time(253_402_300_799_999_999);

    /// This time as an entry can have it: at most [`Time::LATEST`], and none for 0, which stands for a clock that was never read.
    pub fn for_entry(self) -> Option<Time> {
        (self > Time(0)).then_some(self.min(Time::LATEST))
    }
}

/// Nanoseconds on the member's own monotonic clock, which also counts suspended time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Instant(pub u64);

impl Instant {
    /// This instant plus `span`.
    #[inline]
    #[must_use]
    pub fn after(self, span: core::time::Duration) -> Instant {
        Instant(self.0.saturating_add(u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)))
    }

    /// Time since `earlier`; zero if `earlier` is in the future.
    #[inline]
    pub fn since(self, earlier: Instant) -> core::time::Duration {
        core::time::Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl fmt::Debug for Instant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:06}s", self.0 / 1_000_000_000, self.0 / 1_000 % 1_000_000)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString;

    #[test]
    fn ids_round_trip_through_text() {
        let member = MemberId(u64::MAX - 1);
        assert_eq!(member.to_string(), "fffffffffffffffe");
        assert_eq!(member.to_string().parse(), Ok(member));
        let ballot = Ballot { round: 3, member: MemberId(0xa1) };
        assert_eq!(ballot.to_string(), "3.00000000000000a1");
        assert_eq!(ballot.to_string().parse(), Ok(ballot));
        let cluster = ClusterId([0xab; 16]);
        assert_eq!(cluster.to_string(), "abababab-abab-abab-abab-abababababab");
        assert_eq!(cluster.to_string().parse(), Ok(cluster));
        let digest = Digest([0x0f; 32]);
        assert_eq!(digest.to_string(), "0f".repeat(32));
        assert_eq!(digest.to_string().parse(), Ok(digest));
    }

    #[test]
    fn malformed_ids_are_rejected() {
        for text in ["", "a1", "+00000000000000a", "000000000000000g", "00000000000000000"] {
            assert_eq!(text.parse::<MemberId>(), Err(ParseError::MemberId), "{text}");
        }
        for text in ["", "1", "x.00000000000000a1", "7/demo-1"] {
            assert_eq!(text.parse::<Ballot>(), Err(ParseError::Ballot), "{text}");
        }
        assert_eq!("1.x".parse::<Ballot>(), Err(ParseError::MemberId));
        assert_eq!("abab".parse::<ClusterId>(), Err(ParseError::ClusterId));
        assert_eq!("é".repeat(32).parse::<Digest>(), Err(ParseError::Digest));
    }
}

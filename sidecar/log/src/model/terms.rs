//! Types and tags: the rule for their names, and their hashes.

use crate::model::limits;
use crate::types::Index;
use alloc::string::String;
use core::hash::Hasher as _;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use siphasher::sip::SipHasher13;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The hash of a tag, a type or an idempotency key: what the conflict window and the tag index store.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode, Serialize, Deserialize,
)]
#[serde(transparent)]
#[cbor(transparent)]
pub struct TermHash(#[n(0)] pub u64);

/// The first half of a name's SHA-256. Unlike a [`TermHash`], nobody can make it equal that of another's name.
pub type NameDigest = [u8; 16];

/// The digest of a tag or an idempotency key.
pub fn name_digest(name: &[u8]) -> NameDigest {
    let digest = Sha256::digest(name);
    inject!(TagsComparedByShortHash, return core::array::from_fn(|_| digest[0] & 3));
    core::array::from_fn(|position| digest[position])
}

/// The start of a tag that stands for a stream of which only the digest is left. It has no colon, so it is in no category, and
/// no client may erase it.
const DIGEST_TAG_PREFIX: &str = "synod.digest.";

/// The tag of a tombstone for a stream whose name is no longer known, because it was deleted and purged.
pub fn digest_tag(digest: NameDigest) -> String {
    alloc::format!("{DIGEST_TAG_PREFIX}{:032x}", u128::from_be_bytes(digest))
}

/// Whether this is a [`digest_tag`].
pub(crate) fn is_digest_tag(tag: &str) -> bool {
    tag.starts_with(DIGEST_TAG_PREFIX)
}

/// The digests of the streams that an erasure with this tag covers: its own, and the one that a [`digest_tag`] stands for.
pub fn erased_digests(tag: &str) -> impl Iterator<Item = NameDigest> + use<> {
    let named = tag.strip_prefix(DIGEST_TAG_PREFIX).and_then(|hex| u128::from_str_radix(hex, 16).ok());
    core::iter::once(name_digest(tag.as_bytes())).chain(named.map(u128::to_be_bytes))
}

/// The category of a tag: what precedes its first colon, unless that is nothing.
pub fn category_of(tag: &str) -> Option<&str> {
    tag.get(..category_bytes(tag.as_bytes())?.len())
}

pub(crate) fn category_bytes(tag: &[u8]) -> Option<&[u8]> {
    tag.iter().position(|byte| *byte == b':').filter(|colon| *colon > 0).map(|colon| &tag[..colon])
}

/// The category, if this tag of a query stands for all its streams: `order` for `order:*`.
pub fn wildcard_category(tag: &str) -> Option<&str> {
    tag.strip_suffix(":*").filter(|prefix| category_of(tag) == Some(prefix))
}

/// The terms of withdrawn jobs have all these bits, and no other term has, so that a collision never cancels a job.
const RESERVED: u64 = 0xff << 32;

impl TermHash {
    /// The term that every tombstone has.
    pub const TOMBSTONE: TermHash = TermHash(0x9e37_79b9_7f4a_7c15);

    /// The term that every redaction marker has.
    pub const REDACTION: TermHash = TermHash(0xc2b2_ae3d_27d4_eb4f);

    /// The term of every entry that is stored redacted.
    pub(crate) const REDACTED: TermHash = TermHash(0x1656_67b1_9e37_79f9);

    fn unreserved(hash: u64) -> TermHash {
        TermHash(if hash & RESERVED == RESERVED { hash & !RESERVED } else { hash })
    }

    /// The term of the marker that withdraws a job from the queue with this id. No two jobs of a queue have the same: a
    /// multiplication by an odd number permutes 56 bits.
    pub fn withdrawn(queue: u64, job: Index) -> TermHash {
        let bits =
            xxh3_64_with_seed(&queue.to_le_bytes(), 6).wrapping_add(job.0).wrapping_mul(0x9e_3779_b97f_4a7d);
        TermHash((bits >> 32) << 40 | RESERVED | bits & 0xffff_ffff)
    }

    /// The term of the timers in a bucket of the timing wheel.
    pub(crate) fn timers(level: u32, bucket: u64) -> TermHash {
        TermHash::unreserved(xxh3_64_with_seed(&(bucket << 8 | u64::from(level)).to_le_bytes(), 7))
    }

    /// The term of the redaction markers of this tag or category.
    #[must_use]
    pub fn redaction(self) -> TermHash {
        TermHash::unreserved(xxh3_64_with_seed(&self.0.to_le_bytes(), 8))
    }

    /// The term of the tombstones of this tag or category.
    #[must_use]
    pub fn tombstone(self) -> TermHash {
        TermHash::unreserved(xxh3_64_with_seed(&self.0.to_le_bytes(), 5))
    }
}

/// The secret with which a log hashes names. Anyone who knows it can search for names that collide.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Encode, Decode, Serialize, Deserialize)]
#[serde(transparent)]
#[cbor(transparent)]
pub struct TermKey(
    #[cbor(n(0), with = "minicbor::bytes")]
    #[serde(with = "hex")]
    pub [u8; 16],
);

impl core::fmt::Debug for TermKey {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str("TermKey(..)")
    }
}

/// The function from names to terms. A log has one for all its life, also after a recovery or a restore, because its history
/// files store terms (docs: design/appends.md, "Keyed hashes"). It is SipHash-1-3, so that no client can choose a name
/// that has the term of another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode, Serialize, Deserialize)]
#[serde(transparent)]
#[cbor(transparent)]
pub struct TermHasher(#[n(0)] pub TermKey);

/// The kinds of names. Equal names of different kinds have unrelated terms.
#[derive(Clone, Copy)]
enum Domain {
    Tag = 1,
    Type = 2,
    Key = 3,
    Category = 4,
    FormerTag = 9,
    Position = 10,
}

impl TermHasher {
    /// For a caller that has no name to hash, or no entry to compare the hash with.
    pub const PLACEHOLDER: TermHasher = TermHasher(TermKey([0; 16]));

    fn hash(self, domain: Domain, name: &[u8]) -> TermHash {
        let TermHasher(TermKey(key)) = self;
        let mut hasher = SipHasher13::new_with_key(&key);
        hasher.write(name);
        hasher.write_u8(domain as u8);
        TermHash::unreserved(hasher.finish())
    }

    /// The term of a tag.
    pub fn tag(self, tag: impl AsRef<[u8]>) -> TermHash {
        self.hash(Domain::Tag, tag.as_ref())
    }

    /// The term of a category.
    pub fn category(self, category: impl AsRef<[u8]>) -> TermHash {
        self.hash(Domain::Category, category.as_ref())
    }

    /// The term of a type.
    pub fn event_type(self, event_type: impl AsRef<[u8]>) -> TermHash {
        self.hash(Domain::Type, event_type.as_ref())
    }

    /// The term of the entries from which a purge has taken the tag with this digest.
    pub(crate) fn former_tag(self, digest: &NameDigest) -> TermHash {
        self.hash(Domain::FormerTag, digest)
    }

    /// Authenticates the index of a read, so that a client cannot choose one before a deletion.
    pub fn signature(self, index: Index) -> u64 {
        self.hash(Domain::Position, &index.0.to_le_bytes()).0
    }

    /// The term of an idempotency key.
    pub fn key(self, key: &[u8]) -> TermHash {
        self.hash(Domain::Key, key)
    }
}

/// Why a type, a tag or a query is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QueryError {
    /// A type or tag is empty, too long, or has a control character.
    #[error("a {what} has 1 to {} bytes without control characters: {start:?} has not", limits::TAG_BYTES)]
    Name {
        /// "type" or "tag".
        what: &'static str,
        /// Its first characters.
        start: String,
    },
    /// An entry or a query item has too many tags.
    #[error("an entry, and so an item of a query, has at most {} tags, not {found}", limits::TAGS)]
    TooManyTags {
        /// Their number.
        found: usize,
    },
    /// The tag of an entry is a wildcard.
    #[error("{tag:?} has the reserved id *: give one stream")]
    Wildcard {
        /// The tag.
        tag: String,
    },
    /// An item has neither a type nor a tag.
    #[error("an item of a query needs a type or a tag: to match every entry, give a query without items")]
    EmptyItem,
    /// The query is too large.
    #[error(
        "a query has at most {} items, with at most {} types and tags together, not {items} with {terms}",
        limits::QUERY_ITEMS,
        limits::QUERY_TERMS
    )]
    TooLarge {
        /// Its number of items.
        items: usize,
        /// Its number of types and tags.
        terms: usize,
    },
}

/// Checks a requested type or tag.
pub(crate) fn check_name(what: &'static str, name: &str) -> Result<(), QueryError> {
    if (1..=limits::TAG_BYTES).contains(&name.len()) && !name.chars().any(char::is_control) {
        return Ok(());
    }
    Err(QueryError::Name { what, start: name.chars().take(32).collect() })
}

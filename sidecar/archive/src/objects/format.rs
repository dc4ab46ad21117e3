//! The container of all objects but history files: compressed blocks, each with a checksum or encrypted.
//!
//! ```text
//!  header  "SYNODAR3" | key id (u32 length, empty: plaintext) | salt 32 | key check 8 | xxh3-64 of these
//!  block   is last 1 | plain length 4 | stored length 4 | LZ4 block | tag 16
//! ```
//! The tag is that of AES-256-GCM with the block's number as the nonce, or else an xxh3-128. Both cover the header, the
//! cluster id, the object's name and the block's own fields, so a block or an object cannot be moved, and an object cannot
//! be cut short (the STREAM construction of Hoang, Reyhanitabar, Rogaway and Vizár).

use crate::error::{Error, Result};
use crate::limits::BLOCK_BYTES;
use crate::objects::keys::{Keys, MAX_ID_BYTES, ObjectKey};
use bytes::Bytes;
use ring::aead::{Aad, Nonce};
use ring::rand::{SecureRandom, SystemRandom};
use synod_log::encoding::{DecodeError, Reader, Writer};
use synod_log::limits;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

const MAGIC: [u8; 8] = *b"SYNODAR3";
/// Largest plain block, in bytes.
const MAX_BLOCK_BYTES: usize = BLOCK_BYTES + limits::VALUE_BYTES + 4;
pub(crate) const TAG_BYTES: usize = 16;

/// Protects the blocks of one object.
struct Sealer {
    key: Option<ObjectKey>,
    /// The header and the object's path.
    context: Vec<u8>,
    /// The number of the next block.
    number: u64,
}

impl Sealer {
    /// The nonce and the associated data of the next block.
    fn next(&mut self, is_last: bool, plain_bytes: usize) -> (Nonce, Vec<u8>) {
        // A counter is a safe nonce, because each object has its own key.
        let mut nonce = [0; 12];
        nonce[..8].copy_from_slice(&self.number.to_le_bytes());
        self.number += 1;
        let associated =
            [&self.context[..], &nonce, &[u8::from(is_last)], &(plain_bytes as u64).to_le_bytes()];
        (Nonce::assume_unique_for_key(nonce), associated.concat())
    }

    fn seal(&mut self, plain: &[u8], is_last: bool) -> Result<Vec<u8>> {
        let (nonce, associated) = self.next(is_last, plain.len());
        let mut stored = lz4_flex::block::compress(plain);
        match &self.key {
            Some(key) => (key.cipher.seal_in_place_append_tag(nonce, Aad::from(associated), &mut stored))
                .map_err(|_| Error::local("a block cannot be encrypted"))?,
            None => stored.extend(checksum(&associated, &stored)),
        }
        Ok(stored)
    }

    fn open(&mut self, stored: &[u8], is_last: bool, plain_bytes: usize) -> Option<Bytes> {
        let (nonce, associated) = self.next(is_last, plain_bytes);
        let mut copy;
        let compressed = match &self.key {
            Some(key) => {
                copy = stored.to_vec();
                &*key.cipher.open_in_place(nonce, Aad::from(associated), &mut copy).ok()?
            }
            None => {
                let (data, tag) = stored.split_last_chunk()?;
                (*tag == checksum(&associated, data)).then_some(data)?
            }
        };
        let plain = lz4_flex::block::decompress(compressed, plain_bytes).ok()?;
        (plain.len() == plain_bytes).then(|| plain.into())
    }
}

pub(crate) fn checksum(associated: &[u8], data: &[u8]) -> [u8; TAG_BYTES] {
    let mut hash = Xxh3::new();
    hash.update(associated);
    hash.update(data);
    hash.digest128().to_le_bytes()
}

fn encode_header(magic: [u8; 8], id: &str, salt: &[u8; 32], check: [u8; 8]) -> Vec<u8> {
    let mut w = Writer::default();
    w.array(&magic);
    w.bytes(id.as_bytes());
    w.array(salt);
    w.array(&check);
    let fields = w.finish();
    [&fields[..], &xxh3_64(&fields).to_le_bytes()].concat()
}

/// Encodes the object at `path` (cluster id and name) from at least one block. Returns its consecutive pieces.
pub(crate) fn seal(keys: &Keys, path: &str, blocks: impl Iterator<Item = Bytes>) -> Result<Vec<Bytes>> {
    let (mut salt, mut key) = ([0; 32], None);
    if let Some(id) = keys.current() {
        SystemRandom::new().fill(&mut salt).map_err(|_| Error::local("the system has no random bytes"))?;
        key = Some(keys.derive(id, &salt).ok_or_else(|| Error::local("a key cannot be derived"))?);
    }
    let check = key.as_ref().map_or([0; 8], |key| key.check);
    let header = encode_header(MAGIC, keys.current().unwrap_or_default(), &salt, check);
    let mut sealer = Sealer { key, context: [&header, path.as_bytes()].concat(), number: 0 };
    let mut pieces = vec![header.into()];
    let mut blocks = blocks.peekable();
    while let Some(plain) = blocks.next() {
        let is_last = blocks.peek().is_none();
        let stored = sealer.seal(&plain, is_last)?;
        let mut w = Writer::with_capacity(stored.len() + 9);
        w.bool(is_last);
        w.length(plain.len());
        w.bytes(&stored);
        pieces.push(w.finish());
    }
    Ok(pieces)
}

/// Checks a whole object, and returns its blocks, which may have `limit` bytes together.
pub(crate) fn open(keys: &Keys, path: &str, object: Bytes, limit: usize) -> Result<Vec<Bytes>> {
    let damaged = |why: String| Error::Damaged { object: path.to_owned(), why };
    let malformed = |error: DecodeError| damaged(error.to_string());
    let mut r = Reader::new(object.clone());
    let mut read_header =
        || Ok((r.array()?, r.text("key id", MAX_ID_BYTES)?, r.array()?, r.array()?, r.u64()?));
    let (magic, id, salt, check, _): ([u8; 8], _, _, _, _) = read_header().map_err(malformed)?;
    let header = encode_header(magic, &id, &salt, check);
    // An archive of an earlier format is passed over beside others. That of a later one may be the newest, and must not be.
    if magic < MAGIC && object.starts_with(&header) {
        return Err(Error::UnknownFormat(path.to_owned()));
    }
    if magic != MAGIC || !object.starts_with(&header) {
        return Err(damaged("its header fails its checksum, or a newer version wrote it".to_owned()));
    }
    let unusable = |why| Err(Error::Key { object: path.to_owned(), id: id.clone(), why });
    // With encryption on, a plaintext object may be a forgery by anybody who can write to the bucket.
    let requires_encryption = keys.current().is_some();
    inject!(PlaintextAccepted, requires_encryption = false);
    let key = match keys.find(&salt, check) {
        _ if id.is_empty() && requires_encryption => {
            return Err(Error::Unencrypted(path.to_owned()));
        }
        _ if id.is_empty() => None,
        Some(key) => Some(key),
        None if keys.derive(&id, &salt).is_some() => {
            return unusable("differs from the configured key of that id: add the original, under any name");
        }
        None => return unusable("is not among the configured keys: add it"),
    };
    let mut sealer = Sealer { key, context: [&header, path.as_bytes()].concat(), number: 0 };
    let (mut blocks, mut left) = (Vec::new(), limit);
    loop {
        let mut read_block = || {
            Ok((r.bool()?, r.length("block", MAX_BLOCK_BYTES.min(left), 0)?, r.bytes("block", usize::MAX)?))
        };
        let (is_last, plain_bytes, stored) = read_block().map_err(malformed)?;
        let plain = sealer.open(&stored, is_last, plain_bytes);
        let why = || format!("block {} fails its checksum, or belongs to another object", blocks.len());
        blocks.push(plain.ok_or_else(|| damaged(why()))?);
        left -= plain_bytes;
        if is_last {
            return r.end().map(|()| blocks).map_err(malformed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_of_an_earlier_format_is_not_taken_for_damage() {
        for magic in [*b"SYNODAR0", *b"SYNODAR2"] {
            let object = encode_header(magic, "", &[0; 32], [0; 8]);
            let error = open(&Keys::default(), "genesis", object.into(), 1 << 10).unwrap_err();
            assert_eq!(error, Error::UnknownFormat("genesis".to_owned()));
        }
    }
}

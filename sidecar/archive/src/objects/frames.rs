//! The container of a history file's parts. Its frames have a fixed size and there is no header, so one ranged request reads
//! any bytes of the file (docs: design/backup.md, "Encryption of history files").
//!
//! ```text
//!  part   frames | xxh3-128 of them
//!  frame  nonce 12 | up to 16 KiB of the file | tag 16
//! ```
//! The tag is that of AES-256-GCM with the file's own key and a random nonce; without encryption the nonce is zero, and the tag
//! only authenticates. Both cover the file's digest and the frame's offset. The last checksum needs no key.

use crate::error::{Error, Result};
use crate::objects::format::{TAG_BYTES, checksum};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, Tag, UnboundKey};
use ring::error::Unspecified;
use ring::rand::{SecureRandom, SystemRandom};
use std::ops::Range;
use synod_log::Digest;
use synod_log::history::HistoryFile;

/// Bytes of the file in each frame but the last. It divides the size of a part.
pub(crate) const FRAME_BYTES: u64 = 16 << 10;
const OVERHEAD_BYTES: u64 = (NONCE_LEN + TAG_BYTES) as u64;

/// Where a part stores these of its bytes, which begin and end with a frame.
pub(crate) fn stored_range(bytes: Range<u64>) -> Range<u64> {
    let stored = |offset: u64| offset + offset.div_ceil(FRAME_BYTES) * OVERHEAD_BYTES;
    stored(bytes.start)..stored(bytes.end)
}

/// The size of the object for a part of this length.
pub(crate) fn object_bytes(length: u64) -> u64 {
    stored_range(0..length).end + TAG_BYTES as u64
}

/// The frames of a whole object; `None` if it fails its checksum.
pub(crate) fn frames_of(object: &[u8]) -> Option<&[u8]> {
    let (frames, stored) = object.split_last_chunk()?;
    (*stored == checksum(&[], frames)).then_some(frames)
}

/// Encodes and decodes the frames of one file.
pub(crate) struct FrameCodec {
    cipher: LessSafeKey,
    digest: Digest,
    is_encrypted: bool,
}

impl FrameCodec {
    /// Both kinds of frames are read in any archive, so turning encryption on or off makes no history look damaged.
    pub(crate) fn new(file: &HistoryFile, is_encrypted: bool) -> Result<FrameCodec> {
        let key = UnboundKey::new(&AES_256_GCM, &file.layout.key.0)
            .map_err(|_| Error::local("a key is invalid"))?;
        Ok(FrameCodec { cipher: LessSafeKey::new(key), digest: file.digest, is_encrypted })
    }

    fn associated_data(&self, offset: u64) -> Vec<u8> {
        [&self.digest.0[..], &offset.to_le_bytes()].concat()
    }

    /// GMAC. The nonce may repeat, because whoever reads a file's plaintext has its key anyway.
    fn plaintext_tag(&self, associated: &[u8], plain: &[u8]) -> std::result::Result<Tag, Unspecified> {
        let nonce = Nonce::assume_unique_for_key([0; NONCE_LEN]);
        self.cipher.seal_in_place_separate_tag(nonce, Aad::from([associated, plain].concat()), &mut [])
    }

    /// The object for the part that begins at this offset of the file.
    pub(crate) fn encode(&self, mut offset: u64, content: &[u8]) -> Result<Vec<u8>> {
        let failed = |_| Error::local("a history file cannot be encrypted");
        let mut object = Vec::with_capacity(object_bytes(content.len() as u64) as usize);
        for plain in content.chunks(FRAME_BYTES as usize) {
            let (mut nonce, associated, start) =
                ([0; NONCE_LEN], self.associated_data(offset), object.len() + NONCE_LEN);
            if self.is_encrypted {
                SystemRandom::new().fill(&mut nonce).map_err(failed)?;
            }
            object.extend_from_slice(&nonce);
            object.extend_from_slice(plain);
            if self.is_encrypted {
                let nonce = Nonce::assume_unique_for_key(nonce);
                let tag = self.cipher.seal_in_place_separate_tag(
                    nonce,
                    Aad::from(associated),
                    &mut object[start..],
                );
                object.extend_from_slice(tag.map_err(failed)?.as_ref());
            } else {
                object.extend_from_slice(self.plaintext_tag(&associated, plain).map_err(failed)?.as_ref());
            }
            offset += FRAME_BYTES;
        }
        object.extend(checksum(&[], &object));
        Ok(object)
    }

    /// These bytes of the file, from their frames; `None` unless all are there and intact.
    pub(crate) fn decode(&self, bytes: Range<u64>, frames: &[u8]) -> Option<Vec<u8>> {
        let mut content = Vec::with_capacity(frames.len());
        for frame in frames.chunks((FRAME_BYTES + OVERHEAD_BYTES) as usize) {
            let (nonce, rest) = frame.split_first_chunk::<NONCE_LEN>()?;
            let (stored, tag) = rest.split_last_chunk::<TAG_BYTES>()?;
            let start = content.len();
            let mut associated = self.associated_data(bytes.start + start as u64);
            content.extend_from_slice(stored);
            let mut ciphertext = &mut content[start..];
            if *nonce == [0; NONCE_LEN] {
                // A plaintext frame: its content is authenticated as associated data, and nothing is decrypted.
                associated.extend_from_slice(stored);
                ciphertext = &mut [];
            }
            let (nonce, associated) = (Nonce::assume_unique_for_key(*nonce), Aad::from(associated));
            self.cipher
                .open_in_place_separate_tag(nonce, associated, Tag::from(*tag), ciphertext, 0..)
                .ok()?;
        }
        (content.len() as u64 == bytes.end - bytes.start).then_some(content)
    }
}

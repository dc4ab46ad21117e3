//! Encryption keys, and the key that is derived from them for each object (HKDF, RFC 5869).

use crate::error::{Error, Result};
use base64::Engine;
use ring::aead::{AES_256_GCM, LessSafeKey, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::hmac;
use std::collections::BTreeMap;

/// The file that names the key for new objects.
const CURRENT: &str = "current";
/// Longest id of a key, in bytes.
pub(crate) const MAX_ID_BYTES: usize = 253;

/// The keys that decrypt objects, by id, and the one that encrypts new ones. The default has none.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Keys {
    all: BTreeMap<String, [u8; 32]>,
    current: Option<String>,
}

impl std::fmt::Debug for Keys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.all.keys()).finish()
    }
}

/// The key of one object.
pub(crate) struct ObjectKey {
    pub(crate) cipher: LessSafeKey,
    /// Stored in the object, to tell a wrong key from damage.
    pub(crate) check: [u8; 8],
}

fn decode_key(text: &str) -> Option<[u8; 32]> {
    let bytes = match hex::decode(text) {
        Ok(bytes) => bytes,
        Err(_) => base64::engine::general_purpose::STANDARD.decode(text).ok()?,
    };
    bytes.try_into().ok()
}

impl Keys {
    /// Parses files by name. Each is a key, 32 bytes as hex or base64, except `current`, which holds the name of the key
    /// that encrypts. A single key needs no `current`.
    ///
    /// # Errors
    /// If there is no key, one is malformed, or it is unclear which one encrypts.
    pub fn parse(mut files: BTreeMap<String, String>) -> Result<Keys> {
        let invalid = |message: String| Error::config("encryption", message);
        let current = files.remove(CURRENT).map(|id| id.trim().to_owned());
        let mut all = BTreeMap::new();
        for (id, text) in files {
            match decode_key(text.trim()) {
                Some(key) if id.len() <= MAX_ID_BYTES => all.insert(id, key),
                _ => {
                    let advice = "is not 32 bytes as hex or base64: create one with `openssl rand -hex 32`";
                    return Err(invalid(format!("key {id:?} {advice}")));
                }
            };
        }
        let current = match current {
            None if all.len() == 1 => all.keys().next().cloned(),
            named => named,
        };
        if let Some(id) = current
            && all.contains_key(&id)
        {
            return Ok(Keys { all, current: Some(id) });
        }
        // The user has asked for encryption, so a missing key must never lead to plaintext uploads.
        inject!(MissingKeyIsPlaintext, return Ok(Keys::default()));
        if all.is_empty() {
            return Err(invalid("there is no key: add one, or turn encryption off".to_owned()));
        }
        Err(invalid(format!("{CURRENT:?} must hold the id of one of the keys {:?}", all.keys())))
    }

    /// The id of the key that encrypts; `None` without encryption.
    pub(crate) fn current(&self) -> Option<&str> {
        self.current.as_deref()
    }

    /// Finds the key of an object by its check value, so that a key may have been renamed.
    pub(crate) fn find(&self, salt: &[u8; 32], check: [u8; 8]) -> Option<ObjectKey> {
        self.all.keys().filter_map(|id| self.derive(id, salt)).find(|key| key.check == check)
    }

    /// Everything that distinguishes these keys from others. It is secret.
    pub(crate) fn material(&self) -> impl std::fmt::Debug {
        (&self.all, &self.current)
    }

    /// Derives the key of an object from the key `id`; `None` if there is no such key.
    pub(crate) fn derive(&self, id: &str, salt: &[u8; 32]) -> Option<ObjectKey> {
        let secret = Salt::new(HKDF_SHA256, salt).extract(self.all.get(id)?);
        let cipher = UnboundKey::from(secret.expand(&[b"synod archive cipher"], &AES_256_GCM).ok()?);
        let check = hmac::Key::from(secret.expand(&[b"synod archive check"], hmac::HMAC_SHA256).ok()?);
        Some(ObjectKey {
            cipher: LessSafeKey::new(cipher),
            check: *hmac::sign(&check, &[]).as_ref().first_chunk()?,
        })
    }
}

//! Issues tokens, for `synod dev` and tests. A member only verifies them.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use serde_json::{Value, json};
use std::io;

/// An ES256 key that exists only in memory.
#[derive(Debug)]
pub struct Signer {
    key: EcdsaKeyPair,
    id: String,
}

fn crypto_error(error: impl ToString) -> io::Error {
    io::Error::other(error.to_string())
}

impl Signer {
    /// Generates a key with a random key id.
    ///
    /// # Errors
    /// If the system has no randomness.
    pub fn generate() -> io::Result<Signer> {
        let (algorithm, random) = (&ECDSA_P256_SHA256_FIXED_SIGNING, SystemRandom::new());
        let document = EcdsaKeyPair::generate_pkcs8(algorithm, &random).map_err(crypto_error)?;
        let key = EcdsaKeyPair::from_pkcs8(algorithm, document.as_ref(), &random).map_err(crypto_error)?;
        Ok(Signer { key, id: uuid::Uuid::new_v4().to_string() })
    }

    /// The public key, as a JWK.
    pub fn jwk(&self) -> Value {
        // An uncompressed point: a tag, then both coordinates.
        let (x, y) = self.key.public_key().as_ref()[1..].split_at(32);
        json!({"kty": "EC", "crv": "P-256", "kid": self.id, "x": URL_SAFE_NO_PAD.encode(x), "y": URL_SAFE_NO_PAD.encode(y)})
    }

    /// A JWT with these claims.
    ///
    /// # Errors
    /// If the system has no randomness.
    pub fn sign(&self, claims: &Value) -> io::Result<String> {
        let parts = [&json!({"alg": "ES256", "kid": self.id}), claims];
        let message = parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let signature = self.key.sign(&SystemRandom::new(), message.as_bytes()).map_err(crypto_error)?;
        Ok(format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature)))
    }
}

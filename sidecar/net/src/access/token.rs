//! Verifies JWTs (RFC 7519), following the best current practices of RFC 8725.

use super::keys::{IssuerClaim, KeySet};
use super::policy::Issuer;
use jsonwebtoken::crypto::{CryptoProvider, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::{Error, ErrorKind};
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, DecodingKeyKind, Validation, signature};
use ring::signature::{self as ring_signature, RsaPublicKeyComponents, UnparsedPublicKey};
use serde::Deserialize;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use synod_proto::v1::{Failure, Reason, Resource};

/// Largest token, in bytes.
const MAX_TOKEN_BYTES: usize = 8 << 10;
/// Clock skew that is tolerated for `nbf`, in seconds. None is tolerated for `exp`.
const LEEWAY_SECONDS: u64 = 60;
/// Retry hint while an issuer's keys cannot be fetched.
const KEYS_RETRY_HINT: Duration = Duration::from_secs(1);

/// What a valid token says.
pub(super) struct VerifiedToken<'a> {
    pub(super) issuer: &'a Issuer,
    pub(super) subject: String,
    /// Time until it expires.
    pub(super) lifetime: Duration,
}

#[derive(Deserialize)]
struct Claims {
    sub: String,
    /// Seconds since 1970, which may have a fraction (RFC 7519, section 2).
    exp: f64,
}

fn unauthenticated(why: impl Into<String>) -> Box<Failure> {
    Failure::new(Reason::Unauthenticated, why).into()
}

/// Verifies the signature, issuer, audience and validity period of a token.
pub(super) async fn verify<'a>(
    token: Option<&[u8]>,
    issuers: &'a [Arc<KeySet>],
    audience: &str,
) -> Result<VerifiedToken<'a>, Box<Failure>> {
    let missing = "the request has no bearer token: set SYNOD_TOKEN_FILE for the SDK or the proxy, or send \
                   `Authorization: Bearer TOKEN`";
    let token = token.ok_or_else(|| unauthenticated(missing))?;
    let (algorithm, key_id, iss) = parse(token)?;
    let mut failures = Vec::new();
    // An `iss` from a token file may be that of another issuer: many Kubernetes clusters have the same one.
    for keys in issuers.iter().filter(|keys| keys.matches_issuer(&iss)) {
        let (issuer, key) = (&keys.config, find_key(keys, key_id.as_deref()).await);
        match key.and_then(|key| verify_with_key(token, algorithm, &key, issuer.audience_or(audience))) {
            Ok((subject, lifetime)) => return Ok(VerifiedToken { issuer, subject, lifetime }),
            Err(failure) => failures.push(failure),
        }
    }
    let failure =
        failures.into_iter().max_by_key(|failure| failure.kind() == Reason::Unavailable.of(Resource::Token));
    Err(failure.unwrap_or_else(|| {
        let iss: String = iss.chars().take(200).collect();
        unauthenticated(format!(
            "this log does not trust the token's issuer {iss:?}: add it to spec.access.issuers of the PaxosCluster \
             (without the operator: to `issuers` in the access file)"
        ))
    }))
}

async fn find_key(keys: &Arc<KeySet>, id: Option<&str>) -> Result<Jwk, Box<Failure>> {
    keys.find(id).await.map_err(|is_certain| match is_certain {
        true => unauthenticated("the token is not signed by a current key of its issuer: get a new token"),
        false => {
            let message =
                "the token's signing key is unknown: retry when this member has fetched its issuer's keys again";
            Failure::new(Reason::Unavailable.of(Resource::Token), message).retry_after(KEYS_RETRY_HINT).into()
        }
    })
}

/// The algorithm, key id and issuer of a token, which select its key. Nothing is verified yet.
fn parse(token: &[u8]) -> Result<(Algorithm, Option<String>, String), Box<Failure>> {
    if token.len() > MAX_TOKEN_BYTES {
        return Err(unauthenticated(format!("the token is larger than {MAX_TOKEN_BYTES} bytes")));
    }
    // The parser's own message may quote the token.
    let malformed =
        |_| unauthenticated("the token is not a signed JWT with an issuer: check that it is complete");
    let parsed = jsonwebtoken::dangerous::insecure_decode::<IssuerClaim>(token).map_err(malformed)?;
    if !matches!(parsed.header.alg, Algorithm::RS256 | Algorithm::ES256 | Algorithm::ES384) {
        let algorithm = parsed.header.alg;
        return Err(unauthenticated(format!(
            "the token is signed with {algorithm:?}: use RS256, ES256 or ES384"
        )));
    }
    // RFC 7515, section 4.1.11.
    if parsed.header.crit.is_some() {
        return Err(unauthenticated("the token requires JWS extensions (`crit`), and none is supported"));
    }
    Ok((parsed.header.alg, parsed.header.kid, parsed.claims.iss))
}

/// Returns the subject and the remaining lifetime of a token that `key` has signed.
fn verify_with_key(
    token: &[u8],
    algorithm: Algorithm,
    key: &Jwk,
    audience: &str,
) -> Result<(String, Duration), Box<Failure>> {
    // Fails only if it is installed already.
    let _ = RING.install_default();
    let mut validation = Validation::new(algorithm);
    validation.set_required_spec_claims(&["exp", "aud", "sub"]);
    validation.set_audience(&[audience]);
    (validation.validate_nbf, validation.leeway) = (true, LEEWAY_SECONDS);
    let expired = "the token has expired: get a new one, and check the clocks";
    let decoded =
        DecodingKey::from_jwk(key).and_then(|key| jsonwebtoken::decode::<Claims>(token, &key, &validation));
    let Claims { sub, exp } = decoded.map(|token| token.claims).map_err(|error| match error.kind() {
        ErrorKind::ExpiredSignature => unauthenticated(expired),
        ErrorKind::ImmatureSignature => unauthenticated("the token is not valid yet: check the clocks"),
        ErrorKind::InvalidAudience => {
            unauthenticated(format!("the token is for another audience: get one for {audience}"))
        }
        ErrorKind::MissingRequiredClaim(_) | ErrorKind::InvalidClaimFormat(_) | ErrorKind::Json(_) => {
            unauthenticated("the token needs valid claims `sub`, `aud` and `exp`")
        }
        _ => unauthenticated("the token's signature is invalid"),
    })?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Ok((
        sub,
        Duration::try_from_secs_f64(exp)
            .ok()
            .and_then(|exp| exp.checked_sub(now))
            .ok_or_else(|| unauthenticated(expired))?,
    ))
}

/// Signatures are verified with ring, as for TLS: the JWT library's own backends would add a second cryptography library.
static RING: CryptoProvider = CryptoProvider {
    signer_factory: |_, _| Err(ErrorKind::InvalidAlgorithm.into()),
    verifier_factory: |algorithm, key| {
        Ok::<_, Error>(Box::new(RingVerifier { algorithm: *algorithm, key: key.clone() }))
    },
    key_utils: KeyUtils::new_unimplemented(),
};

struct RingVerifier {
    algorithm: Algorithm,
    key: DecodingKey,
}

impl JwtVerifier for RingVerifier {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}

impl signature::Verifier<Vec<u8>> for RingVerifier {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> Result<(), signature::Error> {
        // The key's type must match the algorithm, which the token chooses (RFC 8725, section 3.1).
        let verified = match (self.algorithm, self.key.family(), self.key.kind()) {
            (Algorithm::RS256, AlgorithmFamily::Rsa, DecodingKeyKind::RsaModulusExponent { n, e }) => {
                RsaPublicKeyComponents { n, e }.verify(
                    &ring_signature::RSA_PKCS1_2048_8192_SHA256,
                    message,
                    signature,
                )
            }
            (Algorithm::ES256, AlgorithmFamily::Ec, DecodingKeyKind::SecretOrDer(point)) => {
                UnparsedPublicKey::new(&ring_signature::ECDSA_P256_SHA256_FIXED, point)
                    .verify(message, signature)
            }
            (Algorithm::ES384, AlgorithmFamily::Ec, DecodingKeyKind::SecretOrDer(point)) => {
                UnparsedPublicKey::new(&ring_signature::ECDSA_P384_SHA384_FIXED, point)
                    .verify(message, signature)
            }
            _ => Err(ring::error::Unspecified),
        };
        verified.map_err(|_| signature::Error::new())
    }
}

/// Verifies arbitrary bytes against a key that has signed nothing, for fuzzing.
pub fn fuzz(token: &[u8]) {
    // The base point of P-256.
    let key = serde_json::json!({
        "kty": "EC", "crv": "P-256",
        "x": "axfR8uEsQkf4vOblY6RA8ncDfYEt6zOg9KE5RdiYwpY", "y": "T-NC4v4af5uO5-tKfA-eFivOM1drMV7Oy7ZAaDe_UfU",
    });
    if let (Ok((algorithm, ..)), Ok(key)) = (parse(token), serde_json::from_value(key)) {
        assert!(verify_with_key(token, algorithm, &key, "audience").is_err(), "a forged token was accepted");
    }
}

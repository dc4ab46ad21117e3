//! Who may use the server, and what a browser may do with its responses.

use axum::http::header::{self, HeaderMap, HeaderName, HeaderValue};
use std::io;

/// Only the server's own scripts, styles and images, and no way to turn a string into markup or code (Trusted Types).
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
     connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
     require-trusted-types-for 'script'; trusted-types 'none'";

/// The headers of every response.
const SECURITY_HEADERS: [(&str, &str); 6] = [
    ("content-security-policy", CONTENT_SECURITY_POLICY),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "no-referrer"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    // Entries must not end up in the browser's disk cache.
    ("cache-control", "no-store"),
];

/// The secret that keeps other users of this machine, and other sites in the browser, from reading the log.
///
/// It is a bearer token and not a cookie, because a browser sends the cookies of localhost to every port.
#[derive(Clone)]
pub(crate) struct Token(String);

impl std::fmt::Debug for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Token(..)")
    }
}

impl Token {
    /// Returns 128 random bits.
    pub(crate) fn generate() -> io::Result<Token> {
        let mut bytes = [0; 16];
        getrandom::fill(&mut bytes)?;
        Ok(Token(hex::encode(bytes)))
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether a request has this token. The comparison takes constant time.
    pub(crate) fn is_in(&self, headers: &HeaderMap) -> bool {
        let given =
            headers.get(header::AUTHORIZATION).and_then(|value| value.as_bytes().strip_prefix(b"Bearer "));
        given.is_some_and(|given| {
            let difference = given.iter().zip(self.0.bytes()).fold(0, |sum, (a, b)| sum | (a ^ b));
            given.len() == self.0.len() && std::hint::black_box(difference) == 0
        })
    }
}

/// Whether the header `Host` names this machine, which defeats DNS rebinding. Any port will do, so that `ssh -L` works.
pub(crate) fn has_local_host(headers: &HeaderMap) -> bool {
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.parse::<u16>().is_ok() => name,
        _ => host,
    };
    ["127.0.0.1", "localhost", "[::1]"].contains(&name)
}

pub(crate) fn add_security_headers(headers: &mut HeaderMap) {
    for (name, value) in SECURITY_HEADERS {
        headers.insert(HeaderName::from_static(name), HeaderValue::from_static(value));
    }
}

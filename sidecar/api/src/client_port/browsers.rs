//! Keeps web pages from using a port that needs no token, by cross-site request forgery or by DNS rebinding.

use std::net::IpAddr;
use tonic::codegen::http::request::Parts;
use tonic::codegen::http::{HeaderValue, Uri, header};

/// Top-level domains under which nobody can register a name.
const PRIVATE_DOMAINS: [&str; 4] = ["localhost", "local", "internal", "svc"];

/// Why an HTTP request may come from a foreign page, as the rest of a sentence about its client.
pub(super) fn denial_reason(request: &Parts) -> Option<&'static str> {
    let names = |value: &HeaderValue, is_allowed: fn(&str) -> bool| {
        let uri = Uri::try_from(value.as_bytes().to_ascii_lowercase());
        uri.is_ok_and(|uri| uri.host().is_some_and(is_allowed))
    };
    if request.headers.get(header::ORIGIN).is_some_and(|origin| !names(origin, is_loopback)) {
        return Some("is a web page of another site (header Origin): only pages on localhost need no token");
    }
    // Browsers use HTTP/2, which has no such header, only over TLS, where the certificate defeats rebinding.
    request.headers.get(header::HOST).is_some_and(|host| !names(host, is_private)).then_some(
        "uses a public DNS name (header Host), as a web page could: use localhost or an IP address, or require tokens",
    )
}

fn parse_ip(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok()
}

fn is_loopback(host: &str) -> bool {
    host == "localhost" || parse_ip(host).is_some_and(|ip| ip.is_loopback())
}

/// A name without a dot is one of the local network, such as a service of docker compose.
fn is_private(host: &str) -> bool {
    parse_ip(host).is_some()
        || host.rsplit_once('.').is_none_or(|(_, domain)| PRIVATE_DOMAINS.contains(&domain))
}

//! Parses the query string and the headers of a request. Anything unknown is rejected, never ignored.

use super::parameters::{Parameter, Value};
use super::problem::Problem;
use crate::entry_json;
use axum::body::Body;
use axum::http::HeaderMap;
use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use std::collections::BTreeMap;
use std::time::Duration;
use synod_paxos::{Digest, Time};
use synod_proto::v1::consistency::Kind;
use synod_proto::v1::{Consistency, Linearizable, Reason, Sequential, StaleBounded};

/// Longest timeout that a caller may set, in milliseconds.
const MAX_TIMEOUT_MS: u64 = 600_000;
/// Timeout of a request that sets none.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);

/// A log position in a query parameter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum IndexOrKeyword {
    Index(u64),
    /// The keyword that the parameter accepts instead of an index.
    Keyword,
}

/// The parameters of the query string.
#[derive(Debug)]
pub(super) struct Query(BTreeMap<String, Vec<String>>);

impl Query {
    /// # Errors
    /// If a parameter is not one of `known`, is given too often, or cannot be decoded.
    pub(super) fn parse(text: Option<&str>, known: &[&Parameter]) -> Result<Query, Problem> {
        let mut found = BTreeMap::<String, Vec<String>>::new();
        for pair in text.unwrap_or_default().split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let undecodable = || Problem::invalid(format!("{pair} is not percent-encoded UTF-8"));
            let name = percent_decode(name, true).ok_or_else(undecodable)?;
            let value = percent_decode(value, true).ok_or_else(undecodable)?;
            let Some(parameter) = known.iter().find(|known| known.name == name) else {
                let known: Vec<&str> = known.iter().map(|known| known.name).collect();
                let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
                return Err(Problem::invalid(format!(
                    "the parameter {name} is not known here; known: {known}"
                )));
            };
            let values = found.entry(name.clone()).or_default();
            values.push(value);
            match parameter.value {
                Value::List(_, max) if values.len() > max => {
                    return Err(Problem::invalid(format!(
                        "the parameter {name} is given more than {max} times"
                    )));
                }
                Value::List(..) => {}
                _ if values.len() > 1 => {
                    return Err(Problem::invalid(format!("the parameter {name} is given twice")));
                }
                _ => {}
            }
        }
        Ok(Query(found))
    }

    /// Whether the parameter is present.
    pub(super) fn has(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    /// A numeric parameter, if present.
    pub(super) fn number(&self, name: &str) -> Result<Option<u64>, Problem> {
        self.text(name).map(|value| parse_number(name, value)).transpose()
    }

    /// All values of a numeric parameter that may be repeated.
    pub(super) fn numbers(&self, name: &str) -> Result<Vec<u64>, Problem> {
        self.texts(name).iter().map(|value| parse_number(name, value)).collect()
    }

    /// An index or `keyword`, if present.
    pub(super) fn index_or_keyword(
        &self,
        name: &str,
        keyword: &str,
    ) -> Result<Option<IndexOrKeyword>, Problem> {
        if self.text(name) == Some(keyword) {
            return Ok(Some(IndexOrKeyword::Keyword));
        }
        let index = self.number(name);
        let index =
            index.map_err(|_| Problem::invalid(format!("{name} is neither an index nor {keyword}")))?;
        Ok(index.map(IndexOrKeyword::Index))
    }

    /// A text, if present.
    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.texts(name).first().map(String::as_str)
    }

    /// All values of a parameter that may be repeated.
    pub(super) fn texts(&self, name: &str) -> &[String] {
        self.0.get(name).map_or(&[], Vec::as_slice)
    }

    /// A text that must not be empty, if present.
    pub(super) fn nonempty_text(&self, name: &str) -> Result<Option<&str>, Problem> {
        match self.text(name) {
            Some("") => Err(Problem::invalid(format!("{name} is empty: give a value, or omit it"))),
            text => Ok(text),
        }
    }

    /// A SHA-256 in hexadecimal, if present.
    pub(super) fn digest(&self, name: &str) -> Result<Option<Digest>, Problem> {
        let Some(value) = self.text(name) else { return Ok(None) };
        let digest = value.parse::<Digest>().map(Some);
        digest.map_err(|_| Problem::invalid(format!("{name} is not a SHA-256 in 64 hexadecimal digits")))
    }

    /// A time, if present.
    pub(super) fn time(&self, name: &str) -> Result<Option<Time>, Problem> {
        let Some(value) = self.text(name) else { return Ok(None) };
        let time = entry_json::read_time(value);
        let message =
            || Problem::invalid(format!("{name} is not an RFC 3339 time, such as 2026-12-01T09:30:00Z"));
        time.map(Some).ok_or_else(message)
    }

    /// A number from 1 to `max`.
    pub(super) fn bounded_number(&self, name: &str, default: u64, max: u64) -> Result<u64, Problem> {
        match self.number(name)? {
            None => Ok(default),
            Some(number) if (1..=max).contains(&number) => Ok(number),
            Some(_) => Err(Problem::invalid(format!("{name} must be between 1 and {max}"))),
        }
    }

    /// The timeout of the request.
    pub(super) fn timeout(&self) -> Result<Duration, Problem> {
        let default = u64::try_from(DEFAULT_TIMEOUT.as_millis()).unwrap_or(MAX_TIMEOUT_MS);
        Ok(Duration::from_millis(self.bounded_number("timeout_ms", default, MAX_TIMEOUT_MS)?))
    }

    /// A boolean parameter; absent means no.
    pub(super) fn flag(&self, name: &str) -> Result<bool, Problem> {
        match self.text(name) {
            None | Some("false") => Ok(false),
            Some("true") => Ok(true),
            Some(_) => Err(Problem::invalid(format!("{name} is true or false"))),
        }
    }

    /// The requested freshness of the response.
    pub(super) fn consistency(&self) -> Result<Consistency, Problem> {
        let (at_least, bound) = (self.number("at_least")?, self.number("max_staleness_ms")?);
        let kind = match self.text("consistency") {
            None | Some("linearizable") => Kind::Linearizable(Linearizable {}),
            Some("sequential") => Kind::Sequential(Sequential { at_least: at_least.unwrap_or_default() }),
            Some("stale-bounded") => {
                let max = bound.map(|bound| {
                    let bound = u32::try_from(bound)
                        .map_err(|_| Problem::invalid("max_staleness_ms must be at most 4294967295"))?;
                    Ok::<_, Problem>(synod_proto::duration(Duration::from_millis(bound.into())))
                });
                Kind::StaleBounded(StaleBounded { max: max.transpose()?, at_least: 0 })
            }
            Some(_) => {
                let message = "unknown consistency: use linearizable, sequential or stale-bounded";
                return Err(Problem::new(Reason::Invalid, message));
            }
        };
        if at_least.is_some() && !matches!(kind, Kind::Sequential(_)) {
            return Err(Problem::invalid("at_least requires consistency=sequential"));
        }
        if bound.is_some() != matches!(kind, Kind::StaleBounded(_)) {
            let message = "max_staleness_ms and consistency=stale-bounded require each other";
            return Err(Problem::invalid(message));
        }
        Ok(Consistency { kind: Some(kind) })
    }
}

fn parse_number(name: &str, value: &str) -> Result<u64, Problem> {
    // The standard parser accepts a plus sign.
    let is_number = !value.is_empty() && value.bytes().all(|byte| byte.is_ascii_digit());
    let number = value.parse().ok().filter(|_| is_number);
    number.ok_or_else(|| Problem::invalid(format!("{name} is not a number from 0 to 2^64 - 1")))
}

/// Decodes percent-encoding.
pub(super) fn percent_decode(text: &str, plus_is_space: bool) -> Option<String> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.bytes();
    while let Some(byte) = rest.next() {
        bytes.push(match byte {
            b'%' => {
                let digit = |byte: Option<u8>| char::from(byte?).to_digit(16);
                let (high, low) = (digit(rest.next())?, digit(rest.next())?);
                u8::try_from(high * 16 + low).ok()?
            }
            b'+' if plus_is_space => b' ',
            byte => byte,
        });
    }
    String::from_utf8(bytes).ok()
}

/// Reads the whole body, which is counted and bounded while it arrives.
pub(super) async fn read_body(body: Body) -> Result<Bytes, Problem> {
    let mut parts = body.into_data_stream();
    let mut buffer = BytesMut::new();
    while let Some(part) = parts.next().await {
        buffer.extend_from_slice(&part.map_err(|error| Problem::from_body_error(&error))?);
    }
    Ok(buffer.freeze())
}

/// Reads and discards an unexpected body, so that its sender gets to read the response. Returns whether it had any bytes.
pub(super) async fn discard_body(body: Body) -> bool {
    let (mut parts, mut has_bytes) = (body.into_data_stream(), false);
    while let Some(Ok(part)) = parts.next().await {
        has_bytes |= !part.is_empty();
    }
    has_bytes
}

/// The idempotency key, which identifies retries of a request.
pub(super) fn idempotency_key(headers: &HeaderMap) -> Result<Option<Bytes>, Problem> {
    let mut keys = headers.get_all("idempotency-key").iter();
    let Some(key) = keys.next() else { return Ok(None) };
    if keys.next().is_some() {
        return Err(Problem::invalid("the header Idempotency-Key is given twice"));
    }
    let key = key.as_bytes();
    // The quotes of a structured field (RFC 8941) are not part of the key.
    let key = key.strip_prefix(b"\"").and_then(|key| key.strip_suffix(b"\"")).unwrap_or(key);
    if !(1..=64).contains(&key.len()) {
        return Err(Problem::invalid("the header Idempotency-Key has 1 to 64 bytes"));
    }
    Ok(Some(Bytes::copy_from_slice(key)))
}

/// Whether the body is JSON: `application/json`, with or without parameters.
pub(super) fn is_json(headers: &HeaderMap) -> bool {
    let kind = headers.get("content-type").and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    kind.split(';').next().unwrap_or_default().trim().eq_ignore_ascii_case("application/json")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::super::parameters::param;
    use super::*;

    const N: &Parameter = &param("n", Value::Number(0, u64::MAX), "");

    #[test]
    fn percent_encoding_is_decoded() {
        assert_eq!(percent_decode("a%2Fb+c", true).as_deref(), Some("a/b c"));
        assert_eq!(percent_decode("a+b", false).as_deref(), Some("a+b"));
        for bad in ["%", "%2", "%zz", "%+1", "%ff"] {
            assert_eq!(percent_decode(bad, true), None, "{bad}");
        }
    }

    #[test]
    fn list_is_repeated_up_to_its_bound() {
        let parse = |text| Query::parse(Some(text), &[&param("n", Value::List(&Value::AnyText, 2), "")]);
        assert_eq!(parse("n=2&n=1").unwrap().numbers("n").unwrap(), [2, 1]);
        assert!(parse("n=1&n=2&n=3").is_err());
    }

    #[test]
    fn numbers_are_digits() {
        let number = |text| Query::parse(Some(text), &[N]).unwrap().number("n");
        assert_eq!(number("n=18446744073709551615").unwrap(), Some(u64::MAX));
        for bad in ["n=", "n", "n=+1", "n=-1", "n=1.0", "n=18446744073709551616", "n=0x1"] {
            assert!(number(bad).is_err(), "{bad}");
        }
        for bad in ["m=1", "n=1&n=2", "n=%ff"] {
            assert!(Query::parse(Some(bad), &[N]).is_err(), "{bad}");
        }
    }
}

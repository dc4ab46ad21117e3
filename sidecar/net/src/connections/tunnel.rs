//! Both ends of an HTTP `CONNECT` handshake (RFC 9110, section 9.3.6), by which the proxy authenticates a connection once.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost::Message;
use std::io;
use synod_proto::v1::{Failure, Reason};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tonic::codegen::http::{HeaderMap, HeaderName, HeaderValue};

/// Request header: the client has other members to try, so this one should decline unless it is a good choice.
pub const MAY_DECLINE_HEADER: &str = "synod-may-decline";
/// Request header: the client's zone. A member in another one declines.
pub const ZONE_HEADER: &str = "synod-zone";
/// Response header: why the tunnel was not opened, as a `Failure` in base64.
const FAILURE_HEADER: &str = "synod-failure";
/// Largest request or response head, in bytes.
const MAX_HEAD_BYTES: usize = 16 << 10;
/// Largest number of headers.
const MAX_HEADERS: usize = 16;

/// Which members should accept a tunnel.
#[derive(Clone, Copy)]
pub enum Preference<'a> {
    /// A good choice in this zone, whose name must be printable ASCII.
    Zone(&'a str),
    /// A good choice in any zone.
    Suitable,
    /// Every active member.
    Any,
}

fn invalid(why: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.to_string())
}

/// Reads the rest of a head that begins with `head`. It reads bytewise, because the bytes after it are the tunnel's; TLS
/// buffers them, so this makes no system calls.
async fn read_head(stream: &mut (impl AsyncRead + Unpin), mut head: Vec<u8>) -> io::Result<Vec<u8>> {
    while !head.ends_with(b"\r\n\r\n") {
        if head.len() >= MAX_HEAD_BYTES {
            return Err(invalid("the head of CONNECT is too large"));
        }
        head.push(stream.read_u8().await?);
    }
    Ok(head)
}

/// The headers of a complete `CONNECT` request.
pub fn parse_request(head: &[u8]) -> io::Result<HeaderMap> {
    let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
    let mut request = httparse::Request::new(&mut headers);
    if request.parse(head).map_err(invalid)?.is_partial() || request.method != Some("CONNECT") {
        return Err(invalid("not a CONNECT request"));
    }
    let header = |header: &httparse::Header<'_>| {
        Ok((
            HeaderName::try_from(header.name).map_err(invalid)?,
            HeaderValue::try_from(header.value).map_err(invalid)?,
        ))
    };
    request.headers.iter().map(header).collect()
}

/// Reads a `CONNECT` request whose first byte was already consumed.
pub(super) async fn read_request(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<HeaderMap> {
    parse_request(&read_head(stream, b"C".into()).await?)
}

/// Accepts or declines a tunnel.
pub(super) async fn respond(
    stream: &mut (impl AsyncWrite + Unpin),
    failure: Option<&Failure>,
) -> io::Result<()> {
    let head = failure.map_or_else(
        || "HTTP/1.1 200 OK\r\n\r\n".to_owned(),
        |failure| {
            let status = match failure.reason() {
                Reason::Unauthenticated => "401 Unauthorized",
                Reason::PermissionDenied => "403 Forbidden",
                _ => "503 Service Unavailable",
            };
            let failure = STANDARD.encode(failure.encode_to_vec());
            format!(
                "HTTP/1.1 {status}\r\n{FAILURE_HEADER}: {failure}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n"
            )
        },
    );
    stream.write_all(head.as_bytes()).await?;
    stream.flush().await
}

/// Requests a tunnel. Returns why the member declined it, if it did. `token` must be printable ASCII.
pub async fn request(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    authority: &str,
    token: Option<&str>,
    preference: Preference<'_>,
) -> io::Result<Option<Failure>> {
    let token = token.map(|token| format!("authorization: Bearer {token}\r\n")).unwrap_or_default();
    let preference = match preference {
        Preference::Zone(zone) => format!("{MAY_DECLINE_HEADER}: 1\r\n{ZONE_HEADER}: {zone}\r\n"),
        Preference::Suitable => format!("{MAY_DECLINE_HEADER}: 1\r\n"),
        Preference::Any => String::new(),
    };
    let head = format!("CONNECT {authority} HTTP/1.1\r\nhost: {authority}\r\n{token}{preference}\r\n");
    stream.write_all(head.as_bytes()).await?;
    stream.flush().await?;
    let head = read_head(stream, Vec::new()).await?;
    let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
    let mut response = httparse::Response::new(&mut headers);
    response.parse(&head).map_err(invalid)?;
    if response.code == Some(200) {
        return Ok(None);
    }
    let header = response.headers.iter().find(|header| header.name.eq_ignore_ascii_case(FAILURE_HEADER));
    let header = header.ok_or_else(|| invalid("the server is not a Synod member: it rejected CONNECT"))?;
    Failure::decode(STANDARD.decode(header.value).map_err(invalid)?.as_slice()).map(Some).map_err(invalid)
}

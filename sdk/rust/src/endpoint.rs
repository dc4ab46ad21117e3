//! Direct connections to the client port of a log (docs: reference/remote-access.md, "Direct clients").

use crate::error::ConnectError;
use crate::events::Io;
use futures::stream::{FuturesUnordered, StreamExt};
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio::net::{TcpStream, lookup_host};
use tokio::sync::watch;
use tonic::codegen::http::{HeaderValue, Uri};

/// Delay before the next address is tried while the previous ones have not responded (RFC 8305, section 5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// How long a token is used before its file is read again.
const TOKEN_CACHE_TIME: Duration = Duration::from_secs(1);

/// The client port of a log, and the credentials for it.
///
/// ```no_run
/// # fn example() -> Result<(), synod_client::ConnectError> {
/// use synod_client::{Client, Endpoint};
///
/// let endpoint = Endpoint::new("https://shop.example.com:7402").token_file("token").ca_file("ca.crt");
/// let log = Client::connect_to(endpoint)?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Endpoint {
    url: String,
    token_file: Option<PathBuf>,
    ca_file: Option<PathBuf>,
}

impl Endpoint {
    /// `https://HOST:PORT`, which needs the feature `tls`, or `http://HOST:PORT` for `synod dev`. The name may resolve to
    /// several members.
    pub fn new(url: impl Into<String>) -> Endpoint {
        Endpoint { url: url.into(), token_file: None, ca_file: None }
    }

    /// Sets the file with the bearer token. It is read again as the token rotates.
    #[must_use]
    pub fn token_file(self, path: impl Into<PathBuf>) -> Endpoint {
        Endpoint { token_file: Some(path.into()), ..self }
    }

    /// Sets the file with the log's CAs as PEM, which `https` requires. It is read for each connection.
    #[must_use]
    pub fn ca_file(self, path: impl Into<PathBuf>) -> Endpoint {
        Endpoint { ca_file: Some(path.into()), ..self }
    }

    /// Validates the endpoint and its files.
    pub(crate) fn open(self) -> Result<(Dialer, Option<TokenFile>), ConnectError> {
        let invalid = |message: &str| ConnectError::Endpoint(message.to_owned());
        // The text is not quoted: a URL may contain a password.
        let (is_tls, host, port) = parse(&self.url).ok_or_else(|| {
            invalid("the endpoint must be https://HOST:PORT, or http://HOST:PORT for `synod dev`")
        })?;
        let is_loopback = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        if self.token_file.is_some() && !is_tls && !is_loopback {
            return Err(invalid("a token is sent without TLS only to loopback: use https://"));
        }
        let no_ca =
            || invalid("an https endpoint needs the log's CA: set SYNOD_CA_FILE or the CA file option");
        let ca_file = is_tls.then(|| self.ca_file.ok_or_else(no_ca)).transpose()?;
        if let Some(path) = &ca_file {
            tls::connector(path).map_err(|error| invalid(&error.to_string()))?;
        }
        Ok((Dialer { host, port, ca_file }, self.token_file.map(TokenFile::open).transpose()?))
    }
}

/// Returns whether the URL asks for TLS, its host and its port.
fn parse(url: &str) -> Option<(bool, String, u16)> {
    let uri = url.parse::<Uri>().ok().filter(|uri| uri.path() == "/" && !url.contains(['@', ',', '?']))?;
    let scheme = uri.scheme_str().filter(|scheme| ["http", "https"].contains(scheme))?;
    let host = uri.host().filter(|host| !host.is_empty())?.trim_matches(['[', ']']);
    Some((scheme == "https", host.to_owned(), uri.port_u16().filter(|port| *port > 0)?))
}

/// Opens connections to an endpoint.
#[derive(Clone, Debug)]
pub(crate) struct Dialer {
    host: String,
    port: u16,
    /// `None` for plaintext.
    ca_file: Option<PathBuf>,
}

impl Dialer {
    /// Connects to one of the host's addresses. Their random order spreads the clients over the members.
    pub(crate) async fn dial(&self) -> io::Result<Box<dyn Io>> {
        let resolved = lookup_host((self.host.as_str(), self.port)).await;
        let resolved = resolved.map_err(|error| io::Error::other(format!("{}: {error}", self.host)))?;
        let (mut addresses, order) = (Vec::from_iter(resolved), RandomState::new());
        addresses.sort_by_key(|address| order.hash_one(address));
        self.dial_any(addresses).await
    }

    /// Returns the first connection that completes its handshake.
    async fn dial_any(&self, addresses: Vec<SocketAddr>) -> io::Result<Box<dyn Io>> {
        let (mut addresses, mut attempts) = (addresses.into_iter(), FuturesUnordered::new());
        let mut failure = io::Error::other(format!("{} has no address", self.host));
        loop {
            attempts.extend(addresses.next().map(|address| async move {
                let dialed = self.dial_one(address).await;
                dialed.map_err(|error| io::Error::new(error.kind(), format!("{address}: {error}")))
            }));
            match tokio::time::timeout(ATTEMPT_DELAY, attempts.next()).await {
                Ok(Some(Ok(connection))) => return Ok(connection),
                Ok(Some(Err(error))) => failure = error,
                Ok(None) => return Err(failure),
                Err(_) => {}
            }
        }
    }

    async fn dial_one(&self, address: SocketAddr) -> io::Result<Box<dyn Io>> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        match &self.ca_file {
            Some(ca_file) => tls::handshake(ca_file, &self.host, stream).await,
            None => Ok(Box::new(stream)),
        }
    }
}

#[cfg(feature = "tls")]
mod tls {
    use super::{Io, Path, TcpStream, io};
    use std::sync::Arc;
    use tokio_rustls::TlsConnector;
    use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, pem::PemObject};
    use tokio_rustls::rustls::{ClientConfig, RootCertStore, crypto::ring};

    pub(super) fn connector(ca_file: &Path) -> io::Result<TlsConnector> {
        let invalid = |why| io::Error::other(format!("cannot use the CA file {}: {why}", ca_file.display()));
        let pem = super::read_text(ca_file).map_err(|error| invalid(error.to_string()))?;
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(CertificateDer::pem_slice_iter(pem.as_bytes()).flatten());
        if roots.is_empty() {
            return Err(invalid("it contains no PEM certificate".to_owned()));
        }
        #[allow(deprecated, reason = "rustls deprecates ring only for its lack of post-quantum key exchange")]
        let mut config = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .with_root_certificates(roots)
            .with_no_client_auth();
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Arc::new(config).into())
    }

    pub(super) async fn handshake(ca_file: &Path, host: &str, stream: TcpStream) -> io::Result<Box<dyn Io>> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        Ok(Box::new(connector(ca_file)?.connect(name, stream).await?))
    }
}

#[cfg(not(feature = "tls"))]
mod tls {
    use super::{Io, Path, TcpStream, io};

    pub(super) fn connector(_: &Path) -> io::Result<std::convert::Infallible> {
        Err(io::Error::other("an https endpoint needs the feature `tls` of the crate synod-client"))
    }

    pub(super) async fn handshake(ca_file: &Path, _: &str, _: TcpStream) -> io::Result<Box<dyn Io>> {
        match connector(ca_file)? {}
    }
}

/// A bearer token that rotates in its file.
#[derive(Debug)]
pub(crate) struct TokenFile {
    path: PathBuf,
    /// The `Authorization` header, which is marked as sensitive, and when it was read.
    cached: watch::Sender<(HeaderValue, Instant)>,
}

impl TokenFile {
    fn open(path: PathBuf) -> Result<TokenFile, ConnectError> {
        let header = read_token(&path).map_err(|error| {
            ConnectError::Endpoint(format!("cannot use the token file {}: {error}", path.display()))
        })?;
        Ok(TokenFile { path, cached: watch::Sender::new((header, Instant::now())) })
    }

    /// Returns the `Authorization` header.
    pub(crate) fn header(&self) -> HeaderValue {
        let (header, read_at) = self.cached.borrow().clone();
        if read_at.elapsed() < TOKEN_CACHE_TIME { header } else { self.reload() }
    }

    /// Reads the file now. If that fails, as it may during a rotation, the previous token stays in use.
    pub(crate) fn reload(&self) -> HeaderValue {
        let header = read_token(&self.path).unwrap_or_else(|_| self.cached.borrow().0.clone());
        self.cached.send_replace((header.clone(), Instant::now()));
        header
    }
}

/// Reads a file without the byte order marks that editors on Windows write.
fn read_text(path: &Path) -> io::Result<String> {
    let content = std::fs::read(path)?;
    if content.contains(&0) {
        return Err(io::Error::other("it is binary or UTF-16: save it as text in UTF-8"));
    }
    Ok(String::from_utf8_lossy(&content).replace('\u{feff}', ""))
}

fn read_token(path: &Path) -> io::Result<HeaderValue> {
    let content = read_text(path)?;
    let token = content.as_bytes().trim_ascii();
    if token.is_empty() || !token.iter().all(u8::is_ascii_graphic) {
        return Err(io::Error::other("it must contain one token and nothing else"));
    }
    let mut header = HeaderValue::from_bytes(&[b"Bearer ", token].concat()).map_err(io::Error::other)?;
    header.set_sensitive(true);
    Ok(header)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn files_may_come_from_windows() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "\u{feff}secret\r\n\r\n").unwrap();
        assert_eq!(read_token(file.path()).unwrap(), "Bearer secret");
        std::fs::write(&file, b"\xff\xfes\0").unwrap();
        assert!(read_token(file.path()).unwrap_err().to_string().contains("UTF-16"));
    }

    #[test]
    fn misconfiguration_is_explained() {
        let manifest = concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml");
        for (endpoint, expected) in [
            (Endpoint::new("shop:7402"), "https://HOST:PORT"),
            (Endpoint::new("https://shop"), "https://HOST:PORT"),
            (Endpoint::new("https://me:secret@shop:7402"), "https://HOST:PORT"),
            (Endpoint::new("https://shop:7402"), "SYNOD_CA_FILE"),
            (Endpoint::new("http://shop:7402").token_file(manifest), "only to loopback"),
            (Endpoint::new("http://[::1]:7402").token_file("/missing"), "token file /missing"),
            (Endpoint::new("http://localhost:7402").token_file(manifest), "one token"),
        ] {
            let message = endpoint.open().unwrap_err().to_string();
            assert!(message.contains(expected) && !message.contains("secret"), "{message}");
        }
    }

    #[tokio::test]
    async fn dead_addresses_are_skipped() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (live, dead) = (listener.local_addr().unwrap(), "127.0.0.1:1".parse().unwrap());
        let dialer = Dialer { host: "shop".to_owned(), port: 0, ca_file: None };
        assert!(dialer.dial_any(vec![dead, dead, live]).await.is_ok());
        let error = dialer.dial_any(vec![dead]).await.err().unwrap();
        assert!(error.to_string().starts_with("127.0.0.1:1: "), "{error}");
    }
}

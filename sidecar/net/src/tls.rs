//! Mutual TLS between members and for the admin port.
//!
//! A directory holds `ca.crt` (a bundle), `NAME.crt` and `NAME.key`; or `tls.crt` and `tls.key` for all members, as in a
//! Secret of the type `kubernetes.io/tls`. A certificate names its holder by a URI:
//! `spiffe://TRUST/ns/NAMESPACE/cluster/UID/member/POD`, or `.../operator` for the operator's. Certificates
//! separate clusters; members are told apart by member id (docs: design/operator-rules.md, "TLS"). Only the chain
//! and the URI count, so a certificate need not contain the address at which its member is dialled.
//!
//! The files are reread while the member runs ([`Tls::watch_files`]), and each handshake uses what was
//! loaded last. If the files are unusable, the previous certificate, key and CAs stay in use.

use parking_lot::RwLock;
use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, ServerConfig, SignatureScheme,
};
use sha2::{Digest, Sha256};
use std::future::Future;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};

/// Server name sent to a peer in the TLS handshake; no decision depends on it.
const SERVER_NAME: &str = "synod.peer";
/// ALPN protocol that both sides of a connection name: HTTP/2.
const ALPN_PROTOCOL: &[u8] = b"h2";
/// Interval between checks of the files.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// Reasons why TLS cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file is missing or unreadable.
    #[error("cannot read {}: {source}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The system's error.
        source: std::io::Error,
    },
    /// The content of a file is invalid.
    #[error("{} holds no usable certificate or key: {why}", path.display())]
    Content {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        why: String,
    },
    /// The member's own certificate names no member.
    #[error(
        "{} names no member: it needs a URI like spiffe://TRUST/ns/NAMESPACE/cluster/UID/member/POD",
        path.display()
    )]
    NoUri {
        /// The certificate's file.
        path: PathBuf,
    },
    /// A renewed certificate names a member of another cluster.
    #[error("{} is for another cluster than the one that starts with {own}: restart the member to change its cluster", path.display())]
    OtherCluster {
        /// The certificate's file.
        path: PathBuf,
        /// What the certificate named at the start.
        own: String,
    },
}

/// The role that the certificate of the other end of a connection proves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertificateRole {
    /// A member of this cluster.
    Member,
    /// This cluster's operator.
    Operator,
    /// Anyone else.
    Unknown,
}

/// A member's certificate, key and CAs, as last loaded from usable files.
#[derive(Clone, Debug)]
pub struct Tls(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    paths: Paths,
    /// This member's URI up to its cluster's UID, including the slash after it.
    prefix: Arc<str>,
    current: RwLock<Arc<TlsConfigs>>,
    loads: AtomicU64,
    is_stale: AtomicBool,
}

#[derive(Clone, Debug)]
struct Paths {
    ca: PathBuf,
    certificate: PathBuf,
    key: PathBuf,
}

/// The content of the three files.
struct Files {
    ca: Vec<u8>,
    certificate: Vec<u8>,
    key: Vec<u8>,
}

/// The TLS configuration built from the files.
#[derive(Debug)]
struct TlsConfigs {
    /// Digest of the files' content, to detect a change.
    digest: [u8; 32],
    prefix: Arc<str>,
    server: Arc<ServerConfig>,
    /// For the client port, whose clients have tokens instead of certificates.
    client_port: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
    /// When the member's certificate expires, in seconds since 1970.
    expires: i64,
    /// When the last of the CAs expires, in seconds since 1970.
    ca_expires: i64,
}

/// What the metrics report about the certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// Seconds until the member's certificate expires; negative afterwards.
    pub expires: i64,
    /// Seconds until the last CA of the bundle expires; negative afterwards.
    pub ca_expires: i64,
    /// How often changed files were loaded since the start.
    pub loads: u64,
    /// Whether the files currently hold something unusable.
    pub is_stale: bool,
}

fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    let pem = synod_input::text::read_pem_file(path).map(String::into_bytes);
    pem.map_err(|source| match source.kind() {
        // A starting member waits for a file that it cannot open, but another encoding does not go away.
        io::ErrorKind::InvalidData => content_error(path, source),
        _ => TlsError::File { path: path.to_owned(), source },
    })
}

fn content_error(path: &Path, why: impl ToString) -> TlsError {
    TlsError::Content { path: path.to_owned(), why: why.to_string() }
}

/// Parses a PEM bundle of CAs.
pub fn parse_roots(pem: &[u8]) -> io::Result<RootCertStore> {
    let mut roots = RootCertStore::empty();
    for root in CertificateDer::pem_slice_iter(pem) {
        roots.add(root.map_err(io::Error::other)?).map_err(io::Error::other)?;
    }
    if roots.is_empty() { Err(io::Error::other("no certificate in it")) } else { Ok(roots) }
}

/// The cryptography of all connections.
#[allow(deprecated, reason = "rustls deprecates ring only for its lack of post-quantum key exchange")]
pub fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// The configuration of a client without a certificate, which verifies the server's name.
pub fn client_config(roots: RootCertStore) -> io::Result<ClientConfig> {
    let builder = ClientConfig::builder_with_provider(provider());
    let builder = builder.with_safe_default_protocol_versions().map_err(io::Error::other)?;
    Ok(builder.with_root_certificates(roots).with_no_client_auth())
}

/// The expiry time of a certificate, in seconds since 1970.
fn expiry_time(certificate: &CertificateDer<'_>) -> Result<i64, String> {
    let (_, parsed) = X509Certificate::from_der(certificate).map_err(|e| e.to_string())?;
    Ok(parsed.validity().not_after.timestamp())
}

impl Paths {
    fn read(&self) -> Result<Files, TlsError> {
        Ok(Files { ca: read(&self.ca)?, certificate: read(&self.certificate)?, key: read(&self.key)? })
    }

    /// The CAs, and the expiry time of the one that expires last.
    fn roots(&self, files: &Files) -> Result<(RootCertStore, i64), TlsError> {
        let mut roots = RootCertStore::empty();
        let mut last = i64::MIN;
        for root in CertificateDer::pem_slice_iter(&files.ca) {
            let root = root.map_err(|e| content_error(&self.ca, e))?;
            last = last.max(expiry_time(&root).map_err(|why| content_error(&self.ca, why))?);
            roots.add(root).map_err(|e| content_error(&self.ca, e))?;
        }
        if roots.is_empty() {
            return Err(content_error(&self.ca, "no certificate in it"));
        }
        Ok((roots, last))
    }

    fn load(&self, files: &Files) -> Result<TlsConfigs, TlsError> {
        let path = &self.certificate;
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&files.certificate).collect();
        let chain = chain.map_err(|e| content_error(path, e))?;
        let own = chain.first().ok_or_else(|| content_error(path, "no certificate in it"))?;
        let prefix = member_uri_prefix(own).map_err(|why| content_error(path, why))?;
        let prefix = prefix.ok_or_else(|| TlsError::NoUri { path: path.clone() })?;
        let expires = expiry_time(own).map_err(|why| content_error(path, why))?;
        let key = PrivateKeyDer::from_pem_slice(&files.key).map_err(|e| content_error(&self.key, e))?;
        let (roots, ca_expires) = self.roots(files)?;
        let roots = Arc::new(roots);
        let provider = provider();
        // If the files are replaced one after the other, the CAs may come first: a certificate that
        // they did not sign is rejected here.
        verify_chain(&chain, &roots, expires, &provider).map_err(|e| content_error(path, e))?;
        let clients = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone())
            .build()
            .map_err(|e| content_error(&self.ca, e))?;
        // A certificate and key that do not match are rejected here: only one of the two may have been
        // replaced so far.
        let mut server = ServerConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .and_then(|builder| {
                builder.with_client_cert_verifier(clients).with_single_cert(chain.clone(), key.clone_key())
            })
            .map_err(|e| content_error(path, e))?;
        server.alpn_protocols = vec![ALPN_PROTOCOL.to_vec()];
        // No session resumption: the current CAs verify each connection, never an earlier handshake.
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        let mut client_port = ServerConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .map_err(|e| content_error(path, e))?
            .with_no_client_auth()
            .with_cert_resolver(server.cert_resolver.clone());
        client_port.alpn_protocols = vec![ALPN_PROTOCOL.to_vec(), b"http/1.1".to_vec()];
        let verifier = Arc::new(Verifier { roots, provider: provider.clone(), prefix: prefix.clone() });
        let mut client = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .and_then(|builder| {
                let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
                builder.with_client_auth_cert(chain, key)
            })
            .map_err(|e| content_error(path, e))?;
        client.alpn_protocols = vec![ALPN_PROTOCOL.to_vec()];
        client.resumption = Resumption::disabled();
        let (server, client_port, client) = (Arc::new(server), Arc::new(client_port), Arc::new(client));
        Ok(TlsConfigs { digest: files.digest(), prefix, server, client_port, client, expires, ca_expires })
    }
}

/// Checks that a chain leads to the CAs. It may have expired.
fn verify_chain(
    chain: &[CertificateDer<'_>],
    roots: &RootCertStore,
    expires: i64,
    provider: &CryptoProvider,
) -> Result<(), rustls::Error> {
    let Some((own, intermediates)) = chain.split_first() else { return Ok(()) };
    let (own, algorithms) =
        (ParsedCertificate::try_from(own)?, provider.signature_verification_algorithms.all);
    let verify_at = |time| {
        rustls::client::verify_server_cert_signed_by_trust_anchor(
            &own,
            roots,
            intermediates,
            time,
            algorithms,
        )
    };
    // A certificate may outlive the intermediate CA that has issued it.
    let last_moment = UnixTime::since_unix_epoch(Duration::from_secs(u64::try_from(expires).unwrap_or(0)));
    verify_at(UnixTime::now()).or_else(|_| verify_at(last_moment))
}

impl Files {
    fn digest(&self) -> [u8; 32] {
        let mut hasher = Sha256::new();
        for file in [&self.ca, &self.certificate, &self.key] {
            hasher.update((file.len() as u64).to_be_bytes());
            hasher.update(file);
        }
        hasher.finalize().into()
    }
}

impl Tls {
    /// Reads `ca.crt`, `NAME.crt` and `NAME.key` in `dir`. Without `NAME.crt`, it reads `tls.crt` and `tls.key`.
    ///
    /// # Errors
    /// See [`TlsError`].
    pub fn load(dir: &Path, name: &str) -> Result<Tls, TlsError> {
        let is_shared = !dir.join(format!("{name}.crt")).exists() && dir.join("tls.crt").exists();
        let name = if is_shared { "tls" } else { name };
        let paths = Paths {
            ca: dir.join("ca.crt"),
            certificate: dir.join(format!("{name}.crt")),
            key: dir.join(format!("{name}.key")),
        };
        let loaded = Arc::new(paths.load(&paths.read()?)?);
        Ok(Tls(Arc::new(Inner {
            paths,
            prefix: loaded.prefix.clone(),
            current: RwLock::new(loaded),
            loads: AtomicU64::new(0),
            is_stale: AtomicBool::new(false),
        })))
    }

    fn current(&self) -> Arc<TlsConfigs> {
        self.0.current.read().clone()
    }

    /// Loads the files if they differ from what is in use. Returns whether they did.
    ///
    /// # Errors
    /// If the files are unusable; the previous configuration stays in use.
    pub fn reload(&self) -> Result<bool, TlsError> {
        let inner = &self.0;
        let files = inner.paths.read()?;
        if files.digest() == self.current().digest {
            return Ok(false);
        }
        let loaded = inner.paths.load(&files)?;
        if loaded.prefix != inner.prefix {
            let path = inner.paths.certificate.clone();
            return Err(TlsError::OtherCluster { path, own: inner.prefix.to_string() });
        }
        *inner.current.write() = Arc::new(loaded);
        inner.loads.fetch_add(1, Ordering::Relaxed);
        Ok(true)
    }

    /// Checks the files at intervals until `end` resolves. It compares their content, because Kubernetes
    /// replaces the files of a Secret by switching a symbolic link.
    pub async fn watch_files(self, end: impl Future<Output = ()>) {
        let mut end = std::pin::pin!(end);
        let mut failed = String::new();
        loop {
            tokio::select! {
                () = &mut end => return,
                () = tokio::time::sleep(RELOAD_INTERVAL) => {}
            }
            let tls = self.clone();
            let Ok(result) = tokio::task::spawn_blocking(move || tls.reload()).await else { return };
            failed = self.record_reload(result, failed);
        }
    }

    /// Logs the result of a check, and returns its failure. A failure is logged and counted only when the
    /// next check meets it again: before that the files may be in the middle of a replacement.
    fn record_reload(&self, result: Result<bool, TlsError>, failed: String) -> String {
        let was_stale = self.0.is_stale.load(Ordering::Relaxed);
        let (why, is_stale) = match result {
            Ok(reloaded) => {
                if reloaded {
                    let Validity { expires, ca_expires, .. } = self.validity();
                    tracing::info!(
                        expires,
                        ca_expires,
                        "reloaded the certificate, the key and the CA bundle"
                    );
                }
                (String::new(), false)
            }
            Err(error) => {
                let why = error.to_string();
                let is_stale = why == failed;
                if is_stale && !was_stale {
                    let expires = self.validity().expires;
                    tracing::error!(%error, expires, "the certificates cannot be reloaded; the old ones stay in use");
                }
                (why, is_stale)
            }
        };
        self.0.is_stale.store(is_stale, Ordering::Relaxed);
        why
    }

    /// Validity of the certificates in use.
    pub fn validity(&self) -> Validity {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let now = i64::try_from(since.as_secs()).unwrap_or(i64::MAX);
        let loaded = self.current();
        Validity {
            expires: loaded.expires - now,
            ca_expires: loaded.ca_expires - now,
            loads: self.0.loads.load(Ordering::Relaxed),
            is_stale: self.0.is_stale.load(Ordering::Relaxed),
        }
    }

    /// Performs the TLS handshake of an accepted connection. The client needs a certificate
    /// signed by the current CAs.
    ///
    /// # Errors
    /// If the handshake fails.
    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
    ) -> io::Result<server::TlsStream<S>> {
        TlsAcceptor::from(self.current().server.clone()).accept(stream).await
    }

    /// Performs the TLS handshake of a connection to the client port, which needs no certificate.
    pub(crate) async fn accept_client<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
    ) -> io::Result<server::TlsStream<S>> {
        TlsAcceptor::from(self.current().client_port.clone()).accept(stream).await
    }

    /// Performs the TLS handshake of a connection to a peer.
    ///
    /// # Errors
    /// If the handshake fails, or the peer's certificate is not that of a member of this cluster.
    pub async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
    ) -> io::Result<client::TlsStream<S>> {
        let name = ServerName::try_from(SERVER_NAME).map_err(io::Error::other)?;
        TlsConnector::from(self.current().client.clone()).connect(name, stream).await
    }

    /// The role in a client's certificate, whose chain was verified in the handshake.
    pub fn certificate_role(&self, certificates: Option<&[CertificateDer<'_>]>) -> CertificateRole {
        certificates
            .and_then(<[_]>::first)
            .map_or(CertificateRole::Unknown, |leaf| certificate_role(&self.0.prefix, leaf))
    }
}

/// The member URI in a certificate, up to its cluster's UID and including the slash after it.
fn member_uri_prefix(own: &CertificateDer<'_>) -> Result<Option<Arc<str>>, String> {
    let prefix = san_uris(own)?.iter().find_map(|uri| {
        let end = uri.find("/member/")?;
        let is_ours = uri.starts_with("spiffe://") && uri[..end].contains("/cluster/");
        is_ours.then(|| format!("{}/", &uri[..end]).into())
    });
    Ok(prefix)
}

fn certificate_role(prefix: &str, certificate: &CertificateDer<'_>) -> CertificateRole {
    let Ok(uris) = san_uris(certificate) else { return CertificateRole::Unknown };
    let roles: Vec<&str> = uris.iter().filter_map(|uri| uri.strip_prefix(prefix)).collect();
    match roles.as_slice() {
        ["operator"] => CertificateRole::Operator,
        [role] if role.strip_prefix("member/").is_some_and(|pod| !pod.is_empty()) => CertificateRole::Member,
        _ => CertificateRole::Unknown,
    }
}

/// The URIs among the subject alternative names of a certificate.
fn san_uris(certificate: &CertificateDer<'_>) -> Result<Vec<String>, String> {
    let (_, parsed) = X509Certificate::from_der(certificate).map_err(|e| e.to_string())?;
    let names = parsed.subject_alternative_name().map_err(|e| e.to_string())?;
    let names = names.map(|extension| extension.value.general_names.as_slice()).unwrap_or_default();
    let uris = names.iter().filter_map(|name| match name {
        GeneralName::URI(uri) => Some((*uri).to_owned()),
        _ => None,
    });
    Ok(uris.collect())
}

/// Verifies a dialled peer: its chain must lead to this cluster's CA, and its URI must name
/// a member of this cluster.
#[derive(Debug)]
struct Verifier {
    roots: Arc<RootCertStore>,
    provider: Arc<CryptoProvider>,
    prefix: Arc<str>,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        rustls::client::verify_server_cert_signed_by_trust_anchor(
            &ParsedCertificate::try_from(certificate)?,
            &self.roots,
            intermediates,
            now,
            self.provider.signature_verification_algorithms.all,
        )?;
        match certificate_role(&self.prefix, certificate) {
            CertificateRole::Member => Ok(ServerCertVerified::assertion()),
            CertificateRole::Operator | CertificateRole::Unknown => {
                Err(CertificateError::ApplicationVerificationFailure.into())
            }
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls12_signature(message, certificate, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

//! The HTTP client of object_store: hyper with rustls, timeouts, checked listings, and error responses without secrets.

use crate::error::{Error, Result};
use crate::provider::list_response::ListRequest;
use http_body_util::BodyExt;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::{Client, connect};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
    HttpService,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use synod_log::limits;

/// Web application firewalls, such as that of AWS, reject requests without one.
const USER_AGENT: &str = concat!("synod/", env!("CARGO_PKG_VERSION"));
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for the response to an empty request, and for each piece of a response.
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);
/// A request gets additional time for its body at this rate, in bytes per second.
const MIN_UPLOAD_RATE: u64 = 512 << 10;
/// Largest response, in bytes: a snapshot that does not compress.
const MAX_RESPONSE_BYTES: u64 = limits::SNAPSHOT_BYTES + (16 << 20);
/// Longest part of an error response that is shown, in characters.
const MAX_ERROR_CHARS: usize = 300;

/// A pool of connections; clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Connector {
    client: Client<HttpsConnector<connect::HttpConnector>, HttpRequestBody>,
    /// Whether a server has ever responded. Until then, a failure more likely means a wrong endpoint than a hiccup.
    has_responded: Arc<AtomicBool>,
}

impl Connector {
    /// Trusts the public CAs, and those in the PEM text `ca`.
    pub(crate) fn new(ca: Option<&str>) -> Result<Connector> {
        let mut roots = rustls::RootCertStore { roots: webpki_roots::TLS_SERVER_ROOTS.to_vec() };
        if let Some(pem) = ca {
            let (added, _) =
                roots.add_parsable_certificates(CertificateDer::pem_slice_iter(pem.as_bytes()).flatten());
            if added == 0 {
                return Err(Error::config("ca", "the file contains no PEM certificate"));
            }
        }
        #[allow(deprecated, reason = "rustls deprecates ring only for its lack of post-quantum key exchange")]
        let tls =
            rustls::ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
                .with_safe_default_protocol_versions()
                .map_err(Error::local)?
                .with_root_certificates(roots)
                .with_no_client_auth();
        let mut tcp = connect::HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        let https = HttpsConnectorBuilder::new()
            .with_tls_config(tls)
            .https_or_http()
            .enable_http1()
            .wrap_connector(tcp);
        let mut builder = Client::builder(TokioExecutor::new());
        let client = builder.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_TIMEOUT).build(https);
        Ok(Connector { client, has_responded: Arc::default() })
    }
}

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

/// An error with its causes in its message, which is all that object_store shows.
fn failure(kind: HttpErrorKind, error: &(dyn std::error::Error + 'static)) -> HttpError {
    let causes: Vec<String> =
        std::iter::successors(Some(error), |e| e.source()).map(ToString::to_string).collect();
    HttpError::new(kind, io::Error::other(causes.join(": ")))
}

/// Reduces an XML error to its code and message. The rest may repeat the signed request, with its session token.
fn summarize_error(body: &[u8]) -> String {
    let text = String::from_utf8_lossy(body);
    let element = |name: &str| {
        let (_, rest) = text.split_once(&format!("<{name}>"))?;
        rest.split(['<', '\n']).next()
    };
    let summary = match element("Code") {
        Some(code) => format!("{code}: {}", element("Message").unwrap_or_default()),
        None => text.split_whitespace().collect::<Vec<_>>().join(" "),
    };
    summary.chars().take(MAX_ERROR_CHARS).collect()
}

#[async_trait::async_trait]
impl HttpService for Connector {
    async fn call(&self, mut request: HttpRequest) -> std::result::Result<HttpResponse, HttpError> {
        request.headers_mut().insert(http::header::USER_AGENT, http::HeaderValue::from_static(USER_AGENT));
        let listing = request.uri().query().and_then(ListRequest::parse);
        let timed_out = |_| failure(HttpErrorKind::Timeout, &io::Error::other("the server does not respond"));
        let timeout =
            IDLE_TIMEOUT + Duration::from_secs(request.body().content_length() as u64 / MIN_UPLOAD_RATE);
        let response =
            tokio::time::timeout(timeout, self.client.request(request)).await.map_err(timed_out)?;
        let response = response.map_err(|error| {
            // The library repeats a request after an error of every kind but the last.
            let kind = match (self.has_responded.load(Ordering::Relaxed), error.is_connect()) {
                (true, true) => HttpErrorKind::Connect,
                (true, false) => HttpErrorKind::Request,
                (false, _) => HttpErrorKind::Unknown,
            };
            failure(kind, &error)
        })?;
        self.has_responded.store(true, Ordering::Relaxed);
        let (parts, mut body) = response.into_parts();
        if parts.status.is_redirection()
            && let Some(region) = parts.headers.get("x-amz-bucket-region")
        {
            // object_store reports a redirect without its headers.
            let region: String = region.to_str().unwrap_or_default().chars().take(MAX_ERROR_CHARS).collect();
            let advice =
                io::Error::other(format!("the bucket is in the region {region}: set `region` to that"));
            return Err(failure(HttpErrorKind::Decode, &advice));
        }
        let mut bytes = Vec::new();
        while let Some(frame) = tokio::time::timeout(IDLE_TIMEOUT, body.frame()).await.map_err(timed_out)? {
            let frame = frame.map_err(|error| failure(HttpErrorKind::Interrupted, &error))?;
            bytes.extend_from_slice(frame.data_ref().map_or(&[][..], |data| data));
            if bytes.len() as u64 > MAX_RESPONSE_BYTES {
                return Err(failure(HttpErrorKind::Decode, &io::Error::other("the response is too large")));
            }
        }
        let body = match listing {
            _ if !parts.status.is_success() => summarize_error(&bytes).into(),
            Some(listing) => {
                listing.check(&bytes).map_err(|error| failure(HttpErrorKind::Decode, &error))?.into()
            }
            None => bytes.into(),
        };
        Ok(http::Response::from_parts(parts, body))
    }
}

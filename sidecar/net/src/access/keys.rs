//! The signing keys of an issuer: a JWKS (RFC 7517) that is fetched, cached on the volume, and refreshed.

use super::policy::Issuer;
use crate::error_chain;
use crate::runtime::blocking::run_blocking;
use crate::runtime::task::spawn;
use bytes::Bytes;
use http_body_util::{BodyExt, Empty, Limited};
use hyper::{Request, header};
use hyper_rustls::HttpsConnectorBuilder;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use jsonwebtoken::jwk::{Jwk, PublicKeyUse};
use parking_lot::RwLock;
use prometheus_client::metrics::counter::Counter;
use rustls::RootCertStore;
use serde::Deserialize;
use sha2::{Digest, Sha256};
use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use synod_input::text;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::Instant;

/// Interval between refreshes.
const REFRESH_INTERVAL: Duration = Duration::from_secs(600);
/// Minimum interval between fetches, so that tokens with unknown key ids cannot overload the issuer.
const MIN_FETCH_INTERVAL: Duration = Duration::from_secs(10);
/// Timeout of a fetch, including discovery. A request that waits for it has 5 s to authenticate.
const FETCH_TIMEOUT: Duration = Duration::from_secs(3);
/// The same after a failed fetch, because DNS may be slow or the issuer distant. Requests do not wait that long.
const RETRY_FETCH_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a request waits for a fetch.
const MAX_FETCH_WAIT: Duration = Duration::from_secs(4);
/// Largest number of requests that wait for a fetch; further ones fail at once, and are retried.
const MAX_WAITERS: usize = 64;
/// Largest JWKS or discovery document, in bytes.
const MAX_DOCUMENT_BYTES: usize = 256 << 10;

type FetchResult<T> = Result<T, Box<dyn Error + Send + Sync>>;

/// The `iss` claim of a token.
#[derive(Deserialize)]
pub(super) struct IssuerClaim {
    pub(super) iss: String,
}

/// The keys of one issuer.
#[derive(Debug)]
pub(super) struct KeySet {
    pub(super) config: Issuer,
    /// The `iss` of its tokens; `None` while the token file cannot be read.
    iss: RwLock<Option<String>>,
    keys: RwLock<Arc<[Jwk]>>,
    /// When the last fetch began, and whether it succeeded. Locked during a fetch.
    last_fetch: Mutex<Option<(Instant, bool)>>,
    waiters: Arc<Semaphore>,
    cache_file: PathBuf,
    failures: Counter,
}

impl KeySet {
    /// Starts with the cached keys, if there are any. Blocks.
    pub(super) fn open(config: Issuer, cache_dir: &Path, failures: Counter) -> KeySet {
        // Named after the source, so that an issuer never gets the keys of another one that had its name.
        let source = format!("{:?} {:?} {:?}", config.issuer, config.jwks_url, config.jwks_file);
        let cache_file = cache_dir.join(format!("{}.json", hex::encode(&Sha256::digest(source)[..16])));
        let cached = text::read_file(config.jwks_file.as_ref().unwrap_or(&cache_file));
        let keys = cached.ok().and_then(|document| parse(document.as_bytes()).ok()).unwrap_or_default();
        let own_token = || text::read_file(config.token_file.as_ref()?).ok();
        let iss = RwLock::new(config.issuer.clone().or_else(|| issuer_of(own_token()?.as_bytes())));
        KeySet {
            config,
            iss,
            keys: RwLock::new(keys),
            last_fetch: Mutex::default(),
            waiters: Arc::new(Semaphore::new(MAX_WAITERS)),
            cache_file,
            failures,
        }
    }

    /// Whether tokens with this `iss` are this issuer's.
    pub(super) fn matches_issuer(&self, iss: &str) -> bool {
        self.iss.read().as_deref() == Some(iss)
    }

    /// The key with this id. A token without a key id needs an issuer with a single key.
    fn cached_key(&self, id: Option<&str>) -> Option<Jwk> {
        let keys = self.keys.read();
        keys.iter()
            .find(|key| id.map_or(keys.len() == 1, |id| key.common.key_id.as_deref() == Some(id)))
            .cloned()
    }

    /// The key with this id; if it is unknown, the keys are fetched first, since the issuer may have rotated them.
    ///
    /// # Errors
    /// Whether the issuer certainly has no such key: `false` if the keys cannot be fetched now.
    pub(super) async fn find(self: &Arc<Self>, id: Option<&str>) -> Result<Jwk, bool> {
        if let Some(key) = self.cached_key(id) {
            return Ok(key);
        }
        let (permit, keys) = (self.waiters.clone().try_acquire_owned().map_err(|_| false)?, self.clone());
        // In a task of its own: a client that cancels its request must not use up the rate limit without a fetch.
        let refresh = spawn(async move {
            let _permit = permit;
            keys.refresh(MIN_FETCH_INTERVAL).await
        });
        let is_fresh = matches!(tokio::time::timeout(MAX_FETCH_WAIT, refresh).await, Ok(Ok(true)));
        self.cached_key(id).ok_or(is_fresh)
    }

    /// Refreshes the keys if they are old, or if the last attempt failed.
    pub(super) async fn refresh_if_due(&self) {
        self.refresh(REFRESH_INTERVAL).await;
    }

    /// Fetches the keys unless they are younger than `max_age`. Returns whether it fetched them.
    async fn refresh(&self, max_age: Duration) -> bool {
        let mut last_fetch = self.last_fetch.lock().await;
        if last_fetch.is_some_and(|(at, ok)| at.elapsed() < if ok { max_age } else { MIN_FETCH_INTERVAL }) {
            return false;
        }
        let (began, was_ok) = (Instant::now(), last_fetch.is_none_or(|(_, ok)| ok));
        let timeout = if was_ok { FETCH_TIMEOUT } else { RETRY_FETCH_TIMEOUT };
        let fetched =
            tokio::time::timeout(timeout, self.fetch()).await.unwrap_or_else(|late| Err(late.into()));
        // The pause after a slow failure counts from its end, so that the requests which have waited for it start no further fetch.
        *last_fetch = Some((if fetched.is_ok() || was_ok { began } else { Instant::now() }, fetched.is_ok()));
        if let Err(error) = &fetched {
            self.failures.inc();
            if was_ok {
                let (issuer, error) = (&self.config.name, error_chain(error.as_ref()));
                tracing::warn!(issuer, error, "cannot fetch the signing keys; the previous ones stay in use");
            }
        }
        fetched.is_ok()
    }

    async fn fetch(&self) -> FetchResult<()> {
        if let Some(file) = &self.config.jwks_file {
            let keys = parse(read_file(file, text::read_file).await?.as_bytes())?;
            *self.keys.write() = keys;
            return Ok(());
        }
        let token = match &self.config.token_file {
            Some(file) => Some(read_file(file, text::read_file).await?),
            None => None,
        };
        if self.config.issuer.is_none() {
            let iss = token.as_ref().and_then(|token| issuer_of(token.as_bytes()));
            *self.iss.write() = Some(iss.ok_or("the token file contains no JWT with an issuer")?);
        }
        let url = match &self.config.jwks_url {
            Some(url) => url.clone(),
            None => self.discover().await?,
        };
        let document = self.get(&url, token.as_deref()).await?;
        *self.keys.write() = parse(&document)?;
        // Without the cache, only a restart while the issuer is down is affected.
        if let Err(error) = self.write_cache(&document).await {
            tracing::warn!(%error, file = %self.cache_file.display(), "cannot cache the signing keys");
        }
        Ok(())
    }

    /// The address of the JWKS (OpenID Connect Discovery 1.0, section 4).
    async fn discover(&self) -> FetchResult<String> {
        #[derive(Deserialize)]
        struct Metadata {
            issuer: String,
            jwks_uri: String,
        }
        let issuer = self.config.issuer.as_deref().unwrap_or_default();
        let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
        let metadata: Metadata = serde_json::from_slice(&self.get(&url, None).await?)?;
        if metadata.issuer != issuer {
            return Err(format!("{url} describes another issuer, {:?}", metadata.issuer).into());
        }
        Ok(metadata.jwks_uri)
    }

    async fn get(&self, url: &str, token: Option<&str>) -> FetchResult<Bytes> {
        let roots = match (&self.config.ca_bundle, &self.config.ca_file) {
            (Some(pem), _) => crate::tls::parse_roots(text::read_pem(pem.as_bytes())?.as_bytes())?,
            (None, Some(file)) => {
                crate::tls::parse_roots(read_file(file, text::read_pem_file).await?.as_bytes())?
            }
            (None, None) => RootCertStore { roots: webpki_roots::TLS_SERVER_ROOTS.to_vec() },
        };
        let connector = HttpsConnectorBuilder::new().with_tls_config(crate::tls::client_config(roots)?);
        let client =
            Client::builder(TokioExecutor::new()).build(connector.https_only().enable_http1().build());
        // Web application firewalls, such as that of AWS, reject requests without a User-Agent.
        let mut request =
            Request::get(url).header(header::USER_AGENT, concat!("synod/", env!("CARGO_PKG_VERSION")));
        if let Some(token) = token {
            request = request.header(header::AUTHORIZATION, format!("Bearer {}", token.trim()));
        }
        let response = client.request(request.body(Empty::<Bytes>::new())?).await?;
        if !response.status().is_success() {
            return Err(format!("{url} responded with {}", response.status()).into());
        }
        Ok(Limited::new(response.into_body(), MAX_DOCUMENT_BYTES).collect().await?.to_bytes())
    }

    async fn write_cache(&self, document: &[u8]) -> std::io::Result<()> {
        if tokio::fs::read(&self.cache_file).await.is_ok_and(|cached| cached == document) {
            return Ok(());
        }
        let partial = self.cache_file.with_extension("partial");
        tokio::fs::create_dir_all(partial.parent().unwrap_or(&partial)).await?;
        tokio::fs::write(&partial, document).await?;
        tokio::fs::File::open(&partial).await?.sync_all().await?;
        tokio::fs::rename(&partial, &self.cache_file).await
    }
}

/// Reads one of an issuer's files. The error names the file.
async fn read_file(path: &Path, reader: fn(&Path) -> std::io::Result<String>) -> Result<String, String> {
    let path = path.to_owned();
    run_blocking(move || reader(&path).map_err(|error| format!("cannot read {}: {error}", path.display())))
        .await
}

/// The issuer of this member's own token, which is trusted because the kubelet wrote it.
fn issuer_of(token: &[u8]) -> Option<String> {
    let claims = jsonwebtoken::dangerous::insecure_decode_claims::<IssuerClaim>(token.trim_ascii());
    claims.ok().map(|claims| claims.iss)
}

/// Parses a JWKS, and skips keys of unknown types or for encryption (RFC 7517, section 5).
fn parse(document: &[u8]) -> serde_json::Result<Arc<[Jwk]>> {
    #[derive(Deserialize)]
    struct Document {
        keys: Vec<serde_json::Value>,
    }
    let keys = serde_json::from_slice::<Document>(document)?.keys.into_iter();
    let keys = keys.filter_map(|key| serde_json::from_value::<Jwk>(key).ok());
    Ok(keys.filter(|key| matches!(key.common.public_key_use, None | Some(PublicKeyUse::Signature))).collect())
}

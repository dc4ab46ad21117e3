//! Authentication and authorization of remote clients (docs: reference/remote-access.md).
//!
//! A client presents a JWT, which is verified locally against the keys of its issuer. The access file maps the token's
//! issuer and subject to a grant. The file is reloaded while the member runs, and every check uses its current content.

mod categories;
mod keys;
mod policy;
mod quota;
mod signer;
mod token;

pub use categories::{Categories, is_category};
pub use policy::{Grant, Permission};
pub use quota::{Cost, RateClass};
pub use signer::Signer;
pub use token::fuzz as fuzz_token;

use super::audit::{self, Actor, Event};
use crate::runtime::blocking::run_blocking;
use keys::KeySet;
use policy::{AccessFile, Subject};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use synod_log::Time;
use synod_log::grants::Share;
use synod_proto::v1::{Failure, Reason, Resource};
use tokio::sync::watch;
use tokio::time::Instant;

/// Interval between checks of the access file.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
/// Longest time for which a token counts as valid without being verified again.
const MAX_TOKEN_LIFETIME: Duration = Duration::from_secs(365 * 24 * 3_600);

/// Counters of remote clients. The label `grant` is empty for a client that has none.
#[derive(Clone, Debug, Default)]
pub struct AccessMetrics {
    /// Authorized requests, by grant.
    pub requests: Family<[(&'static str, String); 1], Counter>,
    /// Denied requests and tunnels, by grant and reason.
    pub denials: Family<[(&'static str, String); 2], Counter>,
    /// Bytes that admitted requests write, by grant.
    pub request_bytes: Family<[(&'static str, String); 1], Counter>,
    /// Requests that a rate quota has delayed or rejected, by grant.
    pub throttled: Family<[(&'static str, String); 1], Counter>,
    /// Failed attempts to fetch an issuer's keys.
    pub key_fetch_failures: Counter,
}

/// What a verified token proves.
#[derive(Debug)]
pub struct Credential {
    subject: Subject,
    /// The `iss` that the issuer was configured with.
    configured_issuer: Option<String>,
    audience: String,
    /// Where the token came from.
    address: Option<SocketAddr>,
    /// When the token is no longer accepted.
    pub expires: Instant,
}

/// The access file, indexed for lookups. The default allows nothing.
#[derive(Debug, Default)]
struct Policy {
    version: String,
    modified: Time,
    audience: String,
    issuers: Vec<Arc<KeySet>>,
    grants: HashMap<Subject, Arc<Grant>>,
    /// The grant of every client, if the member runs without authentication.
    anonymous: Option<Arc<Grant>>,
}

impl Policy {
    fn grant(&self, credential: &Credential) -> Option<&Arc<Grant>> {
        let is_trusted = |keys: &Arc<KeySet>| {
            keys.config.name == credential.subject.issuer
                && keys.config.issuer == credential.configured_issuer
                && keys.config.audience_or(&self.audience) == credential.audience
        };
        let is_current = self.issuers.iter().any(is_trusted);
        self.anonymous.as_ref().or_else(|| self.grants.get(&credential.subject).filter(|_| is_current))
    }
}

/// The access control of one member.
#[derive(Debug)]
pub struct Access {
    policy: watch::Sender<Arc<Policy>>,
    metrics: AccessMetrics,
}

impl Access {
    /// Denies everything until [`Access::reload`] has loaded a file.
    pub fn new(metrics: AccessMetrics) -> Access {
        Access { policy: watch::Sender::default(), metrics }
    }

    /// Gives every client all permissions, without a token.
    pub fn allow_anonymous(&self) {
        let anonymous = Some(Arc::new(Grant::anonymous()));
        self.policy.send_replace(Arc::new(Policy { anonymous, ..Policy::default() }));
    }

    /// Whether clients need no token.
    pub fn is_anonymous(&self) -> bool {
        self.policy.borrow().anonymous.is_some()
    }

    /// The grants that some client has now, by name.
    pub fn grants(&self) -> HashMap<String, Arc<Grant>> {
        let policy = self.policy.borrow();
        let unique: HashMap<_, _> =
            policy.grants.values().chain(&policy.anonymous).map(|grant| (&grant.name, grant)).collect();
        unique.into_iter().map(|(name, grant)| (name.clone(), grant.clone())).collect()
    }

    /// The grant with this name, unless it is revoked, and the modification time of the access file.
    pub fn grant_named(&self, name: &str) -> Option<(Arc<Grant>, Time)> {
        let policy = self.policy.borrow();
        let grant = policy.grants.values().chain(&policy.anonymous).find(|grant| grant.name == name)?;
        Some((grant.clone(), policy.modified))
    }

    /// The `version` of the access file in use; empty if there is none.
    pub fn version(&self) -> String {
        self.policy.borrow().version.clone()
    }

    /// Verifies a bearer token.
    ///
    /// # Errors
    /// `UNAUTHENTICATED`, or `UNAVAILABLE/TOKEN` if the token may be signed by a key that this member has not fetched yet.
    pub async fn authenticate(
        &self,
        token: Option<&[u8]>,
        address: Option<SocketAddr>,
    ) -> Result<Credential, Box<Failure>> {
        let policy = self.policy.borrow().clone();
        let (subject, issuer, lifetime) = match policy.anonymous {
            Some(_) => (Subject::default(), None, MAX_TOKEN_LIFETIME),
            None => {
                let verified = token::verify(token, &policy.issuers, &policy.audience).await?;
                let subject = Subject { issuer: verified.issuer.name.clone(), subject: verified.subject };
                (subject, Some(verified.issuer), verified.lifetime)
            }
        };
        let expires = Instant::now() + lifetime.min(MAX_TOKEN_LIFETIME);
        let configured_issuer = issuer.and_then(|issuer| issuer.issuer.clone());
        let audience = issuer.map_or("", |issuer| issuer.audience_or(&policy.audience)).to_owned();
        Ok(Credential { subject, configured_issuer, audience, address, expires })
    }

    /// The client that a credential identifies now.
    ///
    /// # Errors
    /// `INTERRUPTED/TOKEN`, or `PERMISSION_DENIED` if it has no grant.
    pub fn principal(self: &Arc<Self>, credential: Arc<Credential>) -> Result<Principal, Box<Failure>> {
        let grant = self.current_grant(&credential)?;
        let share = Share { grant: Arc::new(grant.name.clone()), percent: grant.quota.rows_percent() };
        let request_bytes =
            self.metrics.request_bytes.get_or_create(&[("grant", grant.name.clone())]).clone();
        Ok(Principal { access: self.clone(), credential, grant, share, request_bytes })
    }

    fn current_grant(&self, credential: &Credential) -> Result<Arc<Grant>, Box<Failure>> {
        if Instant::now() >= credential.expires {
            return Err(token_expired().into());
        }
        self.policy.borrow().grant(credential).cloned().ok_or_else(|| {
            let message = format!(
                "{} has no grant for this log: add it to spec.access.grants of the PaxosCluster (without the operator: to \
                 `grants` in the access file)",
                credential.subject
            );
            Failure::new(Reason::PermissionDenied, message).into()
        })
    }

    /// Counts and logs a denial. Its message names the client, if that is known; it never contains the token.
    pub fn record_denial(&self, actor: &Actor, request: &str, failure: &Failure) {
        let (grant, reason) = (actor.grant.clone().unwrap_or_default(), failure.kind().word());
        self.metrics.denials.get_or_create(&[("grant", grant), ("reason", reason.to_owned())]).inc();
        actor.record(Event::Denial, request, reason, &failure.message);
    }

    /// Loads the access file; `None`: the file does not exist, and nobody has access.
    fn load(&self, content: Option<FileContent>, cache_dir: &Path) -> Result<(), String> {
        let Some(FileContent { bytes, modified }) = content else {
            record_load(audit::OK, "there is no file, so nobody has access");
            self.policy.send_replace(Arc::default());
            return Ok(());
        };
        let file = AccessFile::parse(&bytes)?;
        let names: Vec<&str> = file.grants.iter().map(|grant| grant.name.as_str()).collect();
        record_load(audit::OK, &format!("version {}, grants: {}", file.version, names.join(" ")));
        for name in names {
            // A counter that first appears with a value has no rate.
            drop(self.metrics.throttled.get_or_create(&[("grant", name.to_owned())]));
        }
        let previous = self.policy.borrow().clone();
        let issuers = file.issuers.into_iter().map(|config| {
            let unchanged = previous.issuers.iter().find(|keys| keys.config == config).cloned();
            unchanged.unwrap_or_else(|| {
                Arc::new(KeySet::open(config, cache_dir, self.metrics.key_fetch_failures.clone()))
            })
        });
        let grants = file.grants.into_iter().map(Arc::new);
        let grants = grants.flat_map(|grant| {
            grant.subjects.clone().into_iter().map(move |subject| (subject, grant.clone()))
        });
        self.policy.send_replace(Arc::new(Policy {
            version: file.version,
            modified,
            audience: file.audience,
            issuers: issuers.collect(),
            grants: grants.collect(),
            anonymous: None,
        }));
        Ok(())
    }

    /// Loads the access file if it differs from `seen`, the previous result of reading it. An invalid file changes nothing.
    pub async fn reload(self: &Arc<Self>, source: &mut AccessSource) {
        let path = source.file.clone();
        let content = match run_blocking(move || FileContent::read(&path)).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            read => read.map(Some).map_err(|error| error.to_string()),
        };
        if source.seen.as_ref() == Some(&content) {
            return;
        }
        source.seen = Some(content.clone());
        let (access, cache_dir) = (self.clone(), source.cache_dir.clone());
        let loaded = tokio::task::spawn_blocking(move || access.load(content?, &cache_dir)).await;
        if let Ok(Err(error)) = loaded {
            record_load(Reason::Invalid.word(), &error);
            tracing::error!(file = %source.file.display(), error, "cannot load the access file; the previous grants stay in use");
        }
    }

    /// Keeps the grants and the issuers' keys up to date. Never returns.
    pub async fn watch(self: Arc<Self>, mut source: AccessSource) {
        // Separate loops, so that an unreachable issuer does not delay a revocation.
        let grants = async {
            loop {
                tokio::time::sleep(RELOAD_INTERVAL).await;
                self.reload(&mut source).await;
            }
        };
        let keys = async {
            loop {
                let policy = self.policy.borrow().clone();
                futures::future::join_all(policy.issuers.iter().map(|keys| keys.refresh_if_due())).await;
                tokio::time::sleep(RELOAD_INTERVAL).await;
            }
        };
        tokio::join!(grants, keys);
    }
}

fn has_same_scope(a: &Grant, b: &Grant) -> bool {
    a.categories == b.categories && a.allow.contains(&Permission::Raw) == b.allow.contains(&Permission::Raw)
}

fn record_load(result: &str, detail: &str) {
    Actor::default().record(Event::Admin, "LoadAccessFile", result, detail);
}

/// One version of the access file.
#[derive(Clone, Debug, PartialEq, Eq)]
struct FileContent {
    bytes: Vec<u8>,
    modified: Time,
}

impl FileContent {
    /// Takes the bytes and the time from one open file, since the path may be replaced at any moment. Does blocking I/O.
    fn read(path: &Path) -> io::Result<FileContent> {
        let file = std::fs::File::open(path)?;
        let bytes = synod_input::text::read(&file)?.into_bytes();
        let since_epoch = file.metadata()?.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default();
        Ok(FileContent { bytes, modified: Time(u64::try_from(since_epoch.as_micros()).unwrap_or(u64::MAX)) })
    }
}

/// Where the grants come from.
#[derive(Debug)]
pub struct AccessSource {
    file: PathBuf,
    /// Where the issuers' keys are cached, so that a member can restart while an issuer is down.
    cache_dir: PathBuf,
    seen: Option<Result<Option<FileContent>, String>>,
}

impl AccessSource {
    /// A source that has not read `file` yet.
    pub fn new(file: &Path, data_dir: &Path) -> AccessSource {
        AccessSource { file: file.to_owned(), cache_dir: data_dir.join("jwks"), seen: None }
    }
}

/// The retryable error that ends requests when their token expires.
pub fn token_expired() -> Failure {
    Failure::new(
        Reason::Interrupted.of(Resource::Token),
        "the token of this request or connection expires: retry with a current one",
    )
}

/// An authenticated remote client, and the grant that it had when its request began.
#[derive(Clone, Debug)]
pub struct Principal {
    access: Arc<Access>,
    /// What the client's token has proved.
    pub credential: Arc<Credential>,
    /// The grant that applies to the client.
    pub grant: Arc<Grant>,
    /// The grant as the log records it.
    pub share: Share,
    request_bytes: Counter,
}

impl Principal {
    /// Checks the token's expiry and the current grants. `None` needs a grant, but no particular permission.
    pub fn check(&self, permission: Option<Permission>) -> Result<(), Box<Failure>> {
        let grant = self.access.current_grant(&self.credential)?;
        match permission {
            // Keys, sessions and quotas are scoped by the grant, so a request cannot move to another one.
            _ if grant.name != self.grant.name => {
                Err(self
                    .denial("was moved to another grant, whose idempotency keys and sessions are separate"))
            }
            Some(permission) if !grant.allow.contains(&permission) => {
                Err(self
                    .denial(&format!("lacks the permission `{permission}`: add it to the grant's `allow`")))
            }
            // What a stream may see was decided at its start. Clients resume it after this error.
            _ if !Arc::ptr_eq(&grant, &self.grant) && !has_same_scope(&grant, &self.grant) => {
                Err(Failure::new(Reason::Interrupted.of(Resource::Token), "the grant has changed: retry")
                    .into())
            }
            _ => Ok(()),
        }
    }

    /// As [`Principal::check`], and records a denial of `request`.
    pub fn require(&self, request: &str, permission: Option<Permission>) -> Result<(), Box<Failure>> {
        self.check(permission).inspect_err(|failure| self.record(request, failure))
    }

    /// Denies `request` and records that. `why` continues a sentence that begins with the client's name.
    pub fn deny(&self, request: &str, why: &str) -> Box<Failure> {
        let failure = self.denial(why);
        self.record(request, &failure);
        failure
    }

    fn denial(&self, why: &str) -> Box<Failure> {
        let message = format!("{} (grant {}) {why}", self.credential.subject, self.grant.name);
        Failure::new(Reason::PermissionDenied, message).into()
    }

    fn record(&self, request: &str, failure: &Failure) {
        self.access.record_denial(&self.actor(), request, failure);
    }

    /// This client in the audit log.
    pub fn actor(&self) -> Actor {
        let Subject { issuer, subject } = &self.credential.subject;
        let subject = (!issuer.is_empty()).then(|| format!("{issuer}/{subject}"));
        Actor { grant: Some(self.grant.name.clone()), subject, address: self.credential.address, uid: None }
    }

    /// Waits until the grant's rates allow these costs. A short delay, unlike a rejection, keeps the order of a session.
    ///
    /// # Errors
    /// `QUOTA_EXCEEDED` if that would take more than a second.
    pub async fn charge(&self, class: RateClass, costs: &[Cost]) -> Result<(), Box<Failure>> {
        // A stream outlives changes of the quota.
        let grant = self.access.policy.borrow().grant(&self.credential).unwrap_or(&self.grant).clone();
        for cost in costs {
            let delay = grant.quota.reserve(class, *cost);
            if delay != Ok(Duration::ZERO) {
                self.access.metrics.throttled.get_or_create(&[("grant", grant.name.clone())]).inc();
                tokio::time::sleep(delay?).await;
            }
            if let Cost::Bytes(bytes) = cost {
                self.request_bytes.inc_by(*bytes as u64);
            }
        }
        Ok(())
    }

    /// Counts an authorized request.
    pub fn count_request(&self) {
        self.access.metrics.requests.get_or_create(&[("grant", self.grant.name.clone())]).inc();
    }

    /// Resolves with the reason as soon as [`Principal::check`] fails.
    pub async fn wait_for_revocation(self, permission: Option<Permission>) -> Box<Failure> {
        let mut policy = self.access.policy.subscribe();
        loop {
            if let Err(failure) = self.check(permission) {
                return failure;
            }
            // `self` keeps the sender alive.
            drop(tokio::time::timeout_at(self.credential.expires, policy.changed()).await);
        }
    }
}

//! Confines a remote client to its grant: its own idempotency keys, sessions, consumers and queues, and no leader's privileges.

use crate::api::failure::{self, Result};
use crate::net::access::{Permission, Principal, token_expired};
use sha2::{Digest, Sha256};
use std::time::Duration;
use synod_log::{SessionId, limits};
use synod_proto::v1::append_request::Identity;
use synod_proto::v1::{AppendRequest, Failure, Reason};
use tokio::sync::watch;
use tokio::time::Instant;

/// How long before a token's expiry its streams and its connection are replaced, at most.
const MAX_RENEWAL_MARGIN: Duration = Duration::from_secs(60);
/// The low bits of a remote session's id that bind it to its grant. The other 48 bits are random.
const SESSION_TAG_MASK: u64 = 0xffff;

/// The remote client of a request.
#[derive(Clone, Debug)]
pub(in crate::api) struct Remote {
    pub(in crate::api) principal: Principal,
    /// Why its connection drains, once it does.
    pub(in crate::api) draining: watch::Receiver<Option<Failure>>,
}

impl Remote {
    /// Resolves shortly before the token expires, so that requests in flight can still finish.
    pub(in crate::api) async fn renewal_due(principal: &Principal) -> Failure {
        let expires = principal.credential.expires;
        let margin = (expires.saturating_duration_since(Instant::now()) / 5).min(MAX_RENEWAL_MARGIN);
        tokio::time::sleep_until(expires - margin).await;
        token_expired()
    }

    /// Resolves when a stream should end, so that its client resumes it with a new token or at another member.
    pub(in crate::api) async fn drained(&self) -> Failure {
        let mut draining = self.draining.clone();
        let why = async { draining.wait_for(Option::is_some).await.ok().and_then(|why| why.clone()) };
        tokio::select! {
            why = why => why.unwrap_or_else(failure::stopping),
            failure = Remote::renewal_due(&self.principal) => failure,
        }
    }

    /// Resolves when the connection drains for lack of a leader: a request that waits for one should move to another member.
    pub(in crate::api) async fn wait_for_leader_loss(&self) -> Failure {
        let mut draining = self.draining.clone();
        let is_lost =
            |why: &Option<Failure>| why.as_ref().is_some_and(|why| why.reason() == Reason::NoLeader);
        match draining.wait_for(is_lost).await.ok().and_then(|why| why.clone()) {
            Some(why) => why,
            None => failure::stopping(),
        }
    }

    /// Authorizes an append, and replaces its idempotency key by the one that the log stores.
    pub(super) fn scope_append(&self, request: &mut AppendRequest) -> Result<()> {
        // Each append of a stream is checked on its own.
        self.principal.require("append", Some(Permission::Append))?;
        if let Some(ack) = &request.ack {
            self.check_name("queue", &ack.queue)?;
        }
        if request.condition.is_some() {
            // A condition is a question about the content of the log.
            self.principal.require("conditional append", Some(Permission::Read))?;
        }
        if request.fence.is_some() {
            return Err(self
                .principal
                .deny("append", "is remote, and only a member's own pod may append with a fence"));
        }
        match &mut request.identity {
            // The core rejects a key of invalid length.
            Some(Identity::Key(identity)) if (1..=limits::KEY_BYTES).contains(&identity.key.len()) => {
                identity.key = self.hash("key", &identity.key).to_vec().into();
            }
            Some(Identity::Session(identity)) => self.check_session(SessionId(identity.session))?,
            _ => {}
        }
        Ok(())
    }

    fn hash(&self, domain: &str, data: &[u8]) -> [u8; 32] {
        // Neither a domain nor a grant's name contains a slash.
        Sha256::new()
            .chain_update(format!("{domain}/{}/", self.principal.grant.name))
            .chain_update(data)
            .finalize()
            .into()
    }

    /// The id of a session of this grant, from random bits. The id itself names its owner, so that every member can check it,
    /// also one that has not applied the session's opening yet.
    pub(super) fn session_id(&self, random: u64) -> SessionId {
        let random = (random & !SESSION_TAG_MASK).max(SESSION_TAG_MASK + 1);
        let [high, low, ..] = self.hash("session", &random.to_be_bytes());
        SessionId(random | u64::from(u16::from_be_bytes([high, low])))
    }

    /// Fails if another grant or a local client opened the session. The error does not reveal whether it exists.
    pub(super) fn check_session(&self, session: SessionId) -> Result<()> {
        if self.session_id(session.0) == session {
            return Ok(());
        }
        Err(failure::rejected(Reason::SessionExpired, "this grant has no such session: open a new one")
            .into())
    }

    /// Fails unless the grant may use the consumer or queue, as `kind` says, with this name.
    pub(super) fn check_name(&self, kind: &'static str, name: &str) -> Result<()> {
        self.principal.require(kind, Some(Permission::Consume))?;
        self.check_prefix(kind, name)
    }

    /// Fails unless this name belongs to the grant.
    pub(super) fn check_prefix(&self, kind: &'static str, name: &str) -> Result<()> {
        if self.principal.grant.owns_consumer(name) {
            return Ok(());
        }
        let why = format!(
            "may not use {kind} {name:?}: begin the name with \"{}/\", or set allConsumers on the grant",
            self.principal.grant.name
        );
        Err(self.principal.deny(kind, &why))
    }
}
